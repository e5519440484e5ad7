"""Replaces the holders that stop responding or are removed, as IPFS Cluster's re-pinning does."""

from collections.abc import Collection, Sequence
from dataclasses import KW_ONLY, dataclass
from functools import partial
from typing import Final

import trio

from keys.peer_id import PeerID
from node import limits
from node.consensus import Consensus
from node.content.cluster_pins import ClusterPins
from node.content.members.member_trackers import MemberTrackers
from node.content.placement.copy_rules import needed_copies
from node.content.placement.pin_placement import has_surplus
from node.content.placement.planner import Goal
from node.content.replication.budget import Budget
from node.content.replication.reconciler import Reconciler, results_of
from node.content.sweeper import Sweeper
from node.pinset.search import PinSearch
from node.rpc.asking import ask_all
from node.tracker.interface import TrackerStatus
from node.work.task import TaskFailed
from pinstate.pin import Pin

_MAX_FAILED_PINS: Final = 10_000
"""A member with more failed pins is asked about each pin of a lost holder."""


@dataclass(eq=False, repr=False)
class Repinning:
    """Keeps ``replication_factor_min`` holders for each pin. It does nothing unless ``is_enabled``."""

    _consensus: Consensus
    _pins: ClusterPins
    _trackers: MemberTrackers
    _reconciler: Reconciler
    _sweeper: Sweeper
    _: KW_ONLY
    is_enabled: bool

    def __post_init__(self) -> None:
        self.tasks = (
            (self._sweeper.worker("repinning", self._replace_lost),) if self.is_enabled else ()
        )

    async def vacate(self, peer: PeerID) -> None:
        """Add other holders to the pins of ``peer``, before it is removed from the cluster.

        If this is cancelled or fails, the responsible members do the rest after the removal.

        Raises:
            RaftError: the pinset could not be read, for example because there is no leader.

        """
        if self.is_enabled:
            await self._pins.latest_state()
            search = PinSearch(allocated_to=peer.multihash)
            repin = partial(self._repin, self._reconciler.budget(), leaving={peer.multihash})
            await self._sweeper.sweep(search, repin)

    async def _replace_lost(self, live: frozenset[bytes], unchanged_s: float) -> None:
        if not (lost := await self._consensus.index.allocated_peers() - live):
            return
        candidates = self._reconciler.candidates()
        members = frozenset(candidates.members)
        failed = await self._failed_pins(candidates.able & live)

        def is_due(pin: Pin) -> bool:
            holders = set(pin.allocations or ())
            working = sum(pin.cid not in failed[each] for each in holders if each in failed)
            # A plan would leave such a pin as it is, so its holders need not be asked.
            if working >= needed_copies(pin) and holders <= members and not has_surplus(pin):
                return False
            return self._sweeper.is_responsible(pin, live, unchanged_s)

        obstacle, repin = "", partial(self._repin, self._reconciler.budget())
        for holder in sorted(lost):
            if self._sweeper.live_members() != live:
                return  # The next sweep begins at once.
            search = PinSearch(allocated_to=holder)
            obstacle = await self._sweeper.sweep(search, repin, is_due) or obstacle
        if obstacle:
            raise TaskFailed(f"pins got no other holders: {obstacle}")

    async def _failed_pins(self, members: Collection[bytes]) -> dict[bytes, set[bytes]]:
        """Return the failed pins of each member that lists all of them in time.

        A plan replaces a holder that cannot heal its copy, or has no room for it. Both show as a failed pin.
        """
        failed: dict[bytes, set[bytes]] = {}

        async def ask(member: bytes) -> None:
            cids, wanted = set[bytes](), TrackerStatus.PIN_ERROR
            with trio.move_on_after(limits.STATUS_S):
                async with self._trackers.statuses(
                    PeerID(member), wanted, timeout_s=limits.STATUS_S
                ) as infos:
                    async for info in infos:
                        cids.add(info.cid)
                        if len(cids) > _MAX_FAILED_PINS:
                            return
                failed[member] = cids

        await ask_all(sorted(members), ask)
        return failed

    async def _repin(
        self, budget: Budget, pins: Sequence[Pin], leaving: Collection[bytes] = ()
    ) -> list[str]:
        """Give ``pins`` their minimum of holders without the silent and the ``leaving`` members."""
        members = frozenset(peer.multihash for peer in self._consensus.peers())
        goal = Goal(fills=False, excluded=(members - self._sweeper.live_members()).union(leaving))
        known = self._reconciler.known_copies(budget)
        plans = await self._reconciler.plan(pins, goal, known)
        return results_of(plans, await self._reconciler.apply(plans, known))
