"""What changes in the core when a snapshot is expensive to take, to send and to install."""

from dataclasses import replace

import pytest

from raft_over_libp2p import limits
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.core.events import SnapshotTaken
from raft_over_libp2p.core.membership_change import ChangeKind
from raft_over_libp2p.core.ready import Call
from raft_over_libp2p.types import LogEntry
from tests.support.raft.logs import entry
from tests.unit.raft_over_libp2p.core.leaders import (
    install,
    installed,
    keep_in_touch,
    leader,
    suffrages,
)
from tests.unit.raft_over_libp2p.core.solo import Solo, append, snapshot

EAGER = RaftConfig(trailing_logs=0, snapshot_threshold=1, snapshot_interval_s=5.0)
LARGE_BYTES = 2 * limits.SMALL_SNAPSHOT_BYTES
ENTRY_DATA = bytes(LARGE_BYTES // limits.SNAPSHOT_BYTES_PER_LOG_BYTE // 4)
"""Four such entries are the share of the log after which a snapshot of ``LARGE_BYTES`` is due."""


def large_entry(index: int) -> LogEntry:
    return entry(index, 2, ENTRY_DATA)


def finish(solo: Solo, size_bytes: int) -> None:
    meta, solo.taking = solo.taking, None
    assert meta is not None
    solo.machine.handle(SnapshotTaken(meta.index, size_bytes), solo.now)
    solo.turn()


def entries_until_due(solo: Solo) -> int:
    """Commit large entries until the follower ``solo`` begins a snapshot, and count them."""
    first = solo.status.last_index + 1
    for index in range(first, first + 100):
        prev = (index - 1, solo.status.last_log_term)
        solo.answered("b", append(2, prev, [large_entry(index)], commit=index))
        solo.wait(11)
        if solo.taking is not None:
            break
    return index + 1 - first


@pytest.mark.parametrize(
    ("size_bytes", "entries"),
    [(limits.SMALL_SNAPSHOT_BYTES, 1), (LARGE_BYTES, 4), (10 * LARGE_BYTES, 40)],
)
def test_the_log_between_two_snapshots_grows_with_their_size(size_bytes: int, entries: int) -> None:
    solo = Solo("a", "b", "c", config=EAGER)
    entries_until_due(solo)
    for _ in range(2):
        finish(solo, size_bytes)
        assert entries_until_due(solo) == entries


def test_the_size_of_a_leaders_snapshot_counts_too() -> None:
    solo = Solo("a", "b", "c", config=EAGER)
    solo.ask("b", replace(snapshot(2, (50, 2)), size_bytes=LARGE_BYTES))
    solo.store()
    solo.persist()
    assert entries_until_due(solo) == 4


def test_a_slow_snapshot_is_not_followed_by_another_one_at_once() -> None:
    solo = Solo("a", "b", "c", config=EAGER)
    entries_until_due(solo)
    finish(solo, LARGE_BYTES)
    entries_until_due(solo)
    last = solo.status.last_index
    solo.answered("b", append(2, (last, 2), [large_entry(last + 1)], commit=last + 1))
    solo.wait(60)
    finish(solo, LARGE_BYTES)
    assert entries_until_due(solo) == 3


def commit_and_snapshot(solo: Solo, size_bytes: int) -> int:
    """Commit three entries with b, take a snapshot, and return its index."""
    solo.machine.propose([b"x"] * 3, solo.now)
    solo.turn()
    solo.persist()
    solo.acknowledge_all("b")
    solo.turn()
    assert solo.machine.snapshot_now(solo.now)
    solo.turn()
    finish(solo, size_bytes)
    return solo.status.snapshot_index


@pytest.mark.parametrize("size_bytes", [100, LARGE_BYTES])
def test_a_slow_peer_keeps_the_entries_after_the_previous_large_snapshot(size_bytes: int) -> None:
    solo = Solo("a", "b", "c", config=EAGER)
    solo.lead_with_commit("b", "c")
    previous = commit_and_snapshot(solo, size_bytes)
    newest = commit_and_snapshot(solo, size_bytes)
    assert solo.status.first_index == 1 + (previous if size_bytes == LARGE_BYTES else newest)


def learner_that_installs() -> tuple[Solo, Call]:
    """Return a leader whose learner d has said nothing for a minute since it got a snapshot."""
    solo = leader()
    keep_in_touch(solo, 0.5, "b", "c")
    solo.change(ChangeKind.ADD_STAGING, "d")
    solo.persist()
    call = install(solo, "d", last_log=0)
    keep_in_touch(solo, 2 * solo.config.join_timeout_s, "b", "c")
    assert "d" in suffrages(solo)
    return solo, call


@pytest.mark.slow
def test_the_silence_of_a_learner_counts_from_the_end_of_its_snapshot() -> None:
    solo, call = learner_that_installs()
    solo.respond(call, installed(solo))
    keep_in_touch(solo, solo.config.join_timeout_s - 1, "b", "c")
    assert "d" in suffrages(solo)
    keep_in_touch(solo, 2, "b", "c")
    assert "d" not in suffrages(solo)


@pytest.mark.slow
def test_a_silent_learner_is_removed_when_its_snapshot_fails() -> None:
    solo, call = learner_that_installs()
    solo.fail(call)
    assert "d" not in suffrages(solo)
