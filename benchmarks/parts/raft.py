"""Throughput and latency of Raft alone."""

from collections.abc import Sequence
from typing import Final

import trio

from benchmarks.contenders import GO, GO_IN_MEMORY, PYSYNCOBJ, PYSYNCOBJ_DEFAULT, PYTHON, Contender
from benchmarks.plan import Part, Plan
from benchmarks.raft_cluster import open_cluster
from benchmarks.results import Metric, Results

_IN_FLIGHT: Final = (1, 64, 4096)


def measure_throughput(contenders: Sequence[Contender], plan: Plan, results: Results) -> None:
    """Compare the first of ``contenders`` with the others."""
    for contender in plan.turns(plan.selected(*contenders)):
        trio.run(_run_round, contender, contenders[0].name, plan, results)


async def _run_round(contender: Contender, subject: str, plan: Plan, results: Results) -> None:
    async with open_cluster(contender, plan) as cluster:
        for in_flight in plan.in_flight or _IN_FLIGHT:
            figures = await cluster.load(in_flight, plan.warm_up_s, plan.seconds)
            for unit, value in (
                ("commits/s", figures["commits_per_s"]),
                ("p50 ms", figures["p50_us"] / 1000),
                ("p99 ms", figures["p99_us"] / 1000),
            ):
                metric = Metric(f"{in_flight} in flight", unit, subject)
                results.add(metric, contender.name, value)


def _measure(plan: Plan, results: Results) -> None:
    limits = [GO_IN_MEMORY, PYSYNCOBJ_DEFAULT] if plan.limits else []
    measure_throughput([PYTHON, GO, PYSYNCOBJ, *limits], plan, results)


PART: Final = Part("raft", "Commits of 128 bytes by three peers", _measure)
