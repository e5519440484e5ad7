"""What a managed Kubo may still store, and when its writes end."""

import math

import pytest
import trio

from node.account.garbage import GarbageHint
from node.account.needs import UNPIN_S
from node.account.reservations import IDLE_S
from node.account.space import GuardedBody, NoRoom, SpaceAccount
from node.errors import Cause
from node.rpc.causes import causes_in

FLOOR = 100


def account_with(*, size=0, limit=1000, above_floor=10**6) -> SpaceAccount:
    account = SpaceAccount(is_enforced=True)
    account.note_size(size, limit)
    account.note_disk(FLOOR + above_floor, FLOOR)
    return account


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
    account = account_with(size=size, above_floor=above_floor)

    assert (free, free <= 0) == (account.free_bytes, account.is_full)
    assert bound in str(account.refusal())
    assert Cause.NO_ROOM == causes_in(str(account.refusal(500)))


async def test_kubo_that_is_not_managed_stores_beyond_its_limit() -> None:
    account = SpaceAccount(is_enforced=False)
    account.note_size(2000, 1000)

    assert (math.inf, math.inf) == (account.unreserved_bytes(), account.waiting.shortage_bytes)
    assert account.is_full


@pytest.mark.parametrize(("above_floor", "most"), [(30, 30), (500, 500), (700, 600)])
async def test_garbage_lets_a_push_pass_the_limit_but_never_the_floor(above_floor, most) -> None:
    account = account_with(size=1000, above_floor=above_floor)

    assert most == account.push_bytes(has_begun=True, garbage_bytes=500)


async def test_floor_ends_a_running_write_but_the_limit_does_not(autojump_clock) -> None:
    account = account_with()

    async def write() -> None:
        with account.writing():
            account.note_size(2000, 1000)
            await trio.sleep(1)
            account.note_disk(FLOOR, FLOOR)
            await trio.sleep(1)

    with pytest.raises(NoRoom):
        await write()
    assert 1 == trio.current_time()


async def test_floor_ends_the_body_of_an_upload() -> None:
    account, (send, receive) = account_with(), trio.open_memory_channel(2)
    body = GuardedBody(receive, account)
    send.send_nowait(b"first")
    send.send_nowait(b"second")

    assert b"first" == await anext(body)
    account.note_disk(FLOOR, FLOOR)
    with pytest.raises(NoRoom):
        await anext(body)


async def test_healing_gets_a_quarter_of_the_floor_whatever_others_took(autojump_clock) -> None:
    account = account_with(above_floor=-60)

    for free in (30, 16, 15):
        account.check_write(is_exempt=True)
        account.note_disk(free, FLOOR)

    with pytest.raises(NoRoom):
        account.check_write(is_exempt=True)
    await trio.sleep(60)
    account.note_disk(20, FLOOR)
    account.check_write(is_exempt=True)


async def test_disk_is_watched_closely_only_while_content_nears_the_floor(autojump_clock) -> None:
    near, far, wakes = account_with(), account_with(above_floor=10**12), []
    near.began_writing.listen(lambda: wakes.append(1))

    for each in (near, near, far):
        each.check_write()

    assert near.watch_pause_s < 0.05
    assert far.watch_pause_s > 60
    await trio.sleep(5)
    assert ([1], math.inf) == (wakes, near.watch_pause_s)


async def test_bytes_that_have_arrived_are_not_booked_twice() -> None:
    account = account_with()

    with account.holding(account.reservations.reserve_fetch(b"600", 600)):
        account.note_size(400, 1000)
        assert 400 == account.unreserved_bytes()
        with account.holding(account.reservations.reserve_fetch(b"300", 300)):
            assert 100 == account.unreserved_bytes()
    assert 600 == account.unreserved_bytes()


async def test_at_the_limit_only_a_running_push_goes_on_by_a_tenth() -> None:
    assert 0 == account_with(size=1000).push_bytes(has_begun=False)
    assert 100 == account_with(size=1000).push_bytes(has_begun=True)
    assert 30 == account_with(size=999, above_floor=30).push_bytes(has_begun=True)


async def test_waiting_pins_are_retried_once_when_the_smallest_fits() -> None:
    account, due = account_with(size=900), []
    account.changed.listen(lambda: due.append(account.waiting.retry_at < math.inf))
    for needed in (500, 200, 300):
        account.waiting.add(b"%d" % needed, needed)

    account.note_size(801, 1000)
    assert ([], 1) == (due, account.waiting.shortage_bytes)
    account.note_size(800, 1000)
    account.waiting.begin_retry()
    assert [True, False] == due


async def test_no_collection_is_wanted_for_a_pin_that_is_removed_or_can_never_fit() -> None:
    account = account_with(size=1000)

    account.waiting.add(b"huge", 1001)
    assert math.inf == account.waiting.shortage_bytes
    account.waiting.add(b"small", 10)
    account.waiting.discard(b"small")
    assert math.inf == account.waiting.shortage_bytes
    assert account.waiting.retry_at < math.inf


