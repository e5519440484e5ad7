"""The reply of ``PinTracker.Size``, by which a Python member tells what the root block of a CID states.

The argument is the CID. The reply is msgpack inside one byte string. Readers ignore unknown fields.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import Meta, Struct

from node.rpc.codecs import CID, message
from node.rpc.remote_method import RemoteMethod

SIZE_S: Final = 1.0
"""The holders of a pin have this long to tell its size. After this time, the size is unknown."""


class PinSize(Struct, frozen=True, kw_only=True):
    """The kind and the size of some content. None means unknown."""

    kind: Literal["file", "folder", "symlink", "other"] | None = None
    size_bytes: Annotated[int, Meta(ge=0, le=2**53)] | None = None
    has_links: bool = False


PIN_SIZE: Final = RemoteMethod("PinTracker", "Size", CID, message("size of a pin", PinSize))
