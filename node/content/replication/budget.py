"""The space that one command, or one round of the automatic repair, may still fill on each member.

The free space is measured once, when the first copy needs a place. From then on, each new copy counts with
its size. The sum is not corrected as copies arrive, because nobody knows which bytes have arrived.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from typing import Final

import trio

from keys.peer_id import PeerID
from node.consensus import Consensus
from node.content.members.member_trackers import MemberTrackers
from node.content.members.stored_sizes import StoredSizes
from node.content.placement.planner import Candidates, Plan
from node.content.placement.room import FREE_SPACE, Room
from node.rpc.asking import ask_all
from pinstate.pin import Pin

REPO_STAT_S: Final = 1.0
"""For a member to tell its free space. After this time, its latest metric counts."""
MEASURING_S: Final = 10.0
"""The total wait for sizes that the holders do not know yet. They measure only if space is short."""


@dataclass(eq=False, repr=False)
class Budget:
    """The room of the members, and the sizes of the pins that move."""

    _consensus: Consensus
    _trackers: MemberTrackers
    _sizes: StoredSizes

    def __post_init__(self) -> None:
        self._room = Room()
        self.counts_arrivals = True
        """Whether the copies that holders are fetching already are still to be booked. Clear this after
        one pass over the pins."""
        self._used_bytes: int | None = None
        self._measuring_s = MEASURING_S
        self._silent: set[bytes] = set()

    async def fit(
        self,
        drafts: Sequence[Plan],
        candidates: Candidates,
        plan_among: Callable[[Candidates, Pin], Plan],
        failed: Collection[bytes],
    ) -> list[Plan]:
        """Plan those of ``drafts`` anew that need a place, each with the room that the others leave.

        The ``failed`` members are not asked for sizes. Pass the plans that are carried out to :meth:`book`.
        """
        open_ = {d.old.cid for d in drafts if d.new != d.old or d.has_too_few_holders}
        sized = [d.old for d in drafts if d.old.cid in open_ or self._arriving(d)]
        if open_:
            await self._measure(candidates)
        sizes = await self._sizes_of(sized, candidates, failed) if sized else {}
        plans = [
            replace(d, size_bytes=sizes[d.old.cid]) if d.old.cid in sizes else d for d in drafts
        ]
        room = self._room.copy()
        for plan in plans:
            room.book(self._arriving(plan), plan.size_bytes or 0)
        for place, draft in enumerate(plans):
            if draft.old.cid in open_:
                plan = plan_among(candidates.within(room, draft.size_bytes), draft.old)
                plans[place] = replace(plan, size_bytes=draft.size_bytes)
                room.book(plan.added, draft.size_bytes)
        return plans

    def book(self, plans: Sequence[Plan]) -> None:
        """Count the copies that the holders of ``plans`` are to fetch."""
        for plan in plans:
            self._room.book(self._arriving(plan), plan.size_bytes or 0)
            self._room.book(plan.added, plan.size_bytes)

    def _arriving(self, plan: Plan) -> frozenset[bytes]:
        """Return the earlier holders of ``plan`` whose fetch is not booked yet."""
        return plan.holders - plan.copies - plan.added if self.counts_arrivals else frozenset()

    async def _measure(self, candidates: Candidates) -> None:
        """Learn the free space of the members, unless it is known."""
        free = self._room.free_bytes
        if self._used_bytes is None:
            with trio.move_on_after(REPO_STAT_S):
                self._used_bytes = 0
                await ask_all(self._connected(), self._measure_one)
        for member, metric in candidates.metrics.get(FREE_SPACE, {}).items():
            if member in candidates.able:
                free.setdefault(member, metric.weight)

    async def _measure_one(self, peer: PeerID) -> None:
        stat = await self._trackers.repo_stat(peer)
        self._room.free_bytes[peer.multihash] = stat.max_bytes - stat.size_bytes
        self._used_bytes = (self._used_bytes or 0) + stat.size_bytes

    def _connected(self) -> list[PeerID]:
        links, own = self._consensus.status().links, self._consensus.peer_id
        connected = {peer for peer, link in links.items() if link.is_connected}
        return [peer for peer in self._consensus.peers() if peer == own or str(peer) in connected]

    async def _sizes_of(
        self, pins: Sequence[Pin], candidates: Candidates, failed: Collection[bytes]
    ) -> dict[bytes, int]:
        """Return the known sizes of a batch of ``pins``. The ``failed`` members are not asked."""
        absent = set(candidates.members) - {peer.multihash for peer in self._connected()}
        is_short = any(self._room.left_bytes(m) < (self._used_bytes or 0) for m in candidates.able)
        while True:
            began, measures = trio.current_time(), is_short and self._measuring_s > 0
            without = absent.union(failed, self._silent)
            found = await self._sizes.of(pins, measures=measures, without=without)
            self._silent |= found.failed | found.unable
            if not found.is_pending:
                return found.by_cid
            self._measuring_s -= trio.current_time() - began
