"""The rate and the latencies of this peer's writes in the last minutes (``GET /raft/history``).

The samples come from this peer's own counters. They are kept in memory, so a restart clears them.
"""

from __future__ import annotations

import time
from collections import deque
from dataclasses import dataclass
from itertools import pairwise
from typing import TYPE_CHECKING, Final, TypedDict

import trio

from node import limits
from node.work.worker import Worker
from pinstate.pin import NANOSECONDS_PER_S
from pinstate.pin_json import time_text
from raft_over_libp2p.raft.metrics import BOUNDS_S, Durations, RaftMetrics

if TYPE_CHECKING:
    from node.consensus import Consensus


_LONGEST_INTERVAL_S: Final = 2 * limits.LATENCY_SAMPLE_S
"""A longer time between two readings is a gap: the process did not run."""


class RecentLatency:
    """Compares the counters with those of a minute ago."""

    def __init__(self) -> None:
        self._samples: deque[RaftMetrics] = deque(maxlen=limits.MAX_LATENCY_SAMPLES)

    def sample(self, metrics: RaftMetrics) -> None:
        """Keep ``metrics``. Call this every ``LATENCY_SAMPLE_S``."""
        self._samples.append(metrics)

    def commit_p99_s(self, now: RaftMetrics) -> float | None:
        """Return the percentile of commits on this leader; None without a recent commit."""
        return _p99_s(self._samples[0].commits if self._samples else None, now.commits)

    def fsync_p99_s(self, now: RaftMetrics) -> float | None:
        """Return the percentile of writes to this peer's log; None without a recent write."""
        return _p99_s(self._samples[0].writes if self._samples else None, now.writes)


def _p99_s(before: Durations | None, now: Durations) -> float | None:
    """Return the percentile, interpolated within its bucket as Prometheus does."""
    earlier = (0, *before.within, before.count) if before else (0,) * (len(BOUNDS_S) + 2)
    counts = [b - a for a, b in zip(earlier, (0, *now.within, now.count), strict=True)]
    if not counts[-1]:
        return None
    wanted = 0.99 * counts[-1]
    bounds = (0.0, *BOUNDS_S, max(now.longest_s, BOUNDS_S[-1]))
    for (low, high), (below, up_to) in zip(pairwise(bounds), pairwise(counts), strict=True):
        if up_to >= wanted:
            return round(low + (high - low) * (wanted - below) / (up_to - below), 6)
    return None


class Measurements(TypedDict):
    """The values of one sample. A value that this peer did not measure is null.

    - ``commits_per_s``: operations that this peer applied since the previous sample. It is null unless
      the peer knew a leader at both times, so that the replay of the log at a start does not count.
    - ``commit_p99_s`` and ``fsync_p99_s``: 99th percentiles of the minute before the sample. Only a
      leader measures commits.
    """

    commits_per_s: float | None
    commit_p99_s: float | None
    fsync_p99_s: float | None


class SampleView(Measurements):
    """``time`` is from the peer's wall clock. ``age_s`` does not depend on any wall clock."""

    time: str
    age_s: float


class HistoryBody(TypedDict):
    """The response: one sample every ``interval_s`` of the last ``window_s``, the oldest first."""

    window_s: float
    interval_s: float
    samples: list[SampleView]


@dataclass(frozen=True, slots=True)
class _Reading:
    clock_s: float
    """The time of trio's clock."""
    wall_ns: int
    applied: int | None
    """Operations since the start; None while this peer knows no leader."""


class WriteHistory:
    """Samples the counters of this peer's Raft server, and keeps the samples of ``HISTORY_S``."""

    def __init__(self, consensus: Consensus) -> None:
        self._consensus = consensus
        self.latency = RecentLatency()
        self._samples: deque[tuple[_Reading, Measurements]] = deque(
            maxlen=round(limits.HISTORY_S / limits.LATENCY_SAMPLE_S) + 1
        )
        self.tasks = (Worker("write-history", self._sample, interval_s=limits.LATENCY_SAMPLE_S),)

    def body(self) -> HistoryBody:
        """Return the samples that are at most ``HISTORY_S`` old."""
        now_s = trio.current_time()
        samples = [
            SampleView(
                time=time_text(reading.wall_ns), age_s=round(now_s - reading.clock_s, 3), **values
            )
            for reading, values in self._samples
            if now_s - reading.clock_s <= limits.HISTORY_S
        ]
        return HistoryBody(
            window_s=limits.HISTORY_S,
            interval_s=limits.LATENCY_SAMPLE_S,
            samples=samples if self._are_ages_known() else [],
        )

    def _are_ages_known(self) -> bool:
        """Return whether both clocks agree on the age of the latest sample.

        trio's clock stops while the machine is suspended. That cannot be told from a step of the wall
        clock, so both make the ages unknown.
        """
        if not self._samples:
            return True
        latest, _ = self._samples[-1]
        wall_age_s = (time.time_ns() - latest.wall_ns) / NANOSECONDS_PER_S
        return abs(wall_age_s - (trio.current_time() - latest.clock_s)) < limits.LATENCY_SAMPLE_S

    async def _sample(self) -> None:
        if not self._are_ages_known():
            self._samples.clear()
        metrics = self._consensus.metrics()
        applied = metrics.entries_applied if self._consensus.raft.leader() else None
        now = _Reading(trio.current_time(), time.time_ns(), applied)
        before = self._samples[-1][0] if self._samples else None
        rate = None
        if before is None or now.clock_s - before.clock_s > _LONGEST_INTERVAL_S:
            self.latency = RecentLatency()  # Writes before a gap are not of the last minute.
            self.latency.sample(metrics)
        elif now.applied is not None and before.applied is not None:
            rate = round((now.applied - before.applied) / (now.clock_s - before.clock_s), 3)
        values = Measurements(
            commits_per_s=rate,
            commit_p99_s=self.latency.commit_p99_s(metrics),
            fsync_p99_s=self.latency.fsync_p99_s(metrics),
        )
        self.latency.sample(metrics)
        self._samples.append((now, values))
