"""A model of Kubo: pins, fetching, verifying, garbage collection and restarts.

``test_kubo_contract.py`` compares it with the real daemon. Each command takes time, so that other
tasks run between its steps.
"""

import math
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from contextlib import aclosing, suppress
from dataclasses import dataclass
from functools import cached_property
from types import MappingProxyType
from typing import Any, NamedTuple, TypeAlias

import trio

from keys.identity import Identity
from node.errors import IPFSError
from node.ipfs.car import CarReader
from pinstate.cid import cid_text, parse_cid, raw_sha256_cid
from pinstate.pin import PinMode
from tests.support.kubo import walks as kubo_walks
from tests.support.kubo.blocks import (
    as_raw,
    files_in,
    is_raw,
    links_of,
    long_cid,
    names_in,
    node_cid,
    split,
)
from tests.support.kubo.blockstore import Blockstore, MissingBlock, Panic
from tests.support.kubo.lock import CollectionLock

Answers: TypeAlias = AsyncIterator[Any]
_BLOCKS_PER_ANSWER = 16
"""Kubo reports its progress after each block. Each answer of the model takes time."""
_WRONG_HASH = "block in storage has different hash than requested"
_EMPTY_FOLDER = b"\x0a\x02\x08\x01"
"""The root of ``ipfs files``, which every repository has."""
SWELLING_DEPTH = 8
"""The memory of ``dag/export`` grows with the square of the depth. This stands for thousands of levels."""


@dataclass(frozen=True, slots=True, eq=False)
class KuboPin:
    type: str
    """``recursive`` or ``direct``."""
    name: str = ""
    is_update: bool = False


@dataclass(frozen=True)
class Request:
    query: Mapping[str, Any]
    body: bytes

    @property
    def arguments(self) -> list[str]:
        given = self.query.get("arg", [])
        return [given] if isinstance(given, str) else list(given)

    @cached_property
    def cids(self) -> list[bytes]:
        """The arguments that are neither multiaddrs nor longer paths."""
        texts = (text.removeprefix("/ipfs/") for text in self.arguments)
        return [parse_cid(text) for text in texts if "/" not in text]

    def flag(self, name: str, *, default: bool = False) -> bool:
        return str(self.query.get(name, default)).lower() == "true"


class End(NamedTuple):
    """A command has ended the daemon at the block ``cid``."""

    at: float
    command: str
    cid: bytes


