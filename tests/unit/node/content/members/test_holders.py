"""Which holders count as evidence before a copy is given up."""

import math
from dataclasses import replace

import pytest
import trio

from keys.peer_id import PeerID
from node.content.members.holders import Inquiry
from node.content.members.member_trackers import VERIFY_WAIT_S
from node.content.members.status_service import Settled, reply_with, statuses_in
from node.content.members.verify_service import verify_method
from node.errors import IPFSError
from node.rpc.errors import CallNotSent, CallOutcomeUnknown, RemoteError
from node.rpc.limits import MAX_RPC_MESSAGE_BYTES
from node.rpc.pin_status import encode_pin_info
from node.rpc.statuses import MAX_STATUS_PINS, STATUSES_REPLY, STATUSES_REQUEST, StatusesRequest
from node.rpc.verify import (
    MAX_VERIFY_PINS,
    VERIFY_REPLY,
    VERIFY_REQUEST,
    VerifyReply,
    VerifyRequest,
)
from node.rpc.wire import ErrorType, encode_bytes
from node.tracker.interface import PinInfo, TrackerStatus
from node.tracker.verification import Finding
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import MalformedMessage
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Member, Reply, Tracker

CID, LARGE = raw_sha256_cid(b"small"), raw_sha256_cid(b"large")


def member_with(*holders: PeerID, cids: tuple[bytes, ...] = (CID,)) -> Member:
    member, allocations = Member(), [peer.multihash for peer in holders]
    member.consensus.pins = PinState(
        Pin.of(cid, replication_factor_min=1, replication_factor_max=3, allocations=allocations)
        for cid in cids
    )
    return member


async def verified(member: Member, began: float = 0, **options: object) -> dict[bytes, set[PeerID]]:
    pins = list(member.consensus.pins.unordered())
    times = {pin.cid: began for pin in pins}
    found = await member.content().holders.verified(pins, times, **options)
    return {cid: set(map(PeerID, peers)) for cid, peers in found.items()}


def results(*findings: str) -> bytes:
    return VERIFY_REPLY.encode(VerifyReply(results=[(finding, "") for finding in findings]))


@pytest.mark.parametrize("holder", [OWN, OTHER], ids=["own", "other"])
@pytest.mark.parametrize("finding", Finding)
async def test_holder_counts_only_if_whole_or_unable_to_verify(
    autojump_clock, holder: PeerID, finding: Finding
) -> None:
    member = member_with(holder, THIRD).answer_statuses()
    member.findings[holder, CID] = finding
    counts = finding in {Finding.WHOLE, Finding.HEALED, Finding.UNSUPPORTED}
    assert await verified(member) == {CID: {holder, THIRD} if counts else {THIRD}}


@pytest.mark.parametrize(
    ("reply", "counts"),
    [
        (RemoteError("rpc: can't find method Verify", ErrorType.SERVER), True),
        (RemoteError("error reading service ID: EOF", ErrorType.SERVER), False),
        (RemoteError("rpc: can't find method Verify", ErrorType.APPLICATION), False),
        (RemoteError("can't find the block", ErrorType(0)), False),
        (RemoteError("client does not have permissions", ErrorType.AUTHORISATION), False),
        (CallNotSent("connection refused"), False),
        (CallOutcomeUnknown("stream reset"), False),
        (None, False),
        (encode_bytes(b"garbage"), False),
        (results(), False),
        (results("whole", "whole"), False),
        (results("a finding of a later release"), False),
    ],
    ids=range(12),
)
async def test_only_a_missing_method_replaces_a_verification(
    autojump_clock, reply: Reply, counts: bool
) -> None:
    member = member_with(OTHER)
    status = PinInfo(cid=CID, status=TrackerStatus.PINNED, since=1, peer=OTHER)
    member.client.replies[OTHER, "PinTracker.Status"] = encode_pin_info(status)
    member.client.replies[OTHER, "PinTracker.Verify"] = reply
    assert await verified(member) == {CID: {OTHER} if counts else set()}


async def test_long_verification_delays_no_other_pin_and_runs_once(autojump_clock) -> None:
    member = member_with(OTHER, cids=(CID, LARGE)).answer_statuses()
    member.verify_s[LARGE] = 300
    assert await verified(member) == {CID: {OTHER}, LARGE: set()}
    assert trio.current_time() <= VERIFY_WAIT_S
    await trio.sleep(300)
    assert await verified(member) == {CID: {OTHER}, LARGE: {OTHER}}
    assert len(member.verifications) == 2


