"""The bytes of the methods that only Python members serve. Members of earlier releases depend on them."""

from pathlib import Path

import pytest

from keys.identity import Identity
from node.blocks.admission import OFFER, Acceptance, Offer
from node.consensus.conditional import LOG_CHANGES
from node.consensus.digests import PINSET_DIGESTS, PinsetDigests
from node.content.counts.copy_counts import COPY_COUNTS, CopyCounts
from node.content.members.pin_sizes import PIN_SIZE, PinSize
from node.content.members.receivers import ABSENT_BLOCKS, POSSIBLE_ROOM, BlockCids, PossibleRoom
from node.content.members.status_service import SETTLED, Settled
from node.ipfs.repo_info import REPO_GC_UNLESS, PeerGarbage
from node.peers.founder_calls import CLAIM_PLACE, REPORT_FOUNDING, Claim, Report
from node.peers.places import Holder
from node.rpc.blocks import READ_BLOCKS, BlocksReply, BlocksRequest
from node.rpc.methods import (
    ADD_NON_VOTER,
    ALLOCATES,
    CHECK_REMOVAL,
    CLUSTER_ID,
    CONNECT_TO,
    DEMOTE_PEER,
    LOG_ADD_PEER,
    LOG_PEER_ADDRESS,
    LOG_RM_PEER,
    NON_VOTERS,
    PEER_REPORT,
    PIN_TRACKER_STATUSES,
    PIN_TRACKER_UNUSUAL,
    PIN_TRACKER_VERIFY,
    PINSET,
    PROMOTE_PEER,
    REACHES,
    SET_DRAINING,
    TRANSFER_LEADERSHIP,
    WAIT_FOR_SYNC,
)
from node.rpc.peer_description import PeerDescription, Standing
from node.rpc.peer_report import PeerReport
from node.rpc.pin_status import TrackerStatus
from node.rpc.statuses import StatusesReply, StatusesRequest, StatusRow
from node.rpc.unusual import Batch, Closing, Lineage, Opening, Question
from node.rpc.verify import VerifyReply, VerifyRequest
from node.tracker.interface import PinInfo
from pinstate.cid import raw_sha256_cid
from pinstate.log_op import LogOp
from pinstate.pin import Pin
from raft_over_libp2p.raft.founding import ListReport, Seat
from raft_over_libp2p.transport.founders import Stage

