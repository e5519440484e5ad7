"""The terms under which the index lists a pin. The first byte of a term is its kind."""

from functools import lru_cache
from hashlib import blake2b
from itertools import starmap
from typing import Final

from node.api.pin_names import NAMES_KEY, parse_record
from node.pinset.search import name_key
from pinstate import pin_pb2

NAME: Final = b"n"
EXPIRY: Final = b"e"
TYPE: Final = b"t"
EVERYWHERE: Final = b"a"
HOLDER: Final = b"h"
EXTRA_HOLDER: Final = b"x"
"""An allocation of a pin that all peers hold anyway. So no search finds a pin under two terms."""
LACKS_HOLDERS: Final = b"l"
_METADATA: Final = b"m"
_DIGEST_BYTES: Final = 10
_DATA, _META = pin_pb2.Pin.DATA, pin_pb2.Pin.META  # Protobuf is slow to look these up.


def terms_of(message: pin_pb2.Pin) -> list[bytes]:
    """Return the terms of a pin in its canonical protobuf form. None occurs twice."""
    options = message.options
    minimum, allocations = options.replication_factor_min, message.allocations[:]
    terms = []
    if minimum < 0:
        terms.append(EVERYWHERE)
    elif len(allocations) < (minimum or 1) and message.type != _META:
        terms.append(LACKS_HOLDERS)
    if allocations:
        kind = EXTRA_HOLDER if minimum < 0 else HOLDER
        terms += {holder_term(kind, peer) for peer in allocations}
    if name := options.name:
        terms.append(NAME + name_key(name))
    for item in options.sorted_metadata[:]:  # A slice is faster than protobuf's iterator.
        terms.append(metadata_term(item.key, item.value))
        # ``options`` has no CID, so a record that belongs to another pin is indexed too. Searches skip it.
        if item.key == NAMES_KEY and (record := parse_record(item.value)):
            keys = {name_key(text) for text, _, _ in record.names} - {name_key(name), b""}
            terms += [NAME + key for key in keys]
            # Two names of a pin can have different values for one metadata key, and the pin's metadata
            # holds only one. We index the other values too, or a search for them would miss the pin.
            items = {item for own in (record.metadata or {}).values() for item in own.items()}
            items -= {(each.key, each.value) for each in options.sorted_metadata}
            terms += starmap(metadata_term, items)
    if expire_at_s := options.expire_at:
        terms.append(expiry_term(expire_at_s))
    if message.type != _DATA:
        terms.append(type_term(message.type))
    return terms


@lru_cache(maxsize=1024)
def holder_term(kind: bytes, peer: bytes) -> bytes:
    """Return the term of the kind ``HOLDER`` or ``EXTRA_HOLDER`` for a peer's multihash."""
    return kind + _digest(peer)


def metadata_term(key: str, value: str) -> bytes:
    """Return the term for one item of metadata."""
    return metadata_prefix(key) + _digest(value.encode("utf-8", "surrogatepass"))


def metadata_prefix(key: str) -> bytes:
    """Return the start of the terms for all values of ``key``."""
    return _METADATA + _digest(key.encode("utf-8", "surrogatepass"))


def _digest(data: bytes) -> bytes:
    """Return a short form of ``data``, which is not the start of the form of other data."""
    if len(data) < _DIGEST_BYTES:
        return len(data).to_bytes() + data
    return b"\xfe" + blake2b(data, digest_size=_DIGEST_BYTES).digest()


def expiry_term(unix_s: int) -> bytes:
    """Return the term for an expiry. Such terms are in the order of their times."""
    return EXPIRY + unix_s.to_bytes(8)


def type_term(number: int) -> bytes:
    """Return the term for a type, given by its number in protobuf. Data pins have no such term."""
    return TYPE + number.to_bytes(4)
