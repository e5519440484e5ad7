"""A server that knows the leader of a term helps to elect no second one."""

import pytest

from tests.unit.raft_over_libp2p.core.solo import Solo, heartbeat, vote_request


@pytest.mark.parametrize(("term", "is_granted"), [(2, False), (3, True)])
def test_follower_that_has_not_voted_refuses_a_rival_in_the_term_of_its_leader(
    term: int, is_granted: bool
) -> None:
    solo = Solo("a", "b", "c")
    assert solo.answered("b", heartbeat(2)).success
    solo.wait(10)  # While the leader is in contact, each candidate is ignored.

    response = solo.answered("c", vote_request(term, (1, 1), "c"))

    assert is_granted == response.granted
