"""Makes and removes the cluster's pins on the IPFS daemon, and leaves all other pins alone.

Invariants:

1. A pin is recorded before it is made, and forgotten after it is removed.
2. A pin is the cluster's only if it is recorded, and still has the name and mode that it was given or
   adopted with. ``ipfs pin add`` replaces the name, so the pin is then the operator's.
3. One task at a time works on a CID, and it never pins what is pinned already. Kubo removes the old pin
   before it makes the new one, so a cancelled call would lose it.
4. A recursive pin never becomes a direct one.
5. If a pin has already expired in a restored pinset, its removal makes it a leftover, and the content
   stays. A user may have extended the pin after the backup was made.
6. Whether a CID is pinned is asked just before it is pinned, also in a batch. An earlier list is no
   proof, because the operator may have pinned it since.
7. A pin that the daemon has lost is marked as suspect before it is made again. The daemon checks no hash
   of the blocks that are left. A recorded pin counts as lost, unless this run has yet to make it.
8. On a managed Kubo, a pin is suspect until its blocks are synced (``unsynced_pins``).
"""

from collections import Counter, OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import ExitStack, aclosing, asynccontextmanager, closing, nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final
from weakref import WeakValueDictionary

import trio

from node import limits
from node.account.garbage import GarbageHint
from node.account.space import SpaceAccount
from node.errors import Cause, IPFSError
from node.ipfs.daemon import HeldPin, IPFSDaemon
from node.ipfs.disk import DISK_IS_FULL
from node.pinlist.owner_mark import NAME_PREFIX
from node.pinset.stored_state import pages_of
from node.tracker.limits import BATCH_S
from node.tracker.ownership.adoption import find_copy, fits
from node.tracker.ownership.pin_record import Entry, PinRecord
from node.tracker.ownership.pinset_histories import PinsetHistories, mode_of
from node.tracker.scratch import CidTable
from node.tracker.share import Share
from node.work.notice import Notice
from pinstate.cid import cid_text
from pinstate.pin import DEPTH_OF_MODE, Pin, PinMode
from pinstate.state import PinState
from raft_over_libp2p.errors import OutcomeUnknown, ProposalRefused, StorageError

MARKS_LOST: Final = "the record of pins was damaged, so this peer must verify its copies again"
"""The error that the tracker reports until :meth:`OwnedPins.restore_marks` has returned."""
_UNPIN_DISABLED: Final = "unpin_disable is set on this peer"
_UNTIL_RESTART: Final = f"{DISK_IS_FULL}: Kubo cannot finish this unpin until it restarts"
_FOREIGN_ON_DAEMON: Final = (
    "this peer did not make that pin; `ipfs pin rm` removes it, and `raft-node pin add --adopt` at this "
    "peer hands it over to the cluster"
)
_FOREIGN_IN_STORE: Final = (
    "this peer did not make that pin; pin it at this peer with adopt=True, and then unpin it"
)
_MAX_MADE_PINS: Final = 16_384


