"""Keeps the checks of this peer from killing its IPFS daemon again and again.

The read of one block can end the daemon: the pebble datastore exits at a wrong checksum. Invariants:

1. The daemon has *died under* a check if it answered before the check, and has stopped or restarted by the
   end of the check. A timeout is no death, and neither is a restart that this peer has planned.
2. A death counts for each pin that was being read. Each of those pins is then checked alone, so that the
   next death counts only for the pin that causes it.
3. Two such pins are never read at once. Apart from that, a check waits for another one only until the
   other is ``_ALONE_S`` old, so that a large pin holds up no upload.
4. No block of a pin is read while ``DaemonDeaths`` has stopped its check.
5. While any check is stopped, each block that another member asks for is treated like a pin of its own.
   At other times, no restart of the daemon can keep a block from being served.
"""

import logging
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, nullcontext
from typing import Final, NamedTuple

import trio

from node import limits
from node.errors import Cause, IPFSError, IPFSUnavailable
from node.ipfs.commands import short_question
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.integrity import Flaw
from node.tracker.ownership.doubts import REPOSITORY, SERVED, DaemonDeaths
from node.tracker.verification import DAEMON_DIED
from pinstate.cid import cid_text

logger = logging.getLogger(__name__)

_ALONE_S: Final = 5.0


class _Check(NamedTuple):
    began_at: float
    is_alone: bool
    ended: trio.Event


class CrashGuard:
    """Watches all reads of the verifier and the healer."""

    def __init__(self, ipfs: IPFSDaemon, deaths: DaemonDeaths) -> None:
        self._deaths = deaths
        self._ipfs, self._health = ipfs, ipfs.health
        self._checks: list[_Check] = []
        self._alone = trio.Lock()

    @asynccontextmanager
    async def reading(self, *cids: bytes) -> AsyncIterator[None]:
        """Let the body read the blocks of the pins ``cids``. The body must wait for no other check.

        Raises:
            IPFSUnavailable: the daemon does not answer, or has died meanwhile.
            IPFSError: the check of one of the pins is stopped.

        """
        if self._ipfs.is_store:  # A store runs in the process of this peer.
            yield
            return
        self._refuse_stopped(cids)
        async with self._turn(is_alone=any(map(self._deaths.count, cids))):
            with short_question():
                await self._ipfs.recent.identity()
            self._refuse_stopped(cids)
            # Two concurrent reads of one pin compute the same count, so a death counts once.
            counts = {cid: self._deaths.count(cid) + 1 for cid in cids}
            restarts, stops = self._ipfs.restarts, self._health.planned_stops
            try:
                yield
            except IPFSError as error:
                if stops != self._health.planned_stops or not await self._has_died(error, restarts):
                    raise
                await self._deaths.note(counts)
                for cid in filter(self._deaths.is_stopped, cids):
                    logger.warning("%s", _why_stopped(cid))
                reason = f"{DAEMON_DIED} during the check"
                raise IPFSUnavailable(reason, Cause.DAEMON_DIED) from error

    @property
    def suspects_fatal_block(self) -> bool:
        """See ``ReadGuard.suspects_fatal_block``."""
        return self._deaths.has_fatal_check

    async def read_checked(self, cid: bytes) -> bytes | Flaw:
        """See ``ReadGuard.read_checked``."""
        async with self.reading(SERVED + cid):
            data = await self._ipfs.read_checked(cid)
        await self._deaths.forget(SERVED + cid)
        return data

    def _refuse_stopped(self, cids: Sequence[bytes]) -> None:
        for cid in filter(self._deaths.is_stopped, cids):
            raise IPFSError(_why_stopped(cid), Cause.DAEMON_DIED)

    @asynccontextmanager
    async def _turn(self, *, is_alone: bool) -> AsyncIterator[None]:
        async with self._alone if is_alone else nullcontext():
            earlier = [other for other in self._checks if is_alone or other.is_alone]
            self._checks.append(check := _Check(trio.current_time(), is_alone, trio.Event()))
            try:
                for other in earlier:
                    with trio.move_on_at(other.began_at + _ALONE_S):
                        await other.ended.wait()
                yield
            finally:
                self._checks.remove(check)
                check.ended.set()

    async def _has_died(self, error: IPFSError, restarts: int) -> bool:
        # The shield lets even a cancelled check find out that the daemon has stopped.
        with trio.move_on_after(limits.IPFS_PROBE_S, shield=True):
            try:
                await self._ipfs.identity()
            except IPFSError:
                return True
        # A proxy that closes idle connections also raises ``restarts``, but it breaks no read.
        return isinstance(error, IPFSUnavailable) and self._ipfs.restarts != restarts


def _why_stopped(cid: bytes) -> str:
    if cid.startswith(SERVED):
        block = cid_text(cid.removeprefix(SERVED))
        return f"{DAEMON_DIED} twice while it read block {block}, so no member gets that block"
    subject = "its whole repository" if cid == REPOSITORY else cid_text(cid)
    return (
        f"{DAEMON_DIED} twice while it read {subject}, so that check is stopped; "
        "test the disk, and then run `raft-node pin verify`"
    )
