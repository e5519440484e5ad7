"""The protocol with which two Python servers compare their clusters.

This is an extension of Go's protocol. It has its own protocol ID, so a Go peer rejects its streams.
Request and response are both a ``Greeting``: a JSON object on one line. Unknown keys are ignored, so a
later release can add some.
"""

import re
from typing import Final

import msgspec

from raft_over_libp2p import cluster_id, limits
from raft_over_libp2p.core.messages import Greeting, Request, Response
from raft_over_libp2p.errors import FrameTooLarge, LocalProtocolError, MalformedMessage
from raft_over_libp2p.types import ServerID
from raft_over_libp2p.wire.framing import DecodedRequest, FrameReader, ResponseReader
from raft_over_libp2p.wire.header import NO_HEADER
from raft_over_libp2p.wire.msgpack_reader import MoreBytesNeeded

PROTOCOL_ID: Final = "/raft-over-libp2p/1.0.0/greeting"

_UINT64: Final = range(2**64)


def encode_greeting(message: Response, local_id: ServerID) -> bytes:
    """Encode a request or a response.

    Raises:
        LocalProtocolError: ``message`` has the wrong type.

    """
    del local_id  # Messages do not state their sender.
    if not isinstance(message, Greeting):
        raise LocalProtocolError(f"{type(message).__name__} is not a response to a greeting")
    return msgspec.json.encode(message) + b"\n"


def _read_greeting(data: bytes, position: int) -> tuple[Greeting, int]:
    end = data.find(b"\n", position, position + limits.MAX_GREETING_BYTES)
    if end < 0:
        if len(data) - position >= limits.MAX_GREETING_BYTES:
            raise FrameTooLarge(f"a greeting has at most {limits.MAX_GREETING_BYTES} bytes")
        raise MoreBytesNeeded
    try:
        greeting = msgspec.json.decode(data[position:end], type=Greeting)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise MalformedMessage(f"invalid greeting: {error}") from error
    if not re.match(cluster_id.PATTERN, greeting.cluster_id):
        raise MalformedMessage("invalid greeting: the cluster ID is malformed")
    for last in (greeting.log_end, greeting.last_entry):
        if last is not None and not (last.term in _UINT64 and last.index in _UINT64):
            raise MalformedMessage("invalid greeting: the end of the log is out of range")
    return greeting, end + 1


class GreetingRequestReader(FrameReader[DecodedRequest]):
    """Decodes the requests of an inbound stream."""

    def _decode(self, data: bytes, position: int, decoded: list[DecodedRequest]) -> int:
        greeting, end = _read_greeting(data, position)
        decoded.append(DecodedRequest(NO_HEADER, greeting, end - position))
        return end


class GreetingResponseReader(ResponseReader):
    """Decodes the responses of an outbound stream."""

    def _read(
        self, data: bytes, position: int, request_type: type[Request]
    ) -> tuple[Response, int]:
        del request_type  # All requests have the same type.
        return _read_greeting(data, position)

    def _new_scanner(self, first: int) -> None:
        """Return no scanner: a greeting is short."""
