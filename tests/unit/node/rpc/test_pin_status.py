"""The status of a CID on a peer, and reports about repositories, as Go peers encode them."""

import msgpack
import pytest

from keys.peer_id import PeerID
from node.ipfs.blocks import RemovedBlock, RepoStat
from node.ipfs.repo_info import REPO_GC, REPO_SIZE, PeerGarbage, encode_garbage, encode_repo_stat
from node.rpc.limits import MAX_IPFS_ADDRESSES
from node.rpc.pin_status import decode_pin_info, encode_pin_info
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.cid import parse_cid, raw_sha256_cid
from pinstate.pin import NANOSECONDS_PER_S, Pin
from raft_over_libp2p.errors import MalformedMessage
from tests.support.cluster_vectors import VECTORS

PEER = PeerID.parse("12D3KooWMbbPVGsZYh3ChQjue712NHHGNybRRXwnuSpezYjGbCDS")
CID = raw_sha256_cid(b"content")
FULL = PinInfo(
    cid=CID,
    status=TrackerStatus.UNEXPECTEDLY_UNPINNED,
    since=1_800_000_000 * NANOSECONDS_PER_S + 5,
    peer=PEER,
    peername="node-a",
    ipfs_id=str(PEER),
    ipfs_addresses=(f"/ip4/10.0.0.1/tcp/4001/p2p/{PEER}",),
    error="the item should be pinned but it is not",
    attempts=200,
    is_priority=True,
    pin=Pin(
        name="a name",
        allocations=(PEER.multihash,),
        origins=(),
        timestamp=1_700_000_000 * NANOSECONDS_PER_S,
        metadata={"b": "2", "a": "1"},
    ),
)


def go_vector(name: str) -> bytes:
    [found] = [body["msgpack"] for body in VECTORS["rpc_bodies"] if body["name"] == name]
    return bytes.fromhex(found)


def test_status_of_a_cid_is_encoded_as_in_go() -> None:
    info = PinInfo(
        cid=parse_cid("QmXZrtE5jQwXNqCJMfHUTQkvhQ4ZAnqMnmzFMJfLewur2n"),
        status=TrackerStatus.PINNED,
        since=1_767_323_045 * NANOSECONDS_PER_S,
        peer=PEER,
        peername="node-a",
        pin=Pin(name="n", allocations=(PEER.multihash,)),
    )

    assert go_vector("pininfo") == encode_pin_info(info)
    assert info == decode_pin_info(go_vector("pininfo"))


def test_status_of_a_cid_keeps_every_field() -> None:
    assert FULL == decode_pin_info(encode_pin_info(FULL))


def test_fields_of_a_status_are_in_the_order_of_go() -> None:
    order = b"c m p o g t md pn i ia st ts e a y".split()

    assert order == list(msgpack.unpackb(encode_pin_info(FULL), raw=True))


def test_status_with_unknown_and_missing_fields_is_decoded() -> None:
    data = msgpack.packb({"c": CID, "new": [1, {}], "p": PEER.multihash, "st": 1 << 20})

    assert PinInfo(cid=CID, status=TrackerStatus(0), since=0, peer=PEER) == decode_pin_info(data)


@pytest.mark.parametrize(
    "fields",
    [
        {"c": b"no CID"},
        {"p": b"no peer"},
        {"i": b"no peer"},
        {"ia": [b"\xff\xff"]},
        {"ia": [b"\x04\x7f\x00\x00\x01"] * (MAX_IPFS_ADDRESSES + 1)},
        {"o": [b"no peer"]},
        {"g": [b"no address"]},
        {"md": [1]},
        {"m": b"\xff"},
        {"md": {"a": b"\xff"}},
        {"st": "pinned"},
        {"ts": b"yesterday"},
        {"a": 1 << 63},
        {"pn": {}},
    ],
    ids=str,
)
def test_malformed_status_of_a_cid_is_refused(fields: dict[str, object]) -> None:
    with pytest.raises(MalformedMessage):
        decode_pin_info(msgpack.packb({"c": CID, "p": PEER.multihash} | fields))


@pytest.mark.parametrize("data", [b"", b"\xc1", b"\x01", b"\x81\xa1c"])
@pytest.mark.parametrize("decode", [decode_pin_info, REPO_GC.reply.decode, REPO_SIZE.reply.decode])
def test_status_that_is_no_map_is_refused(decode, data: bytes) -> None:
    with pytest.raises(MalformedMessage):
        decode(data)


def test_report_of_garbage_collection_is_encoded_as_in_go() -> None:
    garbage = PeerGarbage(peer=PEER, peername="node-a")

    assert go_vector("repo_gc") == encode_garbage(garbage)
    assert garbage == REPO_GC.reply.decode(go_vector("repo_gc"))


def test_report_of_garbage_collection_keeps_every_field() -> None:
    removed = (RemovedBlock(cid=CID), RemovedBlock(cid=b"", error="block was not found locally"))
    garbage = PeerGarbage(peer=PEER, peername="a", removed=removed, error="timeout")

    assert garbage == REPO_GC.reply.decode(encode_garbage(garbage))


@pytest.mark.parametrize("fields", [{"k": 1}, {"k": [1]}, {"k": [{"k": 1}]}, {"p": b""}])
def test_malformed_report_of_garbage_collection_is_refused(fields: dict[str, object]) -> None:
    with pytest.raises(MalformedMessage):
        REPO_GC.reply.decode(msgpack.packb({"p": PEER.multihash} | fields))


def test_size_of_a_repository_is_encoded_as_in_go() -> None:
    stat = RepoStat(size_bytes=10, max_bytes=100)

    assert go_vector("repo_stat") == encode_repo_stat(stat)
    assert stat == REPO_SIZE.reply.decode(go_vector("repo_stat"))


def test_negative_size_of_a_repository_is_refused() -> None:
    with pytest.raises(MalformedMessage):
        REPO_SIZE.reply.decode(msgpack.packb({"r": -1}))
