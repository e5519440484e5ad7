"""Writes the blocks of a folder as IPFS Cluster's importer does, so that the folder gets the same CID.

A folder is *sharded* if and only if the names and CIDs of its entries exceed ``SHARDING_BYTES``. It is then
a hash trie (HAMT) of blocks.
"""

from collections import defaultdict
from collections.abc import Generator, Iterable, Iterator, Sequence
from typing import Final, TypeAlias

from node import multihash
from node.ipld.dag_pb import (
    MURMUR3,
    NAME_HASH_BYTES,
    Kind,
    Link,
    Node,
    UnixFS,
    encode_node,
    hash_name,
)

SHARDING_BYTES: Final = 256 * 1024
FANOUT: Final = 256
"""The number of slots in a shard. Each level of the trie uses one byte of a name's hash."""
_V1_PREFIX: Final = b"\x01\x70"
"""The start of a DAG-PB CID of version 1. A CID of version 0 is a bare multihash."""

Written: TypeAlias = tuple[Link, bytes]
"""A link without a name, and the data of its block."""


def estimate_bytes(entries: Iterable[Link]) -> int:
    """Return the size that decides whether a folder is sharded."""
    return sum(len(entry.name) + len(entry.cid) for entry in entries)


def folder_blocks(entries: Sequence[Link], like: bytes) -> Iterator[Written]:
    """Yield the blocks of a folder, its root last. Their CIDs have the form of the folder ``like``.

    Raises:
        ValueError: two names have the same hash, or the hash function of ``like`` is unknown.

    """
    if estimate_bytes(entries) > SHARDING_BYTES:
        yield from _shard([(hash_name(entry.name), entry) for entry in entries], like, 0)
    else:
        yield block_of(Node(sorted(entries), {UnixFS.KIND: Kind.FOLDER}), like)


def block_of(node: Node, like: bytes) -> Written:
    """Encode ``node``. Its CID has the version and the hash function of the folder ``like``."""
    data, model = encode_node(node), like.removeprefix(_V1_PREFIX)
    cid = like.removesuffix(model) + multihash.like(model, data)
    return Link(b"", cid, len(data) + sum(link.size_bytes for link in node.links)), data


def _shard(
    entries: Sequence[tuple[bytes, Link]], like: bytes, level: int
) -> Generator[Written, None, Link]:
    """Yield the shards for ``entries``, each of which comes with the hash of its name. Return the top one."""
    if level == NAME_HASH_BYTES:
        raise ValueError(f"the name {entries[0][1].name[:200]!r} has the hash of another one")
    slots: dict[int, list[tuple[bytes, Link]]] = defaultdict(list)
    for digest, entry in entries:
        slots[digest[level]].append((digest, entry))
    links = []
    for slot, shared in sorted(slots.items()):
        link = shared[0][1] if len(shared) == 1 else (yield from _shard(shared, like, level + 1))
        links.append(link._replace(name=b"%02X%b" % (slot, link.name)))
    fields: dict[int, int | bytes] = {
        UnixFS.KIND: Kind.SHARD,
        UnixFS.DATA: sum(1 << slot for slot in slots).to_bytes(FANOUT // 8).lstrip(b"\0"),
        UnixFS.HASH: MURMUR3,
        UnixFS.FANOUT: FANOUT,
    }
    top = block_of(Node(links, fields), like)
    yield top
    return top[0]
