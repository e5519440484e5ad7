"""How long a member waits before it reports the status of a new pin."""

import math
from types import SimpleNamespace

import pytest
import trio

from node.content.members.status_service import SETTLE_S, SETTLED, own_statuses, status_methods
from node.rpc.methods import PIN_TRACKER_STATUSES
from node.rpc.pin_status import decode_pin_info
from node.rpc.statuses import STATUSES_REQUEST, StatusesRequest
from node.rpc.wire import encode_bytes
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.cid import raw_sha256_cid
from raft_over_libp2p.errors import ProposalRefused
from tests.support.node.cluster_fakes import OTHER, OWN, Tracker

CID = raw_sha256_cid(b"root")


@pytest.mark.parametrize(
    ("leader", "sync_s", "before", "pinned_s", "reported", "took_s"),
    [
        (OWN, 0.05, TrackerStatus.PINNING, 0.02, TrackerStatus.PINNED, 0.02),
        (OTHER, 0.05, TrackerStatus.PINNING, 0.02, TrackerStatus.PINNED, 0.05),
        (OWN, 0, TrackerStatus.PINNING, math.inf, TrackerStatus.PINNING, SETTLE_S),
        (OWN, 0, TrackerStatus.PIN_QUEUED, 0.02, TrackerStatus.PINNED, 0.02),
        (OTHER, math.inf, TrackerStatus.UNPINNED, math.inf, TrackerStatus.UNPINNED, SETTLE_S),
    ],
)
async def test_member_waits_briefly_for_the_commit_and_for_a_running_pin(
    autojump_clock, *, leader, sync_s, before, pinned_s, reported, took_s
) -> None:
    began = trio.current_time()

    async def wait_for_sync(*, timeout_s: float) -> None:
        await trio.sleep(min(sync_s, timeout_s))
        if sync_s > timeout_s:
            raise ProposalRefused("not in sync")

    async def status(cid: bytes) -> PinInfo:
        now = TrackerStatus.PINNED if trio.current_time() - began >= pinned_s else before
        return PinInfo(cid=cid, status=now, since=1, peer=OWN)

    def hurry(_cids) -> bool:
        return before is not TrackerStatus.UNPINNED and trio.current_time() - began < pinned_s

    async def decline(_cids) -> list[PinInfo]:
        return []

    raft = SimpleNamespace(leader=lambda: str(leader), wait_for_sync=wait_for_sync)
    consensus = SimpleNamespace(peer_id=OWN, raft=raft)
    tracker = SimpleNamespace(status=status, hurry=hurry, statuses_at_once=decline)
    method = status_methods(consensus, tracker)[str(SETTLED)]

    assert reported == decode_pin_info(await method(OTHER, encode_bytes(CID))).status
    assert took_s <= trio.current_time() - began + 1e-9 <= 1.3 * took_s


@pytest.mark.parametrize("is_commit_sent", [True, False])
async def test_lagging_member_reports_when_it_has_the_index_of_the_caller(
    autojump_clock, *, is_commit_sent: bool
) -> None:
    syncs = []

    async def wait_for_sync(*, timeout_s: float) -> None:
        syncs.append(timeout_s)
        await trio.sleep(0.1)

    async def wait_applied(_index: int, *, timeout_s: float) -> None:
        await trio.sleep(0.05)

    raft = SimpleNamespace(applied_index=6, wait_for_sync=wait_for_sync, wait_applied=wait_applied)
    method = status_methods(SimpleNamespace(raft=raft), Tracker())[str(PIN_TRACKER_STATUSES)]
    request = StatusesRequest(cids=[CID], index=7, is_commit_sent=is_commit_sent)

    await method(OTHER, STATUSES_REQUEST.encode(request))

    assert (0.05, not is_commit_sent) == (trio.current_time(), bool(syncs))


@pytest.mark.parametrize("is_newly_pinned", [True, False, None])
async def test_member_asks_for_a_verification_of_a_pin_that_it_had_before(
    autojump_clock, is_newly_pinned: bool | None
) -> None:
    info = PinInfo(cid=CID, status=TrackerStatus.PINNED, since=1, peer=OWN)
    tracker = Tracker(infos={CID: info})
    if is_newly_pinned is not None:  # A program's own tracker need not verify.
        tracker.verify, tracker.is_newly_pinned = pytest.fail, lambda _cid: is_newly_pinned
    consensus = SimpleNamespace(peer_id=OWN, raft=SimpleNamespace(leader=lambda: str(OWN)))
    method = status_methods(consensus, tracker)[str(SETTLED)]

    reply = SETTLED.reply.decode(await method(OTHER, encode_bytes(CID)))

    assert (TrackerStatus.PINNED, is_newly_pinned is False) == (
        reply.info.status,
        reply.must_verify,
    )


@pytest.mark.parametrize(("waits", "pinned_s"), [(True, 0.02), (True, math.inf), (False, 0.02)])
async def test_member_waits_briefly_for_many_pins_and_names_those_that_it_had_before(
    autojump_clock, *, waits: bool, pinned_s: float
) -> None:
    began, old = trio.current_time(), raw_sha256_cid(b"old")

    def hurry(_cids) -> bool:
        return trio.current_time() - began < pinned_s

    async def statuses_at_once(cids) -> list[PinInfo]:
        new = TrackerStatus.PINNING if hurry(cids) else TrackerStatus.PINNED
        found = {CID: new, old: TrackerStatus.PINNED}
        return [PinInfo(cid=cid, status=found[cid], since=1, peer=OWN) for cid in cids]

    tracker = SimpleNamespace(
        hurry=hurry,
        statuses_at_once=statuses_at_once,
        verify=pytest.fail,
        is_newly_pinned=CID.__eq__,
    )

    found = await own_statuses(tracker, [CID, old], waits=waits)

    assert [False, True] == [each.must_verify for each in found]
    assert (waits and pinned_s < SETTLE_S) == (found[0].info.status is TrackerStatus.PINNED)
    assert trio.current_time() - began <= 1.3 * min(pinned_s, SETTLE_S) * waits
