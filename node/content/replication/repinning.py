"""Replaces the holders that stop responding or are removed, as IPFS Cluster's re-pinning does."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import KW_ONLY, dataclass
from functools import partial

from keys.peer_id import PeerID
from node.consensus import Consensus
from node.content.cluster_pins import ClusterPins
from node.content.placement.planner import Goal
from node.content.replication.budget import Budget
from node.content.replication.reconciler import Reconciler, results_of
from node.content.sweeper import Sweeper
from node.pinset.search import PinSearch
from node.work.task import TaskFailed
from pinstate.pin import Pin


@dataclass(eq=False, repr=False)
class Repinning:
    """Keeps ``replication_factor_min`` holders for each pin. It does nothing unless ``is_enabled``."""

    _consensus: Consensus
    _pins: ClusterPins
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
        def is_due(pin: Pin) -> bool:
            return self._sweeper.is_responsible(pin, live, unchanged_s)

        obstacle, repin = "", partial(self._repin, self._reconciler.budget())
        for holder in sorted(await self._consensus.index.allocated_peers() - live):
            if self._sweeper.live_members() != live:
                return  # The next sweep begins at once.
            search = PinSearch(allocated_to=holder)
            obstacle = await self._sweeper.sweep(search, repin, is_due) or obstacle
        if obstacle:
            raise TaskFailed(f"pins got no other holders: {obstacle}")

    async def _repin(
        self, budget: Budget, pins: Sequence[Pin], leaving: Collection[bytes] = ()
    ) -> list[str]:
        """Give ``pins`` their minimum of holders without the silent and the ``leaving`` members."""
        members = frozenset(peer.multihash for peer in self._consensus.peers())
        goal = Goal(fills=False, excluded=(members - self._sweeper.live_members()).union(leaving))
        known = self._reconciler.known_copies(budget)
        plans = await self._reconciler.plan(pins, goal, known)
        return results_of(plans, await self._reconciler.apply(plans, known))
