"""The messages of libp2p's circuit relay v2, and the stream that becomes a connection after them.

A peer sends ``CONNECT`` to a relay on a *hop* stream. The relay sends ``CONNECT`` to the target on a *stop*
stream. After both answers, the relay copies bytes between the two streams, which together are the *circuit*.
The two ends run the private network, the security handshake and the muxer inside it. So the relay can neither
read nor change what they send.
"""

from typing import Final

from google.protobuf.message import DecodeError
from libp2p.io.abc import ReadWriteCloser
from libp2p.io.exceptions import ConnectionClosedError
from libp2p.peer.id import ID
from libp2p.relay.circuit_v2.pb.circuit_pb2 import HopMessage, StopMessage
from libp2p.stream_muxer.exceptions import MuxedStreamEOF, MuxedStreamError
from libp2p.utils.varint import encode_uvarint

from raft_over_libp2p.host import limits
from raft_over_libp2p.host.yamux import YamuxStream
from raft_over_libp2p.transport.negotiation import Negotiation, NegotiationFailed

HOP_PROTOCOL: Final = "/libp2p/circuit/relay/0.2.0/hop"
STOP_PROTOCOL: Final = "/libp2p/circuit/relay/0.2.0/stop"

_MAX_PEER_ID_BYTES: Final = 44
"""The longest peer ID holds a public key of 42 bytes. libp2p hashes longer keys."""
_MORE: Final = 0x80
"""The bit of a varint's byte which says that another byte follows."""


class InvalidRelayMessage(ValueError):
    """The other peer does not follow the relay protocol."""


def encode(message: HopMessage | StopMessage) -> bytes:
    """Return ``message`` after its length."""
    data = message.SerializeToString()
    return encode_uvarint(len(data)) + data


async def receive[MessageT: (HopMessage, StopMessage)](
    stream: YamuxStream, kind: type[MessageT]
) -> MessageT:
    """Read one message, and no byte after it. The following bytes belong to the relayed connection.

    Raises:
        InvalidRelayMessage: the message is malformed or too long.
        MuxedStreamError: the stream ended.

    """
    [size] = await stream.read(1)
    if size >= _MORE:
        # A length of three or more bytes gives a size above the limit.
        size += _MORE * (await stream.read(1))[0] - _MORE
    if size > limits.MAX_RELAY_MESSAGE_BYTES:
        raise InvalidRelayMessage(f"a message is over {limits.MAX_RELAY_MESSAGE_BYTES} bytes")
    data = b""
    while len(data) < size:
        data += await stream.read(size - len(data))
    try:
        return kind.FromString(data)
    except DecodeError as error:
        raise InvalidRelayMessage(f"not a message of the relay protocol: {error}") from error


def named_peer(message: HopMessage | StopMessage) -> ID:
    """Return the peer that ``message`` names. Raises ``InvalidRelayMessage`` if it names none."""
    if not 0 < len(message.peer.id) <= _MAX_PEER_ID_BYTES:
        raise InvalidRelayMessage("the message names no peer")
    return ID(message.peer.id)


async def ask[MessageT: (HopMessage, StopMessage)](
    stream: YamuxStream, protocol: str, request: MessageT
) -> MessageT:
    """Propose ``protocol`` on the new ``stream``, send ``request``, and return the answer.

    Raises:
        InvalidRelayMessage: the peer does not serve the protocol, or its answer is malformed.
        MuxedStreamError: the stream ended.

    """
    negotiation = Negotiation(protocol)
    await stream.write(negotiation.opening + encode(request))
    try:
        while (beyond := negotiation.take(await stream.read())) is None:
            pass
    except NegotiationFailed as error:
        raise InvalidRelayMessage(str(error)) from error
    stream.unread(beyond)
    return await receive(stream, type(request))


class CircuitEnd(ReadWriteCloser):
    """One end of a circuit, with the interface of a TCP connection."""

    def __init__(self, stream: YamuxStream) -> None:
        """Take over ``stream``, a stream to the relay."""
        stream.carry_circuit()
        self.carried_bytes = 0
        """The bytes that were sent and received."""
        self._stream = stream
        self._unsent = b""

    def write_nowait(self, data: bytes) -> bool:
        """Like ``TCPConnection.write_nowait``."""
        self._unsent += data
        if self._stream.write_nowait(self._unsent):
            self.carried_bytes += len(self._unsent)
            self._unsent = b""
        return not self._unsent

    async def write(self, data: bytes) -> None:
        data, self._unsent = self._unsent + data, b""
        self.carried_bytes += len(data)
        try:
            await self._stream.write(data)
        except MuxedStreamError as error:
            raise _circuit_lost(error) from error

    async def read(self, n: int | None = None) -> bytes:
        try:
            data = await self._stream.read(n)
        except MuxedStreamEOF:
            return b""
        except MuxedStreamError as error:
            raise _circuit_lost(error) from error
        self.carried_bytes += len(data)
        return data

    async def close(self) -> None:
        # A reset would discard the last bytes, which the relay may not have passed on yet.
        self._stream.stop_reading()
        await self._stream.close()

    def get_remote_address(self) -> None:
        return None


def _circuit_lost(error: MuxedStreamError) -> ConnectionClosedError:
    return ConnectionClosedError(f"circuit lost: {error}", transport="p2p-circuit")
