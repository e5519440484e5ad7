"""Fuzz targets of formats that only this project uses, and of ``peers.json``."""

from collections.abc import Iterable
from dataclasses import astuple
from typing import Any

from raft_over_libp2p import limits
from raft_over_libp2p.cluster_id import is_created_with
from raft_over_libp2p.core.messages import (
    ErrorResponse,
    ForwardRequest,
    ForwardResponse,
    Greeting,
    ReadIndexRequest,
    ReadIndexResponse,
    Response,
)
from raft_over_libp2p.errors import (
    FrameTooLarge,
    MalformedMessage,
    ProposalRefused,
    RemoteProtocolError,
)
from raft_over_libp2p.raft.request_ids import (
    RequestID,
    frame_request,
    is_framed,
    split_extensions,
)
from raft_over_libp2p.storage.peers_json import parse_peers_json
from raft_over_libp2p.types import Index, LogPosition, ServerID, Term
from raft_over_libp2p.wire.protocols import FORWARD, GREETING, encode_any_request
from raft_over_libp2p.wire.read_index import (
    ReadIndexRequestReader,
    ReadIndexResponseReader,
    encode_read_index_request,
    encode_read_index_response,
)
from tests.simulation.fuzz.target import Target, cuts

_US = ServerID("12D3KooWAakVbvz4AW6iP8ALNsVWQ1Uyx6SWcHJxjXCf5Nwc3PdW")
_REQUEST = ReadIndexRequest(term=Term(3))
_FORWARD = ForwardRequest(
    term=Term(3), extensions=bytes(32), data=(b"a", bytes(40)), conditions=(b"", bytes(32))
)
_MOST_HELD_BYTES = 3 + 4096


def _read_requests(
    pieces: Iterable[bytes],
) -> tuple[list[Any], RemoteProtocolError | None, int]:
    reader, found = ReadIndexRequestReader(), list[Any]()
    try:
        for piece in pieces:
            found += [decoded.request for decoded in reader.feed(piece)]
            assert reader.buffered_bytes <= _MOST_HELD_BYTES
            if reader.failure is not None:
                return found, reader.failure, 0
    except RemoteProtocolError as error:
        return found, error, 0
    return found, None, reader.buffered_bytes


def requests(data: bytes) -> None:
    """Requests do not depend on how the stream is cut."""
    whole, failure, held = _read_requests([data])
    pieces, pieces_failure, pieces_held = _read_requests(cuts(data))
    assert (whole, held, str(failure)) == (pieces, pieces_held, str(pieces_failure))
    read = b"".join(encode_read_index_request(request) for request in whole)
    assert data.startswith(read)
    assert failure is not None or len(data) == len(read) + held
    if failure is not None:
        raise failure


def _request_seeds() -> list[bytes]:
    return [encode_read_index_request(_REQUEST) * 2, bytes(8), b""]


def _read_responses(pieces: Iterable[bytes]) -> tuple[list[Response], str | None, int]:
    """Return at most the three expected responses, the failure, and the buffered bytes."""
    reader, found = ReadIndexResponseReader(), list[Response]()
    for _ in range(3):
        reader.expect(_REQUEST)
    try:
        for piece in pieces:
            found += [decoded.response for decoded in reader.feed(piece)]
            assert reader.buffered_bytes <= _MOST_HELD_BYTES
            if reader.failure is not None:
                return found, str(reader.failure), 0
    except RemoteProtocolError as error:
        return found, str(error), 0
    return found, None, reader.buffered_bytes


def responses(data: bytes) -> None:
    """Responses do not depend on how the stream is cut."""
    whole, failure, held = _read_responses([data])
    pieces, pieces_failure, pieces_held = _read_responses(cuts(data))
    assert (whole, held) == (pieces, pieces_held)
    assert (failure is None) == (pieces_failure is None)
    for response in pieces:
        encoded = encode_read_index_response(response, _US)
        again, none, _ = _read_responses([encoded])
        assert none is None
        assert [response] == again
    if failure is not None:
        raise MalformedMessage(failure)


def _response_seeds() -> list[bytes]:
    error = encode_read_index_response(ErrorResponse(error="not the leader"), _US)
    index = encode_read_index_response(ReadIndexResponse(term=Term(3), index=Index(9)), _US)
    return [index + error + index]


