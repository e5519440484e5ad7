"""Encodes and decodes messages, so that the simulator also tests the codec."""

from raft_over_libp2p.core.messages import Request, Response
from raft_over_libp2p.types import ServerID
from raft_over_libp2p.wire.protocols import encode_any_request, protocol_of
from tests.simulation.core.violation import violated


def request_trip(sender: ServerID, request: Request, cut: float) -> Request:
    """Encode and decode ``request``. The bytes arrive in two parts, split at the fraction ``cut``."""
    frame = encode_any_request(request, sender)
    reader = protocol_of(request).new_request_reader()
    middle = int(len(frame) * cut)
    decoded = [*reader.feed(frame[:middle]), *reader.feed(frame[middle:])]
    if len(decoded) != 1 or decoded[0].request != request or reader.buffered_bytes:
        violated("wire", f"{request} is read as {decoded}")
    return decoded[0].request


def response_trip(sender: ServerID, request: Request, response: Response, cut: float) -> Response:
    """Encode and decode ``response``, as the caller of ``request`` does."""
    protocol = protocol_of(request)
    frame = protocol.encode_response(response, sender)
    reader = protocol.new_response_reader()
    reader.expect(request)
    middle = int(len(frame) * cut)
    decoded = [*reader.feed(frame[:middle]), *reader.feed(frame[middle:])]
    if len(decoded) != 1 or decoded[0].response != response or reader.feed(b""):
        violated("wire", f"{response} is read as {decoded}")
    return decoded[0].response
