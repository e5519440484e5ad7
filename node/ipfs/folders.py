"""Rewrites uploaded folders so that they have the same blocks as with IPFS Cluster's importer.

A large folder is *sharded*: it becomes a hash trie (HAMT) of blocks. Kubo decides from its ``Import``
settings which folders are large, and no option of ``add`` overrides that. So each folder is read back,
and written again if Kubo decided otherwise. Invariants:

1. A folder is sharded if and only if the names and CIDs of its entries exceed ``SHARDING_BYTES``.
2. A rewritten folder has the same entries. Names come from blocks, because JSON alters invalid UTF-8.
3. Folders are handled after their subfolders, and link to the rewritten ones.
4. Only the entries of one block, or of ``SHARDING_BYTES``, are in memory. A larger trie keeps its shape.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from node.errors import IPFSError
from node.ipfs.blocks import codec_and_multihash
from node.ipfs.dag_pb import (
    DAG_PB,
    MURMUR3,
    NAME_HASH_BYTES,
    Kind,
    Link,
    Node,
    UnixFS,
    decode_node,
    encode_node,
    hash_name,
)
from node.ipfs.multipart import BadUpload

if TYPE_CHECKING:
    from node.ipfs.daemon import IPFSDaemon

SHARDING_BYTES: Final = 256 * 1024
FANOUT: Final = 256
"""The number of slots in a shard. Each level of the trie uses one byte of a name's hash."""
_SLOT_CHARS: Final = 2
"""Length of the hexadecimal slot number that begins each link name in a shard.

The entry's name follows the slot number. A link to a child shard has only the slot number.
"""


class Folders:
    """The folders of one upload. Methods raise ``IPFSError`` and ``BadUpload``."""

    def __init__(self, ipfs: IPFSDaemon) -> None:
        self._ipfs = ipfs
        self._rewritten: dict[bytes, Link] = {}
        """The link to each rewritten folder, keyed by the CID that Kubo gave the folder."""

    async def settle(self, cid: bytes) -> Link | None:
        """Rewrite the folder ``cid`` if necessary.

        Return a link to the new folder, or None if it is unchanged.
        """
        if codec_and_multihash(cid)[0] != DAG_PB:
            return None
        node = await self._read(cid)
        kind = node.fields.get(UnixFS.KIND)
        if kind not in {Kind.FOLDER, Kind.SHARD}:
            return None
        found = node.links if kind == Kind.FOLDER else await self._entries_if_few(node)
        if found is None:
            new = await self._relink(cid, node) if self._rewritten else None
        else:
            entries = list(map(self._current, found))
            if _estimate_bytes(entries) > SHARDING_BYTES:
                new = await self._shard(cid, [(hash_name(e.name), e) for e in entries], 0)
            elif kind == Kind.SHARD or entries != found:
                new = await self._write(cid, Node(sorted(entries), {UnixFS.KIND: Kind.FOLDER}))
            else:
                new = None
        if new is not None:
            self._rewritten[cid] = new
        return new

    async def _entries_if_few(self, shard: Node) -> list[Link] | None:
        """Return the entries of a sharded folder, or None if they exceed ``SHARDING_BYTES``."""
        entries: list[Link] = []
        unread, size_bytes = list(shard.links), 0
        while unread and size_bytes <= SHARDING_BYTES:
            link = unread.pop()
            if name := link.name[_SLOT_CHARS:]:
                entries.append(link._replace(name=name))
                size_bytes += _estimate_bytes(entries[-1:])
            else:
                unread += (await self._read(link.cid)).links
        return entries if size_bytes <= SHARDING_BYTES else None

    async def _relink(self, cid: bytes, shard: Node) -> Link | None:
        """Rewrite ``shard`` to link to the rewritten subfolders. Return None if no link changes."""
        links = []
        for link in shard.links:
            if link.name[_SLOT_CHARS:]:
                links.append(self._current(link))
            else:
                new = await self._relink(link.cid, await self._read(link.cid))
                links.append((new or link)._replace(name=link.name))
        return None if links == shard.links else await self._write(cid, Node(links, shard.fields))

    async def _shard(self, like: bytes, entries: Sequence[tuple[bytes, Link]], level: int) -> Link:
        """Write a shard for ``entries``, each of which comes with the hash of its name."""
        if level == NAME_HASH_BYTES:
            raise BadUpload(f"the name {entries[0][1].name[:200]!r} has the hash of another one")
        slots: dict[int, list[tuple[bytes, Link]]] = defaultdict(list)
        for digest, entry in entries:
            slots[digest[level]].append((digest, entry))
        links = []
        for slot, shared in sorted(slots.items()):
            link = shared[0][1] if len(shared) == 1 else await self._shard(like, shared, level + 1)
            links.append(link._replace(name=b"%02X%b" % (slot, link.name)))
        used = sum(1 << slot for slot in slots).to_bytes(FANOUT // 8).lstrip(b"\0")
        fields: dict[int, int | bytes] = {
            UnixFS.KIND: Kind.SHARD,
            UnixFS.DATA: used,
            UnixFS.HASH: MURMUR3,
            UnixFS.FANOUT: FANOUT,
        }
        return await self._write(like, Node(links, fields))

    def _current(self, link: Link) -> Link:
        new = self._rewritten.get(link.cid)
        return link if new is None else new._replace(name=link.name)

    async def _read(self, cid: bytes) -> Node:
        try:
            node = decode_node(await self._ipfs.get_block(cid))
        except ValueError as error:
            raise IPFSError(f"the IPFS daemon made a malformed folder: {error}") from error
        if node.fields.get(UnixFS.FANOUT, FANOUT) != FANOUT:
            raise IPFSError("the IPFS daemon ignores the option max-hamt-fanout")
        return node

    async def _write(self, like: bytes, node: Node) -> Link:
        block = encode_node(node)
        size_bytes = len(block) + sum(link.size_bytes for link in node.links)
        [cid] = await self._ipfs.put_like(like, block)
        return Link(b"", cid, size_bytes)


def _estimate_bytes(entries: Sequence[Link]) -> int:
    return sum(len(entry.name) + len(entry.cid) for entry in entries)
