"""Decides which peer may call which method.

IPFS Cluster has the same table (``rpc_policy.go``), but a Raft cluster of Go peers trusts every
peer that has the cluster secret. Here only members and the peers in ``trusted_peers`` are trusted.
A peer that wants to join may ask to be added itself.
"""

from contextlib import suppress
from typing import Final

from keys.peer_id import PeerID
from node.consensus.interface import ServedConsensus
from node.rpc.ipfs_network import IPFS_NETWORK
from node.rpc.methods import (
    ADD_NON_VOTER,
    ADD_PEER,
    CLUSTER_ID,
    CLUSTER_ID_STREAM,
    CLUSTER_PEER_ADD,
    CLUSTER_VERSION,
    CONNECT_TO,
    FOUNDER_REPORT,
    LOG_ADD_PEER,
    NON_VOTERS,
    TAKE_PLACE,
    WAIT_FOR_SYNC,
)
from node.rpc.server import Authorise
from node.rpc.wire import ServiceID, decode_bytes
from pinstate.log_op import LogOp
from raft_over_libp2p.errors import MalformedMessage

_OPEN: Final = frozenset(
    {
        CLUSTER_ID,
        CLUSTER_ID_STREAM,
        CLUSTER_VERSION,
        FOUNDER_REPORT,
        IPFS_NETWORK,
        NON_VOTERS,
        WAIT_FOR_SYNC,
    }
)
"""Every peer may call these; the other methods need a trusted peer."""


def policy_of(consensus: ServedConsensus, *, may_join: bool = True) -> Authorise:
    """Return the function that authorises calls to the peer of ``consensus``.

    Without ``may_join``, only a trusted peer can add itself, or tell this peer where its cluster is.
    """

    def authorise(caller: PeerID, service_id: ServiceID, argument: bytes) -> bool:
        return (
            service_id in _OPEN
            or consensus.is_trusted(caller)
            # A new or removed peer does not know yet which member will add it.
            or (
                may_join and service_id == CONNECT_TO and consensus.peer_id not in consensus.peers()
            )
            or (may_join and service_id == TAKE_PLACE)
            or (may_join and _peer_to_add(service_id, argument) == caller.multihash)
        )

    return authorise


def _peer_to_add(service_id: ServiceID, argument: bytes) -> bytes | None:
    """Return the multihash of the peer that a call would add, or None for another method."""
    with suppress(ValueError, MalformedMessage):
        if service_id in {ADD_PEER, CLUSTER_PEER_ADD}:
            return decode_bytes(argument)
        if service_id in {LOG_ADD_PEER, ADD_NON_VOTER}:
            return LogOp.add_peer(decode_bytes(argument)).peer
    return None