async def test_verification_from_before_the_move_is_repeated(autojump_clock) -> None:
    member = member_with(OTHER).answer_statuses()
    await verified(member)
    await trio.sleep(10)
    await verified(member, began=5)
    assert [start for _, _, start in member.verifications] == [0, 10]


async def test_holder_that_loses_the_pin_during_its_verification_does_not_count(
    autojump_clock,
) -> None:
    member = member_with(OTHER).answer_statuses()
    member.verify_s[CID] = VERIFY_WAIT_S / 2

    async def lose() -> None:
        await trio.sleep(VERIFY_WAIT_S / 4)
        member.lacking.add((OTHER, CID))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(lose)
        assert await verified(member) == {CID: set()}


async def test_only_staying_holders_with_the_pin_verify(autojump_clock) -> None:
    member = member_with(OTHER, THIRD, OWN).answer_statuses()
    member.lacking.add((THIRD, CID))
    assert await verified(member, staying={CID: {OTHER.multihash, THIRD.multihash}}) == {
        CID: {OTHER}
    }
    assert [peer for peer, _, _ in member.verifications] == [OTHER]


async def test_nobody_verifies_while_too_few_holders_have_the_pin(autojump_clock) -> None:
    member = member_with(OTHER, THIRD).answer_statuses()
    member.consensus.pins = PinState([member.pins().find(CID).replace(replication_factor_min=2)])
    member.lacking.add((THIRD, CID))
    assert (await verified(member), member.verifications) == ({CID: set()}, [])


async def test_verified_holders_on_one_daemon_are_one_copy(autojump_clock) -> None:
    member = member_with(OTHER, THIRD).answer_statuses()
    member.ipfs_ids = dict.fromkeys([OTHER, THIRD], str(OTHER))
    assert await verified(member) == {CID: {OTHER}}
    assert await verified(member, apart_from=str(OTHER)) == {CID: set()}


@pytest.mark.parametrize(
    ("error", "is_failed"),
    [("connection refused", True), ("/ipfs/bafy is blocked and cannot be provided", False)],
)
def test_error_about_a_denied_cid_is_no_outage_of_its_member(error: str, is_failed: bool) -> None:
    inquiry, status = Inquiry(), TrackerStatus.CLUSTER_ERROR
    inquiry.note(OTHER.multihash, PinInfo(cid=CID, status=status, since=1, peer=OTHER, error=error))
    assert bool(inquiry.failed) == is_failed


async def test_many_pins_are_verified_in_bounded_calls(autojump_clock) -> None:
    cids = [raw_sha256_cid(b"%d" % number) for number in range(MAX_VERIFY_PINS + 1)]
    member = Member().answer_statuses()
    member.findings[OTHER, cids[-1]] = Finding.DAMAGED
    found = await member.trackers().verify(OTHER, dict.fromkeys(cids, 0))
    assert [found[cid].finding for cid in cids] == [Finding.WHOLE] * (len(cids) - 1) + [
        Finding.DAMAGED
    ]


@pytest.mark.parametrize(
    "request_",
    [
        VerifyRequest(pins=[(b"no CID", 0.0)]),
        VerifyRequest(pins=[(CID, -1.0)]),
        VerifyRequest(pins=[(CID, math.nan)]),
        VerifyRequest(pins=[(CID, math.inf)]),
        VerifyRequest(pins=[(CID, 0.0)], wait_s=60.0),
        VerifyRequest(pins=[(CID, 0.0)] * (MAX_VERIFY_PINS + 1)),
    ],
)
def test_request_to_verify_beyond_its_limits_is_refused(request_: VerifyRequest) -> None:
    with pytest.raises(MalformedMessage):
        VERIFY_REQUEST.decode(VERIFY_REQUEST.encode(request_))


async def test_failing_tracker_answers_not_checked_within_the_size_of_a_reply() -> None:
    class Failing(Tracker):
        is_newly_pinned = bool

        async def verify(self, *_: object, **__: object) -> None:
            raise IPFSError("é" * 5000)

    pins = [(raw_sha256_cid(b"%d" % age), float(age)) for age in range(MAX_VERIFY_PINS)]
    (serve,) = verify_method(Failing()).values()
    reply = await serve(OTHER, VERIFY_REQUEST.encode(VerifyRequest(pins=pins)))
    assert len(reply) < MAX_RPC_MESSAGE_BYTES
    assert {finding for finding, _ in VERIFY_REPLY.decode(reply).results} == {"not_checked"}


