"""The protocol with which a follower requests a read index from the leader.

This is an extension of Go's protocol. It has its own protocol ID, so a Go leader rejects its
streams. All numbers are unsigned and big-endian::

    request   term:64
    response  00 term:64 index:64
           or 01 size:16 error, UTF-8

Responses have the order of the requests, as in Go's protocol. Messages do not state their sender,
because libp2p has authenticated it.
"""

import struct
from typing import Final

from raft_over_libp2p.core.messages import (
    ErrorResponse,
    ReadIndexRequest,
    ReadIndexResponse,
    Request,
    Response,
)
from raft_over_libp2p.errors import LocalProtocolError, MalformedMessage
from raft_over_libp2p.limits import MAX_SMALL_FIELD_BYTES
from raft_over_libp2p.types import Index, ServerID, Term
from raft_over_libp2p.wire.framing import DecodedRequest, FrameReader, ResponseReader
from raft_over_libp2p.wire.header import NO_HEADER
from raft_over_libp2p.wire.msgpack_reader import MoreBytesNeeded

PROTOCOL_ID: Final = "/raft-over-libp2p/1.0.0/read-index"

_REQUEST: Final = struct.Struct(">Q")
_RESPONSE: Final = struct.Struct(">QQ")
_ANSWER: Final = b"\x00"
_ERROR: Final = b"\x01"
_ERROR_SIZE: Final = struct.Struct(">H")


def encode_read_index_request(request: ReadIndexRequest) -> bytes:
    """Encode ``request``."""
    return _REQUEST.pack(request.term)


def encode_read_index_response(response: Response, local_id: ServerID) -> bytes:
    """Encode ``response``. An error text is truncated to ``MAX_SMALL_FIELD_BYTES``.

    Raises:
        LocalProtocolError: ``response`` has the wrong type.

    """
    del local_id  # Messages do not state their sender.
    if isinstance(response, ReadIndexResponse):
        return _ANSWER + _RESPONSE.pack(response.term, response.index)
    if isinstance(response, ErrorResponse):
        text = response.error.encode(errors="replace")[:MAX_SMALL_FIELD_BYTES]
        return _ERROR + _ERROR_SIZE.pack(len(text)) + text
    raise LocalProtocolError(f"{type(response).__name__} is not a response to a read-index request")


class ReadIndexRequestReader(FrameReader[DecodedRequest]):
    """Decodes the requests of an inbound stream."""

    def _decode(self, data: bytes, position: int, decoded: list[DecodedRequest]) -> int:
        (term,) = _unpack(_REQUEST, data, position)
        if term == 0:
            raise MalformedMessage("a read-index request for term 0")
        request = ReadIndexRequest(term=Term(term))
        decoded.append(DecodedRequest(NO_HEADER, request, _REQUEST.size))
        return position + _REQUEST.size


class ReadIndexResponseReader(ResponseReader):
    """Decodes the responses of an outbound stream."""

    def _read(
        self, data: bytes, position: int, request_type: type[Request]
    ) -> tuple[Response, int]:
        del request_type  # All requests have the same type.
        kind, body = data[position : position + 1], position + 1
        if kind == _ANSWER:
            term, index = _unpack(_RESPONSE, data, body)
            if term == 0 or index == 0:
                raise MalformedMessage(f"a read confirmed in term {term} at index {index}")
            return ReadIndexResponse(term=Term(term), index=Index(index)), body + _RESPONSE.size
        if kind != _ERROR:
            raise MalformedMessage(f"a response of the unknown type {kind.hex()}")
        (size,) = _unpack(_ERROR_SIZE, data, body)
        if size > MAX_SMALL_FIELD_BYTES:
            raise MalformedMessage(f"an error of {size} bytes")
        start = body + _ERROR_SIZE.size
        end = start + size
        if end > len(data):
            raise MoreBytesNeeded
        return ErrorResponse(error=data[start:end].decode(errors="replace")), end

    def _new_scanner(self, first: int) -> None:
        """Decode incomplete messages again: they are small."""


def _unpack(form: struct.Struct, data: bytes, position: int) -> tuple[int, ...]:
    if position + form.size > len(data):
        raise MoreBytesNeeded
    return form.unpack_from(data, position)
