"""Decides which recorded pins belong to the current history of the pinset.

Only in the same history is the absence of a pin evidence that the cluster removed it. A recorded pin
*joins* the current history when the peer sees it in the pinset.
"""

from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Container, Sequence
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

import trio

from node import limits
from node.consensus import Consensus
from node.ipfs.commands import suppress_unless_outage
from node.ipfs.daemon import IPFSDaemon
from node.pinlist.owner_mark import NAME_PREFIX, OWNER_MARK
from node.pinset.stored_state import look_up
from node.tracker.ownership.borrowed_pins import BorrowedPins
from node.tracker.ownership.damage_marks import DamageMarks
from node.tracker.ownership.pin_record import Entry, PinRecord
from node.tracker.ownership.size_record import SizeRecord
from node.tracker.ownership.unsynced_pins import UnsyncedPins
from node.work.notice import Notice
from pinstate.pin import Pin, PinMode
from pinstate.state import PinState
from raft_over_libp2p.errors import NoState, StorageError
from raft_over_libp2p.threads import run_in_thread

AFTER_ALL_CIDS: Final = b"\xff"
"""A CID begins with the byte 0x01 or 0x12."""


@dataclass(slots=True)
class UploadHolds:
    """The pins that uploads need, although the pinset may lack them. Times are on trio's clock."""

    running: Counter[bytes] = field(default_factory=Counter)
    in_doubt_until: dict[bytes, float] = field(default_factory=dict)
    """For uploads whose commit has an unknown outcome."""
    earlier_until: float = 0
    """The end of the wait for the commits of uploads from before the start."""


