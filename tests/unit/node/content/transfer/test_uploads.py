"""When an upload succeeds, and how its blocks reach the holders."""

from collections.abc import Callable
from contextlib import asynccontextmanager, nullcontext
from functools import partial
from unittest.mock import AsyncMock

import pytest
import trio

from keys.peer_id import PeerID
from node.api.pin_names import names_of, without_record
from node.blocks import block_stream, upload_content
from node.blocks.upload_content import MissingBlocks
from node.content.members.member_trackers import MemberTrackers
from node.content.placement.allocation import CannotAllocate
from node.content.transfer import confirmation
from node.content.transfer.delivery import TooFewCopies
from node.content.transfer.uploads import MAX_MOVES
from node.errors import IPFSError
from node.rpc.errors import CallNotSent
from node.rpc.methods import (
    PIN_TRACKER_STATUS,
    PIN_TRACKER_STATUSES,
    PIN_TRACKER_VERIFY,
)
from node.tracker.interface import PinInfo
from node.tracker.verification import Finding
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin, PinMode
from pinstate.state import PinState
from raft_over_libp2p.errors import NoLeader, OutcomeUnknown
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD
from tests.support.node.upload_fakes import Cluster, Holder

ROOT = raw_sha256_cid(b"root")
LARGE = 3 * upload_content.BATCH_BLOCKS


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """The fake blocks have a few bytes, and stand for large ones."""
    monkeypatch.setattr(block_stream, "PIECE_BYTES", 1)
    monkeypatch.setattr(upload_content, "LARGE_BLOCK_BYTES", 1)
    return Cluster()


def pin_of(factor: int, *holders: PeerID) -> Pin:
    allocations = [peer.multihash for peer in holders]
    return Pin.of(
        ROOT, replication_factor_min=factor, replication_factor_max=factor, allocations=allocations
    )


async def store(
    cluster: Cluster, factor: int = -1, *named: PeerID, has_upload_pins: bool = True, **flags: bool
) -> list[PeerID]:
    upload_pins = cluster if has_upload_pins else None
    uploads = cluster.content(upload_pins=upload_pins).uploads
    options = pin_of(factor).replace(user_allocations=tuple(peer.multihash for peer in named))
    [(_, holders)] = await uploads.store([ROOT], options, timeout_s=10, **flags)
    return holders


def after_commit(cluster: Cluster, change: Callable[[], object]) -> None:
    log = cluster.consensus._log

    def log_and_change(*arguments: object) -> None:
        log(*arguments)
        change()

    cluster.consensus._log = log_and_change


@pytest.mark.parametrize("is_pinned", [True, False])
@pytest.mark.parametrize(
    ("options", "is_local", "copies", "holders"),
    [
        ([-1], False, {OTHER, THIRD}, [OWN, OTHER, THIRD]),
        ([1], False, {OTHER}, [OTHER]),
        ([-1], True, set(), [OWN, OTHER, THIRD]),
        ([1], True, set(), [OWN]),
        ([2], True, set(), [OWN, OTHER]),
        ([1, THIRD], True, set(), [THIRD]),
    ],
)
async def test_blocks_and_pin_go_where_ipfs_cluster_puts_them(
    cluster: Cluster,
    autojump_clock: object,
    *,
    is_pinned: bool,
    options: list,
    is_local: bool,
    copies: set,
    holders: list,
) -> None:
    assert holders == await store(cluster, *options, is_local=is_local, is_pinned=is_pinned)
    assert copies == cluster.copies()
    assert is_pinned == (ROOT in cluster.consensus.pins)
    assert ([(False, True)] if is_pinned else []) == cluster.kept


async def test_small_upload_asks_only_the_fastest_other_holder_and_only_once(
    cluster: Cluster, autojump_clock: object
) -> None:
    cluster.holders[OTHER].block_s = 0.01

    await store(cluster)

    assert [[], [PIN_TRACKER_STATUSES]] == [cluster.holders[peer].calls for peer in (OTHER, THIRD)]


