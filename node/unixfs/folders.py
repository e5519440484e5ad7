"""Finds and lists the entries of UnixFS folders, also of sharded ones (hash tries, HAMT).

Invariants:

1. A name is compared only with the names in a folder's blocks. ``..`` and ``/`` have no meaning, and no
   symbolic link is followed. So a path leads only to blocks below its root.
2. Each entry of a trie must lie where the hash of its name leads, and no shard below the root is empty.
   So no name is listed twice, and a trie that uses one shard in two places is refused at its second use.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from typing import Final, NamedTuple

from node.ipfs.dag_pb import MURMUR3, NAME_HASH_BYTES, Kind, Link, UnixFS, hash_name
from node.unixfs.dag import Dag, Item
from node.unixfs.errors import BadDag, NoSuchPath, shown

_HASH_BITS: Final = 8 * NAME_HASH_BYTES
_SLOT_BITS: Final[dict[object, int]] = {2**bits: bits for bits in range(3, 11)}
"""The bits of a hash that one shard uses, for each fanout that Kubo accepts."""


class _Place(NamedTuple):
    """A position in a trie: the first ``bits`` of the hashes below it are ``prefix``."""

    bits: int = 0
    prefix: int = 0

    def holds(self, name: bytes) -> bool:
        return int.from_bytes(hash_name(name)) >> (_HASH_BITS - self.bits) == self.prefix


class _Contents(NamedTuple):
    """The links of one block of a folder."""

    entries: list[Link]
    shards: list[tuple[_Place, Link]]


async def resolve(dag: Dag, root: bytes, names: Sequence[bytes]) -> Item:
    """Return the item that ``names`` lead to from ``root``. Raises ``NoSuchPath`` and ``BadDag``."""
    item = await dag.item(root)
    for index, name in enumerate(names):
        item.check_is_unixfs()
        parent = shown(names[index - 1]) if index else "the root"
        if item.kind != "folder":
            raise NoSuchPath(f"there is no {shown(name)}, because {parent} is a {item.kind}")
        cid = await _look_up(dag, item, name)
        if cid is None:
            raise NoSuchPath(f"{parent} has no entry {shown(name)}")
        item = await dag.item(cid)
    return item


async def _look_up(dag: Dag, folder: Item, name: bytes) -> bytes | None:
    place = _Place()
    while True:
        entries, shards = await _contents(dag, folder, place)
        if found := [entry.cid for entry in entries if entry.name == name]:
            if len(found) > 1:
                raise BadDag(folder.cid, f"has several entries with the name {shown(name)}")
            return found[0]
        below = next((shard for shard in shards if shard[0].holds(name)), None)
        if below is None:
            return None
        place, folder = below[0], await dag.item(below[1].cid)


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
    fields = block.node.fields
    if fields.get(UnixFS.KIND) == Kind.FOLDER and not place.bits:
        return _Contents(block.node.links, [])
    bits = _SLOT_BITS.get(fields.get(UnixFS.FANOUT))
    if fields.get(UnixFS.KIND) != Kind.SHARD or fields.get(UnixFS.HASH) != MURMUR3 or not bits:
        raise BadDag(block.cid, "is no shard of a folder, or has an unknown hash or fanout")
    if place.bits + bits > _HASH_BITS:
        raise BadDag(block.cid, "lies too deep in a sharded folder")
    slots = _used_slots(block, 2**bits)
    if place.bits and not slots:
        raise BadDag(block.cid, "is an empty shard of a folder")
    contents, digits = _Contents([], []), (bits + 3) // 4
    for slot, link in zip(slots, block.node.links, strict=True):
        below, name = _Place(place.bits + bits, place.prefix << bits | slot), link.name[digits:]
        if link.name[:digits].upper() != b"%0*X" % (digits, slot) or (
            name and not below.holds(name)
        ):
            raise BadDag(block.cid, f"is a shard that has {shown(link.name)} in the wrong place")
        if name:
            contents.entries.append(Link(name, link.cid, link.size_bytes))
        else:
            contents.shards.append((below, link))
        await dag.step()
    return contents


def _used_slots(shard: Item, fanout: int) -> list[int]:
    """Return the slot of each link, from the shard's bit field."""
    used = int.from_bytes(shard.data[-fanout // 8 :])
    slots = [slot for slot, digit in enumerate(reversed(f"{used:b}")) if digit == "1"]
    if len(slots) != len(shard.node.links):
        raise BadDag(
            shard.cid, f"is a shard with {len(shard.node.links)} links in {len(slots)} slots"
        )
    return slots
