"""Passes requests to the IPFS daemon, and its responses back.

Invariants:

1. Each direction holds one piece of a body at a time. Both directions run at once, because the daemon
   stops reading a large upload until its output is read.
2. Each request has a connection of its own, and the proxy writes the framing itself. So the daemon
   cannot take a part of a body for a second request.
3. An incomplete body stays incomplete: the proxy then closes the connection without the last chunk.
4. A response may take any time, as that of ``ipfs log tail`` does. A client that disconnects closes the
   connection to the daemon, which cancels the command.
5. A client gets no rights from the peer's own secret. That secret is sent only with ``version``, which
   Kubo's command line asks before each command, and which Kubo allows for every secret.
"""

import logging
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from typing import Final, TypeAlias

import trio
from httptools import HttpParserError, HttpParserUpgrade, HttpResponseParser
from starlette.requests import Request
from starlette.types import Message, Send

from node import limits
from node.config.auth_secret import authorization_of
from node.errors import IPFSUnavailable
from node.http.body import BodyStream
from node.http.errors import APIError
from node.http.proxy.limits import MAX_FRAMING_BYTES, STALLED_DAEMON_S
from raft_over_libp2p.raft.single_error import single_error

Headers: TypeAlias = list[tuple[bytes, bytes]]
"""HTTP headers as pairs of name and value. The names are in lower case."""


_log = logging.getLogger(__name__)

_READ_BYTES: Final = 64 * 1024
_OK: Final = 200
_HOP_BY_HOP: Final = frozenset(
    {
        b"connection", b"keep-alive", b"proxy-authenticate", b"proxy-authorization",
        b"proxy-connection", b"te", b"transfer-encoding", b"upgrade",
    }
)  # fmt: skip
_NOT_FOR_DAEMON: Final = frozenset({b"host", b"expect", b"content-length", b"trailer"})
_NOT_FOR_CLIENT: Final = frozenset(
    {b"date", b"access-control-allow-origin", b"access-control-allow-credentials"}
)
"""Response headers that are not forwarded. Our server adds the date, and the proxy's settings decide CORS."""


class Upstream:
    """The IPFS daemon behind the proxy."""

    def __init__(
        self,
        connect: Callable[[], Awaitable[trio.abc.Stream]],
        host: str,
        *,
        has_password: bool,
        lent_secret: str = "",
        peer_secret: str = "",
    ) -> None:
        """``connect`` opens a connection to the IPFS daemon, or raises ``IPFSUnavailable``.

        If the proxy has a password, the Authorization header is not sent on to the daemon. A request
        without that header gets ``lent_secret``.
        """
        self._connect = connect
        self._host = host.encode("ascii")
        self._withheld = _NOT_FOR_DAEMON | ({b"authorization"} if has_password else set())
        self._lent = authorization_of(lent_secret).encode()
        self._for_version = self._lent or authorization_of(peer_secret).encode()

    async def forward(self, request: Request, target: bytes, send: Send) -> None:
        """Send ``request`` to the path and query ``target``, and pass the response to ``send``.

        Raises:
            APIError: there is no response, and nothing was sent to the client.

        """
        body = BodyStream(request)
        # This may send "100 Continue", which must not collide with the response.
        first = await anext(body, b"")
        is_chunked = "transfer-encoding" in request.headers
        headers = _end_to_end(request.scope["headers"], self._withheld)
        if is_chunked:
            headers.append((b"transfer-encoding", b"chunked"))
        else:
            headers.append(
                (b"content-length", b"%d" % int(request.headers.get("content-length", 0)))
            )
        head = self._head(request.method, target, headers)
        async with self._connection() as stream:
            response = _Response(stream, has_body=request.method != "HEAD")
            try:
                with single_error():
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(_send_request, stream, head, first, body, is_chunked)
                        await _relay(response, send)
                        nursery.cancel_scope.cancel()
            except APIError as error:
                if not response.is_relayed:
                    raise
                _log.debug("a response of the IPFS daemon was cut off: %s", error)

    async def headers_at(self, path: bytes) -> Headers:
        """Return the headers with which the daemon answers a POST to ``path``, or raise ``APIError``."""
        async with self._connection() as stream:
            # If the connection broke, reading the response raises the error.
            with suppress(trio.BrokenResourceError):
                await stream.send_all(self._head("POST", path, [(b"content-length", b"0")]))
            response = _Response(stream, has_body=False)
            await response.read_head()
            return _end_to_end(response.headers, _NOT_FOR_CLIENT)

    def _head(self, method: str, target: bytes, headers: Headers) -> bytes:
        lines = [(b"host", self._host), (b"connection", b"close"), *headers]
        is_version = target.partition(b"?")[0] == b"/api/v0/version"
        authorization = self._for_version if is_version else self._lent
        if (
            authorization
            and target.startswith(b"/api/v0/")
            and b"authorization" not in dict(headers)
        ):
            lines.append((b"authorization", authorization))
        fields = b"".join(b"%b: %b\r\n" % line for line in lines)
        return b"%b %b HTTP/1.1\r\n%b\r\n" % (method.encode("ascii"), target, fields)

    @asynccontextmanager
    async def _connection(self) -> AsyncIterator[trio.abc.Stream]:
        try:
            with trio.fail_after(limits.IPFS_CONNECT_S):
                stream = await self._connect()
        except trio.TooSlowError:
            raise APIError(502, "the IPFS daemon accepts no connection in time") from None
        except IPFSUnavailable as error:
            raise APIError(502, str(error)) from error
        try:
            yield stream
        finally:
            await trio.aclose_forcefully(stream)