async def test_spare_holder_is_asked_if_the_fastest_one_does_not_pin(
    cluster: Cluster, autojump_clock: object
) -> None:
    cluster.holders[OTHER].block_s, cluster.holders[THIRD].is_queued = 0.01, True

    with trio.fail_after(0.2):
        await store(cluster)

    assert [PIN_TRACKER_STATUSES] == cluster.holders[OTHER].calls


async def test_go_holder_is_asked_for_an_ordinary_status(
    cluster: Cluster, autojump_clock: object
) -> None:
    cluster.holders[OTHER].is_go = True

    await store(cluster, 1, OTHER)

    calls = [PIN_TRACKER_STATUSES, PIN_TRACKER_STATUS, PIN_TRACKER_VERIFY]
    assert calls == cluster.holders[OTHER].calls


async def test_go_holder_gets_no_unknown_method_with_each_poll(
    cluster: Cluster, autojump_clock: object
) -> None:
    holder = cluster.holders[OTHER] = Holder(is_go=True, is_queued=True)

    with trio.move_on_after(1):
        await store(cluster, 1, OTHER)

    assert {PIN_TRACKER_STATUS} == set(holder.calls[2:])


async def test_holder_that_was_just_upgraded_must_verify_its_old_copy(
    cluster: Cluster, autojump_clock: object
) -> None:
    cluster.holders[OTHER].is_go = True
    trackers = MemberTrackers(cluster.consensus, cluster, cluster, cluster)
    await trackers.new_pins(OTHER, [ROOT])
    await trackers.verify(OTHER, {ROOT: 0})
    holder = cluster.holders[OTHER] = Holder(had_pin=True)

    await store(cluster, 1, OTHER)

    assert PIN_TRACKER_VERIFY in holder.calls


