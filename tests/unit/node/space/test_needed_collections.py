"""The garbage of a managed Kubo goes when its room is needed, and stays until then."""

import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from node.account.garbage import GarbageHint, SizeTotals
from node.account.needs import REQUEST_S
from node.account.space import NO_ROOM
from node.content.upkeep.garbage_collection import VERIFIED_GAP_S
from node.space.automatic_collection import CHECK_S, QUIET_S
from node.tracker.interface import TrackerStatus
from node.tracker.ownership.size_record import Size
from pinstate.cid import raw_sha256_cid
from tests.support.kubo.model import KuboPin
from tests.support.node.accounts import unpinning
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD
from tests.support.node.collection_rig import FILE, FILE_BLOCKS, Cluster, Member, collecting

SOON_S = CHECK_S + 1


async def store(member: Member, size_bytes: int, *, is_pinned: bool = False) -> bytes:
    cid = raw_sha256_cid(bytes(size_bytes))
    member.kubo.add_blocks({cid: bytes(size_bytes)})
    if is_pinned:
        member.kubo.pins[cid], member.sizes[cid] = KuboPin("recursive"), Size(size_bytes)
    await member.ipfs.repo_stat()
    return cid


async def unpin(member: Member, cid: bytes, *, is_moved: bool = False) -> None:
    with unpinning(member.ipfs, is_moved=is_moved):
        await member.ipfs.unpin(cid)
    size = member.sizes.pop(cid, None)
    member.account.garbage.note_unpinned(size.size_bytes if size else math.inf)
    member.account.requests.note_unpins([cid])


async def start_empty(member: Member) -> None:
    """Let a starting member find no block in its repository."""
    blocks = dict(member.kubo.blocks)
    member.kubo.blocks.clear()
    await trio.sleep(0.5)
    member.kubo.blocks.update(blocks)


async def goes(member: Member, cid: bytes, within_s: float = SOON_S) -> bool:
    await trio.sleep(within_s)
    return not member.kubo.has_intact(cid)


@asynccontextmanager
async def full(watermark: float | None = None) -> AsyncIterator[tuple[Cluster, Member, bytes]]:
    """Yield a member without garbage that is at its limit, and one of its pins, which has 100 bytes."""
    async with collecting(watermark=watermark, is_managed=True) as cluster:
        own = cluster.own
        await store(own, 900, is_pinned=True)
        cid = await store(own, 100, is_pinned=True)
        await cluster.collect(is_local=True)
        own.kubo.limit_bytes = own.kubo.size_bytes
        own.monitor.full.add(OWN)
        await own.ipfs.repo_stat()
        await trio.sleep(QUIET_S)
        yield cluster, own, cid


async def test_refused_request_causes_no_collection_after_a_later_removal(autojump_clock) -> None:
    async with full() as (_, own, cid):
        assert not own.account.requests.ask(1)
        await unpin(own, cid)

        assert not await goes(own, cid, 2 * QUIET_S)
        assert 100 == own.account.requests.offered_bytes


@pytest.mark.parametrize("missing_bytes", [100, 101])
@pytest.mark.parametrize("asker", ["upload", "pin"])
async def test_removed_pin_goes_only_for_a_need_that_it_can_meet(
    autojump_clock, asker, missing_bytes
) -> None:
    async with full() as (_, own, cid):
        await unpin(own, cid)
        if asker == "pin":
            own.account.waiting.add(FILE, missing_bytes)
        else:
            assert (missing_bytes == 100) == own.account.requests.ask(missing_bytes)

        assert (missing_bytes == 100) == await goes(own, cid)


