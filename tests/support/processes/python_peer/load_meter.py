"""Computes the throughput and latencies of a closed loop, like the Go peer's ``bench.go``."""

from time import perf_counter
from typing import TypedDict


class Figures(TypedDict):
    commits: int
    """All commits, including those before and after the measured time."""
    commits_per_s: float
    p50_us: float
    p99_us: float
    max_us: float
    """Includes the commits after the measured time, so that a stall at its end is not missed."""


class LoadMeter:
    """Measures the time from ``start`` to ``end``. Clients begin no operation after ``end``.

    Throughput and percentiles cover the operations that finish in this time. Later ones are not
    typical: without new proposals, a Go leader needs seconds for its backlog.
    """

    def __init__(self, warm_up_s: float, seconds: float) -> None:
        self.start = perf_counter() + warm_up_s
        self.end = self.start + seconds
        self._early = 0
        self._late_s: list[float] = []
        self._latencies_s: list[float] = []

    def record(self, began: float, finished: float) -> None:
        """Record a successful operation. The times are those of ``time.perf_counter``."""
        if finished < self.start:
            self._early += 1
        elif finished > self.end:
            self._late_s.append(finished - began)
        else:
            self._latencies_s.append(finished - began)

    def figures(self) -> Figures:
        took = sorted(self._latencies_s or self._late_s)
        return Figures(
            commits=self._early + len(self._latencies_s) + len(self._late_s),
            commits_per_s=len(self._latencies_s) / (self.end - self.start),
            p50_us=took[len(took) // 2] * 1e6,
            p99_us=took[len(took) * 99 // 100] * 1e6,
            max_us=max(took + self._late_s) * 1e6,
        )
