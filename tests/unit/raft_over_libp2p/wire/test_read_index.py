"""Read-index messages are encoded and decoded, and invalid ones are rejected."""

import pytest

from raft_over_libp2p.core.messages import (
    ErrorResponse,
    ReadIndexRequest,
    ReadIndexResponse,
    Response,
    TimeoutNowRequest,
    TimeoutNowResponse,
)
from raft_over_libp2p.errors import LocalProtocolError, MalformedMessage
from raft_over_libp2p.limits import MAX_SMALL_FIELD_BYTES
from raft_over_libp2p.types import Index, ServerID, Term
from raft_over_libp2p.wire.protocols import (
    GO,
    PROTOCOLS,
    READ_INDEX,
    encode_any_request,
    protocol_of,
)
from raft_over_libp2p.wire.read_index import (
    ReadIndexRequestReader,
    ReadIndexResponseReader,
    encode_read_index_request,
    encode_read_index_response,
)

US = ServerID("12D3KooWAakVbvz4AW6iP8ALNsVWQ1Uyx6SWcHJxjXCf5Nwc3PdW")
REQUEST = ReadIndexRequest(term=Term(7))
REQUEST_BYTES = bytes.fromhex("0000000000000007")


def test_a_read_index_request_and_its_responses_have_the_documented_bytes() -> None:
    response = ReadIndexResponse(term=Term(8), index=Index(3))

    assert REQUEST_BYTES == encode_read_index_request(REQUEST)
    assert bytes.fromhex("00 0000000000000008 0000000000000003") == encode_read_index_response(
        response, US
    )
    assert b"\x01\x00\x02no" == encode_read_index_response(ErrorResponse(error="no"), US)


def test_read_index_requests_have_a_protocol_of_their_own_and_all_others_go_s() -> None:
    assert protocol_of(REQUEST) is READ_INDEX
    assert encode_any_request(REQUEST, US) == REQUEST_BYTES
    assert protocol_of(TimeoutNowRequest()) is GO
    assert [
        "/raft/1.0.0/rpc",
        "/raft-over-libp2p/1.0.0/read-index",
        "/raft-over-libp2p/1.1.0/forward",
        "/raft-over-libp2p/1.0.0/forward",
        "/raft-over-libp2p/1.0.0/greeting",
    ] == [protocol.protocol_id for protocol in PROTOCOLS]


@pytest.mark.parametrize("step", [1, 5, 1000])
def test_read_index_requests_are_read_in_any_pieces(step: int) -> None:
    reader = ReadIndexRequestReader()
    data = REQUEST_BYTES * 3
    decoded = [d for i in range(0, len(data), step) for d in reader.feed(data[i : i + step])]

    assert [REQUEST] * 3 == [d.request for d in decoded]
    assert reader.buffered_bytes == 0


def test_half_a_read_index_request_is_held_until_the_rest_comes() -> None:
    reader = ReadIndexRequestReader()

    assert reader.feed(REQUEST_BYTES[:-1]) == []
    assert reader.buffered_bytes == len(REQUEST_BYTES) - 1


@pytest.mark.parametrize("step", [1, 4, 10_000])
@pytest.mark.parametrize(
    "response",
    [
        ReadIndexResponse(term=Term(8), index=Index(2**64 - 1)),
        ErrorResponse(error="this server leads no more"),
        ErrorResponse(error=""),
    ],
)
def test_read_index_responses_are_read_in_any_pieces(response: Response, step: int) -> None:
    reader = ReadIndexResponseReader()
    data = encode_read_index_response(response, US) * 2
    reader.expect(REQUEST)
    reader.expect(REQUEST)
    decoded = [d for i in range(0, len(data), step) for d in reader.feed(data[i : i + step])]

    assert [response] * 2 == [d.response for d in decoded]


def test_a_read_index_request_for_term_0_ends_its_stream() -> None:
    reader = ReadIndexRequestReader()

    with pytest.raises(MalformedMessage):
        reader.feed(bytes(8))
    with pytest.raises(MalformedMessage):
        reader.feed(b"")


def test_read_index_requests_before_a_bad_one_are_returned() -> None:
    reader = ReadIndexRequestReader()

    decoded = reader.feed(REQUEST_BYTES + bytes(8))

    assert [REQUEST] == [d.request for d in decoded]
    assert isinstance(reader.failure, MalformedMessage)


@pytest.mark.parametrize(
    "data",
    [
        b"\x02",
        b"\xff" * 17,
        bytes(17),
        b"\x00" + bytes(7) + b"\x01" + bytes(8),
        b"\x01" + (MAX_SMALL_FIELD_BYTES + 1).to_bytes(2, "big"),
    ],
    ids=["unknown kind", "all ones", "term 0", "index 0", "error too long"],
)
def test_a_malformed_read_index_response_is_refused(data: bytes) -> None:
    reader = ReadIndexResponseReader()
    reader.expect(REQUEST)

    with pytest.raises(MalformedMessage):
        reader.feed(data)


def test_a_read_index_response_without_a_request_is_refused() -> None:
    with pytest.raises(MalformedMessage, match="without a request"):
        ReadIndexResponseReader().feed(b"\x00")


def test_the_text_of_a_read_index_error_is_cut_and_may_be_no_utf_8() -> None:
    reader = ReadIndexResponseReader()
    reader.expect(REQUEST)
    reader.expect(REQUEST)
    long = encode_read_index_response(ErrorResponse(error="x" * 100_000), US)
    first, second = reader.feed(long + b"\x01\x00\x01\xff")

    assert ErrorResponse(error="x" * MAX_SMALL_FIELD_BYTES) == first.response
    assert ErrorResponse(error="\ufffd") == second.response


def test_a_response_of_the_other_protocol_is_not_encoded() -> None:
    with pytest.raises(LocalProtocolError):
        encode_read_index_response(TimeoutNowResponse(), US)
    with pytest.raises(LocalProtocolError):
        GO.encode_response(ReadIndexResponse(term=Term(1), index=Index(1)), US)
