"""The RPC methods that peers call.

``ENCODED`` stands for a reply that no caller reads, or for a type of a higher package. That package
completes the declaration with ``with_codecs``.
"""

from typing import Final

from node.rpc.codecs import (
    BYTES,
    CID,
    EMPTY,
    ENCODED,
    MULTIADDR,
    NO_ARGUMENT,
    NUMBER,
    PEER,
    PEERS,
    PIN,
    Codec,
    message,
    option,
)
from node.rpc.limits import MAX_GARBAGE_REPLY_BYTES
from node.rpc.peer_description import STANDING, encode_description, parse_description
from node.rpc.peer_report import encode_report, parse_report
from node.rpc.remote_method import RemoteMethod, SinkMethod
from node.rpc.statuses import STATUSES_REPLY, STATUSES_REQUEST
from node.rpc.unusual import ANSWER, QUESTION
from node.rpc.verify import VERIFY_REPLY, VERIFY_REQUEST
from node.rpc.wire import ServiceID

_DESCRIPTION: Final = Codec("description of a peer", encode_description, parse_description)
_REPORT: Final = Codec("report of a peer", encode_report, parse_report)

# Go and Python peers serve these. IPFS Cluster 1.1.6 lets no peer call another method of a member.
CLUSTER_ID: Final = RemoteMethod("Cluster", "ID", option("brief"), _DESCRIPTION)
CLUSTER_ID_STREAM: Final = RemoteMethod("Cluster", "IDStream", NO_ARGUMENT, _DESCRIPTION)
CLUSTER_PEER_ADD: Final = RemoteMethod("Cluster", "PeerAdd", PEER, ENCODED)
CLUSTER_PEER_REMOVE: Final = RemoteMethod("Cluster", "PeerRemove", PEER, EMPTY)
CLUSTER_PEERS: Final = RemoteMethod("Cluster", "Peers", NO_ARGUMENT, _DESCRIPTION)
CLUSTER_VERSION: Final = RemoteMethod("Cluster", "Version", EMPTY, ENCODED)
RECOVER_ALL_LOCAL: Final = RemoteMethod("Cluster", "RecoverAllLocal", NO_ARGUMENT, ENCODED)
RECOVER_LOCAL: Final = RemoteMethod("Cluster", "RecoverLocal", CID, ENCODED)
REPO_GC_LOCAL: Final = RemoteMethod(
    "Cluster", "RepoGCLocal", EMPTY, ENCODED, max_reply_bytes=MAX_GARBAGE_REPLY_BYTES
)
PIN_TRACKER_RECOVER: Final = RemoteMethod("PinTracker", "Recover", CID, ENCODED)
PIN_TRACKER_STATUS: Final = RemoteMethod("PinTracker", "Status", CID, ENCODED)
PIN_TRACKER_STATUS_ALL: Final = RemoteMethod("PinTracker", "StatusAll", NUMBER, ENCODED)
BLOCK_STREAM: Final = SinkMethod("IPFSConnector", "BlockStream")
REPO_STAT: Final = RemoteMethod("IPFSConnector", "RepoStat", EMPTY, ENCODED)
SWARM_PEERS: Final = RemoteMethod("IPFSConnector", "SwarmPeers", EMPTY, PEERS)
LOG_PIN: Final = RemoteMethod("Consensus", "LogPin", PIN, EMPTY)
LOG_UNPIN: Final = RemoteMethod("Consensus", "LogUnpin", PIN, EMPTY)
ADD_PEER: Final = RemoteMethod("Consensus", "AddPeer", PEER, EMPTY)
RM_PEER: Final = RemoteMethod("Consensus", "RmPeer", PEER, EMPTY)

