"""A large DAG whose leaves are computed when they are read, so that it needs no disk."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from typing import Final

from node.ipfs.car import Block, encode_section
from pinstate.cid import cid_text, raw_sha256_cid
from tests.node.cars import list_of

_LINKS: Final = 1000
_NUMBER_BYTES: Final = 8
_PIECE_BYTES: Final = 1 << 16
_RAW_SHA256: Final = raw_sha256_cid(b"")[:-32]


class GeneratedDag:
    """A root above nodes of 1000 leaves. Each leaf consists of zeros and its number."""

    def __init__(self, leaves: int, leaf_bytes: int) -> None:
        self._zeros = bytes(leaf_bytes - _NUMBER_BYTES)
        self._hash_of_zeros = hashlib.sha256(self._zeros)
        self._ranges = [range(n, min(n + _LINKS, leaves)) for n in range(0, leaves, _LINKS)]
        self._nodes = [list_of(*(Block(self._cid(n), b"") for n in r)) for r in self._ranges]
        self.root = list_of(*self._nodes)
        self.cid = cid_text(self.root.cid)

    def _cid(self, number: int) -> bytes:
        digest = self._hash_of_zeros.copy()
        digest.update(number.to_bytes(_NUMBER_BYTES))
        return _RAW_SHA256 + digest.digest()

    def sections_below_root(self) -> Iterator[bytes]:
        """Yield the rest of a CAR that begins with the root, in pieces."""
        for node, numbers in zip(self._nodes, self._ranges, strict=True):
            piece = bytearray(encode_section(node))
            for n in numbers:
                piece += encode_section(
                    Block(self._cid(n), self._zeros + n.to_bytes(_NUMBER_BYTES))
                )
                if len(piece) >= _PIECE_BYTES:
                    yield bytes(piece)
                    piece.clear()
            yield bytes(piece)
