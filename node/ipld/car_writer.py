"""Writes a CAR file of version 1 with one root (https://ipld.io/specs/transport/car/)."""

from typing import Final

from pinstate.cid import varint

_SHORT_BYTES: Final = 24
"""CBOR puts the length of a shorter byte string into its first byte."""


def encode_header(root: bytes) -> bytes:
    """Return the start of a CAR."""
    size = len(root) + 1
    length = bytes([0x40 + size]) if size < _SHORT_BYTES else b"\x58%c" % size
    header = b"\xa2\x65roots\x81\xd8\x2a%b\x00%b\x67version\x01" % (length, root)
    return varint(len(header)) + header


def encode_section(block: tuple[bytes, bytes]) -> bytes:
    """Return the CID and the data of a block as a part of a CAR."""
    cid, data = block
    return b"%b%b%b" % (varint(len(cid) + len(data)), cid, data)
