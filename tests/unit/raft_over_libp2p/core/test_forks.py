"""Rule 27: which requests of a leader prove that its log has forked."""

import pytest

from raft_over_libp2p.core.messages import ErrorResponse
from raft_over_libp2p.core.ready import SnapshotMeta
from raft_over_libp2p.types import Configuration, LogEntry, LogPosition
from tests.support.raft.logs import MemoryLog, configuration_entry, entry
from tests.unit.raft_over_libp2p.core.solo import Solo, append, heartbeat, snapshot


def follower() -> Solo:
    """Return a server whose entries 2 and 3 are committed, and whose entry 4 is not."""
    solo = Solo("a", "b", "c", log=[entry(2, 2), entry(3, 3), entry(4, 3)], term=5)
    assert solo.answered("b", append(5, (3, 3), commit=3)).success
    return solo


@pytest.mark.parametrize(
    "request_",
    [
        pytest.param(append(5, (2, 2), [entry(3, 5)]), id="entry"),
        pytest.param(append(5, (3, 5)), id="previous entry"),
        pytest.param(append(5, (1, 1), [entry(2, 3), entry(3, 3)]), id="earlier entry"),
        pytest.param(append(5, (9, 2)), id="later entry of an earlier term"),
        pytest.param(append(5, (2, 2), [LogEntry(3, 3, data=b"other")]), id="other command"),
        pytest.param(append(5, (3, 3), [LogEntry(4, 3, data=b"other")]), id="other open command"),
        pytest.param(snapshot(5, (3, 5)), id="snapshot"),
        pytest.param(snapshot(5, (9, 2)), id="later snapshot of an earlier term"),
    ],
)
def test_contradiction_proves_a_fork_and_changes_no_entry(request_) -> None:
    solo = follower()

    response = solo.answered("b", request_)

    assert ErrorResponse(error=solo.fork) == response
    assert (4, 3) == (solo.status.last_index, solo.status.last_log_term)


@pytest.mark.parametrize(
    "request_",
    [
        pytest.param(append(5, (1, 1), [entry(2, 2), entry(3, 3)]), id="repeated entries"),
        pytest.param(
            append(5, (0, 0), [configuration_entry(1, 1, "c", "b", "a")]), id="founders reordered"
        ),
        pytest.param(append(5, (3, 3), [entry(4, 5)]), id="uncommitted entry"),
        pytest.param(append(4, (2, 2), [entry(3, 4)]), id="deposed leader"),
        pytest.param(snapshot(5, (2, 2)), id="old snapshot"),
        pytest.param(snapshot(5, (9, 5)), id="later snapshot"),
    ],
)
def test_ordinary_request_proves_nothing(request_) -> None:
    solo = follower()

    solo.ask("b", request_)

    assert "" == solo.fork


@pytest.mark.parametrize(("peer", "is_proof"), [("c", True), ("stranger", False)])
def test_second_leader_of_a_term_proves_a_fork_only_as_a_member(peer: str, is_proof: bool) -> None:
    solo = follower()
    solo.wait(10)  # A server without a leader listens to strangers, too.

    assert not solo.answered(peer, append(5, (2, 2), [entry(3, 5)], leader=peer)).success
    assert is_proof == bool(solo.fork)


@pytest.mark.parametrize(("peer", "contradictions"), [("c", 1), ("stranger", 0)])
def test_second_leader_of_a_term_is_stored_once_as_a_contradiction_if_it_is_a_member(
    peer: str, contradictions: int
) -> None:
    solo = follower()
    solo.wait(10)

    for _ in range(2):
        solo.ask(peer, heartbeat(5, peer))

    assert (contradictions, "") == (solo.contradictions, solo.fork)


def restored() -> Solo:
    """Return a follower of ``b`` in term 6. It has only a snapshot at entry 10 of term 5."""
    members = Configuration.of_voters("a", "b", "c")
    meta = SnapshotMeta(index=10, term=5, configuration=members, configuration_index=1)
    solo = Solo(snapshot=meta, kept=MemoryLog([], first=11), term=6)
    assert solo.answered("b", heartbeat(6)).success
    return solo


def test_disputed_snapshot_is_stored_once_as_a_contradiction() -> None:
    solo = restored()

    for _ in range(2):
        assert not solo.answered("b", append(6, (10, 6))).success

    assert (1, "") == (solo.contradictions, solo.fork)


def test_second_leader_of_a_term_does_not_dispute_a_snapshot() -> None:
    solo = restored()

    solo.ask("c", append(6, (10, 6), leader="c"))

    assert solo.answered("b", append(6, (10, 5), [entry(11, 6)])).success


def test_server_with_a_disputed_snapshot_commits_no_entry_on_top_of_it() -> None:
    solo = restored()
    assert solo.answered("b", append(6, (10, 5), [entry(11, 6)])).success
    solo.ask("b", append(6, (10, 6)))

    solo.machine.learn_commit(LogPosition(6, 11))

    assert 10 == solo.status.commit_index


def test_server_with_a_disputed_snapshot_does_not_know_the_commit_index_of_its_leader() -> None:
    solo = restored()
    assert solo.installed("b", snapshot(6, (12, 6))).success

    solo.ask("b", append(6, (12, 4), commit=12))

    assert 0 == solo.machine.leader_commit_index
