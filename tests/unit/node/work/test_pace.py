"""When a scan rests."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio

from node.work.pace import MAX_REST_S, REST_FACTOR, Pace

PAGE_S = 0.01


@pytest.mark.parametrize(
    ("written_pages", "rested_s"),
    [((), 0), ((0,), REST_FACTOR * PAGE_S), ((50,), MAX_REST_S), (range(100), REST_FACTOR)],
)
async def test_scan_rests_only_after_a_write(autojump_clock, written_pages, rested_s) -> None:
    pace = Pace(raft := SimpleNamespace(applied_index=0))

    for page in range(100):
        autojump_clock.jump(PAGE_S)
        raft.applied_index += page in written_pages
        await pace.rest()

    assert pytest.approx(1 + rested_s) == trio.current_time()
    assert 1 - MAX_REST_S <= pace.work_s(trio.current_time()) <= 1 + 1e-9


async def test_tasks_of_one_scan_rest_together(autojump_clock) -> None:
    pace = Pace(raft := SimpleNamespace(applied_index=0))

    async def scan() -> None:
        for _ in range(10):
            autojump_clock.jump(PAGE_S / 10)
            raft.applied_index += 1
            await pace.rest()

    async with trio.open_nursery() as nursery:
        for _ in range(10):
            nursery.start_soon(scan)

    assert pytest.approx((1 + REST_FACTOR) * 10 * PAGE_S) == trio.current_time()
