"""Carries the bytes of a libp2p connection in binary WebSocket messages. wsproto parses them.

The layers of a connection are TCP, TLS for ``/wss``, WebSocket, and then the private network.

Invariants:

* A web page gets no connection. Browsers send ``Origin`` with every upgrade request, and peers
  never do, so such a request gets 403.
* A listener's handshake runs in its first read or write. So it counts against the swarm's limit
  of connections, and against the time for the handshakes of a connection.
* No message is collected: its bytes are passed on as they arrive. There is no compression.
* The reading task does not write after the handshake. The answer to the latest ping goes with the
  next write, which the muxer's own pings cause within seconds.
"""

from http import HTTPStatus
from itertools import islice
from typing import cast

import trio
from libp2p.io.abc import ReadWriteCloser
from libp2p.io.exceptions import ConnectionClosedError
from wsproto import ConnectionType, WSConnection
from wsproto.events import (
    AcceptConnection,
    BytesMessage,
    CloseConnection,
    Event,
    Ping,
    RejectConnection,
    Request,
    TextMessage,
)
from wsproto.utilities import RemoteProtocolError

from raft_over_libp2p.host import limits
from raft_over_libp2p.host.endpoint import SwarmEndpoint
from raft_over_libp2p.host.record_layer import DirectWriter, Layer


class NoWebSocket(ConnectionClosedError):
    """The other side did not agree on a WebSocket connection."""

    def __init__(self, reason: str) -> None:
        """Create the error, with ``reason`` in its message."""
        super().__init__(f"no WebSocket connection: {reason}", transport="websocket")


class WebSocketConnection(Layer):
    """One WebSocket connection; one task writes to it and one reads from it."""

    def __init__(self, inner: ReadWriteCloser, *, is_dialled: bool) -> None:
        """Wrap ``inner``. The side that dialled (``is_dialled``) must call :meth:`upgrade` before any I/O."""
        self._inner = inner
        self._protocol = WSConnection(
            ConnectionType.CLIENT if is_dialled else ConnectionType.SERVER
        )
        self._is_upgraded = False
        self._has_ended = False
        self._unread = bytearray()
        self._ping: Ping | None = None

    async def upgrade(self, endpoint: SwarmEndpoint) -> None:
        """Ask the server at ``endpoint`` for a WebSocket connection.

        Raises:
            ConnectionClosedError: it refused, or the connection was lost.

        """
        name = (endpoint.tls_name or endpoint.host).encode("idna").decode()
        host = f"[{name}]" if ":" in name else name
        await self._inner.write(self._protocol.send(Request(f"{host}:{endpoint.port}", "/")))
        answer = await self._receive_handshake()
        if isinstance(answer, RejectConnection):
            raise NoWebSocket(f"the server answered with HTTP status {answer.status_code}")
        self._is_upgraded = True

    async def write(self, data: bytes) -> None:
        if not self._is_upgraded:
            await self._accept()
        await self._inner.write(self._frames(data))

    def write_nowait(self, data: bytes) -> bool:
        """Like ``TCPConnection.write_nowait``. Use it only after the handshake."""
        if self._has_ended:
            return False  # The caller then calls ``write``, which raises the error.
        return cast("DirectWriter", self._inner).write_nowait(self._frames(data))

    async def read(self, n: int | None = None) -> bytes:
        """Return at most ``n`` bytes, or ``b""`` once the other side has closed the connection.

        Raises:
            ConnectionClosedError: the handshake failed, or the connection was lost.

        """
        if not self._is_upgraded:
            await self._accept()
        while n != 0 and not self._unread and not self._has_ended:
            if self._take_frames() == limits.WEBSOCKET_FRAMES_PER_TURN:
                await trio.lowlevel.checkpoint()
            elif not self._unread and not self._has_ended:
                self._protocol.receive_data(await self._inner.read(None) or None)
        data = bytes(self._unread[:n])
        del self._unread[:n]
        return data

    def _frames(self, data: bytes) -> bytes:
        if self._has_ended:
            raise ConnectionClosedError("the WebSocket connection has ended", transport="websocket")
        ping, self._ping = self._ping, None
        pong = self._protocol.send(ping.response()) if ping else b""
        return pong + self._protocol.send(BytesMessage(data)) if data else pong

    def _take_frames(self) -> int:
        """Take some of the frames that were received, and return their number."""
        frames = list(islice(self._protocol.events(), limits.WEBSOCKET_FRAMES_PER_TURN))
        for frame in frames:
            if isinstance(frame, BytesMessage):
                self._unread += frame.data
            elif isinstance(frame, Ping):
                self._ping = frame
            elif isinstance(frame, CloseConnection | TextMessage):
                # wsproto reports a malformed frame as a CloseConnection, too.
                self._has_ended = True
                break
        return len(frames)

    async def _accept(self) -> None:
        try:
            request = cast("Request", await self._receive_handshake())
        except NoWebSocket:
            await self._refuse(HTTPStatus.BAD_REQUEST)
            raise
        if any(name == b"origin" for name, _ in request.extra_headers):
            await self._refuse(HTTPStatus.FORBIDDEN)
            raise NoWebSocket("the request comes from a web page")
        await self._inner.write(self._protocol.send(AcceptConnection()))
        self._is_upgraded = True

    async def _refuse(self, status: HTTPStatus) -> None:
        head = f"HTTP/1.1 {status.value} {status.phrase}\r\nContent-Length: 0\r\nConnection: close"
        await self._inner.write(f"{head}\r\n\r\n".encode())

    async def _receive_handshake(self) -> Event:
        """Return the request of a client, or the answer of a server."""
        left_bytes = limits.MAX_WEBSOCKET_HANDSHAKE_BYTES
        while left_bytes:
            data = await self._inner.read(left_bytes)
            if not data:
                raise NoWebSocket("the other side closed the connection")
            left_bytes -= len(data)
            try:
                self._protocol.receive_data(data)
            except (RemoteProtocolError, UnicodeError) as error:
                raise NoWebSocket("the other side speaks another protocol") from error
            if event := next(self._protocol.events(), None):
                return event
        raise NoWebSocket(f"the handshake exceeds {limits.MAX_WEBSOCKET_HANDSHAKE_BYTES} bytes")
