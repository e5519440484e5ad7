"""Decode the messages of a stream, whose data may arrive in pieces of any size.

Messages have no length prefix. Most messages arrive in one piece and are decoded immediately.
Otherwise the data is buffered, and a :class:`StructureScanner` finds the end of the message before
it is decoded. The scanner reads each byte once, so the cost is linear in the size, however small
the pieces are. No memory is allocated for lengths that a peer states, only for received data, which
is limited.
"""

from collections import deque
from dataclasses import dataclass
from typing import Final

from raft_over_libp2p import limits
from raft_over_libp2p.core.messages import InstallSnapshotRequest, Request, Response
from raft_over_libp2p.errors import LocalProtocolError, MalformedMessage, RemoteProtocolError
from raft_over_libp2p.wire.header import RPCHeader, RPCType
from raft_over_libp2p.wire.msgpack_reader import MoreBytesNeeded, MsgpackReader
from raft_over_libp2p.wire.msgpack_scanner import StructureScanner
from raft_over_libp2p.wire.requests import read_request
from raft_over_libp2p.wire.responses import read_response

_REQUEST_BUDGETS: Final = {
    RPCType.APPEND_ENTRIES: limits.MAX_FRAME_RECEIVED_BYTES,
    RPCType.INSTALL_SNAPSHOT: limits.MAX_SNAPSHOT_HEADER_BYTES,
}
_RPC_TYPES: Final = {int(rpc_type): rpc_type for rpc_type in RPCType}


class UnknownRPCType(MalformedMessage):
    """A request has an unknown RPC type. Close the stream without a response, as Go does."""


@dataclass(slots=True)
class DecodedRequest:
    """A request with its header. ``size_bytes`` includes the type byte, but no snapshot."""

    header: RPCHeader
    request: Request
    size_bytes: int


@dataclass(slots=True)
class DecodedResponse:
    """A response. ``size_bytes`` includes the error text and the struct."""

    response: Response
    size_bytes: int


class FrameReader[Decoded]:
    """Buffers incomplete messages, and handles errors. Each kind of message has a subclass."""

    def __init__(self) -> None:
        self.failure: RemoteProtocolError | None = None
        """The error that ended the stream. Set if :meth:`feed` returned messages before the error."""
        self._partial = bytearray()
        self._scanner: StructureScanner | None = None

    @property
    def buffered_bytes(self) -> int:
        """Size of the incomplete message in the buffer."""
        return len(self._partial)

    def feed(self, data: bytes) -> list[Decoded]:
        """Process the next data of the stream, and return the messages that it completes, in order.

        If valid messages precede an invalid one, they are returned and ``failure`` is set. All
        later calls raise that error.

        Raises:
            FrameTooLarge: a message exceeds a limit.
            MalformedMessage: a message is invalid. Go rejects it too, except for unknown entry
                types.
            UnknownRPCType: a request has an unknown type.

        """
        if self.failure is not None:
            raise self.failure
        decoded: list[Decoded] = []
        try:
            if self._partial:
                self._partial += data
                if self._scanner is not None and not self._scanner.advance(self._partial):
                    return decoded
                data = bytes(self._partial)
                self._partial.clear()
            position = 0
            while position < len(data) and not self._is_paused():
                try:
                    position = self._decode(data, position, decoded)
                except MoreBytesNeeded:
                    self._gather(data[position:])
                    break
            else:
                self._keep(data[position:])
        except RemoteProtocolError as failure:
            self.failure = failure
            self._partial.clear()
            if not decoded:
                raise
        return decoded

    def _gather(self, data: bytes) -> None:
        """Buffer ``data``, an incomplete message."""
        self._partial += data
        self._scanner = self._new_scanner(data[0])
        if self._scanner is not None and self._scanner.advance(self._partial):
            raise MalformedMessage("the size of a message does not match its structure")

    def _is_paused(self) -> bool:
        return False

    def _keep(self, rest: bytes) -> None:
        """Store the data that follows while reading is paused."""

    def _decode(self, data: bytes, position: int, decoded: list[Decoded]) -> int:
        """Decode the message at ``position`` and return its end.

        Raises:
            MoreBytesNeeded: the message is incomplete.

        """
        raise NotImplementedError

    def _new_scanner(self, first: int) -> StructureScanner | None:  # noqa: ARG002
        """Return a scanner for a message that starts with the byte ``first``.

        Without one, an incomplete message is decoded again whenever data arrives.
        """
        return None


