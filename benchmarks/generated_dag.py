"""A large DAG whose leaves are computed when they are read, so that it needs no disk."""

import hashlib
from typing import Final

from node.ipfs.car import Block
from node.work.batches import batched
from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.node.cars import list_of

_LINKS: Final = 1000
_NUMBER_BYTES: Final = 8
_RAW_SHA256: Final = raw_sha256_cid(b"")[:-32]


class GeneratedDag:
    """A root above nodes of 1000 leaves. Each leaf consists of zeros and its number."""

    def __init__(self, leaves: int, leaf_bytes: int) -> None:
        self._zeros = bytes(leaf_bytes - _NUMBER_BYTES)
        self._hash_of_zeros = hashlib.sha256(self._zeros)
        self._numbers = {self._cid(number): number for number in range(leaves)}
        self.leaves = self._numbers.keys()
        pages = batched(self.leaves, _LINKS)
        nodes = [list_of(*(Block(cid, b"") for cid in page)) for page in pages]
        self.root = list_of(*nodes)
        self._nodes = dict([*nodes, self.root])
        self.block_count = leaves + len(self._nodes)
        self.cid = cid_text(self.root.cid)

    def _cid(self, number: int) -> bytes:
        digest = self._hash_of_zeros.copy()
        digest.update(number.to_bytes(_NUMBER_BYTES))
        return _RAW_SHA256 + digest.digest()

    def block(self, cid: bytes) -> bytes | None:
        if cid in self._numbers:
            return self._zeros + self._numbers[cid].to_bytes(_NUMBER_BYTES)
        return self._nodes.get(cid)
