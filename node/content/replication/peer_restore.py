"""Waits until this peer has fetched the pins that it was given when it joined.

Invariant: while the IPFS daemon works, :func:`wait_for_backlog` always returns. It ignores the pins that
are made after its cut-off time. It gives up on the other pins if no content arrives for ``STALL_S``.
"""

from __future__ import annotations

import math
from typing import Final

import trio

from node.tracker.interface import PinTracker, TrackerStatus
from raft_over_libp2p.errors import NotReady

STALL_S: Final = 60.0
"""The wait ends if neither a pin nor a block has arrived for this time."""
_POLL_S: Final = 1.0
_PAUSE_FACTOR: Final = 10
"""Each poll makes the IPFS daemon list all its pins, so the next waits this many times as long."""
_UNFINISHED: Final = (
    TrackerStatus.PIN_QUEUED
    | TrackerStatus.PINNING
    | TrackerStatus.UNEXPECTEDLY_UNPINNED
    | TrackerStatus.PIN_ERROR
    | TrackerStatus.CLUSTER_ERROR
)
"""The statuses of pins that may still arrive. The errors count, because the tracker tries again."""


async def wait_for_backlog(tracker: PinTracker, made_before_ns: int) -> int:
    """Wait until the pins from before ``made_before_ns`` are stored. Return how many never arrived."""
    fewest_pins, most_blocks, progress_at = math.inf, 0, trio.current_time()
    while True:
        started, pins, blocks = trio.current_time(), 0, 0
        if is_listed := not tracker.outage:
            try:
                async for info in tracker.status_all(_UNFINISHED):
                    if (info.pin.timestamp or 0) <= made_before_ns:
                        pins, blocks = pins + 1, blocks + info.blocks
            except NotReady:
                is_listed = False
        now = trio.current_time()
        if tracker.outage or not is_listed:
            fewest_pins = math.inf
        elif pins and (pins < fewest_pins or blocks > most_blocks):
            fewest_pins, most_blocks, progress_at = min(pins, fewest_pins), blocks, now
        elif not pins or now - progress_at >= STALL_S:
            return pins
        await trio.sleep(max(_POLL_S, _PAUSE_FACTOR * (now - started)))
