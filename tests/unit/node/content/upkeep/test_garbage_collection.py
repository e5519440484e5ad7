"""A requested garbage collection deletes no block that a pin may need."""

import math
from functools import partial
from unittest.mock import AsyncMock

import pytest
import trio

from node.content.upkeep import garbage_collection
from node.errors import IPFSError
from node.ipfs.repo_info import REPO_GC
from node.rpc.errors import CallOutcomeUnknown
from node.tracker.interface import TrackerStatus
from node.tracker.verification import DAMAGED
from pinstate.cid import raw_sha256_cid
from pinstate.limits import PAGE_PINS
from pinstate.pin import PinType
from raft_over_libp2p.errors import NoLeader
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD
from tests.support.node.collection_rig import FILE, FILE_BLOCKS, LEAVES, collecting
from tests.unit.node.content.upkeep.verify_rig import member_with, pin_on

ALL = {OWN, OTHER, THIRD}
BLOCK = raw_sha256_cid(b"block")
UNFINISHED = [TrackerStatus.PIN_QUEUED, TrackerStatus.PINNING, TrackerStatus.UNEXPECTEDLY_UNPINNED]
with_and_without_go = pytest.mark.parametrize("go", [(), (OTHER,)], ids=["python", "go"])


@with_and_without_go
async def test_collection_deletes_the_spare_blocks_of_a_stored_pin(autojump_clock, go) -> None:
    async with collecting(go=go) as cluster:
        cluster.pin(FILE, OTHER)
        cluster.pin(BLOCK, type=PinType.META)
        cluster.other.store_file()
        cluster.own.kubo.add_blocks(FILE_BLOCKS)

        assert await cluster.collect() == ALL
        assert ({}, FILE_BLOCKS) == (cluster.own.kubo.blocks, cluster.other.kubo.blocks)


async def test_local_collection_leaves_other_members_alone(autojump_clock) -> None:
    async with collecting() as cluster:
        assert {OWN} == await cluster.collect(is_local=True)


# -- pins without a good copy


@pytest.mark.parametrize("status", [*UNFINISHED, TrackerStatus.PIN_ERROR], ids=lambda s: s.name)
async def test_no_member_collects_while_a_file_has_no_copy(autojump_clock, status) -> None:
    async with collecting() as cluster:
        cluster.pin(FILE, OTHER)
        cluster.other.tracker.report(FILE, status)
        cluster.third.kubo.add_blocks(LEAVES)

        assert set() == await cluster.collect()
        assert cluster.third.has(LEAVES)


async def test_forced_collection_runs_although_a_file_has_no_copy(autojump_clock) -> None:
    async with collecting() as cluster:
        cluster.pin(FILE, OTHER)
        cluster.other.tracker.report(FILE, TrackerStatus.PIN_ERROR)

        assert await cluster.collect(force=True) == ALL


async def test_member_with_a_lost_block_names_it_and_collects_only_by_force(autojump_clock) -> None:
    async with collecting() as cluster:
        cluster.pin(BLOCK, OTHER)
        cluster.other.tracker.report(BLOCK, TrackerStatus.PIN_ERROR)
        cluster.own.kubo.add_blocks({BLOCK: b"block"})

        [refusal] = await cluster.own.content.garbage.collect(is_local=True)

        assert refusal.pins == {BLOCK: "no holder reports a copy"}
        assert await cluster.collect(force=True) == ALL


async def test_collection_runs_when_the_awaited_pin_is_stored(autojump_clock) -> None:
    async with collecting() as cluster:
        cluster.pin(FILE, OTHER)
        cluster.other.tracker.report(FILE, TrackerStatus.PINNING)
        cluster.after(1, cluster.other.tracker.report, FILE, TrackerStatus.PINNED)

        assert await cluster.collect() == ALL


