"""Pins, statuses and the idle cost of twelve members, each with a stand-in for Kubo."""

from functools import partial
from time import monotonic, sleep
from typing import Final

from benchmarks.content_cluster import ContentCluster, content_cluster
from benchmarks.daemon_cluster import CLUSTERS, GoDaemons
from benchmarks.loads import IDLE_LOADS, Load, Loads
from benchmarks.plan import Part, Plan
from benchmarks.results import Results

_MEMBERS: Final = 12
_LOADS: Final = {
    "serial": Load("{} pins, 1 client", 200, partial(Loads.pins, clients=1)),
    "status": Load("{} statuses, 1 client", 100, Loads.statuses),
}
_QUIET_S: Final = 6.0
"""A member rests up to 5 s while it reads new copies, so a shorter silence would not show their end."""


def _wait_for_sizes(cluster: ContentCluster) -> None:
    """Wait while the members read their new copies. After ``patience_s``, those reads count as idle work."""
    deadline = monotonic() + cluster.daemons.patience_s
    while monotonic() < deadline:
        before = cluster.calls_to_kubo()
        sleep(_QUIET_S)
        if cluster.calls_to_kubo() - before < _MEMBERS * _QUIET_S:
            return


def _measure(plan: Plan, results: Results) -> None:
    for name in plan.turns(plan.selected(*CLUSTERS)):
        with content_cluster(
            name, _MEMBERS, has_default_intervals=True, has_stand_ins=True
        ) as cluster:
            loads = Loads(cluster, plan, results)
            for key in filter(plan.has_step, _LOADS):
                loads.measure(_LOADS[key])
            if plan.has_step("idle"):
                _wait_for_sizes(cluster)
                loads.measure_idle(IDLE_LOADS * plan.seconds)


PART: Final = Part(
    "many",
    "Twelve members, with {plan.content_percent} % of the loads",
    _measure,
    beside=GoDaemons.name,
    steps=(*_LOADS, "idle"),
)
