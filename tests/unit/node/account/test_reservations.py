"""Uploads, imports, pushes and fetches never count on the same free space."""

from functools import partial

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from trio.testing import MockClock

from node.account.reservations import IDLE_S, Purpose
from node.account.space import SpaceAccount
from tests.support.node.accounts import reserved_bytes

FLOOR = 500
RESERVE = {
    Purpose.FETCH: lambda table, cid, size: table.reserve_fetch(cid, size),
    Purpose.UPLOAD: lambda table, cid, size: table.reserve_upload(cid, size),
    Purpose.IMPORT: lambda table, _cid, size: table.reserve_import(size),
    Purpose.PUSH: lambda table, cid, size: table.reserve_push(size, has_begun=cid == b"begun"),
}


def table_with(above_floor: int):
    account = SpaceAccount(is_enforced=True)
    account.note_size(0, 10**15)
    account.note_disk(FLOOR + above_floor, FLOOR)
    return account.reservations


class Disk:
    """Knows what the account cannot: how many bytes of each reservation have not arrived yet."""

    def __init__(self, limit: int, above_floor: int) -> None:
        self.account = SpaceAccount(is_enforced=True)
        self.limit, self.above_floor, self.size = limit, above_floor, 0
        self.missing = {}
        self.measure()

    def measure(self) -> None:
        self.account.note_size(self.size, self.limit)
        self.account.note_disk(FLOOR + self.above_floor - self.size, FLOOR)
        held = self.account.reservations.of(*Purpose)
        for each in self.missing.keys() - held:
            is_replaced = any(each.cid and other.cid == each.cid for other in held)
            assert each.has_lapsed or each.fetching.cancel_called or is_replaced
            del self.missing[each]

    def reserve(self, purpose: Purpose, cid: bytes, size: int) -> None:
        if any(each.cid == cid and each.purpose is Purpose.FETCH for each in self.missing):
            return  # The tracker runs one fetch for each CID. Its upload would bring the same bytes.
        granted = RESERVE[purpose](self.account.reservations, cid, size)
        self.measure()
        if granted and granted.size_bytes:
            self.missing[granted] = size
            assert self.size + sum(self.missing.values()) <= self.above_floor
            if purpose is not Purpose.IMPORT:
                counted = (
                    n for each, n in self.missing.items() if each.purpose is not Purpose.IMPORT
                )
                final_size = self.size + sum(counted)
                assert final_size <= self.limit * (1 if purpose is Purpose.FETCH else 1.1) + 1e-6
        elif not granted and not self.missing:
            assert self.size + size > min(self.limit, self.above_floor), "it would have fitted"

    def arrive(self, number: int, size: int) -> None:
        if self.missing:
            each = [*self.missing][number % len(self.missing)]
            size = min(size, self.missing[each])
            self.missing[each] -= size
            self.size += size
            each.note_progress()

    def release(self, number: int) -> None:
        if self.missing:
            each = [*self.missing][number % len(self.missing)]
            del self.missing[each]
            self.account.reservations.release(each)
            assert each not in self.account.reservations.of(*Purpose)

    def collect(self, size: int) -> None:
        self.size = max(self.size - size, 0)


@given(st.randoms(use_true_random=True))
def test_no_reservation_exceeds_the_free_space_and_each_is_released(dice) -> None:
    async def run() -> None:
        disk = Disk(limit=dice.randint(1, 1500), above_floor=dice.randint(-100, 1500))
        for _ in range(40):
            size, number = dice.randint(1, 500), dice.randrange(6)
            cid = dice.choice([b"a", b"b", b"c", b"begun"])
            reserve = partial(disk.reserve, dice.choice([*Purpose]), cid, size)
            others = [
                partial(disk.arrive, number, size),
                partial(disk.release, number),
                partial(disk.collect, size),
                partial(clock.jump, dice.choice([1, IDLE_S])),
            ]
            dice.choice([reserve, dice.choice(others)])()
            disk.measure()
        # The senders of uploads vanish, and all others end their work.
        for each in disk.missing:
            if each.purpose is not Purpose.UPLOAD:
                disk.account.reservations.release(each)
        clock.jump(IDLE_S)

        assert [] == disk.account.reservations.of(*Purpose)
        assert disk.account.free_bytes == disk.account.unreserved_bytes()

    trio.run(run, clock=(clock := MockClock()))


@pytest.mark.parametrize("second", Purpose)
@pytest.mark.parametrize("first", Purpose)
async def test_space_for_one_admits_one(first, second) -> None:
    table = table_with(7000)
    held = RESERVE[first](table, b"a", 6184)

    rival = RESERVE[second](table, b"b", 6184)

    if (first, second) == (
        Purpose.UPLOAD,
        Purpose.PUSH,
    ):  # The push is taken for a part of the upload.
        assert (0, 6184) == (rival.size_bytes, reserved_bytes(table))
    else:
        assert rival is None
    table.release(held)
    assert RESERVE[second](table, b"b", 6184)


