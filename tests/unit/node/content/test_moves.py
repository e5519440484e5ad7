"""Writes that could take content away: fewer holders, old copies of the pinset, clocks and shards."""

from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from keys.peer_id import PeerID
from node.api.pin_merging import as_given
from node.content.cluster_pins import PinConflict
from node.content.placement.copy_rules import is_version_of
from node.content.placement.cordon import Cordon
from node.rpc.client import RpcClient
from node.rpc.pin_status import encode_pin_info
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.cid import raw_sha256_cid
from pinstate.log_op import LogOp
from pinstate.pin import NANOSECONDS_PER_S, Pin, PinMode, PinType
from pinstate.state import PinState
from raft_over_libp2p.errors import ProposalRefused
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Member
from tests.support.node.memory_streams import MemorySwarm
from tests.support.node.world import three_peers

CID, NEW_CID = raw_sha256_cid(b"content"), raw_sha256_cid(b"new content")


def _pin(count: int, *holders, **options: object) -> Pin:
    allocations = [peer.multihash for peer in holders]
    pin = Pin.of(
        CID, replication_factor_min=count, replication_factor_max=count, allocations=allocations
    )
    return pin.replace(**options)


def _member(*pins: Pin, **parts: object) -> Member:
    member = Member(**parts).answer_statuses()
    member.consensus.pins = PinState(pins)
    return member


def _commits(member: Member) -> list[list[object]]:
    peers = {peer.multihash: peer for peer in (OWN, OTHER, THIRD)}
    return [[peers[holder] for holder in pin.allocations] for pin in member.consensus.committed]


@pytest.mark.parametrize("is_stored", [False, True])
@pytest.mark.parametrize(
    ("stored", "new", "both"),
    [
        pytest.param(_pin(2, OWN, OTHER), _pin(1), [OWN, OTHER], id="lower factor"),
        pytest.param(_pin(-1), _pin(1), [OWN, OTHER, THIRD], id="everywhere before"),
        pytest.param(_pin(1, THIRD), _pin(1), [OWN, THIRD], id="full holder"),
        pytest.param(_pin(1, OTHER), _pin(1, OWN), [OWN, OTHER], id="imported allocations"),
        pytest.param(
            _pin(1, OTHER), _pin(1, user_allocations=(OWN.multihash,)), [OWN, OTHER], id="named"
        ),
        pytest.param(_pin(1, OTHER), _pin(1, pin_update=NEW_CID), [OWN, OTHER], id="update"),
    ],
)
async def test_old_holders_stay_until_the_new_one_has_the_content(
    autojump_clock, stored, new, both, is_stored
) -> None:
    member = _member(
        stored, _pin(1, OWN, cid=NEW_CID), lacking=set() if is_stored else {(OWN, CID)}
    )
    del member.monitor.space[THIRD]

    await member.pins().pin(new, timeout_s=5, amend=partial(as_given, factors=(1, 1)))

    assert ([both, [OWN]] if is_stored else [both]) == _commits(member)


async def test_no_copy_is_given_up_while_a_staying_holder_has_none(autojump_clock) -> None:
    pin = _pin(2, OWN, OTHER, THIRD, replication_factor_min=1)

    assert [] == await _member(pin, lacking={(OTHER, CID)}).content().moves.finish([pin])


async def test_leaving_holder_that_is_silent_may_have_a_copy(autojump_clock) -> None:
    pin = _pin(2, OWN, OTHER, THIRD, replication_factor_min=1)
    member = _member(pin, lacking={(OTHER, CID)})
    member.monitor.silent.add(THIRD)
    assert [] == await member.content().moves.finish([pin])

    member.lacking.clear()
    await member.content().moves.finish([pin])

    assert [[OWN, OTHER]] == _commits(member)


