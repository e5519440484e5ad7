"""Lets two peers compare their pinsets by the index that each has applied."""

from __future__ import annotations

from contextlib import suppress

from node.consensus.interface import ServedConsensus
from raft_over_libp2p.errors import ProposalRefused
from raft_over_libp2p.types import Index


def lineage_of(consensus: ServedConsensus) -> str:
    """Return a text that is equal on two peers if their logs belong to one history.

    A member that missed a recovery has other entries at the same indexes. Without an ID of the cluster,
    as under a Go leader, two peers share a history if they follow one leader in one term.
    """
    raft = consensus.raft
    if cluster_id := consensus.history().cluster_id:
        return cluster_id
    return f"term {raft.current_term} of {raft.leader() or consensus.peer_id}"


async def catch_up(consensus: ServedConsensus, index: int, timeout_s: float) -> None:
    """Wait until this peer has applied ``index``, or ``timeout_s`` has passed."""
    if consensus.raft.applied_index < index:
        with suppress(ProposalRefused):
            await consensus.raft.wait_applied(Index(index), timeout_s=timeout_s)