class RequestReader(FrameReader[DecodedRequest]):
    """Decodes the requests of an inbound stream.

    It pauses after an InstallSnapshot request, because the next ``size_bytes`` bytes are the
    snapshot. Get the data that was already received with :meth:`take_remainder`, and read the rest
    of the snapshot from the stream. Then continue with :meth:`feed`.
    """

    def __init__(self) -> None:
        super().__init__()
        self._remainder: bytes | None = None

    def feed(self, data: bytes) -> list[DecodedRequest]:
        if self._remainder is not None:
            raise LocalProtocolError(
                "call take_remainder() and read the snapshot before the next request"
            )
        return super().feed(data)

    def take_remainder(self) -> bytes:
        """Return the received data after an InstallSnapshot request, and resume reading."""
        remainder, self._remainder = self._remainder, None
        return remainder or b""

    def _is_paused(self) -> bool:
        return self._remainder is not None

    def _keep(self, rest: bytes) -> None:
        if self._remainder is not None:
            self._remainder = rest

    def _decode(self, data: bytes, position: int, decoded: list[DecodedRequest]) -> int:
        rpc_type = _rpc_type(data[position])
        reader = MsgpackReader(data, position + 1, position + _budget(rpc_type))
        header, request = read_request(rpc_type, reader)
        decoded.append(DecodedRequest(header, request, reader.position - position))
        if isinstance(request, InstallSnapshotRequest):
            self._remainder = b""
        return reader.position

    def _new_scanner(self, first: int) -> StructureScanner:
        return StructureScanner(1, _budget(_rpc_type(first)))


class ResponseReader(FrameReader[DecodedResponse]):
    """Decodes the responses of an outbound stream, which arrive in the order of the requests.

    Call :meth:`expect` for each request before its response can arrive.
    """

    def __init__(self) -> None:
        super().__init__()
        self._expected: deque[type[Request]] = deque()

    def expect(self, request: Request) -> None:
        """Record that ``request`` was sent."""
        self._expected.append(type(request))

    def _decode(self, data: bytes, position: int, decoded: list[DecodedResponse]) -> int:
        if not self._expected:
            raise MalformedMessage("a response without a request")
        response, end = self._read(data, position, self._expected[0])
        self._expected.popleft()
        decoded.append(DecodedResponse(response, end - position))
        return end

    def _read(
        self, data: bytes, position: int, request_type: type[Request]
    ) -> tuple[Response, int]:
        """Decode the response at ``position``, and return it with its end."""
        reader = MsgpackReader(data, position, position + limits.MAX_SMALL_FRAME_BYTES)
        return read_response(request_type, reader), reader.position

    def _new_scanner(self, first: int) -> StructureScanner | None:  # noqa: ARG002 - no type byte
        return StructureScanner(0, limits.MAX_SMALL_FRAME_BYTES, objects=2)


def _rpc_type(first: int) -> RPCType:
    rpc_type = _RPC_TYPES.get(first)
    if rpc_type is None:
        raise UnknownRPCType(
            f"unknown RPC type {first}; known are {min(_RPC_TYPES)} to {max(_RPC_TYPES)}"
        )
    return rpc_type


def _budget(rpc_type: RPCType) -> int:
    return _REQUEST_BUDGETS.get(rpc_type, limits.MAX_SMALL_FRAME_BYTES)
