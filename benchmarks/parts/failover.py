"""The time without commits when the leader is killed, or transfers its leadership."""

from collections.abc import Sequence
from dataclasses import replace
from time import perf_counter
from typing import Final

import trio

from benchmarks.contenders import GO, PYSYNCOBJ, PYTHON, Contender
from benchmarks.plan import Part, Plan
from benchmarks.raft_cluster import open_cluster
from benchmarks.results import Metric, Results


def measure_failover(contenders: Sequence[Contender], plan: Plan, results: Results) -> None:
    """Compare the first of ``contenders`` with the others."""
    plan = replace(plan, rounds=2 * plan.rounds - 1)  # Election timeouts are random.
    for contender in plan.turns(plan.selected(*contenders)):
        trio.run(_run_round, contender, contenders[0].name, plan, results)


async def _run_round(contender: Contender, subject: str, plan: Plan, results: Results) -> None:
    failover = Metric("kill -9 to next commit", "s", subject)
    transfer = Metric("transfer to next commit", "ms", subject)
    async with open_cluster(contender, plan) as cluster:
        leader = await cluster.leader()
        await cluster.commit()
        began = perf_counter()
        await leader.kill()
        await cluster.commit()
        results.add(failover, contender.name, perf_counter() - began)
        if contender.is_library:
            return

        leader, follower = await cluster.leader(), await cluster.follower()
        began = perf_counter()
        await leader.ask("transfer", peer=follower.id)
        await follower.wait(state="Leader")
        await cluster.commit()
        results.add(transfer, contender.name, (perf_counter() - began) * 1000)


def _measure(plan: Plan, results: Results) -> None:
    measure_failover([PYTHON, GO, PYSYNCOBJ], plan, results)


PART: Final = Part("failover", "A change of the leader, with equal timeouts", _measure)
