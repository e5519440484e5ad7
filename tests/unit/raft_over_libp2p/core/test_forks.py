"""Rule 27: which requests of a leader prove that its log has forked."""

from __future__ import annotations

import pytest

from raft_over_libp2p.core.messages import ErrorResponse
from raft_over_libp2p.types import LogEntry
from tests.support.raft.logs import entry
from tests.unit.raft_over_libp2p.core.solo import Solo, append, snapshot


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
