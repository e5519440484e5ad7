"""The hash function with which sharded folders place their entries: MurmurHash3 for x64."""

from __future__ import annotations

import struct
from typing import Final

_MASK: Final = 2**64 - 1
_C1: Final = 0x87C37B91114253D5
_C2: Final = 0x4CF5AD432745937F
_ROUND_BYTES: Final = 16


def murmur3_64(data: bytes) -> bytes:
    """Return the first 64 of the 128 bits, with the seed 0 (the multihash ``murmur3-x64-64``)."""
    low = high = 0
    # The last round is padded with zeros, and is not stirred.
    padded = data + bytes(-len(data) % _ROUND_BYTES)
    for number, (first, second) in enumerate(struct.iter_unpack("<QQ", padded)):
        is_whole = number < len(data) // _ROUND_BYTES
        low ^= _rotated(first * _C1, 31) * _C2 & _MASK
        if is_whole:
            low = ((_rotated(low, 27) + high) * 5 + 0x52DCE729) & _MASK
        high ^= _rotated(second * _C2, 33) * _C1 & _MASK
        if is_whole:
            high = ((_rotated(high, 31) + low) * 5 + 0x38495AB5) & _MASK
    low, high = low ^ len(data), high ^ len(data)
    return ((_mixed(low + high) + _mixed(low + 2 * high)) & _MASK).to_bytes(8)


def _rotated(value: int, bits: int) -> int:
    value &= _MASK
    return (value << bits | value >> (64 - bits)) & _MASK


def _mixed(value: int) -> int:
    value &= _MASK
    for factor in (0xFF51AFD7ED558CCD, 0xC4CEB9FE1A85EC53):
        value = (value ^ value >> 33) * factor & _MASK
    return value ^ value >> 33
