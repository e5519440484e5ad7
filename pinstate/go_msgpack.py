"""Msgpack in the dialect of ugorji's Go codec with its default settings.

The encoder writes strings and bytes alike as "raw" (fixstr, ``da``, ``db``; never str8 or bin).
It writes a signed integer above 127 in a signed form. A time is the payload of msgpack's
timestamp without the extension header. The decoder accepts every form that Go's decoder accepts.

Source: ugorji/go/codec v1.2.12 with a zero ``MsgpackHandle``, which also made the test vectors.
"""

import struct
from collections.abc import Collection, Sequence
from typing import Final

import msgpack

from pinstate.pin import NANOSECONDS_PER_S, ZERO_TIME_UNIX_S

NIL: Final = b"\xc0"
_TIMESTAMP_64_SECONDS_BITS: Final = 34
_FIXINTS: Final = {number: number.to_bytes(signed=True) for number in range(-32, 128)}


def pack_bytes(data: bytes) -> bytes:
    """Encode bytes."""
    length = len(data)
    if length <= 31:  # noqa: PLR2004 - fixstr
        return bytes((0xA0 | length,)) + data
    if length <= 0xFFFF:  # noqa: PLR2004 - raw 16
        return struct.pack(">BH", 0xDA, length) + data
    return struct.pack(">BI", 0xDB, length) + data


def pack_text(value: str) -> bytes:
    """Encode text. Surrogates become the bytes that they stand for (PEP 383)."""
    return pack_bytes(value.encode("utf-8", "surrogateescape"))


def pack_int(value: int) -> bytes:
    """Encode a Go ``int``. :mod:`msgpack` would use unsigned forms above 127."""
    if value <= 127:  # noqa: PLR2004 - fixint
        return _FIXINTS.get(value) or pack_uint(value)
    if value < 1 << 15:
        return struct.pack(">Bh", 0xD1, value)
    if value < 1 << 31:
        return struct.pack(">Bi", 0xD2, value)
    return struct.pack(">Bq", 0xD3, value)


def pack_uint(value: int) -> bytes:
    """Encode a Go ``uint64``."""
    return _FIXINTS.get(value) or bytes(msgpack.packb(value))


def pack_time(nanoseconds: int) -> bytes:
    """Encode a time, given in nanoseconds since 1970 UTC, in 4, 8 or 12 bytes."""
    return pack_bytes(msgpack.Timestamp(*divmod(nanoseconds, NANOSECONDS_PER_S)).to_bytes())


def pack_array(items: Sequence[bytes]) -> bytes:
    """Encode an array of items that are already encoded."""
    return _header(len(items), 0x90, 0xDC) + b"".join(items)


def pack_map_header(length: int) -> bytes:
    """Encode the header of a map with ``length`` pairs."""
    return _header(length, 0x80, 0xDE)


def _header(length: int, fix_type: int, long_type: int) -> bytes:
    if length < 1 << 4:
        return bytes((fix_type | length,))
    if length < 1 << 16:
        return struct.pack(">BH", long_type, length)
    return struct.pack(">BI", long_type + 1, length)


def unpack_first(data: bytes) -> object:
    """Return the first object in ``data``. As in Go, trailing bytes are ignored.

    A map becomes a list of pairs, in order and with repeated keys. An array becomes a tuple, a
    string or binary becomes bytes, a timestamp becomes :class:`msgpack.Timestamp`, and any other
    extension becomes :class:`Extension`.

    Raises:
        ValueError: ``data`` is not msgpack, cut short, or nested more than 1024 levels deep.

    """
    try:
        return msgpack.unpackb(
            data,
            raw=True,
            use_list=False,
            object_pairs_hook=list,
            strict_map_key=False,
            ext_hook=Extension,
        )
    except msgpack.ExtraData as error:
        return error.unpacked


class Extension:
    """A msgpack extension other than a timestamp. No field accepts one, but Go can skip it."""

    __slots__ = ()

    def __init__(self, _code: int, _data: bytes) -> None:
        pass


