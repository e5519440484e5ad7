"""Encode msgpack values exactly as go-msgpack v2 does for hashicorp/raft (``WriteExt=false``).

This is the old msgpack format without ``str8`` and ``bin``. Byte strings and text have the same
type, "raw". Unsigned fields have unsigned forms, signed fields above 127 have signed forms, and nil
differs from an empty value.
"""

# ruff: noqa: PLR2004 - the numbers are msgpack's type bytes and sizes

from struct import Struct
from typing import Final

NIL: Final = b"\xc0"

_FALSE: Final = b"\xc2"
_TRUE: Final = b"\xc3"
_ONE_BYTE: Final = tuple(bytes((value,)) for value in range(256))
_TAG_AND_U8: Final = Struct(">BB").pack
_TAG_AND_U16: Final = Struct(">BH").pack
_TAG_AND_U32: Final = Struct(">BI").pack
_TAG_AND_U64: Final = Struct(">BQ").pack
_TAG_AND_I8: Final = Struct(">Bb").pack
_TAG_AND_I16: Final = Struct(">Bh").pack
_TAG_AND_I32: Final = Struct(">Bi").pack
_TAG_AND_I64: Final = Struct(">Bq").pack


def pack_raw(value: bytes | None) -> bytes:
    """Encode a Go ``[]byte``; None is nil."""
    if value is None:
        return NIL
    size = len(value)
    if size < 32:
        return _ONE_BYTE[0xA0 | size] + value
    if size < 0x1_0000:
        return _TAG_AND_U16(0xDA, size) + value
    return _TAG_AND_U32(0xDB, size) + value


def pack_text(value: str) -> bytes:
    """Encode a Go ``string``."""
    return pack_raw(value.encode())


def pack_uint(value: int) -> bytes:
    """Encode an unsigned field (0 to 2**64 - 1) in its shortest unsigned form.

    Raises:
        struct.error: ``value`` is out of range.

    """
    if 0 <= value < 0x80:
        return _ONE_BYTE[value]
    if value < 0x100:
        return _TAG_AND_U8(0xCC, value)
    if value < 0x1_0000:
        return _TAG_AND_U16(0xCD, value)
    if value < 0x1_0000_0000:
        return _TAG_AND_U32(0xCE, value)
    return _TAG_AND_U64(0xCF, value)


def pack_int(value: int) -> bytes:
    """Encode a signed field (int64) in its shortest signed form.

    Raises:
        struct.error: ``value`` is out of range.

    """
    if -32 <= value < 0x80:
        return _ONE_BYTE[value & 0xFF]
    if -0x80 <= value < 0x80:
        return _TAG_AND_I8(0xD0, value)
    if -0x8000 <= value < 0x8000:
        return _TAG_AND_I16(0xD1, value)
    if -0x8000_0000 <= value < 0x8000_0000:
        return _TAG_AND_I32(0xD2, value)
    return _TAG_AND_I64(0xD3, value)


def pack_bool(value: bool) -> bytes:  # noqa: FBT001 - the value to write is the only argument
    """Encode a Go ``bool``."""
    return _TRUE if value else _FALSE


def pack_array_header(length: int) -> bytes:
    """Encode the header of a slice with ``length`` elements."""
    if length < 16:
        return _ONE_BYTE[0x90 | length]
    if length < 0x1_0000:
        return _TAG_AND_U16(0xDC, length)
    return _TAG_AND_U32(0xDD, length)


def pack_map_header(length: int) -> bytes:
    """Encode the header of a struct with ``length`` fields (fewer than 65536)."""
    if length < 16:
        return _ONE_BYTE[0x80 | length]
    return _TAG_AND_U16(0xDE, length)
