"""Fuzz targets of the messages between Raft peers."""

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any

from raft_over_libp2p import limits
from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    ErrorResponse,
    InstallSnapshotRequest,
    Request,
    RequestPreVoteRequest,
    RequestVoteRequest,
    TimeoutNowRequest,
)
from raft_over_libp2p.errors import (
    FrameTooLarge,
    MalformedMessage,
    PeerIDMismatch,
    RemoteProtocolError,
    UnsupportedVersion,
)
from raft_over_libp2p.transport.inbound import authorise
from raft_over_libp2p.transport.negotiation import Negotiation, NegotiationFailed
from raft_over_libp2p.types import ServerID
from raft_over_libp2p.wire.configuration import decode_configuration, encode_configuration
from raft_over_libp2p.wire.framing import DecodedRequest, RequestReader, ResponseReader
from raft_over_libp2p.wire.go_time import canonical_time, unix_ns
from raft_over_libp2p.wire.log_entry import decode_entry, encode_entry
from raft_over_libp2p.wire.msgpack_reader import MoreBytesNeeded, MsgpackReader
from raft_over_libp2p.wire.requests import encode_request
from raft_over_libp2p.wire.responses import encode_response
from tests.simulation.fuzz.target import Target, cuts
from tests.support.raft.recorded import recorded

US = ServerID("12D3KooWAakVbvz4AW6iP8ALNsVWQ1Uyx6SWcHJxjXCf5Nwc3PdW")
_BROKEN = (MalformedMessage, FrameTooLarge)
_MOST_SEED_BYTES = 4096
_PREAMBLE_BYTES = len(b"\x13/multistream/1.0.0\n\x10/raft/1.0.0/rpc\n")
_REQUEST_TYPES: tuple[type[Request], ...] = (
    AppendEntriesRequest,
    RequestVoteRequest,
    InstallSnapshotRequest,
    TimeoutNowRequest,
    RequestPreVoteRequest,
)
_NAMES = (
    "AppendEntries",
    "RequestVote",
    "InstallSnapshot",
    "TimeoutNow",
    "RequestPreVote",
)


def _vectors(type_name: str) -> list[bytes]:
    found = [bytes.fromhex(v["hex"]) for v in recorded()["codec_vectors"] if v["type"] == type_name]
    found += [
        bytes.fromhex(v["hex"]) for v in recorded()["decoder_tolerance"] if v["target"] == type_name
    ]
    return [data for data in found if len(data) <= _MOST_SEED_BYTES]


def _requests() -> list[bytes]:
    frames = [
        bytes([number]) + data
        for number, name in enumerate(_NAMES)
        for data in _vectors(name + "Request")
    ]
    streams = [
        bytes.fromhex(stream["initiator_to_responder_hex"])[_PREAMBLE_BYTES:]
        for stream in recorded()["streams"]
    ]
    return frames + [data for data in streams if len(data) <= _MOST_SEED_BYTES]


def _read_requests(
    pieces: Iterable[bytes],
) -> tuple[list[DecodedRequest], RemoteProtocolError | None, int]:
    """Read requests as ``transport.inbound`` does. The content of a snapshot has 5 bytes.

    Return the requests, the error, and the number of buffered bytes.
    """
    reader, found, to_skip = RequestReader(), [], 0
    try:
        for piece in pieces:
            data = piece[to_skip:]
            to_skip -= len(piece) - len(data)
            while data:
                messages = reader.feed(data)
                found += messages
                assert reader.buffered_bytes <= limits.MAX_FRAME_RECEIVED_BYTES
                data = b""
                if messages and isinstance(messages[-1].request, InstallSnapshotRequest):
                    rest = reader.take_remainder()
                    data, to_skip = rest[5:], max(0, 5 - len(rest))
        if reader.failure is not None:
            return found, reader.failure, 0
    except RemoteProtocolError as error:
        return found, error, 0
    return found, None, reader.buffered_bytes


def requests(data: bytes) -> None:
    """Requests and errors do not depend on how the stream is cut."""
    whole, failure, _ = _read_requests([data])
    pieces, pieces_failure, held_bytes = _read_requests(cuts(data))
    assert whole == pieces
    _same_verdict(failure, pieces_failure, held_bytes)
    for decoded in whole:
        request, sender = _signed(decoded.request)
        again = encode_request(request, sender)
        ((read_again,), none, _) = _read_requests([again])
        assert none is None
        assert request == read_again.request
        assert again == encode_request(read_again.request, sender)
    if failure is not None:
        raise failure


def _same_verdict(
    failure: Exception | None, pieces_failure: Exception | None, held_bytes: int
) -> None:
    """If a malformed frame arrives in pieces, it may be rejected later, when it is complete."""
    if failure is None:
        assert pieces_failure is None
    else:
        assert pieces_failure is not None or held_bytes


def _signed(request: Request) -> tuple[Request, ServerID]:
    """Return ``request`` and its sender. A request without a sender gets ``US``."""
    if isinstance(request, AppendEntriesRequest | InstallSnapshotRequest):
        sender = request.leader or US
        return replace(request, leader=sender), sender
    if isinstance(request, RequestVoteRequest):
        sender = request.candidate or US
        return replace(request, candidate=sender), sender
    return request, US


