"""Tells other members the recent digests of this peer's pinset (``node.monitoring.digest_check``)."""

from __future__ import annotations

from keys.peer_id import PeerID
from node.consensus.interface import ServedConsensus
from node.rpc.pinset_digests import PINSET_DIGESTS, PinsetDigests
from node.rpc.remote_method import Method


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