@pytest.mark.parametrize(
    ("below_limit_bytes", "above_floor_bytes", "slack_bytes", "needed_bytes", "is_covered"),
    [
        pytest.param(10**6, 1, 4000, 4101, True, id="the pages of the disk are enough"),
        pytest.param(10**6, 1, 4000, 4102, False, id="the pages of the disk are too few"),
        pytest.param(10**6, 1, 10**6, 10_101, True, id="100 bytes free a hundredfold"),
        pytest.param(10**6, 1, 10**6, 10_102, False, id="100 bytes free no more"),
        pytest.param(0, 999_000, 4000, 100, True, id="the limit gets the bytes"),
        pytest.param(0, 999_000, 4000, 101, False, id="the limit gets no pages"),
    ],
)
async def test_small_blocks_free_whole_pages_of_the_disk(
    autojump_clock, below_limit_bytes, above_floor_bytes, slack_bytes, needed_bytes, is_covered
) -> None:
    async with full() as (_, own, cid):
        own.kubo.limit_bytes += below_limit_bytes
        await own.ipfs.repo_stat()
        own.account.note_disk(1000 + above_floor_bytes, 1000)
        own.account.slack_bytes = slack_bytes
        await unpin(own, cid)

        own.account.waiting.add(FILE, needed_bytes)

        assert is_covered == await goes(own, cid)


async def test_floor_takes_even_a_few_bytes_that_a_failed_upload_has_left(autojump_clock) -> None:
    async with full() as (_, own, _):
        own.account.note_disk(0, 10_000)
        cid = await store(own, 5)
        own.account.garbage.hints |= GarbageHint.FAILED_UPLOAD

        assert await goes(own, cid)


async def test_start_at_the_floor_takes_a_few_bytes_beside_the_only_pin(autojump_clock) -> None:
    async with collecting(watermark=None, is_managed=True) as cluster:
        own = cluster.own
        await store(own, 1000, is_pinned=True)
        own.ipfs.copy_totals = SizeTotals(1000, 1, 0, largest_bytes=own.kubo.size_bytes)
        own.account.note_disk(0, 10_000)

        assert await goes(own, await store(own, 5), QUIET_S + SOON_S)


async def test_removed_pin_of_unknown_size_may_meet_any_need_beside_the_largest_pin(
    autojump_clock,
) -> None:
    async with full() as (_, own, cid):
        own.sizes.clear()
        own.ipfs.copy_totals = SizeTotals(5000, 9, 0, largest_bytes=600)
        await unpin(own, cid)

        assert [False, True] == [own.account.requests.ask(n) for n in (401, 400)]


@pytest.mark.parametrize("need", ["floor", "refused write"])
async def test_full_disk_takes_any_garbage_and_then_rests(autojump_clock, need) -> None:
    async with full() as (_, own, cid):
        if need == "floor":
            own.account.note_disk(0, 10_000)
        else:
            own.account.set_disk_full(is_full=True)
        await unpin(own, cid)
        assert await goes(own, cid)

        assert not await goes(own, await store(own, 5), 2 * QUIET_S)


@pytest.mark.parametrize("watermark", [None, 0, 90])
async def test_request_is_served_at_once_unless_collections_are_off(
    autojump_clock, watermark
) -> None:
    async with full(watermark) as (_, own, cid):
        await unpin(own, cid)

        assert (watermark != 0) == own.account.requests.ask(1) == await goes(own, cid, 1.5)


async def test_kubo_that_is_not_managed_offers_no_room(autojump_clock) -> None:
    async with collecting(watermark=90) as cluster:
        await store(cluster.own, 100)

        assert not cluster.own.account.requests.ask(1)


async def test_blocks_without_a_pin_go_at_each_request_and_only_then(autojump_clock) -> None:
    async with full() as (_, own, _):
        for _ in range(3):
            assert not await goes(own, cid := await store(own, 500))
            assert own.account.requests.ask(500)
            assert await goes(own, cid, 3)


@pytest.mark.parametrize("asks_again", [True, False])
async def test_request_waits_for_a_queued_unpin(autojump_clock, asks_again) -> None:
    async with full() as (_, own, cid):
        own.account.requests.expect_unpins({cid})
        await trio.sleep(10)
        assert own.account.requests.ask(100)
        await unpin(own, cid)

        assert not asks_again or own.account.requests.ask(100)
        assert asks_again == await goes(own, cid)