ROOT = raw_sha256_cid(b"root")
MEMBER = Identity(bytes(32)).peer_id
ADDRESS = f"/ip4/127.0.0.1/tcp/9096/p2p/{MEMBER}"
INFO = PinInfo(cid=ROOT, status=TrackerStatus.PINNED, since=1, peer=MEMBER)
VECTORS = Path(__file__).with_name("private_messages.txt").read_text().splitlines()
"""A line for each of ``MESSAGES``. Running members depend on these bytes, so do not regenerate them."""
MESSAGES = [
    (PIN_TRACKER_VERIFY, "argument", VerifyRequest(pins=[(ROOT, 1.5)], wait_s=1.0, heals=False)),
    (PIN_TRACKER_VERIFY, "reply", VerifyReply(results=[("damaged", "why")])),
    (PIN_TRACKER_STATUSES, "argument", StatusesRequest(cids=[ROOT], index=7, settles=True)),
    (
        PIN_TRACKER_STATUSES,
        "reply",
        StatusesReply(member=b"m", rows=[StatusRow(16, 1, "e", 2, False, 3, (b"a",), True)]),
    ),
    (PIN_TRACKER_UNUSUAL, "argument", Question(wanted=4, index=7, wait_s=0.5)),
    (
        PIN_TRACKER_UNUSUAL,
        "reply",
        Opening(applied_index=7, lineage=Lineage("c", 2, "l"), has_ipfs=True),
    ),
    (PIN_TRACKER_UNUSUAL, "reply", Batch([(ROOT, 4, 1, "e", 2, True)])),
    (PIN_TRACKER_UNUSUAL, "reply", Closing(8)),
    (SETTLED, "argument", ROOT),
    (SETTLED, "reply", Settled(INFO, must_verify=True)),
    (PIN_SIZE, "argument", ROOT),
    (PIN_SIZE, "reply", PinSize(kind="file", size_bytes=5)),
    (READ_BLOCKS, "argument", BlocksRequest([ROOT], is_streamed=True)),
    (READ_BLOCKS, "reply", BlocksReply([b"data", False, True])),
    (PINSET_DIGESTS, "reply", PinsetDigests(leader="l", term=2, by_index={7: bytes(16)})),
    (COPY_COUNTS, "argument", True),
    (COPY_COUNTS, "argument", False),
    (COPY_COUNTS, "reply", CopyCounts(complete=3, holders=("a",))),
    (COPY_COUNTS, "reply", None),
    (CLUSTER_ID, "argument", True),
    (PEER_REPORT, "reply", PeerReport(has_ipfs=True, is_disk_full=False, leader=None)),
    (REPO_GC_UNLESS, "argument", [ROOT]),
    (REPO_GC_UNLESS, "reply", [ROOT]),
    (REPO_GC_UNLESS, "reply", PeerGarbage(peer=MEMBER, error="e")),
    (SET_DRAINING, "argument", 1),
    (SET_DRAINING, "reply", None),
    (ALLOCATES, "argument", MEMBER.multihash),
    (ALLOCATES, "reply", 1),
    (PINSET, "argument", 300),
    (PINSET, "reply", Pin.of(ROOT, name="a").replace(origins=None)),
    (NON_VOTERS, "reply", Standing(["a"], "c", is_in_sync=True)),
    (LOG_CHANGES, "argument", [(b"digest", b"entry")]),
    (LOG_CHANGES, "reply", [True, False]),
    (LOG_ADD_PEER, "argument", ADDRESS),
    (ADD_NON_VOTER, "argument", f"/p2p/{MEMBER}"),
    (LOG_PEER_ADDRESS, "argument", LogOp.add_peer(ADDRESS).multiaddr),
    (CONNECT_TO, "argument", PeerDescription(id=str(MEMBER), addresses=(ADDRESS,))),
    (WAIT_FOR_SYNC, "argument", None),
    (TRANSFER_LEADERSHIP, "argument", b""),
    (REPORT_FOUNDING, "reply", Report(ListReport(Seat(str(MEMBER)), Stage.ACTIVE))),
    (CLAIM_PLACE, "argument", Claim("/dns/a")),
    (CLAIM_PLACE, "reply", Holder(str(MEMBER), is_non_voter=True)),
    (REACHES, "reply", True),
    (TRANSFER_LEADERSHIP, "reply", MEMBER),
    (REACHES, "argument", MEMBER),
    (PROMOTE_PEER, "argument", MEMBER),
    (DEMOTE_PEER, "argument", MEMBER),
    (CHECK_REMOVAL, "argument", MEMBER),
    (LOG_RM_PEER, "argument", MEMBER),
    (OFFER, "argument", Offer(cid=ROOT, size_bytes=5, may_collect=False)),
    (OFFER, "reply", Acceptance(wants_push=True, is_managed=True)),
    (ABSENT_BLOCKS, "argument", BlockCids([ROOT])),
    (POSSIBLE_ROOM, "reply", PossibleRoom(5)),
]


@pytest.mark.parametrize(
    ("case", "vector"),
    list(zip(MESSAGES, VECTORS, strict=True)),
    ids=[f"{method}-{side}" for method, side, _ in MESSAGES],
)
def test_message_of_a_private_method_has_its_released_bytes(case: tuple, vector: str) -> None:
    method, side, value = case
    codec = getattr(method, side)

    assert vector == f"{method} {side} {codec.encode(value).hex()}"
    assert value == codec.decode(bytes.fromhex(vector.rsplit(maxsplit=1)[-1]))
