"""An HTTP client for the API of an IPFS daemon, which answers with JSON objects, one a line.

httpx is not used, because it drops trailers. They contain all errors that occur after the first byte of
a response. It also reads nothing while it sends, and the daemon stops reading a large upload until its
output is read.

A daemon that refuses access counts as unavailable. Its refusal says nothing about a pin or a block.
"""

from __future__ import annotations

import json
import socket
import sys
from collections.abc import (
    AsyncIterable,
    AsyncIterator,
    Awaitable,
    Callable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import Any, Final, TypeAlias
from urllib.parse import quote_plus

import msgspec
import trio
from httptools import HttpParserError, HttpParserUpgrade, HttpResponseParser

from node import limits
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.dialer import DaemonStream, socket_of
from node.rpc.causes import ipfs_error
from raft_over_libp2p.host import sockets

Query: TypeAlias = Mapping[str, object]
"""Arguments of a command. A list is sent as several arguments with the same name."""

_READ_BYTES: Final = 64 * 1024
_LONG_READ_BYTES: Final = 1024 * 1024
_GATHER_S: Final = 0.005
"""The longest pause between reads of pipelined responses. Reading several at once saves processor time."""
_RESPONSE_S: Final = 0.0002
"""About how long Kubo takes for one response. A pause must end before Kubo runs out of requests."""
_MIN_PAUSE_S: Final = 0.001
"""The shortest time for which the event loop can sleep."""
_TRICKLE_READS: Final = 8
_TRICKLE_PAUSE_S: Final = 0.002
"""After that many short reads in a row, each read waits this long. Kubo sends a packet for each answer."""
_SMALL_BUFFER_BYTES: Final = 16 * 1024
"""Twice the buffer of a Unix socket on macOS. Kubo stands still during a pause once the buffer is full."""
_SMALL_RESPONSE_BYTES: Final = 8 * 1024
"""Pipelined responses that are larger on average get no pause, because they would fill any buffer."""
_OK: Final = 200
_REFUSED: Final = frozenset({401, 403})
_SECRET_SETTING: Final = "ipfs_connector.ipfshttp.auth_secret"  # noqa: S105 - the name of a setting
_JSON_OBJECTS: Final = msgspec.json.Decoder(dict[str, Any])


class AnswerTooLarge(IPFSError):
    """The daemon has sent more than ``MAX_IPFS_ANSWER_BYTES`` in one answer."""


class _AccessRefused(IPFSUnavailable):
    """The daemon answered with a status of ``_REFUSED``, which is the text of this error."""


class HTTPClient:
    """Sends commands to one IPFS daemon, and keeps connections for the next ones."""

    def __init__(
        self, connect: Callable[[], Awaitable[DaemonStream]], host: str, authorization: str = ""
    ) -> None:
        """``connect`` opens a connection to ``host``, or raises OSError or IPFSUnavailable.

        Each request gets the header ``authorization``, unless that is empty.
        """
        self._authorization = authorization
        self._connect = connect
        self._host = host
        self._idle: list[DaemonStream] = []
        self._is_closed = False
        self._apart: HTTPClient | None = None
        self.hang_ups = 0
        """How often the daemon has closed all idle connections. Kubo does that only when it stops."""

    @property
    def apart(self) -> HTTPClient:
        """A second client of the same daemon, with connections of its own."""
        self._apart = self._apart or HTTPClient(self._connect, self._host, self._authorization)
        if self._is_closed:
            self._apart.close()
        return self._apart

    @property
    def is_connected(self) -> bool:
        """Whether the connection of the latest request is idle, and the daemon has not closed it."""
        return bool(self._idle) and not socket_of(self._idle[-1]).is_readable()

    def close(self) -> None:
        """Close the idle connections. A busy connection is closed when its request ends."""
        self._is_closed = True
        while self._idle:
            socket_of(self._idle.pop()).close()
        if self._apart:
            self._apart.close()

    @asynccontextmanager
    async def post(
        self,
        command: str,
        query: Query,
        *,
        timeout_s: float,
        body: bytes = b"",
        content_type: str = "",
    ) -> AsyncIterator[Exchange]:
        """Run ``command``, and yield an iterator over its answers. Leaving the block cancels it.

        ``timeout_s`` limits the time between two answers.

        Raises:
            IPFSUnavailable: the daemon does not answer, or refuses access.
            IPFSError: the command failed. The iterator raises this, too.

        """
        headers = {"Content-Length": str(len(body))}
        if content_type:
            headers["Content-Type"] = content_type
        async with self._exchange(command, timeout_s) as exchange:
            await exchange.send(self._head(command, query, headers) + body)
            yield exchange

    async def read(
        self, command: str, query: Query, *, timeout_s: float, keep_bytes: int | None = None
    ) -> bytes:
        """Run a ``command`` that answers with raw data. Raises the errors of :meth:`post`.

        With ``keep_bytes``, the answer may have any size. All of it is read, and its start is returned.
        """
        async with self.post(command, query, timeout_s=timeout_s) as exchange:
            return await exchange.read(keep_bytes)

    async def post_each(
        self, command: str, queries: Sequence[Query], *, timeout_s: float
    ) -> list[str]:
        """Send ``command`` once for each query, without waiting for answers in between.

        Return the error of each command, which is empty after a success. Raises ``IPFSUnavailable``.
        """
        heads = (self._head(command, query, {"Content-Length": "0"}) for query in queries)
        async with self._exchange(command, timeout_s, len(queries)) as exchange:
            await exchange.send(b"".join(heads))
            return await exchange.errors()

    async def read_each(
        self, command: str, queries: Sequence[Query], *, timeout_s: float, max_bytes: int
    ) -> list[bytes | None]:
        """As :meth:`post_each`, but return the raw data of each answer, or None after an error.

        When more than ``max_bytes`` have arrived, the unfinished commands are cancelled and left out.
        """
        heads = (self._head(command, query, {"Content-Length": "0"}) for query in queries)
        async with self._exchange(command, timeout_s, len(queries)) as exchange:
            await exchange.send(b"".join(heads))
            return await exchange.bodies(max_bytes)

    async def upload(
        self,
        command: str,
        query: Query,
        body: AsyncIterable[bytes],
        content_type: str,
        *,
        timeout_s: float,
    ) -> AsyncIterator[dict[str, Any]]:
        """Run ``command`` with a ``body`` of any size, and yield its answers as they arrive.

        Raises the errors of :meth:`post`, and those of ``body``.
        """
        headers = {"Content-Type": content_type, "Transfer-Encoding": "chunked"}
        async with self._exchange(command, timeout_s) as exchange:
            await exchange.send(self._head(command, query, headers))
            async for piece in body:
                if piece and not await exchange.send(b"%x\r\n%b\r\n" % (len(piece), piece)):
                    break
                for answer in exchange.received():
                    yield answer
            await exchange.send(b"0\r\n\r\n")
            async for answer in exchange:
                yield answer

    @asynccontextmanager
    async def _exchange(
        self, command: str, timeout_s: float, requests: int = 1
    ) -> AsyncIterator[Exchange]:
        if (stream := self._idle_connection()) is None:
            with _reported(), trio.fail_after(min(timeout_s, limits.IPFS_CONNECT_S)):
                stream = await self._connect()
        exchange = Exchange(stream, timeout_s, requests)
        try:
            yield exchange
        except _AccessRefused as error:
            raise IPFSUnavailable(self._why_refused(command, str(error))) from None
        finally:
            has_room = len(self._idle) < limits.MAX_IDLE_IPFS_CONNECTIONS
            if exchange.is_reusable and has_room and not self._is_closed:
                self._idle.append(stream)
            else:
                socket_of(stream).close()

    def _why_refused(self, command: str, status: str) -> str:
        advice = (
            f"correct {_SECRET_SETTING}, or add the path to its AllowedPaths in Kubo's API.Authorizations"
            if self._authorization
            else f"set {_SECRET_SETTING} to an AuthSecret of Kubo's API.Authorizations"
        )
        return f"the IPFS daemon refuses /api/v0/{command} (HTTP {status}); {advice}"

    def _head(self, command: str, query: Query, headers: Mapping[str, str]) -> bytes:
        lines = [
            f"POST /api/v0/{command}?{_query_text(query)} HTTP/1.1",
            f"Host: {self._host}",
            *(f"{name}: {value}" for name, value in headers.items()),
        ]
        if self._authorization:
            lines.append(f"Authorization: {self._authorization}")
        return ("\r\n".join(lines) + "\r\n\r\n").encode("ascii")

    def _idle_connection(self) -> DaemonStream | None:
        while self._idle:
            stream = self._idle.pop()
            if not socket_of(stream).is_readable():
                return stream
            socket_of(stream).close()  # The daemon has closed it.
            self.hang_ups += not self._idle
        return None


class Exchange(AsyncIterator[dict[str, Any]]):
    """A request on a connection, and an async iterator over the JSON objects of its response."""

    def __init__(self, stream: DaemonStream, timeout_s: float, requests: int = 1) -> None:
        self._requests = requests
        self._errors: list[str] = []
        """For each complete response, its error or an empty text."""
        self._stream = stream
        self._timeout_s = timeout_s
        self._parser = HttpResponseParser(self)
        self._unparsed = bytearray()
        self._body = bytearray()
        self._bodies: list[bytes | None] | None = None
        self._pieces: list[bytes] = []
        """The successful body that :meth:`bodies` is reading. A growing buffer would copy it often."""
        self._keep_bytes = sys.maxsize
        self._short_reads = 0
        # TLS returns one record for each read, so a pause would gather nothing.
        self._may_pause = isinstance(stream, trio.SocketStream)
        self._status = 0
        self._refusal_status = 0
        self._keeps_alive = True
        self._stream_error = ""
        self._is_complete = False

    @property
    def is_reusable(self) -> bool:
        """Whether the connection can be used for another request."""
        return self._is_complete and self._keeps_alive

    async def send(self, data: bytes) -> bool:
        """Send a part of the request, and receive meanwhile.

        Returns False if the daemon has closed the connection. Its response may say why.
        """
        await trio.lowlevel.checkpoint()
        if isinstance(self._stream, trio.SocketStream) and not self._stream.socket.is_readable():
            data = sockets.send_nowait(self._stream, data)
            if not data:
                return True
        is_sent = False
        with _reported(), trio.fail_after(self._timeout_s):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._receive_early)
                with suppress(trio.BrokenResourceError):
                    await self._stream.send_all(data)
                    is_sent = True
                nursery.cancel_scope.cancel()
        return is_sent

    async def _receive_early(self) -> None:
        with suppress(trio.BrokenResourceError):
            while len(self._unparsed) < limits.MAX_IPFS_ANSWER_BYTES:
                data = await self._stream.receive_some(_READ_BYTES)
                if not data:
                    return
                self._unparsed += data

    async def __anext__(self) -> dict[str, Any]:
        while (answer := next(self.received(), None)) is None:
            if self._is_complete:
                raise StopAsyncIteration
            await self._receive()
        return answer

    async def next_page(self) -> list[dict[str, Any]]:
        """Wait for answers, and return all that have arrived. After the last one, return none."""
        while True:
            self._parse()
            end = self._body.rfind(b"\n") + 1 if self._status == _OK else 0
            lines = bytes(self._body[:end])
            del self._body[:end]
            if lines.strip():
                try:
                    return _JSON_OBJECTS.decode_lines(lines)
                except ValueError, RecursionError:
                    return [_decode(line) for line in lines.split(b"\n") if line]
            self._check()
            if self._is_complete:
                return []
            await self._receive()

    async def errors(self) -> list[str]:
        """Wait for the responses to all requests, and return the error of each."""
        while True:
            self._parse()
            self._check_size()
            if self._is_complete:
                return self._errors
            await self._receive()

    async def bodies(self, max_bytes: int) -> list[bytes | None]:
        """Return the body of each response that ends within about ``max_bytes``; None for a failed one."""
        bodies: list[bytes | None] = []
        self._bodies = bodies
        try:
            read_bytes = len(self._unparsed)
            self._parse()
            while not self._is_complete and read_bytes <= max_bytes:
                pause_s = min(_GATHER_S, (self._requests - len(bodies)) * _RESPONSE_S)
                if read_bytes > (len(bodies) + 1) * _SMALL_RESPONSE_BYTES:
                    pause_s = 0
                is_long = self._requests > 1 or read_bytes >= _READ_BYTES
                data = await self._next_data(_LONG_READ_BYTES if is_long else _READ_BYTES, pause_s)
                read_bytes += len(data)
                self._feed(data)
            return bodies
        finally:
            # This object is freed late.
            self._bodies, self._pieces, self._body = None, [], bytearray()

    async def read(self, keep_bytes: int | None = None) -> bytes:
        """Return the body of the response, which need not be JSON, or its first ``keep_bytes``."""
        if keep_bytes is not None:
            self._keep_bytes = keep_bytes
        try:
            while True:
                self._parse()
                self._check()
                if self._is_complete:
                    # The last byte is not Kubo's: on_message_complete has appended a line end.
                    return bytes(memoryview(self._body)[:-1])
                is_long = len(self._body) > _READ_BYTES
                await self._receive(_LONG_READ_BYTES if is_long else _READ_BYTES)
        finally:
            # The parser and this object refer to each other, so they are freed late.
            self._body = bytearray()

    async def _receive(self, most_bytes: int = _READ_BYTES) -> None:
        is_trickle = most_bytes == _READ_BYTES and self._short_reads >= _TRICKLE_READS
        data = await self._next_data(most_bytes, _TRICKLE_PAUSE_S if is_trickle else 0)
        self._short_reads = self._short_reads + 1 if len(data) < _READ_BYTES // 2 else 0
        self._unparsed += data

    async def _next_data(self, most_bytes: int, pause_s: float) -> bytes | bytearray:
        """Let data gather for ``pause_s``, unless that may stall the daemon. Then read."""
        if has_paused := self._may_pause and pause_s >= _MIN_PAUSE_S:
            await trio.sleep(pause_s)
        with _reported(), trio.fail_after(self._timeout_s):
            data = await self._stream.receive_some(most_bytes)
            if not data:
                raise ConnectionResetError("it closed the connection")
        if has_paused and len(data) <= _SMALL_BUFFER_BYTES:
            # The buffer of TCP grows with the traffic. That of a Unix socket may have been full.
            self._may_pause = socket_of(self._stream).family != socket.AF_UNIX
        return data

    def received(self) -> Iterator[dict[str, Any]]:
        """Yield the answers that have arrived, without waiting."""
        self._parse()
        while self._status == _OK and (end := self._body.find(b"\n")) >= 0:
            line = bytes(self._body[:end])
            del self._body[: end + 1]
            if line:
                yield _decode(line)
        self._check()

    def _parse(self) -> None:
        if self._unparsed:
            data, self._unparsed = self._unparsed, bytearray()
            self._feed(data)

    def _feed(self, data: bytes | bytearray) -> None:
        with _reported():
            self._parser.feed_data(data)
        if self._refusal_status:
            raise _AccessRefused(str(self._refusal_status))

    def _check(self) -> None:
        self._check_size()
        if self._is_complete and self._errors[-1]:
            raise ipfs_error(self._errors[-1])

    def _check_size(self) -> None:
        if len(self._body) > limits.MAX_IPFS_ANSWER_BYTES:
            raise AnswerTooLarge(f"an answer has over {limits.MAX_IPFS_ANSWER_BYTES} bytes")

    # httptools calls these methods.

    def on_header(self, name: bytes, value: bytes) -> None:
        if name.lower() == b"x-stream-error":  # a trailer
            self._stream_error = value.decode("utf-8", "replace")

    def on_headers_complete(self) -> None:
        self._status = self._parser.get_status_code()
        if self._status in _REFUSED:
            self._refusal_status = self._status
        self._keeps_alive = self._parser.should_keep_alive()

    def on_body(self, body: bytes) -> None:
        if self._bodies is not None and self._status == _OK:
            self._pieces.append(body)
        elif (room_bytes := self._keep_bytes - len(self._body)) > 0:
            self._body += body[:room_bytes]

    def on_message_complete(self) -> None:
        self._body += b"\n"
        is_ok = self._status == _OK
        self._errors.append(
            self._stream_error if is_ok else _error_message(self._status, self._body)
        )
        if self._bodies is not None:
            self._bodies.append(None if self._errors[-1] else b"".join(self._pieces))
            self._pieces.clear()
        self._is_complete = len(self._errors) >= self._requests
        if not self._is_complete:
            self._body, self._stream_error = bytearray(), ""


