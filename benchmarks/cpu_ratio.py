"""Compare the leader's processor time per commit in several checkouts, on a machine that may be busy.

All clusters run at the same time and take turns with short loads. Each round gives a ratio to the first
checkout. The result is the median ratio, with its 95 % confidence interval. Needs Linux.
"""

import argparse
import sys
import time
from contextlib import AsyncExitStack
from random import SystemRandom
from statistics import median
from typing import Final

import trio

from benchmarks.contenders import Contender
from benchmarks.plan import Plan
from benchmarks.raft_cluster import RaftCluster, open_cluster

_LOAD_S: Final = 0.1


def _contender(folder: str, api: str) -> Contender:
    peer = [sys.executable, "-m", "benchmarks.embedded_peer", f"--api={api}"]
    return Contender("checkout", lambda: ["env", "-C", folder, *peer], is_library=True)


async def _cpu_per_commit_s(cluster: RaftCluster, in_flight: int) -> float:
    pid = (await cluster.leader())._process.pid  # noqa: SLF001
    clock = ~pid << 3 | 2  # as clock_getcpuclockid(3) returns it
    before_s = time.clock_gettime(clock)
    figures = await cluster.load(in_flight, 0, _LOAD_S)
    return (time.clock_gettime(clock) - before_s) / figures["commits"]


def _median_with_interval(values: list[float]) -> tuple[float, float, float]:
    """Return the median between the limits of its 95 % confidence interval, by the sign test."""
    ordered = sorted(values)
    outside = max(0, int(len(values) / 2 - 0.98 * len(values) ** 0.5) - 1)
    return ordered[outside], median(values), ordered[-1 - outside]


async def _compare(folders: list[str], api: str, loads: list[int], rounds: int) -> None:
    async with AsyncExitStack() as stack:
        clusters = [
            await stack.enter_async_context(open_cluster(_contender(folder, api), Plan()))
            for folder in folders
        ]
        for in_flight in loads:
            costs_s: dict[RaftCluster, list[float]] = {cluster: [] for cluster in clusters}
            for _ in range(rounds):
                for cluster in SystemRandom().sample(clusters, len(clusters)):
                    costs_s[cluster].append(await _cpu_per_commit_s(cluster, in_flight))
            for folder, own_s in zip(folders, costs_s.values(), strict=True):
                pairs = zip(own_s, costs_s[clusters[0]], strict=True)
                low, middle, high = _median_with_interval([own / first for own, first in pairs])
                cost = f"{median(own_s) * 1e6:.0f} µs, {middle:.2f}x ({low:.2f}-{high:.2f})"
                print(f"{in_flight} in flight, {folder}: {cost}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.cpu_ratio", description=__doc__)
    parser.add_argument("folders", nargs="+", help="checkouts; name one twice to see the noise")
    parser.add_argument("--api", choices=["trio", "asyncio", "threads"], default="trio")
    parser.add_argument("--in-flight", type=int, nargs="+", default=[1, 64], metavar="N")
    parser.add_argument("--rounds", type=int, default=120)
    given = parser.parse_args()
    trio.run(_compare, given.folders, given.api, given.in_flight, given.rounds)


if __name__ == "__main__":
    main()
