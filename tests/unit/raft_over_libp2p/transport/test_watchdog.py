"""A deadline that moves; on a virtual clock."""

import math

import pytest
import trio

from raft_over_libp2p.transport.watchdog import Watchdog


@pytest.mark.parametrize(
    "deadlines",
    [[5], [5, 9], [9, 5], [2.5, math.inf, 7], [1.5, math.inf, math.inf, 4], [9, 20, 10]],
)
async def test_watchdog_cancels_exactly_at_the_last_deadline(
    deadlines: list[float], autojump_clock
) -> None:
    watchdog = Watchdog()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(watchdog.cancel_when_due, nursery.cancel_scope)
        for deadline in deadlines:
            watchdog.move(deadline)
            await trio.sleep(1)
        await trio.sleep(100)

    assert deadlines[-1] == trio.current_time()
