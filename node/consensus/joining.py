"""Serves the calls that are made while a peer is added: on the new peer, and on a member."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio
from multiaddr import Multiaddr

from keys.peer_id import PeerID
from node import limits
from node.config.peer_multiaddr import split_peer_address
from node.consensus.interface import ServedConsensus
from node.consensus_config import DIAL_TIMEOUT_S
from node.rpc.methods import CLUSTER_PEER_ADD, CONNECT_TO, WAIT_FOR_SYNC
from node.rpc.peer_description import Describe, PeerDescription, encode_description
from node.rpc.remote_method import Method
from raft_over_libp2p.errors import ChangeConflict, ProposalRefused
from raft_over_libp2p.host.errors import DialFailed

if TYPE_CHECKING:
    from node.swarm.addresses import SwarmAddresses
    from node.swarm.plain_host import PlainHost
    from raft_over_libp2p.host.host import PeerSwarm

_SYNC_S: Final = 5.0
"""For a new peer to get a leader's first heartbeat, which comes every 0.1 s by default."""
_PEER_ADD_S: Final = 20.0
"""To add a Go peer. It gives up 30 s after its start."""
_RETRY_S: Final = 1.0


def joining_methods(
    swarm: PeerSwarm | PlainHost, consensus: ServedConsensus, dial_timeout_s: float = DIAL_TIMEOUT_S
) -> dict[str, Method]:
    """Return the methods that a member calls on a new peer while a Go peer leads."""

    async def connect_to(_caller: PeerID, description: PeerDescription) -> None:
        addresses = [Multiaddr(address) for address in description.addresses]
        try:
            await swarm.connect(
                PeerID.parse(description.id),
                addresses,
                timeout_s=dial_timeout_s,
                is_remembered=False,
            )
        except DialFailed as error:
            raise ProposalRefused(
                f"the new peer cannot connect to {description.id}: {error}"
            ) from error
        if description.cluster_peers and str(consensus.peer_id) not in description.cluster_peers:
            await consensus.raft.confirm_removal(description.cluster_peers)

    async def wait_for_sync(_caller: PeerID, _: None) -> None:
        await consensus.wait_for_sync(timeout_s=_SYNC_S)

    return CONNECT_TO.handler(connect_to) | WAIT_FOR_SYNC.handler(wait_for_sync)


def peer_add_method(
    consensus: ServedConsensus, addresses: SwarmAddresses, describe: Describe
) -> dict[str, Method]:
    """Return ``Cluster.PeerAdd``. A Go daemon that starts with ``--bootstrap`` calls it on a member."""

    async def peer_add(_caller: PeerID, peer: PeerID) -> bytes:
        described = await describe(peer)
        lines = described.addresses[: limits.MAX_ADDRESSES_OF_NEW_PEER]
        named = [split_peer_address(line)[1] for line in lines]
        address = await addresses.first_reachable(peer, named)
        # Without an address, the leader needs an open connection to the peer.
        await _add(consensus, f"/p2p/{peer}" if address is None else str(Multiaddr(address)))
        return encode_description(await describe(peer))

    return CLUSTER_PEER_ADD.handler(peer_add)


async def _add(consensus: ServedConsensus, multiaddr: str) -> None:
    """Add a peer that will not ask again, also while other peers are being added."""
    deadline = trio.current_time() + _PEER_ADD_S
    while True:
        try:
            await consensus.log_add_peer(
                multiaddr, timeout_s=deadline - trio.current_time(), forwarded_by=None
            )
        except ChangeConflict:
            if trio.current_time() + _RETRY_S >= deadline:
                raise
            await trio.sleep(_RETRY_S)
        else:
            return