@pytest.mark.parametrize(
    ("known", "own_ipfs", "count"),
    [
        pytest.param({}, OWN, 1, id="same version"),
        pytest.param({"allocations": (OTHER.multihash,)}, OWN, 0, id="other holders"),
        pytest.param({"timestamp": NANOSECONDS_PER_S}, OWN, 0, id="earlier pin"),
        pytest.param({}, OTHER, 0, id="shared IPFS daemon"),
    ],
)
async def test_holder_counts_only_with_this_version_and_its_own_copy(
    autojump_clock, known, own_ipfs, count
) -> None:
    member, pin = Member(), _pin(1, OTHER, THIRD, timestamp=9 * NANOSECONDS_PER_S)
    info = PinInfo(
        cid=CID,
        status=TrackerStatus.PINNED,
        since=1,
        peer=OTHER,
        ipfs_id=str(OTHER),
        pin=pin.replace(**known),
    )
    member.client.replies[OTHER, "PinTracker.Status"] = encode_pin_info(info)

    confirmed = await member.content().holders.verified(
        [pin], {pin.cid: 0}, apart_from=str(own_ipfs)
    )

    assert count == len(confirmed[CID])


@pytest.mark.parametrize("is_pinned", [False, True])
async def test_replacement_inherits_nothing_that_could_lose_it(autojump_clock, is_pinned) -> None:
    old = _pin(1, OWN, mode=PinMode.DIRECT, max_depth=0, expire_at=99 * NANOSECONDS_PER_S)
    member = _member(old, *[_pin(2, OWN, OTHER, cid=NEW_CID)] * is_pinned)

    new = await member.pins().replace(CID, Pin.of(NEW_CID), timeout_s=5)

    assert (PinMode.RECURSIVE, -1, None) == (new.mode, new.max_depth, new.expire_at)
    assert 1 + is_pinned == new.replication_factor_min == len(new.allocations)


async def test_pin_that_becomes_recursive_at_once_is_another_version(autojump_clock) -> None:
    pins = _member().pins()

    direct = await pins.pin(_pin(1, mode=PinMode.DIRECT, max_depth=0, timestamp=1), timeout_s=5)
    recursive = await pins.pin(_pin(1), timeout_s=5)

    assert not is_version_of(direct, recursive)


# -- old copies of the pinset


@pytest.mark.parametrize("known", [[], [_pin(1, OWN)]])
@pytest.mark.parametrize("new", [_pin(-1), _pin(1, OWN).replace(metadata={"new": "1"})])
async def test_write_is_answered_when_this_peer_has_applied_it(autojump_clock, known, new) -> None:
    member = _member(*known)

    async def commit_on_the_leader(_change: object, *, timeout_s: float) -> list[bool]:
        return [True]  # This peer does not apply the write yet.

    async def apply(op: LogOp, deadline: float) -> None:
        assert trio.current_time() + 5 == deadline
        member.consensus.pins = member.consensus.pins.apply([op])

    member.consensus.log_pin = member.consensus.log_unpin = commit_on_the_leader
    member.consensus.log_if_unchanged = commit_on_the_leader
    member.consensus.until_applied = apply

    assert PinState([await member.pins().pin(new, timeout_s=5)]) == member.consensus.pins
    await member.pins().unpin(CID, timeout_s=5)
    assert member.pins().find(CID) is None


@pytest.mark.parametrize("leader_is_go", [False, True])
@pytest.mark.parametrize(("known", "is_in_sync"), [([], False), ([], True), ([_pin(1, OWN)], True)])
async def test_pin_keeps_holders_that_this_peer_has_not_applied(
    autojump_clock, known, is_in_sync, leader_is_go
) -> None:
    member = _member(*known)
    member.consensus.leader_is_go = leader_is_go
    member.consensus.unseen, member.consensus.is_in_sync = PinState([_pin(1, THIRD)]), is_in_sync

    await member.pins().pin(_pin(1), timeout_s=5)

    assert [[THIRD]] == _commits(member)


async def test_follower_knows_a_recursive_pin_that_the_leader_just_acknowledged(
    autojump_clock,
) -> None:
    async with three_peers() as three:
        await three.leader.log_pin(_pin(-1))
        follower = three.followers[0]
        assert [True, False] == [follower.raft.may_apply_soon(cid) for cid in (CID, NEW_CID)]

        with pytest.raises(PinConflict, match="recursive mode"):
            await (
                Member(consensus=follower).pins().pin(Pin.of(CID, mode=PinMode.DIRECT), timeout_s=5)
            )


async def test_peer_that_catches_up_does_not_call_a_pin_absent(autojump_clock) -> None:
    member = _member()
    member.consensus.sync_s, member.consensus.leader = 15, lambda: OTHER

    with pytest.raises(ProposalRefused, match="not in sync"):
        await member.pins().unpin(CID, timeout_s=5)


