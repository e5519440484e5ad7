"""Count what a commit costs, in the working tree and in earlier versions of this project.

All clusters run at the same time and take turns with short loads, so that a change in the speed of the
machine affects all of them. Each cost is given as "leader / follower". Needs git, go and strace.
"""

import argparse
import signal
import subprocess
import sys
from collections import defaultdict
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median
from typing import Final

import trio

from benchmarks.contenders import GO, PYTHON, Contender
from benchmarks.plan import PROJECT, Plan, scratch_folder
from benchmarks.raft_cluster import RaftCluster, open_cluster

_COSTS: Final = ("CPU µs", "wake-ups", "task steps", "system calls")
_LOAD_S: Final = 0.4


def _checked_out(revision: str, folder: Path) -> Contender:
    folder.mkdir()
    archive = subprocess.check_output(["git", "archive", revision], cwd=PROJECT)  # noqa: S607
    subprocess.run(["tar", "-x"], input=archive, cwd=folder, check=True)  # noqa: S607
    [package] = folder.glob("tests/**/python_peer")  # The package has moved since 0.5.
    peer = [sys.executable, "-m", ".".join(package.relative_to(folder).parts)]
    return Contender(revision[:12], lambda: ["env", "-C", str(folder), *peer])


class _Meter:
    """Collects the figures of one cluster."""

    def __init__(self, contender: Contender, cluster: RaftCluster, in_flight: int) -> None:
        self._contender, self._cluster, self._in_flight = contender, cluster, in_flight
        self.rates: list[float] = []
        self._costs: dict[tuple[str, int], list[float]] = defaultdict(list)

    async def _usage(self) -> list[dict[str, float]]:
        peers = [await self._cluster.leader(), await self._cluster.follower()]
        return [] if self._contender is GO else [await peer.ask("usage") for peer in peers]

    async def measure(self) -> None:
        before = await self._usage()
        figures = await self._cluster.load(self._in_flight, _LOAD_S / 4, _LOAD_S)
        self.rates.append(figures["commits_per_s"])
        for role, after in enumerate(await self._usage()):
            for name in after:
                used = after[name] - before[role][name]
                self._costs[name, role].append(used / figures["commits"])

    async def count_system_calls(self) -> None:
        """Run further loads, because strace slows a process down."""
        for role, usage in enumerate(await self._usage()):
            command = ["strace", "-f", "-c", "-U", "calls", "-p", str(usage["pid"])]
            strace = await trio.lowlevel.open_process(command, stderr=subprocess.PIPE)
            try:
                await strace.stderr.receive_some()  # "attached"
                figures = await self._cluster.load(self._in_flight, 0, _LOAD_S)
            finally:
                strace.send_signal(signal.SIGINT)
            table = b"".join([data async for data in strace.stderr])
            await strace.wait()
            self._costs["system calls", role].append(int(table.split()[-2]) / figures["commits"])

    def row(self, go: _Meter) -> list[str]:
        ratio = median(ours / theirs for ours, theirs in zip(self.rates, go.rates, strict=True))
        costs = [[self._costs[name, role] for role in (0, 1)] for name in _COSTS]
        cells = [" / ".join(f"{round(median(v), 1):.4g}" for v in pair if v) for pair in costs]
        return [self._contender.name, f"{median(self.rates):.0f}", f"{ratio:.2f}x", *cells]


async def _compare(contenders: list[Contender], loads: list[int], rounds: int) -> None:
    async with AsyncExitStack() as stack:
        clusters = {c: await stack.enter_async_context(open_cluster(c, Plan())) for c in contenders}
        for in_flight in loads:
            meters = [_Meter(*pair, in_flight) for pair in clusters.items()]
            for meter in meters * rounds:
                await meter.measure()
            for meter in meters if in_flight == 1 else ():
                await meter.count_system_calls()
            heading = [f"{in_flight} in flight", "commits/s", "to Go", *_COSTS]
            for row in (heading, *(meter.row(meters[0]) for meter in meters)):
                print("{:<15}{:>10}{:>7}{:>16}{:>13}{:>13}{:>14}".format(*row), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.cost", description=__doc__)
    parser.add_argument("revisions", nargs="*", help="commits to compare with")
    parser.add_argument("--in-flight", type=int, nargs="+", default=[1, 64], metavar="N")
    parser.add_argument("--rounds", type=int, default=7)
    given = parser.parse_args()
    with scratch_folder() as folder:
        earlier = [_checked_out(each, folder / str(n)) for n, each in enumerate(given.revisions)]
        current = Contender("working tree", PYTHON.command)
        trio.run(_compare, [GO, *earlier, current], given.in_flight, given.rounds)


if __name__ == "__main__":
    main()
