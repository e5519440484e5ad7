"""What a managed Kubo may still store, and when its writes end."""

from __future__ import annotations

import math

import pytest
import trio

from node.errors import Cause
from node.ipfs.headroom import GuardedBody, Headroom, NoRoom
from node.rpc.causes import causes_in

FLOOR = 100


def headroom_of(*, size=0, limit=1000, above_floor=10**6) -> Headroom:
    headroom = Headroom(is_enforced=True)
    headroom.note_size(size, limit)
    headroom.note_disk(FLOOR + above_floor, FLOOR)
    return headroom


@pytest.mark.parametrize(
    ("size", "above_floor", "free", "bound"),
    [
        (900, 500, 100, "limit"),
        (900, 50, 50, "Raft"),
        (1000, 50, 0, "limit"),
        (1200, -5, -200, "Raft"),
    ],
)
async def test_free_space_is_the_smaller_of_limit_and_disk(size, above_floor, free, bound) -> None:
    headroom = headroom_of(size=size, above_floor=above_floor)

    assert (free, free <= 0) == (headroom.free_bytes, headroom.is_full)
    assert bound in str(headroom.refusal())
    assert Cause.NO_ROOM == causes_in(str(headroom.refusal(500)))


async def test_kubo_that_is_not_managed_stores_beyond_its_limit() -> None:
    headroom = Headroom(is_enforced=False)
    headroom.note_size(2000, 1000)

    assert (math.inf, 0) == (headroom.unbooked_bytes, headroom.shortage_bytes)


async def test_floor_ends_a_running_write_but_the_limit_does_not(autojump_clock) -> None:
    headroom = headroom_of()

    async def write() -> None:
        with headroom.writing():
            headroom.note_size(2000, 1000)
            await trio.sleep(1)
            headroom.note_disk(FLOOR, FLOOR)
            await trio.sleep(1)

    with pytest.raises(NoRoom):
        await write()
    assert 1 == trio.current_time()


async def test_floor_ends_the_body_of_an_upload() -> None:
    headroom, (send, receive) = headroom_of(), trio.open_memory_channel(2)
    body = GuardedBody(receive, headroom)
    send.send_nowait(b"first")
    send.send_nowait(b"second")

    assert b"first" == await anext(body)
    headroom.note_disk(FLOOR, FLOOR)
    with pytest.raises(NoRoom):
        await anext(body)


async def test_healing_gets_a_quarter_of_the_floor_whatever_others_took(autojump_clock) -> None:
    headroom = headroom_of(above_floor=-60)

    for free in (30, 16, 15):
        headroom.check_write(is_spared=True)
        headroom.note_disk(free, FLOOR)

    with pytest.raises(NoRoom):
        headroom.check_write(is_spared=True)
    await trio.sleep(60)
    headroom.note_disk(20, FLOOR)
    headroom.check_write(is_spared=True)


async def test_disk_is_watched_closely_only_while_content_nears_the_floor(autojump_clock) -> None:
    near, far, wakes = headroom_of(), headroom_of(above_floor=10**12), []
    near.began_writing.listen(lambda: wakes.append(1))

    for each in (near, near, far):
        each.check_write()

    assert near.watch_pause_s < 0.05
    assert far.watch_pause_s > 60
    await trio.sleep(5)
    assert ([1], math.inf) == (wakes, near.watch_pause_s)


async def test_bytes_that_have_arrived_are_not_booked_twice() -> None:
    headroom = headroom_of()

    with headroom.booking(600):
        headroom.note_size(400, 1000)
        assert 400 == headroom.unbooked_bytes
        with headroom.booking(300):
            assert 100 == headroom.unbooked_bytes
    assert 600 == headroom.unbooked_bytes


async def test_at_the_limit_only_a_running_push_goes_on_by_a_tenth() -> None:
    assert 0 == headroom_of(size=1000).push_bytes(has_begun=False)
    assert 100 == headroom_of(size=1000).push_bytes(has_begun=True)
    assert 30 == headroom_of(size=999, above_floor=30).push_bytes(has_begun=True)


async def test_waiting_pins_are_retried_once_when_the_smallest_fits() -> None:
    headroom, due = headroom_of(size=900), []
    headroom.changed.listen(lambda: due.append(headroom.retry_at < math.inf))
    for needed in (500, 200, 300):
        headroom.make_wait(b"%d" % needed, needed)

    headroom.note_size(801, 1000)
    assert ([], 1) == (due, headroom.shortage_bytes)
    headroom.note_size(800, 1000)
    headroom.begin_retry()
    assert [True, False] == due


async def test_no_collection_is_wanted_for_a_pin_that_is_removed_or_can_never_fit() -> None:
    headroom = headroom_of(size=1000)

    headroom.make_wait(b"huge", 1001)
    assert 0 == headroom.shortage_bytes
    headroom.make_wait(b"small", 10)
    headroom.forget_waiting(b"small")
    assert 0 == headroom.shortage_bytes
    assert headroom.retry_at < math.inf


async def test_waiting_pin_is_retried_after_a_fetch_that_may_share_its_blocks() -> None:
    headroom = headroom_of()

    with headroom.booking(700):
        headroom.make_wait(b"next version", 700)
        headroom.note_size(700, 1000)
        assert (0, math.inf) == (headroom.shortage_bytes, headroom.retry_at)

    assert headroom.retry_at < math.inf


async def test_waiting_pin_is_retried_when_an_upload_may_have_brought_its_blocks() -> None:
    headroom = headroom_of()
    headroom.make_wait(b"first version", 2100)

    headroom.note_size(2000, 1000)
    assert math.inf == headroom.retry_at
    headroom.note_size(2000, 2100)
    assert headroom.retry_at < math.inf

    headroom.begin_retry()
    headroom.make_wait(b"first version", 2100)
    assert math.inf == headroom.retry_at
