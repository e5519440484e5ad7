"""Reads and writes DAG-PB blocks, and the UnixFS fields in them.

The formats are those of https://ipld.io/specs/codecs/dag-pb/spec/ and https://specs.ipfs.tech/unixfs/.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from itertools import islice
from typing import Final, NamedTuple

import mmh3

from pinstate.cid import read_varint, varint

DAG_PB: Final = 0x70
"""The multicodec code of DAG-PB, which every CIDv0 implies."""
MURMUR3: Final = 0x22
"""The multicodec code of ``murmur3-x64-64``."""
NAME_HASH_BYTES: Final = 8
_NUMBER: Final = 0
_BYTES: Final = 2
"""The two wire types of protobuf that these formats use."""
_DATA, _LINK = 1, 2
_LINK_FIELDS: Final = 3


class Kind(IntEnum):
    """The types of UnixFS nodes."""

    RAW = 0
    FOLDER = 1
    FILE = 2
    SYMLINK = 4
    SHARD = 5


class UnixFS(IntEnum):
    """The fields of a UnixFS node."""

    KIND = 1
    DATA = 2
    FILE_BYTES = 3
    BLOCK_BYTES = 4
    HASH = 5
    FANOUT = 6


class Link(NamedTuple):
    """A link of a block."""

    name: bytes
    cid: bytes
    size_bytes: int
    """The total size of the linked block and all blocks below it."""


@dataclass(frozen=True, slots=True)
class Node:
    """A block with UnixFS data."""

    links: list[Link]
    fields: Mapping[int, int | bytes]
    """The UnixFS fields, keyed by field number (see ``UnixFS``).

    A repeated field keeps only its last value. ``BLOCK_BYTES`` is in ``block_bytes`` instead.
    """
    block_bytes: Sequence[int] = ()
    """The number of a file's bytes below each link."""

    @property
    def file_bytes(self) -> int:
        """The length of a file or symbolic link; 0 for a folder."""
        match self.fields.get(UnixFS.KIND), self.fields:
            case Kind.FILE | Kind.RAW, {UnixFS.FILE_BYTES: int(size_bytes)}:
                return size_bytes
            case Kind.SYMLINK, {UnixFS.DATA: bytes(target)}:
                return len(target)
        return 0


def decode_node(block: bytes) -> Node:
    """Decode ``block``, or raise ValueError if it is no DAG-PB with UnixFS data."""
    return next(node for node in decode_in_steps(block) if node is not None)


def decode_in_steps(block: bytes) -> Iterator[Node | None]:
    """Yield None after each field, and then the result of :func:`decode_node`.

    A block can have a million fields. The caller can let other tasks run between them, or give up.
    """
    links, data = [], b""
    for part in _parts(block):
        if isinstance(part, Link):
            links.append(part)
            yield None
        else:
            data = part
    fields, block_bytes = {}, []
    for number, value in _fields(data):
        if number != UnixFS.BLOCK_BYTES:
            fields[number] = value
        elif isinstance(value, int):
            block_bytes.append(value)
        else:  # Protobuf may pack repeated numbers into one field.
            position = 0
            while position < len(value):
                size_bytes, position = read_varint(value, position)
                block_bytes.append(size_bytes)
                yield None
        yield None
    yield Node(links, fields, tuple(block_bytes))


def link_cids(block: bytes) -> Iterator[bytes]:
    """Yield the links of any DAG-PB block, or raise ValueError."""
    return (part.cid for part in _parts(block) if isinstance(part, Link))


def linked_bytes(block: bytes) -> int:
    """Return the size that a DAG-PB block states for all blocks below it, or raise ValueError."""
    return sum(part.size_bytes for part in _parts(block) if isinstance(part, Link))


def encode_node(node: Node) -> bytes:
    """Encode ``node``. Its links must be sorted by name."""
    links = (_encode([(1, link.cid), (2, link.name), (3, link.size_bytes)]) for link in node.links)
    fields = [*node.fields.items(), *((UnixFS.BLOCK_BYTES, size) for size in node.block_bytes)]
    return _encode([*((_LINK, link) for link in links), (_DATA, _encode(fields))])


def hash_name(name: bytes) -> bytes:
    """Return the digest of the multihash ``MURMUR3``, which places an entry in a sharded folder."""
    return mmh3.hash64(name, signed=False)[0].to_bytes(NAME_HASH_BYTES)


def _parts(block: bytes) -> Iterator[Link | bytes]:
    """Yield the links and the data of ``block``."""
    has_data = False
    for number, value in _fields(block):
        if number == _LINK and isinstance(value, bytes):
            yield _decode_link(value)
        elif number == _DATA and isinstance(value, bytes) and not has_data:
            has_data = True
            yield value
        else:
            raise ValueError(f"it has the unexpected field {number}")


def _decode_link(data: bytes) -> Link:
    fields = list(islice(_fields(data), _LINK_FIELDS + 1))
    match {2: b"", 3: 0, **dict(fields)}:
        case {1: bytes(cid), 2: bytes(name), 3: int(size_bytes)} if len(fields) <= _LINK_FIELDS:
            return Link(name, cid, size_bytes)
    raise ValueError("it has a malformed link")


def _fields(data: bytes) -> Iterator[tuple[int, int | bytes]]:
    position = 0
    while position < len(data):
        key, position = read_varint(data, position)
        value, position = read_varint(data, position)
        number, wire_type = divmod(key, 8)
        if wire_type == _NUMBER:
            yield number, value
        elif wire_type == _BYTES and position + value <= len(data):
            yield number, data[position : position + value]
            position += value
        else:
            raise ValueError(f"its field {number} is malformed")


def _encode(fields: Iterable[tuple[int, int | bytes]]) -> bytes:
    return b"".join(
        varint(8 * number + _NUMBER) + varint(value)
        if isinstance(value, int)
        else varint(8 * number + _BYTES) + varint(len(value)) + value
        for number, value in fields
    )
