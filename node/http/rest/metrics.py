"""``GET /metrics``, and the same at ``/raft/metrics``: this peer's metrics for Prometheus.

Metrics that IPFS Cluster has, too, have the same names here. Those of the process have the names of
all Prometheus clients.
"""

import math
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import fields
from typing import Final

from prometheus_client import ProcessCollector
from prometheus_client.exposition import CONTENT_TYPE_PLAIN_0_0_4, generate_latest
from prometheus_client.metrics_core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
)
from prometheus_client.registry import Collector
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from node.api.sizes import NO_LIMIT_BYTES
from node.content.counts.copy_counts import CopyCounts
from node.http.backend import Backend
from node.monitoring.reachability import is_reachable, reachable_voters
from node.monitoring.task_status import TaskStatus, task_status
from node.rpc.peer_report import ChecksReport, ContentReport, DiskReport, PinsetReport, SpaceReport
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.errors import InconsistentState, NoState
from raft_over_libp2p.raft.metrics import BOUNDS_S, Durations, RaftMetrics
from raft_over_libp2p.raft.status import RaftStatus

_DESCRIPTIONS: Final[Mapping[str, str]] = {
    "turns": "Time that Raft took to handle the waiting events, for each turn of its driver.",
    "writes": "Time from the submission of a write to the log until it is on disk (fsync).",
    "entries_written": "Entries written to the log.",
    "bytes_written": "Bytes of entries written to the log.",
    "commits": "Time from the submission of a write until it is committed. Only a leader measures it.",
    "applies": "Time that committed entries took to change the pinset.",
    "entries_applied": "Committed entries that changed the pinset.",
    "snapshots_begun": "Snapshots that this peer began to take.",
    "snapshots_adopted": "Snapshots that this peer received from a leader.",
    "campaigns": "Elections in which this peer was a candidate.",
    "reigns": "Elections that this peer won.",
    "leader_changes": "New leaders that this peer learnt of.",
    "heartbeats_failed": "How often a member stopped responding to this peer while it led.",
    "alarms": "Faults that Raft reported in the log of the daemon.",
}
"""Of the fields of ``RaftMetrics``."""


class MetricsHandlers(Collector):
    """Handlers of requests by Prometheus."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._process = ProcessCollector(registry=None)

    def routes(self) -> list[Route]:
        return [
            Route(path, self._metrics, methods=["GET"]) for path in ("/metrics", "/raft/metrics")
        ]

    async def _metrics(self, _: Request) -> Response:
        await self._backend.overview.content.refresh()
        return metrics_response(self.text())

    def text(self) -> bytes:
        """Return all metrics with their current values, in Prometheus' text format."""
        return generate_latest(self)

    def collect(self) -> Iterable[Metric]:
        """Read all metrics. ``generate_latest`` calls this."""
        backend, overview = self._backend, self._backend.overview
        status, content = backend.consensus.status(), overview.content.report()
        return [
            *_totals(backend.consensus.metrics()),
            *_server(status),
            *_peers(status),
            *_pins(backend),
            *_disk(overview.disk()),
            *_pinsets(overview.pinsets()),
            *_content(content, overview.content.parts.counter.counts),
            *_space(overview.content.space.report()),
            *_checks(content.checks),
            *_tasks(map(task_status, overview.member_tasks())),
            *self._process.collect(),
        ]


def metrics_response(text: bytes) -> Response:
    """Return the answer to Prometheus."""
    return Response(text, headers={"content-type": CONTENT_TYPE_PLAIN_0_0_4})


def _totals(metrics: RaftMetrics) -> Iterator[Metric]:
    for field in fields(metrics):
        value, text = getattr(metrics, field.name), _DESCRIPTIONS[field.name]
        if isinstance(value, Durations):
            yield _histogram(f"raft_{field.name}_seconds", text, value)
        else:
            yield CounterMetricFamily(f"raft_{field.name}", text, value)


def _histogram(name: str, text: str, durations: Durations) -> Metric:
    buckets = [(str(bound), float(n)) for bound, n in zip(BOUNDS_S, durations.within, strict=True)]
    buckets.append(("+Inf", float(durations.count)))
    return HistogramMetricFamily(name, text, buckets, durations.total_s)


def _gauges(prefix: str, rows: Iterable[tuple[str, str, float | None]]) -> Iterator[Metric]:
    """Yield a gauge for each row of name, description and value. An unknown value is left out."""
    for name, text, value in rows:
        if value is not None:
            yield GaugeMetricFamily(prefix + name, text, float(value))


def _server(status: RaftStatus) -> Iterator[Metric]:
    core = status.core
    yield from _gauges("raft_", [
        ("term", "Raft's current term.", core.term),
        ("is_leader", "1 if this peer is the leader.", core.role is Role.LEADER),
        ("has_leader", "1 if this peer knows a leader.", core.leader is not None),
        ("last_index", "Index of the last entry in the log.", core.last_index),
        ("commit_index", "Index of the last entry known to be committed.", core.commit_index),
        ("applied_index", "Index of the last entry applied to the pinset.", core.applied_index),
        ("snapshot_index", "Index of the last entry in the snapshot.", core.snapshot_index),
        ("voters", "Members that vote.", len(core.configuration.voters)),
        ("quorum", "Voters that must work so that writes succeed.", core.configuration.quorum()),
        ("voters_reachable", "Voters that this peer reaches, itself included.", reachable_voters(status)),
    ])  # fmt: skip


def _disk(disk: DiskReport) -> Iterator[Metric]:
    yield from _gauges("raft_disk_", [
        ("is_full", "1 if the disk is full, so that this peer stops storing entries.", disk.is_full),
        ("is_low", "1 if the disk is full or nearly full.", disk.is_low),
        ("free_bytes", "Free space on the fullest disk of this peer's folders.", disk.free_bytes),
    ])  # fmt: skip


