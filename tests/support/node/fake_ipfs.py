"""An IPFS daemon in memory: the part of Kubo's HTTP API that ``node.ipfs.daemon`` uses.

It answers on socket pairs, so it works with a fake clock.
"""

from __future__ import annotations

import json
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing, asynccontextmanager, closing, suppress
from dataclasses import dataclass, field, replace
from typing import TypeAlias
from urllib.parse import parse_qs

import trio

from node.config.settings import IPFSConfig
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.http_client import HTTPClient
from pinstate.cid import cid_text, parse_cid, raw_sha256_cid
from pinstate.pin import PinMode

PEER_IDS = (
    "12D3KooWMouSYH5NswSHYzd2CaDBS7XPvHCyHswANCS2W24r74E6",
    "12D3KooWGeL3oCZrZwtpBA4VfA4hNCY1rj9wE92uMtbG5hF2fNdN",
)

CONFIG = IPFSConfig(
    node_multiaddr="/ip4/127.0.0.1/tcp/5001",
    ipfs_request_timeout_s=300,
    pin_timeout_s=120,
    unpin_timeout_s=600,
    repogc_timeout_s=600,
)


Query: TypeAlias = dict[str, list[str]]
Answer: TypeAlias = dict[str, object] | bytes

_WHOLE = b"stands for the data of any block"


class Refused(Exception):
    """An error that the daemon answers with."""


