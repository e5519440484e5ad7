"""Pins through the HTTP API of three daemons."""

from __future__ import annotations

from typing import Final

from benchmarks.daemon_cluster import CLUSTERS, DaemonCluster, GoDaemons
from benchmarks.fake_ipfs import fake_ipfs
from benchmarks.plan import Part, Plan, scratch_folder
from benchmarks.results import Goal, Metric, Results
from tests.support.processes.daemons import made_peers
from tests.support.processes.python_peer.load_meter import LoadMeter

_GOALS: Final = (Goal(">=", 1.5, GoDaemons.name),)
_GOALS_OF_64: Final = (Goal(">=", 1, GoDaemons.name),)
_MAX_AT_FOLLOWER: Final = 64
"""Some of 256 simultaneous writes at a Go follower fail."""


def _measure(plan: Plan, results: Results) -> None:
    with fake_ipfs() as ipfs:
        for name in plan.turns(plan.selected(*CLUSTERS)):
            with scratch_folder() as folder, made_peers(folder, 3, ipfs=(ipfs,) * 3) as daemons:
                cluster = CLUSTERS[name](daemons)
                cluster.start()
                _send_loads(cluster, plan, results)
                cluster.check()


def _send_loads(cluster: DaemonCluster, plan: Plan, results: Results) -> None:
    counts = plan.in_flight or (1, 64, 256)
    loads = [("leader", count) for count in counts]
    loads += [("follower", count) for count in counts if count <= _MAX_AT_FOLLOWER]
    for role, count in loads:
        cluster.wait_until_ready()
        daemon = cluster.leader() if role == "leader" else cluster.follower()
        figures = cluster.load(daemon, count, LoadMeter(plan.warm_up_s, plan.seconds))
        load = f"{role}, {count} connection{'s' if count > 1 else ''}"
        goals = _GOALS_OF_64 if count == 64 else _GOALS
        results.add(Metric(load, "pins/s", goals), cluster.name, figures["commits_per_s"])
        results.add(Metric(load, "p50 ms"), cluster.name, figures["p50_us"] / 1000)
        results.add(Metric(load, "p99 ms"), cluster.name, figures["p99_us"] / 1000)


PART: Final = Part("http", "One HTTP request per pin, against IPFS Cluster 1.1.6", _measure)
