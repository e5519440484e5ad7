"""The blocks of a model of Kubo: their files, the cache of their keys, and the damage that they can have."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Mapping

import trio

from node.errors import IPFSError
from pinstate.cid import cid_text
from tests.content_simulation.blocks import as_raw, is_intact

DISK_BYTES = 1_000_000
DAMAGES: Mapping[str, Callable[[bytes], bytes | None]] = {
    "missing": lambda _: None,
    "empty": lambda _: b"",
    "altered": lambda block: _flipped(block, len(block) - 1),
    "garbled": lambda block: b"\xff" + block[1:],
    "misleading": lambda block: _flipped(block, min(20, len(block) - 1)),
}
"""What a fault leaves of a block. An altered node keeps its links, a garbled one cannot be decoded,
and a misleading one links to a block that never existed."""


def _flipped(block: bytes, place: int) -> bytes:
    return block[:place] + bytes(byte ^ 0x40 for byte in block[place:][:1]) + block[place + 1 :]


class MissingBlock(IPFSError):
    def __init__(self, cid: bytes) -> None:
        super().__init__(
            f"block was not found locally (offline): ipld: could not find {cid_text(cid)}"
        )


class Blockstore:
    """Checks no hash, and trusts its cache, as Kubo does."""

    def __init__(self) -> None:
        self.blocks: dict[bytes, bytes] = {}
        """The files. A change here bypasses the cache."""
        self.unreadable: set[bytes] = set()
        """The blocks whose files cannot be opened at the moment. That is no damage."""
        self.max_bytes = DISK_BYTES
        self.stored_at: dict[bytes, float] = defaultdict(lambda: -math.inf)
        """When a command last wrote each block, or skipped the write."""
        self.on_removal: Callable[[str, dict[bytes, bytes]], None] = lambda _command, _blocks: None
        """Called after a command removed blocks."""
        self._cache: set[bytes] = set()
        """The blocks that Kubo believes it has."""
        self._keys: dict[bytes, bytes] = {}
        """The CID with which each block was first stored, by its raw form."""

    @property
    def size_bytes(self) -> int:
        return sum(map(len, self.blocks.values()))

    def has_intact(self, cid: bytes) -> bool:
        return cid in self.blocks and is_intact(cid, self.blocks[cid])

    def add_blocks(self, blocks: Mapping[bytes, bytes]) -> None:
        """Store ``blocks`` at once, also on a full disk."""
        for cid, block in blocks.items():
            self._keys.setdefault(as_raw(cid), cid)
            if cid not in self._cache:
                self.blocks[cid] = block
                self._cache.add(cid)

    def damage(self, cid: bytes, kind: str) -> None:
        if (left := DAMAGES[kind](self.blocks[cid])) is None:
            del self.blocks[cid]
        else:
            self.blocks[cid] = left

    def _key(self, cid: bytes) -> bytes:
        """Kubo stores a block under its hash, so a CID with another codec names it, too."""
        return self._keys.get(as_raw(cid), cid)

    def _store(self, cid: bytes, block: bytes) -> None:
        cid = self._key(cid)
        is_new = cid not in self.blocks and cid not in self._cache
        if is_new and self.size_bytes + len(block) > self.max_bytes:
            raise IPFSError("write blocks: no space left on device")
        self.add_blocks({cid: block})
        self.stored_at[cid] = trio.current_time()

    def _load(self, cid: bytes) -> bytes:
        """Read a block. Only this corrects the cache."""
        key = self._key(cid)
        if key in self.unreadable and key in self.blocks:
            raise IPFSError(self._open_error(key))
        if key not in self.blocks:
            self._cache.discard(key)
            raise MissingBlock(cid)
        self._cache.add(key)
        return self.blocks[key]

    @staticmethod
    def _open_error(cid: bytes) -> str:
        return f"open /ipfs/blocks/{cid[-4:].hex()}.data: too many open files"

    def _remove(self, command: str, cids: list[bytes]) -> None:
        self._cache.difference_update(cids)
        self.on_removal(command, {cid: self.blocks.pop(cid) for cid in cids if cid in self.blocks})
