"""The bytes of forwarded operations, which later versions must still understand."""

from dataclasses import replace

import pytest

from raft_over_libp2p.core.messages import (
    ErrorResponse,
    ForwardRequest,
    ForwardResponse,
    OldForwardRequest,
    Response,
)
from raft_over_libp2p.errors import FrameTooLarge, MalformedMessage
from raft_over_libp2p.types import ServerID, Term
from raft_over_libp2p.wire.protocols import FORWARD, encode_any_request, protocol_of

US = ServerID("us")
REQUEST = ForwardRequest(term=Term(3), extensions=b"id", data=(b"a", b""))
each_request = pytest.mark.parametrize(
    ("request_", "data"),
    [
        (REQUEST, b"\x03\xa2id\x92\xa1a\xa0\x90"),
        (replace(REQUEST, conditions=(b"", b"c")), b"\x03\xa2id\x92\xa1a\xa0\x92\xa0\xa1c"),
        (
            OldForwardRequest(term=Term(3), extensions=b"id", data=(b"a", b"")),
            b"\x03\xa2id\x92\xa1a\xa0",
        ),
    ],
)


@each_request
def test_forward_request_has_term_id_operations_and_conditions(request_, data: bytes) -> None:
    assert data == encode_any_request(request_, US)


@each_request
def test_forward_request_is_decoded_byte_by_byte(request_, data: bytes) -> None:
    reader = protocol_of(request_).new_request_reader()

    found = [each.request for byte in data * 2 for each in reader.feed(bytes([byte]))]

    assert [request_, request_] == found


@pytest.mark.parametrize(
    ("operations", "error"),
    [
        (b"\x90", MalformedMessage),
        (b"\xdc\x04\x01", MalformedMessage),
        (b"\x91\xdb\x00\x10\x00\x01", FrameTooLarge),
        (b"\x91\xa1a\x92", MalformedMessage),
        (b"\x91\xa1a\x91\xda\x04\x01", FrameTooLarge),
    ],
)
def test_forward_request_beyond_a_limit_is_rejected_by_its_header(
    operations: bytes, error: type[Exception]
) -> None:
    with pytest.raises(error):
        FORWARD.new_request_reader().feed(b"\x03\xa2id" + operations)


@pytest.mark.parametrize(
    ("response", "data", "decoded"),
    [
        (ForwardResponse(), b"\xa0\xc0", None),
        (ForwardResponse(committed=70_000), b"\xa0\xce\x00\x01\x11\x70", None),
        (ForwardResponse(error="no", invalid=0), b"\xa2no\x00", None),
        (ErrorResponse(error="no"), b"\xa2no\xc0", ForwardResponse(error="no")),
    ],
)
def test_forward_response_has_an_error_and_a_position_or_a_commit(
    response: Response, data: bytes, decoded: Response | None
) -> None:
    reader = FORWARD.new_response_reader()
    reader.expect(REQUEST)

    assert data == FORWARD.encode_response(response, US)
    assert [decoded or response] == [each.response for each in reader.feed(data)]
