"""The event loop reads the database only while the disk is fast, and only a little at a time."""

# ruff: noqa: F811 - the tests take an imported fixture

from random import Random

import pytest
import trio

from node.pinset import limits
from node.pinset.lookahead import Lookahead
from node.pinset.stored_state import look_up, pages_of
from pinstate.log_op import LogOp
from pinstate.pin import Pin
from pinstate.state import PinState
from tests.unit.node.pinset.slow_disk import CIDS, Disk, disk  # noqa: F401 - a fixture


async def test_a_thread_reads_all_pages(disk: Disk) -> None:
    assert [cid async for page in pages_of(disk.state) for cid, _ in page] == CIDS
    assert disk.loop_queries == 0


@pytest.mark.parametrize(("query_s", "loop_queries"), [(0, 15), (0.015, 3), (0.05, 1)])
async def test_lookups_leave_the_event_loop_when_their_time_is_over(
    disk: Disk, query_s: float, loop_queries: int
) -> None:
    disk.query_s = query_s
    await look_up(disk.state, CIDS[:100])
    assert all(cid in disk.state for cid in CIDS[:100])
    assert disk.loop_queries == loop_queries


async def test_the_event_loop_tries_a_slow_disk_again_after_a_pause(disk: Disk) -> None:
    disk.query_s = 0.05
    for cid in CIDS[:10]:
        await look_up(disk.state, [cid])
    assert disk.loop_queries == 1
    disk.now += 0.05 * limits.SLOW_PAUSE_RATIO
    await look_up(disk.state, CIDS[10:20])
    assert disk.loop_queries == 2


async def test_entries_wait_for_their_lookups_on_a_slow_disk(disk: Disk) -> None:
    disk.query_s, lookahead, cids = 0.05, Lookahead(), CIDS[:20]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lookahead.run)
        while cids:
            if lookahead.is_busy:
                await trio.sleep(0.001)
            elif count := lookahead.ready(disk.state, cids):
                disk.write(*[LogOp.unpin(Pin.of(cid)) for cid in cids[:count]])
                cids = cids[count:]
        nursery.cancel_scope.cancel()
    assert (len(disk.state), disk.loop_queries) == (len(CIDS) - 20, 1)


@pytest.mark.slow
def test_a_late_lookup_of_an_old_state_hides_no_change(
    disk: Disk, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LOOKUP_LAYER_BYTES", 1000)
    rng, model = Random(0), PinState(map(Pin.of, CIDS))
    states = [(disk.state, model)]
    for number in range(150):
        op = rng.choice((LogOp.pin, LogOp.unpin))(Pin.of(rng.choice(CIDS[:12]), name=str(number)))
        disk.write(op)
        states.append((disk.state, model := model.apply([op])))
        for state, expected in rng.choices(states[-10:], k=5):
            cid = rng.choice(CIDS[:12])
            assert (state.get(cid), len(state)) == (expected.get(cid), len(expected))
