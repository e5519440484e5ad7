"""The reply of ``PINSET_DIGESTS``: recent digests of a member's pinset, as a JSON object."""

from __future__ import annotations

from typing import Annotated, Final, TypeAlias

import msgspec

from node.rpc.wire import ServiceID, decode_bytes, encode_bytes
from raft_over_libp2p.errors import MalformedMessage

PINSET_DIGESTS: Final = ServiceID("Cluster", "PinsetDigests")
"""Only members that keep their pinset in a database serve it, from 0.4 on."""
MAX_DIGESTS: Final = 1024
_Number: TypeAlias = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]
_Digest: TypeAlias = Annotated[bytes, msgspec.Meta(min_length=16, max_length=16)]


class PinsetDigests(msgspec.Struct, frozen=True, kw_only=True):
    """The digests of a pinset after entries that ``leader`` appended in ``term``."""

    leader: str
    term: _Number
    by_index: Annotated[dict[_Number, _Digest], msgspec.Meta(max_length=MAX_DIGESTS)]


def encode_digests(digests: PinsetDigests) -> bytes:
    """Encode the reply of ``PINSET_DIGESTS``."""
    return encode_bytes(msgspec.json.encode(digests))


def decode_digests(data: bytes) -> PinsetDigests:
    """Decode the reply of ``PINSET_DIGESTS``. Unknown fields are ignored.

    Raises:
        MalformedMessage: ``data`` is something else.

    """
    try:
        return msgspec.json.decode(decode_bytes(data), type=PinsetDigests)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise MalformedMessage(f"malformed digests of a pinset: {error}") from error
