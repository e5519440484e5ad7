"""Expired pins, also with wrong clocks and later writes."""

from collections import Counter
from unittest.mock import patch

import pytest
import trio

from node.api.pin_merging import merged
from node.errors import IPFSError
from node.rpc.errors import RemoteError
from node.rpc.wire import ErrorType
from pinstate.pin import NANOSECONDS_PER_S, Pin, PinType
from pinstate.state import PinState
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Member, MetricStore
from tests.support.node.world import PEERS, three_peers
from tests.unit.node.content.upkeep_rig import (
    CIDS,
    DAY_S,
    EXPIRY,
    OTHER_ID,
    OWN_ID,
    SYNC_S,
    THIRD_ID,
    held_by,
    nearest_to,
    parts_for,
    task_of,
    upkeep,
)


async def test_responsible_member_removes_expired_pins(autojump_clock) -> None:
    member = Member()
    ours, theirs = nearest_to(OWN_ID), nearest_to(OTHER_ID)
    pins = [Pin.of(cid).replace(expire_at=EXPIRY) for cid in ours + theirs]

    async with upkeep(member, *pins, Pin.of(b"\x01\x55\x00\x00"), disable_repinning=True):
        await trio.sleep(SYNC_S + 10)

    assert set(ours) == set(member.consensus.unpinned)


async def test_expiry_that_release_0_7_gave_one_name_takes_no_other_name(autojump_clock) -> None:
    member = Member()
    [shared, single, *_] = nearest_to(OWN_ID)
    pins = [merged(Pin.of(cid, name="a"), None, 1, 0) for cid in (shared, single)]
    pins[0] = merged(Pin.of(shared, name="b"), pins[0], 1, 0)

    async with upkeep(member, *(p.replace(expire_at=EXPIRY) for p in pins), disable_repinning=True):
        await trio.sleep(SYNC_S + 10)

    assert [single] == member.consensus.unpinned


@pytest.mark.slow
async def test_nearest_live_member_removes_expired_pins_of_a_dead_one(autojump_clock) -> None:
    member = Member()
    [cid, *_] = nearest_to(OTHER_ID, OWN_ID)
    member.monitor.silent = {OTHER}

    async with upkeep(member, Pin.of(cid).replace(expire_at=EXPIRY)):
        await trio.sleep(SYNC_S + 10)

    assert [cid] == member.consensus.unpinned


@pytest.mark.slow
async def test_next_member_removes_pins_that_the_responsible_one_leaves(autojump_clock) -> None:
    member = Member()
    [second, *_], [third, *_] = nearest_to(OTHER_ID, OWN_ID), nearest_to(THIRD_ID, OTHER_ID)

    async with upkeep(member, *(Pin.of(cid).replace(expire_at=EXPIRY) for cid in (second, third))):
        await trio.sleep(2.5 * SYNC_S)
        assert not member.consensus.unpinned
        await trio.sleep(SYNC_S)
        assert [second] == member.consensus.unpinned
        await trio.sleep(2 * SYNC_S)
        assert [second, third] == member.consensus.unpinned


@pytest.mark.slow
async def test_pin_stays_if_this_peer_has_not_applied_its_new_expiry_yet(autojump_clock) -> None:
    member = Member()
    [cid, *_] = nearest_to(OWN_ID)

    async with upkeep(member, Pin.of(cid).replace(expire_at=EXPIRY)):
        member.consensus.unseen = PinState([Pin.of(cid).replace(expire_at=100 * EXPIRY)])
        await trio.sleep(SYNC_S + 10)

    assert not member.consensus.unpinned


@pytest.mark.slow
@pytest.mark.parametrize("wrong", [OWN, OTHER])
async def test_clock_that_is_ahead_expires_no_pin_early(autojump_clock, wrong) -> None:
    member = Member(clock_offsets_s={wrong: 2 * DAY_S})
    expired, alive, *_ = nearest_to(OWN_ID)
    pins = (
        Pin.of(expired).replace(expire_at=EXPIRY),
        Pin.of(alive).replace(expire_at=DAY_S * NANOSECONDS_PER_S),
    )

    async with upkeep(member, *pins):
        await trio.sleep(SYNC_S + 10)

    assert [expired] == member.consensus.unpinned


@pytest.mark.slow
async def test_peer_that_lags_does_not_take_its_own_clock_for_the_majority(autojump_clock) -> None:
    member = Member(clock_offsets_s={OWN: 2 * DAY_S})
    member.consensus.early_voters = [OWN]

    async with upkeep(
        member, *(Pin.of(c).replace(expire_at=DAY_S * NANOSECONDS_PER_S) for c in CIDS)
    ):
        await trio.sleep(SYNC_S + 10)

    assert not member.consensus.unpinned


