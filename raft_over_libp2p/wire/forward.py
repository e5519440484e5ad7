"""The protocol with which a member forwards operations to the leader.

This is an extension of Go's protocol. It has its own protocol ID, so a Go leader rejects its
streams. A message is a sequence of msgpack values::

    request   term, request ID, array of operations
    response  error text or "", position of an invalid operation or nil

Responses have the order of the requests. libp2p has authenticated the sender.
"""

from __future__ import annotations

from typing import Final

from raft_over_libp2p import limits
from raft_over_libp2p.core.messages import (
    ErrorResponse,
    ForwardRequest,
    ForwardResponse,
    Request,
    Response,
)
from raft_over_libp2p.errors import LocalProtocolError, MalformedMessage
from raft_over_libp2p.types import ServerID, Term
from raft_over_libp2p.wire.framing import DecodedRequest, FrameReader, ResponseReader
from raft_over_libp2p.wire.header import NO_HEADER
from raft_over_libp2p.wire.msgpack_reader import MsgpackReader
from raft_over_libp2p.wire.msgpack_scanner import StructureScanner
from raft_over_libp2p.wire.msgpack_writer import NIL, pack_array_header, pack_raw, pack_uint

PROTOCOL_ID: Final = "/raft-over-libp2p/1.0.0/forward"

_MAX_TERM: Final = 2**64 - 1


def encode_forward_request(request: ForwardRequest) -> bytes:
    """Encode ``request``."""
    head = pack_uint(request.term) + pack_raw(request.extensions)
    return b"".join([head, pack_array_header(len(request.data)), *map(pack_raw, request.data)])


def encode_forward_response(response: Response, local_id: ServerID) -> bytes:
    """Encode ``response``. An error text is truncated to ``MAX_SMALL_FIELD_BYTES``.

    Raises:
        LocalProtocolError: ``response`` has the wrong type.

    """
    del local_id  # Messages do not state their sender.
    if not isinstance(response, ForwardResponse | ErrorResponse):
        raise LocalProtocolError(f"{type(response).__name__} is not a response to operations")
    invalid = response.invalid if isinstance(response, ForwardResponse) else None
    error = response.error.encode(errors="replace")[: limits.MAX_SMALL_FIELD_BYTES]
    return pack_raw(error) + (NIL if invalid is None else pack_uint(invalid))


class ForwardRequestReader(FrameReader[DecodedRequest]):
    """Decodes the requests of an inbound stream."""

    def _decode(self, data: bytes, position: int, decoded: list[DecodedRequest]) -> int:
        reader = MsgpackReader(data, position, position + limits.MAX_FRAME_SENT_BYTES)
        term = Term(reader.read_uint(_MAX_TERM))
        extensions = reader.read_text(limits.MAX_SMALL_FIELD_BYTES)
        count = reader.read_length()
        if not count or count > limits.MAX_APPEND_ENTRIES:
            raise MalformedMessage(f"a request needs 1 to {limits.MAX_APPEND_ENTRIES} operations")
        ops = tuple([reader.read_text(limits.MAX_ENTRY_DATA_BYTES) for _ in range(count)])
        request = ForwardRequest(term=term, extensions=extensions, data=ops)
        decoded.append(DecodedRequest(NO_HEADER, request, reader.position - position))
        return reader.position

    def _new_scanner(self, first: int) -> StructureScanner:  # noqa: ARG002 - no type byte
        return StructureScanner(0, limits.MAX_FRAME_SENT_BYTES, objects=3)


class ForwardResponseReader(ResponseReader):
    """Decodes the responses of an outbound stream."""

    def _read(
        self, data: bytes, position: int, request_type: type[Request]
    ) -> tuple[Response, int]:
        del request_type  # All requests have the same type.
        reader = MsgpackReader(data, position, position + limits.MAX_SMALL_FRAME_BYTES)
        error = reader.read_text(limits.MAX_SMALL_FIELD_BYTES).decode(errors="replace")
        invalid = None if reader.read_nil() else reader.read_uint(limits.MAX_APPEND_ENTRIES)
        return ForwardResponse(error=error, invalid=invalid), reader.position