async def test_waiting_pin_is_retried_after_a_fetch_that_may_share_its_blocks() -> None:
    account = account_with()

    with account.holding(account.reservations.reserve_fetch(b"700", 700)):
        account.waiting.add(b"next version", 700)
        account.note_size(700, 1000)
        assert (math.inf, math.inf) == (account.waiting.shortage_bytes, account.waiting.retry_at)

    assert account.waiting.retry_at < math.inf


async def test_waiting_pin_is_retried_when_an_upload_may_have_brought_its_blocks() -> None:
    account = account_with()
    account.waiting.add(b"first version", 2100)

    account.note_size(2000, 1000)
    assert math.inf == account.waiting.retry_at
    account.note_size(2000, 2100)
    assert account.waiting.retry_at < math.inf

    account.waiting.begin_retry()
    account.waiting.add(b"first version", 2100)
    assert math.inf == account.waiting.retry_at


async def test_disk_is_watched_for_as_long_as_a_write_runs_and_a_little_longer(
    autojump_clock,
) -> None:
    account = account_with()

    with account.writing():
        await trio.sleep(60)
        assert account.watch_pause_s < 0.05

    assert account.watch_pause_s < 0.05


async def test_running_healing_goes_below_the_floor_and_ends_at_its_quarter(autojump_clock) -> None:
    account, reached = account_with(above_floor=0), []

    async def heal() -> None:
        with account.writing(is_exempt=True):
            for free in (90, 76, 75, 0):
                await trio.sleep(10)
                reached.append(free)
                account.note_disk(free, FLOOR)

    with pytest.raises(NoRoom):
        await heal()
    assert [90, 76, 75] == reached


async def test_ordinary_write_does_not_use_up_the_share_of_healing() -> None:
    account = account_with(above_floor=1)
    account.check_write()

    account.note_disk(0, FLOOR)

    account.check_write(is_exempt=True)


async def test_reaching_the_floor_and_leaving_it_are_announced() -> None:
    account, states = account_with(), []
    account.changed.listen(lambda: states.append(account.is_full))

    for free in (FLOOR, 0, FLOOR + 1):
        account.note_disk(free, FLOOR)

    assert [True, False] == states


async def test_import_keeps_its_reservation_while_its_body_arrives(autojump_clock) -> None:
    account, (send, receive) = account_with(), trio.open_memory_channel(1)
    body = GuardedBody(receive, account, account.reservations.reserve_import(10**6 - 400))

    await trio.sleep(IDLE_S - 1)
    send.send_nowait(bytes(10**6))
    await anext(body)

    await trio.sleep(IDLE_S - 1)
    assert 400 == account.unreserved_bytes()
    await trio.sleep(1)
    assert 1000 == account.unreserved_bytes()


@pytest.mark.parametrize("end", ["release", "removal"])
async def test_waiting_pins_become_due_when_the_obstacle_has_gone(end) -> None:
    account, due = account_with(), []
    upload = account.reservations.reserve_upload(b"upload", 600)
    account.waiting.add(b"pin", 600)
    account.changed.listen(lambda: due.append(account.waiting.retry_at < math.inf))
    account.waiting.discard(b"another pin")
    assert [] == due

    account.reservations.release(upload) if end == "release" else account.waiting.discard(b"pin")

    assert ([True], 600 if end == "release" else 0) == (due, account.waiting.needed_bytes)


async def test_unpin_is_announced_before_it_begins_and_outlasts_a_collection() -> None:
    garbage, announced = account_with().garbage, []
    garbage.unpins.listen(lambda: announced.append(garbage.hints))

    with garbage.unpinning(GarbageHint.UNPIN):
        assert [GarbageHint.UNPIN] == announced
        with garbage.collecting():
            pass

    assert GarbageHint.UNPIN == garbage.hints


async def test_sender_waits_briefly_after_a_collection_and_not_for_ever_for_an_unpin(
    autojump_clock,
) -> None:
    account = account_with(size=1000)
    requests = account.requests
    requests.served_until = math.inf
    assert requests.ask(1000)

    account.garbage.note_collected(1000)
    assert (True, False) == (requests.ask(1), requests.needs_collection())
    requests.expect_unpins({b"cid"})
    requests.expect_unpins(())
    await trio.sleep(UNPIN_S - 1)
    assert requests.ask(1)
    await trio.sleep(1)
    assert not requests.ask(1)


async def test_space_is_tight_until_the_repository_is_measured() -> None:
    account = SpaceAccount(is_enforced=True)
    account.note_disk(10**12, FLOOR)
    assert account.is_tight()

    account.note_size(0, 10**12)
    assert not account.is_tight()
