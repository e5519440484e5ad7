"""Makes and removes the cluster's pins on Kubo, and leaves all other pins alone.

Invariants:

1. Each new pin is made through ``Verdicts.make_pins``, which records it before Kubo is called.
2. A pin is the cluster's only if it is recorded, and still has the name and mode that it was given or
   adopted with. ``ipfs pin add`` replaces the name, so the pin is then the operator's.
3. One task at a time works on a CID, and it never pins what is pinned already. Kubo removes the old pin
   before it makes the new one, so a cancelled call would lose it.
4. A recursive pin never becomes a direct one, because a collection could then remove its other blocks.
5. If a pin has already expired in a restored pinset, its removal makes it a leftover, and the content
   stays. A user may have extended the pin after the backup was made.
6. Whether a CID is pinned is asked just before it is pinned, also in a batch. An earlier list is no
   proof, because the operator may have pinned it since.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import ExitStack, asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass
from functools import partial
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
from node.tracker.ownership.adoption import find_copy, fits
from node.tracker.ownership.pin_record import Entry, PinRecord
from node.tracker.ownership.pinset_histories import PinsetHistories, mode_of
from node.tracker.ownership.record_tables import RecordTables
from node.tracker.ownership.upload_holds import UploadHolds
from node.tracker.ownership.verdicts import Verdicts
from pinstate.cid import cid_text
from pinstate.pin import DEPTH_OF_MODE, Pin, PinMode
from pinstate.state import PinState
from raft_over_libp2p.errors import OutcomeUnknown, ProposalRefused, StorageError

_UNPIN_DISABLED: Final = "unpin_disable is set on this peer"
_UNTIL_RESTART: Final = f"{DISK_IS_FULL}: Kubo cannot finish this unpin until it restarts"
_FOREIGN_ON_DAEMON: Final = (
    "this peer did not make that pin; `ipfs pin rm` removes it, and `raft-node pin add --adopt` at this "
    "peer hands it over to the cluster"
)
_FOREIGN_IN_STORE: Final = (
    "this peer did not make that pin; pin it at this peer with adopt=True, and then unpin it"
)


@dataclass(eq=False, repr=False)
class OwnedPins:
    """The cluster's pins on one Kubo. Methods raise ``IPFSError`` and ``StorageError``."""

    tables: RecordTables
    histories: PinsetHistories
    verdicts: Verdicts
    holds: UploadHolds
    _ipfs: IPFSDaemon
    _account: SpaceAccount
    _pin_name: str
    """The name of this peer's pins on Kubo."""
    _pinset: Callable[[], PinState]
    _review: Callable[[bytes], None]
    """Called with a CID whose pin may not be needed any more."""

    def __post_init__(self) -> None:
        self.damage, self.gate = self.tables.damage, self._ipfs.gate
        self._locks: WeakValueDictionary[bytes, trio.Lock] = WeakValueDictionary()

    @property
    def _record(self) -> PinRecord:
        return self.tables.record

    # -- pins

    def is_recorded(self, cid: bytes, *, with_leftovers: bool = True) -> bool:
        """Tell whether the cluster may have a pin of ``cid`` on Kubo."""
        try:
            entry = self._record.get(cid)
        except StorageError:
            return True  # The operation that follows reports the error.
        return entry is not None and (with_leftovers or entry.is_current)

    def must_release(self, cid: bytes, *, is_moved: bool) -> bool:
        """Tell whether ``cid`` needs an unpin operation once this peer is no holder. Leftovers need none."""
        return self.is_recorded(cid, with_leftovers=is_moved) or cid in self.tables.not_owned

    def is_kept(self, cid: bytes) -> bool:
        """Tell whether an upload needs the pin of ``cid``."""
        return self.holds.keeps(cid, self._record.get(cid))

    def possible_copies(self, cids: Sequence[bytes]) -> set[bytes]:
        """Return those of a page of ``cids`` for which :meth:`must_release` may be true."""
        try:
            return self._record.copies_among(cids)
        except StorageError:
            return set(cids)

    async def pin_for_holders(self, pin: Pin, progress: Callable[[int], None]) -> None:
        """Pin content that Kubo has, although ``pin`` is allocated to other members.

        The pin is then released like a moved one, when the holders have the content.
        """
        try:
            await self.pin(pin.replace(pin_update=None, origins=()), progress, is_offline=True)
        finally:
            self._review(pin.cid)

    async def pin_small_for_holders(
        self, pins: Sequence[Pin], stored: Callable[[bytes], None]
    ) -> None:
        """Pin small content like :meth:`pin_for_holders`, but in one call of :meth:`pin_present`."""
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
        """Pin the content of ``pin``, unless Kubo holds it. Only ``UploadPins`` sets ``is_upload``."""
        async with self._lock(pin.cid):
            held = await self._ipfs.held(pin.cid)
            if held is None or not covers(held.mode, pin):
                await self._make_pin(pin, held, progress, is_offline=is_offline)
            elif is_upload:
                self.verdicts.forget_new_pin(pin.cid)
                # The upload may have brought back blocks that this copy had lost, so they need a sync.
                async with self._ipfs.durably():
                    await self._record.set_upload(pin.cid, is_upload=True)
            else:
                await self._take_held([pin])

    async def _make_pin(
        self, pin: Pin, held: HeldPin | None, progress: Callable[[int], None], *, is_offline: bool
    ) -> None:
        """Pin content that Kubo does not pin, or pins only directly as ``held``."""
        update = pin.pin_update if held is None else None
        name = self._name_for(pin.cid, held)

        async def is_update() -> bool:
            nonlocal update
            old = await self._ipfs.held(update) if update else None
            # ``pin/update`` copies the old pin's name. If that name were the operator's, this peer
            # would take the new pin for the operator's, and would never remove it.
            update = update if old and old.name in {self._pin_name, None} else None
            return bool(update)

        async def record(cids: Sequence[bytes]) -> Sequence[bytes]:
            await self._claim(pin.cid, self.histories.mode_of(pin), held)
            return cids

        async def call_kubo(cids: Sequence[bytes]) -> Sequence[bytes]:
            await self._ipfs.pin(
                pin.cid,
                max_depth=pin.max_depth,
                name=name,
                update=update,
                origins=pin.origins or (),
                progress=progress,
                is_offline=is_offline,
            )
            return cids

        await self.verdicts.make_pins(
            [pin.cid],
            record,
            call_kubo,
            is_direct=not pin.max_depth,
            is_update=is_update,
            replaces_direct=held is not None,
        )
        if held:
            await self.tables.not_owned.add([pin.cid])

    async def _take_held(self, pins: Sequence[Pin]) -> None:
        """Record that Kubo's existing pins serve ``pins``, which are in the pinset."""
        cids = [pin.cid for pin in pins]
        await self.verdicts.note_held(cids)
        await self.histories.join(*pins)
        await self.tables.not_owned.add(cids)

    async def pin_again(self, cid: bytes) -> None:
        """Have a store fetch content once more, if it still has it. Kubo must not pin twice (invariant 3)."""
        async with self._lock(cid):
            if await self._ipfs.held(cid):
                await self._ipfs.pin(cid, max_depth=DEPTH_OF_MODE[PinMode.RECURSIVE])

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
        """Pin content that is on Kubo already. Call ``stored`` for each pin that it confirms.

        A batch of uploads pins only CIDs whose uploads still wait, so ``UploadPins.keep`` releases each pin.
        Any other batch leaves those CIDs out.
        """

        def due(cids: Iterable[bytes]) -> list[bytes]:
            return [cid for cid in cids if (cid in self.holds.running) == is_upload]

        async def record(cids: Sequence[bytes]) -> Sequence[bytes]:
            new = due(cids)
            await self._record.add(new, PinMode.RECURSIVE, is_named=True, is_upload=is_upload)
            return new

        async def call_kubo(cids: Sequence[bytes]) -> Sequence[bytes]:
            new = due(cids)
            pinned = await self._ipfs.pin_present(new, name=self._pin_name) if new else []
            for cid in pinned:
                stored(cid)
            return pinned

        with ExitStack() as locks:
            wanted = {pin.cid: pin for pin in pins}
            free = self._lock_free(due(wanted), locks)
            held = await self._pinned_among(free)
            # An upload's pin is not in the pinset yet, so it cannot join this history.
            if not is_upload:
                recursive = [cid for cid, mode in held.items() if mode is PinMode.RECURSIVE]
                await self._take_held([wanted[cid] for cid in recursive])
                for cid in recursive:
                    stored(cid)
            if absent := due(cid for cid in free if cid not in held):
                await self.verdicts.make_pins(absent, record, call_kubo)

    async def _pinned_among(self, cids: Sequence[bytes]) -> dict[bytes, PinMode]:
        """Ask Kubo which of ``cids`` it has pinned. One call usually confirms all recorded ones."""
        held = dict.fromkeys(self._record.entries(cids), PinMode.RECURSIVE)
        if len(held) <= 1 or not await self._ipfs.are_pinned(list(held)):
            held = {}
        return held | await self._ipfs.pinned_among([cid for cid in cids if cid not in held])

    def _name_for(self, cid: bytes, held: HeldPin | None) -> str:
        """Return the name of a pin that is about to be made.

        If it replaces a direct pin of the operator, it becomes the operator's. An adopted pin keeps its
        name, so that it stays the cluster's if the call fails.
        """
        entry = self._record.get(cid) if held else None
        if held and not _is_ours(entry, held):
            return held.name or ""
        if entry and entry.adopted_name is not None:
            return entry.adopted_name
        return self._pin_name if self._ipfs.tells_names else ""

    async def _claim(self, cid: bytes, mode: PinMode, held: HeldPin | None) -> None:
        """Record a pin that is about to be made, unless it replaces a direct pin of the operator.

        With ``held``, nothing is awaited between ``_name_for`` and this method, so both see the same entry.
        """
        entry, is_upload = self._record.get(cid) if held else None, cid in self.holds.running
        if held and not _is_ours(entry, held):
            await self._record.remove(cid)
        elif entry and not entry.is_current and is_upload:
            # The pin stays a leftover. A pending write may make its entry current, and so allow an unpin.
            await self._record.set_upload(cid, is_upload=True)
        elif entry and entry.adopted_name is not None:
            await self._record.adopt(cid, mode, entry.adopted_name, is_upload=is_upload)
        else:
            await self._record.add(
                [cid], mode, is_named=self._ipfs.tells_names, is_upload=is_upload
            )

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
            # Nothing is awaited from here to the unpin, so no write or upload can outdate these checks.
            pinset, latest = self._pinset(), self._record.entries(asked)
            done = {cid for cid in cids if cid not in entries}
            removed, leftovers = [], []
            for cid in asked:
                entry, pin, copy = entries[cid], pinset.get(cid), held.get(cid)
                if (
                    latest.get(cid) != entry
                    or self.holds.keeps(cid, entry)
                    or not is_allowed(cid, pin)
                    or (pin and self.gate.keeps_copies)
                ):
                    continue
                done.add(cid)
                self.holds.in_doubt_until.pop(cid, None)
                if copy and pin and copy.mode is PinMode.RECURSIVE and not pin.max_depth:
                    continue  # The holders have only the root, so this pin may be the last whole copy.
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
        # The write of a move ends the state newly pinned. A copy that is still in that state was
        # therefore not moved, but only kept for the holders of an upload.
        are_uploads = is_moved and all(self.verdicts.is_newly_pinned(e.cid) for e, _ in pins)
        hint = GarbageHint.PASSED_UPLOAD if are_uploads else GarbageHint.UNPIN
        # A pin that was never finished leaves garbage, too, although Kubo has no pin to remove.
        if pins:
            with (
                self._account.garbage.unpinning(hint),
                self.gate.releasing() if is_moved else nullcontext(),
            ):
                await self._unpin(ours)
        cids = [entry.cid for entry, _ in pins]
        self._account.requests.note_unpins(cids)
        await self.verdicts.note_unpinned(cids)
        await self._record.remove(*cids)

    async def _unpin(self, cids: Sequence[bytes]) -> None:
        """Unpin ``cids`` on Kubo, and tell the account how much garbage that may have left."""
        try:
            if cids:
                await self._ipfs.unpin(*cids)
        finally:
            # A Kubo that needs a restart refuses each unpin. Each retry would then cause a collection.
            if self._account.is_enforced and not self._ipfs.health.needs_restart:
                self._account.garbage.note_unpinned(self.tables.sizes.whole_bytes(cids))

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
                await self.histories.wait_until_entered()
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
            await self.verdicts.mark_unrecorded([cid])
            await self._record.adopt(cid, held.mode, held.name, is_upload=cid in self.holds.running)
        finally:
            self._review(cid)
        return True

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
                    # Kubo may still run a cancelled unpin, and so remove a later pin of this CID.
                    with trio.CancelScope(shield=True):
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
            or entry.cid in self.holds.running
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
