"""The holders that a stored pin gets. Each letter is a member, and x was removed."""

from collections.abc import Iterable
from itertools import permutations, product

import pytest

from node.content.placement.allocation import NotEnoughPeers, Rank
from node.content.placement.metric_store import Metric
from node.content.placement.planner import Candidates, Goal, plan
from pinstate.pin import Pin
from tests.support.node.cluster_fakes import OWN

GROUPS = {"a": "east", "b": "east", "c": "west", "d": "west"}
"""In the order of their free space."""
FILL, MINIMUM, SPREAD = Goal(), Goal(fills=False), Goal(spreads=True)


def members(letters: Iterable[str]) -> tuple[bytes, ...]:
    return tuple(letter.encode() for letter in letters)


def planned(
    allocated: str,
    copies: str,
    goal: Goal = FILL,
    *,
    factors: tuple[int, int] = (2, 2),
    able: str = "abcd",
    unhealable: str = "",
    rank: Rank | None = None,
) -> str:
    def metric(value: str, **fields: object) -> Metric:
        return Metric(name="", peer=OWN, value=value, expires=0, **fields)

    metrics = {
        "tag:group": {p.encode(): metric(g, is_partitionable=True) for p, g in GROUPS.items()},
        "freespace": {p.encode(): metric(p, weight=200 - ord(p)) for p in able},
    }
    pin = Pin(
        cid=b"cid",
        allocations=members(allocated),
        replication_factor_min=factors[0],
        replication_factor_max=factors[1],
    )
    candidates = Candidates(members(GROUPS), metrics, rank, {"tag:group": metrics["tag:group"]})
    found = plan(pin, frozenset(members(copies)), candidates, goal, members(unhealable))
    return b"".join(found.new.allocations).decode()


@pytest.mark.parametrize("goal", [FILL, MINIMUM])
def test_full_holder_with_a_copy_counts_and_a_dead_one_is_replaced(goal: Goal) -> None:
    assert "acb" == planned("ab", "a", goal, able="c")


def test_excluded_and_removed_holders_are_replaced() -> None:
    assert "cab" == planned("xb", "b", Goal(fills=False, excluded=frozenset([b"b"])))


@pytest.mark.parametrize(("goal", "expected"), [(MINIMUM, "ab"), (FILL, "acb")])
def test_minimum_adds_no_holder_while_enough_are_left(goal: Goal, expected: str) -> None:
    assert expected == planned("ab", "a", goal, factors=(1, 2), able="acd")


def test_minimum_keeps_a_removed_holder_until_it_can_be_replaced() -> None:
    assert "ax" == planned("ax", "a", MINIMUM, able="a")


def test_new_holder_is_from_the_group_without_a_copy() -> None:
    assert "adc" == planned("ac", "ac", Goal(excluded=frozenset([b"c"])))


def test_spared_holder_keeps_its_place_while_it_is_down() -> None:
    assert "ab" == planned("ab", "a", Goal(spared=frozenset([b"b"])), able="acd")


@pytest.mark.parametrize(
    ("allocated", "copies", "goal", "able", "expected"),
    [
        ("ab", "ab", SPREAD, "abcd", "acb"),
        ("ab", "ab", SPREAD, "cd", "acb"),
        ("ab", "ab", FILL, "abcd", "ab"),
        ("ab", "ab", SPREAD, "ab", "ab"),
        ("ab", "a", SPREAD, "abcd", "ab"),
        ("bd", "bd", SPREAD, "abcd", "bd"),
    ],
)
def test_stored_copies_of_one_group_are_spread_if_another_has_room(
    allocated: str, copies: str, goal: Goal, able: str, expected: str
) -> None:
    assert expected == planned(allocated, copies, goal, able=able)


def test_spreading_obeys_an_allocator_that_prefers_one_group() -> None:
    assert "ab" == planned("ab", "ab", SPREAD, rank=lambda _pin, _holders, others: sorted(others))


def test_spreading_asks_no_allocator_if_no_group_is_less_crowded() -> None:
    def rank(*_: object) -> list[bytes]:
        pytest.fail("a failure of this allocator would make a healthy pin stuck")

    assert "ab" == planned("ab", "ab", SPREAD, able="ab", rank=rank)


def test_failing_allocator_adds_no_holder() -> None:
    def rank(*_: object) -> list[bytes]:
        raise NotEnoughPeers("the allocator failed")

    assert "a" == planned("a", "a", rank=rank)
    assert "ax" == planned("ax", "a", factors=(1, 2), rank=rank)  # The next attempt finds it by x.


@pytest.mark.parametrize(
    ("allocated", "unhealable", "expected"),
    [("ac", "c", "adc"), ("adc", "cd", "abdc"), ("abdc", "bcd", "abdc")],
)
def test_unhealable_copy_is_replaced_by_each_member_at_most_once(
    allocated: str, unhealable: str, expected: str
) -> None:
    assert expected == planned(allocated, "a", unhealable=unhealable)


@pytest.mark.parametrize("goal", [FILL, MINIMUM, SPREAD])
def test_plan_drops_no_member_and_planning_again_changes_nothing(goal: Goal) -> None:
    pins = ["".join(each) for size in (1, 3) for each in permutations("abcx", size)]
    for allocated, stored, able in product(pins, ("", "a", "abc"), ("a", "bd", "abcd")):
        copies = "".join(peer for peer in stored if peer in allocated)
        new = planned(allocated, copies, goal, able=able)

        assert set(new) >= set(allocated) - {"x"}
        assert new == planned(new, copies, goal, able=able), (allocated, copies, able)


@pytest.mark.parametrize(
    ("allocated", "copies", "most", "expected"),
    [
        ("ab", "ab", 2, "adb"),
        ("ab", "b", 2, "bda"),
        ("ab", "ab", 3, "abd"),
        ("abc", "abc", 2, "adbc"),
        ("ac", "ac", 2, "ac"),
        ("abc", "abc", 3, "abc"),
        ("a", "a", 1, "a"),
    ],
)
def test_returning_member_gets_a_place_only_if_that_spreads_the_pin(
    allocated: str, copies: str, most: int, expected: str
) -> None:
    assert expected == planned(allocated, copies, Goal(returning=b"d"), factors=(1, most), able="")


def test_allocator_can_refuse_a_returning_member() -> None:
    assert "ab" == planned("ab", "ab", Goal(returning=b"d"), rank=lambda *_: [])


def test_surplus_goes_from_the_crowded_group_wherever_it_is_listed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setitem(GROUPS, "d", "north")

    assert "acdb" == planned("abc", "abc", Goal(returning=b"d"), factors=(3, 3))
