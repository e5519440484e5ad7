"""Publishes the metrics of this peer, as the informers of IPFS Cluster do."""

import json
import logging
import math
import time
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import KW_ONLY, dataclass, replace
from typing import Final

import trio

from keys.peer_id import PeerID
from node import limits
from node.config.settings import MetricsConfig
from node.content.placement.cordon import Cordon
from node.content.placement.metric_store import PING, WITHDRAWN, Metric, MetricStore
from node.errors import IPFSError
from node.ipfs.blocks import RepoStat
from node.ipfs.recent import RecentAnswers
from node.kubo.durability import Durability
from node.rpc.peer_description import IPFSDescription
from node.space.ipfs_space import REFRESH_S, IPFSSpace
from node.swarm.floodsub import Floodsub
from node.tracker.interface import PinTracker
from node.work.worker import Worker
from pinstate.pin import NANOSECONDS_PER_S

_log = logging.getLogger(__name__)

_DISK_METRICS: Final = ("freespace", "reposize")


def publishing_interval_s(config: MetricsConfig) -> float:
    """Return the time between two publications. Each metric lasts at least twice as long."""
    return min(
        config.ping_interval_s,
        config.disk_metric_ttl_s / 2,
        config.pinqueue_metric_ttl_s / 2,
        config.tags_metric_ttl_s / 2,
    )


