"""When ``status`` suggests a rebalance."""

import pytest

from node.content.counts.copy_counts import CopyCounts
from node.monitoring.balance_advice import balance_notes

ADVICE = ["old is fuller than new; `raft-node pin rebalance` evens that out"]


def notes(*, old: dict | None = None, new: dict | None = None, **counts: object) -> list[str]:
    usual = {"limit_bytes": 1000, "free_bytes": 1000, "unsized_pins": 0, "largest_pin_bytes": 10}
    members = [
        usual | {"id": "o", "name": "old", "pinned_bytes": 900} | (old or {}),
        usual | {"id": "n", "name": "new", "pinned_bytes": 0} | (new or {}),
    ]
    return list(balance_notes(members, CopyCounts(**{"movable": {"o": (1,), "n": ()}} | counts)))


def test_empty_member_beside_a_full_one_gets_the_advice_also_with_dead_pins() -> None:
    assert ADVICE == notes() == notes(old={"unsized_pins": 5}, none=5)


@pytest.mark.parametrize(
    "case",
    [
        {"new": {"pinned_bytes": 700}},
        {"new": {"pinned_bytes": 90, "limit_bytes": 100}},
        {"new": {"is_draining": True}},
        {"new": {"free_bytes": 0}},
        {"new": {"pinned_bytes": None}},
        {"new": {"unsized_pins": 80}},
        {"old": {"largest_pin_bytes": 900}},
        {"old": {"ipfs_id": "one"}, "new": {"ipfs_id": "one"}},
        {"movable": {"o": (), "n": (0,)}},
        {"old": {"used_bytes": 300}, "new": {"pinned_bytes": 300}},
        {"old": {"used_bytes": 101, "largest_pin_bytes": 100}},
        {"age_s": 1000.0},
    ],
    ids=str,
)
def test_no_advice_unless_a_move_would_help(case: dict) -> None:
    assert [] == notes(**case)
