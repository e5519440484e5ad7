"""The space that one command, or one round of the automatic repair, may still fill on each member.

The free space is measured once, when the first copy needs a place. From then on, each new copy counts with
its size. The sum is not corrected as copies arrive, because nobody knows which bytes have arrived.
The sum may therefore be too high, and a command takes a new budget when all its copies have arrived.

A copy that does not fit has two more chances:

1. Only the blocks that the receiver lacks count (``shared_blocks``).
2. If the pin would stay below its minimum, it goes to a managed Kubo whose garbage is in the way. The pin
   waits there for the collection that it causes, so the repair needs no further command.

A program's store keeps a direct pin with all its links. So that pin counts with its whole DAG on a store.

After a restore, a pin is allocated only to former members. A pin without a copy blocks garbage collections,
so it cannot wait for one. A full member therefore gets such a pin only if it already has all the blocks.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, replace
from typing import Final

import trio

from keys.peer_id import PeerID
from node.blocks.dag_repair import may_have_links
from node.content.members.member_trackers import MemberTrackers
from node.content.members.receivers import Receivers
from node.content.members.stored_sizes import MAX_MEASURING_S, StoredSizes
from node.content.placement.allocation import FREE_SPACE
from node.content.placement.planner import Candidates, Plan
from node.content.replication.shared_blocks import SharedBlocks
from node.ipfs.blocks import RepoStat
from node.pinset.holders import is_holder
from node.rpc.asking import ask_all
from node.rpc.errors import CALL_FAILED
from node.space.room import Copy, Room
from pinstate.pin import Pin

REPO_STAT_S: Final = 1.0
"""For a member to tell its free space. After this time, its latest metric counts."""
MEASURING_S: Final = 10.0
"""The most time for long waits while holders measure sizes. They measure only if space is short."""


@dataclass(eq=False, repr=False)
class Budget:
    """The room of the members, and the sizes of the pins that move."""

    _trackers: MemberTrackers
    _sizes: StoredSizes
    _receivers: Receivers

    def __post_init__(self) -> None:
        self._room = Room()
        self.counts_arrivals = True
        """Whether the copies that holders are fetching already are still to be booked. Clear this after
        one pass over the pins."""
        self.has_placed = False
        """Whether copies of known size were booked. Only then may a new budget have more room."""
        self.is_awaited = False
        """Whether such a copy was on its way in any plan since the caller cleared this."""
        self._is_measured = False
        self._measuring_s = MEASURING_S
        self._silent: set[bytes] = set()
        self._daemons: set[bytes] = set()
        """The members that have reported used bytes. A store reports none, so any other member may be one."""
        self._shared = SharedBlocks(self._receivers)
        self._possible_bytes: dict[bytes, int] = {}
        """A member that can make room is asked again for each batch, because its collection may end."""

    async def fit(
        self,
        drafts: Sequence[Plan],
        candidates: Candidates,
        plan_among: Callable[[Candidates, Pin], Plan],
        failed: Collection[bytes],
        refusing: Mapping[bytes, frozenset[bytes]],
    ) -> list[Plan]:
        """Plan those of ``drafts`` anew that need a place, each with the room that the others leave.

        The ``failed`` members are not asked for sizes. ``refusing`` has the holders that report no room,
        by CID. Pass the plans that are carried out to :meth:`book`.
        """
        open_ = {d.old.cid for d in drafts if d.new != d.old or d.has_too_few_holders}
        open_.update(cid for cid, members in refusing.items() if members)
        watches = self.counts_arrivals or bool(candidates.able - self._room.ample)
        sized = [d.old for d in drafts if d.old.cid in open_ or (watches and d.is_fetching)]
        if open_:
            await self._measure(candidates)
        sizes = await self._sizes_of(sized, candidates, failed) if sized else {}
        plans = [
            replace(d, size_bytes=sizes[d.old.cid]) if d.old.cid in sizes else d for d in drafts
        ]
        room = self._room.copy()
        self._shared.begin_batch()
        self._possible_bytes = {m: 0 for m, size in self._possible_bytes.items() if not size}
        for plan in plans:
            self._book(room, plan, arriving=self._arriving(plan))
        for place, draft in enumerate(plans):
            if draft.old.cid in open_:
                plan = await self._place(
                    draft, room, candidates, plan_among, refusing[draft.old.cid]
                )
                plans[place] = plan = replace(plan, size_bytes=draft.size_bytes)
                self._book(room, plan, arriving=self._arriving(plan) - draft.holders)
                room.book(
                    self._shared.uncounted(plan.added, plan.old.cid), plan.size_bytes, _copy(plan)
                )
        return plans

    async def _place(
        self,
        draft: Plan,
        room: Room,
        candidates: Candidates,
        plan_among: Callable[[Candidates, Pin], Plan],
        refusing: frozenset[bytes],
    ) -> Plan:
        """Return a plan whose new holders have room, or can make it."""
        pin, copy, shared = draft.old, _copy(draft), self._shared
        doubtful = {m for m in candidates.members if not room.fits(m, draft.size_bytes)}
        too_small = {member for member in doubtful if not shared.can_count(member)}
        among = candidates.with_full(refusing).within(room, too_small)
        plan = plan_among(among, pin)
        is_root_only = not copy.is_recursive and may_have_links(pin.cid)
        stores = set(candidates.members) - self._daemons if is_root_only else set()
        doubtful |= stores
        while member := min(plan.added & doubtful, default=None):
            doubtful.remove(member)
            admit = shared.admit_with_links if member in stores else shared.admit
            if not await admit(room, member, copy):
                among = replace(among, too_small=among.too_small | {member})
                plan = plan_among(among, pin)
        if pin.allocations and not any(member in candidates.members for member in pin.allocations):
            return await self._place_orphan(plan, copy, room, among, plan_among)
        closed = refusing if pin.is_everywhere else (among.full | among.too_small) - plan.holders
        # An allocated member comes first, so that the pin does not move on while that member collects.
        for member in sorted(closed, key=lambda m: (not is_holder(m, pin), -room.left_bytes(m), m)):
            is_needed = plan.copies_without_room or pin.is_everywhere
            if is_needed and (possible_bytes := await self._possible_on(member)):
                hoped = plan_among(among.with_room_on(member), pin)
                extra_bytes = possible_bytes - room.free_bytes.setdefault(member, 0)
                if member in hoped.holders and (
                    0 < copy.size_bytes <= room.left_bytes(member) + extra_bytes
                    or await shared.admit(room, member, copy, extra_bytes)
                ):
                    among, plan = among.with_room_on(member), hoped
        return plan

    async def _place_orphan(
        self,
        plan: Plan,
        copy: Copy,
        room: Room,
        among: Candidates,
        plan_among: Callable[[Candidates, Pin], Plan],
    ) -> Plan:
        """Return a plan for a pin that is allocated only to former members, as after a restore.

        If the pin has too few holders, a full member becomes one, provided that it has all blocks.
        """
        for member in sorted(among.full):
            hoped = plan_among(among.with_room_on(member), plan.old)
            if plan.copies_without_room and member in hoped.holders:
                room.free_bytes.setdefault(member, 0)
                # A member with a full disk can be far below its limit. The last argument cancels that
                # room, so the member is admitted only if it lacks no block.
                if await self._shared.admit(room, member, copy, -room.left_bytes(member)):
                    among, plan = among.with_room_on(member), hoped
        return plan

    async def _possible_on(self, member: bytes) -> int:
        """Return the free space that ``member`` can reach by itself, or 0."""
        if member not in self._possible_bytes:
            self._possible_bytes[member] = 0
            with suppress(*CALL_FAILED):
                self._possible_bytes[member] = await self._receivers.possible_bytes(PeerID(member))
        return self._possible_bytes.get(member, 0)

    def _book(
        self,
        room: Room,
        plan: Plan,
        arriving: frozenset[bytes],
        added: frozenset[bytes] = frozenset(),
    ) -> None:
        """Count copies that are on their way. Only the ``added`` ones count if their size is unknown."""
        if members := arriving | added if plan.size_bytes else added:
            copy = _copy(plan)._replace(is_on_its_way=True)
            room.book(self._shared.uncounted(members, copy.cid), plan.size_bytes, copy)

    def book(self, plans: Sequence[Plan]) -> None:
        """Count the copies that the holders of ``plans`` are to fetch."""
        for plan in plans:
            self._book(self._room, plan, self._arriving(plan), plan.added)
            if plan.size_bytes and (plan.added or plan.is_fetching):
                self.has_placed = self.is_awaited = True

    def _arriving(self, plan: Plan) -> frozenset[bytes]:
        """Return the earlier holders of ``plan`` whose fetch is not booked yet."""
        return plan.holders - plan.copies - plan.added if self.counts_arrivals else frozenset()

    async def _measure(self, candidates: Candidates) -> None:
        """Learn the free space of the members, unless it is known."""
        repos: dict[bytes, RepoStat] = {}

        async def ask(peer: PeerID) -> None:
            repos[peer.multihash] = await self._trackers.repo_stat(peer)

        if not self._is_measured:
            with trio.move_on_after(REPO_STAT_S) as waiting:
                await ask_all(self._receivers.connected(), ask)
            self._room.measure(repos, has_all=not waiting.cancelled_caught)
            self._daemons = {member for member, repo in repos.items() if repo.size_bytes}
            self._is_measured = True
        for member, metric in candidates.metrics.get(FREE_SPACE, {}).items():
            if member in candidates.able:
                self._room.free_bytes.setdefault(member, metric.weight)

    async def _sizes_of(
        self, pins: Sequence[Pin], candidates: Candidates, failed: Collection[bytes]
    ) -> dict[bytes, int]:
        """Return the known sizes of a batch of ``pins``. The ``failed`` members are not asked."""
        absent = set(candidates.members) - {peer.multihash for peer in self._receivers.connected()}
        found = await self._sizes.of(pins, without=absent.union(failed, self._silent))
        if self._is_measured and self._measuring_s > 0 and candidates.able - self._room.ample:
            began = trio.current_time()
            async with aclosing(self._sizes.measure(pins, found)) as waits:
                async for _ in waits:
                    if trio.current_time() - began >= self._measuring_s:
                        break
            if (took_s := trio.current_time() - began) >= MAX_MEASURING_S:
                self._measuring_s -= took_s
        self._silent |= found.failed | found.unable
        return found.by_cid


def _copy(plan: Plan) -> Copy:
    return Copy(plan.size_bytes or 0, plan.old.cid, is_recursive=plan.old.max_depth != 0)
