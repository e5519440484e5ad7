"""The pins of the whole cluster: adds and removes them.

``ClusterPins`` does the same as the methods about pins of IPFS Cluster's ``Cluster`` object. It decides
what to write. ``PinWriter`` gives it the stored pin, and chooses how the decision reaches the log.
"""

import math
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass
from functools import partial
from typing import Final, NamedTuple, TypeAlias

import trio

from node import limits
from node.api import pin_names
from node.api.pin_merging import NameRefused, merged, no_weaker
from node.consensus import Consensus
from node.consensus.interface import pinset_of
from node.consensus.pin_writes import PinWriter
from node.content.members.clocks import REUSE_S, Clocks
from node.content.moves import Moves
from node.content.placement.allocation import CannotAllocate, NotEnoughPeers
from node.content.placement.pin_dates import after_removal, date_of
from node.content.placement.pin_placement import has_surplus
from node.content.placement.replaced_pins import marked, unmarked, with_view
from node.content.status.shards import UPLOAD_PAUSE_S, may_be_uploading, parts_of, root_of
from node.escaping import quoted_names
from node.ipfs.daemon import IPFSDaemon
from node.pinset.stored_state import look_up
from node.tracker.ownership.adoption import CannotAdopt
from node.tracker.ownership.owned_pins import OwnedPins
from node.tracker.ownership.temporary_pins import TemporaryPins
from pinstate.log_op import LogOp
from pinstate.pin import Pin, PinMode, PinType
from pinstate.state import PinState
from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.errors import OutcomeUnknown, ProposalRefused, RaftError

_AFTER_KEEPING_S: Final = 1.0
"""The end of a request's timeout, which is left for its answer or its next write."""
_PARTS: Final[dict[int, str]] = {PinType.SHARD: "shard", PinType.CLUSTER_DAG: "Cluster DAG"}
_SHARDED: Final = frozenset({PinType.META, *_PARTS})
_WRITTEN_AGAIN: Final = "the pin was written again after it was listed, and stays"

Amend: TypeAlias = Callable[[Pin, Pin | None], Pin]
"""The first step of ``pin_merging``, by default ``no_weaker``. It may raise ``PinConflict``, too.

If another write comes first, it is called again with the new stored pin."""


class FollowerMode(Exception):
    """Nothing was done, because this peer is in follower mode (``cluster.follower_mode``).

    As in Go, such a peer still votes, stores the pins that are allocated to it, and changes the members. As a
    leader it commits the writes of other members. It refuses a write before it does any part of it.
    """

    def __init__(self) -> None:
        # The first two sentences are the text of IPFS Cluster.
        super().__init__(
            "this peer is configured to be in follower mode. Write operations are disabled. "
            "Nothing was changed; ask another member"
        )


class NotPinned(Exception):
    """The CID is not in the pinset, or its pin lacks a name."""

    def __init__(self, detail: str = "") -> None:
        super().__init__(f"pin is not part of the pinset{detail}")  # the text of IPFS Cluster


class PinConflict(Exception):
    """The CID is pinned in a way that does not allow the change."""


class RemovedName(NamedTuple):
    """What the removal of one name has done."""

    view: Pin
    """The pin as that name had it. Adding it in a list undoes the removal."""
    other_names: list[str]
    """The names that keep the content. If there are none, the pin is removed."""


