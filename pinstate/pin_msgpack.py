"""Pins in msgpack: the form in log entries and in the calls between Cluster's components.

:func:`encode_pin` omits empty fields, as Go does. Log entries need :func:`encode_every_field`:
Go peers decode each entry over the previous one, so an omitted field would keep its old value.
"""

from collections.abc import Callable, Mapping, Sequence
from operator import attrgetter
from typing import Any, Final

from pinstate import go_msgpack
from pinstate.cid import check_cid_bytes, check_multihash
from pinstate.errors import MalformedPin
from pinstate.multiaddr_check import check_multiaddr
from pinstate.pin import Pin


def encode_pin(pin: Pin) -> bytes:
    """Return the pin without its empty fields, byte for byte as Go encodes it.

    Metadata is in the order of its keys. Go's order is random.
    """
    fields = []
    for (key, pack), value in zip(_PACKERS, _values(pin), strict=True):
        if value or (key in _KEYS_NULLABLE and value is not None):
            fields.append(key + pack(value))
        elif key == _CID_KEY:
            fields.append(key + go_msgpack.NIL)
    return go_msgpack.pack_map_header(len(fields)) + b"".join(fields)


def encode_every_field(pin: Pin) -> bytes:
    """Return the pin with all fields, so that Go can decode it over another pin.

    A nil with the same key precedes each list, map and reference. Without it, Go would add the
    items of a map to those of the previous pin, and reuse the memory of its lists.
    """
    nil, pack_int, pack_bytes = go_msgpack.NIL, go_msgpack.pack_int, go_msgpack.pack_bytes
    repeated = (
        b"" if pin.user_allocations is None else b"\xa2ua" + pack_strings(pin.user_allocations),
        b"" if pin.metadata is None else b"\xa1m" + pack_metadata(pin.metadata),
        b"" if pin.origins is None else b"\xa1g" + pack_strings(pin.origins),
        b"" if pin.allocations is None else b"\xa1a" + pack_strings(pin.allocations),
        b"\xa1r" + pack_bytes(pin.reference) if pin.reference else b"",
    )
    user_allocations, metadata, origins, allocations, reference = repeated
    return _EVERY_FIELD % (
        len(_FIELDS) + len(repeated) - repeated.count(b""),
        pack_int(pin.replication_factor_min) if pin.replication_factor_min else nil,
        pack_int(pin.replication_factor_max) if pin.replication_factor_max else nil,
        go_msgpack.pack_text(pin.name) if pin.name else nil,
        pack_int(pin.mode) if pin.mode else nil,
        go_msgpack.pack_uint(pin.shard_size) if pin.shard_size else nil,
        user_allocations,
        nil if pin.expire_at is None else go_msgpack.pack_time(pin.expire_at),
        metadata,
        pack_bytes(pin.pin_update) if pin.pin_update else nil,
        origins,
        pack_bytes(pin.cid) if pin.cid else nil,
        go_msgpack.pack_uint(pin.type),
        allocations,
        pack_int(pin.max_depth),
        reference,
        nil if pin.timestamp is None else go_msgpack.pack_time(pin.timestamp),
    )


def decode_pin(data: bytes) -> Pin:
    """Return the pin in ``data``. Missing fields have Go's zero value.

    Accepts every form that Go's decoder accepts: strings as binary, integers as floats, structs
    as arrays, timestamps with or without their header, trailing bytes.

    Raises:
        MalformedPin: ``data`` is not a pin, or has an unknown field.

    """
    try:
        return pin_of_unpacked(go_msgpack.unpack_first(data))
    except MalformedPin:
        raise
    except ValueError as error:
        raise MalformedPin(f"not a pin: {error}") from None


def check_decodable(pin: Pin) -> None:
    """Check that :func:`decode_pin` will accept the pin after encoding.

    Raises:
        ValueError: a CID, peer ID or multiaddr in the pin is malformed.

    """
    for cid in (pin.cid, pin.reference, pin.pin_update):
        if cid:
            check_cid_bytes(cid)
    for peer in (*(pin.allocations or ()), *(pin.user_allocations or ())):
        check_multihash(peer)
    for origin in pin.origins or ():
        _check_multiaddr(origin)


def pin_of_unpacked(value: object) -> Pin:
    """Return the pin in an object from :func:`~pinstate.go_msgpack.unpack_first`.

    Raises:
        ValueError: the object is not a pin, or has an unknown field.

    """
    found: dict[str, object] = {}
    for key, item in go_msgpack.read_struct(value, _FIELDS):
        name, read, _ = _FIELDS[key]
        if item is not None or name in found:  # The defaults of a pin are Go's zero values.
            found[name] = read(item)
    # Each reader returns the type of its field, which the table cannot express.
    return Pin(**found)  # type: ignore[arg-type]


