"""Store bytes as white space after a JSON value, where the decoders of earlier releases skip them."""

from __future__ import annotations

import zlib
from itertools import product
from typing import Final

from raft_over_libp2p.limits import MAX_SNAPSHOT_IN_MEMORY_BYTES

_DIGITS: Final = b" \t\n\r"
_BYTES: Final = tuple(map(bytes, product(_DIGITS, repeat=4)))


def to_whitespace(data: bytes) -> bytes:
    """Compress ``data``, and write it in base 4 with JSON's four white space characters."""
    return b"".join([_BYTES[byte] for byte in zlib.compress(data)])


def from_whitespace(space: bytes) -> bytes:
    """Return the data in ``space``. Raise ValueError if it is damaged or too large."""
    reader = zlib.decompressobj()
    try:
        number = int(space.translate(bytes.maketrans(_DIGITS, b"0123")), 4)
        data = reader.decompress(number.to_bytes(len(space) // 4), MAX_SNAPSHOT_IN_MEMORY_BYTES)
    except (ValueError, OverflowError, zlib.error) as error:
        raise ValueError("the end of the snapshot is damaged") from error
    if not reader.eof:
        raise ValueError("the end of the snapshot is damaged, or too large")
    return data
