"""Pins of the whole cluster: what is committed, and what the members report."""

import sqlite3
from contextlib import aclosing

import pytest

from node.content.cluster_pins import NotPinned, PinConflict
from node.content.placement.allocation import CannotAllocate, NotEnoughPeers
from node.errors import IPFSUnavailable
from node.rpc.client import RpcClient
from node.rpc.errors import CallNotSent, CallOutcomeUnknown, RemoteError
from node.rpc.pin_status import encode_pin_info
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID, ErrorType
from node.tracker.interface import TrackerStatus
from pinstate.cid import raw_sha256_cid
from pinstate.pin import NANOSECONDS_PER_S, Pin, PinMode
from pinstate.state import PinState
from raft_over_libp2p.errors import NoLeader
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Member, Tracker
from tests.support.node.fake_content import FakeContent
from tests.support.node.memory_streams import MemorySwarm
from tests.support.node.survey_rig import infos_of

CID = raw_sha256_cid(b"content")
NEW_CID = raw_sha256_cid(b"new content")
OWN_ID, OTHER_ID, THIRD_ID = (peer.multihash for peer in (OWN, OTHER, THIRD))
STRANGER_ID = b"\x00\x01x"
EVERYWHERE = Pin.of(CID)


def _pin(count: int, *holders: bytes, cid: bytes = CID, **options: object) -> Pin:
    pin = Pin.of(
        cid, replication_factor_min=count, replication_factor_max=count, allocations=holders
    )
    return pin.replace(**options)


def _member(*pins: Pin) -> Member:
    member = Member()
    member.consensus.pins = PinState(pins)
    return member


# -- changing the pinset


async def test_pin_is_committed_with_the_peers_that_have_most_space(autojump_clock) -> None:
    member = _member()

    committed = await member.pins().pin(_pin(2), timeout_s=5)

    assert (OWN_ID, OTHER_ID) == committed.allocations
    assert [committed] == member.consensus.committed


async def test_pin_stays_at_its_holders_and_is_committed_again(autojump_clock) -> None:
    member = _member(_pin(1, THIRD_ID))

    committed = await member.pins().pin(_pin(1), timeout_s=5)

    assert (THIRD_ID,) == committed.allocations
    assert [committed] == member.consensus.committed


async def test_given_allocations_are_kept_except_those_of_strangers(autojump_clock) -> None:
    committed = await _member().pins().pin(_pin(2, STRANGER_ID, THIRD_ID), timeout_s=5)

    assert (THIRD_ID, OWN_ID) == committed.allocations


@pytest.mark.parametrize(
    ("pin", "error", "text"),
    [
        (_pin(4), NotEnoughPeers, "Needed at least: 2.*Available candidates: 1"),
        (_pin(1, user_allocations=(STRANGER_ID,)), CannotAllocate, "not a member"),
        (_pin(1, max_depth=0, mode=PinMode.DIRECT), PinConflict, "Unpin it first"),
        (_pin(1, pin_update=NEW_CID), NotPinned, "not part of the pinset"),
    ],
)
async def test_refused_pin_is_not_committed(
    autojump_clock, pin: Pin, error: type[Exception], text: str
) -> None:
    member = _member(_pin(2, OWN_ID, OTHER_ID))

    with pytest.raises(error, match=text):
        await member.pins().pin(pin, timeout_s=5)

    assert not member.consensus.committed


@pytest.mark.parametrize(("name", "inherits_expiry"), [("", True), ("old", True), ("new", False)])
async def test_updated_pin_keeps_the_options_of_the_old_one(autojump_clock, name, inherits_expiry):
    old = _pin(1, THIRD_ID, name="old", metadata={"k": "v"}, expire_at=9 * NANOSECONDS_PER_S)
    member = _member(old)

    committed = await member.pins().pin(
        Pin.of(NEW_CID, name=name).replace(pin_update=CID), timeout_s=5
    )

    expected = old.replace(cid=NEW_CID, name=name or "old", pin_update=CID, origins=())
    expiry = old.expire_at if inherits_expiry else None
    assert committed == expected.replace(timestamp=committed.timestamp, expire_at=expiry)
    assert 2 == len(member.consensus.pins)


@pytest.mark.parametrize("write", ["update", "replace"])
@pytest.mark.parametrize(("factor", "is_linked"), [(1, False), (-1, True)])
async def test_new_version_that_go_could_repin_does_not_point_to_an_expiring_pin(
    autojump_clock, write, factor, is_linked
) -> None:
    member = _member(_pin(factor, THIRD_ID, name="old", expire_at=9 * NANOSECONDS_PER_S))
    member.directory.may_have_go_member = lambda: True

    committed = await getattr(member.pins(), write)(CID, Pin.of(NEW_CID), timeout_s=5)

    assert is_linked == (committed.pin_update == CID)


async def test_pin_that_this_peer_has_not_applied_yet_can_be_removed() -> None:
    member = _member()
    member.consensus.unseen = PinState([EVERYWHERE])

    removed = await member.pins().unpin(CID, timeout_s=5)

    assert CID == removed.cid
    assert [CID] == member.consensus.unpinned


