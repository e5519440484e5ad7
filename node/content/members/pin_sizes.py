"""Finds the size of a pin in its root block, which one holder reads from its IPFS daemon.

The size of a file or symbolic link is its length. The size of a folder is that of all its blocks, as its
links state it. Invariants:

1. A holder reads only the root, never from the network, and checks its hash.
2. The size is unknown if the root contradicts itself, or states more than the holder's repository holds
   and may hold. Only a walk could find other false numbers.
3. A search for a size raises nothing, and ends within ``SIZE_S``.

The argument of ``PinTracker.Size`` is the CID. Its reply is msgpack inside one byte string.
"""

from contextlib import suppress
from typing import Annotated, Final, Literal

import trio
from msgspec import Meta, Struct

from keys.peer_id import PeerID
from node.consensus import Consensus
from node.content.members.go_services import in_time
from node.errors import IPFSError
from node.ipfs.blocks import codec_and_multihash
from node.ipfs.car import MAX_BLOCK_BYTES
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.links import RAW
from node.ipld.dag_pb import Link
from node.pinset.holders import is_holder
from node.rpc.client import RpcClient
from node.rpc.codecs import CID, message
from node.rpc.errors import CALL_FAILED
from node.rpc.remote_method import Method, RemoteMethod
from node.space.ipfs_space import IPFSSpace
from node.unixfs.blocks import Blocks, Walk
from node.unixfs.dag import Dag, Item
from pinstate.cid import parse_cid, raw_sha256_cid
from pinstate.pin import Pin, PinMode, PinType

MAX_KNOWN_SIZES: Final = 4096
_NEXT_HOLDER_S: Final = 0.2
"""A further holder is asked if the last one has not answered in this time."""
_READS_AT_ONCE: Final = 8
_EMPTY: Final = frozenset({raw_sha256_cid(b""), parse_cid("bafkqaaa")})
"""The blocks to which a link of size 0 may lead. Any other link of size 0 lacks its size."""
SIZE_S: Final = 1.0
"""The holders of a pin have this long to tell its size. After this time, the size is unknown."""


class PinSize(Struct, frozen=True, kw_only=True):
    """The kind and the size of some content. None means unknown."""

    kind: Literal["file", "folder", "symlink", "other"] | None = None
    size_bytes: Annotated[int, Meta(ge=0, le=2**53)] | None = None
    has_links: bool = False


PIN_SIZE: Final = RemoteMethod("PinTracker", "Size", CID, message("size of a pin", PinSize))


class PinSizes:
    """Asks holders for the sizes of pins, and answers such questions."""

    def __init__(
        self, consensus: Consensus, client: RpcClient, ipfs: IPFSDaemon, space: IPFSSpace
    ) -> None:
        self._consensus = consensus
        self._client = client
        self._ipfs = ipfs
        self._space = space
        self._reads = trio.Semaphore(_READS_AT_ONCE)
        self._known: dict[bytes, PinSize] = {}
        """The size of a CID never changes."""

    def methods(self) -> dict[str, Method]:
        """Return the RPC method that other members call."""
        return PIN_SIZE.handler(in_time(self._read))

    async def of(self, pin: Pin | None, *, is_local: bool = False) -> PinSize:
        """Return the size of ``pin``. With ``is_local``, ask no other member."""
        if pin is None or pin.type != PinType.DATA:
            return PinSize()
        found = self._known.get(pin.cid) or await self._ask_holders(pin, is_local=is_local)
        if found.size_bytes is not None:
            self._known[pin.cid] = found
            if len(self._known) > MAX_KNOWN_SIZES:
                del self._known[next(iter(self._known))]
        is_partial = found.has_links and (pin.mode == PinMode.DIRECT or pin.max_depth == 0)
        return PinSize(kind=found.kind, has_links=True) if is_partial else found

    async def _ask_holders(self, pin: Pin, *, is_local: bool) -> PinSize:
        own, found = self._consensus.peer_id, PinSize()
        members = [own] if is_local else sorted(self._consensus.peers(), key=lambda p: p != own)

        async def ask(peer: PeerID, has_failed: trio.Event) -> None:
            nonlocal found
            with suppress(*CALL_FAILED):
                size = await (self._read(pin.cid) if peer == own else self._call(peer, pin.cid))
                if size.kind:
                    found = size
                    nursery.cancel_scope.cancel()
            has_failed.set()

        with trio.move_on_after(SIZE_S):
            async with trio.open_nursery() as nursery:
                for peer in members:
                    if is_holder(peer, pin):
                        nursery.start_soon(ask, peer, has_failed := trio.Event())
                        with trio.move_on_after(_NEXT_HOLDER_S):
                            await has_failed.wait()
        return found

    async def _call(self, peer: PeerID, cid: bytes) -> PinSize:
        return await PIN_SIZE.call(self._client, peer, cid, timeout_s=SIZE_S)

    async def _read(self, cid: bytes) -> PinSize:
        if not self._ipfs.has_daemon:
            return PinSize()
        async with self._reads:
            data = await self._stored(cid)
            root = await Dag(Blocks(self._stored)).decode(cid, data)
        size_bytes = _stated_bytes(root, len(data))
        if size_bytes is not None and size_bytes > MAX_BLOCK_BYTES:
            repo = await self._space.repo_stat()
            if size_bytes > min(max(repo.size_bytes, repo.max_bytes), 2**53):
                size_bytes = None
        return PinSize(kind=root.kind, size_bytes=size_bytes, has_links=bool(root.node.links))

    async def _stored(self, cid: bytes, _walk: Walk | None = None) -> bytes:
        data = await self._ipfs.read_checked(cid)
        if not isinstance(data, bytes):
            raise IPFSError(f"the block {data}")
        return data


def _stated_bytes(root: Item, block_bytes: int) -> int | None:
    """Return the size that ``root`` states, or None if its links contradict it."""
    links = root.node.links
    if not all(map(_is_possible, links)):
        return None
    if root.kind == "folder":
        return block_bytes + sum(link.size_bytes for link in links)
    parts = zip(root.node.block_bytes, links, strict=False)
    return None if any(part > link.size_bytes for part, link in parts) else root.size_bytes


def _is_possible(link: Link) -> bool:
    if link.size_bytes == 0:
        return link.cid in _EMPTY
    return link.size_bytes <= MAX_BLOCK_BYTES or codec_and_multihash(link.cid)[0] != RAW
