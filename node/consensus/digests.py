"""Tells other members the recent digests of this peer's pinset (``node.monitoring.digest_check``)."""

from typing import Annotated, Final, TypeAlias

import msgspec

from keys.peer_id import PeerID
from node.consensus.interface import ServedConsensus
from node.rpc.codecs import EMPTY, message
from node.rpc.remote_method import Method, RemoteMethod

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


def digests_method(consensus: ServedConsensus) -> dict[str, Method]:
    """Return the RPC method, or none for a pinset in memory, which has no digest."""

    async def digests(_caller: PeerID, _: None) -> PinsetDigests:
        return own_digests(consensus)

    return PINSET_DIGESTS.handler(digests) if consensus.database else {}


def own_digests(consensus: ServedConsensus) -> PinsetDigests:
    """Return the digests after entries of the current leader's term; none without a leader."""
    leader, term = consensus.raft.leader(), consensus.raft.current_term
    checkpoints = consensus.database.checkpoints if consensus.database and leader else ()
    return PinsetDigests(
        leader=leader or "",
        term=term,
        by_index={each.log_index: each.digest for each in checkpoints if each.term == term},
    )
