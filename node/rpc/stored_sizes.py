"""The messages by which a Python member tells the sizes of its copies.

Each message is msgpack inside one byte string of the RPC. Readers ignore unknown fields.
"""

from __future__ import annotations

from typing import Annotated, Final, TypeAlias

from msgspec import Meta, Struct

from node.rpc.codecs import EMPTY, message
from node.rpc.remote_method import RemoteMethod

MAX_SIZED_PINS: Final = 256
"""In one call."""
MAX_MEASURING_S: Final = 2.0
"""A waiting call occupies a slot of the RPC."""

_Sizes: TypeAlias = Annotated[
    dict[bytes, Annotated[int, Meta(ge=0, le=2**53)]], Meta(max_length=MAX_SIZED_PINS)
]


class SizesRequest(Struct, frozen=True, kw_only=True):
    """With ``measures``, the member measures the unknown sizes. It waits up to ``wait_s`` for them."""

    cids: Annotated[list[bytes], Meta(max_length=MAX_SIZED_PINS)]
    measures: bool = False
    wait_s: Annotated[float, Meta(ge=0, le=MAX_MEASURING_S)] = 0.0


class SizesReply(Struct, frozen=True, kw_only=True):
    """The known sizes in bytes, by CID."""

    sizes: _Sizes
    is_pending: bool = False
    """Whether the member still measures some of the others."""


_REQUEST: Final = message("request for sizes", SizesRequest, cids=lambda request: request.cids)
_REPLY: Final = message("sizes of copies", SizesReply, cids=lambda reply: reply.sizes)
STORED_SIZES: Final = RemoteMethod("PinTracker", "StoredSizes", _REQUEST, _REPLY)
LARGEST_COPIES: Final = RemoteMethod("PinTracker", "LargestCopies", EMPTY, _REPLY)
