"""Has a holder verify and heal its copy after a read has missed a block there.

Invariants:

1. A report marks nothing. Only the holder's own verification finds damage.
2. Only a copy with the status PINNED is verified: not one that is still fetched, or is known to be damaged.
3. Each attempt needs a new report. So a holder that has gone down does not keep the task failing.
"""

from __future__ import annotations

from typing import Final

import trio

from keys.peer_id import PeerID
from node.content.members.member_trackers import MemberTrackers
from node.rpc.errors import CALL_FAILED
from node.tracker.interface import TrackerStatus
from node.tracker.verification import Finding
from node.work.backoff import Backoff
from node.work.queue import WorkQueue
from node.work.task import TaskFailed
from pinstate.cid import cid_text

_MAX_COPIES: Final = 256
"""At most this many reported copies are tracked. Further damage is left to a later read or the scrub."""
_VERIFY_S: Final = 3600.0


class ReadRepair:
    """The reports of all reads of one peer."""

    def __init__(self, trackers: MemberTrackers) -> None:
        self._trackers = trackers
        self._reported: set[tuple[PeerID, bytes]] = set()
        self._queue = WorkQueue(
            "read-repair",
            self._verify,
            errors=CALL_FAILED,
            max_keys=_MAX_COPIES,
            retry=Backoff(2.0, 30.0),
            rest_factor=10,
            at_once=_MAX_COPIES,
        )
        self.tasks = (self._queue,)

    def add(self, holder: PeerID, cid: bytes) -> None:
        """Note that ``holder`` has not sent a block that the pin of ``cid`` covers."""
        if self._queue.add((holder, cid)):
            self._reported.add((holder, cid))

    async def _verify(self, copies: list[tuple[PeerID, bytes]]) -> None:
        holder, cid = copy = copies[0]
        if copy not in self._reported:
            return  # No read has reported this copy again, so its backoff is reset.
        self._reported.remove(copy)
        began_at = trio.current_time()
        with trio.move_on_after(_VERIFY_S):
            if (await self._trackers.status(holder, cid)).status is TrackerStatus.PINNED:
                async for found in self._trackers.verifications({holder: [cid]}, began_at):
                    result = found[copy]
                if result.finding is Finding.NOT_CHECKED:
                    raise TaskFailed(f"{holder} has not verified {cid_text(cid)}: {result.reason}")
        self._queue.retry(copy)
