"""Makes valid DAGs that no upload produces: deep, incomplete, or with other hashes and codecs."""

import json
import random
from dataclasses import dataclass, field
from typing import Final

from pinstate.cid import cid_text, varint
from tests.system.content_chaos.disks import HASHES, SHA1, SHA256, Links, hash_block, key_of

_CBOR, _RAW, _DAG_CBOR, _GIT, _DAG_JSON, _JSON = 0x51, 0x55, 0x71, 0x78, 0x129, 0x200
_LOG_ENTRIES: Final = 1100
"""More than Python's limit of recursion."""
_LOG_NESTING: Final = 7
"""Each link is inside so many lists. ``dag/export`` pays for a list as for a block, but a fetch does not."""
_INLINE: Final = b"\x01\x55\x00\x06inline"
"""An identity CID. No disk has its block."""


@dataclass(slots=True)
class Dag:
    blocks: dict[bytes, bytes] = field(default_factory=dict)
    links: Links = field(default_factory=dict)
    root: bytes = b""
    """The block that was added last."""

    @property
    def size_bytes(self) -> int:
        return sum(map(len, self.blocks.values()))

    def add(self, codec: int, data: bytes, *children: bytes, code: int = SHA256) -> bytes:
        """Add a block whose ``data`` links to ``children``, and return its CID."""
        self.root = b"\x01" + varint(codec) + hash_block(data, code)
        self.blocks[self.root] = data
        self.links[self.root] = tuple(child for child in children if child != _INLINE)
        return self.root

    def add_list(self, *children: bytes, code: int = SHA256) -> bytes:
        count = len(children)
        head = bytes([0x80 + count] if count < 24 else [0x98, count])
        return self.add(_DAG_CBOR, head + b"".join(map(_link, children)), *children, code=code)

    def car(self) -> bytes:
        header = b"\xa2\x65roots\x81" + _link(self.root) + b"\x67version\x01"
        sections = [header, *(cid + data for cid, data in self.blocks.items())]
        return b"".join(varint(len(section)) + section for section in sections)


def _link(cid: bytes) -> bytes:
    size = len(cid) + 1
    return b"\xd8\x2a" + bytes([0x40 + size] if size < 24 else [0x58, size]) + b"\x00" + cid


def flat(dice: random.Random, leaves: int, leaf_bytes: int) -> Dag:
    dag = Dag()
    dag.add_list(*(dag.add(_RAW, dice.randbytes(leaf_bytes)) for _ in range(leaves)))
    return dag


def neighbours(dice: random.Random) -> Dag:
    """Return a DAG of three leaves whose keys are so close that no other key lies between them.

    Pebble also reads a corrupt block when it looks up an adjacent key. So the outer leaves
    keep rot in the middle one from affecting other pins. The leaves differ only in their last 32 bytes.
    """
    start, dag = dice.randbytes(8000), Dag()  # Pebble has a checksum for about each 4096 bytes.
    ends = (dice.randbytes(32) for _ in range(100_000))
    # Keys that are parsed in base 36 keep pebble's order, and can be subtracted.
    by_key = {int(key_of(hash_block(start + end, SHA256)), 36): end for end in ends}
    keys = sorted(by_key)
    closest = min(zip(keys, keys[1:], keys[2:], strict=False), key=lambda k: k[2] - k[0])
    dag.add_list(*(dag.add(_RAW, start + by_key[key]) for key in closest))
    return dag


def incomplete(dice: random.Random, leaves: int, leaf_bytes: int) -> Dag:
    """Return a DAG without its last leaf."""
    dag = flat(dice, leaves, leaf_bytes)
    del dag.blocks[dag.links[dag.root][-1]]
    return dag


def absent(dice: random.Random) -> Dag:
    """Return a DAG without any block."""
    prefix = dice.choice((b"", b"\x01\x55", b"\x01\x71"))
    return Dag(root=prefix + hash_block(dice.randbytes(16), SHA256))


def _deep(dice: random.Random) -> Dag:
    dag = Dag()
    dag.add(_RAW, dice.randbytes(16))
    for _ in range(_LOG_ENTRIES):
        dag.add(_DAG_CBOR, b"\x81" * _LOG_NESTING + _link(dag.root), dag.root)
    return dag


def _hashes(dice: random.Random) -> Dag:
    dag = Dag()
    nodes = [dag.add_list(dag.add(_RAW, dice.randbytes(500), code=c), code=c) for c in HASHES]
    dag.add_list(*nodes, _INLINE)
    return dag


def _codecs(dice: random.Random) -> Dag:
    dag = Dag()
    blob = dag.add(_GIT, b"blob 100\x00" + dice.randbytes(100), code=SHA1)
    entry = b"100644 file\x00" + blob[-20:]
    children = [
        dag.add(_GIT, b"tree %d\x00" % len(entry) + entry, blob, code=SHA1),
        dag.add(_JSON, json.dumps([dice.getrandbits(40)]).encode()),
        dag.add_list(dag.add(_CBOR, b"\x50" + dice.randbytes(16))),
    ]
    text = json.dumps([{"/": cid_text(child)} for child in children], separators=(",", ":"))
    dag.add(_DAG_JSON, text.encode(), *children)
    return dag


UNUSUAL: Final = {"deep": _deep, "hashes": _hashes, "codecs": _codecs}
"""Makers of complete DAGs, by name."""
