"""A model of Kubo: blocks, pins, fetching, a full disk and garbage collection.

``test_kubo_contract.py`` compares it with the real daemon. Each command takes time, so that other
tasks run between its steps.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, TypeAlias

import trio

from keys.identity import Identity
from node.errors import IPFSError
from node.ipfs.car import CarReader
from pinstate.cid import cid_text, parse_cid, raw_sha256_cid
from tests.content_simulation.blocks import files_in, links_of, node_cid, split

Answers: TypeAlias = AsyncIterator[Any]
DISK_BYTES = 1_000_000
_PROGRESS_S = 1.0


@dataclass(frozen=True, slots=True, eq=False)
class KuboPin:
    type: str
    """``recursive`` or ``direct``."""
    name: str = ""


@dataclass(frozen=True, slots=True)
class Request:
    query: Mapping[str, Any]
    body: bytes

    @property
    def cids(self) -> list[bytes]:
        given = self.query.get("arg", [])
        return [parse_cid(text) for text in ([given] if isinstance(given, str) else given)]

    def flag(self, name: str, *, default: bool = False) -> bool:
        return str(self.query.get(name, default)).lower() == "true"


class KuboModel:
    def __init__(self, number: int, delay_s: Callable[[], float]) -> None:
        self.id = str(Identity(bytes([100 + number]) * 32).peer_id)
        self.delay_s = delay_s
        self.blocks: dict[bytes, bytes] = {}
        self.pins: dict[bytes, KuboPin] = {}
        self.peers: list[KuboModel] = []
        """The daemons from which this one can fetch."""
        self.max_bytes = DISK_BYTES
        self.is_up = True
        self.is_frozen = False
        """Whether requests get no answer, instead of a refusal, while the daemon is down."""
        self.on_change: Callable[[bytes, KuboPin | None], None] = lambda _cid, _old: None
        """Called after a command added, replaced or removed a pin."""
        self.used_at: dict[bytes, float] = defaultdict(lambda: -math.inf)
        """When a command about each CID last began, or a pin of it last waited for a block."""
        self.stored_at: dict[bytes, float] = defaultdict(lambda: -math.inf)
        """When a command last wrote each block."""
        self.asked_at = -math.inf
        """When a batch last read the list of all pins, in place of a question about each of its CIDs."""
        self._fetching: list[bytes] = []

    @property
    def size_bytes(self) -> int:
        return sum(map(len, self.blocks.values()))

    def dag(self, root: bytes) -> list[bytes]:
        """Return the CIDs in ``root`` that this daemon knows of."""
        return [root, *links_of(self.blocks.get(root, b""))]

    def collect_garbage(self) -> list[bytes]:
        """Remove all blocks without a pin. Kubo waits for running pins, so their blocks stay."""
        roots = [cid for cid, pin in self.pins.items() if pin.type == "recursive"] + self._fetching
        kept = {cid for root in roots for cid in self.dag(root)} | self.pins.keys()
        removed = [cid for cid in self.blocks if cid not in kept]
        for cid in removed:
            del self.blocks[cid]
        return removed

    def run(self, command: str, request: Request) -> Answers:
        self.used_at.update(dict.fromkeys(request.cids, trio.current_time()))
        return getattr(self, "_do_" + command.replace("/", "_"))(request)

    # -- blocks

    def _store(self, cid: bytes, block: bytes) -> None:
        if cid not in self.blocks and self.size_bytes + len(block) > self.max_bytes:
            raise IPFSError("write blocks: no space left on device")
        self.blocks[cid], self.stored_at[cid] = block, trio.current_time()

    async def _fetch(self, cid: bytes, *, is_offline: bool = False) -> bool:
        """Try for a moment to get the block ``cid``. Return whether it is there."""
        await trio.sleep(self.delay_s())
        self.used_at.update(dict.fromkeys(self._fetching, trio.current_time()))
        if cid in self.blocks:
            return True
        if is_offline:
            raise IPFSError(f"block was not found locally (offline): {cid_text(cid)}")
        for peer in self.peers:
            if peer.is_up and cid in peer.blocks:
                self._store(cid, peer.blocks[cid])
                return True
        await trio.sleep(_PROGRESS_S)
        return False

    async def _read(self, cid: bytes, request: Request) -> bytes:
        while not await self._fetch(cid, is_offline=request.flag("offline")):
            pass
        return self.blocks[cid]

    async def _do_add(self, request: Request) -> Answers:
        assert not request.flag("pin", default=True), "the model adds files only without a pin"
        for data in files_in(request.body):
            root, blocks = split(data)
            for cid, block in blocks.items():
                await trio.sleep(self.delay_s())
                self._store(cid, block)
            size_bytes = len(data) + len(blocks[root])
            yield {"Name": "file", "Hash": cid_text(root), "Size": str(size_bytes)}

    async def _do_block_put(self, request: Request) -> Answers:
        for block in files_in(request.body):
            cid = raw_sha256_cid(block) if request.query["cid-codec"] == "raw" else node_cid(block)
            self._store(cid, block)
            yield {"Key": cid_text(cid), "Size": len(block)}

    async def _do_dag_import(self, request: Request) -> Answers:
        assert not request.flag("pin-roots", default=True), "the model imports only without a pin"
        blocks = CarReader().feed(*files_in(request.body))
        for cid, block in blocks:
            await trio.sleep(self.delay_s())
            if cid not in {raw_sha256_cid(block), node_cid(block)}:
                raise IPFSError("import failed: mismatch in content integrity")
            self._store(cid, block)
        yield {"Stats": {"BlockCount": len(blocks)}}

    async def _do_block_stat(self, request: Request) -> Answers:
        yield {"Size": len(await self._read(request.cids[0], request))}

    async def _do_block_get(self, request: Request) -> Answers:
        yield await self._read(request.cids[0], request)

    async def _do_refs(self, request: Request) -> Answers:
        try:
            for cid in links_of(await self._read(request.cids[0], request)):
                if request.flag("recursive"):
                    await self._read(cid, request)
                yield {"Ref": cid_text(cid), "Err": ""}
        except IPFSError as error:
            yield {"Ref": "", "Err": str(error)}

    # -- pins

    def set_pin(self, cid: bytes, pin: KuboPin | None) -> None:
        old = self.pins.pop(cid, None)
        if pin:
            self.pins[cid] = pin
        self.on_change(cid, old)

    def is_recursive(self, cid: bytes) -> bool:
        return cid in self.pins and self.pins[cid].type == "recursive"

    @contextmanager
    def _spared(self, root: bytes) -> Iterator[None]:
        self._fetching.append(root)
        try:
            yield
        finally:
            self._fetching.remove(root)

    async def _do_pin_add(self, request: Request) -> Answers:
        is_recursive = request.flag("recursive", default=True)
        pin = KuboPin("recursive" if is_recursive else "direct", request.query.get("name", ""))
        count = 0
        for root in request.cids:
            while not await self._fetch(root, is_offline=request.flag("offline")):
                self.used_at[root] = trio.current_time()
                if request.flag("progress"):
                    yield {"Progress": count}
            if self.is_recursive(root):
                if not is_recursive:
                    raise IPFSError(f"pin: {cid_text(root)} already pinned recursively")
                self.set_pin(root, None)  # Kubo does that, so a cancelled request loses the pin.
            with self._spared(root):
                for cid in self.dag(root) if is_recursive else ():
                    while not await self._fetch(cid):  # "offline" applies only to the root.
                        if request.flag("progress"):
                            yield {"Progress": count}
                    count += 1
            if not self.is_recursive(root):
                self.set_pin(root, pin)
        yield {"Pins": [cid_text(root) for root in request.cids]}

    async def _do_pin_update(self, request: Request) -> Answers:
        assert not request.flag("unpin", default=True), "the model keeps the old pin"
        old, new = request.cids
        if not self.is_recursive(old):
            raise IPFSError("'from' cid was not recursively pinned already")
        if self.is_recursive(new):
            raise IPFSError("'to' cid was already recursively pinned")
        name = self.pins[old].name
        with self._spared(new):
            for cid in links_of(await self._read(new, request)):
                await self._read(cid, request)
        if not self.is_recursive(new):
            self.set_pin(new, KuboPin("recursive", name))
        yield {"Pins": [cid_text(old), cid_text(new)]}

    async def _do_pin_rm(self, request: Request) -> Answers:
        for cid in request.cids:
            if cid not in self.pins:
                raise IPFSError("not pinned or pinned indirectly")
            self.set_pin(cid, None)
        yield {"Pins": [cid_text(cid) for cid in request.cids]}

    async def _do_pin_ls(self, request: Request) -> Answers:
        wanted = request.query["type"]
        assert wanted in {"recursive", "direct"}, "the model lists no indirect pins"
        pins = {cid: pin for cid, pin in self.pins.items() if pin.type == wanted}
        keys = {}
        if not (request.cids or request.flag("stream")):
            self.asked_at = trio.current_time()
        for cid in request.cids or pins:
            if cid not in pins:
                raise IPFSError(f"path '{cid_text(cid)}' is not pinned")
            name = pins[cid].name if request.flag("names") else ""
            keys[cid_text(cid)] = {"Type": wanted, "Name": name}
            if request.flag("stream"):
                yield {"Cid": cid_text(cid), "Type": wanted} | ({"Name": name} if name else {})
        if not request.flag("stream"):
            yield {"Keys": keys} if keys else {}

    # -- the daemon

    async def _do_id(self, _: Request) -> Answers:
        yield {"ID": self.id, "Addresses": [], "AgentVersion": "kubo/0.42.0"}

    async def _do_repo_stat(self, _: Request) -> Answers:
        yield {"RepoSize": self.size_bytes, "StorageMax": self.max_bytes}

    async def _do_repo_gc(self, _: Request) -> Answers:
        for cid in self.collect_garbage():
            yield {"Key": {"/": cid_text(cid)}}

    async def _do_swarm_connect(self, _: Request) -> Answers:
        yield {}  # Only ``peers`` decides about connections.

    async def _do_swarm_peers(self, _: Request) -> Answers:
        yield {"Peers": [{"Peer": peer.id} for peer in self.peers if peer.is_up]}
