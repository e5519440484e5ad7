"""The reply of ``PINSET_DIGESTS``: recent digests of a member's pinset, as a JSON object."""

from __future__ import annotations

from typing import Annotated, Final, TypeAlias

import msgspec

from node.rpc.codecs import EMPTY, message
from node.rpc.remote_method import RemoteMethod

MAX_DIGESTS: Final = 1024
_Number: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]
_Digest: TypeAlias = Annotated[bytes, msgspec.Meta(min_length=16, max_length=16)]


class PinsetDigests(msgspec.Struct, frozen=True, kw_only=True):
    """The digests of a pinset after entries that ``leader`` appended in ``term``."""

    leader: str
    term: _Number
    by_index: Annotated[dict[_Number, _Digest], msgspec.Meta(max_length=MAX_DIGESTS)]


PINSET_DIGESTS: Final = RemoteMethod(
    "Cluster", "PinsetDigests", EMPTY, message("digests of a pinset", PinsetDigests, is_json=True)
)
"""Only members that keep their pinset in a database serve it, from 0.4 on."""
