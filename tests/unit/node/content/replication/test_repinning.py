"""Lost holders are replaced."""

from unittest.mock import AsyncMock

import pytest
import trio

from node.content.placement.allocation import nearest_peers
from node.pinset.scanning import ScanningIndex
from node.rpc.peer_description import IPFSDescription
from node.rpc.pin_status import encode_pin_info
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.cid import raw_sha256_cid
from pinstate.pin import NANOSECONDS_PER_S, Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import NoLeader, OutcomeUnknown
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Member
from tests.support.node.watched_pins import WatchedPins
from tests.unit.node.content.upkeep_rig import (
    CIDS,
    DAY_S,
    EXPIRY,
    FIFTH,
    FOURTH,
    OTHER_ID,
    OWN_ID,
    SYNC_S,
    THIRD_ID,
    held_by,
    holders,
    nearest_to,
    upkeep,
)


def roomiest() -> Member:
    """Return a member that has so much more space than the others that it gets all moved pins."""
    member = Member()
    member.monitor.space[OWN] = 1000
    return member


async def test_pins_of_a_silent_member_are_moved_soon(autojump_clock) -> None:
    member = roomiest()
    ours, theirs = nearest_to(OWN_ID), nearest_to(THIRD_ID)

    async with upkeep(member, *(held_by(OTHER_ID, cid) for cid in ours + theirs)):
        member.monitor.silent = {OTHER}
        await trio.sleep(20)

    assert dict.fromkeys(ours, (OWN_ID,)) == holders(member)


async def test_pins_of_a_silent_member_stay_if_repinning_is_disabled(autojump_clock) -> None:
    member = Member()

    async with upkeep(member, *(held_by(OTHER_ID, c) for c in CIDS), disable_repinning=True) as d:
        member.monitor.silent = {OTHER}
        await trio.sleep(5 * SYNC_S)
        await d.repinning.vacate(OTHER)

    assert not member.consensus.committed


async def test_full_holder_counts_when_a_silent_one_is_replaced(autojump_clock) -> None:
    member = Member()
    [cid, *_] = nearest_to(OWN_ID)
    factors = {"replication_factor_min": 2, "replication_factor_max": 2}
    del member.monitor.space[THIRD]

    async with upkeep(member, Pin.of(cid, allocations=(THIRD_ID, OTHER_ID), **factors)):
        member.monitor.silent = {OTHER}
        await trio.sleep(20)

    assert {cid: (THIRD_ID, OWN_ID)} == holders(member)


@pytest.mark.slow
async def test_pins_of_two_silent_members_are_moved(autojump_clock) -> None:
    member = Member()
    member.consensus.members = [OWN, OTHER, THIRD, FOURTH, FIFTH]
    member.monitor.silent = {OTHER, THIRD}
    cids = [
        c
        for c in CIDS
        if nearest_peers(c, [OWN_ID, FOURTH.multihash, FIFTH.multihash])[0] == OWN_ID
    ]
    pins = [held_by((OTHER_ID, THIRD_ID)[n % 2], cid) for n, cid in enumerate(cids)]

    async with upkeep(member, *pins):
        await trio.sleep(SYNC_S + 20)

    assert dict.fromkeys(cids, (OWN_ID,)) == holders(member)


@pytest.mark.slow
async def test_pins_are_moved_although_most_members_are_silent_non_voters(autojump_clock) -> None:
    member = Member()
    member.consensus.non_voters = member.monitor.silent = {OTHER, THIRD}

    async with upkeep(member, held_by(OTHER_ID, CIDS[0])):
        await trio.sleep(SYNC_S + 20)

    assert {CIDS[0]: (OWN_ID,)} == holders(member)


@pytest.mark.slow
async def test_voter_without_metrics_does_not_keep_pins_on_a_dead_member(autojump_clock) -> None:
    member = Member()
    member.monitor.silent = {OTHER, THIRD}
    member.directory.ipfs[THIRD] = IPFSDescription(error="this peer has no IPFS daemon")

    async with upkeep(member, held_by(OTHER_ID, CIDS[0])):
        await trio.sleep(SYNC_S + 20)

    assert {CIDS[0]: (OWN_ID,)} == holders(member)


@pytest.mark.slow
async def test_member_that_hears_nobody_moves_no_pins(autojump_clock) -> None:
    member = Member()

    async with upkeep(member, *(held_by(OTHER_ID, cid) for cid in CIDS)):
        member.monitor.silent = {OTHER, THIRD}
        await trio.sleep(5 * SYNC_S)

    assert not member.consensus.committed


@pytest.mark.slow
async def test_pins_are_moved_when_there_is_a_leader_again(autojump_clock) -> None:
    member = Member()
    [cid, *_] = nearest_to(OWN_ID)

    async with upkeep(member, held_by(OTHER_ID, cid)):
        member.monitor.silent = {OTHER}
        member.consensus.error = NoLeader("no leader")
        await trio.sleep(100)
        assert not member.consensus.committed
        member.consensus.error = None
        await trio.sleep(40)

    assert {cid: (OWN_ID,)} == holders(member)


@pytest.mark.slow
async def test_pins_are_moved_again_after_an_unknown_outcome(autojump_clock, monkeypatch) -> None:
    member = Member()
    [cid, *_] = nearest_to(OWN_ID)
    log, errors = member.consensus.log_if_unchanged, [OutcomeUnknown("leadership was lost")]

    async def fail_once(changes, *, timeout_s: float) -> list[bool]:
        if errors:
            raise errors.pop()
        return await log(changes, timeout_s=timeout_s)

    monkeypatch.setattr(member.consensus, "log_if_unchanged", fail_once)
    async with upkeep(member, held_by(OTHER_ID, cid)):
        member.monitor.silent = {OTHER}
        await trio.sleep(60)

    assert {cid: (OWN_ID,)} == holders(member)