@dataclass
class FakeIPFS:
    """The daemon. Tests set the fields to cause faults."""

    nursery: trio.Nursery
    peer_id: str = PEER_IDS[0]
    pinned: dict[bytes, PinMode] = field(default_factory=dict)
    names: dict[bytes, str] = field(default_factory=dict)
    version: str = "0.42.0"
    blocks: set[bytes] = field(default_factory=set)
    missing: set[bytes] = field(default_factory=set)
    """Content that no IPFS peer provides."""
    incomplete: set[bytes] = field(default_factory=set)
    """Those of ``missing`` whose root block is there."""
    data: dict[bytes, bytes] = field(default_factory=dict)
    """The blocks that can be read. Others give an error, or ``stand_in``."""
    stand_in: bytes = b""
    torn: set[bytes] = field(default_factory=set)
    """Content whose root block has a wrong hash."""
    export_s: dict[bytes, float] = field(default_factory=dict)
    """How long it takes to read all blocks of a CID."""
    unpinnable: set[bytes] = field(default_factory=set)
    """Content that is malformed."""
    is_down: bool = False
    is_full: bool = False
    """Whether its disk refuses new blocks."""
    size_bytes: int = 10
    max_bytes: int = 10_000_000_000
    stat_s: float = 0
    """How long it takes to tell its size."""
    pin_s: float = 0
    """How long a pin takes to fetch its content. It reports progress each half second."""
    unpin_s: float = 0
    """How long an unpin takes. The daemon ends it even if the connection is closed."""
    list_s: float = 0
    """How long it takes until the list of all pins of one mode begins."""
    is_hanging: bool = False
    """Whether it accepts requests, and never answers them."""
    pinning: list[bytes] = field(default_factory=list)
    """The pins that are being fetched."""
    commands: list[str] = field(default_factory=list)
    connected: list[str] = field(default_factory=list)
    _connections: set[trio.CancelScope] = field(default_factory=set)

    def stop(self) -> None:
        """Close all connections, and refuse new ones."""
        self.is_down = True
        for scope in self._connections:
            scope.cancel()

    def start(self) -> None:
        """Answer again, with the same repository."""
        self.is_down = False

    def replace_by_empty_one(self) -> None:
        """Start another daemon at the same address."""
        self.peer_id = PEER_IDS[1]
        self.pinned.clear()
        self.start()

    async def connect(self) -> trio.SocketStream:
        await trio.lowlevel.checkpoint()
        if self.is_down:
            raise ConnectionRefusedError(111, "Connection refused")
        ours, theirs = socket_streams()
        self.nursery.start_soon(self._serve, ours)
        return theirs

    async def _serve(self, stream: trio.SocketStream) -> None:
        with trio.CancelScope() as scope, suppress(trio.BrokenResourceError):
            self._connections.add(scope)
            try:
                await _Connection(stream, self).run()
            finally:
                self._connections.discard(scope)
                stream.socket.close()

    # -- commands; each yields its answers

    def answer(self, command: str, query: Query, body: bytes) -> AsyncGenerator[Answer]:
        self.commands.append(" ".join([command, *query.get("arg", ())]))
        answer = getattr(self, "_" + command.replace("/", "_"))
        return answer(query, body)

    async def _id(self, _query: Query, _body: bytes) -> AsyncGenerator[Answer]:
        yield {
            "ID": self.peer_id,
            "AgentVersion": f"kubo/{self.version}/",
            "Addresses": [f"/ip4/10.0.0.1/tcp/4001/p2p/{self.peer_id}"],
        }

    async def _repo_stat(self, _query: Query, _body: bytes) -> AsyncGenerator[Answer]:
        if self.stat_s:
            await trio.sleep(self.stat_s)
        yield {"RepoSize": self.size_bytes, "StorageMax": self.max_bytes}

    async def _repo_gc(self, _query: Query, _body: bytes) -> AsyncGenerator[Answer]:
        for cid in self.blocks - self.pinned.keys():
            self.blocks.remove(cid)
            yield {"Key": {"/": cid_text(cid)}}

    async def _swarm_connect(self, query: Query, _body: bytes) -> AsyncGenerator[Answer]:
        self.connected += query["arg"]
        yield {"Strings": [f"connect {PEER_IDS[1]} success"]}

    async def _swarm_peers(self, _query: Query, _body: bytes) -> AsyncGenerator[Answer]:
        yield {"Peers": [{"Peer": PEER_IDS[1], "Addr": "/ip4/10.0.0.2/tcp/4001"}]}

    async def _block_get(self, query: Query, _body: bytes) -> AsyncGenerator[Answer]:
        cid = parse_cid(query["arg"][0])
        while "offline" not in query and cid in self.missing:  # noqa: ASYNC110 - tests change a set
            await trio.sleep(0.5)
        if cid in self.export_s:
            await trio.sleep(self.export_s[cid])
        yield self._read(cid)

    async def _block_stat(self, query: Query, _body: bytes) -> AsyncGenerator[Answer]:
        yield {"Key": query["arg"][0], "Size": len(self._read(parse_cid(query["arg"][0])))}

    def _read(self, cid: bytes) -> bytes:
        if cid in self.missing:
            raise Refused(f"block was not found locally (offline): could not find {cid_text(cid)}")
        if not (cid in self.data or self.stand_in):
            raise Refused("the fake daemon does not know the data of this block")
        return b"torn" if cid in self.torn else self.data.get(cid, self.stand_in)

    async def _block_put(self, _query: Query, body: bytes) -> AsyncGenerator[Answer]:
        self._check_space()
        for _, data in _files_in(body):
            self.blocks.add(raw_sha256_cid(data))
            self.data[raw_sha256_cid(data)] = data
            yield {"Key": cid_text(raw_sha256_cid(data)), "Size": len(data)}

    async def _refs(self, query: Query, _body: bytes) -> AsyncGenerator[Answer]:
        if "recursive" in query:
            yield {"Ref": "", "Err": "the fake daemon does not know the links of this block"}
            return
        absent = {cid[-32:] for cid in self.missing - self.incomplete}
        for text in query["arg"]:
            if parse_cid(text)[-32:] in absent:
                yield {"Ref": "", "Err": f"block was not found locally: could not find {text}"}

    async def _add(self, _query: Query, body: bytes) -> AsyncGenerator[Answer]:
        self._check_space()
        for name, data in _files_in(body):
            self.data[raw_sha256_cid(data)] = data
            yield {"Name": name, "Hash": cid_text(raw_sha256_cid(data)), "Size": str(len(data))}

    async def _pin_ls(self, query: Query, _body: bytes) -> AsyncGenerator[Answer]:
        mode = PinMode[query["type"][0].upper()]
        if "arg" not in query and "stream" not in query:
            yield {"Keys": {cid_text(c): {} for c, pinned in self.pinned.items() if pinned is mode}}
        elif "arg" not in query:
            await trio.sleep(self.list_s)
            for cid in [cid for cid, pinned in self.pinned.items() if pinned is mode]:
                yield {
                    "Cid": cid_text(cid),
                    "Type": mode.name.lower(),
                    "Name": self.names.get(cid, ""),
                }
        else:
            keys = {}
            for text in query["arg"]:
                if self.pinned.get(cid := parse_cid(text)) is not mode:
                    raise Refused(f"path '{text}' is not pinned")
                keys[text] = {"Type": mode.name.lower(), "Name": self.names.get(cid, "")}
            yield {"Keys": keys}

    async def _pin_rm(self, query: Query, _body: bytes) -> AsyncGenerator[Answer]:
        with trio.CancelScope(shield=True):
            await trio.sleep(self.unpin_s)
        for cid in map(parse_cid, query["arg"]):
            self.names.pop(cid, None)
            if self.pinned.pop(cid, None) is None:
                raise Refused("not pinned or pinned indirectly")
        yield {"Pins": query["arg"]}

    async def _pin_update(self, query: Query, _body: bytes) -> AsyncGenerator[Answer]:
        old, new = map(parse_cid, query["arg"])
        if old not in self.pinned:
            raise Refused("'from' cid was not recursively pinned already")
        if new in self.missing:
            await trio.sleep_forever()
        self.pinned[new], self.names[new] = PinMode.RECURSIVE, self.names.get(old, "")
        yield {"Pins": query["arg"]}

    async def _pin_add(self, query: Query, _body: bytes) -> AsyncGenerator[Answer]:
        for text in query["arg"]:
            async with aclosing(self._pin(parse_cid(text), query)) as answers:
                async for progress in answers:
                    if "progress" in query:
                        yield progress
        yield {"Pins": query["arg"]}

    async def _pin(self, cid: bytes, query: Query) -> AsyncGenerator[Answer]:
        mode = PinMode.RECURSIVE if query["recursive"] == ["true"] else PinMode.DIRECT
        if cid in self.unpinnable:
            raise Refused("protobuf: (PBNode) invalid wireType")
        if mode is PinMode.DIRECT and self.pinned.get(cid) is PinMode.RECURSIVE:
            raise Refused(f"{cid_text(cid)} already pinned recursively")
        if "offline" in query and (self.pin_s or cid in self.missing - self.incomplete):
            raise Refused(f"block was not found locally (offline): could not find {cid_text(cid)}")
        self.pinning.append(cid)
        try:
            async with aclosing(self._fetch(cid)) as fetched:
                async for progress in fetched:
                    yield progress
        finally:
            self.pinning.remove(cid)
        self.pinned[cid], self.names[cid] = mode, query.get("name", [""])[0]

    async def _fetch(self, cid: bytes) -> AsyncGenerator[Answer]:
        blocks = 0
        end = trio.current_time() + self.pin_s
        while cid in self.missing or trio.current_time() < end:
            yield {"Progress": blocks} if blocks else {}
            await trio.sleep(0.5)
            blocks += cid not in self.missing
        if self.is_full:
            yield {"Progress": blocks + 1}
        self._check_space()

    def _check_space(self) -> None:
        if self.is_full:
            raise Refused("write /ipfs/blocks/temp: no space left on device")


