"""The messages of ``PinTracker.Statuses``, by which a Python member tells the status of many CIDs.

Each message is msgpack inside one byte string of the RPC. Readers ignore unknown fields.
"""

from typing import Annotated, Final, TypeAlias

from msgspec import UNSET, Meta, Struct, UnsetType

from node.rpc.codecs import message

MAX_STATUS_PINS: Final = 128
"""The maximum number of CIDs in one call. Even the longest CIDs then fit into ``MAX_RPC_MESSAGE_BYTES``."""

_Time: TypeAlias = Annotated[int, Meta(ge=0, le=2**63 - 1)]


class StatusesRequest(Struct, frozen=True, kw_only=True):
    """The CIDs whose status is wanted."""

    cids: Annotated[list[bytes], Meta(min_length=1, max_length=MAX_STATUS_PINS)]
    index: int = 0
    """The log index that the caller has applied. A member that lags tries to get in sync first."""
    settles: bool = False
    """Whether the member first waits up to ``SETTLE_S`` for its IPFS daemon to finish these pins."""
    is_commit_sent: bool | UnsetType = UNSET
    """Whether the caller leads, and is sending its commit index. The member then need not ask for it."""


class StatusRow(Struct, frozen=True, array_like=True):
    """The fields of ``PinInfo`` that differ between CIDs. Of the pin, only its version is sent."""

    status: Annotated[int, Meta(ge=0)]
    since: _Time
    error: str
    attempts: int
    is_priority: bool
    timestamp: _Time | None
    allocations: tuple[bytes, ...] | None
    must_verify: bool
    """Whether the member had this pin earlier, so that its copy counts only after a verification."""


class StatusesReply(Struct, frozen=True, kw_only=True):
    """A row for each CID, in the order of the request. Without rows, ask about each CID by itself."""

    member: bytes = b""
    """A reply of ``PinTracker.Status``, which describes the member and its IPFS daemon."""
    rows: Annotated[list[StatusRow], Meta(max_length=MAX_STATUS_PINS)] = []


STATUSES_REQUEST: Final = message(
    "request for statuses", StatusesRequest, cids=lambda request: request.cids
)
STATUSES_REPLY: Final = message("statuses", StatusesReply)
