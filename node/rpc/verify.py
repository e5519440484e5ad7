"""The messages of ``PinTracker.Verify``, by which a Python member verifies a batch of its copies.

Each message is msgpack inside one byte string of the RPC. Readers ignore unknown fields. Ages are relative,
so the clocks of the members need not agree. A slow connection only asks for a later verification.
"""

from typing import Annotated, Final, TypeAlias

from msgspec import UNSET, Meta, Struct, UnsetType

from node.rpc.codecs import message

MAX_VERIFY_PINS: Final = 256
"""In one call. With ``MAX_REASON_BYTES``, the reply fits into ``MAX_RPC_MESSAGE_BYTES``."""
MAX_REASON_BYTES: Final = 512
MAX_VERIFY_WAIT_S: Final = 5.0
"""A waiting call occupies a slot of the RPC."""
MAX_AGE_S: Final = 1e9

_Age: TypeAlias = Annotated[float, Meta(ge=0, le=MAX_AGE_S)]
_Text: TypeAlias = Annotated[str, Meta(max_length=MAX_REASON_BYTES)]


class VerifyRequest(Struct, frozen=True, kw_only=True):
    """The arguments of ``Verifies.verify``."""

    pins: Annotated[list[tuple[bytes, _Age]], Meta(max_length=MAX_VERIFY_PINS)]
    """Each CID, with the number of seconds since its verification may have begun."""
    wait_s: Annotated[float, Meta(ge=0, le=MAX_VERIFY_WAIT_S)] = 0.0
    heals: bool = True
    resumed: Annotated[tuple[bytes, ...], Meta(max_length=MAX_VERIFY_PINS)] | UnsetType = UNSET
    """The CIDs for ``ResumesChecks.resume_checks``. Release 0.4 neither sends nor reads this field."""


class VerifyReply(Struct, frozen=True, kw_only=True):
    """The finding and the reason for each pin, in the order of the request."""

    results: Annotated[list[tuple[_Text, _Text]], Meta(max_length=MAX_VERIFY_PINS)]


VERIFY_REQUEST: Final = message(
    "request to verify pins", VerifyRequest, cids=lambda request: (cid for cid, _ in request.pins)
)
VERIFY_REPLY: Final = message("results of a verification", VerifyReply)
