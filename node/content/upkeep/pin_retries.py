"""Retries this peer's failed pins once in ``pin_recover_interval``."""

import logging
from typing import Final

import trio

from node import limits
from node.consensus import Consensus
from node.consensus.interface import pinset_of
from node.tracker.parts import TrackerParts
from node.work.backoff import Backoff
from node.work.worker import Worker
from pinstate.cid import cid_text

logger = logging.getLogger(__name__)

RETRY_PAUSE_FACTOR: Final = 100
"""The pause after a retry of all failed pins is at least this many times its duration. That retry compares
all pins with those of the IPFS daemon."""
_LISTED_PIN_S: Final = 0.0001
"""The most that one pin adds to that duration."""


def pin_retries(consensus: Consensus, parts: TrackerParts, interval_s: float) -> Worker:
    """Return the worker that has the tracker retry its failed pins every ``interval_s``."""

    async def retry_all() -> float:
        started = trio.current_time()
        async for info in parts.retry_failed():
            logger.debug("retrying %s", cid_text(info.cid))
        # A small pinset is slow only by chance, which must not delay the next retry.
        took_s = min(trio.current_time() - started, len(pinset_of(consensus)) * _LISTED_PIN_S)
        return max(interval_s, RETRY_PAUSE_FACTOR * took_s)

    pause_s = min(interval_s, limits.BACKGROUND_RETRY_S)
    return Worker("pin-retries", retry_all, delay_s=interval_s, retry=Backoff(pause_s, pause_s))
