"""A client that speaks raw HTTP to a connection in memory, and an application that echoes."""

import io
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from http.client import HTTPResponse
from pathlib import Path
from typing import Any, NamedTuple

import trio
import trio.testing
from starlette.types import ASGIApp, Receive, Scope, Send

from node.http.server.connection import ClientStream, Connection
from tests.support.node.certificates import TLSContexts
from tests.support.node.fakes import api_config

HOST = b"Host: localhost\r\n"


class Answer(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def echoed(self) -> dict[str, Any]:
        """What the request was, as the application saw it."""
        return json.loads(self.body)


async def read_body(receive: Receive) -> bytes:
    body, more = b"", True
    while more:
        message = await receive()
        body += message.get("body", b"")
        more = message.get("more_body", False)
    return body


async def respond(send: Send, body: bytes, *, status: int = 200) -> None:
    headers = [(b"content-length", str(len(body)).encode())]
    await send({"type": "http.response.start", "status": status, "headers": headers})
    await send({"type": "http.response.body", "body": body})


async def echo(scope: Scope, receive: Receive, send: Send) -> None:
    """Answer with the request."""
    body = await read_body(receive)
    seen = {
        "request": f"{scope['method']} {scope['path']}?{scope['query_string'].decode()}",
        "body": body.decode(),
        "scheme": scope["scheme"],
        "headers": {name.decode(): value.decode("latin-1") for name, value in scope["headers"]},
    }
    await respond(send, json.dumps(seen).encode())


@asynccontextmanager
async def connected(
    app: ASGIApp,
    folder: Path,
    *,
    is_lockstep: bool = False,
    tls: TLSContexts | None = None,
    **settings: object,
) -> AsyncIterator[trio.abc.Stream]:
    """Yield a client's stream to a connection that ``app`` answers."""
    pair = trio.testing.lockstep_stream_pair() if is_lockstep else trio.testing.memory_stream_pair()
    ours, theirs = pair if tls is None else tls.wrap(*pair)
    waiting: dict[ClientStream, float] = {}
    scheme = "http" if tls is None else "https"
    connection = Connection(
        ClientStream(theirs, waiting), app, api_config(folder, **settings), scheme
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(connection.run)
        yield ours
        nursery.cancel_scope.cancel()


async def read_all(stream: trio.abc.ReceiveStream) -> bytes:
    """Return what comes until the other side ends."""
    received = b""
    while data := await stream.receive_some(65536):
        received += data
    return received


async def end(stream: trio.abc.Stream) -> None:
    """End this side of ``stream``, and of TCP alone if it uses TLS, as HTTPS clients do."""
    await getattr(stream, "transport_stream", stream).send_eof()


async def ask(
    pieces: list[bytes],
    folder: Path,
    app: ASGIApp = echo,
    *,
    method: str = "GET",
    tls: TLSContexts | None = None,
) -> list[Answer]:
    """Send ``pieces`` a moment apart, end this side, and return all answers."""
    async with connected(app, folder, tls=tls) as stream:
        for piece in pieces:
            await stream.send_all(piece)
            await trio.sleep(0.01)
        await end(stream)
        return parse(await read_all(stream), method=method)


def parse(data: bytes, *, method: str = "GET") -> list[Answer]:
    """Return the answers in ``data``, as Python's own HTTP client reads them."""
    source = _Source(data)
    answers = []
    while source.tell() < len(data):
        response = HTTPResponse(source, method=method)  # type: ignore[arg-type]
        response.begin()
        headers = {name.lower(): value for name, value in response.getheaders()}
        answers.append(Answer(response.status, headers, response.read()))
    return answers


class _Source(io.BytesIO):
    """Stands in for a socket, and survives the end of a response."""

    def makefile(self, _: str) -> _Source:
        return self

    def close(self) -> None:
        pass