async def test_unpinning_an_unknown_cid_is_refused() -> None:
    member = _member()

    with pytest.raises(NotPinned):
        await member.pins().unpin(CID, timeout_s=5)


async def test_unpinning_an_unknown_cid_without_a_leader_reports_the_leader() -> None:
    member = _member()
    member.consensus.error = NoLeader("no leader")

    with pytest.raises(NoLeader):
        await member.pins().unpin(CID, timeout_s=5)


# -- the status of one CID


async def test_only_the_holders_of_a_cid_are_asked_for_its_status(autojump_clock) -> None:
    member = _member(_pin(2, OWN_ID, OTHER_ID, name="n"))
    member.tracker.report(TrackerStatus.PINNED, CID)
    theirs = Tracker(OTHER)
    theirs.report(TrackerStatus.PINNING, CID)
    member.client.replies[OTHER, "PinTracker.Status"] = encode_pin_info(theirs.infos[CID])

    found = await member.content().status.status(CID)

    assert "n" == found.pin.name
    assert {
        OWN: TrackerStatus.PINNED,
        OTHER: TrackerStatus.PINNING,
        THIRD: TrackerStatus.REMOTE,
    } == {peer: info.status for peer, info in found.peers.items()}
    assert [OTHER] == [peer for peer, _, _ in member.client.calls]
    assert f"node-{str(THIRD)[-4:]}" == found.peers[THIRD].peername


@pytest.mark.parametrize(
    ("reply", "reason"),
    [
        (None, "no answer in time"),
        (CallNotSent("connection refused"), "connection refused"),
        (RemoteError("rpc: can't find service PinTracker", ErrorType.SERVER), "earlier version"),
        (RemoteError("not permitted", ErrorType.AUTHORISATION), "accept this peer as a member"),
        (b"\xc1", "malformed status"),
    ],
)
async def test_member_that_does_not_tell_the_status_is_reported_with_the_reason(
    autojump_clock, reply: object, reason: str
) -> None:
    member = _member(EVERYWHERE)
    member.tracker.report(TrackerStatus.PINNED, CID)
    member.client.replies[OTHER, "PinTracker.Status"] = reply
    member.client.replies[THIRD, "PinTracker.Status"] = reply

    found = await member.content().status.status(CID)

    assert TrackerStatus.PINNED is found.peers[OWN].status
    assert TrackerStatus.CLUSTER_ERROR is found.peers[OTHER].status
    assert reason in found.peers[OTHER].error


async def test_local_status_asks_only_this_peer() -> None:
    member = _member(EVERYWHERE)
    member.tracker.report(TrackerStatus.PINNED, CID, pin=EVERYWHERE)

    found = await member.content().status.status(CID, is_local=True)

    assert [OWN] == list(found.peers)
    assert CID == found.pin.cid


async def test_recovering_a_cid_asks_its_holders_to_retry() -> None:
    member = _member(_pin(2, OWN_ID, THIRD_ID))
    member.tracker.report(TrackerStatus.PIN_QUEUED, CID)
    theirs = Tracker(THIRD)
    theirs.report(TrackerStatus.PINNED, CID)
    member.client.replies[THIRD, "PinTracker.Recover"] = encode_pin_info(theirs.infos[CID])

    found = await member.content().status.recover(CID)

    assert [CID] == member.tracker.recovered
    assert TrackerStatus.PINNED is found.peers[THIRD].status


# -- the status of all pins


async def test_statuses_of_all_members_are_merged_by_cid(autojump_clock) -> None:
    cids = [raw_sha256_cid(bytes([number])) for number in range(200)]
    member = _member(*(_pin(1, OTHER_ID, cid=cid, name="n") for cid in cids))
    member.tracker.report(TrackerStatus.REMOTE, *cids)
    for peer in OTHER, THIRD:
        theirs = Tracker(peer)
        theirs.report(TrackerStatus.PINNED, *cids)
        member.client.answer(theirs)

    found = {info.cid: info for info in await infos_of(member.content().status.status_all())}

    assert set(cids) == set(found)
    expected = {
        OWN: TrackerStatus.REMOTE,
        OTHER: TrackerStatus.PINNED,
        THIRD: TrackerStatus.PINNED,
    }
    for info in found.values():
        assert expected == {peer: one.status for peer, one in info.peers.items()}
        assert "n" == info.pin.name


async def test_wanted_statuses_are_passed_on_to_the_members() -> None:
    member = _member(EVERYWHERE)
    member.tracker.report(TrackerStatus.PINNED, CID)

    found = await infos_of(member.content().status.status_all(TrackerStatus.PIN_ERROR))

    assert not found
    assert {(OTHER, "PinTracker.StatusAll", b"\x04"), (THIRD, "PinTracker.StatusAll", b"\x04")} == {
        *member.client.calls
    }


