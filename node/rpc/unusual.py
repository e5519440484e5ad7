"""The messages of ``PinTracker.Unusual``, by which a Python member lists only its unusual statuses.

The caller sends one :class:`Question`. The member replies with an :class:`Opening`, any number of
:class:`Batch`, and a :class:`Closing`. Each message is msgpack inside one byte string of the RPC. Readers
ignore unknown fields.
"""

from typing import Annotated, Final, TypeAlias, cast

from msgspec import Meta, Struct

from node.rpc.codecs import message
from node.rpc.limits import MAX_IPFS_ADDRESSES

MAX_WAIT_S: Final = 10.0
"""For a member to apply the index in a question."""

_Statuses: TypeAlias = Annotated[int, Meta(ge=0, lt=2**13)]
"""Bits of ``TrackerStatus``."""
_Int64: TypeAlias = Annotated[int, Meta(ge=-(2**63), le=2**63 - 1)]

Report: TypeAlias = tuple[bytes, _Statuses, _Int64, str, _Int64, bool]
"""The CID, status, since, error, attempts and priority of a ``PinInfo``."""


class Question(Struct, frozen=True, kw_only=True):
    """What the caller wants to know."""

    wanted: _Statuses = 0
    """0 for all unusual statuses."""
    is_fresh: bool = False
    """Whether the member's IPFS daemon lists its pins first."""
    index: _Int64 = 0
    """The member waits up to ``wait_s`` until it has applied this index. Then it answers in any case."""
    wait_s: Annotated[float, Meta(ge=0, le=MAX_WAIT_S)] = 0.0


class Lineage(Struct, frozen=True):
    """Identifies the history of a peer's log. The texts are empty if the peer does not know them."""

    cluster_id: str
    term: int
    leader: str


class Opening(Struct, frozen=True, kw_only=True, tag=1):
    """Describes the member before it looks at its pins."""

    applied_index: _Int64
    lineage: Lineage
    has_ipfs: bool
    outage: str = ""
    """Why the member's IPFS daemon does not answer. Its unlisted pins then have this error."""
    peername: str = ""
    ipfs_id: str = ""
    ipfs_addresses: Annotated[tuple[str, ...], Meta(max_length=MAX_IPFS_ADDRESSES)] = ()


class Batch(Struct, frozen=True, tag=2):
    """Some statuses. A member that is busy sends empty batches, to show that it is alive."""

    reports: list[Report]


class Closing(Struct, frozen=True, tag=3):
    """Says that the list is complete."""

    applied_index: _Int64


Answer: TypeAlias = Opening | Batch | Closing


QUESTION: Final = message("question about statuses", Question)
ANSWER: Final = message(
    "list of statuses",
    cast("type[Answer]", Answer),
    cids=lambda answer: [each[0] for each in answer.reports] if isinstance(answer, Batch) else (),
)
