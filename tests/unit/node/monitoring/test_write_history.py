"""The samples of ``GET /raft/history``, with a mock clock."""

import time

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from node.monitoring.write_history import WriteHistory
from node.work.task import run_all
from raft_over_libp2p.raft.metrics import BOUNDS_S, Durations, RaftMetrics


class Peer:
    """The counters of a peer, its history and its clocks."""

    def __init__(self, clock: MockClock) -> None:
        self.clock = clock
        self.raft = self
        self.has_leader = True
        self.applied = 0
        self.wall_offset_s = 0
        self.history = WriteHistory(self)

    def leader(self) -> str | None:
        return "a peer" if self.has_leader else None

    def metrics(self) -> RaftMetrics:
        """Each operation is one write of at most 1 ms."""
        writes = Durations(self.applied, 0.0, 0.0, (self.applied,) * len(BOUNDS_S))
        return RaftMetrics(entries_applied=self.applied, writes=writes)

    def time_ns(self) -> int:
        return round((1_800_000_000 + self.wall_offset_s + self.clock.current_time()) * 10**9)

    async def work(self, *operations: int, each_s: float = 5) -> None:
        """Apply each number of operations in one interval."""
        for count in operations:
            self.applied += count
            self.clock.jump(each_s)
            await wait_all_tasks_blocked()

    def shown(self, field: str) -> list[object]:
        return [sample[field] for sample in self.history.body()["samples"]]


@pytest.fixture
async def peer(
    mock_clock: MockClock, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> Peer:
    peer = Peer(mock_clock)
    monkeypatch.setattr(time, "time_ns", peer.time_ns)
    nursery.start_soon(run_all, peer.history.tasks)
    await wait_all_tasks_blocked()
    return peer


async def test_history_has_the_rate_and_latency_of_each_interval(peer: Peer, mock_clock) -> None:
    await peer.work(50, 0)
    peer.clock.jump(1)

    assert peer.shown("age_s") == [11, 6, 1]
    assert peer.shown("commits_per_s") == [None, 10, 0]
    assert peer.shown("fsync_p99_s") == [None, 0.00099, 0.00099]
    assert peer.shown("commit_p99_s") == [None] * 3
    assert peer.shown("time")[0] == "2027-01-15T08:00:00Z"


async def test_history_keeps_only_the_last_five_minutes(peer: Peer, mock_clock) -> None:
    await peer.work(*[5] * 100)

    assert peer.shown("age_s") == list(range(300, -1, -5))
    assert len(peer.history._samples) == 61


async def test_history_has_no_latency_a_minute_after_the_last_write(peer: Peer, mock_clock) -> None:
    await peer.work(5, *[0] * 12)

    assert peer.shown("fsync_p99_s")[-2:] == [0.00099, None]


async def test_history_has_no_rate_for_an_interval_without_a_leader(peer: Peer, mock_clock) -> None:
    peer.has_leader = False
    await peer.work(0)
    peer.has_leader = True
    await peer.work(8000, 5)

    assert peer.shown("commits_per_s") == [None, None, None, 1]


async def test_history_has_no_values_for_the_time_in_which_the_process_stood(
    peer: Peer, mock_clock
) -> None:
    await peer.work(5)
    await peer.work(900, each_s=290)
    await peer.work(0, 10)

    assert peer.shown("age_s") == [300, 10, 5, 0]
    assert peer.shown("commits_per_s") == [1, None, 0, 2]
    assert peer.shown("fsync_p99_s") == [0.00099, None, None, 0.00099]


async def test_history_starts_again_after_the_machine_was_suspended(peer: Peer, mock_clock) -> None:
    await peer.work(5, 5)
    peer.wall_offset_s = 3600

    assert peer.shown("age_s") == []

    await peer.work(5, 5)

    assert peer.shown("commits_per_s") == [None, 1]
