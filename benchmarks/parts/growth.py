"""The throughput of five Python peers, compared with that of three."""

from __future__ import annotations

from typing import Final

import trio

from benchmarks.contenders import PYTHON
from benchmarks.plan import Part, Plan
from benchmarks.raft_cluster import open_cluster
from benchmarks.results import Goal, Metric, Results

_GOALS: Final = (Goal(">=", 0.6, "3 peers"),)


def _measure(plan: Plan, results: Results) -> None:
    if plan.selected(PYTHON):
        for size in plan.turns((3, 5)):
            trio.run(_run_round, size, plan, results)


async def _run_round(size: int, plan: Plan, results: Results) -> None:
    async with open_cluster(PYTHON, plan, size) as cluster:
        for in_flight in plan.in_flight or (64,):
            figures = await cluster.load(in_flight, plan.warm_up_s, plan.seconds)
            load, series = f"{in_flight} in flight", f"{size} peers"
            throughput = Metric(load, "commits/s", _GOALS, subject="5 peers")
            results.add(throughput, series, figures["commits_per_s"])
            results.add(Metric(load, "p99 ms", subject="5 peers"), series, figures["p99_us"] / 1000)


PART: Final = Part("growth", "From three to five Python peers", _measure)
