"""The space that one command, or one round of the automatic repair, may still fill on each member.

The free space is measured once, when the first copy needs a place. From then on, each new copy counts with
its size. The sum is not corrected as copies arrive, because nobody knows which bytes have arrived.
Pins can share blocks, so the sum may be too high. A command therefore takes a new budget when all its copies
have arrived.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from contextlib import aclosing
from dataclasses import dataclass, replace
from typing import Final

import trio

from keys.peer_id import PeerID
from node.consensus import Consensus
from node.content.members.member_trackers import MemberTrackers
from node.content.members.stored_sizes import MAX_MEASURING_S, StoredSizes
from node.content.placement.allocation import FREE_SPACE
from node.content.placement.planner import Candidates, Plan
from node.ipfs.blocks import RepoStat
from node.rpc.asking import ask_all
from node.space.room import Room
from pinstate.pin import Pin

REPO_STAT_S: Final = 1.0
"""For a member to tell its free space. After this time, its latest metric counts."""
MEASURING_S: Final = 10.0
"""The most time for long waits while holders measure sizes. They measure only if space is short."""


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
        self.has_placed = False
        """Whether copies of known size were booked. Only then may a new budget have more room."""
        self.is_awaited = False
        """Whether such a copy was on its way in any plan since the caller cleared this."""
        self._is_measured = False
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
        watches = self.counts_arrivals or bool(candidates.able - self._room.roomy)
        sized = [d.old for d in drafts if d.old.cid in open_ or (watches and d.is_fetching)]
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
                await ask_all(self._connected(), ask)
            self._room.measure(repos, has_all=not waiting.cancelled_caught)
            self._is_measured = True
        for member, metric in candidates.metrics.get(FREE_SPACE, {}).items():
            if member in candidates.able:
                self._room.free_bytes.setdefault(member, metric.weight)

    def _connected(self) -> list[PeerID]:
        links, own = self._consensus.status().links, self._consensus.peer_id
        connected = {peer for peer, link in links.items() if link.is_connected}
        return [peer for peer in self._consensus.peers() if peer == own or str(peer) in connected]

    async def _sizes_of(
        self, pins: Sequence[Pin], candidates: Candidates, failed: Collection[bytes]
    ) -> dict[bytes, int]:
        """Return the known sizes of a batch of ``pins``. The ``failed`` members are not asked."""
        absent = set(candidates.members) - {peer.multihash for peer in self._connected()}
        found = await self._sizes.of(pins, without=absent.union(failed, self._silent))
        if self._is_measured and self._measuring_s > 0 and candidates.able - self._room.roomy:
            began = trio.current_time()
            async with aclosing(self._sizes.measure(pins, found)) as waits:
                async for _ in waits:
                    if trio.current_time() - began >= self._measuring_s:
                        break
            if (took_s := trio.current_time() - began) >= MAX_MEASURING_S:
                self._measuring_s -= took_s
        self._silent |= found.failed | found.unable
        return found.by_cid