def pack_strings(items: Sequence[bytes]) -> bytes:
    """Encode a list of byte strings."""
    return go_msgpack.pack_array(list(map(go_msgpack.pack_bytes, items))) if items else _NO_ITEMS


def pack_metadata(metadata: Mapping[str, str]) -> bytes:
    """Encode ``metadata`` as a map with sorted keys."""
    pairs = [
        go_msgpack.pack_text(key) + go_msgpack.pack_text(metadata[key]) for key in sorted(metadata)
    ]
    return go_msgpack.pack_map_header(len(pairs)) + b"".join(pairs)


def _read_cid(value: object) -> bytes:
    if value is None:
        return b""
    cid = go_msgpack.read_bytes(value)
    check_cid_bytes(cid)
    return cid


def _read_optional_cid(value: object) -> bytes | None:
    return None if value is None else _read_cid(value)


def _read_peers(value: object) -> tuple[bytes, ...] | None:
    return _read_strings(value, check_multihash)


def _read_origins(value: object) -> tuple[bytes, ...] | None:
    return _read_strings(value, _check_multiaddr)


def _read_strings(value: object, check: Callable[[bytes], None]) -> tuple[bytes, ...] | None:
    if value == ():  # Most lists are empty.
        return ()
    items = go_msgpack.read_list(value)
    if items is None:
        return None
    strings = tuple(map(go_msgpack.read_bytes, items))
    for each in strings:
        check(each)
    return strings


def _check_multiaddr(data: bytes) -> None:
    try:
        check_multiaddr(data)
    except ValueError as error:
        raise MalformedPin(f"an origin is not a multiaddr: {error}") from None


def _read_metadata(value: object) -> dict[str, str] | None:
    if value is None:
        return None
    if type(value) is not list:
        raise MalformedPin("metadata is not a map")
    return {go_msgpack.read_text(key): go_msgpack.read_text(item) for key, item in value}


_NO_ITEMS: Final = go_msgpack.pack_array(())
_CID_KEY: Final = b"\xa1c"
_KEYS_NULLABLE: Final = frozenset({b"\xa2ua", b"\xa1m", b"\xa1g", b"\xa1a", b"\xa1e", b"\xa1i"})
"""Fields that Go omits only if they are None, and not if they are empty or zero."""
_EVERY_FIELD: Final = (
    b"\xde\0%c\xa2rn%b\xa2rx%b\xa1n%b\xa1o%b\xa1s%b\xa2ua\xc0%b\xa1e%b\xa1m\xc0%b\xa2pu%b"
    b"\xa1g\xc0%b\xa1c%b\xa1t%b\xa1a\xc0%b\xa1d%b\xa1r\xc0%b\xa1i%b"
)
_FIELDS: Final[dict[bytes, tuple[str, Callable[[object], object], Callable[[Any], bytes]]]] = {
    b"rn": ("replication_factor_min", go_msgpack.read_int, go_msgpack.pack_int),
    b"rx": ("replication_factor_max", go_msgpack.read_int, go_msgpack.pack_int),
    b"n": ("name", go_msgpack.read_text, go_msgpack.pack_text),
    b"o": ("mode", go_msgpack.read_int, go_msgpack.pack_int),
    b"s": ("shard_size", go_msgpack.read_uint, go_msgpack.pack_uint),
    b"ua": ("user_allocations", _read_peers, pack_strings),
    b"e": ("expire_at", go_msgpack.read_time, go_msgpack.pack_time),
    b"m": ("metadata", _read_metadata, pack_metadata),
    b"pu": ("pin_update", _read_optional_cid, go_msgpack.pack_bytes),
    b"g": ("origins", _read_origins, pack_strings),
    b"c": ("cid", _read_cid, go_msgpack.pack_bytes),
    b"t": ("type", go_msgpack.read_uint, go_msgpack.pack_uint),
    b"a": ("allocations", _read_peers, pack_strings),
    b"d": ("max_depth", go_msgpack.read_int, go_msgpack.pack_int),
    b"r": ("reference", _read_optional_cid, go_msgpack.pack_bytes),
    b"i": ("timestamp", go_msgpack.read_time, go_msgpack.pack_time),
}
"""The name, reader and writer of each field, in the order of Go's struct."""
_PACKERS: Final = [(go_msgpack.pack_bytes(key), pack) for key, (_, _, pack) in _FIELDS.items()]
_values: Final = attrgetter(*[name for name, _, _ in _FIELDS.values()])
