"""The reply of ``PinTracker.Size``, by which a Python member tells what the root block of a CID states.

The argument is the CID. The reply is msgpack inside one byte string. Readers ignore unknown fields.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta, Struct

from node.rpc.wire import ServiceID, decode_bytes, encode_bytes
from raft_over_libp2p.errors import MalformedMessage

PIN_SIZE: Final = ServiceID("PinTracker", "Size")
SIZE_S: Final = 1.0
"""The holders of a pin have this long to tell its size. After this time, the size is unknown."""


class PinSize(Struct, frozen=True, kw_only=True):
    """The kind and the size of some content. None means unknown."""

    kind: Literal["file", "folder", "symlink", "other"] | None = None
    size_bytes: Annotated[int, Meta(ge=0, le=2**53)] | None = None
    has_links: bool = False


def encode_size(size: PinSize) -> bytes:
    """Return ``size`` as a reply."""
    return encode_bytes(msgspec.msgpack.encode(size))


def decode_size(data: bytes) -> PinSize:
    """Return the size in a reply, or raise ``MalformedMessage``."""
    try:
        return msgspec.msgpack.decode(decode_bytes(data), type=PinSize)
    except (ValueError, msgspec.DecodeError, RecursionError) as error:
        raise MalformedMessage(f"malformed size of a pin: {error}") from error
