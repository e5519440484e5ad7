"""Reads whole encoded objects from a stream."""

from node.rpc.wire import ObjectReader
from raft_over_libp2p.transport.streams import RaftStream, StreamBroken


async def next_object(stream: RaftStream, reader: ObjectReader) -> bytes | None:
    """Return the next whole object, or None if the peer closed the stream after the last one.

    ``reader`` finds the objects in the data of ``stream``.

    Raises:
        StreamRefused: the peer does not support the protocol.
        StreamBroken: the stream was reset, or ended within an object.
        FrameTooLarge, MalformedMessage: see :class:`ObjectReader`.

    """
    while (whole := reader.take()) is None:
        data = await stream.read()
        if data:
            reader.feed(data)
        elif reader.rest:
            raise StreamBroken("the peer closed the stream within an object")
        else:
            return None
    return whole


async def read_object(stream: RaftStream, reader: ObjectReader) -> bytes:
    """Return the next whole object. If there is none, raise :class:`StreamBroken`."""
    whole = await next_object(stream, reader)
    if whole is None:
        raise StreamBroken("the peer closed the stream")
    return whole