class _Connection:
    """Speaks HTTP/1.1 as Kubo does: an error after the first answer is a trailer."""

    def __init__(self, stream: trio.SocketStream, ipfs: FakeIPFS) -> None:
        self._stream = stream
        self._ipfs = ipfs
        self._received = bytearray()

    async def run(self) -> None:
        while head := await self._read_until(b"\r\n\r\n"):
            target = head.split(b" ")[1].decode()
            command, _, query = target.removeprefix("/api/v0/").partition("?")
            body = await self._read_body(head.lower())
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._cancel_if_closed, nursery.cancel_scope)
                with suppress(trio.BrokenResourceError):
                    await self._respond(command, parse_qs(query), body)
                nursery.cancel_scope.cancel()

    async def _read_until(self, end: bytes) -> bytes:
        while end not in self._received:
            data = await self._stream.receive_some()
            if not data:
                return b""
            self._received += data
        head, _, self._received = self._received.partition(end)
        return bytes(head) + b"\r\n"

    async def _read_body(self, head: bytes) -> bytes:
        if b"transfer-encoding: chunked" in head:
            body = b""
            while size := int(await self._read_until(b"\r\n"), 16):
                body += await self._read(size)
                await self._read(2)
            await self._read(2)
            return body
        return await self._read(int(head.partition(b"content-length: ")[2].partition(b"\r\n")[0]))

    async def _read(self, size: int) -> bytes:
        while len(self._received) < size:
            self._received += await self._stream.receive_some()
        data = bytes(self._received[:size])
        del self._received[:size]
        return data

    async def _cancel_if_closed(self, scope: trio.CancelScope) -> None:
        with suppress(trio.BrokenResourceError):
            while data := await self._stream.receive_some():
                self._received += data
        scope.cancel()

    async def _respond(self, command: str, query: Query, body: bytes) -> None:
        is_begun = False
        trailer = b""
        if self._ipfs.is_hanging:
            await trio.sleep_forever()
        try:
            async with aclosing(self._ipfs.answer(command, query, body)) as answers:
                async for answer in answers:
                    is_raw = isinstance(answer, bytes)
                    line = answer if is_raw else json.dumps(answer).encode() + b"\n"
                    head = b"" if is_begun else _HEAD
                    is_begun = True
                    await self._stream.send_all(head + b"%x\r\n%b\r\n" % (len(line), line))
        except Refused as error:
            if not is_begun:
                text = json.dumps({"Message": str(error), "Code": 0, "Type": "error"}).encode()
                await self._stream.send_all(_ERROR_HEAD % len(text) + text)
                return
            trailer = b"X-Stream-Error: %b\r\n" % str(error).encode()
        await self._stream.send_all((b"" if is_begun else _HEAD) + b"0\r\n%b\r\n" % trailer)