def read_struct(
    value: object, fields: Collection[bytes], *, skip_unknown: bool = False
) -> list[tuple[bytes, object]]:
    """Return the names and values of a Go struct that was encoded as a map, an array or nil.

    A name may occur twice; the later value counts. A pair whose key is empty or nil is skipped.

    Args:
        value: an object from :func:`unpack_first`.
        fields: the names of the struct's fields, in their order.
        skip_unknown: skip unknown fields, as Go does without ``ErrorIfNoField``.

    Raises:
        ValueError: another type, a key that is not a string, or an unknown field.

    """
    if type(value) is list:
        for key, _ in value:
            if type(key) is not bytes or key not in fields:
                break
        else:
            return value
        named = [(read_bytes(key), item) for key, item in value]
        pairs = [(name, item) for name, item in named if name]
    elif value is None:
        return []
    elif type(value) is tuple:
        if len(value) > len(fields) and not skip_unknown:
            raise ValueError(f"an array of {len(value)} items for a struct of {len(fields)} fields")
        return list(zip(fields, value, strict=False))
    else:
        raise ValueError(f"expected a map or an array, got {_kind(value)}")
    for key, _ in pairs:
        if key not in fields and not skip_unknown:
            raise ValueError(f"unknown field {key[:32]!r}")
    return pairs


def read_bytes(value: object) -> bytes:
    """Return bytes from a string, binary, an array of small integers, or nil (empty)."""
    if type(value) is bytes:
        return value
    if value is None:
        return b""
    if type(value) is tuple:
        return bytes(read_uint(item) for item in value)
    raise ValueError(f"expected a string, got {_kind(value)}")


def read_list(value: object) -> tuple[object, ...] | None:
    """Return the items of an array, the keys and values of a map in turn, or None for nil."""
    if value is None or type(value) is tuple:
        return value
    if type(value) is list:
        return tuple(item for pair in value for item in pair)
    raise ValueError(f"expected an array, got {_kind(value)}")


def read_text(value: object) -> str:
    """Return text. Bytes that are not UTF-8 become surrogates, because Go would keep them."""
    return read_bytes(value).decode("utf-8", "surrogateescape")


def read_int(value: object) -> int:
    """Return a Go ``int`` from an integer, a float without a fraction, or nil (0)."""
    number = value if type(value) is int else _integer(value)
    if not -(1 << 63) <= number < 1 << 63:
        raise ValueError(f"{number} does not fit 64 bits")
    return number


def read_uint(value: object) -> int:
    """Return a Go ``uint64`` from an integer, a float without a fraction, or nil (0)."""
    number = value if type(value) is int else _integer(value)
    if not 0 <= number < 1 << 64:
        raise ValueError(f"{number} does not fit an unsigned integer of 64 bits")
    return number


def read_time(value: object) -> int | None:
    """Return a timestamp as nanoseconds since 1970 UTC, or None for Go's zero time."""
    if value is None:
        return None
    if type(value) is bytes and len(value) == 8:  # noqa: PLR2004 - timestamp 64
        nanos, seconds = divmod(int.from_bytes(value), 1 << _TIMESTAMP_64_SECONDS_BITS)
    elif type(value) is bytes and len(value) == 4:  # noqa: PLR2004 - timestamp 32
        nanos, seconds = 0, int.from_bytes(value)
    elif type(value) is bytes and len(value) == 12:  # noqa: PLR2004 - timestamp 96
        nanos, seconds = struct.unpack(">Iq", value)
    elif isinstance(value, msgpack.Timestamp):
        nanos, seconds = int(value.nanoseconds), int(value.seconds)
    else:
        raise ValueError(f"expected a timestamp, got {_kind(value)}")
    if seconds == ZERO_TIME_UNIX_S and nanos == 0:
        return None
    return seconds * NANOSECONDS_PER_S + nanos


def _integer(value: object) -> int:
    """Convert a value whose exact type is not ``int``. A bool is refused, although it is an int in Python."""
    if value is None:
        return 0
    if type(value) is float and value.is_integer():
        return int(value)
    raise ValueError(f"expected an integer, got {_kind(value)}")


def _kind(value: object) -> str:
    if isinstance(value, bytes):
        return f"a string of {len(value)} bytes"
    names = {list: "a map", tuple: "an array", bool: "a boolean", type(None): "nil"}
    return names.get(type(value), type(value).__name__)