async def test_only_the_whole_holder_collects_while_another_copy_is_damaged(autojump_clock) -> None:
    async with collecting() as cluster:
        cluster.pin(FILE, OWN, OTHER)
        cluster.own.store_file()
        # An empty root has no links, so a garbage collection would delete all leaves.
        cluster.own.kubo.damage(FILE, "empty")
        cluster.own.tracker.report(FILE, TrackerStatus.PIN_ERROR, DAMAGED)

        assert {OTHER} == await cluster.collect()
        assert cluster.own.has(LEAVES)


async def test_collection_waits_for_the_verification_that_finds_damage(autojump_clock) -> None:
    async with collecting() as cluster:
        cluster.pin(FILE, OTHER)
        cluster.other.tracker.damage_found_at[FILE] = 3

        assert set() == await cluster.collect(is_local=True)


@pytest.mark.parametrize("trouble", ["is down", "has an outage", "has no IPFS", "has left"])
async def test_silence_of_the_only_holder_allows_no_collection(autojump_clock, trouble) -> None:
    async with collecting() as cluster:
        cluster.pin(FILE, OTHER)
        cluster.other.tracker.outage = "no answer" if trouble == "has an outage" else ""
        cluster.other.tracker.has_ipfs = trouble != "has no IPFS"
        if trouble == "is down":
            cluster.down.add(OTHER)
        if trouble == "has left":
            cluster.own.consensus.members.remove(OTHER)

        assert set() == await cluster.collect()


@with_and_without_go
@pytest.mark.parametrize("holders", [(OTHER,), (OWN, OTHER)], ids=["alone", "with a failed one"])
async def test_holder_that_has_not_applied_its_pin_allows_no_collection(
    autojump_clock, go, holders
) -> None:
    async with collecting(go=go) as cluster:
        cluster.pin(FILE, *holders, lagging=[OTHER])
        if OWN in holders:
            cluster.own.tracker.report(FILE, TrackerStatus.PIN_ERROR)

        assert set() == await cluster.collect()


async def test_copy_of_an_earlier_direct_pin_allows_no_collection(autojump_clock) -> None:
    async with collecting() as cluster:
        cluster.pin(FILE, OTHER, max_depth=0, timestamp=10**9)
        cluster.pin(FILE, OTHER, lagging=[OTHER])

        assert set() == await cluster.collect()


async def test_former_holder_that_has_not_applied_a_move_is_no_copy(autojump_clock) -> None:
    async with collecting(go=[OTHER]) as cluster:
        cluster.pin(FILE, OTHER)
        cluster.pin(FILE, OWN, lagging=[OTHER])
        cluster.own.tracker.report(FILE, TrackerStatus.PIN_ERROR)

        assert set() == await cluster.collect()


async def test_member_without_ipfs_is_no_copy_of_a_pin_for_all_members(autojump_clock) -> None:
    async with collecting() as cluster:
        cluster.pin(FILE, lagging=[OTHER, THIRD])
        cluster.own.tracker.has_ipfs = False

        assert set() == await cluster.collect()


async def test_collection_sees_a_pin_that_this_peer_had_not_applied(autojump_clock) -> None:
    async with collecting() as cluster:
        cluster.pin(FILE, OTHER, lagging=[OWN])
        cluster.other.tracker.report(FILE, TrackerStatus.PINNING)

        assert set() == await cluster.collect()


async def test_member_without_a_leader_collects_only_by_force(autojump_clock) -> None:
    async with collecting() as cluster:
        cluster.own.consensus.error = NoLeader("no leader")

        assert set() == await cluster.collect()
        assert await cluster.collect(force=True) == ALL


@pytest.mark.parametrize(
    "status", [TrackerStatus.PINNED, TrackerStatus.PINNING], ids=lambda s: s.name
)
async def test_collection_that_a_go_member_requests_has_the_same_guards(
    autojump_clock, status
) -> None:
    async with collecting() as cluster:
        cluster.pin(FILE, OWN)
        cluster.own.tracker.report(FILE, status)

        await REPO_GC.call(cluster.other.client, OWN, None, timeout_s=60)

        is_stored = status is TrackerStatus.PINNED
        assert [is_stored, False, False] == [member.has_collected for member in cluster.members]


