"""One HTTP connection: reads requests, lets an ASGI application answer them, and enforces time limits."""

import math
import socket
import struct
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from typing import Final, Literal, TypeAlias

import trio
from starlette.types import ASGIApp, Message, Scope

from node import limits
from node.config.settings import APIConfig
from node.config.users import User
from node.http.errors import APIError, Failure
from node.http.roles import is_revoked
from node.http.server.binding import Address
from node.http.server.request import IncomingRequest
from node.http.server.response import ResponseWriter
from raft_over_libp2p.host import sockets
from raft_over_libp2p.transport.watchdog import Watchdog

Scheme: TypeAlias = Literal["http", "https", "libp2p"]
"""The scheme of the request's URL, as ASGI's scope names it. go-libp2p-http uses ``libp2p``."""

_READ_BYTES: Final = 16 * 1024
_BODY_READ_BYTES: Final = 256 * 1024
"""The most that is read at once of a body for which the application waits."""
_GONE: Final = (trio.BrokenResourceError, trio.ClosedResourceError)


class Connection:
    """Serves HTTP/1.1 and 1.0 on any stream, with the time limits of Go's ``net/http``."""

    def __init__(
        self,
        client: ClientStream,
        app: ASGIApp,
        config: APIConfig,
        scheme: Scheme,
        address: Address | None = None,
        on_end: Callable[[Scope, ResponseWriter], None] = lambda *_: None,
    ) -> None:
        """``app`` answers the requests of ``client``, who connected to the socket at ``address``.

        The connection calls ``on_end`` after each request, even after one that failed or was cancelled.
        """
        self._on_end = on_end
        self._address = address
        self._scheme = scheme
        self._client = client
        self._app = app
        self._config = config
        self._request: IncomingRequest | None = None

    async def run(self) -> None:
        """Answer requests until one side closes the connection."""
        async with self._client.open():
            idle_s = self._config.read_header_timeout_s  # As Go does for the first request.
            while await self._answer_next(idle_s):
                idle_s = self._config.idle_timeout_s
            await self._client.finish()

    def stop(self) -> None:
        """Close the connection after the current request, if there is one."""
        if self._request is None:
            self._client.drop()
        else:
            self._request.keeps_alive = False

    def drop_if_revoked(self, users: Mapping[str, User]) -> None:
        """Close the connection now if ``users`` revoke the access of the current request."""
        if self._request and is_revoked(self._request.scope, users):
            self._client.drop()

    async def _answer_next(self, idle_s: float) -> bool:
        """Answer one request. Return whether another one may follow."""
        request = IncomingRequest(
            max_head_bytes=self._config.max_header_bytes + limits.MAX_REQUEST_LINE_SLOP_BYTES,
            max_body_bytes=limits.MAX_REQUEST_BODY_BYTES,
        )
        exchange = _Exchange(self._client, request)
        try:
            if not await self._read_head(request, exchange, idle_s):
                return False
            self._request, self._client.is_idle = request, False
            request.scope.update(scheme=self._scheme, server=self._address)
            await self._app(request.scope, exchange.receive, exchange.send)
            self._client.has_read_content = "is_read" in request.scope["state"]
            if not request.is_complete:
                await exchange.skip_body()
        except APIError as error:
            await exchange.answer_error(error)
        finally:
            if self._request:
                self._on_end(request.scope, exchange.response)
            self._request, self._client.is_idle = None, True
        return exchange.response.is_complete and request.keeps_alive

    async def _read_head(
        self, request: IncomingRequest, exchange: _Exchange, idle_s: float
    ) -> bool:
        """Read the request line and headers. Return False if the client closed the connection.

        The time limits start with the first byte.
        """
        if not self._client.ahead:
            await self._client.more(trio.current_time() + idle_s)
        began, self._client.has_read_content = trio.current_time(), False
        while not request.read_head(self._client.ahead):
            if self._client.ended.is_set():
                return False
            await self._client.more(began + self._config.read_header_timeout_s)
        exchange.read_until = began + self._config.read_timeout_s
        exchange.write_until = trio.current_time() + self._config.write_timeout_s
        return True


