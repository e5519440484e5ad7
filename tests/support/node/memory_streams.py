"""Streams of a peer's own protocols in memory: a fake of ``node.swarm.stream_host``."""

from collections.abc import Awaitable, Callable

import trio

from keys.peer_id import PeerID
from raft_over_libp2p.transport.streams import PeerUnreachable, StreamBroken

StreamHandler = Callable[["MemoryStream", PeerID], Awaitable[None]]


class MemoryStream:
    peer = "the other side"

    def __init__(self, out: trio.MemorySendChannel[bytes], into: trio.MemoryReceiveChannel[bytes]):
        self._out = out
        self._into = into
        self.other: MemoryStream | None = None
        self.is_reset = False

    def enlarge_window(self) -> None:
        pass

    async def read(self) -> bytes:
        try:
            return await self._into.receive()
        except trio.EndOfChannel:
            if self.other is not None and self.other.is_reset:
                raise StreamBroken("the other side reset the stream") from None
            return b""
        except trio.ClosedResourceError as error:
            raise StreamBroken("this side reset the stream") from error

    async def write(self, data: bytes, timeout_s: float) -> None:
        try:
            with trio.fail_after(timeout_s):
                await self._out.send(data)
        except (trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError) as error:
            raise StreamBroken("the other side is gone") from error

    async def close_write(self) -> None:
        self._out.close()

    async def close(self) -> None:
        self._out.close()

    async def reset(self) -> None:
        self.is_reset = True
        self._out.close()
        self._into.close()


def pair() -> tuple[MemoryStream, MemoryStream]:
    """Return both ends of one stream."""
    there_send, there_receive = trio.open_memory_channel[bytes](64)
    back_send, back_receive = trio.open_memory_channel[bytes](64)
    near, far = MemoryStream(there_send, back_receive), MemoryStream(back_send, there_receive)
    near.other, far.other = far, near
    return near, far


class MemorySwarm:
    """Hosts that reach one another; a test takes a host down by putting it into ``down``."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.nursery = nursery
        self.down: set[PeerID] = set()
        self.cut: set[frozenset[PeerID]] = set()
        """The pairs that cannot connect."""
        self.handlers: dict[tuple[PeerID, str], StreamHandler] = {}

    def host(self, peer: PeerID) -> MemoryStreamHost:
        return MemoryStreamHost(self, peer)


class MemoryStreamHost:
    def __init__(self, swarm: MemorySwarm, peer: PeerID) -> None:
        self._swarm = swarm
        self._peer = peer

    async def open_stream(self, peer: PeerID, protocol_id: str) -> MemoryStream:
        await trio.lowlevel.checkpoint()
        handler = self._swarm.handlers.get((peer, protocol_id))
        if handler is None or peer in self._swarm.down or {peer, self._peer} in self._swarm.cut:
            raise PeerUnreachable("connection refused")
        near, far = pair()
        self._swarm.nursery.start_soon(handler, far, self._peer)
        return near

    def serve(self, protocol_id: str, handler: StreamHandler) -> None:
        self._swarm.handlers[self._peer, protocol_id] = handler