async def test_blocks_with_different_hash_functions_share_no_stream(
    cluster: Cluster, autojump_clock: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    kinds = set()

    async def blocks(*_: object):
        for cid in (ROOT, raw_sha256_cid(b"leaf"), b"\x01\x55\x13\x40" + bytes(64)):
            yield cid, b"data"

    async def join(_groups, kind, call, item, _size_bytes=0):
        kinds.add(kind)
        return (await call([item]))[0]

    cluster.blocks = blocks
    monkeypatch.setattr("node.work.call_groups.CallGroups.join", join)

    await store(cluster, 1, OTHER, is_pinned=False)

    assert 2 == len(kinds)


@pytest.mark.parametrize(("keep_s", "block_s"), [(3, 0.5), (2, 1)])
async def test_small_content_is_sent_while_it_is_pinned_here_and_committed_after_both(
    cluster: Cluster, autojump_clock: object, keep_s: float, block_s: float
) -> None:
    cluster.keep_s, cluster.holders[OTHER].block_s = keep_s, block_s
    began, times = trio.current_time(), []
    after_commit(cluster, lambda: times.append(trio.current_time() - began))

    await store(cluster, 1, OTHER)

    assert [pytest.approx(3)] == times


async def test_failed_sending_does_not_cancel_the_pin_of_this_peer(
    cluster: Cluster, autojump_clock: object
) -> None:
    cluster.keep_s, began = 5, trio.current_time()
    for holder in cluster.holders.values():
        holder.is_full = True

    with pytest.raises(TooFewCopies):
        await store(cluster, 3)

    assert (5, []) == (trio.current_time() - began, cluster.consensus.committed)


async def test_local_upload_of_pinned_content_is_allocated_to_this_peer(
    cluster: Cluster, autojump_clock: object
) -> None:
    cluster.consensus.pins = PinState([pin_of(1, OTHER)])

    assert OWN == (await store(cluster, 1, is_local=True))[0]


async def test_local_upload_without_upload_pins_waits_for_the_holder(
    cluster: Cluster, autojump_clock: object
) -> None:
    await store(cluster, 1, THIRD, is_local=True, has_upload_pins=False)

    assert {THIRD} == cluster.copies()


@pytest.mark.parametrize("block_count", [1, LARGE])
@pytest.mark.parametrize("flags", [{}, {"is_local": True}, {"is_pinned": False}])
async def test_upload_with_missing_blocks_commits_nothing(
    cluster: Cluster, autojump_clock: object, block_count: int, flags: dict
) -> None:
    cluster.block_count, cluster.lost = block_count, {ROOT}

    with pytest.raises(IPFSError, match="garbage collection"):
        await store(cluster, **flags)

    assert [] == cluster.consensus.committed
    assert not any(holder.blocks for holder in cluster.holders.values())


@pytest.mark.parametrize("is_pinned", [True, False])
@pytest.mark.parametrize("options", [[-1], [1, OWN], [2, OTHER, THIRD]])
async def test_imported_content_with_missing_blocks_commits_nothing_and_blames_no_holder(
    impatient: Cluster, autojump_clock: object, options: list, *, is_pinned: bool
) -> None:
    impatient.lost = {ROOT}

    with pytest.raises(MissingBlocks):
        await store(impatient, *options, is_imported=True, is_pinned=is_pinned)

    assert [] == impatient.consensus.committed


@pytest.mark.parametrize("holder", [OWN, OTHER], ids=["not sent", "sent"])
async def test_imported_content_is_walked_to_its_end_once_and_counted(
    impatient: Cluster, autojump_clock: object, holder: PeerID
) -> None:
    counts, impatient.check_complete = [], AsyncMock(wraps=impatient.check_complete)
    after_commit(impatient, lambda: counts.append(impatient.check_complete.await_count))

    await store(impatient, 1, holder, is_imported=True, note_blocks=counts.append)

    assert [1, impatient.block_count] == counts


async def test_first_read_ends_early_if_the_root_states_a_large_size(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(upload_content, "stated_bytes", lambda _: upload_content.BATCH_BYTES)
    cluster = Cluster(block_count=LARGE)
    content = upload_content.UploadContent(raw_sha256_cid(b"0"), cluster, cluster)

    await content.read(verifies=False)

    assert (64, [], False) == (cluster.blocks_read, content.small, content.has_large_blocks)


async def test_temporary_pin_stays_until_this_peer_has_applied_the_pin(
    cluster: Cluster, autojump_clock: object
) -> None:
    consensus = cluster.consensus
    after_commit(cluster, lambda: vars(consensus).update(unseen=consensus.pins, pins=PinState()))

    await store(cluster, is_local=True)

    assert [(False, True)] == cluster.kept


@pytest.mark.parametrize("error", [None, NoLeader(1)])
async def test_pin_that_is_not_found_after_its_commit_has_an_unknown_outcome(
    cluster: Cluster, autojump_clock: object, error: Exception | None
) -> None:
    after_commit(cluster, lambda: vars(cluster.consensus).update(error=error, pins=PinState()))

    with pytest.raises(OutcomeUnknown):
        await store(cluster, is_local=True)


@pytest.mark.parametrize("factor", [-1, 1])
@pytest.mark.parametrize(
    "fault", [{"is_queued": True}, {"collections": 99}, {"earlier": Pin.of(ROOT, timestamp=10**18)}]
)
async def test_upload_without_reports_does_not_succeed_by_timeout(
    cluster: Cluster, autojump_clock: object, factor: int, fault: dict
) -> None:
    cluster.holders = {OTHER: Holder(**fault), THIRD: Holder(**fault)}

    with pytest.raises(OutcomeUnknown, match=r"needed holders .* other: it"):
        await store(cluster, factor)


@pytest.mark.slow
@pytest.mark.parametrize(
    "fault", [{"collections": 3}, {"stuck_until_s": 240}, {"resets": 3}, {"is_connected": True}]
)
async def test_holder_that_lacks_blocks_gets_them_again(
    cluster: Cluster, autojump_clock: object, fault: dict
) -> None:
    cluster.block_count, cluster.holders[OTHER] = LARGE, Holder(**fault)

    assert [OTHER] == await store(cluster, 1)
    assert {OTHER} == cluster.copies()


@pytest.mark.slow
async def test_slow_transfer_of_large_content_succeeds_in_batches(
    cluster: Cluster, autojump_clock: object
) -> None:
    cluster.block_count, cluster.holders[OTHER] = LARGE, Holder(block_s=50)

    assert [OTHER] == await store(cluster, 1)
    assert upload_content.BATCH_BLOCKS == cluster.largest_batch


async def test_connected_daemon_fetches_large_content_itself(
    cluster: Cluster, autojump_clock: object
) -> None:
    cluster.block_count, cluster.holders[OTHER] = LARGE, Holder(is_connected=True, fetch_s=100)

    await store(cluster, 1)

    assert trio.current_time() >= 100
    assert set() == cluster.copies()


async def test_many_small_blocks_are_sent_also_to_a_connected_daemon(
    autojump_clock: object,
) -> None:
    cluster = Cluster(block_count=LARGE)
    cluster.holders[OTHER] = Holder(is_connected=True, fetch_s=100)

    await store(cluster, 1)

    assert ({OTHER}, True) == (cluster.copies(), trio.current_time() < 100)


@pytest.mark.parametrize(
    ("block_count", "read_again"),
    [(upload_content.SMALL_BLOCKS - 1, 0), (upload_content.SMALL_BLOCKS, 1)],
)
async def test_small_content_of_several_batches_is_read_once(
    autojump_clock: object, block_count: int, read_again: int
) -> None:
    cluster = Cluster(block_count=block_count)

    await store(cluster, 2, OTHER, THIRD)

    assert {OTHER, THIRD} == cluster.copies()
    assert (1 + read_again) * block_count == cluster.blocks_read
    assert upload_content.BATCH_BLOCKS == cluster.largest_batch


@pytest.mark.slow
async def test_holder_gets_two_batches_at_once(cluster: Cluster, autojump_clock: object) -> None:
    cluster.block_count = 6 * upload_content.BATCH_BLOCKS
    cluster.holders[OTHER].block_s = 1 / upload_content.BATCH_BLOCKS

    await store(cluster, 1, OTHER)

    assert ({OTHER}, pytest.approx(3, abs=0.1)) == (cluster.copies(), trio.current_time())


@pytest.mark.slow
@pytest.mark.parametrize("is_connected", [True, False])
async def test_slow_holder_that_is_not_needed_gets_the_blocks(
    cluster: Cluster, autojump_clock: object, *, is_connected: bool
) -> None:
    cluster.block_count = LARGE
    cluster.holders = {
        OTHER: Holder(is_connected=is_connected),
        THIRD: Holder(is_connected=is_connected, block_s=1),
    }

    await store(cluster)

    assert {OTHER, THIRD} == cluster.copies()


@pytest.mark.parametrize(("is_known", "limit_s"), [(False, 6), (True, 1)])
async def test_hanging_holder_that_is_not_needed_is_left_behind(
    cluster: Cluster, autojump_clock: object, *, is_known: bool, limit_s: float
) -> None:
    cluster.holders[THIRD] = Holder(is_hanging=True, is_known_as_failed=is_known)

    await store(cluster)

    assert trio.current_time() < limit_s


@pytest.mark.parametrize("fault", [{"is_down": True}, {"is_hanging": True}, {"is_full": True}])
async def test_holder_that_takes_no_blocks_is_replaced(
    cluster: Cluster, autojump_clock: object, fault: dict
) -> None:
    cluster.holders[OTHER] = Holder(**fault)

    with pytest.raises(TooFewCopies, match="2 of 3 needed holders got the content; other: "):
        await store(cluster, 3)
    assert [] == cluster.consensus.committed
    assert [THIRD] == await store(cluster, 1)


async def test_upload_follows_its_pin_to_another_holder(
    cluster: Cluster, autojump_clock: object
) -> None:
    async def move() -> None:
        await trio.sleep(5)
        await cluster.consensus.log_pin(pin_of(1, THIRD))

    cluster.holders[OTHER].is_queued = True
    async with trio.open_nursery() as nursery:
        nursery.start_soon(move)
        assert [THIRD] == await store(cluster, 1)
    assert THIRD in cluster.copies()


# -- the evidence for success, after which a user may delete the original


@pytest.fixture
def impatient(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """A cluster whose uploads give a holder up after 0.1 s. Its three blocks count as large content."""
    monkeypatch.setattr(upload_content, "BATCH_BLOCKS", 2)
    monkeypatch.setattr(confirmation, "REPORT_WAITS_S", (0.1,))
    monkeypatch.setattr(confirmation, "MAX_VERIFY_S", 0.1)
    return cluster


@pytest.mark.parametrize("holder", [OWN, OTHER], ids=["own", "other"])
@pytest.mark.parametrize(
    "finding", [Finding.DAMAGED, Finding.NOT_CHECKED, Finding.PENDING], ids=lambda f: f.name
)
async def test_unverified_old_copy_confirms_no_upload(
    impatient: Cluster, autojump_clock: object, holder: PeerID, finding: Finding
) -> None:
    impatient.own = impatient.holders[OTHER] = Holder(had_pin=True, finding=finding)

    with pytest.raises(OutcomeUnknown, match="did not verify"):
        await store(impatient, 1, holder)


@pytest.mark.parametrize(
    "fault",
    [
        {"is_down": True},
        {"is_queued": True},
        {"had_pin": True, "verify": AsyncMock(side_effect=CallNotSent("cannot connect"))},
    ],
    ids="-".join,
)
async def test_upload_needs_the_last_of_its_holders_after_the_commit(
    impatient: Cluster, autojump_clock: object, fault: dict
) -> None:
    after_commit(impatient, lambda: vars(impatient.holders[THIRD]).update(fault))

    with pytest.raises(OutcomeUnknown, match="2 of 3 needed holders"):
        await store(impatient, 3)


@pytest.mark.parametrize("change", ["copy is lost", "pin is removed", "pin is direct", "pin moves"])
async def test_upload_notices_a_change_while_its_holder_verifies(
    impatient: Cluster, autojump_clock: object, nursery: trio.Nursery, change: str
) -> None:
    pin = pin_of(1, OTHER)
    holder = impatient.holders[OTHER] = Holder(had_pin=True, verified_at_s=0.05, earlier=pin)
    impatient.holders[THIRD].is_queued = True
    pinsets = {
        "copy is lost": [pin],
        "pin is removed": [],
        "pin is direct": [pin.replace(mode=PinMode.DIRECT, max_depth=0)],
        "pin moves": [pin_of(1, THIRD)],
    }

    async def change_soon() -> None:
        await trio.sleep(0.02)
        holder.is_queued = change == "copy is lost"
        impatient.consensus.pins = PinState(pinsets[change])

    nursery.start_soon(change_soon)
    with pytest.raises(OutcomeUnknown):
        await store(impatient, 1, OTHER)


async def test_direct_pin_that_overtakes_an_upload_does_not_confirm_it(
    cluster: Cluster, autojump_clock: object
) -> None:
    direct = PinState([pin_of(1, OWN).replace(mode=PinMode.DIRECT, max_depth=0)])
    after_commit(cluster, lambda: vars(cluster.consensus).update(pins=direct))

    with pytest.raises(OutcomeUnknown, match="removed meanwhile"):
        await store(cluster, 1, OWN)


async def test_holders_that_report_the_same_kubo_confirm_only_one_copy(
    impatient: Cluster, autojump_clock: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "tests.support.node.upload_fakes.PinInfo", partial(PinInfo, ipfs_id=str(OWN))
    )

    with pytest.raises(OutcomeUnknown, match="shares the IPFS daemon"):
        await store(impatient, 2)


async def test_upload_pins_all_its_blocks_although_the_options_are_direct(
    cluster: Cluster, autojump_clock: object
) -> None:
    direct = pin_of(1).replace(mode=PinMode.DIRECT, max_depth=0)

    await cluster.content().uploads.store([ROOT], direct, timeout_s=10)

    assert -1 == cluster.consensus.pins.get(ROOT).max_depth


async def test_upload_that_keeps_the_stored_options_keeps_the_number_of_copies(
    cluster: Cluster, autojump_clock: object
) -> None:
    cluster.consensus.pins = PinState([pin_of(2, OTHER, THIRD)])

    await cluster.content().uploads.store([ROOT], pin_of(1), amend=lambda _, old: old, timeout_s=10)

    assert 2 == cluster.consensus.pins.get(ROOT).replication_factor_min


# -- damaged copies


@pytest.mark.slow
@pytest.mark.parametrize("finding", [Finding.WHOLE, Finding.HEALED, Finding.UNSUPPORTED])
async def test_upload_waits_for_a_long_verification_of_a_holder_that_had_the_pin(
    cluster: Cluster, autojump_clock: object, finding: Finding
) -> None:
    holder = cluster.holders[OTHER] = Holder(had_pin=True, finding=finding, verified_at_s=200)

    await store(cluster, 1, OTHER)

    assert trio.current_time() >= 200
    assert [PIN_TRACKER_VERIFY, PIN_TRACKER_STATUSES] == holder.calls[-2:]


@pytest.mark.slow
@pytest.mark.parametrize("finding", [Finding.DAMAGED, Finding.NOT_CHECKED])
@pytest.mark.parametrize("holder", [OWN, OTHER], ids=["own", "other"])
async def test_holder_that_had_the_pin_does_not_count_without_a_verification(
    cluster: Cluster, autojump_clock: object, finding: Finding, holder: PeerID
) -> None:
    cluster.block_count = LARGE
    cluster.own = cluster.holders[OTHER] = Holder(had_pin=True, finding=finding)

    with pytest.raises(OutcomeUnknown, match="did not verify the copy that it had: a reason"):
        await store(cluster, 1, holder)


async def test_go_holder_that_had_the_pin_counts_by_its_status(
    cluster: Cluster, autojump_clock: object
) -> None:
    cluster.consensus.pins = PinState([pin_of(1, OTHER)])
    cluster.holders[OTHER] = Holder(had_pin=True, is_go=True)

    assert [OTHER] == await store(cluster, 1, OTHER)


@pytest.mark.parametrize("is_local", [False, True])
async def test_repeated_upload_heals_a_holder_that_it_does_not_need(
    cluster: Cluster, autojump_clock: object, *, is_local: bool
) -> None:
    cluster.consensus.pins = PinState([pin_of(-1)])
    cluster.holders[THIRD] = Holder(had_pin=True, finding=Finding.HEALED, verified_at_s=30)

    await store(cluster, is_local=is_local)

    assert trio.current_time() >= 30


async def test_new_large_upload_verifies_nothing(cluster: Cluster, autojump_clock: object) -> None:
    cluster.block_count = LARGE
    cluster.holders = {peer: Holder(is_connected=True, fetch_s=1) for peer in (OTHER, THIRD)}

    await store(cluster)

    assert upload_content.BATCH_BLOCKS == cluster.blocks_read
    assert not any(holder.verifications for holder in (cluster.own, *cluster.holders.values()))


@pytest.mark.parametrize(
    ("block_count", "flags"), [(3, {}), (3, {"is_pinned": False}), (LARGE, {"is_local": True})]
)
async def test_altered_block_of_the_uploader_is_removed_so_that_a_second_upload_succeeds(
    cluster: Cluster, autojump_clock: object, block_count: int, flags: dict
) -> None:
    cluster.block_count = block_count
    cluster.altered = {b"%d" % (block_count - back) for back in (1, 2)}

    with pytest.raises(IPFSError, match=r"damaged copy of block .* repeat the upload"):
        await store(cluster, 1, OWN, **flags)

    assert [] == cluster.consensus.committed
    assert [OWN] == await store(cluster, 1, OWN, **flags)


@pytest.mark.slow
@pytest.mark.parametrize("options", [[1, OTHER], [2, OTHER, THIRD], [-1]])
async def test_altered_block_that_is_found_while_sending_is_removed_before_any_commit(
    cluster: Cluster, autojump_clock: object, options: list
) -> None:
    cluster.block_count, cluster.altered = LARGE, {b"%d" % (LARGE - 1)}
    cluster.holders[OTHER].block_s = 0.01

    with pytest.raises(IPFSError, match="repeat the upload"):
        await store(cluster, *options)

    assert [] == cluster.consensus.committed
    assert OTHER in await store(cluster, *options)


async def test_large_upload_does_not_succeed_with_only_an_altered_copy_of_the_uploader(
    cluster: Cluster, autojump_clock: object
) -> None:
    cluster.block_count, cluster.altered = LARGE, {b"%d" % (LARGE - 1)}

    with pytest.raises(OutcomeUnknown, match="damaged copy of block"):
        await store(cluster, 1, OWN)

    assert cluster.own.verifications


async def test_uploader_heals_its_own_damaged_pin_first(
    cluster: Cluster, autojump_clock: object
) -> None:
    cluster.own, cluster.altered = Holder(had_pin=True, finding=Finding.DAMAGED), {b"1"}
    with pytest.raises(IPFSError, match="run `raft-node pin verify`"):
        await store(cluster, is_local=True)

    cluster.own.finding = Finding.HEALED
    assert OWN in await store(cluster, is_local=True)


@pytest.mark.slow
async def test_repeated_large_upload_heals_the_uploader_before_it_sends(
    cluster: Cluster, autojump_clock: object
) -> None:
    cluster.consensus.pins = PinState([pin_of(-1)])
    cluster.block_count, cluster.altered = LARGE, {b"%d" % (LARGE - 1)}
    cluster.own = Holder(had_pin=True, finding=Finding.HEALED)

    assert OWN in await store(cluster)


async def test_repeated_upload_removes_an_altered_block_of_an_uploader_that_is_no_holder(
    cluster: Cluster, autojump_clock: object
) -> None:
    cluster.consensus.pins, cluster.altered = PinState([pin_of(1, OTHER)]), {b"1"}

    with pytest.raises(IPFSError, match="it is removed now"):
        await store(cluster, 1, OTHER)

    assert [OTHER] == await store(cluster, 1, OTHER)


# -- everywhere


@pytest.mark.parametrize("fault", [{"is_down": True}, {"is_hanging": True}, {"has_daemon": False}])
async def test_one_copy_is_enough_if_the_other_daemons_have_just_died(
    cluster: Cluster, autojump_clock: object, fault: dict
) -> None:
    cluster.holders[THIRD] = Holder(**fault)
    after_commit(cluster, lambda: vars(cluster.holders[OTHER]).update(fault))

    assert [OWN, OTHER, THIRD] == await store(cluster)


async def test_member_that_has_just_started_must_hold_the_second_copy(
    cluster: Cluster, autojump_clock: object
) -> None:
    cluster.monitor.space = {}
    cluster.holders = {
        peer: Holder(is_down=True, is_known_as_failed=True) for peer in (OTHER, THIRD)
    }
    after_commit(cluster, lambda: vars(cluster.holders[OTHER]).update(is_down=False, block_s=20))

    await store(cluster)

    assert {OTHER} == cluster.copies()


async def test_one_copy_is_not_enough_if_the_other_daemon_is_full(
    cluster: Cluster, autojump_clock: object
) -> None:
    cluster.holders = {OTHER: Holder(is_full=True), THIRD: Holder(is_down=True)}

    with pytest.raises(TooFewCopies, match=r"1 of 2 needed .*other: no space left on device"):
        await store(cluster)


async def test_members_on_one_ipfs_daemon_are_one_copy_of_an_upload(
    cluster: Cluster, autojump_clock: object
) -> None:
    shared = cluster.latest(OWN)
    cluster.latest = lambda _: shared

    with pytest.raises(TooFewCopies, match="shares the IPFS daemon"):
        await store(cluster, 2)
    assert [OWN, OTHER, THIRD] == await store(cluster)


async def store_unpinned_during_a_removal(cluster: Cluster, *named: PeerID) -> None:
    cluster.holders[OTHER].block_s = 1
    async with trio.open_nursery() as nursery:
        nursery.start_soon(partial(store, cluster, 1, *named, is_pinned=False))
        await trio.sleep(1)
        cluster.consensus.members.remove(OTHER)
        del cluster.monitor.space[OTHER]  # The real MetricStore lists only members.


async def test_upload_without_a_pin_replaces_a_removed_holder(cluster, autojump_clock) -> None:
    await store_unpinned_during_a_removal(cluster)

    assert THIRD in cluster.copies()


async def test_upload_without_a_pin_fails_if_its_named_holder_is_removed(cluster, autojump_clock):
    with pytest.RaisesGroup(pytest.RaisesExc(CannotAllocate, match="not a member")):
        await store_unpinned_during_a_removal(cluster, OTHER)


@pytest.mark.parametrize("is_committed", [False, True])
async def test_cancelled_upload_is_in_doubt_only_from_its_commit_on(
    cluster: Cluster, autojump_clock: object, is_committed: bool
) -> None:
    released = []

    @asynccontextmanager
    async def keep(*_):
        yield
        released.append(ROOT)

    cluster.keep, cluster.holders[OTHER].block_s = keep, 0 if is_committed else 10

    with trio.move_on_after(1) as upload:
        after_commit(cluster, upload.cancel)
        await store(cluster, 1, OTHER)

    assert upload.cancelled_caught
    assert released == ([] if is_committed else [ROOT])


@pytest.mark.parametrize(("overwrites", "is_stored"), [(2, True), (MAX_MOVES, False)])
async def test_upload_writes_its_name_again_if_an_equal_upload_has_overwritten_it(
    cluster: Cluster, autojump_clock, overwrites: int, is_stored: bool
) -> None:
    left = iter(range(overwrites))

    def overwrite() -> None:
        if next(left, None) is not None:  # A Go leader takes this write, whatever is stored.
            ours = without_record(cluster.consensus.pins.get(ROOT))
            cluster.consensus.pins = PinState([ours.replace(name="other")])

    after_commit(cluster, overwrite)

    with nullcontext() if is_stored else pytest.raises(OutcomeUnknown, match="lost its name"):
        await store(cluster)

    assert ["other", *[""] * is_stored] == list(names_of(cluster.consensus.pins.get(ROOT)))


async def test_upload_takes_no_copy_and_no_time_from_its_own_name(cluster, autojump_clock) -> None:
    cluster.consensus.pins = PinState([pin_of(-1)])
    options = pin_of(1).replace(expire_at=2**32 * 10**9)

    [(pin, _)] = await cluster.content(upload_pins=cluster).uploads.store(
        [ROOT], options, timeout_s=10
    )

    assert (True, None) == (pin.is_everywhere, pin.expire_at)
