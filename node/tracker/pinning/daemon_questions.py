"""Asks the IPFS daemon about the recursive pins that a comparison needs, so that it need not list them.

Kubo reads all pins of a mode into memory before it lists the first. Questions take more of its time, but
little memory. Invariants:

1. The questions cover each CID on which a comparison acts: this peer's share of the pinset, and the copies in
   the record. For a repair, they also cover the pins that the record has forgotten.
2. Only the daemon's answer shows whether a CID is pinned. The record only says which CIDs to ask about.
3. The comparison begins anew with a list if the daemon does not answer, if it refuses a question about one
   CID, or if many CIDs need such a question.
"""

from collections.abc import Container, Sequence
from dataclasses import dataclass
from typing import Final

from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.daemon import LIST_PAGE_PINS, IPFSDaemon
from node.tracker import limits
from node.tracker.ownership.pin_record import PinRecord
from node.tracker.pinning.operation_queue import Operations
from node.tracker.share import Share
from node.work.batches import batched
from pinstate.pin import PinMode

_FEW_PINS: Final = 16
"""If the daemon lacks a pin of a page, it is asked about this many at a time, and then about single ones."""
_MAX_RANGE_PINS: Final = 65_536
"""The most recorded CIDs between two pages of the pinset. They are all in memory."""


class ListNeeded(Exception):
    """Questions have failed, or would take longer than a list."""


@dataclass(eq=False, repr=False)
class DaemonQuestions:
    """The questions of one comparison. The methods raise ``ListNeeded`` and ``StorageError``."""

    _ipfs: IPFSDaemon
    _record: PinRecord
    _share: Share
    _operations: Operations
    _with_forgotten: bool

    def __post_init__(self) -> None:
        self.pinned_count = 0
        self._singles_left = int(len(self._share.state) * limits.MAX_SINGLY_ASKED_SHARE)

    def check_worth(self) -> None:
        """Raise ``ListNeeded`` if it is already known that too many CIDs need a question of their own."""
        query = "SELECT count(*) FROM forgotten"
        forgotten = self._record.read(query)[0][0] if self._with_forgotten else 0
        if forgotten + len(self._operations) > self._singles_left:
            raise ListNeeded

    async def pinned_between(
        self,
        after: bytes,
        last: bytes,
        page: Sequence[tuple[bytes, bytes]],
        direct: Container[bytes],
    ) -> list[bytes]:
        """Return the recursive pins above ``after`` and up to ``last``.

        ``page`` is the pinset in that range, and ``direct`` has the daemon's direct pins.
        """
        recorded = self._recorded("copies", after, last)
        others = self._share.of_page([row for row in page if row[0] not in recorded]).keys()
        forgotten = self._recorded("forgotten", after, last) if self._with_forgotten else set()
        pinned: list[bytes] = []
        cids = sorted(cid for cid in recorded.union(others) if cid not in direct)
        for some in batched(cids, LIST_PAGE_PINS):
            unfinished = self._operations.among(some)
            pinned += await self._ask_together([cid for cid in some if cid not in unfinished])
            pinned += await self._ask_singly(sorted(unfinished))
        # After ``ipfs pin update``, Kubo can have a direct and a recursive pin of one CID.
        ours = self._share.of_page([row for row in page if row[0] in direct])
        unlikely = forgotten.union(cid for cid, pin in ours.items() if pin.max_depth)
        for some in batched(sorted(unlikely.difference(cids)), LIST_PAGE_PINS):
            pinned += await self._ask_singly(some)
        self.pinned_count += len(pinned)
        return pinned

    def _recorded(self, table: str, after: bytes, last: bytes) -> set[bytes]:
        query = f"SELECT cid FROM {table} WHERE cid > ? AND cid <= ? LIMIT ?"  # noqa: S608 - a constant
        if len(rows := self._record.read(query, after, last, _MAX_RANGE_PINS)) == _MAX_RANGE_PINS:
            raise ListNeeded
        return {cid for (cid,) in rows}

    async def _ask_together(self, cids: Sequence[bytes]) -> Sequence[bytes]:
        """Return those of ``cids`` that are pinned recursively. One call is enough if all are."""
        try:
            if not cids or await self._ipfs.are_pinned(cids, raises_outage=True):
                return cids
        except IPFSUnavailable as error:  # A proxy may close the connection at a long request.
            raise ListNeeded from error
        if len(cids) <= _FEW_PINS:
            return await self._ask_singly(cids)
        return [cid for few in batched(cids, _FEW_PINS) for cid in await self._ask_together(few)]

    async def _ask_singly(self, cids: Sequence[bytes]) -> list[bytes]:
        self._singles_left -= len(cids)
        if self._singles_left < 0:
            raise ListNeeded
        try:
            modes = await self._ipfs.pinned_among(cids)
        except IPFSError as error:
            # A denylist may name one of the CIDs, which does not stop a list.
            raise ListNeeded from error
        return [cid for cid, mode in modes.items() if mode is PinMode.RECURSIVE]