@contextmanager
def _reported() -> Iterator[None]:
    """Raise errors of the connection as ``IPFSUnavailable``."""
    try:
        yield
    except trio.TooSlowError as error:
        raise IPFSUnavailable("the IPFS daemon does not answer in time") from error
    except (OSError, trio.BrokenResourceError, HttpParserError, HttpParserUpgrade) as error:
        raise IPFSUnavailable(f"the IPFS daemon does not answer: {error}") from error


def _query_text(query: Query) -> str:
    """Encode as ``urlencode`` does, which is slow for texts that need no quoting."""
    return "&".join(
        f"{quote_plus(name)}={text if text.isascii() and text.isalnum() else quote_plus(text)}"
        for name, value in query.items()
        for text in map(str, value if isinstance(value, (list, tuple)) else (value,))
    )


def _decode(line: bytes) -> dict[str, Any]:
    try:
        answer = json.loads(line)
    except ValueError:
        answer = None
    if not isinstance(answer, dict):
        raise IPFSError(f"the IPFS daemon answered with {line[:100]!r}, which is not a JSON object")
    return answer


def _error_message(status: int, body: bytearray) -> str:
    """Return the message in an error response, which is JSON or plain text."""
    try:
        return str(json.loads(body)["Message"]) or f"HTTP status {status}"
    except ValueError, TypeError, KeyError:
        text = body.decode("utf-8", "replace").strip()
        return f"the IPFS daemon answered with HTTP status {status}: {text[:200]}"
