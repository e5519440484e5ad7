"""Restores the content of a lost peer on its replacement, which is not ready until then.

A peer that joins with a list of founders repairs the pins of removed holders at once, and then fetches its
pins. The repair is left out if the automatic one is off. That one also takes the pins that this misses.

Invariant: with a leader and a working IPFS daemon, the restore always ends. It ignores the pins that are
made after its repair. It gives up each of its two steps after ``STALL_S`` without progress.
"""

import logging
import math
from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass
from functools import partial
from typing import Final

import trio

from node.consensus import Consensus
from node.content.cluster_pins import ClusterPins
from node.content.placement.planner import Goal
from node.content.replication.known_copies import KnownCopies
from node.content.replication.reconciler import Reconciler, results_of
from node.content.sweeper import Sweeper, Undone
from node.pinset.search import PinSearch
from node.tracker.interface import PinTracker, TrackerStatus
from node.work.backoff import Backoff
from node.work.task import TaskFailed
from node.work.worker import Worker
from pinstate.pin import Pin
from raft_over_libp2p.errors import NotReady, RaftError

logger = logging.getLogger(__name__)

STALL_S: Final = 60.0
"""The wait ends if neither a pin nor a block has arrived for this time."""
_POLL_S: Final = 1.0
_PAUSE_FACTOR: Final = 10
"""Each poll makes the IPFS daemon list all its pins, so the next waits this many times as long."""
_UNFINISHED: Final = (
    TrackerStatus.PIN_QUEUED
    | TrackerStatus.PINNING
    | TrackerStatus.UNEXPECTEDLY_UNPINNED
    | TrackerStatus.PIN_ERROR
    | TrackerStatus.CLUSTER_ERROR
)
"""The statuses of pins that may still arrive. The errors count, because the tracker tries again."""


@dataclass(eq=False, repr=False)
class PeerRestore:
    """The task that runs once on a new peer."""

    _consensus: Consensus
    _pins: ClusterPins
    _reconciler: Reconciler
    _sweeper: Sweeper
    _tracker: PinTracker
    _: KW_ONLY
    repairs: bool

    def __post_init__(self) -> None:
        self._stalls_at = 0.0
        self.is_running = False
        self.tasks: tuple[Worker, ...] = ()

    async def run(self) -> None:
        """Restore this peer, and return."""
        worker = Worker("peer-restore", self._restore, retry=Backoff(_POLL_S, _POLL_S))
        self.tasks, self.is_running = (worker,), True
        self._stalls_at = trio.current_time() + STALL_S
        try:
            await worker.run_until_success()
        finally:
            self.is_running = False

    async def _restore(self) -> None:
        if obstacle := await self._replace_removed():
            if trio.current_time() < self._stalls_at:
                raise TaskFailed(obstacle)
            logger.warning(
                "pins still lack a removed holder (%s); run `raft-node pin repair`", obstacle
            )
        if stalled := await wait_for_backlog(self._tracker, await self._pins.time_for_date()):
            logger.warning("%d pins get no content; `raft-node pin status` names them", stalled)

    async def _replace_removed(self) -> str:
        """Give other holders to the pins of removed members. Return why that is not done yet."""
        own, can_begin = self._consensus.peer_id.multihash, False
        try:
            while self._consensus.peer_id not in self._consensus.peers():  # It waits to join.
                await trio.sleep(_POLL_S)
                self._stalls_at = trio.current_time() + STALL_S
            await self._pins.latest_state()
            self._consensus.index.check_complete()  # The members could change during a wait.
            members = frozenset(peer.multihash for peer in self._consensus.peers())
            can_begin = own in members and not self._tracker.outage
            if not can_begin:
                return self._tracker.outage or "this peer is no member yet"
            if not self.repairs:
                return ""
            obstacle, known = "", self._reconciler.known_copies()
            for holder in sorted(await self._consensus.index.allocated_peers() - members):
                # Without a candidate, a pin would lose the removed holder and get no other.
                if own not in self._reconciler.candidates().able:
                    return "this peer takes no new pins"
                search, fill = PinSearch(allocated_to=holder), partial(self._fill, members, known)
                obstacle = await self._sweeper.sweep(search, fill) or obstacle
        except (RaftError, ValueError) as error:
            return str(error) or type(error).__name__
        finally:
            if not can_begin:
                self._stalls_at = trio.current_time() + STALL_S
        return obstacle

    async def _fill(
        self, members: frozenset[bytes], known: KnownCopies, pins: Sequence[Pin]
    ) -> list[str]:
        """Fill the free places of the ``pins`` that have a confirmed copy. Silent members keep theirs."""
        plans = await self._reconciler.plan(pins, Goal(spared=members), known)
        # A holder that has not answered may have a copy.
        unknown = [
            Undone("their other holders do not answer")
            for plan in plans
            if not plan.copies and known.inquiry.failed.intersection(plan.old.allocations or ())
        ]
        plans = [plan for plan in plans if plan.copies]
        applied = await self._reconciler.apply(plans, known)
        if applied.planned:
            self._stalls_at = trio.current_time() + STALL_S
        return [*results_of(plans, applied), *unknown]


async def wait_for_backlog(tracker: PinTracker, made_before_ns: int) -> int:
    """Wait until the pins from before ``made_before_ns`` are stored. Return how many never arrived."""
    fewest_pins, most_blocks, progress_at = math.inf, 0, trio.current_time()
    while True:
        started, pins, blocks = trio.current_time(), 0, 0
        if is_listed := not tracker.outage:
            try:
                async for info in tracker.status_all(_UNFINISHED):
                    if (info.pin.timestamp or 0) <= made_before_ns:
                        pins, blocks = pins + 1, blocks + info.blocks
            except NotReady:
                is_listed = False
        now = trio.current_time()
        if tracker.outage or not is_listed:
            fewest_pins = math.inf
        elif pins and (pins < fewest_pins or blocks > most_blocks):
            fewest_pins, most_blocks, progress_at = min(pins, fewest_pins), blocks, now
        elif not pins or now - progress_at >= STALL_S:
            return pins
        await trio.sleep(max(_POLL_S, _PAUSE_FACTOR * (now - started)))