# -- members that may have a needed block


@pytest.mark.parametrize("is_readable", [True, False])
async def test_block_without_a_copy_stops_the_collection_where_it_may_be(
    autojump_clock, is_readable
) -> None:
    async with collecting(go=[THIRD]) as cluster:
        cluster.pin(BLOCK, OWN)
        cluster.own.tracker.report(BLOCK, TrackerStatus.PIN_ERROR)
        cluster.other.kubo.add_blocks({BLOCK: b"block"})
        cluster.other.kubo.unreadable = set() if is_readable else {BLOCK}

        assert {OWN} == await cluster.collect()


async def test_needed_block_that_arrives_just_before_the_collection_stays(autojump_clock) -> None:
    async with collecting() as cluster:
        cluster.pin(BLOCK, OWN)
        cluster.own.tracker.report(BLOCK, TrackerStatus.PINNING)
        cluster.hold(cluster.own.ipfs.gate.uploading(), garbage_collection.SETTLE_S + 6)
        cluster.after(
            garbage_collection.SETTLE_S + 5, cluster.own.kubo.add_blocks, {BLOCK: b"block"}
        )

        assert {OTHER, THIRD} == await cluster.collect()


@pytest.mark.parametrize("status", UNFINISHED, ids=lambda s: s.name)
async def test_holder_does_not_collect_the_blocks_of_its_unfinished_pin(
    autojump_clock, status
) -> None:
    async with collecting() as cluster:
        cluster.pin(FILE, OWN, OTHER)
        cluster.own.tracker.report(FILE, status)
        cluster.own.kubo.add_blocks(FILE_BLOCKS)

        assert {OTHER, THIRD} == await cluster.collect()


@pytest.mark.parametrize("trouble", ["outage", "error", "no status", "no IPFS"])
async def test_member_that_cannot_tell_its_pins_does_not_collect(autojump_clock, trouble) -> None:
    async with collecting() as cluster:
        tracker = cluster.other.tracker
        cluster.pin(FILE, OWN, OTHER)
        cluster.own.tracker.report(FILE, TrackerStatus.PINNED)
        tracker.report(FILE, TrackerStatus.PINNING)
        if trouble == "outage":
            tracker.outage = "no answer"
        elif trouble == "error":
            tracker.status = AsyncMock(side_effect=IPFSError("no answer"))
        else:
            status = TrackerStatus.REMOTE if trouble == "no IPFS" else TrackerStatus.CLUSTER_ERROR
            cluster.after(0.2, tracker.report, FILE, status)

        assert {OWN, THIRD} == await cluster.collect()


async def test_holder_whose_status_fails_without_a_message_does_not_collect(autojump_clock) -> None:
    async with collecting() as cluster:
        cluster.pin(FILE, OWN, OTHER)
        cluster.own.kubo.add_blocks(FILE_BLOCKS)
        cluster.own.tracker.report(FILE, TrackerStatus.PINNING)
        failing = AsyncMock(side_effect=IPFSError(""))
        cluster.after(0.2, setattr, cluster.own.tracker, "status", failing)

        assert {OTHER, THIRD} == await cluster.collect()


async def test_no_member_collects_if_too_many_pins_have_no_copy(
    autojump_clock, monkeypatch
) -> None:
    monkeypatch.setattr(garbage_collection, "MAX_EXPOSED_PINS", 1)
    async with collecting() as cluster:
        for cid in LEAVES:
            cluster.pin(cid, OWN)
            cluster.own.tracker.report(cid, TrackerStatus.PIN_ERROR)

        assert set() == await cluster.collect()