def forward_requests(data: bytes) -> None:
    """Valid requests do not depend on how the stream is cut, and can be encoded again."""
    whole, in_pieces = FORWARD.new_request_reader(), FORWARD.new_request_reader()
    found = [decoded.request for decoded in whole.feed(data)]
    assert found == [each.request for piece in cuts(data) for each in in_pieces.feed(piece)]
    for request in found:
        [again] = FORWARD.new_request_reader().feed(encode_any_request(request, _US))
        assert request == again.request


def forward_response(data: bytes) -> None:
    reader = FORWARD.new_response_reader()
    reader.expect(_FORWARD)
    assert all(isinstance(each.response, ForwardResponse) for each in reader.feed(data))


def _read_greetings(
    pieces: Iterable[bytes], *, are_responses: bool
) -> tuple[list[Greeting], RemoteProtocolError | None]:
    """Return the requests, or at most three responses, and the failure."""
    reader: Any = GREETING.new_response_reader() if are_responses else GREETING.new_request_reader()
    for _ in range(3 if are_responses else 0):
        reader.expect(Greeting())
    found: list[Greeting] = []
    try:
        for piece in pieces:
            found += [d.response if are_responses else d.request for d in reader.feed(piece)]
            assert reader.failure or reader.buffered_bytes <= limits.MAX_GREETING_BYTES
    except RemoteProtocolError as error:
        return found, error
    return found, reader.failure


def greetings(data: bytes, *, are_responses: bool) -> None:
    """Greetings do not depend on how the stream is cut, and the gate can use their values."""
    whole, failure = _read_greetings([data], are_responses=are_responses)
    pieces, pieces_failure = _read_greetings(cuts(data), are_responses=are_responses)
    # The comparison of greetings leaves out some fields.
    assert list(map(astuple, whole)) == list(map(astuple, pieces))
    assert type(failure) is type(pieces_failure)
    for greeting in whole:
        encoded = encode_any_request(greeting, _US)
        [again], none = _read_greetings([encoded], are_responses=are_responses)
        assert (astuple(greeting), None) == (astuple(again), none)
        assert not is_created_with(greeting.cluster_id, b"another key")
        if end := greeting.log_end:
            assert all(0 <= number < 2**64 for number in (end.term, end.index))
    if failure is not None:
        raise failure


def _greeting_seeds() -> list[bytes]:
    leader = Greeting(
        cluster_id="5a" * 16 + "-0123abcd",
        is_settled=True,
        uptime_s=1.5e300,
        log_end=LogPosition(Term(3), Index(2**64 - 1)),
    )
    return [
        encode_any_request(leader, _US) + encode_any_request(Greeting(), _US),
        b'{"of a later release":[{"a":null}]}\n',
        b"{}".ljust(limits.MAX_GREETING_BYTES - 1) + b"\n",
    ]


def request_id(data: bytes) -> None:
    """Extensions contain the caller's data, with or without a request ID before it."""
    request, rest = split_extensions(data)
    assert is_framed(data) == (request is not None)
    if request is None:
        assert data == rest
        return
    assert data == frame_request(request, rest)
    assert request == RequestID.parse(str(request))


def peers_json(data: bytes) -> None:
    configuration = parse_peers_json(data)
    assert any(server.suffrage == 0 for server in configuration.servers)
    assert len({server.id for server in configuration.servers}) == len(configuration.servers)


def _peers_files() -> list[bytes]:
    return [
        b'[{"id": "a", "address": "b"}, {"id": "c", "address": "d", "non_voter": true}]',
        b'["12D3KooWa", "12D3KooWb"]\n',
    ]


TARGETS = (
    Target("read-index-requests", requests, _request_seeds, (MalformedMessage,)),
    Target("read-index-responses", responses, _response_seeds, (MalformedMessage,)),
    Target(
        "request-id",
        request_id,
        lambda: [frame_request(RequestID(bytes(range(16)), Index(77)), b"rest"), b"", b"own"],
        (),
    ),
    Target(
        "forward-requests",
        forward_requests,
        lambda: [encode_any_request(_FORWARD, _US) * 2],
        (RemoteProtocolError,),
    ),
    Target(
        "forward-response",
        forward_response,
        lambda: [b"\xa0\xc0", b"\xa2no\x01"],
        (RemoteProtocolError,),
    ),
    Target(
        "greeting-requests",
        lambda data: greetings(data, are_responses=False),
        _greeting_seeds,
        (MalformedMessage, FrameTooLarge),
    ),
    Target(
        "greeting-responses",
        lambda data: greetings(data, are_responses=True),
        _greeting_seeds,
        (MalformedMessage, FrameTooLarge),
    ),
    Target("peers-json", peers_json, _peers_files, (ProposalRefused,)),
)