@dataclass(eq=False, repr=False)
class ClusterPins:
    """The pins of the cluster, as any member can change and read them.

    Operations that change the pinset raise the errors of ``Consensus.log_pin``, too, and ``FollowerMode``.
    They return when this peer shows the change, or else at their timeout, or at once if its disk is full.
    ``waits=False`` leaves that wait to the caller, which can then wait once for a series of writes.
    A program's own tracker has no ``temporary_pins``.
    """

    _consensus: Consensus
    _moves: Moves
    _clocks: Clocks
    _ipfs: IPFSDaemon
    _temporary_pins: TemporaryPins | None
    _find_with_blocks: Callable[[bytes, set[bytes]], Awaitable[set[bytes]]] | None = None
    """Returns the full members that can hold a CID: see ``UploadRoom.members_with_blocks``."""
    _: KW_ONLY
    is_follower: bool
    may_have_go_member: Callable[[], bool]

    def __post_init__(self) -> None:
        self._writer = PinWriter(self._consensus)

    def check_may_write(self) -> None:
        """Raise ``FollowerMode`` if this peer must not change the pinset."""
        if self.is_follower:
            raise FollowerMode

    async def pin(
        self,
        pin: Pin,
        *,
        timeout_s: float,
        amend: Amend | None = None,
        with_blocks: Collection[bytes] = (),
        listed: Pin | None = None,
        waits: bool = True,
    ) -> Pin:
        """Choose the peers that hold ``pin``, commit it, and return it as it was committed.

        Allocations of ``pin``, or else those of the earlier pin of its CID, are kept if these peers
        can hold content. Other holders of the earlier pin stay until the new ones have the content.
        Peers in ``user_allocations`` replace other holders. With ``pin_update`` this does the same as
        :meth:`update`. The members ``with_blocks`` need no space, so they can be holders even when full.
        ``listed`` is the pin as a list describes it, which can keep or restore its date (``pin_dates``).
        An earlier pin keeps its names, and gets the name of ``pin`` as well (``pin_merging``).

        Raises:
            CannotAllocate, PinConflict, NotPinned: nothing was committed.

        """
        if pin.pin_update and pin.pin_update != pin.cid:
            return await self.update(pin.pin_update, pin, timeout_s=timeout_s, amend=amend)
        deadline = self._begin_write(timeout_s)
        await self._writer.prepare(deadline)
        # A full member still has the blocks of a pin that was just removed, so an undo needs no room.
        named = {*(pin.allocations or ()), *(pin.user_allocations or ())}
        if named and not with_blocks:
            with_blocks = await self._with_blocks(pin.cid, named, deadline)
        allocate = partial(self._moves.allocate, with_blocks=with_blocks)
        try:
            new = await self._commit(pin, allocate, deadline, amend, listed)
        except NotEnoughPeers:
            # The holders in a backup may have given the pin to other members since.
            members = {peer.multihash for peer in self._consensus.peers() if named}
            if not (found := await self._with_blocks(pin.cid, members, deadline)):
                raise
            allocate = partial(allocate, with_blocks=found.union(with_blocks))
            new = await self._commit(pin, allocate, deadline, amend, listed)
        await (self.finish_write if waits else self.keep)(new, deadline)
        return new

    async def _with_blocks(self, cid: bytes, named: set[bytes], deadline: float) -> set[bytes]:
        with trio.move_on_at(deadline):
            if self._find_with_blocks:
                return await self._find_with_blocks(cid, named)
        return set()

    async def adopt(
        self, pin: Pin, owned_pins: OwnedPins, *, timeout_s: float, amend: Amend | None = None
    ) -> Pin:
        """Do as :meth:`pin`, and hand this peer's own copy over to the cluster.

        This peer is preferred as a holder of a new pin that names none.

        Raises:
            CannotAllocate, PinConflict, IPFSError: nothing was committed.
            OutcomeUnknown: the pin may be committed, while the copy is still the operator's.

        """
        deadline = self._begin_write(timeout_s)
        await self._writer.sync(deadline)
        adopted = self.decided(pin, self.find(pin.cid), amend)
        try:
            async with owned_pins.adopting(adopted, deadline) as hand_over:
                new = await self._commit(pin, self._allocate_here, deadline, amend)
                try:
                    await self._writer.sync(deadline)
                    reason = "" if await hand_over() else "another request has removed the pin"
                except RaftError as error:
                    reason = str(error)
        except CannotAdopt as error:
            raise PinConflict(str(error)) from error
        if reason:
            raise OutcomeUnknown(f"the pin was added, but the copy may not be adopted: {reason}")
        await self.finish_write(new, deadline)
        return new

    def _allocate_here(self, pin: Pin, stored: Pin | None) -> tuple[bytes, ...]:
        if not (stored or pin.user_allocations or pin.is_everywhere):
            pin = pin.replace(user_allocations=(self._consensus.peer_id.multihash,))
        return self._moves.allocate(pin, stored)

    async def finish_write(self, pin: Pin, deadline: float) -> None:
        """Keep the content of a committed ``pin``, and wait until this peer shows the pin.

        The methods that pin do this themselves. The content comes first, because the wait may take all
        the time that is left.
        """
        await self.keep(pin, deadline)
        await self._consensus.until_applied(LogOp.pin(pin), deadline)

    async def keep(self, pin: Pin, deadline: float) -> None:
        """Keep the content on this peer's IPFS daemon until the holders have it (``TemporaryPins``)."""
        if self._temporary_pins is not None:
            await self._temporary_pins.keep(pin, deadline - _AFTER_KEEPING_S)

    async def ensure(self, pin: Pin, *, timeout_s: float, listed: Pin | None = None) -> Pin:
        """Return the stored pin of the CID of ``pin``. If there is none, do as :meth:`pin`."""
        deadline = self._begin_write(timeout_s)
        await self._writer.prepare(deadline)
        await self._clocks.pin_clock.check(deadline)

        def decide(stored: Pin | None) -> Pin:
            if stored:
                return stored
            new = self.decided(pin, None, listed=listed)
            date_ns = date_of(new, None, listed, self._clocks.pin_clock())
            allocations = self._moves.allocate(new, None)
            return new.replace(allocations=allocations, timestamp=date_ns)

        stored, new = await self._writer.change(pin.cid, decide, deadline)
        await (self.keep if new is stored else self.finish_write)(new, deadline)
        return new

    async def update(
        self, old: bytes, pin: Pin, *, timeout_s: float, amend: Amend | None = None
    ) -> Pin:
        """Pin the CID of ``pin`` as a new version of the pinned CID ``old``, and return the new pin.

        The new pin has the allocations and options of the old one. Only the name, metadata, expiry
        and origins of ``pin`` replace those of the old one, if it has any. The old pin stays. The new pin
        inherits none of several names, because it would count as a version of another job. It inherits an
        expiry only together with its name.

        Raises:
            NotPinned: ``old`` is not pinned.
            PinConflict: ``old`` is sharded, or the new CID is pinned in another way.

        """
        deadline = self._begin_write(timeout_s)
        model = await self._model(old, deadline)
        if pin.name or pin_names.other_names(model, model.name):
            model = pin_names.as_named(model, pin.name)
        new = await self._update(model, old, pin, deadline, amend)
        await self.finish_write(new, deadline)
        return new

    async def _model(self, old: bytes, deadline: float) -> Pin:
        await self._writer.sync(deadline)
        model = self._get(old)
        if model.type in _SHARDED:
            raise PinConflict("this pin type cannot be updated")  # the text of IPFS Cluster
        return model

    async def _update(
        self, model: Pin, old: bytes, pin: Pin, deadline: float, amend: Amend | None = None
    ) -> Pin:
        # When a holder fails, Go's re-pinning replaces a pin with ``pin_update`` by a copy of that older pin,
        # to which any job may have given an expiry by then. Go never re-pins a pin that is for all members.
        is_linked = model.is_everywhere or not self.may_have_go_member()
        model = pin_names.without_record(model)  # The record belongs to the old CID.
        updated = model.replace(
            cid=pin.cid,
            pin_update=old if is_linked else None,
            name=pin.name or model.name,
            metadata=pin.metadata or model.metadata,
            expire_at=pin.expire_at or model.expire_at,
            origins=pin.origins or model.origins,
        )
        with suppress(CannotAllocate):  # Holders may have left, or may be drained.
            updated = updated.replace(allocations=self._moves.allocate(updated, None))
        return await self._commit(updated, self._moves.with_old_holders, deadline, amend)

    async def replace(
        self, old: bytes, pin: Pin, *, timeout_s: float, name: str | None = None
    ) -> Pin:
        """Do as :meth:`update`, and have ``UnfinishedMoves`` remove ``old`` when the new pin is stored.

        The new pin does not inherit the mode or the expiry of ``old``, because the pinning service
        shows neither to its clients. If the new CID is pinned already, it keeps its holders and its
        replication factors. Only the ``name`` of ``old`` is replaced.
        Without ``name``, an ``old`` pin with several names is refused. The result is the view of
        the new name.
        """
        deadline = self._begin_write(timeout_s)
        stored = await self._model(old, deadline)
        if name is None:
            self.check_one_name(stored)
        retired = _view_to_remove(stored, stored.name if name is None else name, 0, None)
        model = (self.find(pin.cid) or stored).replace(
            name=retired.name,
            metadata=retired.metadata,
            type=pin.type,
            mode=pin.mode,
            max_depth=pin.max_depth,
            expire_at=None,
        )
        new = await self._update(model, old, pin, deadline)

        def with_mark(stored: Pin | None) -> Pin | None:
            if stored is None or retired.name not in pin_names.names_of(stored):
                return stored
            return with_view(stored, marked(pin_names.seen_as(stored, retired.name), new.cid))

        mark = None
        try:
            if old != new.cid:
                _, mark = await self._writer.change(old, with_mark, deadline)
        except RaftError as error:
            raise OutcomeUnknown(
                f"{new.cid_text} was added, but the old pin may stay: {error}"
            ) from error
        finally:
            await self.keep(new, deadline)
        await self._consensus.until_applied(LogOp.pin(mark or new), deadline)
        return pin_names.seen_as(new, pin.name or retired.name)

    async def unpin(
        self, cid: bytes, *, timeout_s: float, force: bool = False, waits: bool = True
    ) -> Pin:
        """Remove the pin of ``cid`` from the pinset, with all parts if it is sharded, and return it.

        ``force`` also removes a pin with several names, a part that has no root, and a root whose parts
        cannot be read. The parts of that root stay pinned.

        Raises:
            NotPinned: there is no such pin.
            PinConflict: the pin has several names, or is a part of a sharded file.
            IPFSError: the parts of a sharded file cannot be read.

        """
        deadline = self._begin_write(timeout_s)
        pin = await self._to_remove(cid, deadline)
        if pin.type in _PARTS and not force:  # It begins with the text of IPFS Cluster.
            raise PinConflict(
                f"cannot unpin a {_PARTS[pin.type]} directly. Unpin content root CID instead. "
                "If it has no root, an admin can use `raft-node pin rm --force`"
            )
        if pin.type in _PARTS:
            await self._unpin_rootless(pin, deadline)
        elif pin.type == PinType.META:
            await self._unpin_sharded(pin, deadline, force=force)
        elif force:
            await self._writer.write(pin, None, deadline)
        else:
            removed, _ = await self._writer.commit(
                cid, self.check_one_name, deadline, may_overwrite=True
            )
            pin = removed or pin
        if waits:
            await self._consensus.until_applied(LogOp.unpin(pin), deadline)
        return pin

    async def _to_remove(self, cid: bytes, deadline: float) -> Pin:
        """Return this peer's pin of ``cid``, which may be old. Raises ``NotPinned``."""
        await look_up(pinset_of(self._consensus), [cid])
        if self.find(cid) is None:
            await self._writer.sync(deadline)
        else:
            await self._writer.prepare(deadline)
        return self._get(cid)

    def check_one_name(self, pin: Pin | None) -> None:
        """Raise ``PinConflict`` if ``pin`` has several names. An expired one may be the caller's."""
        if pin and len(names := pin_names.names_of(pin)) > 1:
            raise PinConflict(
                f"the pin has the names {quoted_names(names)}, and stays. Remove one name with "
                "`raft-node pin rm --name NAME CID`, or as an admin all of them with --force"
            )

    async def unpin_name(self, cid: bytes, name: str, *, timeout_s: float) -> RemovedName:
        """Remove one name of an ordinary pin, and the pin with its last name.

        Raises:
            NotPinned, PinConflict: nothing was committed.

        """
        return await self._remove_name(cid, name, None, self._begin_write(timeout_s))

    async def unpin_unchanged(self, listed: Pin, *, timeout_s: float) -> RemovedName:
        """Remove the ordinary pin ``listed``, unless it was written again since it was read.

        If the pin has or had several names, only the listed name goes, and only that must be unchanged.

        Raises:
            NotPinned, PinConflict: nothing was committed.

        """
        deadline = self._begin_write(timeout_s)
        _check_ordinary(listed)
        if pin_names.has_record(listed):
            self.check_one_name(listed)
        elif await self._writer.write_if_unchanged(listed, None, deadline):
            await self._consensus.until_applied(LogOp.unpin(listed), deadline)
            return RemovedName(listed, [])
        return await self._remove_name(listed.cid, listed.name, listed, deadline)

    async def _remove_name(
        self, cid: bytes, name: str, listed: Pin | None, deadline: float
    ) -> RemovedName:
        if name not in pin_names.names_of(await self._to_remove(cid, deadline)):
            await self._writer.sync(deadline)  # With a full disk, the commit would not get in sync.
        await self._clocks.pin_clock.check(deadline)
        reached_ns = self.reached_ns

        def decide(stored: Pin | None) -> Pin | None:
            _view_to_remove(stored, name, reached_ns, listed)
            return stored and after_removal(stored, name, reached_ns)

        stored, new = await self._writer.commit(cid, decide, deadline, may_overwrite=listed is None)
        view = _view_to_remove(stored, name, reached_ns, listed)
        await self._consensus.until_applied(LogOp.pin(new) if new else LogOp.unpin(view), deadline)
        return RemovedName(view, list(pin_names.names_of(new)) if new else [])

    async def _unpin_rootless(self, part: Pin, deadline: float) -> None:
        await self._writer.sync(deadline)
        index, kind = self._consensus.index, _PARTS[part.type]
        index.check_complete()
        if root := await root_of(part, pinset_of(self._consensus), index, self._ipfs):
            raise PinConflict(f"the {kind} belongs to {root.cid_text}; unpin that root instead")
        # This check comes second, so it also sees an upload that has ended during the first one.
        if await may_be_uploading(part, index, await self.time_for_date(deadline)):
            raise PinConflict(
                f"the upload of this {kind} may still run; repeat this when no upload with its name "
                f"has pinned a part for {UPLOAD_PAUSE_S // 60} minutes"
            )
        if not await self._writer.write_if_unchanged(part, None, deadline):
            raise PinConflict(
                f"the {kind} was written or removed meanwhile, and stays as it is now"
            )

    async def _unpin_sharded(self, root: Pin, deadline: float, *, force: bool) -> None:
        await self._writer.sync(deadline)
        index = self._consensus.index
        index.check_complete()  # A wait could outlast the deadline.
        parts = await parts_of(root, pinset_of(self._consensus), index, self._ipfs, force=force)
        for removed, pin in enumerate([*parts, root]):
            try:
                await self._consensus.log_unpin(pin, timeout_s=time_left_s(deadline))
            except RaftError as error:
                if not removed:
                    raise
                raise OutcomeUnknown(
                    f"only {removed} parts were removed; repeat it: {error}"
                ) from error

    async def _commit(
        self,
        wanted: Pin,
        allocate: Callable[[Pin, Pin | None], tuple[bytes, ...]],
        deadline: float,
        amend: Amend | None = None,
        listed: Pin | None = None,
    ) -> Pin:
        """Commit ``wanted`` with the holders that ``allocate`` chooses for it and the stored pin."""
        clock = self._clocks.pin_clock
        await clock.check(deadline)
        await look_up(pinset_of(self._consensus), [wanted.cid])

        def decide(stored: Pin | None) -> Pin:
            pin = self.decided(wanted, stored, amend, listed)
            _check_repin(stored, pin)
            pin = pin.replace(allocations=allocate(pin, stored))
            return pin.replace(timestamp=date_of(pin, stored, listed, clock()))

        # A lasting recursive pin on all members takes nothing away from the stored pin.
        keeps_all = wanted.is_everywhere and wanted.mode == PinMode.RECURSIVE
        may_overwrite = keeps_all and not wanted.expire_at and listed is None
        _, pin = await self._writer.commit(
            wanted.cid, decide, deadline, may_overwrite=may_overwrite
        )
        if has_surplus(pin):
            with suppress(RaftError), trio.move_on_after(limits.QUICK_MOVE_S):
                return next(iter(await self._moves.finish([pin])), pin)
        return pin

    def decided(
        self, wanted: Pin, stored: Pin | None, amend: Amend | None = None, listed: Pin | None = None
    ) -> Pin:
        """Return the names and options that a write of ``wanted`` gives the pin. Raises ``PinConflict``."""
        try:
            living = stored and pin_names.without_expired(stored, self.reached_ns)
            request = unmarked((amend or no_weaker)(wanted, living))
            if not (stored or pin_names.has_record(request)):
                return request  # Most writes take this way, and need not read the clocks.
            return merged(request, stored, self._clocks.pin_clock(), self.reached_ns, listed)
        except NameRefused as error:
            raise PinConflict(str(error)) from error

    @property
    def reached_ns(self) -> int:
        """``PinClock.reached_ns``. A write of a pin drops those of its names that expire at or before it."""
        return self._clocks.pin_clock.reached_ns

    def _begin_write(self, timeout_s: float) -> float:
        """Check that this peer may write, and return the deadline."""
        self.check_may_write()
        return trio.current_time() + timeout_s

    async def time_for_date(self, deadline: float = math.inf) -> int:
        """Return the time with which a pin is dated, or its date is compared (``PinClock``)."""
        await self._clocks.pin_clock.check(deadline)
        return self._clocks.pin_clock()

    async def time_for_expiry(self, expire_at: int = 0, *, timeout_s: float) -> int:
        """Return the time from which a write computes or checks an expiry (``Clocks.now``)."""
        deadline = self._begin_write(timeout_s)
        while trio.current_time() < deadline:
            # A peer that is not in sync may take itself for the only voter.
            await self._writer.prepare(deadline)
            with trio.move_on_at(deadline):
                if (now := await self._clocks.now(expire_at)) is not None:
                    return now
                await trio.sleep(REUSE_S)
        raise ProposalRefused("the clocks of the members could not be compared in time")

    # -- reading the pinset

    def find(self, cid: bytes) -> Pin | None:
        """Return the pin of ``cid`` in this peer's own copy of the pinset."""
        return pinset_of(self._consensus).get(cid)

    async def latest_state(self, *, timeout_s: float = limits.BACKGROUND_OPERATION_S) -> PinState:
        """Return a pinset with all acknowledged writes, under any leader. Raises ``RaftError``."""
        await self._writer.sync(trio.current_time() + timeout_s)
        return pinset_of(self._consensus)

    def _get(self, cid: bytes) -> Pin:
        if (pin := self.find(cid)) is None:
            raise NotPinned
        return pin


