"""Single writes while three peers scrub with the default interval, and while they do not."""

from __future__ import annotations

import statistics
import sys
from contextlib import ExitStack
from time import perf_counter
from typing import Final

from benchmarks.daemon_cluster import PythonDaemons
from benchmarks.fake_ipfs import count_reads, fake_ipfs
from benchmarks.http_calls import port_of
from benchmarks.plan import CACHE, LeftOut, Part, Plan, scratch_folder
from benchmarks.prepared_pinset import PreparedPinset
from benchmarks.results import OURS, Goal, Metric, Results
from benchmarks.steps import Steps, wait_until_idle
from benchmarks.validity import InvalidRun
from tests.system.daemons import made_peers

_OFF: Final = "Without a scrub"
_MEAN: Final = Metric("a single write", "mean ms", (Goal("<=", 1.1, _OFF),))
_P99: Final = Metric("a single write", "p99 ms")
_VERIFIED: Final = Metric("pins that each peer verified meanwhile", "count")
_MAX_PINS: Final = 50_000
"""With these, the first round of a scrub outlasts the writes."""
_WARM_UP_PINS: Final = 256
"""A scrub begins with small batches."""
_LOADS: Final = 8
"""The writes last as long as this many loads of other parts, because a scrub rests for seconds."""
_MAX_PERIODS: Final = 15
"""On a slow machine a scrub rests for longer, so the writes are repeated until each has worked."""


def _run_round(series: str, plan: Plan, results: Results) -> None:
    def write() -> float:
        before, writes = list(map(count_reads, ipfs)), steps.writes
        for _ in range(_MAX_PERIODS):
            end = perf_counter() + _LOADS * plan.seconds
            while perf_counter() < end:
                writes.send(port_of(cluster.known_leader.url))
            verified = [count_reads(each) - old for each, old in zip(ipfs, before, strict=True)]
            if series == _OFF or all(verified):
                break
        if writes.failed or (any(verified) if series == _OFF else not all(verified)):
            raise InvalidRun(
                f"{writes.failed} writes failed, and the peers verified {verified} pins"
            )
        results.add(_P99, series, statistics.quantiles(writes.took_s, n=100)[-1] * 1000)
        results.add(_VERIFIED, series, statistics.mean(verified))
        return statistics.mean(writes.took_s) * 1000

    pinset = PreparedPinset.cached(min(plan.pins, _MAX_PINS), CACHE)
    with ExitStack() as stack:
        ipfs = tuple(stack.enter_context(fake_ipfs(pinset, number)) for number in range(3))
        folder = stack.enter_context(scratch_folder())
        cluster = PythonDaemons(stack.enter_context(made_peers(folder, 3, ipfs=ipfs)))
        pinset.store(cluster.daemons, is_go=False)
        for daemon in cluster.daemons if series == _OFF else ():
            daemon.environment["CLUSTER_RAFTNODE_SCRUBINTERVAL"] = "0s"
        cluster.pins = pinset.pins
        cluster.start()
        for daemon, address in zip(cluster.daemons, ipfs, strict=True) if series == OURS else ():
            cluster.wait_until(daemon, lambda _, a=address: count_reads(a) >= _WARM_UP_PINS)
        wait_until_idle(cluster)
        steps = Steps(cluster, results, series)
        steps.run(_MEAN, write, with_writes=False)


def _measure(plan: Plan, results: Results) -> None:
    if sys.platform != "linux":
        raise LeftOut("measuring memory needs Linux")
    for series in plan.turns((OURS, _OFF) if plan.selected(OURS) else ()):
        _run_round(series, plan, results)


PART: Final = Part(
    "scrub", "Single writes during the first round of a scrub", _measure, beside=_OFF
)