class KuboModel(Blockstore):
    def __init__(self, number: int, delay_s: Callable[[], float]) -> None:
        super().__init__()
        self.id = str(Identity(bytes([100 + number]) * 32).peer_id)
        self.addresses: list[str] = []
        self.version = ""
        """The version in the answer to ``id``. Empty means 0.42.0, or 0.38.0 without ``has_drop``."""
        self.overhead_bytes = 0
        """The part of the repository's size that is not in blocks."""
        self.delay_s = delay_s
        self.progress_s = 1.0
        """The time between two searches for a missing block."""
        self.pins: dict[bytes, KuboPin] = {}
        self.peers: list[KuboModel] = []
        """The daemons from which this one can fetch."""
        self.has_drop = True
        """False for Kubo 0.38, which ignores ``drop`` of ``repo/verify`` and ``local-only`` of an export.
        Its ``pin/add`` tells no ``Bytes``."""
        self.starts = 0
        self.connections: dict[trio.CancelScope, None] = {}
        """The waits for an answer, which a restart ends."""
        self._is_up = True
        self.is_held_back = False
        """Whether its supervisor has yet to start it. No other start ends that."""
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
        self.calls: Counter[str] = Counter()
        self.ends: list[End] = []
        self.restart_s = 3.0
        """The time after which a service manager has started an ended daemon again."""
        self.export_depth = 0
        """The deepest level that a ``dag/export`` without ``local-only`` has reached."""
        self.lock = CollectionLock()
        self.collection_s = 0.0
        """How long ``repo/gc`` holds the lock."""

    @property
    def is_up(self) -> bool:
        is_starting = self.ends and trio.current_time() < self.ends[-1].at + self.restart_s
        return self._is_up and not (is_starting or self.is_held_back)

    @is_up.setter
    def is_up(self, is_up: bool) -> None:
        self._is_up = is_up

    @property
    def has_swollen(self) -> bool:
        return self.export_depth > SWELLING_DEPTH

    def end(self, command: str, cid: bytes) -> None:
        self.ends.append(End(trio.current_time(), command, cid))
        self.restart()

    def stop(self) -> None:
        self.is_up = self.is_frozen = False
        self.restart()

    def freeze(self) -> None:
        self.is_up, self.is_frozen = False, True

    def start(self) -> None:
        self.is_up, self.is_frozen = True, False

    def restart(self) -> None:
        """Close all connections, which ends their commands, and forget the cache."""
        self.starts += 1
        self._cache.clear()
        for connection in self.connections:
            connection.cancel()

    def dag(self, root: bytes) -> list[bytes]:
        """Return the CIDs in ``root`` that this daemon can find."""
        found, waiting = {}, [root]
        while waiting:
            if (cid := waiting.pop()) not in found:
                found[cid] = None
                with suppress(IPFSError):
                    waiting += links_of(cid, self.blocks.get(cid, b""))
        return list(found)

    def collect_garbage(self, command: str = "") -> list[bytes]:
        """Remove all blocks without a pin. Kubo waits for running pins, so their blocks stay.

        Nothing is removed while a pinned node cannot be read.
        """
        try:
            if self._broken_links():
                return []
        except Panic:
            return []
        roots = [*filter(self.is_recursive, self.pins), *self.lock.pins]
        kept = {cid for root in roots for cid in self.dag(root)} | self.pins.keys()
        removed = [cid for cid in self.blocks if cid not in kept]
        self._remove(command, removed)
        return removed

    def _broken_links(self) -> list[str]:
        errors = []
        for cid in (c for root in filter(self.is_recursive, self.pins) for c in self.dag(root)):
            try:
                if not is_raw(cid):
                    links_of(cid, self.load_file(cid))
            except IPFSError as error:
                errors.append(f"could not retrieve links for {cid_text(cid)}: {error}")
        return errors

    def run(self, command: str, request: Request) -> Answers:
        self.used_at.update(dict.fromkeys(request.cids, trio.current_time()))
        self.calls[command] += 1
        return getattr(self, "_do_" + command.replace("/", "_"))(request)

    # -- blocks

    async def _fetch(self, cid: bytes, *, is_offline: bool = False) -> bool:
        """Try for a moment to get the block ``cid``. Return whether it is there."""
        await trio.sleep(self.delay_s())
        self.used_at.update(dict.fromkeys(self.lock.pins, trio.current_time()))
        try:
            self.load(cid)
        except MissingBlock:
            if is_offline:
                raise
        else:
            return True
        if await self._receive(cid) is not None:
            return True
        await trio.sleep(self.progress_s)
        return False

    async def _receive(self, cid: bytes) -> bytes | None:
        await self._await_disk()
        for peer in self.peers:
            # The receiver computes the CID of a block, so altered bytes are not what it waits for.
            if peer.is_up and peer.has_intact(cid) and cid not in peer.unreadable:
                self._store(cid, peer.blocks[cid])
                return peer.blocks[cid]
        return None

    async def read(self, cid: bytes, request: Request) -> bytes:
        while not await self._fetch(cid, is_offline=request.flag("offline")):
            pass
        return self.blocks[self._key(cid)]

    async def request_together(self, cids: Iterable[bytes], request: Request) -> None:
        await trio.sleep(self.delay_s())
        for cid in () if request.flag("offline") else cids:
            if self._key(cid) not in self.blocks:
                self._cache.discard(self._key(cid))
                await self._receive(cid)

    async def read_linked(self, cid: bytes, request: Request) -> bytes:
        """Read a block as ``refs`` does. It takes a file that it cannot read for a missing one."""
        while True:
            with suppress(IPFSError):
                return self.load(cid)
            if request.flag("offline") or cid in self.denied:
                raise IPFSError("failed to fetch all nodes")
            if (block := await self._receive(cid)) is not None:
                return block
            await trio.sleep(self.progress_s)

    async def _do_add(self, request: Request) -> Answers:
        assert not request.flag("pin", default=True), "the model adds files only without a pin"
        for name, data in zip(names_in(request.body), files_in(request.body), strict=True):
            root, blocks = split(data)
            for cid, block in blocks.items():
                await trio.sleep(self.delay_s())
                self._store(cid, block)
            size_bytes = len(data) + (0 if is_raw(root) else len(blocks[root]))
            yield {"Name": name, "Hash": cid_text(root), "Size": str(size_bytes)}

    async def _do_block_put(self, request: Request) -> Answers:
        for block in files_in(request.body):
            cid = raw_sha256_cid(block) if request.query["cid-codec"] == "raw" else node_cid(block)
            if request.query.get("mhtype") == "blake3":
                cid = long_cid(block)
            await self._await_disk()
            self._store(cid, block)
            yield {"Key": cid_text(cid), "Size": len(block)}

    async def _do_dag_import(self, request: Request) -> Answers:
        assert not request.flag("pin-roots", default=True), "the model imports only without a pin"
        blocks = CarReader().feed(*files_in(request.body))
        for cid, block in blocks:
            await trio.sleep(self.delay_s())
            if cid not in {raw_sha256_cid(block), node_cid(block), long_cid(block)}:
                raise IPFSError("import failed: mismatch in content integrity")
            await self._await_disk()
            self._store(cid, block)
        yield {"Stats": {"BlockCount": len(blocks)}}

    async def _do_block_stat(self, request: Request) -> Answers:
        [cid] = request.cids
        yield {"Key": cid_text(cid), "Size": len(await self.read(cid, request))}

    async def _do_block_get(self, request: Request) -> Answers:
        [cid] = request.cids
        yield (
            _EMPTY_FOLDER if cid == raw_sha256_cid(_EMPTY_FOLDER) else await self.read(cid, request)
        )

    async def _do_block_rm(self, request: Request) -> Answers:
        for cid in request.cids:
            async with self.lock.for_collection():
                error = await self._remove_unpinned(cid, request)
            yield {"Hash": cid_text(cid)} | ({"Error": error} if error else {})

    async def _remove_unpinned(self, cid: bytes, request: Request) -> str:
        """Kubo compares whole CIDs with its pins, and then removes the block with that hash."""
        if cid in self.pins:
            return f"pinned: {self.pins[cid].type}"
        for root in list(filter(self.is_recursive, self.pins)):
            # Kubo searches the network for a missing node, even if the request says ``offline``.
            while not await self._fetch(root, is_offline=False):
                pass
        if roots := [r for r in self.pins if self.is_recursive(r) and cid in self.dag(r)]:
            return f"pinned via {cid_text(roots[0])}"
        key = self._key(cid)
        if not (key in self._cache or key in self.blocks or request.flag("force")):
            return f"ipld: could not find {cid_text(cid)}"
        self._remove("block/rm", [key])
        return ""

    def _do_refs(self, request: Request) -> Answers:
        return kubo_walks.refs(self, request)

    async def _do_refs_local(self, _: Request) -> Answers:
        for cid in [*self.blocks, raw_sha256_cid(_EMPTY_FOLDER)]:
            yield {"Ref": cid_text(as_raw(cid)), "Err": ""}

    def _do_dag_export(self, request: Request) -> Answers:
        is_local = self.has_drop and request.flag("local-only")
        return (kubo_walks.export_local if is_local else kubo_walks.export)(self, request)

    async def _do_repo_verify(self, request: Request) -> Answers:
        """Read the files, and delete them, behind the back of the cache."""
        drops, corrupt = self.has_drop and request.flag("drop"), 0
        if not drops:
            self.verified_at = trio.current_time()
        for count, cid in enumerate(list(self.blocks), 1):
            if cid in self.blocks and (
                (error := self._try_reading(cid)) or not self.has_intact(cid)
            ):
                corrupt += 1
                reason = error or _WRONG_HASH
                if drops:
                    self.on_removal("repo/verify", {cid: self.blocks.pop(cid)})
                text = f"block {cid_text(as_raw(cid))} was corrupt ({reason})"
                yield {"Msg": text + ", removed" * drops, "Progress": 0}
            elif count % _BLOCKS_PER_ANSWER == 0:
                yield {"Msg": "", "Progress": count}
        summary = f"verify complete, {corrupt} blocks corrupt"
        if corrupt and not drops:
            raise IPFSError(summary)
        whole = "verify complete, all blocks validated."
        yield {"Msg": f"{summary}, {corrupt} removed" if corrupt else whole, "Progress": 0}

    # -- pins

    @property
    def pinned(self) -> Mapping[bytes, PinMode]:
        """The mode of each pin. The result is a copy, so another thread may read it."""
        return MappingProxyType({c: PinMode[p.type.upper()] for c, p in self.pins.copy().items()})

    @property
    def names(self) -> Mapping[bytes, str]:
        return MappingProxyType({cid: pin.name for cid, pin in self.pins.copy().items()})

    def set_pin(self, cid: bytes, pin: KuboPin | None) -> None:
        old = self.pins.pop(cid, None)
        if pin:
            self.pins[cid] = pin
        self.on_change(cid, old)

    def is_recursive(self, cid: bytes) -> bool:
        return cid in self.pins and self.pins[cid].type == "recursive"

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
        count = size_bytes = 0
        for root in request.cids:
            while not await self._fetch(root, is_offline=request.flag("offline")):
                self.used_at[root] = trio.current_time()
                if request.flag("progress"):
                    yield {"Progress": count}
            block = self.blocks[self._key(root)]
            links_of(root, block)
            async with self.lock.for_pin(root):
                self.add_blocks({self._key(root): block})  # A collection may have come first.
                self._drop_recursive(root, pin)
                async with aclosing(self._fetch_all([root] * is_recursive)) as steps:
                    async for fetched in steps:
                        count += fetched is not None
                        size_bytes += len(fetched or b"")
                        is_due = fetched is None or count % _BLOCKS_PER_ANSWER == 0
                        if is_due and request.flag("progress"):
                            yield self._progress(count, size_bytes)
                if not self.is_recursive(root):
                    self.set_pin(root, pin)
        if count and request.flag("progress"):
            yield self._progress(count, size_bytes)
        yield {"Pins": [cid_text(root) for root in request.cids]}

    def _progress(self, count: int, size_bytes: int) -> dict[str, int]:
        return {"Progress": count} | ({"Bytes": size_bytes} if self.has_drop and size_bytes else {})

    def _drop_recursive(self, root: bytes, new: KuboPin) -> None:
        """Kubo drops the old pin first, so a cancelled request loses it."""
        if self.is_recursive(root):
            if new.type == "direct":
                raise IPFSError(f"{cid_text(root)} already pinned recursively")
            self.set_pin(root, None)

    async def _fetch_all(self, waiting: list[bytes], known: Iterable[bytes] = ()) -> Answers:
        """Fetch DAGs, even for an offline request. Yield each block, and None for a failed attempt."""
        seen = set(known)
        while waiting:
            if (cid := waiting.pop()) not in seen:
                seen.add(cid)
                while not await self._fetch(cid):
                    yield None
                block = self.blocks[self._key(cid)]
                waiting += reversed(links_of(cid, block))
                yield block

    async def _do_pin_update(self, request: Request) -> Answers:
        assert not request.flag("unpin", default=True), "the model keeps the old pin"
        old, new = request.cids
        async with self.lock.for_pin(new):
            if not self.is_recursive(old):
                raise IPFSError("'from' cid was not recursively pinned already")
            if self.is_recursive(new):
                raise IPFSError("'to' cid was already recursively pinned")
            name = self.pins[old].name
            # Kubo takes the blocks of the old version for granted.
            known = links_of(old, await self.read(old, request))
            async for _ in self._fetch_all([new], known):
                pass
        if not self.is_recursive(new):
            self.set_pin(new, KuboPin("recursive", name, is_update=True))
        yield {"Pins": [cid_text(old), cid_text(new)]}

    async def _do_pin_rm(self, request: Request) -> Answers:
        for place, cid in enumerate(request.cids):
            if place:  # A restart may end a batch midway.
                await trio.sleep(self.delay_s() / len(request.cids))
            async with self.lock.for_pin(cid):
                if cid not in self.pins:
                    raise IPFSError("not pinned or pinned indirectly")
                self.set_pin(cid, None)
        yield {"Pins": [cid_text(cid) for cid in request.cids]}

    async def _do_pin_ls(self, request: Request) -> Answers:
        wanted = request.query["type"]
        assert wanted in {"recursive", "direct"}, "the model lists no indirect pins"
        asked = request.cids or self.pins
        pins = {cid: pin for cid in asked if (pin := self.pins.get(cid)) and pin.type == wanted}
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
            "Addresses": [f"{address}/p2p/{self.id}" for address in self.addresses],
            "AgentVersion": "kubo/" + (self.version or f"0.{42 if self.has_drop else 38}.0"),
        }

    async def _do_repo_stat(self, _: Request) -> Answers:
        limit_bytes = self.max_bytes if self.limit_bytes is None else self.limit_bytes
        yield {"RepoSize": self.size_bytes + self.overhead_bytes, "StorageMax": limit_bytes}

    async def _do_repo_gc(self, _: Request) -> Answers:
        async with self.lock.for_collection():
            await trio.sleep(self.collection_s)
            errors, removed = self._broken_links(), self.collect_garbage("repo/gc")
        if errors:
            for error in (*errors, "garbage collection aborted: could not retrieve some links"):
                yield {"Key": None, "Error": error}
            raise IPFSError("encountered errors during gc run")
        for cid in removed:
            yield {"Key": {"/": cid_text(as_raw(cid))}}

    async def _do_swarm_connect(self, _: Request) -> Answers:
        yield {}  # Only ``peers`` decides about connections.

    async def _do_swarm_peers(self, _: Request) -> Answers:
        yield {"Peers": [{"Peer": peer.id} for peer in self.peers if peer.is_up]}
