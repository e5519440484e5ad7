"""Rewrites uploaded folders so that they have the same blocks as with IPFS Cluster's importer.

Kubo decides from its ``Import`` settings which folders are sharded, and no option of ``add`` overrides
that. So each folder is read back, and written again if Kubo decided otherwise. Invariants:

1. A folder is sharded if and only if ``node.ipld.folder_writer`` would shard it.
2. A rewritten folder has the same entries. Names come from blocks, because JSON alters invalid UTF-8.
3. Folders are handled after their subfolders, and link to the rewritten ones.
4. Only the entries of one block, or of ``SHARDING_BYTES``, are in memory. A larger trie keeps its shape.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from node.errors import IPFSError
from node.ipfs.blocks import codec_and_multihash
from node.ipfs.multipart import BadUpload
from node.ipld.dag_pb import DAG_PB, Kind, Link, Node, UnixFS, decode_node
from node.ipld.folder_writer import (
    FANOUT,
    SHARDING_BYTES,
    Written,
    block_of,
    estimate_bytes,
    folder_blocks,
)
from node.work.batches import batched

if TYPE_CHECKING:
    from node.ipfs.daemon import IPFSDaemon

_PUT_BLOCKS: Final = 64
"""Shards that are encoded and stored together. Other tasks run between two such groups."""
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
            is_plain = kind == Kind.FOLDER and estimate_bytes(entries) <= SHARDING_BYTES
            is_same = is_plain and entries == found
            new = None if is_same else await self._write(folder_blocks(entries, cid))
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
                size_bytes += estimate_bytes(entries[-1:])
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
        if links == shard.links:
            return None
        return await self._write([block_of(Node(links, shard.fields), cid)])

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

    async def _write(self, blocks: Iterable[Written]) -> Link:
        """Store ``blocks``, and return the link to the last one."""
        try:
            for group in batched(blocks, _PUT_BLOCKS):
                await self._ipfs.put_blocks([(link.cid, data) for link, data in group])
        except ValueError as error:
            raise BadUpload(str(error)) from error
        return group[-1][0]
