"""The slowest second of single writes during a comparison, a scrub and a count of the copies."""

import json
import math
import re
import sys
from bisect import bisect
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import cycle, takewhile
from threading import Event
from time import perf_counter, sleep
from typing import Final

from benchmarks.daemon_cluster import PythonDaemons
from benchmarks.fake_ipfs import count_reads, fake_ipfs
from benchmarks.generated_dag import GeneratedDag
from benchmarks.http_calls import call, port_of
from benchmarks.http_load import random_cid, send_each
from benchmarks.plan import CACHE, LeftOut, Part, Plan, scratch_folder
from benchmarks.prepared_pinset import PreparedPinset
from benchmarks.results import OURS, Metric, Results
from benchmarks.steps import wait_until_idle
from pinstate.cid import cid_text
from tests.support.processes.daemons import Daemon, made_peers

_USUAL: Final = "Undisturbed mean"
_HELD_PINS: Final = 20_000
"""With these, the first round of a scrub outlasts the writes."""
_QUEUED_PINS: Final = 5000
"""The pause between two counts grows with this number, and the writes must outlast that pause."""
_WARM_UP_PINS: Final = 256
"""A scrub begins with small batches."""
_LOADS: Final = 2
"""The writes last for at least so many multiples of ``Plan.seconds``."""
_MIN_WRITES_S: Final = 2.0
_POLL_S: Final = 1.0
_SCRUB_BATCH_S: Final = 2.0
_NEW_BLOCKS: Final = 50_000
"""The stand-ins have the blocks of the new pins, because a scrub also reads these."""
_SCRUB_AGE: Final = re.compile(rb'task_last_success_age_seconds\{task="scrub"\} (\S+)')
_SCRUB_INTERVAL: Final = "CLUSTER_RAFTNODE_SCRUBINTERVAL"


def lowest_rate(times: Sequence[float]) -> int:
    """Return the fewest of the sorted ``times`` in any second between the first and the last."""
    starts = times[: bisect(times, times[-1] - 1)]
    return min(bisect(times, start + 1) - number for number, start in enumerate(starts, 1))


class _Writer:
    """Sends pins to a follower, one after another. That follower also counts the copies."""

    def __init__(
        self, cluster: PythonDaemons, new: GeneratedDag, plan: Plan, results: Results
    ) -> None:
        self._requests = (f"POST /pins/{cid_text(cid)}".encode() for cid in cycle(new.leaves))
        self._cluster = cluster
        self._results = results
        self._least_s = max(_MIN_WRITES_S, _LOADS * plan.seconds)
        times = self._write_during(lambda: None)
        self._usual = (len(times) - 1) / (times[-1] - times[0])

    def measure(self, title: str, work: Callable[[], float | None]) -> None:
        """Count the writes of each second while ``work`` runs, and record the lowest rate.

        ``work`` may return the time at which it really began. Earlier seconds are then ignored.
        """
        metric, times = Metric(f"slowest second {title}", "pins/s"), self._write_during(work)
        self._results.add(metric, _USUAL, self._usual)
        self._results.add(metric, OURS, lowest := lowest_rate(times))
        took_s = times[-1] - times[0]
        print(f"  {metric.name}: {lowest} of {self._usual:.0f} pins/s ({took_s:.0f} s)", flush=True)

    def _write_during(self, work: Callable[[], float | None]) -> list[float]:
        """Return the time of the start, and those of the answers."""
        self._cluster.wait_for_leader()
        wait_until_idle(self._cluster)
        port, is_over, began = port_of(self._cluster.follower().url), Event(), perf_counter()
        with ThreadPoolExecutor(1) as thread:
            requests = takewhile(lambda _: not is_over.is_set(), self._requests)
            writes = thread.submit(list, send_each(port, 1, requests))
            try:
                began = max(began, work() or began)
                sleep(max(0, began + self._least_s - perf_counter()))
            finally:
                is_over.set()
            return [began, *(answered for _, answered in writes.result() if answered > began)]


