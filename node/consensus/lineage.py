"""Lets two peers compare their pinsets by the index that each has applied."""

from contextlib import suppress

from node.consensus.interface import ServedConsensus
from node.rpc.unusual import Lineage
from raft_over_libp2p.errors import ProposalRefused
from raft_over_libp2p.types import Index


def lineage_of(consensus: ServedConsensus) -> Lineage:
    """Return what identifies the history of this peer's log."""
    raft = consensus.raft
    return Lineage(consensus.history().cluster_id, raft.current_term, raft.leader() or "")


def is_one_history(first: Lineage, second: Lineage) -> bool:
    """Tell whether an index means the same entry in two logs.

    A member that missed a recovery has other entries at the same indexes. Some peers have no ID of their
    cluster, for example under a Go leader. They share a history if they follow one leader in one term.
    """
    if first.cluster_id and second.cluster_id:
        return first.cluster_id == second.cluster_id
    return bool(first.leader) and (first.term, first.leader) == (second.term, second.leader)


async def catch_up(consensus: ServedConsensus, index: int, timeout_s: float) -> None:
    """Wait until this peer has applied ``index``, or ``timeout_s`` has passed."""
    if consensus.raft.applied_index < index:
        with suppress(ProposalRefused):
            await consensus.raft.wait_applied(Index(index), timeout_s=timeout_s)