async def test_needed_collection_waits_until_a_moved_copy_is_on_disk(autojump_clock) -> None:
    async with full() as (_, own, cid):
        await unpin(own, cid, is_moved=True)
        assert own.account.requests.ask(1)

        assert [False, True] == [await goes(own, cid, s) for s in (QUIET_S - 1, 2)]


@pytest.mark.parametrize(
    ("is_new", "go", "waits"), [(True, (), False), (False, (), True), (True, (OTHER,), True)]
)
async def test_start_delays_a_needed_collection_after_a_possible_move_or_go_upload(
    autojump_clock, is_new, go, waits
) -> None:
    async with collecting(watermark=None, is_managed=True, go=go) as cluster:
        cluster.own.ipfs.copy_totals = SizeTotals(0, 0, 0, 0)  # The record is new, or was lost.
        if is_new:
            await start_empty(cluster.own)
        cid = await store(cluster.own, 100)
        assert cluster.own.account.requests.ask(100)

        assert [not waits, True] == [await goes(cluster.own, cid, s) for s in (QUIET_S - 1, 2)]


@pytest.mark.parametrize("has_moved", [True, False])
async def test_restart_does_not_shorten_the_wait_after_a_move(
    autojump_clock, tmp_path, has_moved
) -> None:
    async with collecting(watermark=None, is_managed=True) as cluster:
        own = cluster.own
        own.content.collector.marker = tmp_path / "m"
        await start_empty(own)
        cid = await store(own, 100, is_pinned=True)
        if has_moved:
            await unpin(own, cid, is_moved=True)

    async with collecting(watermark=None, is_managed=True) as cluster:
        own = cluster.own
        own.content.collector.marker = tmp_path / "m"
        own.owned_pins.has_ever_unpinned = AsyncMock(return_value=True)
        cid = await store(own, 100)
        assert own.account.requests.ask(100)

        assert [not has_moved, True] == [await goes(own, cid, s) for s in (QUIET_S - 1, 2)]


async def test_request_is_refused_and_expires_while_a_pin_has_no_copy(autojump_clock) -> None:
    async with full() as (cluster, own, cid):
        cluster.pin(FILE, OTHER)
        cluster.other.tracker.report(FILE, TrackerStatus.PIN_ERROR, NO_ROOM)
        await unpin(own, cid)
        own.account.requests.ask(1)
        await trio.sleep(20)
        assert not own.account.requests.ask(1)

        await trio.sleep(REQUEST_S + 1)
        cluster.other.tracker.report(FILE, TrackerStatus.PINNED)
        assert not await goes(own, cid, 20)


@pytest.mark.parametrize("uploads", [1, 2])
async def test_collection_goes_past_only_the_upload_that_has_stepped_aside(
    autojump_clock, uploads
) -> None:
    async with full() as (cluster, own, _):
        for _ in range(uploads):
            cluster.hold(own.ipfs.gate.uploading(), 1000)
        cid = await store(own, 500)
        await trio.sleep(20)
        with own.ipfs.gate.upload_aside():
            assert own.account.requests.ask(1)

            assert (uploads == 1) == await goes(own, cid, 70)
            assert not own.account.requests.ask(1)


@pytest.mark.parametrize("new_bytes", [49, 50])
async def test_request_ends_when_its_room_comes_in_another_way(autojump_clock, new_bytes) -> None:
    async with full() as (_, own, cid):
        await unpin(own, cid, is_moved=True)
        assert own.account.requests.ask(50)
        await trio.sleep(10)
        own.kubo.limit_bytes += new_bytes

        assert (new_bytes < 50) == await goes(own, cid, QUIET_S)


async def test_fetches_that_a_quota_ends_are_collected_rarely(autojump_clock) -> None:
    async with full() as (_, own, pinned):
        own.account.set_disk_full(is_full=True)
        assert await goes(own, await store(own, 500))
        assert not await goes(own, await store(own, 500), QUIET_S)

        await unpin(own, pinned)
        assert await goes(own, pinned)