@dataclass(eq=False, repr=False)
class OwnedPins:
    """The cluster's pins on one IPFS daemon. Methods raise ``IPFSError`` and ``StorageError``."""

    histories: PinsetHistories
    _ipfs: IPFSDaemon
    _account: SpaceAccount
    _pinset: Callable[[], PinState]
    _review: Callable[[bytes], None]
    """Called with a CID whose pin may not be needed any more."""
    _scratch: Path

    def __post_init__(self) -> None:
        self._holds, self._borrowed = self.histories.holds, self.histories.borrowed
        self._unsynced = self.histories.unsynced
        self.damage = self.histories.damage
        self.gate = self._ipfs.gate
        self.changed: Notice[bytes] = Notice()
        """Sent with a CID whose pin on the daemon was made or removed."""
        self.made: OrderedDict[bytes, None] = OrderedDict()
        """Recent pins that the daemon did not have before. It has just found each of their blocks."""
        self._locks: WeakValueDictionary[bytes, trio.Lock] = WeakValueDictionary()
        self._unmade = CidTable(self._scratch, on_loss=lambda _error: None)
        """CIDs recorded since the start but not pinned yet. Losing this table only adds verifications."""

    @asynccontextmanager
    async def open(self, record: Path, *, inline: bool) -> AsyncIterator[None]:
        """Use the file ``record`` during the block."""
        async with self.histories.open(record, inline=inline), aclosing(self._unmade):
            await self.damage.open(self._record, can_verify=self._ipfs.can_verify)
            with closing(self.damage):
                yield

    @property
    def _record(self) -> PinRecord:
        return self.histories.record

    # -- pins

    def is_recorded(self, cid: bytes) -> bool:
        """Tell whether the cluster may have a pin of ``cid`` on the daemon."""
        return self._has_entry(cid, is_moved=True)

    def must_release(self, cid: bytes, *, is_moved: bool) -> bool:
        """Tell whether ``cid`` needs an unpin operation once this peer is no holder. Leftovers need none."""
        return self._has_entry(cid, is_moved=is_moved) or cid in self._borrowed

    def possible_copies(self, cids: Sequence[bytes]) -> set[bytes]:
        """Return those of a page of ``cids`` for which :meth:`must_release` may be true."""
        try:
            return self._record.copies_among(cids)
        except StorageError:
            return set(cids)

    def _has_entry(self, cid: bytes, *, is_moved: bool) -> bool:
        try:
            entry = self._record.get(cid)
        except StorageError:
            return True  # The operation that follows reports the error.
        return entry is not None and (is_moved or entry.is_current)

    async def pin_for_holders(self, pin: Pin, progress: Callable[[int], None]) -> None:
        """Pin content that the daemon has, although ``pin`` is allocated to other members.

        The pin is then released like a moved one, when the holders have the content.
        """
        self._pinset()  # This catches up: a write that is noted after the pin would take it out of ``made``.
        try:
            await self.pin(pin.replace(pin_update=None, origins=()), progress, is_offline=True)
        finally:
            self._review(pin.cid)

    async def pin_small_for_holders(
        self, pins: Sequence[Pin], stored: Callable[[bytes], None]
    ) -> None:
        """Pin small content like :meth:`pin_for_holders`, but in one call of :meth:`pin_present`."""
        self._pinset()  # This catches up: a write that is noted after a pin would take it out of ``made``.
        try:
            await self.pin_present(pins, stored)
        finally:
            for pin in pins:
                self._review(pin.cid)

    async def pin(
        self,
        pin: Pin,
        progress: Callable[[int], None],
        *,
        is_offline: bool = False,
        is_upload: bool = False,
    ) -> None:
        """Pin the content of ``pin``, unless the daemon holds it. Only :meth:`keep` sets ``is_upload``."""
        async with self._lock(pin.cid):
            held = await self._ipfs.held(pin.cid)
            if held is not None and covers(held.mode, pin):
                self._unmade.discard(pin.cid)
                if is_upload:
                    self.made.pop(pin.cid, None)
                    # The upload may have brought back blocks that this copy had lost.
                    async with self._ipfs.durably():
                        await self._record.set_upload(pin.cid, is_upload=True)
                else:
                    await self._take_held([pin])
                return
            if held is None:
                await self._note_absent([pin.cid])
            update = pin.pin_update if held is None else None
            if update:  # The new pin inherits the name of the old one.
                old = await self._ipfs.held(update)
                update = update if old and old.name in {self.histories.pin_name, None} else None
            if update and not self._ipfs.is_store:
                await self.damage.suspect([pin.cid])  # An update reads only the blocks that differ.
            if not pin.max_depth:
                await self._unsynced.note_root_only(pin.cid)
            name = await self._claim(pin.cid, self.histories.mode_of(pin), held)
            await self._unsynced.mark([pin.cid])
            await self._ipfs.pin(
                pin.cid,
                max_depth=pin.max_depth,
                name=name,
                update=update,
                origins=pin.origins or (),
                progress=progress,
                is_offline=is_offline,
            )
            self._note_made(pin.cid, held)
            await self.damage.note_synced([pin.cid])
            if held:
                await self._unsynced.mark_unknown([pin.cid])
                await self._borrowed.add([pin.cid])

    async def _take_held(self, pins: Sequence[Pin]) -> None:
        """Record that the daemon's existing pins serve ``pins``, which are in the pinset."""
        cids = [pin.cid for pin in pins]
        await self._unsynced.mark_unknown(cids)
        await self.histories.join(*pins)
        await self._borrowed.add(cids)

    async def pin_again(self, cid: bytes) -> None:
        """Have a store fetch content once more, if it still has it. An IPFS daemon must not pin twice."""
        async with self._lock(cid):
            if await self._ipfs.held(cid):
                await self._ipfs.pin(cid, max_depth=DEPTH_OF_MODE[PinMode.RECURSIVE])

    async def note_lost(self, cids: Sequence[bytes]) -> None:
        """Let a page of pins that the daemon has lost count again only after a verification."""
        if self._ipfs.can_verify:
            await self.damage.suspect(cids)
        await self.histories.sizes.forget(cids)

    async def restore_marks(self, share: Share) -> None:
        """Make every copy a suspect if a damaged record was replaced, because any may have had a mark.

        Call this in sync. It raises only ``StorageError``.
        """
        if not (self._record.has_lost_marks and self._ipfs.is_configured):
            return
        try:
            for mode in PinMode:  # A copy outside the share may be allocated to this peer again.
                async with aclosing(self._ipfs.pin_pages(mode)) as pages:
                    async for listed in pages:
                        await self.note_lost([cid for cid, _ in listed])
        except IPFSError as error:
            raise StorageError(f"{MARKS_LOST}, but cannot list them: {error}") from error
        # The daemon may have no pin of a damaged copy.
        async for page in pages_of(share.catch_up()):
            await self.note_lost(list(share.of_page(page)))
            await trio.lowlevel.checkpoint()
        await self._record.end_lost_marks()

    async def _note_absent(self, cids: Sequence[bytes]) -> None:
        """Find the lost pins among ``cids``, which the daemon lacks. Call this before they are recorded."""
        recorded = list(self._record.entries(cids))
        unmade = self._unmade.among(recorded)
        await self.note_lost([cid for cid in recorded if cid not in unmade])
        self._unmade.add([cid for cid in cids if cid not in recorded])

    def _note_made(self, cid: bytes, before: HeldPin | None = None) -> None:
        self._unmade.discard(cid)
        if before:  # Kubo does not check the root when it makes a direct pin recursive.
            self.made.pop(cid, None)
        else:
            self.made[cid] = None
        if len(self.made) > _MAX_MADE_PINS:
            self.made.popitem(last=False)
        self.changed.send(cid)

    def note_write(self, cid: bytes) -> None:
        """Note a write of the pin of ``cid``. The pin that an upload has made for that write stays new."""
        if cid not in self._holds.running:
            self.made.pop(cid, None)

    def may_batch(self, pin: Pin) -> bool:
        """Tell whether :meth:`pin_present` takes ``pin``.

        A batch records pins that it may not make. Only their names tell them from later ones of the
        operator.
        """
        return (
            self._ipfs.tells_names and bool(pin.max_depth) and not (pin.pin_update or pin.origins)
        )

    async def pin_present(
        self, pins: Sequence[Pin], stored: Callable[[bytes], None], *, is_upload: bool = False
    ) -> None:
        """Pin content that is on the daemon already. Call ``stored`` for each pin that it confirms.

        A batch of uploads pins only CIDs whose uploads still wait, so :meth:`keep` releases each pin.
        Any other batch leaves those CIDs out.
        """

        def due(cids: Iterable[bytes]) -> list[bytes]:
            return [cid for cid in cids if self.is_uploading(cid) == is_upload]

        with ExitStack() as locks:
            wanted = {pin.cid: pin for pin in pins}
            free = self._lock_free(due(wanted), locks)
            held = await self._pinned_among(free)
            if not is_upload:  # The pin of an upload is not in the pinset yet.
                recursive = [cid for cid, mode in held.items() if mode is PinMode.RECURSIVE]
                await self._take_held([wanted[cid] for cid in recursive])
                for cid in recursive:
                    self._unmade.discard(cid)
                    stored(cid)
            await self._note_absent(new := due(cid for cid in free if cid not in held))
            if new := due(new):
                await self._record.add(new, PinMode.RECURSIVE, is_named=True, is_upload=is_upload)
                await self._unsynced.mark(new)
            if new := due(new):
                made = await self._ipfs.pin_present(new, name=self.histories.pin_name)
                for cid in made:
                    self._note_made(cid)
                    stored(cid)
                await self.damage.note_synced(made)

    async def _pinned_among(self, cids: Sequence[bytes]) -> dict[bytes, PinMode]:
        """Ask the daemon which of ``cids`` it has pinned. One call usually confirms all recorded ones."""
        held = dict.fromkeys(self._record.entries(cids), PinMode.RECURSIVE)
        if len(held) <= 1 or not await self._ipfs.are_pinned(list(held)):
            held = {}
        return held | await self._ipfs.pinned_among([cid for cid in cids if cid not in held])

    async def _claim(self, cid: bytes, mode: PinMode, held: HeldPin | None) -> str:
        """Record a pin that is about to be made, and return its name.

        If it replaces a direct pin of the operator, it becomes the operator's. An adopted pin keeps its
        name, so that it stays the cluster's if the call fails.
        """
        entry = self._record.get(cid)
        if held is not None and not _is_ours(entry, held):
            await self._record.remove(cid)
            return held.name or ""
        is_named, is_upload = self._ipfs.tells_names, cid in self._holds.running
        stays_leftover = held and entry and not entry.is_current and is_upload
        if stays_leftover:  # A pending write may make the entry current, and so allow an unpin.
            await self._record.set_upload(cid, is_upload=True)
        if held and entry and entry.adopted_name is not None:
            if not stays_leftover:
                await self._record.adopt(cid, mode, entry.adopted_name, is_upload=is_upload)
            return entry.adopted_name
        if not stays_leftover:
            await self._record.add([cid], mode, is_named=is_named, is_upload=is_upload)
        return self.histories.pin_name if is_named else ""

    async def unpin(
        self, cids: Sequence[bytes], is_allowed: Callable[[bytes, Pin | None], bool]
    ) -> set[bytes]:
        """Remove the cluster's pins of ``cids``, if they belong to this history. Return the finished CIDs.

        The others must wait: for an upload, for an earlier call of a store, for a garbage collection, or
        because ``is_allowed`` refuses the latest pin.
        A CID that another task works on is left out, unless it is the only one.
        After an error, any of the pins may be gone, but all are still recorded.
        """
        with ExitStack() as locks:
            if len(cids) == 1:
                await (lock := self._lock(cids[0])).acquire()
                locks.callback(lock.release)
            else:
                cids = self._lock_free(cids, locks)
            entries = {c: e for c, e in self._record.entries(cids).items() if e.is_current}
            asked = [cid for cid in cids if cid in entries and not self._ipfs.is_changing(cid)]
            held = await self._ipfs.held_among(asked)
            # No other task runs between these checks and the call that removes the pins.
            pinset, latest = self._pinset(), self._record.entries(asked)
            done = {cid for cid in cids if cid not in entries}
            removed, leftovers = [], []
            for cid in asked:
                entry, pin, copy = entries[cid], pinset.get(cid), held.get(cid)
                if (
                    latest.get(cid) != entry
                    or self._is_kept(cid, entry)
                    or not is_allowed(cid, pin)
                    or (pin and self.gate.keeps_copies)
                ):
                    continue
                done.add(cid)
                self._holds.in_doubt_until.pop(cid, None)
                if copy and pin and copy.mode is PinMode.RECURSIVE and not pin.max_depth:
                    continue  # The direct pins of the holders are no copies of this one.
                must_stay = self._ipfs.is_unpin_disabled or (pin is None and entry.joined_expired)
                if not (copy and must_stay):
                    removed.append((entry, copy))
                elif pin is None:  # One start without the setting must not empty an archive.
                    leftovers.append(cid)
            await self._remove(removed, is_moved=any(e.cid in pinset for e, _ in removed))
            await self._record.leave(*leftovers)
            return done

    async def _remove(
        self, pins: Sequence[tuple[Entry, HeldPin | None]], *, is_moved: bool = False
    ) -> None:
        if self._ipfs.health.needs_restart and any(held is None for _, held in pins):
            # If its disk fills during an unpin, Kubo stops listing the pin, but restores it at its restart.
            # So this peer keeps its record of the pin, and unpins it again after that restart.
            raise IPFSError(_UNTIL_RESTART, Cause.NO_SPACE | Cause.JOURNAL_FAILED)
        ours = [entry.cid for entry, held in pins if held and _is_ours(entry, held)]
        # A move or a removal is a write, which takes the pin out of ``made``.
        are_uploads = is_moved and all(entry.cid in self.made for entry, _ in pins)
        hint = GarbageHint.PASSED_UPLOAD if are_uploads else GarbageHint.UNPIN
        if pins:  # A pin that was never finished leaves blocks, too.
            with (
                self._account.garbage.unpinning(hint),
                self.gate.releasing() if is_moved else nullcontext(),
            ):
                await self._unpin(ours)
        cids = [entry.cid for entry, _ in pins]
        self._account.requests.note_unpins(cids)
        for cid in cids:
            self.made.pop(cid, None)
            self._unmade.discard(cid)
            self.changed.send(cid)
            await self.damage.give_up(cid)
        await self.damage.note_synced(cids)
        await self._record.remove(*cids)

    async def _unpin(self, cids: Sequence[bytes]) -> None:
        """Unpin ``cids`` on the daemon, and tell the account how much garbage that may have left."""
        try:
            if cids:
                await self._ipfs.unpin(*cids)
        finally:
            # A Kubo that needs a restart refuses each unpin. Each retry would then cause a collection.
            if self._account.is_enforced and not self._ipfs.health.needs_restart:
                self._account.garbage.note_unpinned(self.histories.sizes.whole_bytes(cids))

    async def has_ever_unpinned(self) -> bool:
        """Tell whether the record knows of a removed pin. This waits for the peer's first sync."""
        await self.histories.has_entered.wait()
        return bool(self._record.read("SELECT 1 FROM forgotten LIMIT 1"))

    def why_it_stays(self, cid: bytes, held: HeldPin) -> str:
        """Explain a pin that is not in the pinset. Return nothing if it may still be removed."""
        if not self.histories.is_sorted:
            return ""
        entry = self._record.get(cid)
        if entry is None or not _is_ours(entry, held):
            return _FOREIGN_IN_STORE if self._ipfs.is_store else _FOREIGN_ON_DAEMON
        if self._ipfs.is_unpin_disabled:
            return _UNPIN_DISABLED
        return "" if entry.is_current else "it is a leftover; see `raft-node pin leftovers`"

    def _lock(self, cid: bytes) -> trio.Lock:
        return self._locks.setdefault(cid, trio.Lock())

    def _lock_free(self, cids: Iterable[bytes], locks: ExitStack) -> list[bytes]:
        """Lock those of ``cids`` that no task works on, until ``locks`` is closed. Return them."""
        free = []
        for cid in cids:
            if not (lock := self._lock(cid)).locked():
                lock.acquire_nowait()
                locks.callback(lock.release)
                free.append(cid)
        return free

    async def _wait_until_entered(self) -> None:
        with trio.move_on_after(limits.TRACKER_SYNC_S):
            await self.histories.has_entered.wait()
        if not self.histories.has_entered.is_set():
            raise ProposalRefused("this peer is not in sync with a leader yet")

    # -- adoptions

    @asynccontextmanager
    async def adopting(
        self, pin: Pin, deadline: float
    ) -> AsyncIterator[Callable[[], Awaitable[bool]]]:
        """Find the copy of ``pin``, and keep the tracker away from it during the block.

        Yields a function that makes the copy the cluster's. Call it after the pin is committed, and
        after a sync. It returns False if the pin was removed meanwhile. ``node.tracker.ownership.adoption``
        has the rules.

        Raises:
            CannotAdopt: there is no such copy.
            ProposalRefused: the copy could not be examined by ``deadline``.

        """
        lock = self._lock(pin.cid)
        with ExitStack() as locked:
            with trio.move_on_at(deadline) as waiting:
                await self._wait_until_entered()
                await lock.acquire()
                locked.callback(lock.release)
                held = await find_copy(self._ipfs, pin)
            if waiting.cancelled_caught:
                raise ProposalRefused(
                    "the IPFS daemon or store is busy with this CID, or does not answer; repeat it"
                )
            yield partial(self._adopt, pin.cid, held)

    async def _adopt(self, cid: bytes, held: HeldPin | None) -> bool:
        if held is None:  # The tracker makes the first pin of these blocks.
            return True
        await self.histories.enter_history()
        pin = self._pinset().get(cid)
        if pin is None or not fits(held, pin):
            return False
        try:
            await self._unsynced.mark_unknown([cid])
            await self._record.adopt(cid, held.mode, held.name, is_upload=self.is_uploading(cid))
        finally:
            self._review(cid)
        return True

    # -- uploads

    @asynccontextmanager
    async def keep(
        self, cid: bytes, pin_together: Callable[[bytes], Awaitable[bool]] | None = None
    ) -> AsyncIterator[None]:
        """Pin uploaded content without fetching any of it, and keep the pin during the block.

        Afterwards the pin is treated like any other. But if the block ends by ``OutcomeUnknown``, a
        cancellation or a crash, the commit gets ``UPLOAD_IN_DOUBT_S`` to arrive.

        ``pin_together`` is tried first. It passes ``cid`` to :meth:`pin_uploads`, perhaps in another task.

        Raises:
            IPFSError: blocks are missing, for example after a garbage collection.
            ProposalRefused: this peer was never in sync.

        """
        await self._wait_until_entered()
        if cid not in self._holds.running and self.is_kept(cid):
            self._holds.in_doubt_until.setdefault(cid, self._holds.earlier_until)
        self._holds.running[cid] += 1
        try:
            if not (pin_together and await pin_together(cid)):
                await self.pin(Pin.of(cid), lambda _blocks: None, is_offline=True, is_upload=True)
            yield
        except OutcomeUnknown, trio.Cancelled, BaseExceptionGroup:
            if cid not in self._pinset() and self.is_recorded(cid):
                self._holds.in_doubt_until[cid] = trio.current_time() + limits.UPLOAD_IN_DOUBT_S
            raise
        finally:
            self._pinset()  # This catches up, so ``note_write`` gets the upload's write while it runs.
            self._holds.running -= Counter([cid])
            if cid not in self._holds.running and cid not in self._holds.in_doubt_until:
                with trio.CancelScope(shield=True), suppress(StorageError):
                    await self._record.set_upload(cid, is_upload=False)
            self._review(cid)

    async def pin_uploads(self, cids: Sequence[bytes]) -> list[bool]:
        """Pin small content for :meth:`keep` in one call, and tell for each CID whether that is done.

        The batch leaves out a CID that is pinned or busy, and is given up after ``BATCH_S``.
        """
        made: set[bytes] = set()
        if self._ipfs.tells_names and not self._ipfs.is_store:
            with suppress(IPFSError, StorageError), trio.move_on_after(BATCH_S):
                await self.pin_present([Pin.of(cid) for cid in cids], made.add, is_upload=True)
        return [cid in made for cid in cids]

    def is_uploading(self, cid: bytes) -> bool:
        """Tell whether an upload is inside :meth:`keep`."""
        return cid in self._holds.running

    def is_kept(self, cid: bytes) -> bool:
        """Tell whether an upload needs the pin of ``cid``."""
        return self._is_kept(cid, self._record.get(cid))

    def _is_kept(self, cid: bytes, entry: Entry | None) -> bool:
        until = self._holds.in_doubt_until.get(cid, self._holds.earlier_until)
        return cid in self._holds.running or bool(
            entry and entry.is_upload and trio.current_time() < until
        )

    # -- leftovers

    @property
    def leftover_count(self) -> int | None:
        """The number of pins of earlier histories that are not in the pinset; None until it is known."""
        with suppress(StorageError):
            return self._record.earlier_count if self.histories.is_sorted else None
        return None

    async def leftovers(self) -> AsyncIterator[list[tuple[bytes, PinMode]]]:
        """Yield the leftovers in batches, each with its mode. Raises ``RaftError`` unless in sync."""
        await self._sync_sorted()
        for page in self._record.pages() if self._record.earlier_count else ():
            await trio.lowlevel.checkpoint()
            batch = []
            for entry in filter(self._is_leftover, page):
                held = await self._ipfs.held(entry.cid)
                if held is not None and _is_ours(entry, held):
                    batch.append((entry.cid, held.mode))
                else:
                    await self._record.remove_earlier([entry.cid])
            if batch:
                yield batch

    async def remove_leftover(self, cid: bytes) -> None:
        """Unpin a leftover at the operator's request.

        Raises:
            IPFSError: also if ``cid`` is no leftover, or unpinning is disabled.
            RaftError: this peer is not in sync.

        """
        if self._ipfs.is_unpin_disabled:
            raise IPFSError(_UNPIN_DISABLED)
        await self._sync_sorted()
        if self._is_leftover(self._record.get(cid)):
            async with self._lock(cid):
                held, entry = await self._ipfs.held(cid), self._record.get(cid)
                if entry and self._is_leftover(entry) and (held is None or _is_ours(entry, held)):
                    with trio.CancelScope(shield=True):  # A late unpin could follow the next pin.
                        with trio.move_on_after(limits.IPFS_ANSWER_S):
                            await self._remove([(entry, held)])
                            return
                        raise OutcomeUnknown("the IPFS daemon did not answer in time")
        raise IPFSError(f"{cid_text(cid)} is no leftover of this peer")

    async def _sync_sorted(self) -> None:
        await self.histories.sync()
        if not (self.histories.is_sorted and self.histories.is_in_sync()):
            raise ProposalRefused("this peer has not yet compared its IPFS daemon with the pinset")

    def _is_leftover(self, entry: Entry | None) -> bool:
        return not (
            entry is None
            or entry.is_current
            or entry.cid in self._pinset()
            or entry.cid in self._holds.running
        )


def _is_ours(entry: Entry | None, held: HeldPin) -> bool:
    if entry is None:
        return False
    if entry.adopted_name is not None:
        if held.name not in {entry.adopted_name, None}:
            return False
    elif held.name or (held.name is not None and entry.is_named):
        return held.name.startswith(NAME_PREFIX)
    return held.mode is PinMode.DIRECT or entry.mode != PinMode.DIRECT


def covers(held: PinMode | None, pin: Pin) -> bool:
    """Tell whether a pin of the mode ``held`` protects all content of ``pin``."""
    return held in {PinMode.RECURSIVE, mode_of(pin)}
