"""Finds the pins that need a write in the background, and shares them out among the members.

Each pin has a responsible member: the live member that ``nearest_peers`` names first. If that member does
not act in time, the next nearest one does. So a member in follower mode blocks nothing. The indexes of the
pinset find the pins, so a sweep takes no time in a healthy cluster.
"""

import logging
import math
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import Final, TypeAlias

import trio

from node import limits
from node.consensus import Consensus
from node.content.cluster_pins import ClusterPins
from node.content.moves import rest
from node.content.placement.allocation import nearest_peers
from node.content.placement.metric_store import MetricStore
from node.peers.directory import Directory
from node.pinset.search import PinSearch
from node.work.backoff import Backoff
from node.work.batches import batched
from node.work.worker import Worker
from pinstate.pin import Pin
from raft_over_libp2p.errors import RaftError

logger = logging.getLogger(__name__)


class Undone(str):
    """The result for a pin that must be tried again. The text says why."""

    __slots__ = ()


CHANGED: Final = Undone("the pins or the members changed meanwhile")

Sweep: TypeAlias = Callable[[frozenset[bytes], float], Awaitable[None]]
"""Takes the live members, and for how many seconds they have been the same."""


class Results:
    """What has become of the pins of one pass."""

    def __init__(self) -> None:
        self.obstacle = ""
        """The latest ``Undone`` result; empty if all is done."""
        self._counts: Counter[str] = Counter()

    def add(self, results: Sequence[str]) -> None:
        """Count the result of each pin of a batch."""
        for result in results:
            if is_undone := isinstance(result, Undone):
                self.obstacle = result
            self._counts["could not be moved or removed yet" if is_undone else result] += 1

    def log(self) -> None:
        """Log how many pins had each result."""
        if self._counts:
            logger.info("pins: %s", ", ".join(f"{n} {text}" for text, n in self._counts.items()))


@dataclass(eq=False, repr=False)
class Sweeper:
    """Runs the sweeps for expired pins and for lost holders."""

    _consensus: Consensus
    _pins: ClusterPins
    _directory: Directory
    _monitor: MetricStore
    _interval_s: float

    def worker(self, name: str, sweep: Sweep) -> Worker:
        """Return a task that runs ``sweep`` regularly, and soon after a member is lost, removed or added."""
        live, since, due_at = frozenset[bytes](), 0.0, 0.0

        async def step() -> None:
            nonlocal live, since, due_at
            await self._consensus.index.wait_until_complete()
            if (latest := self.live_members()) != live:
                live, since, due_at = latest, trio.current_time(), -math.inf
            if trio.current_time() >= due_at and self._consensus.peer_id in self._consensus.peers():
                # Sync first. A peer that lags may have an old configuration with a single voter,
                # whose clock would then count as the majority.
                await self._pins.latest_state()
                self._consensus.index.check_complete()  # ``live`` could change during a wait.
                await sweep(live, trio.current_time() - since)
                due_at = trio.current_time() + self._interval_s

        return polling_worker(name, step, self._interval_s)

    def live_members(self) -> frozenset[bytes]:
        """Return the members that respond."""
        members = {peer.multihash for peer in self._consensus.peers()}
        silent = self._monitor.silent_peers()
        # A member that runs only ``Consensus`` votes and answers calls, but publishes no ping.
        missing = [peer for peer in silent if not self._directory.latest(peer).ipfs.error]
        # Without a majority nothing could be committed. So the metrics are lost, not the members.
        voters = self._consensus.raft.configuration().voters
        if 2 * sum(str(peer) in voters for peer in missing) >= len(voters):
            return frozenset(members)
        return frozenset(members - {peer.multihash for peer in silent})

    def is_responsible(self, pin: Pin, live: frozenset[bytes], overdue_s: float) -> bool:
        """Tell whether this peer must care for a ``pin`` that has needed it for ``overdue_s``."""
        turns = 1 + int(overdue_s / (2 * self._interval_s))
        return self._consensus.peer_id.multihash in nearest_peers(pin.cid, live)[:turns]

    async def sweep(
        self,
        search: PinSearch,
        act: Callable[[Sequence[Pin]], Awaitable[list[str]]],
        is_due: Callable[[Pin], bool] = lambda _pin: True,
    ) -> str:
        """Call ``act`` with the hits, in paced batches. Return why a pin needs another try, or nothing."""
        results, live = Results(), self.live_members()
        async with aclosing(self._consensus.index.find(search)) as pages:
            async for page in pages:
                due = [hit.pin for hit in page if is_due(hit.pin)]
                for batch in batched(due, limits.BACKGROUND_BATCH_PINS):
                    if self.live_members() != live:
                        return CHANGED  # Other pins are due now.
                    began = trio.current_time()
                    results.add(await act(batch))
                    await rest(began)
        results.log()
        return results.obstacle


def polling_worker(
    name: str,
    step: Callable[[], Awaitable[None]],
    sync_interval_s: float,
    queue_length: Callable[[], int | None] = lambda: None,
) -> Worker:
    """Return a task whose ``step`` looks every few seconds whether pins need a write."""
    poll_s = min(sync_interval_s, limits.LIVE_MEMBERS_CHECK_S)
    return Worker(
        name,
        step,
        errors=(RaftError, ValueError),
        interval_s=poll_s,
        delay_s=poll_s,
        retry=Backoff(poll_s, min(sync_interval_s, limits.BACKGROUND_RETRY_S)),
        queue_length=queue_length,
    )