def many_cids(count: int) -> tuple[bytes, ...]:
    return tuple(raw_sha256_cid(b"%d" % number) for number in range(count))


async def reporting(member: Member) -> list[int]:
    pins = list(member.consensus.pins.unordered())
    return list(map(len, (await member.content().holders.reporting(pins, Inquiry())).values()))


async def test_python_holder_is_asked_about_many_pins_in_one_call(autojump_clock) -> None:
    member = member_with(OTHER, cids=many_cids(MAX_STATUS_PINS))
    stored = PinInfo(cid=CID, status=TrackerStatus.PINNED, since=1, peer=OTHER)
    infos = [replace(stored, status=TrackerStatus.PINNING)] + [stored] * (MAX_STATUS_PINS - 1)
    member.client.replies[OTHER, "PinTracker.Statuses"] = STATUSES_REPLY.encode(
        reply_with(list(map(Settled, infos)))
    )

    assert [0] + [1] * (MAX_STATUS_PINS - 1) == await reporting(member)
    assert 1 == len(member.client.calls)


@pytest.mark.parametrize(
    ("reply", "copies", "calls"),
    [
        (RemoteError("rpc: can't find method Statuses", ErrorType.SERVER), 1, 1 + 200),
        (STATUSES_REPLY.encode(reply_with([])), 1, 2 + 200),
        (
            STATUSES_REPLY.encode(
                reply_with(
                    [Settled(PinInfo(cid=CID, status=TrackerStatus.PINNED, since=1, peer=OTHER))]
                )
            ),
            0,
            1,
        ),
        (encode_bytes(b"garbage"), 0, 1),
        (None, 0, 1),
    ],
    ids=["go", "declines", "too few", "garbage", "silent"],
)
async def test_holder_gets_single_calls_only_if_it_lacks_or_declines_the_batch(
    autojump_clock, reply: Reply, copies: int, calls: int
) -> None:
    member = member_with(OTHER, cids=many_cids(200))
    status = PinInfo(cid=CID, status=TrackerStatus.PINNED, since=1, peer=OTHER)
    member.client.replies[OTHER, "PinTracker.Status"] = encode_pin_info(status)
    member.client.replies[OTHER, "PinTracker.Statuses"] = reply

    assert ([copies] * 200, calls) == (await reporting(member), len(member.client.calls))


def test_statuses_reach_the_caller_unless_they_do_not_fit() -> None:
    version = Pin(timestamp=5, allocations=(OTHER.multihash,))
    info = PinInfo(cid=CID, status=TrackerStatus.PIN_ERROR, since=1, peer=OTHER, pin=version)
    info = replace(info, peername="b", ipfs_id=str(THIRD), error="é", attempts=2, is_priority=True)
    sent = [Settled(info), Settled(info, must_verify=True)]
    assert sent == statuses_in(
        STATUSES_REPLY.decode(STATUSES_REPLY.encode(reply_with(sent))), OTHER, [CID, CID]
    )

    for odd in ({"error": "x" * MAX_RPC_MESSAGE_BYTES}, {"error": "\udc80"}, {"since": 2**70}):
        assert [] == statuses_in(
            STATUSES_REPLY.decode(
                STATUSES_REPLY.encode(reply_with([Settled(replace(info, **odd))]))
            ),
            OTHER,
            [CID],
        )


@pytest.mark.parametrize("cids", [[], [b"no CID"], [CID] * (MAX_STATUS_PINS + 1)], ids=len)
def test_request_for_statuses_beyond_its_limits_is_refused(cids: list[bytes]) -> None:
    with pytest.raises(MalformedMessage):
        STATUSES_REQUEST.decode(STATUSES_REQUEST.encode(StatusesRequest(cids=cids)))


@pytest.mark.parametrize("is_stuck", [True, False])
async def test_go_holder_counts_only_when_it_has_the_applied_entries(
    autojump_clock, is_stuck: bool
) -> None:
    member = member_with(OTHER).answer_statuses()
    member.findings[OTHER, CID] = Finding.UNSUPPORTED
    status, writes = member.consensus.status(), iter(range(100))

    def busy_status():
        count = next(writes)
        progress = replace(status.core.peers[0], peer=str(OTHER), lag_entries=3 + count * is_stuck)
        return replace(
            status, core=replace(status.core, applied_index=9 + count, peers=(progress,))
        )

    member.consensus.status = busy_status

    assert await verified(member) == {CID: set() if is_stuck else {OTHER}}
