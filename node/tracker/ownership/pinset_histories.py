"""Decides which recorded pins belong to the current history of the pinset.

Only in the same history is the absence of a pin evidence that the cluster removed it. A recorded pin
*joins* the current history when the peer sees it in the pinset.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Container, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import trio

from node import limits
from node.consensus import Consensus
from node.ipfs.daemon import IPFSDaemon
from node.pinset.stored_state import look_up
from node.tracker.ownership.pin_record import Entry, PinRecord
from node.tracker.ownership.record_tables import RecordTables
from node.tracker.ownership.upload_holds import UploadHolds
from node.tracker.share import Share
from pinstate.pin import Pin, PinMode
from pinstate.state import PinState
from raft_over_libp2p.errors import NoState, ProposalRefused

AFTER_ALL_CIDS: Final = b"\xff"
"""A CID begins with the byte 0x01 or 0x12."""


@dataclass(eq=False, repr=False)
class PinsetHistories:
    """The relation of the record of pins to the pinset. Methods raise ``StorageError``."""

    _consensus: Consensus
    _ipfs: IPFSDaemon
    _tables: RecordTables
    _holds: UploadHolds
    _share: Share
    _clock: Callable[[], int]

    def __post_init__(self) -> None:
        self.has_entered = trio.Event()
        """Set when the record knows the current history. Until then, no pin is made or removed."""
        self._pinset, self._review = self._share.catch_up, self._share.review
        self._is_entering = trio.Lock()
        self._first_fork_id = ""
        self.first_pinset: PinState | None = None
        """The pinset at the first sync in this history, until the record was compared with it."""
        self._no_pinset = PinState()
        """Takes its place after :meth:`release_first_pinset`."""

    @property
    def _record(self) -> PinRecord:
        return self._tables.record

    async def sync(self) -> None:
        """Apply all acknowledged writes, and notice a new history. Raises ``RaftError``."""
        await self._consensus.wait_for_sync(timeout_s=limits.TRACKER_SYNC_S)
        await self.enter_history()

    async def enter_history(self) -> None:
        """Record the history of the pinset, which is in sync. Fails while the record cannot be written."""
        async with self._is_entering:
            await self._record.check_writable()
            pinset = self._pinset()
            history = self._consensus.history()
            if not self.has_entered.is_set():
                self._first_fork_id = history.fork_id
            if await self._record.enter(history) or not self.has_entered.is_set():
                self.first_pinset = pinset
                self._holds.earlier_until = trio.current_time() + limits.UPLOAD_IN_DOUBT_S
            self.has_entered.set()

    async def wait_until_entered(self) -> None:
        """Wait a short time for ``has_entered``, or raise ``ProposalRefused``."""
        with trio.move_on_after(limits.TRACKER_SYNC_S):
            await self.has_entered.wait()
        if not self.has_entered.is_set():
            raise ProposalRefused("this peer is not in sync with a leader yet")

    def is_in_sync(self) -> bool:
        """Tell whether the pinset can be trusted to lack only what was removed. Raises ``RaftError``."""
        with suppress(NoState):
            self._consensus.state()  # This raises if the pinset is inconsistent, and so may lack any pin.
        return self._consensus.raft.is_in_sync

    @property
    def is_sorted(self) -> bool:
        """Whether :meth:`sort` has run in this history."""
        return self.has_entered.is_set() and self.first_pinset is None

    async def sort(
        self,
        after: bytes,
        last: bytes,
        first: PinState | None,
        *,
        wanted: Collection[bytes],
        held: Callable[[Sequence[bytes]], Container[bytes]],
    ) -> set[bytes]:
        """Let the recorded pins in a range of CIDs join this history if they are in the pinset.

        Those that are not ``wanted`` are reviewed. ``held`` tells which CIDs Kubo may have pinned.
        ``first`` is ``first_pinset`` at the start of the comparison. Return the wanted CIDs without an entry.
        """
        unrecorded = set(wanted)
        while page := self._record.outlines(after, last):
            after = page[-1][0]
            unrecorded.difference_update(cid for cid, _ in page)
            if cids := [cid for cid, is_plain in page if not (is_plain and cid in wanted)]:
                await look_up(self._pinset(), cids)
                on_kubo = held(cids)
                pinset, joining, gone = self._pinset(), [], []
                for entry in filter(self._must_join, self._record.entries(cids).values()):
                    if pin := pinset.get(entry.cid) or (first.get(entry.cid) if first else None):
                        joining.append(pin)
                    elif entry.cid not in on_kubo:
                        gone.append(entry.cid)
                await self._join(joining)
                await self._record.remove_earlier(gone)
                for cid in cids:
                    self._review(cid)
            if after == last:
                break
            await trio.lowlevel.checkpoint()
        return unrecorded

    async def release_first_pinset(self) -> None:
        """Let the recorded pins of the first pinset join now, because Kubo cannot be compared.

        The database keeps all rows that are replaced while that pinset is held. Entries that
        ``PinSearch`` finds later are leftovers if their pins were removed meanwhile.
        """
        first, after = self.first_pinset, b""
        if first is None or first is self._no_pinset:
            return
        while page := self._record.outlines(after, AFTER_ALL_CIDS):
            after = page[-1][0]
            if pins := [pin for cid, is_plain in page if not is_plain and (pin := first.get(cid))]:
                entries = self._record.entries([pin.cid for pin in pins])
                await self._join([pin for pin in pins if self._must_join(entries.get(pin.cid))])
            await trio.lowlevel.checkpoint()
        if self.first_pinset is first:
            self.first_pinset = self._no_pinset

    def end_sorting(self, first: PinState | None) -> None:
        """Note that :meth:`sort` has covered all CIDs."""
        if self.first_pinset is first:
            self.first_pinset = None

    async def join(self, *pins: Pin) -> None:
        """Let ``pins``, which were in the pinset, join this history if they are recorded.

        A leftover that is no longer in the pinset stays one, because its pin may be of an earlier history.
        """
        entries, pinset = self._record.entries([pin.cid for pin in pins]), self._pinset()
        due = [pin for pin in pins if self._must_join(entries.get(pin.cid))]
        joining = [pin for pin in due if entries[pin.cid].is_current or pin.cid in pinset]
        await self._join(joining)
        for pin in joining:
            self._holds.in_doubt_until.pop(pin.cid, None)
            if not (entries[pin.cid].is_current or pin.cid in self._pinset()):
                # The pin was removed while its entry was written. The tracker then still saw a leftover,
                # and planned no unpin.
                self._review(pin.cid)

    async def _join(self, pins: list[Pin]) -> None:
        now, groups = self._clock(), defaultdict(list)
        for pin in pins:
            groups[self.mode_of(pin), 0 < (pin.expire_at or 0) <= now].append(pin.cid)
        for (mode, is_expired), cids in groups.items():
            if self._consensus.history().fork_id != self._first_fork_id:
                # The caller may have pins of the pinset from before the fork. If those joined this
                # history, they would count as removed.
                cids[:] = [cid for cid in cids if cid in self._pinset()]
            await self._record.join(
                cids, mode, is_expired=is_expired, uploading=self._holds.running
            )

    def _must_join(self, entry: Entry | None) -> bool:
        return entry is not None and (
            not entry.is_current
            or entry.joined_expired
            or (entry.is_upload and entry.cid not in self._holds.running)
        )

    def mode_of(self, pin: Pin) -> PinMode:
        """Return how Kubo or the store pins ``pin``."""
        return PinMode.RECURSIVE if self._ipfs.is_store else mode_of(pin)


def mode_of(pin: Pin) -> PinMode:
    """Return how Kubo pins ``pin``. It knows no other depths."""
    return PinMode.RECURSIVE if pin.max_depth else PinMode.DIRECT
