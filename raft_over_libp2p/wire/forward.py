"""The protocol with which a member forwards operations to the leader.

This is an extension of Go's protocol. It has its own protocol ID, so a Go leader rejects its
streams. A message is a sequence of msgpack values::

    request   term, request ID, array of operations, array of conditions
    response  error text, position of an invalid operation or nil
              or "", index of the committed last operation or nil

Version 1.0.0 is that of releases before 0.6. It has no array of conditions, and no committed index.

Responses have the order of the requests. libp2p has authenticated the sender.
"""

from typing import Final

from raft_over_libp2p import limits
from raft_over_libp2p.core.messages import (
    ErrorResponse,
    ForwardRequest,
    ForwardResponse,
    OldForwardRequest,
    Request,
    Response,
)
from raft_over_libp2p.errors import LocalProtocolError, MalformedMessage
from raft_over_libp2p.types import Index, ServerID, Term
from raft_over_libp2p.wire.framing import DecodedRequest, FrameReader, ResponseReader
from raft_over_libp2p.wire.header import NO_HEADER
from raft_over_libp2p.wire.msgpack_reader import MsgpackReader
from raft_over_libp2p.wire.msgpack_scanner import StructureScanner
from raft_over_libp2p.wire.msgpack_writer import NIL, pack_array_header, pack_raw, pack_uint

PROTOCOL_ID: Final = "/raft-over-libp2p/1.1.0/forward"
OLD_PROTOCOL_ID: Final = "/raft-over-libp2p/1.0.0/forward"

_MAX_UINT: Final = 2**64 - 1


def encode_forward_request(request: ForwardRequest) -> bytes:
    """Encode ``request``."""
    parts = [pack_uint(request.term), pack_raw(request.extensions)]
    parts += pack_array_header(len(request.data)), *map(pack_raw, request.data)
    if not isinstance(request, OldForwardRequest):
        parts += pack_array_header(len(request.conditions)), *map(pack_raw, request.conditions)
    return b"".join(parts)


def encode_forward_response(response: Response, local_id: ServerID) -> bytes:
    """Encode ``response``. An error text is truncated to ``MAX_SMALL_FIELD_BYTES``.

    Raises:
        LocalProtocolError: ``response`` has the wrong type.

    """
    del local_id  # Messages do not state their sender.
    if not isinstance(response, ForwardResponse | ErrorResponse):
        raise LocalProtocolError(f"{type(response).__name__} is not a response to operations")
    number = None
    if isinstance(response, ForwardResponse):
        number = response.invalid if response.error else response.committed or None
    error = response.error.encode(errors="replace")[: limits.MAX_SMALL_FIELD_BYTES]
    return pack_raw(error) + (NIL if number is None else pack_uint(number))


class ForwardRequestReader(FrameReader[DecodedRequest]):
    """Decodes the requests of an inbound stream."""

    _values = 4

    def _decode(self, data: bytes, position: int, decoded: list[DecodedRequest]) -> int:
        reader = MsgpackReader(data, position, position + limits.MAX_FRAME_SENT_BYTES)
        term = Term(reader.read_uint(_MAX_UINT))
        extensions = reader.read_text(limits.MAX_SMALL_FIELD_BYTES)
        count = reader.read_length()
        if not count or count > limits.MAX_APPEND_ENTRIES:
            raise MalformedMessage(f"a request needs 1 to {limits.MAX_APPEND_ENTRIES} operations")
        ops = tuple([reader.read_text(limits.MAX_ENTRY_DATA_BYTES) for _ in range(count)])
        request = self._request(reader, term, extensions, ops)
        decoded.append(DecodedRequest(NO_HEADER, request, reader.position - position))
        return reader.position

    def _request(
        self, reader: MsgpackReader, term: Term, extensions: bytes, ops: tuple[bytes, ...]
    ) -> ForwardRequest:
        if (count := reader.read_length()) not in {0, len(ops)}:
            raise MalformedMessage("a request needs a condition for each operation, or none")
        conditions = tuple([reader.read_text(limits.MAX_CONDITION_BYTES) for _ in range(count)])
        return ForwardRequest(term=term, extensions=extensions, data=ops, conditions=conditions)

    def _new_scanner(self, first: int) -> StructureScanner:  # noqa: ARG002 - no type byte
        return StructureScanner(0, limits.MAX_FRAME_SENT_BYTES, objects=self._values)


class OldForwardRequestReader(ForwardRequestReader):
    """Decodes the requests of an inbound stream of version 1.0.0."""

    _values = 3

    def _request(
        self, reader: MsgpackReader, term: Term, extensions: bytes, ops: tuple[bytes, ...]
    ) -> ForwardRequest:
        del reader  # Nothing follows the operations.
        return OldForwardRequest(term=term, extensions=extensions, data=ops)


class ForwardResponseReader(ResponseReader):
    """Decodes the responses of an outbound stream."""

    def _read(
        self, data: bytes, position: int, request_type: type[Request]
    ) -> tuple[Response, int]:
        del request_type  # All requests have the same type.
        reader = MsgpackReader(data, position, position + limits.MAX_SMALL_FRAME_BYTES)
        error = reader.read_text(limits.MAX_SMALL_FIELD_BYTES).decode(errors="replace")
        if not error:
            committed = Index(0 if reader.read_nil() else reader.read_uint(_MAX_UINT))
            return ForwardResponse(committed=committed), reader.position
        invalid = None if reader.read_nil() else reader.read_uint(limits.MAX_APPEND_ENTRIES)
        return ForwardResponse(error=error, invalid=invalid), reader.position
