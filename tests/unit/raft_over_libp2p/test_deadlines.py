"""A deadline that has passed gives no negative timeout."""

import re

import trio

from raft_over_libp2p.deadlines import time_left_s
from tests.support.paths import PROJECT


async def test_time_left_ends_at_zero(autojump_clock) -> None:
    now = trio.current_time()

    assert [2, 0, 0] == [time_left_s(now + 2), time_left_s(now), time_left_s(now - 2)]


def test_no_module_subtracts_the_time_from_a_deadline_by_itself() -> None:
    paths = [p for name in ("node", "raft_over_libp2p") for p in (PROJECT / name).rglob("*.py")]

    assert ["deadlines.py"] == [
        path.name for path in paths if re.search(rb"deadline - trio\.", path.read_bytes())
    ]
