"""A model of Kubo: pins, fetching, verifying, garbage collection and restarts.

``test_kubo_contract.py`` compares it with the real daemon. Each command takes time, so that other
tasks run between its steps.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import aclosing, contextmanager, suppress
from dataclasses import dataclass
from typing import Any, TypeAlias

import trio

from keys.identity import Identity
from node.errors import IPFSError
from node.ipfs.car import Block, CarReader, encode_header, encode_section
from pinstate.cid import cid_text, parse_cid, raw_sha256_cid
from tests.content_simulation.blocks import (
    as_raw,
    files_in,
    is_intact,
    is_raw,
    links_of,
    node_cid,
    split,
)
from tests.content_simulation.blockstore import Blockstore, MissingBlock

Answers: TypeAlias = AsyncIterator[Any]
_PROGRESS_S = 1.0
_VERIFIED_PER_ANSWER = 16
"""Kubo reports its progress after each block. Each answer of the model takes time."""
_WRONG_HASH = "block in storage has different hash than requested"
_OFFLINE_HINT = " (currently offline, perhaps retry without the offline flag)"


@dataclass(frozen=True, slots=True, eq=False)
class KuboPin:
    type: str
    """``recursive`` or ``direct``."""
    name: str = ""
    is_update: bool = False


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


def _check_hash(cid: bytes, block: bytes) -> None:
    if not is_intact(cid, block):
        actual = raw_sha256_cid(block) if is_raw(cid) else node_cid(block)
        raise IPFSError(
            f"hash mismatch!  {cid_text(actual)} (actual) != {cid_text(cid)} (expected)"
        )


class KuboModel(Blockstore):
    def __init__(self, number: int, delay_s: Callable[[], float]) -> None:
        super().__init__()
        self.id = str(Identity(bytes([100 + number]) * 32).peer_id)
        self.delay_s = delay_s
        self.pins: dict[bytes, KuboPin] = {}
        self.peers: list[KuboModel] = []
        """The daemons from which this one can fetch."""
        self.has_drop = True
        """Whether ``repo/verify`` knows that option. Kubo ignores the options that it does not know."""
        self.starts = 0
        self.connections: dict[trio.CancelScope, None] = {}
        """The waits for an answer, which a restart ends."""
        self.is_up = True
        self.is_frozen = False
        """Whether requests get no answer, instead of a refusal, while the daemon is down."""
        self.on_change: Callable[[bytes, KuboPin | None], None] = lambda _cid, _old: None
        """Called after a command added, replaced or removed a pin."""
        self.used_at: dict[bytes, float] = defaultdict(lambda: -math.inf)
        """When a command about each CID last began, or a pin of it last waited for a block."""
        self.asked_at = -math.inf
        """When a batch last read the list of all pins, in place of a question about each of its CIDs."""
        self.verified_at = -math.inf
        """When the last ``repo/verify`` without ``drop`` began."""
        self._fetching: list[bytes] = []

    def restart(self) -> None:
        """Close all connections, which ends their commands, and forget the cache."""
        self.starts += 1
        self._cache.clear()
        for connection in self.connections:
            connection.cancel()

    def dag(self, root: bytes) -> list[bytes]:
        """Return the CIDs in ``root`` that this daemon can find."""
        with suppress(IPFSError):
            return [root, *links_of(root, self.blocks.get(root, b""))]
        return [root]

    def collect_garbage(self, command: str = "") -> list[bytes]:
        """Remove all blocks without a pin. Kubo waits for running pins, so their blocks stay.

        Nothing is removed while a pinned node cannot be read.
        """
        if self._broken_links():
            return []
        roots = [*filter(self.is_recursive, self.pins), *self._fetching]
        kept = {cid for root in roots for cid in self.dag(root)} | self.pins.keys()
        removed = [cid for cid in self.blocks if cid not in kept]
        self._remove(command, removed)
        return removed

    def _broken_links(self) -> list[str]:
        errors = []
        for root in filter(self.is_recursive, self.pins):
            try:
                if not is_raw(root):
                    links_of(root, self._load(root))
            except IPFSError as error:
                errors.append(f"could not retrieve links for {cid_text(root)}: {error}")
        return errors

    def run(self, command: str, request: Request) -> Answers:
        self.used_at.update(dict.fromkeys(request.cids, trio.current_time()))
        return getattr(self, "_do_" + command.replace("/", "_"))(request)

    # -- blocks

    async def _fetch(self, cid: bytes, *, is_offline: bool = False) -> bool:
        """Try for a moment to get the block ``cid``. Return whether it is there."""
        await trio.sleep(self.delay_s())
        self.used_at.update(dict.fromkeys(self._fetching, trio.current_time()))
        try:
            self._load(cid)
        except MissingBlock:
            if is_offline:
                raise
        else:
            return True
        if self._receive(cid):
            return True
        await trio.sleep(_PROGRESS_S)
        return False

    def _receive(self, cid: bytes) -> bool:
        for peer in self.peers:
            # The receiver computes the CID of a block, so altered bytes are not what it waits for.
            if peer.is_up and peer.has_intact(cid) and cid not in peer.unreadable:
                self._store(cid, peer.blocks[cid])
                return True
        return False

    async def _read(self, cid: bytes, request: Request) -> bytes:
        while not await self._fetch(cid, is_offline=request.flag("offline")):
            pass
        return self._load(cid)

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
        [cid] = request.cids
        yield {"Key": cid_text(cid), "Size": len(await self._read(cid, request))}

    async def _do_block_get(self, request: Request) -> Answers:
        yield await self._read(request.cids[0], request)

    async def _do_block_rm(self, request: Request) -> Answers:
        if not self.pins.keys() >= set(request.cids):
            for root in list(filter(self.is_recursive, self.pins)):
                await self._read(root, request)  # Kubo searches the network for a missing node.
        for cid in request.cids:
            # Kubo compares whole CIDs with its pins, and then removes the block with that hash.
            roots = [r for r in self.pins if self.is_recursive(r) and cid in self.dag(r)]
            key, answer = self._key(cid), {"Hash": cid_text(cid)}
            if cid in self.pins:
                answer["Error"] = f"pinned: {self.pins[cid].type}"
            elif roots:
                answer["Error"] = f"pinned via {cid_text(roots[0])}"
            elif key in self._cache or key in self.blocks or request.flag("force"):
                self._remove("block/rm", [key])
            else:
                answer["Error"] = f"ipld: could not find {cid_text(cid)}"
            yield answer

    async def _do_refs(self, request: Request) -> Answers:
        if request.flag("edges"):
            async with aclosing(self._edges(request.cids[0], request)) as edges:
                async for edge in edges:
                    yield edge
            return
        for root in request.cids:
            error = ""
            try:
                for cid in links_of(root, await self._read(root, request)):
                    if request.flag("recursive"):
                        error = "failed to fetch all nodes"
                        await self._read(cid, request)
                    yield {"Ref": cid_text(cid), "Err": ""}
            except IPFSError as cause:
                yield {"Ref": "", "Err": error or str(cause)}

    async def _edges(self, root: bytes, request: Request) -> Answers:
        """Walk depth first. The links of a block are requested together, and reported in order."""
        assert request.flag("recursive"), "the model reports edges only of a whole DAG"
        try:
            links = links_of(root, await self._read(root, request))
            await trio.sleep(self.delay_s())
            for cid in links:
                self._receive(cid)
            for cid in links:
                if self._key(cid) not in self.blocks:
                    await self._read(cid, request)
                yield {"Ref": f"{cid_text(root)} -> {cid_text(cid)}", "Err": ""}
                if not is_raw(cid):
                    async with aclosing(self._edges(cid, request)) as edges:
                        async for edge in edges:
                            yield edge
        except IPFSError as error:
            yield {"Ref": "", "Err": str(error)}

    async def _do_dag_export(self, request: Request) -> Answers:
        """Yield the pieces of a CAR. The hash of the root is not checked."""
        [root] = request.cids
        block = await self._read(root, request)
        yield encode_header(root)
        try:
            links = links_of(root, block)
        except IPFSError as error:
            raise IPFSError(f"root blk load failed: {error}") from None
        yield encode_section(Block(root, block))
        seen: set[bytes] = set()
        waiting = [(f"Links/{n}/Hash", cid) for n, cid in enumerate(links)]
        while waiting:
            path, cid = waiting.pop(0)
            if cid in seen:
                continue
            seen.add(cid)
            try:
                block = await self._read(cid, request)
                links = links_of(cid, block)
                yield encode_section(Block(cid, block))
                _check_hash(cid, block)
            except IPFSError as error:
                raise IPFSError(
                    f'walk failed: error traversing node at "{path}": could not load link '
                    f'"{cid_text(cid)}": {error}{_OFFLINE_HINT * isinstance(error, MissingBlock)}'
                ) from None
            waiting[:0] = [(f"{path}/Links/{n}/Hash", link) for n, link in enumerate(links)]

    async def _do_repo_verify(self, request: Request) -> Answers:
        """Read the files, and delete them, behind the back of the cache."""
        drops, corrupt = self.has_drop and request.flag("drop"), 0
        if not drops:
            self.verified_at = trio.current_time()
        for count, cid in enumerate(list(self.blocks), 1):
            if cid in self.blocks and (cid in self.unreadable or not self.has_intact(cid)):
                corrupt += 1
                reason = self._open_error(cid) if cid in self.unreadable else _WRONG_HASH
                if drops:
                    self.on_removal("repo/verify", {cid: self.blocks.pop(cid)})
                text = f"block {cid_text(as_raw(cid))} was corrupt ({reason})"
                yield {"Msg": text + ", removed" * drops, "Progress": 0}
            elif count % _VERIFIED_PER_ANSWER == 0:
                yield {"Msg": "", "Progress": count}
        summary = f"verify complete, {corrupt} blocks corrupt"
        if corrupt and not drops:
            raise IPFSError(summary)
        whole = "verify complete, all blocks validated."
        yield {"Msg": f"{summary}, {corrupt} removed" if corrupt else whole, "Progress": 0}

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
        try:
            async with aclosing(self._add_pins(request)) as answers:
                async for answer in answers:
                    yield answer
        except IPFSError as error:
            raise IPFSError(f"pin: {error}") from None

    async def _add_pins(self, request: Request) -> Answers:
        """No hash of a local block is checked."""
        is_recursive = request.flag("recursive", default=True)
        pin = KuboPin("recursive" if is_recursive else "direct", request.query.get("name", ""))
        count = 0
        for root in request.cids:
            while not await self._fetch(root, is_offline=request.flag("offline")):
                self.used_at[root] = trio.current_time()
                if request.flag("progress"):
                    yield {"Progress": count}
            links = links_of(root, self._load(root))
            if self.is_recursive(root):
                if not is_recursive:
                    raise IPFSError(f"{cid_text(root)} already pinned recursively")
                self.set_pin(root, None)  # Kubo does that, so a cancelled request loses the pin.
            with self._spared(root):
                for cid in (root, *links) if is_recursive else ():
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
            known = links_of(old, await self._read(old, request))
            for cid in links_of(new, await self._read(new, request)):
                if cid not in known:  # Kubo takes the others for granted.
                    await self._read(cid, request)
        if not self.is_recursive(new):
            self.set_pin(new, KuboPin("recursive", name, is_update=True))
        yield {"Pins": [cid_text(old), cid_text(new)]}

    async def _do_pin_rm(self, request: Request) -> Answers:
        for place, cid in enumerate(request.cids):
            if place:  # A restart may end a batch midway.
                await trio.sleep(self.delay_s() / len(request.cids))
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
        yield {
            "ID": self.id,
            "Addresses": [],
            "AgentVersion": f"kubo/0.{42 if self.has_drop else 38}.0",
        }

    async def _do_repo_stat(self, _: Request) -> Answers:
        yield {"RepoSize": self.size_bytes, "StorageMax": self.max_bytes}

    async def _do_repo_gc(self, _: Request) -> Answers:
        if errors := self._broken_links():
            for error in (*errors, "garbage collection aborted: could not retrieve some links"):
                yield {"Key": None, "Error": error}
            raise IPFSError("encountered errors during gc run")
        for cid in self.collect_garbage("repo/gc"):
            yield {"Key": {"/": cid_text(as_raw(cid))}}

    async def _do_swarm_connect(self, _: Request) -> Answers:
        yield {}  # Only ``peers`` decides about connections.

    async def _do_swarm_peers(self, _: Request) -> Answers:
        yield {"Peers": [{"Peer": peer.id} for peer in self.peers if peer.is_up]}