async def test_collection_looks_at_further_lost_pins_when_the_first_are_restored(
    autojump_clock, monkeypatch
) -> None:
    monkeypatch.setattr(garbage_collection, "MAX_RESTORING_PINS", 1)
    async with collecting() as cluster:
        cluster.own.kubo.add_blocks(LEAVES)
        for cid in LEAVES:
            cluster.pin(cid, OWN, OTHER)
            cluster.own.tracker.report(cid, TrackerStatus.PIN_QUEUED)
        cluster.after(0.2, cluster.own.tracker.report, min(LEAVES), TrackerStatus.PINNED)

        assert {OTHER, THIRD} == await cluster.collect()


async def test_long_queues_hide_no_file_without_a_copy(autojump_clock, monkeypatch) -> None:
    monkeypatch.setattr(garbage_collection, "MAX_RESTORING_PINS", 0)
    async with collecting() as cluster:
        for member, cid in zip(cluster.members, LEAVES, strict=True):
            cluster.pin(cid)
            member.tracker.report(cid, TrackerStatus.PIN_QUEUED)
        cluster.pin(FILE, OWN)
        cluster.own.tracker.report(FILE, TrackerStatus.PIN_ERROR)

        assert set() == await cluster.collect()


async def test_many_blocks_without_a_copy_hide_no_unfinished_pin(
    autojump_clock, monkeypatch
) -> None:
    monkeypatch.setattr(garbage_collection, "MAX_RESTORING_PINS", 1)
    monkeypatch.setattr(garbage_collection, "SETTLE_S", 0)
    async with collecting() as cluster:
        cluster.own.kubo.add_blocks(FILE_BLOCKS)
        for cid in (FILE, *(raw_sha256_cid(b"%d" % number) for number in range(32))):
            cluster.pin(cid, OWN, *[OTHER] * (cid == FILE))
            cluster.own.tracker.report(cid, TrackerStatus.PIN_QUEUED)

        assert set() == await cluster.collect(is_local=True)


async def test_go_holder_does_not_collect_while_it_fetches_a_pin(autojump_clock) -> None:
    async with collecting(go=[OTHER]) as cluster:
        cluster.pin(FILE, OWN, OTHER)
        cluster.other.tracker.report(FILE, TrackerStatus.PINNING)

        assert {OWN, THIRD} == await cluster.collect()


async def test_member_that_pins_on_no_kubo_does_not_collect(autojump_clock) -> None:
    async with collecting() as cluster:
        cluster.other.tracker.has_ipfs = False

        assert {OWN, THIRD} == await cluster.collect()


# -- a member's own uploads and pins


async def test_forced_collection_spares_a_running_upload(autojump_clock) -> None:
    async with collecting() as cluster:
        cluster.hold(cluster.other.ipfs.gate.uploading(), math.inf)

        assert {OWN, THIRD} == await cluster.collect(force=True)


@pytest.mark.parametrize("error", ["", "no block arrived"], ids=["first attempt", "retry"])
async def test_forced_collection_spares_a_running_pin_unless_it_has_failed_before(
    autojump_clock, error
) -> None:
    async with collecting() as cluster:
        cluster.own.kubo.add_blocks({FILE: FILE_BLOCKS[FILE]})
        cluster.own.tracker.report(FILE, TrackerStatus.PINNING, error)
        cluster.start_soon(partial(cluster.own.ipfs.pin, FILE, max_depth=-1))
        await trio.sleep(1)

        assert ({OWN} if error else set()) == await cluster.collect(is_local=True, force=True)


async def test_member_that_is_down_is_not_asked_to_verify_each_page(autojump_clock) -> None:
    cids = [raw_sha256_cid(b"%d" % number) for number in range(3 * PAGE_PINS)]
    member = member_with(*(pin_on(OTHER, cid=cid) for cid in cids))
    member.client.call = AsyncMock(side_effect=CallOutcomeUnknown("stream reset"))
    content = member.content()
    content.surveyor.recover = AsyncMock()
    content.surveyor.unusual = AsyncMock(side_effect=NoLeader("the collection ends here"))

    await content.garbage.collect()

    assert 1 == member.client.call.await_count