class _Exchange:
    """ASGI's ``receive`` and ``send`` for one request."""

    def __init__(self, client: ClientStream, request: IncomingRequest) -> None:
        self._client = client
        self._request = request
        self._is_body_received = False
        self.response = ResponseWriter(request)
        self.read_until = self.write_until = math.inf
        """Times by which the request must be complete and the response sent."""

    async def receive(self) -> Message:
        client, request = self._client, self._request
        if self._is_body_received:
            await client.ended.wait()
            return {"type": "http.disconnect"}
        while not (body := request.read_body(client.ahead)) and not request.is_complete:
            if client.ended.is_set():
                return {"type": "http.disconnect"}
            if request.awaits_continue:
                request.awaits_continue = False
                await client.send(b"HTTP/1.1 100 Continue\r\n\r\n")
                continue
            await self._more_body()
        self._is_body_received = request.is_complete
        if request.is_complete:
            client.read_on()
        return {"type": "http.request", "body": body, "more_body": not request.is_complete}

    async def _more_body(self) -> None:
        """Wait for more of the body. A late upload gets 408, and any other late client is dropped."""
        request = self._request
        until = min(self.read_until, trio.current_time() + limits.STALLED_CLIENT_S)
        if request.max_body_bytes < math.inf:
            await self._client.more(until, request.max_body_bytes)
            return
        with trio.move_on_at(until):
            await self._client.more(until + limits.LINGER_S, math.inf)
            return
        request.keeps_alive = False
        if until == self.read_until:
            raise APIError(408, "the upload took longer than read_timeout in service.json allows")
        raise APIError(
            408,
            f"the upload paused for {limits.STALLED_CLIENT_S:g} s, which is the limit. "
            "Write slow input to a file first, and send that file",
        )

    async def send(self, message: Message) -> None:
        response = self.response
        data = response.encode(message)
        if response.ends_with_connection:
            self._client.reset_at_close(is_wanted=True)
        if data:
            due_at = message.get("due_at", -math.inf)  # Reads add this key, which ASGI lacks.
            try:
                await self._client.send(
                    data, self.write_until, due_at, is_last=response.is_complete
                )
            except trio.Cancelled:
                if due_at > -math.inf:
                    # Without a reset, the kernel would keep megabytes for a client that does not read.
                    self._client.reset_at_close(is_wanted=True)
                    self._request.keeps_alive = False
                raise
        if response.ends_with_connection and response.is_complete:
            self._client.reset_at_close(is_wanted=False)

    async def answer_error(self, error: APIError) -> None:
        """Send an error response, unless a response has started."""
        if not self.response.status:
            await Failure.of(error).response()(self._request.scope, self.receive, self.send)

    async def skip_body(self) -> None:
        """Read the rest of the body, which the application did not need. The next request follows it.

        Raises:
            APIError: the rest is too large, so the connection must be closed.

        """
        self._request.limit_rest(limits.MAX_REQUEST_BODY_BYTES)
        while self._request.keeps_alive and not self._request.is_complete:
            if (await self.receive())["type"] == "http.disconnect":
                return


