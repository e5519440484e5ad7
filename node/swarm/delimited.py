"""Reads and writes protobuf messages, each after its length as a varint.

libp2p's DHT and pubsub protocols frame their messages in this way.
"""

from typing import Final

from libp2p.utils.varint import encode_uvarint

from raft_over_libp2p.errors import FrameTooLarge
from raft_over_libp2p.transport.streams import RaftStream, StreamBroken

_MAX_LENGTH_BYTES: Final = 5
"""The longest length. Go's protobuf lengths have 32 bits."""


def delimited(message: bytes) -> bytes:
    """Return ``message`` after its length."""
    return encode_uvarint(len(message)) + message


async def read_delimited(stream: RaftStream, buffer: bytearray, max_bytes: int) -> bytes:
    """Return the next message on ``stream``.

    Pass the same ``buffer`` to each call for a stream: it keeps the data that came after the
    message. A cancelled call loses no data.

    Raises:
        StreamBroken: the stream ended.
        FrameTooLarge: the message has over ``max_bytes``. The stream is then unusable.

    """
    size = start = 0
    has_more = True
    while has_more:
        await _receive(stream, buffer, start + 1)
        size |= (buffer[start] & 0x7F) << 7 * start
        has_more = buffer[start] > 0x7F  # noqa: PLR2004 - the highest bit
        start += 1
        if size > max_bytes or start > _MAX_LENGTH_BYTES:
            raise FrameTooLarge(f"a message of {stream.peer} is over {max_bytes} bytes")
    await _receive(stream, buffer, start + size)
    message = bytes(buffer[start : start + size])
    del buffer[: start + size]
    return message


async def _receive(stream: RaftStream, buffer: bytearray, size: int) -> None:
    """Read until ``buffer`` has at least ``size`` bytes."""
    while len(buffer) < size:
        data = await stream.read()
        if not data:
            raise StreamBroken("the peer closed the stream")
        buffer += data
