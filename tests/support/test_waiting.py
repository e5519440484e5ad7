"""A wait returns what it found, or fails at its limit."""

from itertools import count

import pytest
import trio

from tests.support.waiting import eventually, until


def test_until_returns_the_first_result_that_holds() -> None:
    assert 3 == until(count().__next__, lambda number: number > 2, every_s=0)


def test_until_fails_with_the_last_result_and_the_explanation() -> None:
    with pytest.raises(AssertionError, match=r"still \[\]\nthe log"):
        until(list, within_s=0, explain=lambda: "the log")


async def test_eventually_returns_the_first_result_that_holds(autojump_clock) -> None:
    assert 3 == await eventually(trio.current_time, lambda now: now > 2, every_s=1)


@pytest.mark.parametrize("find", [list, trio.lowlevel.checkpoint, trio.sleep_forever])
async def test_eventually_fails_at_its_limit(find, autojump_clock) -> None:
    with pytest.raises(AssertionError, match="after 2 s"):
        await eventually(find, within_s=2)

    assert 2 == trio.current_time()