class ClientStream:
    """The stream to a client. It reads ahead, and cancels the application if the client disconnects.

    While the server waits for the client to read or write, ``waiting`` maps the stream to the time at
    which the server gives up. The longest wait is first.
    """

    def __init__(self, stream: trio.abc.Stream, waiting: dict[ClientStream, float]) -> None:
        """Wrap ``stream``. Reading starts with :meth:`open`."""
        self.ahead = bytearray()
        """Received bytes that the parser has not read yet."""
        self.ended = trio.Event()
        """Set after the client's last byte."""
        self.is_idle = True
        """Whether no request is being answered."""
        self.has_read_content = False
        """Whether the latest request was a read of content, and has ended."""
        self._stream = stream
        self._socket = stream if isinstance(stream, trio.SocketStream) else None
        self._transport = stream.transport_stream if isinstance(stream, trio.SSLStream) else stream
        self._resets = False
        self._waiting = waiting
        self._scope = trio.CancelScope()
        self._watchdog = Watchdog()
        self._arrived = trio.lowlevel.ParkingLot()
        self._wanted = trio.lowlevel.ParkingLot()
        self._read_bytes = _READ_BYTES

    @asynccontextmanager
    async def open(self) -> AsyncIterator[None]:
        """Read ahead until the block ends, then close the stream. :meth:`drop` cancels the block."""
        try:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._read_ahead)
                    nursery.start_soon(self._watchdog.cancel_when_due, self._scope)
                    yield
                    nursery.cancel_scope.cancel()
        finally:
            self._waiting.pop(self, None)
            await trio.aclose_forcefully(self._stream)

    def drop(self) -> None:
        """Close the connection now."""
        self._scope.cancel()

    def reset_at_close(self, *, is_wanted: bool) -> None:
        """Choose whether the client sees the end of the connection as an error, even if the process dies.

        A Unix socket cannot be reset.
        """
        if is_wanted != self._resets and isinstance(self._transport, trio.SocketStream):
            with suppress(OSError):  # The client has reset the connection already.
                linger = struct.pack("ii", is_wanted, 0)
                self._transport.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
        self._resets = is_wanted

    def read_on(self) -> None:
        """Resume reading after a large piece was taken. Otherwise nobody would see the client leave."""
        if len(self.ahead) < _READ_BYTES:
            self._wanted.unpark()

    async def more(self, until: float, body_bytes: float = 0) -> None:
        """Wait until the client sends more bytes or closes its side. Drop it at the time ``until``.

        ``body_bytes`` is the limit of an awaited body. A large limit allows a large read.
        """
        if self.ended.is_set():
            return
        if self._wanted:
            self._read_bytes = int(max(_READ_BYTES, min(body_bytes, _BODY_READ_BYTES)))
            self._wanted.unpark()
        self._begin_wait(until)
        try:
            await self._arrived.park()
        finally:
            self._end_wait()

    async def send(
        self,
        data: bytes,
        until: float = math.inf,
        due_at: float = -math.inf,
        *,
        is_last: bool = False,
    ) -> None:
        """Send ``data``. Drop the client at the time ``until``, or if it stops reading.

        The client does not count as stalled before ``due_at``.
        This lets other tasks run, unless ``data`` ends a response and the next request must be awaited.
        """
        now = trio.current_time()
        if until < now:
            self.drop()
        elif is_last and not self.ahead and self._socket is not None:
            data = sockets.send_nowait(self._socket, data)
            if not data:
                return
        stalled_at = max(now + limits.STALLED_CLIENT_S, due_at)
        self._begin_wait(min(until, stalled_at))
        try:
            await self._stream.send_all(data)
        except _GONE:
            self.drop()
            await trio.lowlevel.checkpoint()
        self._end_wait()

    def _begin_wait(self, until: float) -> None:
        self._waiting[self] = until
        self._watchdog.move(until)

    def _end_wait(self) -> None:
        self._waiting.pop(self, None)
        self._watchdog.move(math.inf)

    async def finish(self) -> None:
        """Close this side and wait briefly for the client to close its own.

        Closing at once could reset the connection before the client has read the response.
        """
        if self._resets:
            return
        # TLS itself has no half-closed connections, but HTTPS clients accept the end of the TCP stream.
        with trio.move_on_after(limits.LINGER_S), suppress(*_GONE):
            if isinstance(self._transport, trio.abc.HalfCloseableStream):
                await self._transport.send_eof()
                while not self.ended.is_set():
                    self.ahead.clear()
                    await self.more(math.inf)
            await self._stream.aclose()

    async def _read_ahead(self) -> None:
        with suppress(*_GONE):
            while data := await self._stream.receive_some(self._read_bytes):
                self._read_bytes = _READ_BYTES
                self.ahead += data
                self._arrived.unpark_all()
                if len(self.ahead) >= _READ_BYTES:
                    await self._wanted.park()
        self.ended.set()
        self._arrived.unpark_all()
        # A client may close its side and still read the response.
        await trio.sleep(limits.HALF_CLOSED_S)
        self.drop()
