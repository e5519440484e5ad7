import pytest
from hypothesis import given
from hypothesis import strategies as st

from raft_over_libp2p.core.quorum import majority, reached_by_majority


@pytest.mark.parametrize(
    ("voters", "needed"), [(0, 1), (1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (6, 4), (7, 4)]
)
def test_majority_is_more_than_half_of_the_voters(voters: int, needed: int) -> None:
    assert majority(voters) == needed


@pytest.mark.slow
@given(st.lists(st.integers(0, 9), min_size=1, max_size=9))
def test_value_is_the_largest_that_more_than_half_of_the_voters_reached(values: list[int]) -> None:
    naive = max(v for v in values if 2 * sum(w >= v for w in values) > len(values))
    assert reached_by_majority(values, 0) == naive


def test_no_voters_reach_the_lowest_value() -> None:
    assert reached_by_majority([], -1) == -1