async def test_push_that_is_part_of_an_upload_still_ends_at_the_floor() -> None:
    table = table_with(7000)
    table.reserve_upload(b"a", 100)

    assert table.reserve_push(7001, has_begun=True) is None


async def test_fetch_of_an_upload_takes_over_its_reservation() -> None:
    table = table_with(7000)
    table.reserve_upload(b"a", 6000)

    assert table.reserve_fetch(b"a", 5000)
    table.release_upload(b"a")

    assert 5000 == reserved_bytes(table)


async def test_end_of_a_fetch_leaves_the_reservation_of_a_later_upload() -> None:
    table = table_with(7000)
    fetch = table.reserve_fetch(b"a", 6000)
    assert table.reserve_upload(b"a", 5000)

    table.release(fetch)

    assert (5000, False) == (reserved_bytes(table), fetch.fetching.cancel_called)


@pytest.mark.parametrize("rival", Purpose)
@pytest.mark.parametrize("gets_blocks", [True, False])
async def test_only_a_stalled_fetch_gives_way_and_not_to_a_fetch(
    autojump_clock, gets_blocks, rival
) -> None:
    table = table_with(7000)
    fetch = table.reserve_fetch(b"a", 6000)
    await trio.sleep(IDLE_S)
    if gets_blocks:
        table.note_progress(b"a")

    is_granted = bool(RESERVE[rival](table, b"b", 6000))

    assert is_granted == fetch.fetching.cancel_called
    assert is_granted == (not gets_blocks and rival is not Purpose.FETCH)


@pytest.mark.parametrize(("size_bytes", "is_granted"), [(1000, True), (7001, False)])
async def test_stalled_fetch_goes_on_unless_its_space_helps(
    autojump_clock, size_bytes, is_granted
) -> None:
    table = table_with(7000)
    fetch = table.reserve_fetch(b"a", 6000)
    await trio.sleep(IDLE_S)

    assert is_granted == bool(table.reserve_upload(b"b", size_bytes))
    assert not fetch.fetching.cancel_called


@pytest.mark.parametrize("purpose", [Purpose.FETCH, Purpose.IMPORT])
async def test_push_that_has_begun_takes_the_space_of_content_that_can_be_repeated(purpose) -> None:
    table = table_with(7000)
    held = RESERVE[purpose](table, b"a", 6000)

    assert table.reserve_push(2000, has_begun=True)
    assert (2000, True) == (reserved_bytes(table), held.fetching.cancel_called)


async def test_fetch_keeps_its_reservation_when_an_upload_of_its_cid_has_lapsed(
    autojump_clock,
) -> None:
    table = table_with(7000)
    table.reserve_fetch(b"a", 6000)
    assert table.reserve_upload(b"a", 3000)
    assert 1000 == table.spare_bytes(7000)

    await trio.sleep(IDLE_S)

    assert table.reserve_fetch(b"b", 1001) is None


@pytest.mark.parametrize("purpose", [Purpose.FETCH, Purpose.UPLOAD, Purpose.PUSH])
async def test_import_does_not_use_up_the_limit_for_other_content(purpose) -> None:
    account = SpaceAccount(is_enforced=True)
    account.note_size(0, 1000)
    account.note_disk(FLOOR + 10**6, FLOOR)

    assert account.reservations.reserve_import(5000)
    assert RESERVE[purpose](account.reservations, b"a", 1000)


async def test_small_pushes_do_not_keep_a_large_upload_alive(autojump_clock) -> None:
    table = table_with(10**12)
    table.reserve_upload(b"a", 10**11)

    for _ in range(3):
        await trio.sleep(IDLE_S / 2)
        table.note_push(10_000)

    assert 0 == reserved_bytes(table)


@pytest.mark.parametrize(("size_bytes", "kept_s"), [(1000, 31), (10**8, 130)])
async def test_upload_that_never_ends_loses_its_space(autojump_clock, size_bytes, kept_s) -> None:
    table = table_with(10**9)
    table.reserve_upload(b"a", size_bytes)

    while reserved_bytes(table):
        await trio.sleep(1)
        table.note_push(10**6)

    assert kept_s == trio.current_time()


async def test_kubo_that_is_not_managed_reserves_nothing() -> None:
    account = SpaceAccount(is_enforced=False)
    account.note_size(2000, 1000)

    assert all(reserve(account.reservations, b"a", 10**9) for reserve in RESERVE.values())
    assert 0 == reserved_bytes(account.reservations)