async def test_pins_of_a_member_that_does_not_answer_are_among_the_errors(autojump_clock) -> None:
    member = _member(_pin(1, OTHER_ID), _pin(1, THIRD_ID, cid=NEW_CID))
    member.client.replies[OTHER, "PinTracker.StatusAll"] = [CallOutcomeUnknown("stream reset")]

    [found] = await infos_of(member.content().status.status_all(TrackerStatus.CLUSTER_ERROR))

    assert CID == found.cid
    assert "stream reset" == found.peers[OTHER].error


async def test_status_is_remote_at_a_silent_member_that_does_not_hold_the_pin() -> None:
    member = _member(_pin(1, OWN_ID))
    member.tracker.report(TrackerStatus.PINNED, CID)
    member.client.replies[OTHER, "PinTracker.StatusAll"] = [CallOutcomeUnknown("stream reset")]

    [found] = await infos_of(member.content().status.status_all())

    assert TrackerStatus.REMOTE is found.peers[OTHER].status
    assert not found.peers[OTHER].error


async def test_replies_before_a_broken_stream_are_kept(autojump_clock) -> None:
    member = _member(_pin(1, OTHER_ID), _pin(1, OTHER_ID, cid=NEW_CID))
    theirs = Tracker(OTHER)
    theirs.report(TrackerStatus.PINNED, CID)
    member.client.replies[OTHER, "PinTracker.StatusAll"] = [
        encode_pin_info(theirs.infos[CID]),
        CallOutcomeUnknown("stream reset"),
    ]

    found = {
        info.cid: info.peers[OTHER].status
        for info in await infos_of(member.content().status.status_all())
    }

    assert {CID: TrackerStatus.PINNED, NEW_CID: TrackerStatus.CLUSTER_ERROR} == found


async def test_member_with_endless_replies_is_cut_off(autojump_clock, monkeypatch) -> None:
    monkeypatch.setattr("node.limits.MAX_UNPINNED_REPORTS", 9)
    member = _member(_pin(1, OTHER_ID))
    theirs = Tracker(OTHER)
    theirs.report(TrackerStatus.UNPINNING, *(raw_sha256_cid(bytes([n])) for n in range(50)))
    member.client.answer(theirs)

    found = await infos_of(member.content().status.status_all())

    assert 11 == len(found)
    [held] = [info for info in found if info.cid == CID]
    assert "more than 10 pins" in held.peers[OTHER].error


async def test_frozen_member_delays_the_statuses_for_a_limited_time(autojump_clock) -> None:
    member = _member(_pin(1, OTHER_ID))
    member.client.replies[OTHER, "PinTracker.StatusAll"] = [None]

    [found] = await infos_of(member.content().status.status_all())

    assert "did not answer within" in found.peers[OTHER].error


async def test_own_ipfs_daemon_that_is_down_is_reported_like_a_member(autojump_clock) -> None:
    member = _member(_pin(1, OWN_ID))
    member.tracker.error = IPFSUnavailable("connection refused")

    [found] = await infos_of(member.content().status.status_all(is_local=True))

    assert "connection refused" == found.peers[OWN].error
    assert not member.client.calls


async def test_survey_that_is_left_early_frees_its_table() -> None:
    member = _member(EVERYWHERE, EVERYWHERE.replace(cid=NEW_CID))
    member.tracker.report(TrackerStatus.PINNED, CID, NEW_CID)

    async with aclosing(member.content().status.status_all(is_local=True)) as pages:
        survey, _ = await anext(pages)
        assert survey.table.get(CID)

    with pytest.raises(sqlite3.ProgrammingError, match="closed"):
        survey.table.get(CID)


async def test_recovering_all_pins_asks_all_members() -> None:
    member = _member(EVERYWHERE)
    member.tracker.report(TrackerStatus.PIN_ERROR, CID)

    [found] = await infos_of(member.content().status.recover_all())

    assert [OWN] == list(found.peers)
    assert {"Cluster.RecoverAllLocal"} == {method for _, method, _ in member.client.calls}
    assert 2 == len(member.client.calls)


# -- over the wire


async def test_members_answer_all_questions_over_rpc(autojump_clock, nursery) -> None:
    theirs = Tracker(OTHER)
    theirs.report(TrackerStatus.PIN_ERROR, CID)
    content = FakeContent(statuses=list(theirs.infos.values()))
    services, swarm = content.services(), MemorySwarm(nursery)
    server = RpcServer(services.methods(), streams=services.streams())
    swarm.host(OTHER).serve(PROTOCOL_ID, server.handle)
    member = _member(_pin(1, OTHER_ID))
    member.client = RpcClient(swarm.host(OWN))
    member.consensus.members = [OWN, OTHER]
    pins = member.content().status

    found = [await pins.status(CID), await pins.recover(CID)]
    found += await infos_of(pins.status_all(TrackerStatus.PIN_ERROR))
    found += await infos_of(pins.recover_all())

    assert [TrackerStatus.PIN_ERROR] * 4 == [info.peers[OTHER].status for info in found]
    assert [TrackerStatus.PIN_ERROR] == content.wanted