_HEAD = (
    b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nTrailer: X-Stream-Error\r\n"
    b"Transfer-Encoding: chunked\r\n\r\n"
)
_ERROR_HEAD = b"HTTP/1.1 500 Internal Server Error\r\nContent-Length: %d\r\n\r\n"


def _files_in(multipart: bytes) -> Iterator[tuple[str, bytes]]:
    for part in multipart.split(b"\r\n--")[:-1]:
        head, _, data = part.partition(b"\r\n\r\n")
        yield head.partition(b'filename="')[2].partition(b'"')[0].decode(), data


def socket_streams() -> tuple[trio.SocketStream, trio.SocketStream]:
    """Return both ends of a connection. Unlike TCP, it delivers data at once."""
    ours, theirs = trio.socket.socketpair()
    return trio.SocketStream(ours), trio.SocketStream(theirs)


class _Client(IPFSDaemon):
    async def is_intact(self, cid: bytes, data: bytes) -> bool:
        """Accept ``_WHOLE``, because the fake daemon knows only the CIDs of its content."""
        return data == _WHOLE or await super().is_intact(cid, data)


@asynccontextmanager
async def fake_ipfs(**config: object) -> AsyncIterator[tuple[FakeIPFS, IPFSDaemon]]:
    """Run a fake daemon, and yield it with a client of it."""
    async with trio.open_nursery() as nursery:
        fake = FakeIPFS(nursery, stand_in=_WHOLE)
        http = HTTPClient(fake.connect, "localhost")
        with closing(http):
            yield fake, _Client(http, replace(CONFIG, **config))  # type: ignore[arg-type]
        nursery.cancel_scope.cancel()
