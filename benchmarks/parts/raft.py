"""Throughput and latency of Raft alone."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

import trio

from benchmarks.contenders import GO, GO_IN_MEMORY, PYSYNCOBJ, PYSYNCOBJ_DEFAULT, PYTHON, Contender
from benchmarks.plan import Part, Plan
from benchmarks.raft_cluster import open_cluster
from benchmarks.results import Goal, Metric, Results

_MIN_THROUGHPUT_RATIOS: Final[Mapping[int, Mapping[Contender, float]]] = {
    1: {GO: 1.5, PYSYNCOBJ: 0.7},
    64: {GO: 2, GO_IN_MEMORY: 0.5, PYSYNCOBJ: 3},
    4096: {GO: 4, GO_IN_MEMORY: 1, PYSYNCOBJ: 1},
}
_P99_GOALS: Final = {64: (Goal("<=", 0.7, GO.name), Goal("<=", 0.5, PYSYNCOBJ.name))}


def measure_throughput(contenders: Sequence[Contender], plan: Plan, results: Results) -> None:
    """Compare the first of ``contenders`` with the others."""
    for contender in plan.turns(plan.selected(*contenders)):
        trio.run(_run_round, contender, contenders[0].name, plan, results)


async def _run_round(contender: Contender, subject: str, plan: Plan, results: Results) -> None:
    async with open_cluster(contender, plan) as cluster:
        for in_flight in plan.in_flight or _MIN_THROUGHPUT_RATIOS:
            figures = await cluster.load(in_flight, plan.warm_up_s, plan.seconds)
            ratios = _MIN_THROUGHPUT_RATIOS.get(in_flight, {})
            throughput_goals = tuple(Goal(">=", ratios[other], other.name) for other in ratios)
            for unit, value, goals in (
                ("commits/s", figures["commits_per_s"], throughput_goals),
                ("p50 ms", figures["p50_us"] / 1000, ()),
                ("p99 ms", figures["p99_us"] / 1000, _P99_GOALS.get(in_flight, ())),
            ):
                metric = Metric(f"{in_flight} in flight", unit, goals, subject)
                results.add(metric, contender.name, value)


def _measure(plan: Plan, results: Results) -> None:
    limits = [GO_IN_MEMORY, PYSYNCOBJ_DEFAULT] if plan.limits else []
    measure_throughput([PYTHON, GO, PYSYNCOBJ, *limits], plan, results)


PART: Final = Part("raft", "Commits of 128 bytes by three peers", _measure)