# Only Python peers serve these.
LOG_ADD_PEER: Final = RemoteMethod("Consensus", "LogAddPeer", MULTIADDR, EMPTY)
"""Add the peer with the given multiaddr, or log the new address of a member."""
ADD_NON_VOTER: Final = RemoteMethod("Consensus", "AddNonVoter", MULTIADDR, EMPTY)
"""Adds a peer to the cluster as a non-voter."""
PROMOTE_PEER: Final = RemoteMethod("Consensus", "PromotePeer", PEER, EMPTY)
DEMOTE_PEER: Final = RemoteMethod("Consensus", "DemotePeer", PEER, EMPTY)
NON_VOTERS: Final = RemoteMethod("Consensus", "NonVoters", EMPTY, STANDING)
"""Return the peer IDs of the members that do not vote, in the called peer's configuration."""
CHECK_REMOVAL: Final = RemoteMethod("Consensus", "CheckRemoval", PEER, EMPTY)
"""Fail if the removal of the given peer would be refused. Releases before 0.4 lack it."""
LOG_RM_PEER: Final = RemoteMethod("Consensus", "LogRmPeer", PEER, EMPTY)
"""Remove a peer, and its address from the log."""
LOG_PEER_ADDRESS: Final = RemoteMethod("Consensus", "LogPeerAddress", BYTES, EMPTY)
"""Log the calling member's address. Unlike ``LogAddPeer`` it never adds a peer."""
LOG_IF_UNCHANGED: Final = RemoteMethod("Consensus", "LogIfUnchanged", ENCODED, ENCODED)
"""Commit each pin or unpin whose CID has the expected pin (``node.consensus.conditional``)."""
TRANSFER_LEADERSHIP: Final = RemoteMethod("Consensus", "TransferLeadership", BYTES, PEER)
"""Transfer leadership to the given peer, or to the best one."""
CLAIM_LEAD: Final = RemoteMethod(
    "Consensus", "ClaimLead", message("leader and term", tuple[str, int]), NUMBER
)
"""Return whether the caller may take the lead from the given Go leader (``node.peers.takeover``)."""
CONNECT_TO: Final = RemoteMethod("Cluster", "ConnectTo", _DESCRIPTION, EMPTY)
"""Connect to the peer that a reply of ``Cluster.ID`` describes."""
WAIT_FOR_SYNC: Final = RemoteMethod("Consensus", "WaitForSync", EMPTY, EMPTY)
"""Return when the called peer has a leader, is no learner, and has caught up."""
PINSET: Final = RemoteMethod("Consensus", "Pinset", NUMBER, PIN)
"""Stream all pins, once the called peer has applied the log index in the argument."""
SET_DRAINING: Final = RemoteMethod("Cluster", "SetDraining", NUMBER, EMPTY)
"""Stop or resume the allocation of new pins to the called peer."""
ALLOCATES: Final = RemoteMethod("Cluster", "Allocates", BYTES, NUMBER)
"""Return whether the called peer would allocate new pins to the given one."""
MISSED_DRAIN: Final = RemoteMethod("Cluster", "MissedDrain", EMPTY, NUMBER)
"""Return whether the called peer has drained the caller lately, and could not tell it."""
FORGET_DRAIN: Final = RemoteMethod("Cluster", "ForgetDrain", PEER, EMPTY)
"""Note that the drain of the given peer was cancelled, so that ``MissedDrain`` no longer reports it."""
PIN_TRACKER_UNUSUAL: Final = RemoteMethod("PinTracker", "Unusual", QUESTION, ANSWER)
"""Stream the statuses that do not follow from the pinset (``node.rpc.unusual``)."""
PIN_TRACKER_STATUSES: Final = RemoteMethod(
    "PinTracker", "Statuses", STATUSES_REQUEST, STATUSES_REPLY, caches_missing=True
)
"""Return the status of many CIDs (``node.rpc.statuses``)."""
PIN_TRACKER_SETTLED: Final = RemoteMethod("PinTracker", "Settled", CID, ENCODED)
"""Return the status of a new pin after a short wait for its end (``node.content.members.status_service``)."""
PIN_TRACKER_VERIFY: Final = RemoteMethod("PinTracker", "Verify", VERIFY_REQUEST, VERIFY_REPLY)
"""Verify and heal a batch of copies (``node.rpc.verify``)."""
FOUNDER_REPORT: Final = RemoteMethod("Cluster", "FounderReport", EMPTY, ENCODED)
"""Return how far the called peer is in the founding by a list (``node.peers.founders``)."""
TAKE_PLACE: Final = RemoteMethod("Cluster", "TakePlace", ENCODED, ENCODED)
"""Remove the silent members at whose addresses the caller answers."""
REACHES: Final = RemoteMethod("Cluster", "Reaches", PEER, message("answer", bool, is_json=True))
"""Return whether the given peer answers the called one."""
PEER_REPORT: Final = RemoteMethod("Cluster", "Report", EMPTY, _REPORT)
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
