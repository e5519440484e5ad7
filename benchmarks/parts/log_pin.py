"""Calls of ``Consensus.log_pin``, beside those of ``LogPin`` in IPFS Cluster's consensus component."""

from itertools import product
from typing import Final

import trio

from benchmarks.contenders import GO, PYTHON, Contender
from benchmarks.plan import Part, Plan
from benchmarks.raft_cluster import open_cluster
from benchmarks.results import Metric, Results


async def _run_round(contender: Contender, plan: Plan, results: Results) -> None:
    async with open_cluster(contender, plan, has_pins=True) as cluster:
        for role, in_flight in product(("leader", "follower"), plan.in_flight or (1, 64)):
            peer = await (cluster.leader() if role == "leader" else cluster.follower())
            figures = await cluster.load(in_flight, plan.warm_up_s, plan.seconds, peer)
            load = f"{role}, {in_flight} in flight"
            results.add(Metric(load, "pins/s"), contender.name, figures["commits_per_s"])
            results.add(Metric(load, "p50 ms"), contender.name, figures["p50_us"] / 1000)
            results.add(Metric(load, "p99 ms"), contender.name, figures["p99_us"] / 1000)


def _measure(plan: Plan, results: Results) -> None:
    for contender in plan.turns(plan.selected(PYTHON, GO)):
        trio.run(_run_round, contender, plan, results)


PART: Final = Part("log-pin", "Calls of log_pin, against LogPin of IPFS Cluster 1.1.6", _measure)
