"""Keeps what earlier reads have learned: the entries of folders, and the links of served blocks.

Both follow from the hashes of blocks, so they never become wrong. Neither tells that a root is still pinned.
"""

from collections.abc import Iterator, Mapping
from collections.abc import Set as AbstractSet
from hashlib import blake2b
from typing import Final, NamedTuple

MAX_BYTES: Final = 16_000_000
MAX_VALUES: Final = 10_000
FINGERPRINT_BYTES: Final = 100
"""The memory of a fingerprint in a set."""


class Recent[V]:
    """Keeps the values that were used last, within ``MAX_BYTES`` and ``MAX_VALUES``."""

    def __init__(self) -> None:
        self._values: dict[bytes, tuple[V, int]] = {}
        self._size_bytes = 0

    def __iter__(self) -> Iterator[tuple[bytes, V]]:
        """Yield the keys and values, the latest first."""
        return ((key, value) for key, (value, _) in reversed(self._values.items()))

    def use(self, key: bytes) -> V | None:
        """Return the value of ``key`` if it is kept, and make it the latest."""
        if found := self._values.pop(key, None):
            self._values[key] = found
        return found[0] if found else None

    def keep(self, key: bytes, value: V, size_bytes: int) -> None:
        """Add a value, unless it is too large. A key always has the same value."""
        if key not in self._values and size_bytes <= MAX_BYTES:
            self._values[key] = value, size_bytes
            self._size_bytes += size_bytes
            while self._size_bytes > MAX_BYTES or len(self._values) > MAX_VALUES:
                self._size_bytes -= self._values.pop(next(iter(self._values)))[1]


class FolderIndex(NamedTuple):
    """One checked block of a folder, in which a name is found without a search."""

    data: bytes
    entries: Mapping[bytes, bytes | None]
    """The CID of each name. It is None for a name that occurs twice."""
    shards: Mapping[int, bytes]
    """The CID of each shard below the block, by the first ``bits`` of the hashes in that shard."""
    bits: int


class ServedLinks(NamedTuple):
    """The links of a block that a client has got, raw or in a CAR."""

    pinned: bytes
    """The root in the pinset below which the block was read."""
    fingerprints: AbstractSet[bytes]


def fingerprint(cid: bytes) -> bytes:
    """Return a short key under which ``cid`` can be remembered. An inline CID can be very long."""
    return blake2b(cid, digest_size=15).digest()
