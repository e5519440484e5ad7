"""How long a member waits before it reports the status of a new pin."""

from __future__ import annotations

import math
from types import SimpleNamespace

import pytest
import trio

from node.content.settling import SETTLE_S, decode_settled, settled_method
from node.rpc.wire import encode_bytes
from node.tracker.interface import PinInfo, TrackerStatus
from node.tracker.pin_info import decode_pin_info
from pinstate.cid import raw_sha256_cid
from raft_over_libp2p.errors import ProposalRefused
from tests.node.cluster_fakes import OTHER, OWN, Tracker

CID = raw_sha256_cid(b"root")


@pytest.mark.parametrize(
    ("leader", "sync_s", "before", "pinned_s", "reported", "took_s"),
    [
        (OWN, 0.05, TrackerStatus.PINNING, 0.02, TrackerStatus.PINNED, 0.02),
        (OTHER, 0.05, TrackerStatus.PINNING, 0.02, TrackerStatus.PINNED, 0.05),
        (OWN, 0, TrackerStatus.PINNING, math.inf, TrackerStatus.PINNING, SETTLE_S),
        (OWN, 0, TrackerStatus.PIN_QUEUED, 0.02, TrackerStatus.PIN_QUEUED, 0.002),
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

    raft = SimpleNamespace(leader=lambda: str(leader), wait_for_sync=wait_for_sync)
    consensus, tracker = SimpleNamespace(peer_id=OWN, raft=raft), SimpleNamespace(status=status)
    (method,) = settled_method(consensus, tracker).values()

    assert reported == decode_pin_info(await method(OTHER, encode_bytes(CID))).status
    assert took_s <= trio.current_time() - began + 1e-9 <= 1.3 * took_s


@pytest.mark.parametrize("has_made", [True, False, None])
async def test_member_asks_for_a_verification_of_a_pin_that_it_had_before(
    autojump_clock, has_made: bool | None
) -> None:
    info = PinInfo(cid=CID, status=TrackerStatus.PINNED, since=1, peer=OWN)
    tracker = Tracker(infos={CID: info})
    if has_made is not None:  # A program's own tracker need not verify.
        tracker.verify, tracker.has_made = pytest.fail, lambda _cid: has_made
    consensus = SimpleNamespace(peer_id=OWN, raft=SimpleNamespace(leader=lambda: str(OWN)))
    (method,) = settled_method(consensus, tracker).values()

    reply = decode_settled(await method(OTHER, encode_bytes(CID)))

    assert (TrackerStatus.PINNED, has_made is False) == (reply.info.status, reply.must_verify)
