"""Pins through the HTTP API of three daemons."""

from typing import Final

from benchmarks.content_cluster import ContentCluster, content_cluster
from benchmarks.daemon_cluster import CLUSTERS, DaemonCluster
from benchmarks.fake_ipfs import fake_ipfs
from benchmarks.http_calls import port_of
from benchmarks.http_load import send_each
from benchmarks.loads import store_files
from benchmarks.plan import Part, Plan, scratch_folder
from benchmarks.results import Metric, Results
from benchmarks.steps import wait_until_idle
from benchmarks.validity import InvalidRun
from tests.support.processes.daemons import made_peers
from tests.support.processes.python_peer.load_meter import Figures, LoadMeter

_ALLOCATED_PINS: Final = 400
"""For each second of ``Plan.seconds``. The number is fixed, because Kubo gets the blocks in advance."""
_WARM_UP_PINS: Final = 25
_MAX_AT_FOLLOWER: Final = 64
"""Some of 256 simultaneous writes at a Go follower fail."""


def _measure(plan: Plan, results: Results) -> None:
    for name in plan.turns(plan.selected(*CLUSTERS)):
        if plan.has_step("everywhere"):
            with (
                fake_ipfs() as ipfs,
                scratch_folder() as folder,
                made_peers(folder, 3, ipfs=(ipfs,) * 3) as daemons,
            ):
                cluster = CLUSTERS[name](daemons)
                cluster.start()
                _send_loads(cluster, plan, results)
                cluster.check()
        if plan.has_step("allocated"):
            with content_cluster(name) as with_kubos:
                _send_allocated(with_kubos, plan, results)
                with_kubos.daemons.check()


def _send_loads(cluster: DaemonCluster, plan: Plan, results: Results) -> None:
    counts = plan.in_flight or (1, 64, 256)
    loads = [("leader", count) for count in counts]
    loads += [("follower", count) for count in counts if count <= _MAX_AT_FOLLOWER]
    for role, count in loads:
        cluster.wait_until_ready()
        daemon = cluster.leader() if role == "leader" else cluster.follower()
        figures = cluster.load(daemon, count, LoadMeter(plan.warm_up_s, plan.seconds))
        load = f"{role}, {count} connection{'s' if count > 1 else ''}"
        _record(load, cluster.name, figures, results)


def _send_allocated(cluster: ContentCluster, plan: Plan, results: Results) -> None:
    """Pin blocks that each Kubo has already, for two holders that the cluster chooses."""
    count = max(1, round(_ALLOCATED_PINS * plan.seconds))
    for role, peer in zip(("leader", "follower"), cluster.peers, strict=False):
        cids, port = store_files(_WARM_UP_PINS + count, cluster.holders), port_of(peer.url)
        requests = [f"POST /pins/{cid}?replication=2".encode() for cid in cids]
        list(send_each(port, 1, requests[:_WARM_UP_PINS]))
        wait_until_idle(cluster.daemons)
        times = list(send_each(port, 1, requests[_WARM_UP_PINS:]))
        cluster.daemons.pins += len(cids)
        if cluster.daemons.leader() is not cluster.peers[0]:
            raise InvalidRun(f"{cluster.daemons.name}: the leader has changed")
        took_us = sorted(1e6 * (answered - sent) for sent, answered in times)
        figures = Figures(
            commits=count,
            commits_per_s=count / (times[-1][1] - times[0][0]),
            p50_us=took_us[count // 2],
            p99_us=took_us[count * 99 // 100],
            max_us=took_us[-1],
        )
        load = f"replication 2 with Kubo, {role}, 1 connection"
        _record(load, cluster.daemons.name, figures, results)


def _record(load: str, series: str, figures: Figures, results: Results) -> None:
    results.add(Metric(load, "pins/s"), series, figures["commits_per_s"])
    results.add(Metric(load, "p50 ms"), series, figures["p50_us"] / 1000)
    results.add(Metric(load, "p99 ms"), series, figures["p99_us"] / 1000)


PART: Final = Part(
    "http",
    "One HTTP request per pin, against IPFS Cluster 1.1.6",
    _measure,
    steps=("everywhere", "allocated"),
)
