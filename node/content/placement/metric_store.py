"""Keeps the metrics that members publish, and raises alerts about those that expire.

A metric is a value with an expiry time, such as the free space of a peer. All members publish theirs
from time to time (``node.content.placement.informer``). All times are in nanoseconds since 1970, as in IPFS
Cluster.

The expiry is a time on the publisher's clock, and either clock may be wrong. So a received metric counts
at least as long as this peer's own metric of that name, and its age is measured on trio's clock.
"""

import logging
import math
import time
from collections import deque
from collections.abc import Callable, Collection, Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Final

import trio

from keys.peer_id import PeerID
from node import limits
from node.config.settings import MetricsConfig
from node.rpc.wire import read_text
from node.swarm.floodsub import Floodsub
from node.work.task import run_all
from node.work.worker import Worker
from pinstate import go_msgpack
from pinstate.pin import NANOSECONDS_PER_S

TOPIC: Final = "monitor.metrics"
"""The topic of IPFS Cluster's metrics."""
PING: Final = "ping"
"""The metric that every running peer publishes."""
WITHDRAWN: Final = 1
"""A peer withdraws a metric by publishing it again with this expiry, 1 ns after the Unix epoch.

Go peers also treat such a metric as expired, whatever their clocks say.
"""

_FULL: Final = '"ipfs_full":true'
"""A field in the JSON of a ping. No name can contain this text, because JSON escapes its quotes."""
_HAS_DAEMON: Final = '"ipfs_id":'
_WITHHOLDS: Final = '"ipfs_withholds":true'
_FIELDS: Final = (b"n", b"p", b"v", b"e", b"d", b"w", b"o", b"t")
_TRUE: Final = b"\xc3"
_FALSE: Final = b"\xc2"
_EMPTY: Final = (_FALSE, b"\x00", b"\xa0")

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Metric:
    """A value that a member published about itself (``api.Metric`` in IPFS Cluster)."""

    name: str
    peer: PeerID
    value: str
    expires: int
    weight: int = 0
    """Content is allocated to the peers with the greatest weight."""
    is_partitionable: bool = False
    """Whether content is spread over peers with different values."""
    received: int = 0


@dataclass(frozen=True, slots=True)
class Alert:
    """The report that a metric expired and was not published again."""

    metric: Metric
    triggered: int


@dataclass(frozen=True, slots=True)
class _Kept:
    metric: Metric
    received_at: float
    deadline: float
    """When the metric expires. Both times are on trio's clock."""