@dataclass(eq=False, repr=False)
class PinsetHistories:
    """The record of pins, and its relation to the pinset. Methods raise ``StorageError``."""

    _consensus: Consensus
    _ipfs: IPFSDaemon
    damage: DamageMarks
    _scratch: Path
    _pinset: Callable[[], PinState]
    _review: Callable[[bytes], None]
    """Called with a CID whose pin may not be needed any more."""
    _clock: Callable[[], int]

    def __post_init__(self) -> None:
        self.pin_name = f"{NAME_PREFIX}{self._consensus.peer_id}"
        """The name of this peer's pins on the IPFS daemon."""
        self.has_entered = trio.Event()
        self.holds = UploadHolds()
        self.borrowed = BorrowedPins(
            lambda: self.record, self._pinset, self._consensus.peer_id, self._review
        )
        self.sizes = SizeRecord(lambda: self.record)
        self.unsynced = UnsyncedPins(
            self._ipfs, self.damage, lambda: self.record, self._pinset, self._scratch
        )
        self.found: Notice[Sequence[bytes]] = Notice()
        """Sent with pins of the daemon that the record may have lacked until now."""
        self._open_record: PinRecord | None = None
        self._is_entering = trio.Lock()
        self._first_fork_id = ""
        self.first_pinset: PinState | None = None
        """The pinset at the first sync in this history, until the record was compared with it."""
        self._no_pinset = PinState()
        """Takes its place after :meth:`release_first_pinset`."""
        self.write_refused = Notice[[]]()
        """See ``PinRecord.write_refused``. The record opens later than its listeners are built."""

    @asynccontextmanager
    async def open(self, record: Path, *, inline: bool) -> AsyncIterator[None]:
        """Use the file ``record`` during the block."""
        raft = self._consensus.raft
        opening = PinRecord.open(record, lambda: raft.applied_index, inline=inline)
        with ExitStack() as stack:
            enter = partial(stack.enter_context, opening)
            self._open_record = enter() if inline else await run_in_thread(enter)
            self._open_record.write_refused.listen(self.write_refused.send)
            try:
                yield
            finally:
                self._open_record = None
                await self.unsynced.aclose()

    @property
    def record(self) -> PinRecord:
        """The open record."""
        if self._open_record is None:
            raise StorageError("the pin tracker does not run")
        return self._open_record

    async def sync(self) -> None:
        """Apply all acknowledged writes, and notice a new history. Raises ``RaftError``."""
        await self._consensus.wait_for_sync(timeout_s=limits.TRACKER_SYNC_S)
        await self.enter_history()

    async def enter_history(self) -> None:
        """Record the history of the pinset, which is in sync. Fails while the record cannot be written."""
        async with self._is_entering:
            await self.record.check_writable()
            pinset = self._pinset()
            history = self._consensus.history()
            if not self.has_entered.is_set():
                self._first_fork_id = history.fork_id
            if await self.record.enter(history) or not self.has_entered.is_set():
                self.first_pinset = pinset
                self.holds.earlier_until = trio.current_time() + limits.UPLOAD_IN_DOUBT_S
            self.has_entered.set()

    def is_in_sync(self) -> bool:
        """Tell whether the pinset can be trusted to lack only what was removed. Raises ``RaftError``."""
        with suppress(NoState):
            self._consensus.state()  # An inconsistent one may lack any pin.
        return self._consensus.raft.is_in_sync

    @property
    def is_sorted(self) -> bool:
        """Whether :meth:`sort` has run in this history."""
        return self.has_entered.is_set() and self.first_pinset is None

    @property
    def must_search(self) -> bool:
        """Whether lost entries of the record are still to be found by the names of the daemon's pins.

        That happens once in each history, and not at each start, because ``ipfs pin update`` copies the
        name to the operator's pin.
        """
        return not self.record.is_searched

    async def search(self, named_pins: Sequence[tuple[bytes, str]]) -> None:
        """Record those of a page of the daemon's pins that have this peer's name."""
        await self._add_found([cid for cid, name in named_pins if self._is_own_name(name)])

    def _is_own_name(self, name: str | None) -> bool:
        """Tell whether this peer gave ``name`` to a pin, perhaps under an earlier identity.

        Peers of several clusters may share an ordinary daemon. A managed Kubo serves only one peer, so
        another peer ID in a name is from before a restore or a new identity.
        """
        return name == self.pin_name or bool(OWNER_MARK.fullmatch(name or "") and self._ipfs.kubo)

    async def _add_found(self, cids: Sequence[bytes]) -> None:
        await self.unsynced.mark_unknown(cids)
        await self.record.add_found(cids)
        self.found.send(cids)

    async def search_forgotten(self, cids: Sequence[bytes]) -> None:
        """Record those of a page of the daemon's pins that this peer had removed, and that have its name.

        Such pins return with an older copy of the repository. Raises ``IPFSUnavailable``, too.
        """
        for (cid,) in self.record.read_among("SELECT cid FROM forgotten", cids):
            held = None
            with suppress_unless_outage():  # A denylist may name this CID.
                held = await self._ipfs.held(cid)  # The list may be older than the removal.
            if held and self._is_own_name(held.name):
                await self._add_found([cid])
            elif held:  # The pin is the operator's, so the next comparison need not ask again.
                await self.record.write("DELETE FROM forgotten WHERE cid = ?", (cid,))

    async def sort(
        self,
        after: bytes,
        last: bytes,
        first: PinState | None,
        *,
        wanted: Collection[bytes],
        listed: Container[bytes],
        held: Callable[[Sequence[bytes]], Container[bytes]],
    ) -> None:
        """Let the recorded pins in a range of CIDs join this history if they are in the pinset.

        Those that are not ``wanted`` are reviewed. ``held`` tells which CIDs the daemon may have pinned.
        A wanted pin without an entry is borrowed if the daemon has ``listed`` it. ``first`` is
        ``first_pinset`` at the start of the comparison.
        """
        await self.borrowed.review(after, last, wanted)
        unrecorded = set(wanted)
        while page := self.record.outlines(after, last):
            after = page[-1][0]
            unrecorded.difference_update(cid for cid, _ in page)
            if cids := [cid for cid, is_plain in page if not (is_plain and cid in wanted)]:
                await look_up(self._pinset(), cids)
                on_daemon = held(cids)
                pinset, joining, gone = self._pinset(), [], []
                for entry in filter(self._must_join, self.record.entries(cids).values()):
                    if pin := pinset.get(entry.cid) or (first.get(entry.cid) if first else None):
                        joining.append(pin)
                    elif entry.cid not in on_daemon:
                        gone.append(entry.cid)
                await self._join(joining)
                await self.record.remove_earlier(gone)
                for cid in cids:
                    self._review(cid)
            if after == last:
                break
            await trio.lowlevel.checkpoint()
        self.found.send(await self.borrowed.add(sorted(cid for cid in unrecorded if cid in listed)))

    async def release_first_pinset(self) -> None:
        """Let the recorded pins of the first pinset join now, because the daemon cannot be compared.

        The database keeps all rows that are replaced while that pinset is held. Entries that
        :meth:`search` finds later are leftovers if their pins were removed meanwhile.
        """
        first, after = self.first_pinset, b""
        if first is None or first is self._no_pinset:
            return
        while page := self.record.outlines(after, AFTER_ALL_CIDS):
            after = page[-1][0]
            if pins := [pin for cid, is_plain in page if not is_plain and (pin := first.get(cid))]:
                entries = self.record.entries([pin.cid for pin in pins])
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
        entries, pinset = self.record.entries([pin.cid for pin in pins]), self._pinset()
        due = [pin for pin in pins if self._must_join(entries.get(pin.cid))]
        joining = [pin for pin in due if entries[pin.cid].is_current or pin.cid in pinset]
        await self._join(joining)
        for pin in joining:
            self.holds.in_doubt_until.pop(pin.cid, None)
            if not (entries[pin.cid].is_current or pin.cid in self._pinset()):
                # A removal during the write has found a leftover, and has planned no unpin.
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
            await self.record.join(cids, mode, is_expired=is_expired, uploading=self.holds.running)

    def _must_join(self, entry: Entry | None) -> bool:
        return entry is not None and (
            not entry.is_current
            or entry.joined_expired
            or (entry.is_upload and entry.cid not in self.holds.running)
        )

    def mode_of(self, pin: Pin) -> PinMode:
        """Return how this daemon or store pins ``pin``."""
        return PinMode.RECURSIVE if self._ipfs.is_store else mode_of(pin)


def mode_of(pin: Pin) -> PinMode:
    """Return how the IPFS daemon pins ``pin``. It knows no other depths."""
    return PinMode.RECURSIVE if pin.max_depth else PinMode.DIRECT
