"""Decides whether this peer's copy of a CID counts, and keeps the order of the steps that make a pin.

Other members give up their copies when this one counts. So a copy that may be incomplete must not count.
"""

from collections import OrderedDict
from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path
from typing import Final, NamedTuple

import trio

from node.errors import IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.pinset.stored_state import pages_of
from node.tracker.ownership.record_tables import RecordTables
from node.tracker.ownership.upload_holds import UploadHolds
from node.tracker.scratch import CidTable
from node.tracker.share import Share
from node.work.notice import Notice
from pinstate.pin import PinMode
from raft_over_libp2p.errors import StorageError

MARKS_LOST: Final = "the record of pins was damaged, so this peer must verify its copies again"
"""The error that the tracker reports until :meth:`Verdicts.restore_marks` has returned."""
_MAX_NEW_PINS: Final = 16_384

type Step = Callable[[Sequence[bytes]], Awaitable[Sequence[bytes]]]
"""Takes CIDs, and returns those for which the step is done."""


class Verdict(Enum):
    COUNTS = auto()
    UNVERIFIED = auto()
    DAMAGED = auto()


class CopyState(NamedTuple):
    """The verdict on one copy, with the details for its status."""

    verdict: Verdict
    since: int | None = None
    """When the copy got its mark, in nanoseconds since 1970. None if no mark has caused the verdict."""
    error: str = ""
    """The damage, or why the latest verification has failed."""


_COUNTS: Final = CopyState(Verdict.COUNTS)
UNRECORDED: Final = CopyState(Verdict.UNVERIFIED)
"""The record does not know this copy. Nothing verifies it until :meth:`Verdicts.mark_unrecorded` has run."""


