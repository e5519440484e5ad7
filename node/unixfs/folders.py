"""Finds and lists the entries of UnixFS folders, also of sharded ones (hash tries, HAMT).

Invariant: each entry of a trie must lie where the hash of its name leads, and no shard below the root is
empty. So no name is listed twice, and a trie that uses one shard in two places is refused at its second use.
"""

from collections.abc import AsyncGenerator
from typing import Final, NamedTuple

from node.ipfs.car import Block
from node.ipld.dag_pb import MURMUR3, NAME_HASH_BYTES, Kind, Link, UnixFS, hash_name
from node.unixfs.dag import Dag, Item
from node.unixfs.errors import BadDag, shown
from node.unixfs.recent import FolderIndex, fingerprint

_HASH_BITS: Final = 8 * NAME_HASH_BYTES
_SLOT_BITS: Final[dict[object, int]] = {2**bits: bits for bits in range(3, 11)}
"""The bits of a hash that one shard uses, for each fanout that Kubo accepts."""
_INDEXED_LINK_BYTES: Final = 120
"""The memory of a link in a ``FolderIndex``, without its name and CID."""


class _Place(NamedTuple):
    """A position in a trie: the first ``bits`` of the hashes below it are ``prefix``."""

    bits: int = 0
    prefix: int = 0

    @classmethod
    def of(cls, name: bytes, bits: int) -> _Place:
        return cls(bits, int.from_bytes(hash_name(name)) >> (_HASH_BITS - bits))


class _Contents(NamedTuple):
    """The links of one block of a folder."""

    entries: list[Link]
    shards: list[tuple[_Place, Link]]


async def look_up(dag: Dag, folder: bytes, name: bytes) -> tuple[bytes | None, list[Block]]:
    """Return the CID of the entry ``name`` if there is one, and the blocks of ``folder`` that show this.

    There are no such blocks if ``folder`` is a file or a symbolic link. Raises ``BadDag``.
    """
    place, passed = _Place(), []
    while index := await _index(dag, folder, place):
        passed.append(Block(folder, index.data))
        if name in index.entries:
            if index.entries[name] is None:
                raise BadDag(folder, f"has several entries with the name {shown(name)}")
            return index.entries[name], passed
        place = _Place.of(name, index.bits)
        if not (folder := index.shards.get(place.prefix, b"")):
            break
    return None, passed


async def _index(dag: Dag, cid: bytes, place: _Place) -> FolderIndex | None:
    """Return the index of a folder's block, from an earlier read if possible."""
    await dag.step()
    if index := dag.blocks.folders.use(key := fingerprint(b"%d %d %b" % (*place, cid))):
        return index
    item = await dag.decode(cid, data := await dag.block(cid))
    item.check_is_unixfs()
    if item.kind != "folder" and not place.bits:
        return None
    links, shards = await _contents(dag, item, place)
    entries: dict[bytes, bytes | None] = {}
    for link in links:
        entries[link.name] = None if link.name in entries else link.cid
        await dag.step()
    by_prefix = {below.prefix: link.cid for below, link in shards}
    index = FolderIndex(data, entries, by_prefix, shards[0][0].bits if shards else 0)
    dag.blocks.folders.keep(key, index, 2 * len(data) + _INDEXED_LINK_BYTES * len(item.node.links))
    return index


def shard_links(block: Item) -> list[Link]:
    """Return the links from a folder's block to its further blocks. Raises ``BadDag``."""
    if block.node.fields.get(UnixFS.KIND) == Kind.FOLDER:
        return []
    _, digits = _slot_size(block)
    return [link for link in block.node.links if len(link.name) == digits]


async def entries_by_block(dag: Dag, folder: Item) -> AsyncGenerator[list[Link]]:
    """Yield the entries of ``folder``, those of one block at a time. Raises ``BadDag``.

    Equal names can only be in the same list.
    """
    place, levels = _Place(), []
    while True:
        entries, shards = await _contents(dag, folder, place)
        levels.append((dag.cursor(folder.cid, [link for _, link in shards]), shards))
        yield entries
        while levels and levels[-1][0].is_at_end:
            dag.release(levels.pop()[0])
        if not levels:
            return
        cursor, shards = levels[-1]
        place = shards[cursor.position][0]
        folder = await dag.next_item(cursor)


async def _contents(dag: Dag, block: Item, place: _Place) -> _Contents:
    if block.node.fields.get(UnixFS.KIND) == Kind.FOLDER and not place.bits:
        return _Contents(block.node.links, [])
    bits, digits = _slot_size(block)
    if place.bits + bits > _HASH_BITS:
        raise BadDag(block.cid, "lies too deep in a sharded folder")
    slots = _used_slots(block, 2**bits)
    if place.bits and not slots:
        raise BadDag(block.cid, "is an empty shard of a folder")
    contents = _Contents([], [])
    for slot, link in zip(slots, block.node.links, strict=True):
        below, name = _Place(place.bits + bits, place.prefix << bits | slot), link.name[digits:]
        if link.name[:digits].upper() != b"%0*X" % (digits, slot) or (
            name and below != _Place.of(name, below.bits)
        ):
            raise BadDag(block.cid, f"is a shard that has {shown(link.name)} in the wrong place")
        if name:
            contents.entries.append(Link(name, link.cid, link.size_bytes))
        else:
            contents.shards.append((below, link))
        await dag.step()
    return contents


def _slot_size(shard: Item) -> tuple[int, int]:
    """Return the width of a HAMT slot number: in bits, and in the hex digits that prefix a link's name."""
    fields = shard.node.fields
    bits = _SLOT_BITS.get(fields.get(UnixFS.FANOUT))
    if fields.get(UnixFS.KIND) != Kind.SHARD or fields.get(UnixFS.HASH) != MURMUR3 or not bits:
        raise BadDag(shard.cid, "is no shard of a folder, or has an unknown hash or fanout")
    return bits, (bits + 3) // 4


def _used_slots(shard: Item, fanout: int) -> list[int]:
    """Return the slot of each link, from the shard's bit field."""
    used = int.from_bytes(shard.data[-fanout // 8 :])
    slots = [slot for slot, digit in enumerate(reversed(f"{used:b}")) if digit == "1"]
    if len(slots) != len(shard.node.links):
        raise BadDag(
            shard.cid, f"is a shard with {len(shard.node.links)} links in {len(slots)} slots"
        )
    return slots
