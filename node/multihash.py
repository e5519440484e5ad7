"""Checks and computes the hash of a block, with each function that Kubo accepts."""

import hashlib
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final, TypeAlias

from blake3 import blake3
from Crypto.Hash import keccak

from pinstate.cid import read_varint, varint

_Hash: TypeAlias = Callable[[bytes, int], bytes]
"""Takes the data and the wanted length. The digest may be longer than that."""

_IDENTITY: Final = 0x00
_MIN_DIGEST_BYTES: Final = 20
"""Kubo's minimum. A much shorter digest would match altered data."""


def _named(name: str) -> _Hash:
    return lambda data, _size_bytes: hashlib.new(name, data).digest()


def _keccak(bits: int, data: bytes, _size_bytes: int) -> bytes:
    return keccak.new(data=data, digest_bits=bits).digest()


def _blake2b(full_bytes: int, data: bytes, _size_bytes: int) -> bytes:
    return hashlib.blake2b(data, digest_size=full_bytes).digest()


def _blake2s(full_bytes: int, data: bytes, _size_bytes: int) -> bytes:
    return hashlib.blake2s(data, digest_size=full_bytes).digest()


_HASHES: Final[Mapping[int, _Hash]] = {
    0x11: _named("sha1"),
    0x12: _named("sha256"),
    0x13: _named("sha512"),
    **{0x14 + n: _named(f"sha3_{bits}") for n, bits in enumerate((512, 384, 256, 224))},
    0x19: lambda data, size_bytes: hashlib.shake_256(data).digest(size_bytes),
    **{0x1A + n: partial(_keccak, bits) for n, bits in enumerate((224, 256, 384, 512))},
    0x1E: lambda data, size_bytes: blake3(data).digest(size_bytes),
    0x56: lambda data, _size_bytes: hashlib.sha256(hashlib.sha256(data).digest()).digest(),
    **{0xB200 + size: partial(_blake2b, size) for size in range(_MIN_DIGEST_BYTES, 65)},
    **{0xB240 + size: partial(_blake2s, size) for size in range(_MIN_DIGEST_BYTES, 33)},
}
"""The hash functions, by their multihash codes."""


def inline_data(multihash: bytes) -> bytes | None:
    """Return the block that an identity multihash contains; None for any other."""
    code, digest = _code_and_digest(multihash)
    return digest if code == _IDENTITY else None


def can_check(multihash: bytes) -> bool:
    """Tell whether the hash function of ``multihash`` is known, and its digest is long enough."""
    code, digest = _code_and_digest(multihash)
    return code == _IDENTITY or (code in _HASHES and len(digest) >= _MIN_DIGEST_BYTES)


def matches(multihash: bytes, data: bytes) -> bool:
    """Tell whether ``data`` has ``multihash``. False if :func:`can_check` is."""
    code, digest = _code_and_digest(multihash)
    if code == _IDENTITY:
        return data == digest
    return can_check(multihash) and _HASHES[code](data, len(digest)).startswith(digest)


def like(model: bytes, data: bytes) -> bytes:
    """Return the multihash of ``data`` with the function and the length of ``model``, or raise ValueError."""
    code, digest = _code_and_digest(model)
    if not can_check(model):
        raise ValueError(f"the hash function {code:#x} is unknown, or its digest is too short")
    digest = data if code == _IDENTITY else _HASHES[code](data, len(digest))[: len(digest)]
    return varint(code) + varint(len(digest)) + digest


def _code_and_digest(multihash: bytes) -> tuple[int, bytes]:
    code, start = read_varint(multihash, 0)
    return code, multihash[read_varint(multihash, start)[1] :]