@pytest.mark.slow
async def test_nothing_expires_without_a_majority_for_the_time(autojump_clock) -> None:
    member = Member(clock_offsets_s={OTHER: DAY_S})
    member.monitor.silent = {THIRD}

    async with upkeep(member, *(Pin.of(cid).replace(expire_at=EXPIRY) for cid in CIDS)):
        await trio.sleep(SYNC_S + 10)

    assert not member.consensus.unpinned


@pytest.mark.slow
@pytest.mark.parametrize("expire_at", [1 * NANOSECONDS_PER_S, None], ids=["expiry", "move"])
async def test_expiry_does_not_undo_a_write_that_overtakes_it(autojump_clock, expire_at) -> None:
    member = Member()
    member.consensus.commit_s, member.monitor.silent = 10, {OTHER}
    [cid, *_] = nearest_to(OWN_ID)
    later = PinState([held_by(THIRD_ID, cid, name="later")])

    async with upkeep(member, held_by(OTHER_ID, cid, expire_at=expire_at)):
        await trio.sleep(8)
        member.consensus.pins = later
        await trio.sleep(60)

    assert later == member.consensus.pins


@pytest.mark.parametrize(("written_s", "is_removed"), [(5, True), (50, False)])
async def test_shards_expire_with_their_root_unless_they_are_added_again(
    autojump_clock, monkeypatch, written_s, is_removed
) -> None:
    member, cids = Member(), nearest_to(OWN_ID)[:3]
    first = Pin(cid=cids[0], type=PinType.SHARD, expire_at=EXPIRY)
    second = Pin(cid=cids[1], type=PinType.SHARD, timestamp=written_s * NANOSECONDS_PER_S)
    root = Pin(cid=cids[2], type=PinType.META, expire_at=EXPIRY, timestamp=5 * NANOSECONDS_PER_S)

    async def parts_of(*_):
        return [first, second]

    monkeypatch.setattr("node.content.upkeep.expiry.parts_of", parts_of)
    async with upkeep(member, first, second, root):
        await trio.sleep(SYNC_S + 10)

    assert (cids if is_removed else []) == member.consensus.unpinned


@pytest.mark.slow
async def test_live_members_share_the_pins_of_a_dead_one(autojump_clock) -> None:
    async with three_peers() as three, trio.open_nursery() as nursery:
        dead, *live = sorted(three.peers.values(), key=lambda peer: peer.raft.is_leader)
        monitor = MetricStore(dict.fromkeys(PEERS, 1))
        for cid in CIDS:
            await three.leader.log_pin(held_by(dead.peer_id.multihash, cid))
        for consensus in live:
            member = Member(consensus=consensus, monitor=monitor)
            nursery.start_soon(parts_for(member).run)
        await trio.sleep(1)

        three.cut_off(dead.peer_id)
        monitor.silent = {dead.peer_id}
        await trio.sleep(20)

        holders = Counter(pin.allocations[0] for pin in live[0].state().list())
        assert {peer.peer_id.multihash for peer in live} == set(holders)
        assert live[0].state() == live[1].state()
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("expire_at", [EXPIRY, None])
async def test_unknown_time_is_a_failure_only_if_a_pin_can_expire(
    autojump_clock, expire_at
) -> None:
    member = Member()

    async with upkeep(member, Pin.of(CIDS[0]).replace(expire_at=expire_at)) as content:
        of_first_release = RemoteError("rpc: can't find service PinTracker", ErrorType.SERVER)
        with patch.object(member.client, "call", side_effect=of_first_release):
            await trio.sleep(SYNC_S)
        assert bool(expire_at) == task_of(content, "expiry").is_failing
        await trio.sleep(40)
        assert not task_of(content, "expiry").is_failing


@pytest.mark.parametrize("has_daemon", [True, False])
async def test_unreadable_shards_are_a_failure_only_with_a_daemon(
    autojump_clock, has_daemon
) -> None:
    member = Member()
    root, *parts = member.store_sharded_file(nearest_to(OWN_ID)[0])
    member.ipfs.has_daemon, member.ipfs.error = has_daemon, IPFSError("no block")

    async with upkeep(member, root.replace(expire_at=EXPIRY), *parts) as content:
        await trio.sleep(2 * SYNC_S)

    task = task_of(content, "expiry")
    assert has_daemon == task.is_failing == ("no block" in task.last_error)
    assert not member.consensus.unpinned