@dataclass(eq=False, repr=False)
class Informer:
    """Tells the members that this peer runs, and whether it can store content.

    Content is allocated only to peers with current metrics. Without an answer of the IPFS daemon,
    and while it drains or its disk is full or has failed a sync, this peer publishes nothing but its ping. At
    the limit of its repository, this peer publishes no disk metric.
    """

    _monitor: MetricStore
    _floodsub: Floodsub
    _recent: RecentAnswers
    _space: IPFSSpace
    _tracker: PinTracker
    _cordon: Cordon
    _config: MetricsConfig
    _: KW_ONLY
    peer_id: PeerID
    peername: str
    clock: Callable[[], int] = time.time_ns
    durability: Durability | None = None
    withholds: bool = False
    """Whether this peer gives content only to members with a private Kubo."""

    def __post_init__(self) -> None:
        self._was_closed = self._was_full = self._was_measured = False
        self._offers: dict[str, Metric] = {}
        """The latest metrics besides the ping, until they are withdrawn."""
        self._interval_s = publishing_interval_s(self._config)
        self._last_identity = IPFSDescription()
        """The last answer of the IPFS daemon, which may be down now."""
        self._due_at, self._next_subscriber = -math.inf, trio.Event()
        pause_s = limits.MIN_METRICS_INTERVAL_S
        self.tasks = (Worker("informer", self._publish_when_due, interval_s=pause_s),)
        self._space.changed.listen(self._note_space)
        self._cordon.closed.listen(self._close)

    def _is_closed(self) -> bool:
        has_failed_sync = bool(self.durability and self.durability.error)
        return self._space.account.is_disk_full or self._cordon.is_draining or has_failed_sync

    def _is_full(self) -> bool:
        """Tell whether only a lack of space keeps new pins away. The ping then says ``ipfs_full``."""
        return self._space.account.is_full and not (
            self._cordon.is_draining or self._recent.health.error
        )

    async def _publish_when_due(self) -> None:
        """Publish after the interval, for a new subscriber, or when the state of this peer changes."""
        with trio.move_on_at(self._due_at):
            while not (self._next_subscriber.is_set() or self._has_changed()):
                with trio.move_on_after(limits.MIN_METRICS_INTERVAL_S):
                    await self._next_subscriber.wait()
        self._next_subscriber = self._floodsub.next_subscriber
        self._due_at = trio.current_time() + self._interval_s
        await self._publish_all()

    def _has_changed(self) -> bool:
        # A slow daemon may tell its size too late for a publication. This peer would then get no pins
        # for a whole interval, so the arrival of the size counts as a change.
        state = self._is_closed(), self._is_full(), self._space.is_measured
        return state != (self._was_closed, self._was_full, self._was_measured)

    def _note_space(self) -> None:
        """Tell the members now if this peer has become full. New room is published within a second."""
        if self._is_full() and not self._was_full:
            self._publish_ping()  # It comes first, so that the members know why the metrics go.
            self._withdraw(_DISK_METRICS)
        if self._is_closed():
            self._close()

    def _close(self) -> None:
        """Withdraw all metrics but the ping now."""
        self._withdraw(list(self._offers))
        self._was_closed = True

    def _withdraw(self, names: Iterable[str]) -> None:
        for name in names:
            if metric := self._offers.pop(name, None):
                self._monitor.publish(replace(metric, expires=WITHDRAWN, received=self.clock()))

    async def _publish_all(self) -> None:
        config = self._config
        self._last_identity = await self._ask(self._recent.identity) or self._last_identity
        self._publish_ping()
        repo = await self._ask(lambda: self._space.repo_stat(REFRESH_S))
        self._was_closed, self._was_measured = self._is_closed(), self._space.is_measured
        if self._was_closed:
            self._close()
        if repo is None or self._was_closed:
            return
        if "tags" in config.informers:
            for tag, value in config.tags.items():
                self._publish(f"tag:{tag}", value, config.tags_metric_ttl_s, is_partitionable=True)
        if "pinqueue" in config.informers:
            queued = self._tracker.queue_length
            weight = -(queued // (config.pinqueue_weight_bucket_size or 1))
            self._publish("pinqueue", str(queued), config.pinqueue_metric_ttl_s, weight=weight)
        if "disk" in config.informers:
            # Go peers allocate content to this peer as soon as they have all of its metrics.
            self._publish_disk(repo)

    def _publish_disk(self, repo: RepoStat) -> None:
        used, free = repo.size_bytes, repo.free_bytes
        lifetime_s = self._config.disk_metric_ttl_s
        if repo.is_at_limit:
            self._withdraw(_DISK_METRICS)
        elif self._config.disk_metric_type == "reposize":
            self._publish("reposize", str(used), lifetime_s, weight=-used)
        else:
            self._publish("freespace", str(free), lifetime_s, weight=free)

    async def _ask[AnswerT](self, question: Callable[[], Awaitable[AnswerT]]) -> AnswerT | None:
        """Return the answer of the IPFS daemon, or None if it is down."""
        # A daemon that hangs must not delay the next ping until the last one has expired.
        with trio.move_on_after(self._interval_s / 3):
            try:
                return await question()
            except IPFSError as error:
                _log.debug("the metrics of this peer lack those of its IPFS daemon: %s", error)
        return None

    def _publish_ping(self) -> None:
        """Publish the names and addresses that IPFS Cluster puts into a ping. Go ignores the other fields."""
        ipfs, self._was_full = self._last_identity, self._is_full()
        fields = {
            "peer_name": self.peername,
            "ipfs_id": ipfs.id,
            "ipfs_addresses": ipfs.remote_addresses,
            "ipfs_full": self._was_full,
            "ipfs_withholds": self.withholds,
        }
        value = json.dumps({k: v for k, v in fields.items() if v}, separators=(",", ":"))
        self._publish(PING, value, 2 * self._config.ping_interval_s)

    def _publish(
        self,
        name: str,
        value: str,
        lifetime_s: float,
        *,
        weight: int = 0,
        is_partitionable: bool = False,
    ) -> None:
        now = self.clock()
        metric = Metric(
            name=name,
            peer=self.peer_id,
            value=value,
            expires=now + int(lifetime_s * NANOSECONDS_PER_S),
            weight=weight,
            is_partitionable=is_partitionable,
            received=now,
        )
        if name != PING:
            self._offers[name] = metric
        self._monitor.publish(metric)