@dataclass(eq=False, repr=False)
class Verdicts:
    """The states of this peer's copies. Methods raise ``StorageError``.

    The first row that applies gives the verdict:

    ============  ==========  ======================================  =================================
    State         Verdict     Begins when                             Ends when
    ============  ==========  ======================================  =================================
    damaged       DAMAGED     a check finds a faulty block            a verification finds no fault;
                                                                      an unpin makes it unverified
    unrecorded *  UNVERIFIED  Kubo has a pin that the record lacks,   ``mark_unrecorded`` makes it
                              or knows only as a direct pin           unverified
    unverified    UNVERIFIED  Kubo has lost the pin, or makes it by   a verification finds no fault
                              ``pin/update``; the record was damaged
    unsynced *    UNVERIFIED  Kubo is about to make the pin           an attempt succeeds, and its
                                                                      blocks are synced; a restart of
                                                                      the peer makes it unverified
    newly pinned  COUNTS      Kubo has found each block of a new pin  the pin is written again; Kubo
                                                                      stops; this peer misses writes
    stored        COUNTS      no other row applies
    ============  ==========  ======================================  =================================

    Only a managed Kubo has the states with a star. It syncs its list of pins before this peer syncs the
    blocks (``node.kubo.durability``), so after a power failure it can list a pin whose blocks are lost.
    Damaged, unverified and unsynced copies have a *mark* in the record (``damage_marks``).

    Before another member relies on a *stored* copy alone, it asks for a verification. A *newly pinned*
    copy needs none. A pin is *pending* from its first entry in this run until Kubo has it. Invariants:

    1. A recorded pin that Kubo lacks was lost, unless it is pending. It is marked before anything else can
       fail, because Kubo does not check the hashes of its remaining blocks when anybody pins it again.
    2. While Kubo may have an unsynced pin, only a sync after that pin, or a verification, removes its mark.
       So the copy does not count if the call to Kubo fails or is cancelled, or if this peer is killed.
    3. That mark is synced, and with it the pin's entry, which was written before. Otherwise a power failure
       could leave an incomplete pin that nobody removes, and Kubo could never collect garbage again.
    4. An unrecorded pin gets its mark before it gets an entry. The operator may have made the pin just
       before a power failure, and with an entry alone it would count.
    5. A direct pin shows only that its root is durable, but an upload or the operator can make Kubo's pin
       recursive. So the CID enters the table ``root_only`` before a direct pin or its verification removes
       a mark. The row leaves only after the recursive pin has a mark of its own.
    6. This peer may forget at any time that a pin is pending or newly pinned. That only adds a verification.
    """

    _ipfs: IPFSDaemon
    _tables: RecordTables
    _holds: UploadHolds
    _share: Share
    _scratch: Path

    def __post_init__(self) -> None:
        self.changed: Notice[bytes] = Notice()
        """Sent with a CID that Kubo has pinned or unpinned, which voids its earlier verifications."""
        self._marks = self._tables.damage
        self._new_pins: OrderedDict[bytes, None] = OrderedDict()
        self._pending = CidTable(self._scratch, on_loss=lambda _error: None)
        self._marked_unrecorded = CidTable(self._scratch, on_loss=lambda _error: None)
        """Some unrecorded pins never get an entry, such as the operator's pin at a holder that is leaving.
        Without this table, they would get a new mark after each verification."""

    async def aclose(self) -> None:
        """Delete the temporary tables, also if the caller is cancelled."""
        await self._pending.aclose()
        await self._marked_unrecorded.aclose()

    # -- the verdict

    def of(self, cid: bytes) -> CopyState:
        """Return the verdict on the copy of ``cid``. The caller has found that Kubo pins it."""
        if not self._marks.is_open:
            raise StorageError("the record of pins is not open")
        state = self.marked_among([cid]).get(cid, _COUNTS)
        is_damaged = state.verdict is Verdict.DAMAGED
        return UNRECORDED if not is_damaged and self.unrecorded_among([cid]) else state

    def marked_among(self, cids: Sequence[bytes]) -> dict[bytes, CopyState]:
        """Return the verdicts on those of a page of CIDs that have a mark. Kubo need not pin them."""
        return {
            cid: CopyState(Verdict.DAMAGED, since, error)
            if error
            else CopyState(Verdict.UNVERIFIED, since, self._marks.unchecked.get(cid, ""))
            for cid, (since, error) in self._marks.among(cids).items()
        }

    def unrecorded_among(self, cids: Sequence[bytes]) -> list[bytes]:
        """Return those of a page of Kubo's pins that need :meth:`mark_unrecorded`."""
        if not (self._syncs_blocks and cids):
            return []
        recorded = self._tables.record.copies_among(cids)
        unrecorded = [cid for cid in cids if cid not in recorded]
        marked = self._marked_unrecorded.among(unrecorded)
        unmarked = [cid for cid in unrecorded if cid not in marked]
        return list(dict.fromkeys(unmarked + self._now_recursive(cids)))

    def is_newly_pinned(self, cid: bytes) -> bool:
        """Tell whether Kubo has pinned ``cid`` since the latest write of its pin. False if in doubt."""
        self._share.catch_up()
        return cid in self._new_pins

    def is_recursive(self, cid: bytes) -> bool:
        """Tell whether the copy of ``cid`` must cover more than its root.

        A CID outside the pinset belongs to an upload, whose pin is always recursive.
        """
        pin = self._share.state.get(cid)
        return pin is None or bool(pin.max_depth) or self._ipfs.is_store

    # -- making and removing pins

    async def make_pins(
        self,
        cids: Sequence[bytes],
        record: Step,
        call_kubo: Step,
        *,
        is_direct: bool = False,
        is_update: Callable[[], Awaitable[bool]] | None = None,
        replaces_direct: bool = False,
    ) -> None:
        """Pin a page of CIDs, in an order in which no failure lets an incomplete copy count.

        Args:
            cids: the CIDs, whose locks the caller holds. Kubo has no recursive pins of them.
            record: writes their entries.
            call_kubo: has Kubo pin the recorded CIDs, and returns after their blocks are synced.
            is_direct: whether the new pins are direct.
            is_update: asks whether Kubo will use ``pin/update``, which reads only the blocks that differ.
            replaces_direct: whether Kubo has direct pins of them, which become recursive.

        """
        # If an earlier write were noted after the pin, the pin would not count as newly pinned.
        self._share.catch_up()
        if not replaces_direct:
            await self._note_absent(cids)
        if is_update and await is_update() and not self._ipfs.is_store:
            await self._marks.mark_unverified(cids)
        if is_direct:
            await self._note_root_only(cids)
        cids = await record(cids)
        if self._syncs_blocks and cids:
            await self._marks.mark_unsynced(cids)
            await self._forget_root_only(self._now_recursive(cids))
        cids = await call_kubo(cids)
        for cid in cids:
            self.forget_new_pin(cid)
            # When Kubo makes a direct pin recursive, it does not read the root, which may be gone.
            if not replaces_direct:
                self._new_pins[cid] = None
            self.changed.send(cid)
        while len(self._new_pins) > _MAX_NEW_PINS:
            self._new_pins.popitem(last=False)
        await self._marks.note_synced(cids)
        if replaces_direct:
            await self.mark_unrecorded(cids)

    async def _note_absent(self, cids: Sequence[bytes]) -> None:
        """Divide ``cids``, which Kubo lacks, into lost pins and pending ones (invariant 1)."""
        recorded = list(self._tables.record.entries(cids))
        pending = self._pending.among(recorded)
        await self.note_lost([cid for cid in recorded if cid not in pending])
        self._pending.add([cid for cid in cids if cid not in recorded])

    async def note_held(self, cids: Sequence[bytes]) -> None:
        """Note that Kubo already has a page of needed pins. Call this before they are recorded."""
        for cid in cids:
            self._pending.discard(cid)
        await self.mark_unrecorded(cids)

    async def note_unpinned(self, cids: Sequence[bytes]) -> None:
        """Note that Kubo has removed a page of pins."""
        for cid in cids:
            self.forget_new_pin(cid)
            self.changed.send(cid)
            await self._marks.give_up(cid)
        await self._marks.note_synced(cids)

    # -- copies that are no longer new

    def forget_new_pin(self, cid: bytes) -> None:
        """Let ``cid`` be neither pending nor newly pinned."""
        self._pending.discard(cid)
        self._new_pins.pop(cid, None)

    def note_write(self, cid: bytes) -> None:
        """Note a write of the pin of ``cid``. The pin that an upload has made for that write stays new."""
        if cid not in self._holds.running:
            self._new_pins.pop(cid, None)

    def forget_new_pins(self) -> None:
        """Let no copy count as newly pinned, because Kubo has stopped, or this peer has missed writes."""
        self._new_pins.clear()

    # -- copies that must be verified

    async def mark_unrecorded(self, cids: Sequence[bytes]) -> None:
        """Mark the unrecorded ones among a page of Kubo's pins as unverified (invariants 4 and 5)."""
        if unrecorded := self.unrecorded_among(cids):
            now_recursive = self._now_recursive(unrecorded)
            await self._marks.mark_unverified(unrecorded)
            self._marked_unrecorded.add(unrecorded)
            await self._forget_root_only(now_recursive)

    async def note_lost(self, cids: Sequence[bytes]) -> None:
        """Let a page of pins that Kubo has lost count again only after a verification."""
        if self._ipfs.can_verify:
            await self._marks.mark_unverified(cids)
        await self._tables.sizes.forget(cids)

    async def restore_marks(self) -> None:
        """Mark every copy as unverified if a damaged record was replaced, because any may have had a mark.

        Call this in sync with a leader. Kubo may have no pin of a damaged copy, and that copy would get no
        mark if the pinset lacked it, too.
        """
        if not (self._tables.record.has_lost_marks and self._ipfs.is_configured):
            return
        try:
            for mode in PinMode:  # A copy outside the share may be allocated to this peer again.
                async with aclosing(self._ipfs.pin_pages(mode)) as pages:
                    async for listed in pages:
                        await self.note_lost([cid for cid, _ in listed])
        except IPFSError as error:
            raise StorageError(f"{MARKS_LOST}, but cannot list them: {error}") from error
        async for page in pages_of(self._share.catch_up()):
            await self.note_lost(list(self._share.of_page(page)))
            await trio.lowlevel.checkpoint()
        await self._tables.record.end_lost_marks()

    async def note_whole(self, cid: bytes, *, is_recursive: bool) -> bool:
        """Let a copy count, because a verification has found no fault. Tell whether it was damaged before.

        A verification of the root alone changes nothing if the pin has become recursive meanwhile.
        """
        if not is_recursive and self._marks.get(cid):
            await self._note_root_only([cid])
        if not is_recursive and self.is_recursive(cid):
            return False
        was_damaged = bool(self._marks.error_of(cid))
        await self._marks.clear(cid)
        return was_damaged

    # -- the table ``root_only`` (invariant 5)

    async def _note_root_only(self, cids: Sequence[bytes]) -> None:
        if self._syncs_blocks:
            await self._tables.record.write_each("INSERT OR IGNORE INTO root_only {cids}", (), cids)

    def _now_recursive(self, cids: Sequence[bytes]) -> list[bytes]:
        """Return those of a page of CIDs that are in ``root_only``, and are recursive in the pinset."""
        rows = self._tables.record.read_among("SELECT cid FROM root_only", cids)
        return [
            cid for (cid,) in rows if (pin := self._share.catch_up().get(cid)) and pin.max_depth
        ]

    async def _forget_root_only(self, cids: Sequence[bytes]) -> None:
        await self._tables.record.write_each(
            "DELETE FROM root_only WHERE cid IN ({cids})", (), cids
        )

    @property
    def _syncs_blocks(self) -> bool:
        """Whether this peer syncs Kubo's blocks, which it does only for a managed Kubo."""
        return self._ipfs.durability is not None and not self._ipfs.is_store
