"""Builds a fake member and its pins, for the tests of verification and garbage collection."""

from keys.peer_id import PeerID
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from pinstate.state import PinState
from tests.support.node.cluster_fakes import Member

CID, ABSENT = raw_sha256_cid(b"pinned"), raw_sha256_cid(b"absent")


def pin_on(*holders: PeerID, cid: bytes = CID, least: int = 0) -> Pin:
    factor = least or len(holders) or -1
    allocations = [peer.multihash for peer in holders]
    return Pin.of(
        cid, replication_factor_min=factor, replication_factor_max=factor, allocations=allocations
    )


def member_with(*pins: Pin) -> Member:
    member = Member().answer_statuses()
    member.consensus.pins = PinState(pins)
    return member