# -- pins that wait for room


@pytest.mark.parametrize("hints", [GarbageHint(0), GarbageHint.PUSH, GarbageHint.FAILED_UPLOAD])
@pytest.mark.parametrize("bound", ["limit", "floor"])
async def test_root_blocks_of_waiting_pins_are_collected_rarely(
    autojump_clock, bound, hints
) -> None:
    async with full() as (_, own, _):
        own.kubo.limit_bytes += 50
        own.account.waiting.add(FILE, 1)
        own.account.note_disk(0 if bound == "floor" else 2000, 1000)
        assert await goes(own, await store(own, 60))

        roots = await store(own, 60)
        own.account.garbage.hints |= hints

        assert (hints == GarbageHint.FAILED_UPLOAD) == await goes(own, roots, QUIET_S)
        assert await goes(own, roots, QUIET_S + SOON_S)


async def test_verification_goes_on_between_attempts_but_an_old_one_does_not_count(
    autojump_clock,
) -> None:
    async with collecting() as cluster:
        cluster.pin(FILE, OWN, OTHER)
        cluster.own.kubo.add_blocks(FILE_BLOCKS)
        cluster.own.tracker.report(FILE, TrackerStatus.PIN_ERROR, NO_ROOM)
        verify = cluster.other.tracker.verify = Mock(wraps=cluster.other.tracker.verify)
        for pause_s in (0, 10, VERIFIED_GAP_S + 1):
            await trio.sleep(pause_s)
            await cluster.own.content.garbage.still_blocking({FILE: "why"})

        assert [0, 10, 0] == [round(call.kwargs["max_age_s"]) for call in verify.call_args_list]


@pytest.mark.parametrize("status", [TrackerStatus.PIN_ERROR, TrackerStatus.PIN_QUEUED])
@pytest.mark.parametrize("copy", ["whole", "damaged", "being verified"])
async def test_pin_that_waits_for_room_loses_its_blocks_only_to_a_verified_copy(
    autojump_clock, status, copy
) -> None:
    async with collecting() as cluster:
        cluster.pin(FILE, OWN, OTHER)
        cluster.own.kubo.add_blocks(FILE_BLOCKS)
        cluster.own.tracker.report(FILE, status, NO_ROOM)
        if copy != "whole":
            cluster.other.tracker.damage_found_at[FILE] = 0 if copy == "damaged" else 1000
        await cluster.own.content.garbage.collect_unattended(patience_s=1)

        assert (copy != "whole") == cluster.own.has(FILE_BLOCKS)


async def test_waiting_pin_without_blocks_here_costs_no_verification(autojump_clock) -> None:
    async with collecting() as cluster:
        cluster.pin(FILE, OWN, OTHER, THIRD)
        for member in (cluster.own, cluster.third):
            member.tracker.report(FILE, TrackerStatus.PIN_ERROR, NO_ROOM)
        cluster.other.tracker.damage_found_at[FILE] = 0
        await cluster.own.content.garbage.collect_unattended(patience_s=1)

        assert (True, {}) == (cluster.own.has_collected, cluster.other.tracker.errors)


@pytest.mark.parametrize("is_verified", [True, False])
async def test_verified_copy_frees_the_member_that_waits_but_not_one_that_fetches(
    autojump_clock,
    is_verified,
) -> None:
    async with collecting() as cluster:
        cluster.pin(FILE, OWN, OTHER, THIRD)
        cluster.other.tracker.report(FILE, TrackerStatus.PIN_ERROR, NO_ROOM)
        cluster.third.tracker.report(FILE, TrackerStatus.PINNING)
        for member in cluster.members:
            member.kubo.add_blocks(FILE_BLOCKS)
        if not is_verified:
            cluster.own.tracker.damage_found_at[FILE] = 1000

        assert ({OWN, OTHER} if is_verified else {OWN}) == await cluster.collect()
