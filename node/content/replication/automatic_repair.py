"""Repairs the pins that stay short of copies, and replaces the copies that cannot be healed.

Only the member that counts the copies has such pins in its ``RepairQueue``.
"""

from collections.abc import Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import Final

import trio

from keys.peer_id import PeerID
from node.consensus import Consensus
from node.content.cluster_pins import ClusterPins
from node.content.counts.repair_queue import RepairQueue
from node.content.moves import rest
from node.content.placement.metric_store import MetricStore
from node.content.placement.planner import Goal
from node.content.replication.budget import Budget
from node.content.replication.reconciler import Reconciler, results_of
from node.content.sweeper import Results, polling_worker
from node.tracker.interface import TrackerStatus
from node.work.task import TaskFailed
from pinstate.pin import Pin

_MAX_VERIFYING_PINS: Final = 16_384


@dataclass(eq=False, repr=False)
class AutomaticRepair:
    """The task that gives the queued pins to the reconciler."""

    _consensus: Consensus
    _pins: ClusterPins
    _reconciler: Reconciler
    _monitor: MetricStore
    _queue: RepairQueue
    _sync_interval_s: float

    def __post_init__(self) -> None:
        interval_s, length = self._sync_interval_s, self._queue.length
        self.tasks = (polling_worker("automatic-repair", self._repair_due, interval_s, length),)
        self._verifying_since: dict[bytes, float] = {}
        """For pins with an unhealable copy. A long verification goes on until the next attempt."""

    async def _repair_due(self) -> None:
        if self._queue.has_due(self._able()):
            await self._pins.latest_state()
            self._consensus.index.check_complete()
            full = self._reconciler.candidates().full
            results, budget = Results(), self._reconciler.budget()
            async with aclosing(self._queue.due(self._able, full)) as batches:
                async for overdue, unhealable in batches:
                    began = trio.current_time()
                    results.add(await self._repair(overdue, budget, is_overdue=True))
                    results.add(await self._repair(unhealable, budget, is_overdue=False))
                    await rest(began)
            results.log()
        if self._queue.failure:
            raise TaskFailed(self._queue.failure)

    async def _repair(
        self, cids: Sequence[bytes], budget: Budget, *, is_overdue: bool
    ) -> list[str]:
        """Do as ``pin repair``. Unless the pins are overdue, replace only their unhealable copies."""
        known = self._reconciler.known_copies(budget)
        known.inquiry.failed.update(self._queue.silent)
        members = frozenset(peer.multihash for peer in self._consensus.peers())
        # A holder that is not overdue may only be restarting.
        spared = members - self._queue.overdue if is_overdue else members
        goal = Goal(spared=spared, excluded=self._queue.overdue - self._able() - spared)
        pins = [pin for cid in cids if (pin := self._pins.find(cid))]
        plans = [
            plan
            for plan in await self._reconciler.plan(pins, goal, known)
            # A Go member unpins what is allocated to others, and it may have the only copy.
            if plan.copies and (known.unhealable(plan.old) or (is_overdue and plan.lacks_copies))
        ]
        for plan in plans:
            if plan.allocator_error:
                self._queue.note_failure(plan.allocator_error)
            if plan.copies_without_room:
                self._queue.no_room_at = trio.current_time()
        # If no copy verifies, the fault may lie in the content, and would harm one member after another.
        damaged = [p.old for p in plans if p.new != p.old and known.unhealable(p.old)]
        unverified = await self._without_whole_copy(damaged) if damaged else set()
        plans = [plan for plan in plans if plan.old.cid not in unverified]
        # A holder retries its failed pins and its healing itself. A request would end its pauses.
        retried = TrackerStatus.UNEXPECTEDLY_UNPINNED if is_overdue else None
        return results_of(plans, await self._reconciler.apply(plans, known, retried=retried))

    async def _without_whole_copy(self, pins: Sequence[Pin]) -> set[bytes]:
        """Return the CIDs of those ``pins`` of which no holder has verified its copy yet."""
        now = trio.current_time()
        began = {pin.cid: self._verifying_since.pop(pin.cid, now) for pin in pins}
        unverified = began.keys() - await self._reconciler.with_whole_copy(pins, began)
        if len(self._verifying_since) > _MAX_VERIFYING_PINS:
            self._verifying_since.clear()
        self._verifying_since |= {cid: began[cid] for cid in unverified}
        return unverified

    def _able(self) -> frozenset[bytes]:
        """Return the members that take new pins. An overdue one needs metrics from its time of absence."""
        candidates = self._reconciler.candidates()
        return candidates.able.difference(
            peer
            for peer in self._queue.overdue & candidates.able
            for name in candidates.metrics
            if self._monitor.received_at(PeerID(peer), name) < self._queue.absent_since[peer]
        )
