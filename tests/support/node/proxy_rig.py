"""A proxy in memory, between a client that speaks raw HTTP and a scripted IPFS daemon."""

import json
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import trio
import trio.testing
from starlette.types import ASGIApp

from node.config import Folder, NodeConfig, ServiceJSON, load_config
from node.errors import IPFSError, IPFSUnavailable
from node.http.proxy.app import build_proxy
from node.http.proxy.upstream import Upstream
from node.http.server.connection import ClientStream, Connection
from tests.support.node.fakes import fake_backend
from tests.support.node.http_wire import Answer, parse, read_all
from tests.support.node.upload_fakes import Cluster

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nkubo"
FORM = "Content-Type: multipart/form-data; boundary=end\r\n"


def form(content: bytes) -> bytes:
    head = b'--end\r\nContent-Disposition: form-data; name="file"; filename="a"\r\n\r\n'
    return head + content + b"\r\n--end--\r\n"


def request_bytes(target: str, method: str = "POST", headers: str = "", body: bytes = b"") -> bytes:
    target = target if target.startswith("/") else f"/api/v0/{target}"
    host = "" if "Host:" in headers else "Host: localhost\r\n"
    head = f"{method} {target} HTTP/1.1\r\n{host}Connection: close\r\n{headers}"
    return f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body


def lines_of(answer: Answer) -> list[Any]:
    return [json.loads(line) for line in answer.body.splitlines()]


@dataclass
class Member(Cluster):
    """The peer, whose own IPFS daemon answers each upload with ``added``."""

    unreachable: bool = False
    """Whether content that a new block links to cannot be fetched."""

    def upload(
        self,
        command: str,
        body: AsyncIterator[bytes],
        content_type: str,
        options: Mapping[str, str],
    ) -> AsyncIterator[dict[str, object]]:
        return self.add(body, content_type, {"command": command, **options})

    async def fetch_dag(self, root: bytes, *, timeout_s: float) -> None:
        if self.unreachable:
            raise IPFSError("the IPFS daemon does not answer in time")


@dataclass
class Rig:
    """The fields may be changed until the first request."""

    member: Member = field(default_factory=Member)
    settings: dict[str, Any] = field(default_factory=dict)
    """Of ``api.ipfsproxy``."""
    parts: dict[str, Any] = field(default_factory=dict)
    """Of the backend."""
    serve: Callable[[trio.abc.Stream], Awaitable[None]] | None = None
    """Acts as the IPFS daemon. The default records the request, and sends ``response``."""
    response: bytes = OK
    is_down: bool = False
    account: int = 0
    """The user ID of the client."""
    received: list[bytes] = field(default_factory=list)
    _app: ASGIApp | None = None
    _nursery: trio.Nursery | None = None

    @asynccontextmanager
    async def client(self) -> AsyncIterator[trio.abc.Stream]:
        """Yield a connection to the proxy. No stream has a buffer."""
        self._app = self._app or self._build()
        stream, theirs = trio.testing.lockstep_stream_pair()

        async def app(scope, receive, send):
            scope["state"]["account"] = self.account  # The server does that for a real socket.
            await self._app(scope, receive, send)

        connection = Connection(ClientStream(theirs, {}), app, _config("{}").proxy, "http")
        async with trio.open_nursery() as self._nursery:
            self._nursery.start_soon(connection.run)
            yield stream
            self._nursery.cancel_scope.cancel()

    async def send(self, request: bytes) -> bytes:
        async with self.client() as stream, trio.open_nursery() as nursery:
            nursery.start_soon(_send, stream, request)
            received = await read_all(stream)
        return received  # noqa: RET504 - returning from the block would hide its errors

    async def ask(
        self, target: str, method: str = "POST", headers: str = "", body: bytes = b""
    ) -> Answer:
        [answer] = parse(
            await self.send(request_bytes(target, method, headers, body)), method=method
        )
        return answer

    async def upload(self, target: str, content: bytes = b"hello") -> Answer:
        return await self.ask(target, headers=FORM, body=form(content))

    def _build(self) -> ASGIApp:
        config, member = _config(json.dumps(self.settings)), self.member
        parts = dict.fromkeys(("owned_pins", "ipfs", "rpc", "directory"), member)
        backend = fake_backend(
            member.consensus, config.api, **{"content": member.content(), **parts, **self.parts}
        )
        upstream = Upstream(
            self._connect,
            "kubo:5001",
            has_password=bool(config.proxy.basic_auth),
            lent_secret=config.proxy_target.lent_secret,
            peer_secret=config.proxy_target.peer_secret,
        )
        return build_proxy(backend, config.proxy, config.proxy_target, upstream)

    async def _connect(self) -> trio.abc.Stream:
        if self.is_down:
            raise IPFSUnavailable("no IPFS daemon answers at kubo port 5001")
        ours, theirs = trio.testing.lockstep_stream_pair()
        assert self._nursery is not None
        self._nursery.start_soon(self.serve or self._record, theirs)
        return ours

    async def _record(self, stream: trio.abc.Stream) -> None:
        self.received.append(b"")

        async def read() -> None:
            while data := await stream.receive_some():
                self.received[-1] += data

        async with trio.open_nursery() as nursery:
            nursery.start_soon(read)
            await trio.testing.wait_all_tasks_blocked()
            nursery.cancel_scope.cancel()
        await _send(stream, self.response)
        await stream.aclose()


@cache
def _config(section: str) -> NodeConfig:
    with TemporaryDirectory() as folder:
        service = ServiceJSON.default(Path(folder) / "service.json")
        service.set(("api",), "ipfsproxy", json.loads(section))
        service.write()
        return load_config(Folder(Path(folder)), {"CLUSTER_IPFSHTTP_AUTHSECRET": "of-peer"})


async def _send(stream: trio.abc.SendStream, data: bytes) -> None:
    with suppress(trio.BrokenResourceError):
        await stream.send_all(data)
