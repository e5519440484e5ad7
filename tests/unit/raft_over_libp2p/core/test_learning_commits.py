"""A follower learns of a commit from the leader's response to a forwarded operation."""

from raft_over_libp2p.types import LogPosition
from tests.support.raft.logs import entry
from tests.unit.raft_over_libp2p.core.solo import Solo, append, heartbeat


def learn(solo: Solo, *, term: int, index: int) -> int:
    """Report a commit, and return the commit index afterwards."""
    solo.machine.learn_commit(LogPosition(term, index))
    return solo.status.commit_index


def test_reported_commit_does_not_commit_a_stale_entry_with_the_same_index() -> None:
    solo = Solo("a", "b", "c", log=[entry(2, 2), entry(3, 2)])
    assert solo.answered("b", heartbeat(3)).success

    assert 0 == learn(solo, term=3, index=3)

    assert solo.answered("b", append(3, (1, 1), [entry(2, 3), entry(3, 3), entry(4, 3)])).success
    assert 3 == learn(solo, term=3, index=3)


def test_late_report_of_a_commit_does_not_lower_the_commit_index() -> None:
    solo = Solo("a", "b", "c", log=[entry(2, 2), entry(3, 2)])
    assert solo.answered("b", append(2, (3, 2), commit=3)).success

    assert 3 == learn(solo, term=2, index=2)
