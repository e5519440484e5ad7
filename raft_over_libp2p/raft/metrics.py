"""Counters and durations since the start of a server, like hashicorp/raft's go-metrics.

The cost is per write, not per entry. At most ``_MAX_WAITING`` writes are timed at once; further
ones are counted only.
"""

from bisect import bisect_left
from collections import deque
from dataclasses import dataclass, replace
from itertools import accumulate
from typing import Final

from raft_over_libp2p.core.ready import (
    Alarm,
    HeartbeatFailed,
    LeaderChanged,
    Role,
    RoleChanged,
    Write,
)
from raft_over_libp2p.raft.observers import Observed
from raft_over_libp2p.types import Index, WriteID

BOUNDS_S: Final = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5)
"""The upper bounds of the buckets in ``Durations.within``."""
_MAX_WAITING: Final = 1024
"""Limit for timed writes. The core rarely has this many outstanding."""


@dataclass(frozen=True, slots=True)
class Durations:
    """Number and durations of an activity."""

    count: int
    total_s: float
    longest_s: float
    within: tuple[int, ...]
    """For each bound in ``BOUNDS_S``, the number of durations up to it."""


_NO_DURATIONS: Final = Durations(0, 0.0, 0.0, (0,) * len(BOUNDS_S))


@dataclass(slots=True, kw_only=True)
class RaftMetrics:
    """Totals since the server started. The names in brackets are those of hashicorp/raft."""

    turns: Durations = _NO_DURATIONS
    """Turns of the driver. The increase of ``total_s`` per second is the driver's utilisation
    [``raft.thread.main.saturation``]."""
    writes: Durations = _NO_DURATIONS
    """From the submission of a write until it is durable [``raft.leader.dispatchLog``,
    ``raft.rpc.appendEntries.storeLogs``]."""
    entries_written: int = 0
    bytes_written: int = 0
    commits: Durations = _NO_DURATIONS
    """On a leader, from the submission of a write until its last entry is committed
    [``raft.commitTime``]."""
    applies: Durations = _NO_DURATIONS
    """Calls of the state machine's ``apply`` [``raft.fsm.apply``]."""
    entries_applied: int = 0
    snapshots_begun: int = 0
    """[``raft.snapshot.takeSnapshot``]"""
    snapshots_adopted: int = 0
    """[``raft.rpc.installSnapshot``]"""
    campaigns: int = 0
    """How often this server became candidate [``raft.state.candidate``]."""
    reigns: int = 0
    """How often this server became leader [``raft.state.leader``]."""
    leader_changes: int = 0
    heartbeats_failed: int = 0
    """How often a peer stopped responding to this leader [``raft.replication.heartbeat``]."""
    alarms: int = 0


class _Histogram:
    def __init__(self) -> None:
        self._counts = [0] * (len(BOUNDS_S) + 1)
        self._total_s = 0.0
        self._longest_s = 0.0

    def add(self, seconds: float) -> None:
        self._counts[bisect_left(BOUNDS_S, seconds)] += 1
        self._total_s += seconds
        self._longest_s = max(self._longest_s, seconds)

    def durations(self) -> Durations:
        *within, count = accumulate(self._counts)
        return Durations(count, self._total_s, self._longest_s, tuple(within))


class Metrics:
    """Collects the metrics. The driver calls its methods, with the time of trio's clock."""

    def __init__(self) -> None:
        self.totals = RaftMetrics()
        """The counters. :meth:`snapshot` adds the durations."""
        self._turns = _Histogram()
        self._writes = _Histogram()
        self._commits = _Histogram()
        self._applies = _Histogram()
        self._is_leading = False
        self._being_written: deque[tuple[WriteID, float]] = deque()
        self._uncommitted: deque[tuple[Index, float]] = deque()

    def turned(self, begun: float, now: float) -> None:
        self._turns.add(now - begun)

    def written(self, write: Write, size_bytes: int, now: float) -> None:
        """Record that ``write``, with entries of ``size_bytes``, was submitted to the log writer."""
        self.totals.entries_written += len(write.append)
        self.totals.bytes_written += size_bytes
        if len(self._being_written) < _MAX_WAITING:
            self._being_written.append((write.id, now))
        if self._is_leading and write.append and len(self._uncommitted) < _MAX_WAITING:
            self._uncommitted.append((write.append[-1].index, now))

    def persisted(self, write: WriteID, now: float) -> None:
        """Record that all writes up to ``write`` are durable."""
        while self._being_written and self._being_written[0][0] <= write:
            self._writes.add(now - self._being_written.popleft()[1])

    def write_failed(self) -> None:
        """Stop timing the submitted writes, because they were not written."""
        self._being_written.clear()

    def applied(self, count: int, last_index: Index, begun: float, now: float) -> None:
        """Record that ``count`` operations, in entries up to ``last_index``, were applied."""
        while self._uncommitted and self._uncommitted[0][0] <= last_index:
            self._commits.add(begun - self._uncommitted.popleft()[1])
        if count:
            self.totals.entries_applied += count
            self._applies.add(now - begun)

    def observed(self, observation: Observed) -> None:
        if isinstance(observation, RoleChanged):
            self._is_leading = observation.role is Role.LEADER
            self.totals.reigns += self._is_leading
            self.totals.campaigns += observation.role is Role.CANDIDATE
            self._uncommitted.clear()
        elif isinstance(observation, LeaderChanged):
            self.totals.leader_changes += observation.leader is not None
        elif isinstance(observation, HeartbeatFailed):
            self.totals.heartbeats_failed += 1
        elif isinstance(observation, Alarm):
            self.totals.alarms += 1

    def snapshot(self) -> RaftMetrics:
        return replace(
            self.totals,
            turns=self._turns.durations(),
            writes=self._writes.durations(),
            commits=self._commits.durations(),
            applies=self._applies.durations(),
        )
