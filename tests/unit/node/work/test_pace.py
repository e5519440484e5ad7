"""When a scan rests."""

from types import SimpleNamespace

import pytest
import trio

from node.work.pace import MAX_REST_S, REST_FACTOR, REST_PER_WRITE_S, Pace

PAGE_S = 0.01


@pytest.mark.parametrize(
    ("writes_by_page", "rested_s"),
    [
        ({}, 0),
        ({50: 1}, REST_PER_WRITE_S),
        ({0: 64}, REST_FACTOR * PAGE_S),
        ({50: 64}, MAX_REST_S),
        (dict.fromkeys(range(100), 3), REST_FACTOR),
    ],
)
async def test_scan_rests_only_after_a_write(autojump_clock, writes_by_page, rested_s) -> None:
    pace = Pace(raft := SimpleNamespace(applied_index=0))

    for page in range(100):
        autojump_clock.jump(PAGE_S)
        raft.applied_index += writes_by_page.get(page, 0)
        await pace.rest()

    assert pytest.approx(1 + rested_s) == trio.current_time()
    # The estimate takes each write for a rest of its own, so it is too low after one large batch.
    least_s = 1 / (1 + REST_FACTOR) if 64 in writes_by_page.values() else 1 - MAX_REST_S
    assert least_s <= pace.work_s(trio.current_time()) <= 1 + 1e-9


@pytest.mark.parametrize(
    ("gap_s", "least_s", "most_s"), [(0.2, 1, 1.2), (0.05, 1.5, 2), (0.005, 7.5, 8.1)]
)
async def test_scan_slows_down_with_the_rate_of_writes(
    autojump_clock, gap_s, least_s, most_s
) -> None:
    class Log:
        applied_index = property(lambda _: int(trio.current_time() / gap_s))

    pace = Pace(Log())
    for _ in range(100):
        autojump_clock.jump(PAGE_S)
        await pace.rest()

    assert least_s <= trio.current_time() <= most_s
    assert pytest.approx(1, abs=0.1) == pace.work_s(trio.current_time())


async def test_tasks_of_one_scan_rest_together(autojump_clock) -> None:
    pace = Pace(raft := SimpleNamespace(applied_index=0))

    async def scan() -> None:
        for _ in range(10):
            autojump_clock.jump(PAGE_S / 10)
            raft.applied_index += 3
            await pace.rest()

    async with trio.open_nursery() as nursery:
        for _ in range(10):
            nursery.start_soon(scan)

    assert pytest.approx((1 + REST_FACTOR) * 10 * PAGE_S) == trio.current_time()