@dataclass(eq=False, repr=False)
class MetricStore:
    """Knows the newest metrics of all members, including this peer."""

    _floodsub: Floodsub
    """The subscription to ``TOPIC``, over which members exchange their metrics."""
    _members: Callable[[], Collection[PeerID]]
    _config: MetricsConfig
    _: KW_ONLY
    clock: Callable[[], int] = time.time_ns

    def __post_init__(self) -> None:
        self._metrics: dict[PeerID, dict[str, _Kept]] = {}
        self._groups: dict[PeerID, dict[str, Metric]] = {}
        """The metrics that name each member's groups, such as ``tag:group``. They outlive their expiry."""
        self._silent: set[PeerID] = set()
        self._awaited: dict[PeerID, float] = {}
        """Members without a ping, and when this peer began to wait for the first one."""
        self._alerts: deque[Alert] = deque(maxlen=limits.MAX_ALERTS)
        self._checked = -math.inf
        """The time of the last check."""
        self._resumed = 0.0
        """When this peer started, or when it ran again after a suspension."""
        self.tasks = (
            Worker("metric-expiry", self._check, interval_s=self._config.check_interval_s),
        )

    def names(self) -> list[str]:
        """Return the names of the metrics that members publish."""
        return sorted({name for peer in self._members() for name in self._metrics.get(peer, ())})

    def latest(self, name: str) -> dict[PeerID, Metric]:
        """Return the newest metric ``name`` of each member, without expired ones."""
        now = trio.current_time()
        found = ((peer, self._metrics.get(peer, {}).get(name)) for peer in self._members())
        return {peer: kept.metric for peer, kept in found if kept and kept.deadline > now}

    def groups(self, name: str) -> dict[PeerID, Metric]:
        """Return the newest partitionable metric ``name`` of each member, even if it has expired.

        A member that is down, full or drained publishes no group, but its copies are still there.
        """
        return {peer: metrics[name] for peer, metrics in self._groups.items() if name in metrics}

    def received_at(self, peer: PeerID, name: str) -> float:
        """Return when the newest metric ``name`` of ``peer`` arrived, on trio's clock."""
        kept = self._metrics.get(peer, {}).get(name)
        return kept.received_at if kept else -math.inf

    def silent_peers(self) -> set[PeerID]:
        """Return the members whose last ping expired, or from which none came for ``FIRST_PING_S``."""
        return self._silent.intersection(self._members())

    def full_peers(self) -> set[PeerID]:
        """Return the members whose ping says that their IPFS daemon works, but is full."""
        return {peer for peer, ping in self.latest(PING).items() if _FULL in ping.value}

    def is_denied_by_all(self, member: PeerID) -> bool:
        """Tell whether each other running member with a Kubo gives content only to private Kubos."""
        pings = [ping.value for peer, ping in self.latest(PING).items() if peer != member]
        sources = [ping for ping in pings if _HAS_DAEMON in ping]
        return bool(sources) and all(_WITHHOLDS in ping for ping in sources)

    def alerts(self) -> Sequence[Alert]:
        """Return the latest alerts, newest first."""
        return list(self._alerts)

    async def run(self) -> None:
        """Receive metrics, and look for expired ones, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run_all, self.tasks)
            async for publisher, data in self._floodsub.messages:
                self._receive(publisher, data)

    def publish(self, metric: Metric) -> None:
        """Send a metric of this peer to the other members, and keep it as if it was received."""
        self._floodsub.publish(encode_metric(metric))
        self._keep(metric, (metric.expires - self.clock()) / NANOSECONDS_PER_S)

    def _receive(self, publisher: PeerID, data: bytes) -> None:
        try:
            metric = decode_metric(data, publisher, now=self.clock())
        except ValueError as error:
            _log.debug("ignored a metric of %s: %s", publisher, error)
        else:
            self._keep(metric, self._lifetime_s(metric))

    def _lifetime_s(self, metric: Metric) -> float:
        """Return how long a received metric counts."""
        if metric.expires == WITHDRAWN:
            return 0
        config = self._config
        own_s = {
            PING: 2 * config.ping_interval_s,
            "pinqueue": config.pinqueue_metric_ttl_s,
            "tag": config.tags_metric_ttl_s,
        }.get(metric.name.partition(":")[0], config.disk_metric_ttl_s)
        stated_s = (metric.expires - metric.received) / NANOSECONDS_PER_S
        return stated_s if own_s < stated_s < limits.MAX_METRIC_LIFETIME_S else own_s

    def _keep(self, metric: Metric, lifetime_s: float) -> None:
        metrics = self._metrics.setdefault(metric.peer, {})
        if metric.name in metrics or len(metrics) < limits.MAX_METRICS_PER_PEER:
            now = trio.current_time()
            metrics[metric.name] = _Kept(metric, now, now + lifetime_s)
        groups = self._groups.setdefault(metric.peer, {})
        has_room = metric.name in groups or len(groups) < limits.MAX_METRICS_PER_PEER
        if metric.is_partitionable and has_room:
            groups[metric.name] = metric
        if metric.name == PING:
            self._silent.discard(metric.peer)
            self._awaited.pop(metric.peer, None)

    # -- expired metrics

    async def _check(self) -> None:
        """Replace expired metrics by alerts, and forget removed members."""
        members = set(self._members())
        self._silent &= members
        self._awaited = {peer: since for peer, since in self._awaited.items() if peer in members}
        for removed in self._metrics.keys() - members:
            del self._metrics[removed], self._groups[removed]
        if not self._is_up_to_date():
            return
        now = trio.current_time()
        for peer, metrics in self._metrics.items():
            for metric in [kept.metric for kept in metrics.values() if kept.deadline <= now]:
                del metrics[metric.name]
                self._alerts.appendleft(Alert(metric, self.clock()))
                _log.info("the metric %s of %s expired", metric.name, peer)
                if metric.name == PING:
                    self._silent.add(peer)
        for peer in members - self._silent:
            if PING not in self._metrics.get(peer, {}):
                since = self._awaited.setdefault(peer, now)
                if now - since >= limits.FIRST_PING_S:
                    self._silent.add(peer)

    def _is_up_to_date(self) -> bool:
        """Tell whether this peer ran long enough to receive the metrics of all running members.

        After a suspension, all metrics have expired, although the other members may run.
        """
        now = trio.current_time()
        # A ping expires after two intervals, so a shorter suspension does no harm.
        longest_s = self._config.check_interval_s + self._config.ping_interval_s
        if now - self._checked >= longest_s:
            self._resumed = now
        self._checked = now
        return now - self._resumed >= 2 * self._config.ping_interval_s


def encode_metric(metric: Metric) -> bytes:
    """Encode a metric as Go does: empty fields are left out, and the time of receipt, too."""
    fields = {
        "n": go_msgpack.pack_text(metric.name),
        "p": go_msgpack.pack_bytes(metric.peer.multihash),
        "v": go_msgpack.pack_text(metric.value),
        "e": go_msgpack.pack_int(metric.expires),
        "d": _TRUE,
        "w": go_msgpack.pack_int(metric.weight),
        "o": _TRUE if metric.is_partitionable else _FALSE,
    }
    present = [
        go_msgpack.pack_text(k) + value for k, value in fields.items() if value not in _EMPTY
    ]
    return go_msgpack.pack_map_header(len(present)) + b"".join(present)


def decode_metric(data: bytes, publisher: PeerID, *, now: int) -> Metric:
    """Decode a metric that ``publisher`` sent and this peer received ``now``.

    Raises:
        ValueError: it is malformed, about another peer, or has no expiry.

    """
    value = go_msgpack.unpack_first(data)
    fields = dict(go_msgpack.read_struct(value, _FIELDS, skip_unknown=True))
    if fields.get(b"d") is not True or not fields.get(b"n"):
        raise ValueError("it is not valid, or has no name")
    if go_msgpack.read_bytes(fields.get(b"p")) != publisher.multihash:
        raise ValueError("it is about another peer")
    expires = go_msgpack.read_int(fields.get(b"e"))
    if expires <= 0:
        raise ValueError("it has no expiry")
    return Metric(
        name=read_text(fields[b"n"]),
        peer=publisher,
        value=read_text(fields.get(b"v")),
        expires=expires,
        weight=go_msgpack.read_int(fields.get(b"w")),
        is_partitionable=fields.get(b"o") is True,
        received=now,
    )
