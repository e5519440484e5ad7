"""What members tell each other about their disks, versions, pinsets and copies."""

from node.consensus.digests import PINSET_DIGESTS, PinsetDigests
from node.consensus.topology import relayed_pairs
from node.monitoring.digest_check import pinset_views
from node.monitoring.member_version import version_of
from node.rpc.blocks import READ_BLOCKS, BlocksReply, BlocksRequest
from node.rpc.methods import PEER_REPORT
from node.rpc.peer_report import (
    DiskReport,
    FailingTasks,
    PeerReport,
    PinsetReport,
    RelayReport,
    encode_report,
)
from node.rpc.verify import VERIFY_REPLY, VERIFY_REQUEST, VerifyReply, VerifyRequest
from node.rpc.wire import decode_bytes, encode_bytes
from pinstate.cid import raw_sha256_cid
from raft_over_libp2p.errors import MalformedMessage
from tests.simulation.fuzz.target import Target


def pinset_digests(data: bytes) -> None:
    digests = PINSET_DIGESTS.reply.decode(encode_bytes(data))
    assert PINSET_DIGESTS.reply.decode(PINSET_DIGESTS.reply.encode(digests)) == digests


def member_report(data: bytes) -> None:
    report = PEER_REPORT.reply.decode(encode_bytes(data))
    assert version_of(report, "").version
    for pair, relay in relayed_pairs("abc", {"a": report.relay or RelayReport()}).items():
        assert sorted([*pair, relay]) == ["a", "b", "c"]
    for view in pinset_views({"a": report.pinsets}).values():
        assert view["verdict"] == "equal" or view["differs_from"]


def verify_request(data: bytes) -> None:
    request = VERIFY_REQUEST.decode(encode_bytes(data))
    assert VERIFY_REQUEST.decode(VERIFY_REQUEST.encode(request)) == request


def verify_reply(data: bytes) -> None:
    reply = VERIFY_REPLY.decode(encode_bytes(data))
    assert VERIFY_REPLY.decode(VERIFY_REPLY.encode(reply)) == reply


def blocks_request(data: bytes) -> None:
    request = READ_BLOCKS.argument.decode(encode_bytes(data))
    assert READ_BLOCKS.argument.decode(READ_BLOCKS.argument.encode(request)) == request


def blocks_reply(data: bytes) -> None:
    reply = READ_BLOCKS.reply.decode(encode_bytes(data))
    assert READ_BLOCKS.reply.decode(READ_BLOCKS.reply.encode(reply)) == reply


def _blocks_requests() -> list[bytes]:
    return [decode_bytes(READ_BLOCKS.argument.encode(BlocksRequest([raw_sha256_cid(b"a")] * 2)))]


def _blocks_replies() -> list[bytes]:
    return [decode_bytes(READ_BLOCKS.reply.encode(BlocksReply([b"data", False, True, b""])))]


def _verify_requests() -> list[bytes]:
    pins = [(raw_sha256_cid(b"a"), 0.0), (raw_sha256_cid(b"b"), 61.5)]
    return [decode_bytes(VERIFY_REQUEST.encode(VerifyRequest(pins=pins, wait_s=1.0, heals=False)))]


def _verify_replies() -> list[bytes]:
    results = [("whole", ""), ("damaged", "a block is missing")]
    return [decode_bytes(VERIFY_REPLY.encode(VerifyReply(results=results)))]


def _digests() -> list[bytes]:
    digests = PinsetDigests(leader="a", term=3, by_index={128: bytes(16), 131: b"\xff" * 16})
    return [decode_bytes(PINSET_DIGESTS.reply.encode(digests))]


def _reports() -> list[bytes]:
    report = PeerReport(
        has_ipfs=True,
        is_disk_full=False,
        leader=None,
        version="0.4.0",
        failing_tasks=FailingTasks(count=2, name="scrub", error="no answer"),
        relay=RelayReport(is_enabled=True, relayed={"b": "c"}, carried=(("b", "c"),)),
        disk=DiskReport(is_full=False, is_low=True, free_bytes=5),
        pinsets={name: PinsetReport(is_equal=name == "b", age_s=1.5) for name in "bc"},
    )
    return [decode_bytes(encode_report(report))]


TARGETS = (
    Target("rpc-pinset-digests", pinset_digests, _digests, (MalformedMessage,)),
    Target("rpc-member-report", member_report, _reports, (MalformedMessage,)),
    Target("rpc-verify-request", verify_request, _verify_requests, (MalformedMessage,)),
    Target("rpc-verify-reply", verify_reply, _verify_replies, (MalformedMessage,)),
    Target("rpc-blocks-request", blocks_request, _blocks_requests, (MalformedMessage,)),
    Target("rpc-blocks-reply", blocks_reply, _blocks_replies, (MalformedMessage,)),
)