async def _send_request(
    stream: trio.abc.Stream,
    head: bytes,
    first: bytes,
    others: AsyncIterable[bytes],
    is_chunked: bool,  # noqa: FBT001 - start_soon takes no keywords
) -> None:
    def framed(piece: bytes) -> bytes:
        return b"%x\r\n%b\r\n" % (len(piece), piece) if is_chunked and piece else piece

    async def to_daemon(data: bytes) -> None:
        # While this write blocks, the server does not read from the client, and so cannot notice a
        # disconnect. Hence the timeout.
        with trio.move_on_after(STALLED_DAEMON_S):
            return await stream.send_all(data)
        raise _broken(f"it has read nothing for {STALLED_DAEMON_S:g} s")

    pieces = aiter(others)
    # A daemon that stops reading says why in its response.
    with suppress(trio.BrokenResourceError):
        await to_daemon(head + framed(first))
        while piece := await _in_time(anext(pieces, b"")):
            await to_daemon(framed(piece))
        if is_chunked:
            await to_daemon(b"0\r\n\r\n")


async def _relay(response: _Response, send: Send) -> None:
    async def to_client(message: Message) -> None:
        await _in_time(send(message))

    await response.read_head()
    response.is_relayed = True
    headers = _end_to_end(response.headers, _NOT_FOR_CLIENT)
    start = {"status": response.status, "headers": headers, "trailers": True}
    await to_client({"type": "http.response.start", **start})
    while True:
        await to_client({"type": "http.response.body", "body": response.take(), "more_body": True})
        if response.is_complete:
            break
        await response.receive()
    await to_client({"type": "http.response.body"})
    await to_client({"type": "http.response.trailers", "headers": response.trailers})


async def _in_time[ResultT](step: Awaitable[ResultT]) -> ResultT:
    """Await ``step`` with a timeout for a stalled client.

    The server's timeout covers one direction at a time.
    """
    with trio.move_on_after(limits.STALLED_CLIENT_S):
        return await step
    raise APIError(408, "the client has stalled", outcome="unknown")


def _end_to_end(headers: Headers, withheld: Iterable[bytes]) -> Headers:
    """Return ``headers`` without ``withheld``, and without those that concern only one connection."""
    named = (value.lower().split(b",") for name, value in headers if name == b"connection")
    dropped = {*_HOP_BY_HOP, *withheld, *(name.strip() for names in named for name in names)}
    return [pair for pair in headers if pair[0] not in dropped]


class _Response:
    """The response on one connection. Methods raise ``APIError`` if it is malformed or cut off."""

    def __init__(self, stream: trio.abc.ReceiveStream, *, has_body: bool) -> None:
        self.status = 0
        """The HTTP status code, or 0 until the headers are complete."""
        self.headers: Headers = []
        self.trailers: Headers = []
        self.is_complete = False
        self.is_relayed = False
        """Whether the client may have a part of this response."""
        self._stream = stream
        self._has_body = has_body
        self._parser = HttpResponseParser(self)
        self._body: list[bytes] = []
        self._framing_bytes = 0
        """The number of bytes received since the last byte of the body."""

    async def read_head(self) -> None:
        while not self.status:
            await self.receive()

    def take(self) -> bytes:
        """Remove and return the part of the body that has arrived."""
        pieces, self._body = self._body, []
        return b"".join(pieces)

    async def receive(self) -> None:
        try:
            data = await self._stream.receive_some(_READ_BYTES)
            self._framing_bytes += len(data)
            self._parser.feed_data(data)
        except (trio.BrokenResourceError, HttpParserError, HttpParserUpgrade) as error:
            raise _broken(str(error)) from error
        if self._framing_bytes > MAX_FRAMING_BYTES:
            raise _broken(f"its headers have over {MAX_FRAMING_BYTES} bytes")
        if not data:
            framing = {b"content-length", b"transfer-encoding"}
            if not self.status or any(name in framing for name, _ in self.headers):
                raise _broken("it closed the connection")
            self.is_complete = True

    # httptools calls these methods.

    def on_header(self, name: bytes, value: bytes) -> None:
        (self.trailers if self.status else self.headers).append((name.lower(), value))

    def on_headers_complete(self) -> None:
        if self.is_complete:
            raise ValueError("a second response")
        if (status := self._parser.get_status_code()) < _OK:
            self.headers.clear()  # An interim response.
        else:
            self.status, self.is_complete = status, not self._has_body

    def on_body(self, body: bytes) -> None:
        self._body.append(body)
        self._framing_bytes = 0

    def on_message_complete(self) -> None:
        self.is_complete = bool(self.status)


def _broken(reason: str) -> APIError:
    return APIError(502, f"the IPFS daemon gave no answer: {reason}", outcome="unknown")
