"""Measures one step of a job on a cluster, and what the step does to the cluster meanwhile."""

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from threading import Event, Thread
from typing import Final

from benchmarks.daemon_cluster import DaemonCluster
from benchmarks.http_calls import call, port_of
from benchmarks.http_load import random_cid
from benchmarks.report import number
from benchmarks.results import Metric, Results
from benchmarks.usage import disk_bytes, peak_bytes, reset_peak
from benchmarks.validity import InvalidRun, Stuck

SLOWEST_WRITE: Final = "slowest write, s"
FAILED_WRITES: Final = "failed writes"
ELECTIONS: Final = "elections"
MEMORY: Final = "peak memory, MB"
_WRITE_PAUSE_S: Final = 0.05
_IDLE_WINDOW_S: Final = 0.25
_IDLE_CORES: Final = 0.6
"""The concurrent writer alone keeps Python peers busy for about a third of a core."""


@dataclass(slots=True)
class Writes:
    """The pins that were sent during one step."""

    took_s: list[float] = field(default_factory=list)
    failed: int = 0

    def timed(self, write: Callable[[], bytes]) -> bytes:
        began = time.perf_counter()
        try:
            return write()
        except InvalidRun:
            self.failed += 1
            raise
        finally:
            self.took_s.append(time.perf_counter() - began)

    def send(self, port: int) -> None:
        """Pin a new CID. A failure is only counted."""
        with suppress(InvalidRun):
            self.timed(lambda: call(port, f"POST /pins/{random_cid().decode()}"))


class Steps:
    """Runs steps on one cluster, and records them as ``series``."""

    def __init__(
        self,
        cluster: DaemonCluster,
        results: Results,
        series: str,
        counters: Mapping[str, Callable[[], float]] | None = None,
    ) -> None:
        """The growth of each of the ``counters`` during a step becomes one of its details."""
        self.details: dict[Metric, dict[str, float]] = {}
        """The figures of each step, apart from its time."""
        self.writes = Writes()
        """Those of the current step."""
        self._earlier_writes = 0
        self._cluster = cluster
        self._results = results
        self._series = series
        self._counters = counters or {}

    @property
    def sent_pins(self) -> int:
        """The number of writes of all steps, without one that may be in flight."""
        return self._earlier_writes + len(self.writes.took_s)

    def run(
        self,
        metric: Metric,
        action: Callable[[], float | None],
        *,
        with_writes: bool = True,
        check: Callable[[], None] = lambda: None,
        may_stick: bool = False,
    ) -> float | None:
        """Record and print the figure that ``action`` returns, or else its time. None if it failed.

        The details include the work that the action leaves behind, until the peers are idle.
        ``check`` runs after that, and is not measured. With ``may_stick``, ``Stuck`` is no failure.
        """
        cluster, value, failure = self._cluster, None, ""
        self._earlier_writes, self.writes = self.sent_pins, Writes()
        details = self.details[metric] = {}
        try:
            with self._observed(details), self._writing() if with_writes else nullcontext():
                began = time.perf_counter()
                try:
                    value = action() or time.perf_counter() - began
                except InvalidRun as error:
                    if may_stick and isinstance(error, Stuck):
                        self._results.excused[metric, self._series] = "stuck"
                        self._results.values.setdefault(metric, {})
                        print(f"  {self._series}, {metric.name}: stuck ({error})", flush=True)
                        return None
                    failure = str(error)
                wait_until_idle(cluster)
            check()
        except InvalidRun as error:
            failure = failure or str(error)
        if self.writes.took_s:
            details |= {SLOWEST_WRITE: max(self.writes.took_s), FAILED_WRITES: self.writes.failed}
        for unit, figure in details.items():
            self._results.add(Metric(metric.name, unit, is_detail=True), self._series, figure)
        if failure or value is None:
            self._results.fail(metric, self._series, failure)
            outcome, value = f"FAILED: {failure}", None
        else:
            self._results.add(metric, self._series, value)
            outcome = f"{number(value)} {metric.unit}"
        shown = "; ".join(f"{unit}: {number(figure)}" for unit, figure in details.items())
        print(f"  {self._series}, {metric.name}: {outcome} ({shown})", flush=True)
        return value

    @contextmanager
    def _observed(self, details: dict[str, float]) -> Iterator[None]:
        cluster = self._cluster
        if had_started := bool(cluster.daemons):
            cluster.wait_for_leader()
        term, used_s = cluster.term(), cluster.processor_s()
        for daemon in cluster.daemons:
            reset_peak(daemon)
        counts = {unit: count() for unit, count in self._counters.items()}
        yield
        details |= {unit: count() - counts[unit] for unit, count in self._counters.items()}
        details[MEMORY] = max(map(peak_bytes, cluster.daemons), default=0) / 1e6
        details["disk, MB"] = max(map(disk_bytes, cluster.daemons), default=0) / 1e6
        details["processor, s"] = cluster.processor_s() - used_s
        if had_started:
            details[ELECTIONS] = cluster.term() - term

    @contextmanager
    def _writing(self) -> Iterator[None]:
        port, is_over = port_of(self._cluster.known_leader.url), Event()

        def write() -> None:
            while not is_over.is_set():
                self.writes.send(port)
                is_over.wait(_WRITE_PAUSE_S)

        writer = Thread(target=write)
        writer.start()
        try:
            yield
        finally:
            is_over.set()
            writer.join()


def wait_until_idle(cluster: DaemonCluster) -> None:
    """Wait until the daemons use little processor time, but at most ``cluster.patience_s``."""
    deadline = time.monotonic() + cluster.patience_s
    while time.monotonic() < deadline:
        before_s = cluster.processor_s()
        time.sleep(_IDLE_WINDOW_S)
        if cluster.processor_s() - before_s < _IDLE_CORES * _IDLE_WINDOW_S:
            return
