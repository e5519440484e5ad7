"""Has a holder verify and heal its copy after a read has missed a block there.

Invariants:

1. A report marks nothing. Only the holder's own verification finds damage.
2. Only a copy with the status PINNED is verified: not one that is still fetched, or is known to be damaged.
3. A copy has one report at a time, and a pause after it that grows with the time of the verification.
"""

from __future__ import annotations

import logging
from typing import Final

import trio

from keys.peer_id import PeerID
from node.content.members.member_trackers import MemberTrackers
from node.rpc.errors import CALL_FAILED
from node.tracker.interface import TrackerStatus
from node.tracker.verification import Finding
from pinstate.cid import cid_text

logger = logging.getLogger(__name__)

_MAX_COPIES: Final = 256
"""At most this many reported copies are tracked. Further damage is left to a later read or the scrub."""
_PAUSE_S: Final = 2.0
_PAUSE_FACTOR: Final = 10
_VERIFY_S: Final = 3600.0


class ReadRepair:
    """The reports of all reads of one peer."""

    def __init__(self, trackers: MemberTrackers, tasks: trio.Nursery) -> None:
        self._trackers = trackers
        self._tasks = tasks
        self._is_due: dict[tuple[PeerID, bytes], bool] = {}

    def add(self, holder: PeerID, cid: bytes) -> None:
        """Note that ``holder`` has not sent a block that the pin of ``cid`` covers."""
        if (holder, cid) not in self._is_due:
            if len(self._is_due) >= _MAX_COPIES:
                return
            self._tasks.start_soon(self._run, holder, cid)
        self._is_due[holder, cid] = True

    async def _run(self, holder: PeerID, cid: bytes) -> None:
        while self._is_due[holder, cid]:
            self._is_due[holder, cid], began_at = False, trio.current_time()
            try:
                with trio.move_on_after(_VERIFY_S):
                    await self._verify(holder, cid, began_at)
            except CALL_FAILED as error:
                logger.debug("%s has not verified %s: %s", holder, cid_text(cid), error)
            await trio.sleep(_PAUSE_S + _PAUSE_FACTOR * (trio.current_time() - began_at))
        del self._is_due[holder, cid]

    async def _verify(self, holder: PeerID, cid: bytes, since: float) -> None:
        if (await self._trackers.status(holder, cid)).status is TrackerStatus.PINNED:
            while True:
                found = await self._trackers.verify(holder, {cid: since})
                if found[cid].finding is not Finding.PENDING:
                    return
                await trio.sleep(_PAUSE_S)