@contextmanager
def _cluster(
    pinset: PreparedPinset | None, *dags: GeneratedDag
) -> Iterator[tuple[PythonDaemons, Sequence[str]]]:
    """Yield peers without a scrub, and their stand-ins. Without ``pinset``, these finish no pin."""
    with ExitStack() as stack:
        ipfs = tuple(stack.enter_context(fake_ipfs(pinset, n, dags, daemons=3)) for n in range(3))
        folder = stack.enter_context(scratch_folder())
        cluster = PythonDaemons(stack.enter_context(made_peers(folder, 3, ipfs=ipfs)))
        if pinset:
            pinset.store(cluster.daemons, is_go=False)
            cluster.pins = pinset.pins
        for daemon in cluster.daemons:
            daemon.environment[_SCRUB_INTERVAL] = "0s"
        cluster.start()
        _wait_for_count(cluster)
        yield cluster, ipfs


def _wait_for_count(cluster: PythonDaemons) -> float:
    """Wait until a count has begun and ended. Return the time at which it began."""
    began, starts = perf_counter(), list[float]()

    def has_counted(daemon: Daemon) -> bool:
        asked_at = perf_counter()
        copies = json.loads(call(port_of(daemon.url), "GET /raft/overview"))["copies"]
        if copies and copies["age_s"] is not None and copies["age_s"] < asked_at - began:
            starts.append(asked_at - copies["age_s"])
        return bool(starts)

    cluster.wait_until(cluster.wait_for_leader(), has_counted, _POLL_S)
    return starts[0]


def _scrubbed_at(daemon: Daemon) -> float:
    """Return the earliest time at which the latest batch of the scrub can have ended."""
    asked_at = perf_counter()
    found = _SCRUB_AGE.search(call(port_of(daemon.url), "GET /metrics"))
    return asked_at - float(found[1]) if found else -math.inf


def _measure_held(new: GeneratedDag, plan: Plan, results: Results) -> None:
    def compare() -> None:
        # Each member does the same every ``pin_recover_interval``.
        call(port_of(cluster.known_leader.url), "POST /pins/recover", limit_s=cluster.patience_s)

    def wait_for_scrubs(pins: int = 1) -> None:
        targets, began = [count_reads(address) + pins for address in ipfs], perf_counter()
        cluster.wait_until(
            cluster.known_leader,
            lambda _: all(count_reads(a) >= reads for a, reads in zip(ipfs, targets, strict=True)),
            _POLL_S,
        )
        # A peer also reads blocks to learn the sizes of its copies, so reads alone prove no scrub.
        for daemon in cluster.daemons:
            cluster.wait_until(daemon, lambda each: _scrubbed_at(each) > began, _POLL_S)
        sleep(_SCRUB_BATCH_S)

    with _cluster(PreparedPinset.cached(plan.size(_HELD_PINS), CACHE), new) as (cluster, ipfs):
        writer = _Writer(cluster, new, plan, results)
        if plan.has_step("comparison"):
            writer.measure("of a comparison", compare)
        if plan.has_step("scrub"):
            for daemon in list(cluster.daemons):
                cluster.remove(daemon)
                del daemon.environment[_SCRUB_INTERVAL]
                cluster.add(daemon)
            cluster.wait_until_ready()
            wait_for_scrubs(_WARM_UP_PINS)
            writer.measure("of a scrub", wait_for_scrubs)


def _measure_queued(new: GeneratedDag, plan: Plan, results: Results) -> None:
    with _cluster(None) as (cluster, _):
        writer = _Writer(cluster, new, plan, results)
        pins = (b"POST /pins/%b" % random_cid() for _ in range(plan.size(_QUEUED_PINS)))
        list(send_each(port_of(cluster.known_leader.url), 64, pins))
        writer.measure("of a count", lambda: _wait_for_count(cluster))


def _measure(plan: Plan, results: Results) -> None:
    if sys.platform != "linux":
        raise LeftOut("measuring the daemons needs Linux")
    new = GeneratedDag(_NEW_BLOCKS, leaf_bytes=100)
    for _ in plan.turns(plan.selected(OURS)):
        if plan.has_step("comparison") or plan.has_step("scrub"):
            _measure_held(new, plan, results)
        if plan.has_step("count"):
            _measure_queued(new, plan, results)


PART: Final = Part(
    "background",
    "Single writes during background work, with {plan.content_percent} % of the pins",
    _measure,
    beside=_USUAL,
    steps=("comparison", "scrub", "count"),
)