def _view_to_remove(stored: Pin | None, name: str, reached_ns: int, listed: Pin | None) -> Pin:
    """Return ``stored`` as ``name`` has it. Raise an error if it lacks the name, or is not as ``listed``."""
    if stored is None:
        raise NotPinned
    _check_ordinary(stored)
    if listed and not (pin_names.has_record(stored) or pin_names.has_record(listed)):
        raise PinConflict(_WRITTEN_AGAIN)
    names = pin_names.names_of(stored, reached_ns if pin_names.has_record(stored) else 0)
    if name not in names:
        others = f"; its names are {quoted_names(names)}" if names else ""
        raise NotPinned(f" under the name {quoted_names([name])}{others}")
    if listed and pin_names.names_of(listed)[name] != names[name]:
        raise PinConflict(_WRITTEN_AGAIN)
    return pin_names.seen_as(stored, name)


def _check_ordinary(pin: Pin) -> None:
    if pin.type != PinType.DATA:
        raise PinConflict("the pin belongs to a sharded file; remove that file by its CID")


def _check_repin(stored: Pin | None, pin: Pin) -> None:
    """Raise ``PinConflict``, with the text of IPFS Cluster, if ``pin`` must not replace ``stored``."""
    if stored is None:
        return
    if stored.type != pin.type and stored.type in _SHARDED:
        raise PinConflict(
            "cannot repin CID with different tracking method, clear state with pin rm to proceed. "
            "It belongs to a sharded file"
        )
    if stored.mode == PinMode.RECURSIVE and pin.mode != PinMode.RECURSIVE:
        raise PinConflict(
            "cannot repin a CID which is already pinned in recursive mode (new pin is pinned as "
            "direct). Unpin it first."
        )