async def test_leader_checks_the_writes_of_a_peer_with_a_full_disk(autojump_clock) -> None:
    member = _member()
    member.consensus.unseen, member.consensus.is_disk_full = PinState([_pin(-1)]), True

    await member.pins().pin(Pin.of(NEW_CID), timeout_s=5)
    with pytest.raises(ProposalRefused, match="out of date"):
        await member.pins().pin(Pin.of(CID, mode=PinMode.DIRECT), timeout_s=5)

    assert [NEW_CID] == [pin.cid for pin in member.consensus.committed]


async def test_bare_cid_keeps_a_pin_that_this_peer_has_not_applied(autojump_clock) -> None:
    member = _member()
    member.consensus.unseen = PinState([_pin(1, THIRD, name="kept")])

    assert "kept" == (await member.pins().ensure(Pin.of(CID), timeout_s=5)).name
    assert not member.consensus.committed


# -- clocks


@pytest.mark.parametrize("wrong", [OWN, OTHER])
async def test_member_whose_clock_is_off_is_named(autojump_clock, wrong) -> None:
    await trio.sleep(1)
    clocks = _member(clock_offsets_s={wrong: 3600}).content().clocks

    assert NANOSECONDS_PER_S == await clocks.agreed_time()
    assert {wrong: 3600} == clocks.offsets_s


async def test_peer_whose_clock_is_behind_sets_no_expiry_by_it(autojump_clock) -> None:
    member = _member(clock_offsets_s={OTHER: 7200, THIRD: 7200})

    assert 7200 * NANOSECONDS_PER_S == await member.pins().time_for_expiry(timeout_s=5)


# -- sharded files, and draining


@pytest.mark.parametrize("kind", [PinType.SHARD, PinType.CLUSTER_DAG, PinType.META])
async def test_parts_of_a_sharded_file_cannot_be_changed(autojump_clock, kind) -> None:
    pins = _member(_pin(-1, type=kind)).pins()

    with pytest.raises(PinConflict, match="different tracking method"):
        await pins.pin(_pin(-1), timeout_s=5)
    with pytest.raises(PinConflict, match="cannot be updated"):
        await pins.replace(CID, Pin.of(NEW_CID), timeout_s=5)
    if kind is not PinType.META:
        with pytest.raises(PinConflict, match="Unpin content root CID instead"):
            await pins.unpin(CID, timeout_s=5)


def cordon_of(peer: PeerID, client: RpcClient | None, flag: Path, able: set[bytes]) -> Cordon:
    cordon = Cordon(
        peer, client, flag, candidates=lambda: SimpleNamespace(able=able), lifetime_s=30
    )
    cordon.closed.listen(partial(able.discard, peer.multihash))
    return cordon


async def test_member_stays_drained_after_a_restart(tmp_path, nursery, autojump_clock) -> None:
    swarm, flag = MemorySwarm(nursery), tmp_path / "draining"
    for peer, methods in ((OTHER, cordon_of(OTHER, None, flag, set()).methods()), (THIRD, {})):
        swarm.host(peer).serve(PROTOCOL_ID, RpcServer(methods, lambda *_: True).handle)
    cordon = cordon_of(OWN, RpcClient(swarm.host(OWN)), tmp_path / "own", set())

    for is_draining in (True, False):
        assert await cordon.set_draining(OTHER, is_draining=is_draining)
        assert is_draining == cordon_of(OTHER, None, flag, set()).is_draining
    assert not await cordon.set_draining(THIRD, is_draining=True)


async def test_member_tells_whether_it_allocates_pins_to_a_drained_one(
    tmp_path, nursery, autojump_clock
) -> None:
    swarm, other = MemorySwarm(nursery), cordon_of(OTHER, None, tmp_path / "a", {OTHER.multihash})
    for peer, methods in ((OTHER, other.methods()), (THIRD, {})):
        swarm.host(peer).serve(PROTOCOL_ID, RpcServer(methods, lambda *_: True).handle)
    cordon = cordon_of(OWN, RpcClient(swarm.host(OWN)), tmp_path / "own", {OTHER.multihash})
    assert await cordon.allocates(OTHER, OTHER)

    await cordon.set_draining(OTHER, is_draining=True)

    answers = [await cordon.allocates(member, OTHER) for member in (OWN, OTHER, THIRD)]
    assert [True, False, None] == answers