@pytest.mark.slow
async def test_pins_stay_when_their_holder_returns_meanwhile(autojump_clock, monkeypatch) -> None:
    monkeypatch.setattr("node.limits.BACKGROUND_BATCH_PINS", 4)
    member = Member()
    member.consensus.commit_s = 1.0
    ours = nearest_to(OWN_ID)

    async with upkeep(member, *(held_by(OTHER_ID, cid) for cid in ours)):
        member.monitor.silent = {OTHER}
        await trio.sleep(5.5)
        member.monitor.silent = set()
        await trio.sleep(5 * SYNC_S)

    assert 4 == len(holders(member)) < len(ours)


async def test_pins_of_a_removed_member_are_moved(autojump_clock) -> None:
    member = roomiest()
    member.consensus.members = [OWN, OTHER, THIRD, FOURTH]
    ours = nearest_to(OWN_ID)

    async with upkeep(member, *(held_by(FOURTH.multihash, cid) for cid in ours)):
        member.consensus.members = [OWN, OTHER, THIRD]
        await trio.sleep(20)

    assert dict.fromkeys(ours, (OWN_ID,)) == holders(member)


async def test_all_pins_of_a_member_are_moved_before_its_removal(autojump_clock) -> None:
    member = roomiest()
    pins = [held_by((OWN_ID, OTHER_ID)[n % 2], cid) for n, cid in enumerate(CIDS)]

    async with upkeep(member, *pins) as content:
        await content.repinning.vacate(OTHER)
        assert dict.fromkeys(CIDS[1::2], (OWN_ID, OTHER_ID)) == holders(member)
        await trio.sleep(10)

    assert dict.fromkeys(CIDS[1::2], (OWN_ID,)) == holders(member)


@pytest.mark.slow
@pytest.mark.parametrize(("commit_s", "pause_s"), [(0.02, 0.02), (0.25, 0.1)])
async def test_moving_many_pins_leaves_pauses_for_other_writes(
    autojump_clock, commit_s: float, pause_s: float
) -> None:
    member = Member()
    member.consensus.commit_s = commit_s
    cids = [raw_sha256_cid(number.to_bytes(2, "big")) for number in range(640)]

    async with upkeep(member, *(held_by(OTHER_ID, cid) for cid in cids)) as content:
        start = trio.current_time()
        await content.repinning.vacate(OTHER)

    assert 640 == len(holders(member))
    assert 5 * (commit_s + pause_s) == pytest.approx(trio.current_time() - start)


@pytest.mark.slow
async def test_pins_expire_while_those_of_a_lost_member_are_moved(
    autojump_clock, monkeypatch
) -> None:
    monkeypatch.setattr("node.limits.BACKGROUND_BATCH_PINS", 1)
    member = Member()
    member.consensus.commit_s, member.monitor.silent = 60, {OTHER}
    expiring, *ours = nearest_to(OWN_ID)

    async with upkeep(
        member, Pin.of(expiring).replace(expire_at=EXPIRY), *(held_by(OTHER_ID, c) for c in ours)
    ):
        await trio.sleep(SYNC_S + 100)

    assert [expiring] == member.consensus.unpinned
    assert 0 < len(holders(member)) < len(ours)


@pytest.mark.slow
async def test_healthy_pinset_is_read_only_once(autojump_clock, monkeypatch) -> None:
    member = Member()
    pins = [held_by(OTHER_ID, cid, expire_at=DAY_S * NANOSECONDS_PER_S) for cid in CIDS]
    indexed = PinState(pins)
    monkeypatch.setattr(type(member.consensus), "index", ScanningIndex(lambda: indexed))

    async with upkeep(member, *pins):
        member.consensus.pins = watched = WatchedPins(pins)
        await trio.sleep(3 * SYNC_S)

    assert len(pins) == watched.read


@pytest.mark.parametrize(
    "case", ["works", "cannot heal", "lists nothing", "removed holder", "surplus holder"]
)
async def test_holders_are_asked_only_about_pins_that_may_change(autojump_clock, case) -> None:
    member = Member()
    member.consensus.members = [OWN, THIRD, FOURTH] + [OTHER] * (case != "removed holder")
    live = [OWN_ID, THIRD_ID, FOURTH.multihash]
    cid = next(c for c in CIDS if nearest_peers(c, live)[0] == OWN_ID)
    factors = {"replication_factor_min": 2, "replication_factor_max": 3 - ("surplus" in case)}
    pin = Pin.of(cid, allocations=(OTHER_ID, *live[1:]), **factors)
    member.monitor.space[FOURTH] = 1
    failed = PinInfo(cid=cid, status=TrackerStatus.PIN_ERROR, since=1, peer=THIRD, pin=pin)
    replies = {"cannot heal": [encode_pin_info(failed)], "lists nothing": [None]}
    member.client.replies[THIRD, "PinTracker.StatusAll"] = replies.get(case, [])

    async with upkeep(member, pin) as content:
        reconciler = content.repinning._reconciler
        reconciler.plan = AsyncMock(return_value=[])
        member.monitor.silent = {OTHER}
        await trio.sleep(40)

    assert (case != "works") == reconciler.plan.called
