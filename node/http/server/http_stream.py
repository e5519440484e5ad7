"""Carries HTTP on libp2p streams, as go-libp2p-http does for ``ipfs-cluster-ctl --host /ip4/.../p2p/ID``."""

from typing import Final

import trio

from node import limits
from raft_over_libp2p.transport.streams import RaftStream, StreamBroken

HTTP_PROTOCOL: Final = "/libp2p-http"


class HTTPStream(trio.abc.Stream):
    """A libp2p stream with the methods that :class:`node.http.server.server.APIServer` needs."""

    def __init__(self, stream: RaftStream) -> None:
        """Wrap ``stream``."""
        self._stream = stream
        self._ahead = memoryview(b"")
        """The rest of the data that was read last."""

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        if not self._ahead:
            try:
                self._ahead = memoryview(await self._stream.read())
            except StreamBroken as error:
                raise trio.BrokenResourceError(str(error)) from error
        data = self._ahead[:max_bytes]
        self._ahead = self._ahead[len(data) :]
        return bytes(data)

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        try:
            await self._stream.write(bytes(data), limits.STALLED_CLIENT_S)
        except StreamBroken as error:
            raise trio.BrokenResourceError(str(error)) from error

    async def wait_send_all_might_not_block(self) -> None:
        await trio.lowlevel.checkpoint()

    async def aclose(self) -> None:
        """Close the stream after the written data; reset it if cancelled."""
        try:
            await trio.lowlevel.checkpoint()
        except trio.Cancelled:
            await self._stream.reset()  # Does nothing if the stream was closed before.
            raise
        await self._stream.close()
