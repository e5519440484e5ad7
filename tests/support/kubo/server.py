"""Serves a model of Kubo over HTTP/1.1: on socket pairs, which work with a mock clock, or on loopback."""

import json
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager, closing, suppress
from dataclasses import replace
from functools import partial
from typing import Any
from urllib.parse import parse_qs

import trio

from node.errors import IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.http_client import HTTPClient
from tests.support.kubo.blockstore import Panic
from tests.support.kubo.client import CONFIG
from tests.support.kubo.model import KuboModel, Request

_HEAD = (
    b"HTTP/1.1 %b\r\nContent-Type: application/json\r\nTrailer: X-Stream-Error\r\n"
    b"Transfer-Encoding: chunked\r\n\r\n"
)
_BUFFER_BYTES = 4096
"""A command waits while it has more unsent output than this, as in Go's HTTP server."""


def socket_streams() -> tuple[trio.SocketStream, trio.SocketStream]:
    """Return both ends of a connection. Unlike TCP, it delivers data at once."""
    ours, theirs = trio.socket.socketpair()
    return trio.SocketStream(ours), trio.SocketStream(theirs)


def http_client_of(kubo: KuboModel, nursery: trio.Nursery) -> HTTPClient:
    async def connect() -> trio.SocketStream:
        await trio.lowlevel.checkpoint()
        if not (kubo.is_up or kubo.is_frozen):
            raise ConnectionRefusedError(111, "Connection refused")
        ours, theirs = socket_streams()
        nursery.start_soon(serve, kubo, ours)
        return theirs

    return HTTPClient(connect, "localhost")


@asynccontextmanager
async def over_http(kubo: KuboModel, **config: Any) -> AsyncIterator[IPFSDaemon]:
    """Yield the peer's real client, which reaches ``kubo`` on socket pairs."""
    async with trio.open_nursery() as nursery:
        with closing(http_client_of(kubo, nursery)) as http:
            yield IPFSDaemon(http, replace(CONFIG, **config))
        nursery.cancel_scope.cancel()


async def on_loopback(kubo: KuboModel, nursery: trio.Nursery) -> str:
    """Serve ``kubo`` on a free TCP port, and return the multiaddr."""
    [listener] = await trio.open_tcp_listeners(0, host="127.0.0.1")
    nursery.start_soon(trio.serve_listeners, partial(serve, kubo), [listener])
    return f"/ip4/127.0.0.1/tcp/{listener.socket.getsockname()[1]}"


async def serve(kubo: KuboModel, stream: trio.SocketStream) -> None:
    """Serve one connection. Its command is cancelled when the client leaves or the daemon restarts."""
    connection = _Connection(kubo, stream)
    async with stream, trio.open_nursery() as nursery:

        async def run(task: Any) -> None:
            with suppress(trio.BrokenResourceError):
                await task()
            nursery.cancel_scope.cancel()

        kubo.connections[nursery.cancel_scope] = None
        nursery.start_soon(run, connection.answer)
        nursery.start_soon(run, connection.send)
        try:
            await run(connection.receive)
        finally:
            del kubo.connections[nursery.cancel_scope]


class _Connection:
    """Buffers the output of a command until the command waits, so most responses need one write."""

    def __init__(self, kubo: KuboModel, stream: trio.SocketStream) -> None:
        self._kubo, self._stream = kubo, stream
        self._input, self._output = bytearray(), bytearray()
        self._has_input, self._has_output, self._has_room = (
            trio.lowlevel.ParkingLot() for _ in range(3)
        )

    async def receive(self) -> None:
        async for data in self._stream:
            self._input += data
            self._has_input.unpark()

    async def send(self) -> None:
        while True:
            if not self._output:
                await self._has_output.park()
            data, self._output = self._output, bytearray()
            self._has_room.unpark()
            await self._stream.send_all(data)

    async def answer(self) -> None:
        while True:
            head = await self._read_until(b"\r\n\r\n")
            command, _, text = head.split(b" ")[1].decode().removeprefix("/api/v0/").partition("?")
            query = {name: v if name == "arg" else v[0] for name, v in parse_qs(text).items()}
            request = Request(query, await self._read_body(head.lower()))
            if self._kubo.is_frozen:
                await trio.sleep_forever()
            if not self._kubo.is_up:
                return
            try:
                await self._respond(command, request)
            except Panic as panic:
                self._kubo.end(command, panic.cid)

    async def _respond(self, command: str, request: Request) -> None:
        """Run ``command``, and send its answers. An error after the first answer goes into a trailer."""
        unsent, trailer = _HEAD % b"200 OK", b""
        try:
            async with aclosing(self._kubo.run(command, request)) as answers:
                async for answer in answers:
                    await self._write(unsent + _chunk(answer))
                    unsent = b""
        except IPFSError as error:
            if unsent:
                unsent = _HEAD % b"500 Internal Server Error"
                unsent += _chunk({"Message": str(error), "Code": 0, "Type": "error"})
            else:
                trailer = b"X-Stream-Error: %b\r\n" % str(error).encode()
        await self._write(b"%b0\r\n%b\r\n" % (unsent, trailer))

    async def _write(self, data: bytes) -> None:
        if len(self._output) > _BUFFER_BYTES:
            await self._has_room.park()
        self._output += data
        self._has_output.unpark()

    async def _read_body(self, head: bytes) -> bytes:
        if b"transfer-encoding: chunked" not in head:
            size = head.partition(b"content-length: ")[2].partition(b"\r\n")[0]
            return await self._read(int(size or 0))
        body = b""
        while chunk := (await self._read(int(await self._read_until(b"\r\n"), 16) + 2))[:-2]:
            body += chunk
        return body

    async def _read_until(self, end: bytes) -> bytes:
        while end not in self._input:
            await self._has_input.park()
        return await self._read(self._input.index(end) + len(end))

    async def _read(self, size_bytes: int) -> bytes:
        while len(self._input) < size_bytes:
            await self._has_input.park()
        data = bytes(self._input[:size_bytes])
        del self._input[:size_bytes]
        return data


def _chunk(answer: object) -> bytes:
    data = answer if isinstance(answer, bytes) else json.dumps(answer).encode() + b"\n"
    return b"%x\r\n%b\r\n" % (len(data), data) if data else b""