def authorised(data: bytes) -> None:
    """The sender of an accepted request is the authenticated peer."""
    decoded, *_ = _read_requests([data])
    for each in decoded:
        request = authorise(US, each.header, each.request)
        if isinstance(request, AppendEntriesRequest | InstallSnapshotRequest):
            assert request.leader == US
        if isinstance(request, RequestVoteRequest):
            assert request.candidate == US


def _responses_of(name: str) -> list[bytes]:
    header = [b"\xa0", b"\xa6failed"]
    return [error + data for error in header for data in _vectors(name + "Response")] + [
        b"\xa6failed\xc0"
    ]


def _response_seeds() -> list[bytes]:
    return [
        bytes([number]) + data for number, name in enumerate(_NAMES) for data in _responses_of(name)
    ]


def _read_responses(
    request_type: type[Request], pieces: Iterable[bytes]
) -> tuple[list[Any], RemoteProtocolError | None, int]:
    reader, found = ResponseReader(), []
    for _ in range(3):
        reader._expected.append(request_type)
    try:
        for piece in pieces:
            found += [decoded.response for decoded in reader.feed(piece)]
        if reader.failure is not None:
            return found, reader.failure, 0
    except RemoteProtocolError as error:
        return found, error, 0
    return found, None, reader.buffered_bytes


def responses(data: bytes) -> None:
    """The first byte selects the type of the request. Three responses are expected."""
    if not data:
        return
    request_type, data = _REQUEST_TYPES[data[0] % len(_REQUEST_TYPES)], data[1:]
    whole, failure, _ = _read_responses(request_type, [data])
    pieces, pieces_failure, held_bytes = _read_responses(request_type, cuts(data))
    assert whole == pieces
    _same_verdict(failure, pieces_failure, held_bytes)
    for response in whole:
        if isinstance(response, ErrorResponse):
            continue
        again = encode_response(response, US)
        assert ([response], None, 0) == _read_responses(request_type, [again])
    if failure is not None:
        raise failure


def entry(data: bytes) -> None:
    """An entry does not change when it is encoded and decoded again, and neither do its bytes."""
    found = decode_entry(data)
    canonical = encode_entry(found)
    again = decode_entry(canonical)
    assert found == again
    assert canonical == encode_entry(again)
    # Encode the value again, and do not reuse the original bytes.
    again.encoded = None
    assert canonical == encode_entry(again)
    assert isinstance(unix_ns(found.appended_at), int)


def configuration(data: bytes) -> None:
    found = decode_configuration(data)
    canonical = encode_configuration(found)
    assert found == decode_configuration(canonical)
    assert canonical == encode_configuration(decode_configuration(canonical))


def _configurations() -> list[bytes]:
    return _vectors("Configuration") + _vectors("Peers") + _vectors("Peers([][]byte)")


def go_times(data: bytes) -> None:
    reader = MsgpackReader(data)
    canonical = canonical_time(reader.read_time())
    assert canonical == canonical_time(canonical)
    assert len(canonical) in {15, 16}
    assert isinstance(unix_ns(canonical), int)


def _times() -> list[bytes]:
    return [
        b"\xc0",
        b"\xaf\x01" + bytes(14),
        b"\xb0\x02" + bytes(15),
        b"\xa4" + b"\xff" * 4,
        b"\xa8" + b"\xff" * 8,
        b"\xac" + b"\x7f" * 12,
        b"\xd6\xff" + bytes(4),
        b"\xd7\xff" + bytes(8),
        b"\xc7\x0c\xff" + bytes(12),
    ]


def negotiation(data: bytes) -> None:
    """The result does not depend on how the answer is cut."""
    if len(data) > _MOST_SEED_BYTES:
        return

    def taken(pieces: Iterable[bytes]) -> bytes | None:
        proposal, behind, pieces = Negotiation("/raft/1.0.0/rpc"), None, iter(pieces)
        for piece in pieces:
            behind = proposal.take(piece)
            if behind is not None:
                return behind + b"".join(pieces)
        return None

    def outcome(take: Callable[[], bytes | None]) -> tuple[object, object]:
        try:
            return take(), None
        except NegotiationFailed as error:
            return None, error.is_known_refusal

    assert outcome(lambda: taken([data])) == outcome(lambda: taken(cuts(data)))
    taken([data])


def _answers() -> list[bytes]:
    header = b"\x13/multistream/1.0.0\n"
    return [header + b"\x10/raft/1.0.0/rpc\nrest", header + b"\x03na\n", header]


TARGETS = (
    Target("wire-requests", requests, _requests, _BROKEN),
    Target("wire-authorise", authorised, _requests, (PeerIDMismatch, UnsupportedVersion)),
    Target("wire-responses", responses, _response_seeds, _BROKEN),
    Target("wire-entry", entry, lambda: _vectors("Log"), _BROKEN),
    Target("wire-configuration", configuration, _configurations, _BROKEN),
    Target("wire-go-time", go_times, _times, (*_BROKEN, MoreBytesNeeded)),
    Target("negotiation", negotiation, _answers, (NegotiationFailed,)),
)