def _pinsets(reports: Mapping[str, PinsetReport]) -> Iterator[Metric]:
    differs = GaugeMetricFamily(
        "raft_pinset_differs",
        "1 if the member's pinset differs from this peer's. Absent if the member is not compared.",
        labels=["peer"],
    )
    age = GaugeMetricFamily(
        "raft_pinset_comparison_age_seconds",
        "Time since this peer compared its pinset with the member's.",
        labels=["peer"],
    )
    for peer, report in reports.items():
        differs.add_metric([peer], not report.is_equal)
        age.add_metric([peer], report.age_s)
    yield from (differs, age)


def _peers(status: RaftStatus) -> Iterator[Metric]:
    reachable = GaugeMetricFamily(
        "raft_peer_is_reachable",
        "1 if this peer reaches the member. The leader notices within seconds that it does not respond.",
        labels=["peer"],
    )
    entries = GaugeMetricFamily(
        "raft_peer_lag_entries",
        "Entries that the member has not acknowledged. Only the leader knows it.",
        labels=["peer"],
    )
    seconds = GaugeMetricFamily(
        "raft_peer_lag_seconds",
        "Age of the oldest entry that the member has not acknowledged. Only the leader knows it.",
        labels=["peer"],
    )
    for server in status.core.configuration.servers:
        peer = status.peers.get(server.id)
        if peer is None:  # this peer itself
            continue
        reachable.add_metric([server.id], is_reachable(peer))
        if peer.lag_entries is not None and peer.lag_s is not None:
            entries.add_metric([server.id], peer.lag_entries)
            seconds.add_metric([server.id], peer.lag_s)
    yield from (reachable, entries, seconds)


def _pins(backend: Backend) -> Iterator[Metric]:
    tracker = backend.tracker
    values = [
        ("_pin_queued", "Pins that wait to be stored by this peer.", tracker.queue_length),
        ("_pinning", "Pins that this peer is storing.", len(tracker.pinning)),
        ("_pin_error", "Pins that this peer could not store or remove.", tracker.failures[0]),
    ]
    with suppress(NoState, InconsistentState):  # The number is not known.
        values.append(("", "Pins in the cluster's pinset.", len(backend.consensus.state())))
    return _gauges("ipfscluster_pins", values)


def _space(space: SpaceReport) -> Iterator[Metric]:
    """Yield the numbers of this peer's row in ``raft-node usage``. An unknown number is left out."""
    limit_bytes = space.limit_bytes if (space.limit_bytes or 0) < NO_LIMIT_BYTES else math.inf
    yield from _gauges("ipfscluster_", [
        ("ipfs_limit_bytes", "StorageMax of this peer's IPFS daemon; +Inf without a limit.", limit_bytes),
        ("ipfs_used_bytes", "Size of this peer's IPFS repository.", space.used_bytes),
        ("pinned_bytes", "Sum of the known sizes of this peer's copies.", space.pinned_bytes),
        ("pins_unsized", "Copies of this peer whose size is not known.", space.unsized_pins),
    ])  # fmt: skip


def _checks(checks: ChecksReport | None) -> Iterator[Metric]:
    if checks is None:
        return
    yield CounterMetricFamily(
        "ipfscluster_copies_healed", "Damaged copies of this peer that became whole.", checks.healed
    )
    age_s = checks.oldest_check_age_s
    yield from _gauges("ipfscluster_", [
        ("copies_damaged", "Copies of this peer with a missing or altered block.", checks.damaged),
        ("scrub_interval_seconds", "The scrub's interval; 0 if it is off.", checks.scrub_interval_s),
        ("scrub_oldest_check_age_seconds", "Age of the oldest check of this peer's copies.", age_s),
        ("scrub_unchecked_pins", "Pins whose latest check had no result.", checks.unchecked),
    ])  # fmt: skip


def _tasks(tasks: Iterable[TaskStatus]) -> Iterable[Metric]:
    families = [
        kind(f"ipfscluster_task_{name}", text, labels=["task"])
        for kind, name, text in (
            (GaugeMetricFamily, "is_failing", "1 if the background task keeps failing."),
            (CounterMetricFamily, "failures", "Failed attempts of the task."),
            (GaugeMetricFamily, "last_success_age_seconds", "Time since the task last succeeded."),
            (GaugeMetricFamily, "queue_length", "Unfinished items of the task."),
        )
    ]
    for task in tasks:
        is_failing = task["state"] == "failing"
        values = is_failing, task["failures"], task["last_success_s"], task["queue_length"]
        for family, value in zip(families, values, strict=True):
            if value is not None:
                family.add_metric([task["name"]], value)
    return families


def _content(content: ContentReport, counts: CopyCounts | None) -> Iterator[Metric]:
    yield from _gauges("ipfscluster_", [
        (
            "copies_are_stale",
            "1 if the counts of copies are missing or overdue.",
            counts is None or counts.is_stale,
        ),
        (
            "copies_age_seconds",
            "Time since the latest count of copies began.",
            counts.age_s if counts else None,
        ),
        (
            "ipfs_is_full",
            "1 if this peer's IPFS daemon reached StorageMax, or has a full disk.",
            bool(content.why_full),
        ),
        (
            "pins_leftover",
            "Pins of an earlier history on this peer's IPFS daemon.",
            content.leftovers,
        ),
    ])  # fmt: skip
    if counts and not counts.is_stale:
        family = GaugeMetricFamily(
            "ipfscluster_pins_by_copies",
            "Pins of the whole cluster, by the copies that exist.",
            labels=["copies"],
        )
        for name in ("complete", "too_few", "none", "unknown", "new"):
            family.add_metric([name], getattr(counts, name))
        yield family
