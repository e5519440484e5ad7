"""``python -m benchmarks.cost`` counts what one commit costs on the leader and on a follower."""

from __future__ import annotations

import shutil
import signal
import subprocess
import sys

import trio

from benchmarks.contenders import PYTHON
from benchmarks.plan import Part, Plan
from benchmarks.raft_cluster import RaftCluster, open_cluster
from benchmarks.results import Metric, Results
from benchmarks.runner import run


async def _run_round(plan: Plan, results: Results) -> None:
    async with open_cluster(PYTHON, plan) as cluster:
        peers = {"leader": await cluster.leader(), "follower": await cluster.follower()}
        before = {role: await peer.ask("usage") for role, peer in peers.items()}
        figures = await cluster.load(1, plan.warm_up_s, plan.seconds)
        after = {role: await peer.ask("usage") for role, peer in peers.items()}
        results.add(
            Metric("1 client", "commits/s", (), "leader"), "leader", figures["commits_per_s"]
        )
        for role in peers:
            costs = {
                unit: (after[role][unit] - before[role][unit]) / figures["commits"]
                for unit in ("CPU µs", "wake-ups", "task steps")
            }
            if shutil.which("strace"):
                costs["system calls"] = await _system_calls(cluster, after[role]["pid"], plan)
            for unit, cost in costs.items():
                results.add(Metric("per commit", unit, (), "leader"), role, cost)


async def _system_calls(cluster: RaftCluster, pid: int, plan: Plan) -> float:
    """Run another load, because strace slows the process down."""
    command = ["strace", "-f", "-c", "-U", "calls", "-p", str(pid)]
    strace = await trio.lowlevel.open_process(command, stderr=subprocess.PIPE)
    try:
        await strace.stderr.receive_some()  # "attached"
        figures = await cluster.load(1, 0, plan.seconds / 2)
    finally:
        strace.send_signal(signal.SIGINT)
    table = b"".join([data async for data in strace.stderr])
    await strace.wait()
    return int(table.split()[-2]) / figures["commits"]


def _measure(plan: Plan, results: Results) -> None:
    for _ in plan.turns([PYTHON]):
        trio.run(_run_round, plan, results)


if __name__ == "__main__":
    sys.exit(run([Part("cost", "The cost of one commit", _measure)], ["cost", *sys.argv[1:]]))
