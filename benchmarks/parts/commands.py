"""The processor time of a command, from the start of its process to its end."""

import os
import resource
import statistics
import subprocess
import sys
from collections.abc import Sequence
from itertools import product
from typing import Final

from benchmarks.content_cluster import RAFT_NODE, content_cluster
from benchmarks.http_calls import port_of
from benchmarks.plan import Part, Plan
from benchmarks.results import OURS, Metric, Results
from benchmarks.validity import InvalidRun
from tests.support.processes.go_build import build_cluster_ctl

_CTL: Final = "ipfs-cluster-ctl"
_BARE: Final = "the libraries alone"
_IMPORTS: Final = """
import gc
gc.disable()
from node.cli import startup
startup.skip_httpx_command_line()
startup.import_blocking_httpcore()
import click, httpx, msgspec
gc.freeze()
"""
_RUNS: Final = 3
"""Of each command in a round."""
_LIMIT_S: Final = 60.0


def _processor_s(command: Sequence[str]) -> float:
    """Run ``command``. The daemons do not count, because only ended children do."""
    before_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    done = subprocess.run(command, capture_output=True, timeout=_LIMIT_S, check=False)
    if done.returncode:
        raise InvalidRun(f"{' '.join(command)} failed: {(done.stdout + done.stderr)[-400:]!r}")
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before_s


def _measure(plan: Plan, results: Results) -> None:
    if not plan.selected(OURS):
        return
    programs = {OURS: RAFT_NODE, _CTL: str(build_cluster_ctl())}
    with content_cluster(OURS) as cluster:
        host = f"/ip4/127.0.0.1/tcp/{port_of(cluster.peers[0].url)}"

        def run(series: str, name: str, *, has_host: bool) -> float:
            if series == _BARE:
                return _processor_s([sys.executable, "-c", _IMPORTS])
            files = [os.urandom(16)] if name == "pin add" else []
            cids = {cid for holder in cluster.holders if files for cid in holder.store(files)}
            has_folder = series == OURS and not has_host
            where = ["-c", str(cluster.peers[0].folder)] if has_folder else ["--host", host]
            return _processor_s([programs[series], *where, *name.split(), *cids])

        for series in plan.turns([*programs, _BARE]):
            for has_host, name in product((True, False), ("status", "pin add")):
                # The median leaves out a first run that compiles modules.
                used_s = statistics.median(
                    run(series, name, has_host=has_host) for _ in range(_RUNS)
                )
                title = f"`{name}`" if has_host else f"`{name}` with a folder"
                results.add(Metric(title, "processor s"), series, used_s)


PART: Final = Part("commands", "The processor time of a command", _measure)
