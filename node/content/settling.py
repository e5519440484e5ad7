"""``PinTracker.Settled``: the status of a new pin, as soon as a Python member has finished the pin.

The answer is an ordinary status, and is evidence only by what it says. The wait only saves round trips.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from node.content.services import cid_of, in_time
from node.rpc.methods import PIN_TRACKER_SETTLED
from node.rpc.server import Method
from node.tracker.interface import PinInfo, PinTracker, TrackerStatus
from node.tracker.pin_info import encode_pin_info
from raft_over_libp2p.errors import RaftError

if TYPE_CHECKING:
    from node.consensus import Consensus

SETTLE_S: Final = 0.1
"""The longest wait for the commit, and for a running pin. A waiting call occupies a slot of the RPC."""
_FIRST_PAUSE_S: Final = 0.002
_PAUSE_GROWTH: Final = 1.2


async def settled(status: Callable[[], Awaitable[PinInfo]]) -> PinInfo:
    """Ask a tracker of this peer until the pin does not run, or for ``SETTLE_S``.

    The status of a running pin costs no call to the IPFS daemon.
    """
    end, pause_s = trio.current_time() + SETTLE_S, _FIRST_PAUSE_S
    while True:
        await trio.sleep(pause_s)
        info = await status()
        if info.status != TrackerStatus.PINNING or trio.current_time() >= end:
            return info
        pause_s *= _PAUSE_GROWTH


def settled_method(consensus: Consensus, tracker: PinTracker) -> dict[str, Method]:
    """Return the method by its name."""

    async def serve(argument: bytes) -> bytes:
        cid = cid_of(argument)
        if consensus.raft.leader() != str(consensus.peer_id):
            # Without a request, the leader sends the commit index only after ``commit_timeout``.
            with suppress(RaftError):
                await consensus.raft.wait_for_sync(timeout_s=SETTLE_S)
        return encode_pin_info(await settled(partial(tracker.status, cid)))

    return {str(PIN_TRACKER_SETTLED): in_time(serve)}
