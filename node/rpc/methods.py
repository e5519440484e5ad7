"""The names of the RPC methods that peers call."""

from __future__ import annotations

from typing import Final

from node.rpc.wire import ServiceID

# Go and Python peers serve these. IPFS Cluster 1.1.6 lets no peer call another method of a member.
CLUSTER_ID: Final = ServiceID("Cluster", "ID")
CLUSTER_ID_STREAM: Final = ServiceID("Cluster", "IDStream")
CLUSTER_PEER_ADD: Final = ServiceID("Cluster", "PeerAdd")
CLUSTER_PEER_REMOVE: Final = ServiceID("Cluster", "PeerRemove")
CLUSTER_PEERS: Final = ServiceID("Cluster", "Peers")
CLUSTER_VERSION: Final = ServiceID("Cluster", "Version")
RECOVER_ALL_LOCAL: Final = ServiceID("Cluster", "RecoverAllLocal")
RECOVER_LOCAL: Final = ServiceID("Cluster", "RecoverLocal")
REPO_GC_LOCAL: Final = ServiceID("Cluster", "RepoGCLocal")
PIN_TRACKER_RECOVER: Final = ServiceID("PinTracker", "Recover")
PIN_TRACKER_STATUS: Final = ServiceID("PinTracker", "Status")
PIN_TRACKER_STATUS_ALL: Final = ServiceID("PinTracker", "StatusAll")
BLOCK_STREAM: Final = ServiceID("IPFSConnector", "BlockStream")
REPO_STAT: Final = ServiceID("IPFSConnector", "RepoStat")
SWARM_PEERS: Final = ServiceID("IPFSConnector", "SwarmPeers")
LOG_PIN: Final = ServiceID("Consensus", "LogPin")
LOG_UNPIN: Final = ServiceID("Consensus", "LogUnpin")
ADD_PEER: Final = ServiceID("Consensus", "AddPeer")
RM_PEER: Final = ServiceID("Consensus", "RmPeer")

# Only Python peers serve these.
LOG_ADD_PEER: Final = ServiceID("Consensus", "LogAddPeer")
"""Add the peer with the given multiaddr, or log the new address of a member."""
ADD_NON_VOTER: Final = ServiceID("Consensus", "AddNonVoter")
"""Adds a peer to the cluster as a non-voter."""
PROMOTE_PEER: Final = ServiceID("Consensus", "PromotePeer")
DEMOTE_PEER: Final = ServiceID("Consensus", "DemotePeer")
NON_VOTERS: Final = ServiceID("Consensus", "NonVoters")
"""Return the peer IDs of the members that do not vote, in the called peer's configuration."""
LOG_RM_PEER: Final = ServiceID("Consensus", "LogRmPeer")
"""Remove a peer, and its address from the log."""
LOG_PEER_ADDRESS: Final = ServiceID("Consensus", "LogPeerAddress")
"""Log the calling member's address. Unlike ``LogAddPeer`` it never adds a peer."""
LOG_IF_UNCHANGED: Final = ServiceID("Consensus", "LogIfUnchanged")
"""Commit each pin or unpin whose CID has the expected pin (``node.consensus.conditional``)."""
TRANSFER_LEADERSHIP: Final = ServiceID("Consensus", "TransferLeadership")
"""Transfer leadership to the given peer, or to the best one."""
CONNECT_TO: Final = ServiceID("Cluster", "ConnectTo")
"""Connect to the peer that a reply of ``Cluster.ID`` describes."""
WAIT_FOR_SYNC: Final = ServiceID("Consensus", "WaitForSync")
"""Return when the called peer has a leader, is no learner, and has caught up."""
PINSET: Final = ServiceID("Consensus", "Pinset")
"""Stream all pins, once the called peer has applied the log index in the argument."""
SET_DRAINING: Final = ServiceID("Cluster", "SetDraining")
"""Stop or resume the allocation of new pins to the called peer."""
ALLOCATES: Final = ServiceID("Cluster", "Allocates")
"""Return whether the called peer would allocate new pins to the given one."""
PIN_TRACKER_UNUSUAL: Final = ServiceID("PinTracker", "Unusual")
"""Stream the statuses that do not follow from the pinset (``node.rpc.unusual``)."""
PIN_TRACKER_STATUSES: Final = ServiceID("PinTracker", "Statuses")
"""Return the status of many CIDs (``node.rpc.statuses``)."""
PIN_TRACKER_SETTLED: Final = ServiceID("PinTracker", "Settled")
"""Return the status of a new pin after a short wait for its end (``node.content.members.new_pin_status``)."""
PIN_TRACKER_VERIFY: Final = ServiceID("PinTracker", "Verify")
"""Verify and heal a batch of copies (``node.rpc.verify``)."""
FOUNDER_REPORT: Final = ServiceID("Cluster", "FounderReport")
"""Return how far the called peer is in the founding by a list (``node.peers.founders``)."""
TAKE_PLACE: Final = ServiceID("Cluster", "TakePlace")
"""Remove the silent members at whose addresses the caller answers."""
REACHES: Final = ServiceID("Cluster", "Reaches")
"""Return whether the given peer answers the called one."""
PEER_REPORT: Final = ServiceID("Cluster", "Report")
"""Return what only the called peer knows: its disk and, on the leader, the election and the members."""

_CLOSED_BY_SERVICE: Final = {
    "Cluster": """
        Alerts BandwidthByProtocol BlockAllocate ConnectGraph IPFSID Join PeersWithFilter Pin PinGet
        PinPath Pins Recover RecoverAll RepoGC SendInformerMetrics SendInformersMetrics Status
        StatusAll StatusAllLocal StatusLocal Unpin UnpinPath
    """,
    "PinTracker": "PinQueueSize RecoverAll Track Untrack",
    "IPFSConnector": "BlockGet ConfigKey Pin PinLs PinLsCid Resolve Unpin",
    "Consensus": "Peers",
    "PeerMonitor": "LatestMetrics MetricNames",
}
CLOSED: Final = frozenset(
    ServiceID(service, method)
    for service, methods in _CLOSED_BY_SERVICE.items()
    for method in methods.split()
)
"""Methods that a Go daemon calls only on itself (``RPCClosed`` in ``rpc_policy.go``)."""
