"""The libp2p protocols that servers use among themselves, with the encoding of each."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final

from raft_over_libp2p.core.messages import (
    ForwardRequest,
    GoResponse,
    Greeting,
    OldForwardRequest,
    ReadIndexRequest,
    Request,
    Response,
)
from raft_over_libp2p.errors import LocalProtocolError
from raft_over_libp2p.types import ServerID
from raft_over_libp2p.wire import forward, greeting
from raft_over_libp2p.wire.framing import DecodedRequest, FrameReader, RequestReader, ResponseReader
from raft_over_libp2p.wire.read_index import (
    PROTOCOL_ID,
    ReadIndexRequestReader,
    ReadIndexResponseReader,
    encode_read_index_request,
    encode_read_index_response,
)
from raft_over_libp2p.wire.requests import encode_request
from raft_over_libp2p.wire.responses import encode_response


@dataclass(frozen=True, slots=True)
class WireProtocol:
    """A protocol ID and the encoding of its messages."""

    protocol_id: str
    new_request_reader: Callable[[], FrameReader[DecodedRequest]]
    new_response_reader: Callable[[], ResponseReader]
    encode_response: Callable[[Response, ServerID], bytes]


def _encode_go_response(response: Response, local_id: ServerID) -> bytes:
    if not isinstance(response, GoResponse):
        raise LocalProtocolError(f"Go's protocol has no {type(response).__name__}")
    return encode_response(response, local_id)


GO: Final = WireProtocol("/raft/1.0.0/rpc", RequestReader, ResponseReader, _encode_go_response)
"""The protocol of go-libp2p-raft."""

READ_INDEX: Final = WireProtocol(
    PROTOCOL_ID, ReadIndexRequestReader, ReadIndexResponseReader, encode_read_index_response
)
FORWARD: Final = WireProtocol(
    forward.PROTOCOL_ID,
    forward.ForwardRequestReader,
    forward.ForwardResponseReader,
    forward.encode_forward_response,
)
OLD_FORWARD: Final = replace(
    FORWARD, protocol_id=forward.OLD_PROTOCOL_ID, new_request_reader=forward.OldForwardRequestReader
)
GREETING: Final = WireProtocol(
    greeting.PROTOCOL_ID,
    greeting.GreetingRequestReader,
    greeting.GreetingResponseReader,
    greeting.encode_greeting,
)
PROTOCOLS: Final = (GO, READ_INDEX, FORWARD, OLD_FORWARD, GREETING)
_OWN_PROTOCOLS: Final = {
    ReadIndexRequest: READ_INDEX,
    ForwardRequest: FORWARD,
    OldForwardRequest: OLD_FORWARD,
    Greeting: GREETING,
}


def protocol_of(request: Request) -> WireProtocol:
    """Return the protocol that carries ``request``."""
    return _OWN_PROTOCOLS.get(type(request), GO)


def encode_any_request(request: Request, local_id: ServerID) -> bytes:
    """Encode ``request`` for its protocol, with ``local_id`` as the sender."""
    if isinstance(request, ReadIndexRequest):
        return encode_read_index_request(request)
    if isinstance(request, ForwardRequest):
        return forward.encode_forward_request(request)
    if isinstance(request, Greeting):
        return greeting.encode_greeting(request, local_id)
    return encode_request(request, local_id)
