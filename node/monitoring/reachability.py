"""Tells which members this peer reaches."""

from __future__ import annotations

from node import limits
from raft_over_libp2p.raft.status import PeerStatus, RaftStatus


def is_reachable(peer: PeerStatus) -> bool:
    """Tell whether ``peer`` is connected and, if this peer leads, responds."""
    # A member that has not responded since this peer leads only lags more and more.
    silent_s = peer.lag_s if peer.last_contact_s is None else peer.last_contact_s
    return peer.is_connected and (silent_s or 0) <= limits.SILENT_MEMBER_S


def silent_members(status: RaftStatus) -> list[str]:
    """Return the IDs of the members that this peer does not reach."""
    members = status.core.configuration
    return [
        peer for peer, each in status.peers.items() if members.has(peer) and not is_reachable(each)
    ]


def reachable_voters(status: RaftStatus) -> int:
    """Return the number of voters that this peer reaches, itself included."""
    peers = status.peers
    return sum(
        voter == status.core.server_id or (voter in peers and is_reachable(peers[voter]))
        for voter in status.core.configuration.voters
    )
