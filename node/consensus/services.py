"""Serves IPFS Cluster's Consensus and Cluster methods to other peers."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from importlib import metadata
from typing import TYPE_CHECKING, Final

import trio
from multiaddr import Multiaddr

from keys.peer_id import PeerID
from node import limits
from node.config.peer_multiaddr import split_peer_address
from node.consensus.interface import Operation, ServedConsensus, pinset_of
from node.consensus.loading import until_loaded
from node.consensus.member_addresses import address_method
from node.consensus_config import DIAL_TIMEOUT_S, ConsensusConfig
from node.pinset.stored_state import pages_of
from node.rpc import methods
from node.rpc.limits import SERVED_S, served_timeout_s
from node.rpc.peer_description import (
    Describe,
    PeerDescription,
    Standing,
    encode_description,
    encode_version,
)
from node.rpc.remote_method import Method, RemoteMethod
from node.rpc.streaming import StreamingMethod
from node.rpc.wire import PROTOCOL_ID
from node.swarm.addresses import SwarmAddresses
from pinstate import pin_protobuf
from pinstate.pin import Pin
from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.errors import ChangeConflict, NotAMember, ProposalRefused
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.types import Index

if TYPE_CHECKING:
    from node.swarm.plain_host import PlainHost
    from raft_over_libp2p.host.host import PeerSwarm

VERSION: Final = metadata.version("raft-over-libp2p")

_SYNC_S: Final = 5.0
"""For a new peer to get a leader's first heartbeat, which comes every 0.1 s by default."""
_PEER_ADD_S: Final = 20.0
"""To add a Go peer. It gives up 30 s after its start."""
_RETRY_S: Final = 1.0


def member_methods(
    consensus: ServedConsensus,
    swarm: PeerSwarm | PlainHost,
    addresses: SwarmAddresses,
    describe: Describe,
    config: ConsensusConfig,
) -> dict[str, Method]:
    """Return the methods that every member serves, whether or not it stores content."""
    served_s = served_timeout_s(config.network_timeout_s)
    return (
        cluster_methods(lambda: describe(consensus.peer_id))
        | consensus_methods(consensus, served_s)
        | transfer_method(consensus, served_s)
        | address_method(consensus, addresses)
        | joining_methods(swarm, consensus, config.dial_timeout_s)
        | peer_add_method(consensus, addresses, describe)
    )


def member_streams(consensus: ServedConsensus) -> dict[str, StreamingMethod]:
    """Return the streaming methods that every member serves."""

    async def pinset(index: int) -> AsyncIterator[Pin]:
        try:
            await consensus.raft.wait_applied(Index(index), timeout_s=limits.PINSET_LAG_S)
        except ProposalRefused as error:  # A merge of its old pins would undo newer writes.
            raise ProposalRefused(f"it lags: {error}") from error
        await until_loaded(consensus)
        async for page in pages_of(pinset_of(consensus)):
            for cid, value in page:
                yield pin_protobuf.decode_pin(value, cid)

    return methods.PINSET.stream_handler(pinset)


def description_of(
    consensus: ServedConsensus, addresses: SwarmAddresses, version: str
) -> PeerDescription:
    """Return the description of this peer, without its name and its IPFS daemon."""
    members = [str(peer) for peer in consensus.peers()]
    return PeerDescription(
        id=str(consensus.peer_id),
        addresses=addresses.own_lines(),
        cluster_peers=tuple(members),
        cluster_peers_addresses=tuple(
            line for line in addresses.lines() if line.rpartition("/")[2] in members
        ),
        version=version,
        rpc_protocol_version=PROTOCOL_ID,
    )


def consensus_methods(consensus: ServedConsensus, served_s: float = SERVED_S) -> dict[str, Method]:
    """Return the ``Consensus`` methods that change the pinset or the members.

    A follower forwards the call to the leader, as a Go peer does, unless the leader is the caller.
    Only the leader serves ``LogIfUnchanged``. Each call ends after ``served_s``.
    """

    async def rm_peer(
        peer: PeerID, /, *, timeout_s: float | None, forwarded_by: PeerID | None = None
    ) -> None:
        # Go peers call this again when they missed the answer, and a Go leader then reports success.
        with suppress(NotAMember):
            await consensus.rm_peer(peer, timeout_s=timeout_s, forwarded_by=forwarded_by)

    async def log_if_unchanged(_caller: PeerID, argument: bytes) -> bytes:
        return await consensus.serve_log_if_unchanged(argument, timeout_s=served_s)

    async def non_voters(_caller: PeerID, _: None) -> Standing:
        raft = consensus.raft
        members = raft.configuration()
        ids = [each for each in members.ids if not members.is_voter(each)]
        return Standing(ids, raft.status().cluster_id, raft.is_in_sync)

    def change[T](method: RemoteMethod[T, None], operation: Operation[T]) -> dict[str, Method]:
        async def serve(caller: PeerID, argument: T) -> None:
            await operation(argument, timeout_s=served_s, forwarded_by=caller)

        return method.handler(serve)

    return (
        methods.LOG_IF_UNCHANGED.handler(log_if_unchanged)
        | methods.NON_VOTERS.handler(non_voters)
        | change(methods.LOG_PIN, consensus.log_pin)
        | change(methods.LOG_UNPIN, consensus.log_unpin)
        | change(methods.ADD_PEER, consensus.add_peer)
        | change(methods.RM_PEER, rm_peer)
        | change(methods.LOG_ADD_PEER, consensus.log_add_peer)
        | change(methods.ADD_NON_VOTER, consensus.add_non_voter)
        | change(methods.PROMOTE_PEER, consensus.promote_peer)
        | change(methods.DEMOTE_PEER, consensus.demote_peer)
        | change(methods.CHECK_REMOVAL, consensus.check_removal)
        | change(methods.LOG_RM_PEER, consensus.log_rm_peer)
        | change(methods.CLUSTER_PEER_REMOVE, consensus.log_rm_peer)
    )


def transfer_method(consensus: ServedConsensus, served_s: float = SERVED_S) -> dict[str, Method]:
    """Return the method with which another member has this peer transfer its leadership."""

    async def transfer_leadership(_caller: PeerID, wanted: bytes) -> PeerID:
        target = PeerID.from_bytes(wanted) if wanted else None
        return await consensus.transfer_leadership(target, timeout_s=served_s)

    return methods.TRANSFER_LEADERSHIP.handler(transfer_leadership)


def cluster_methods(describe_self: Callable[[], Awaitable[PeerDescription]]) -> dict[str, Method]:
    """Return the ``Cluster`` methods that every peer may call."""

    async def version(_caller: PeerID, _: None) -> bytes:
        return encode_version(VERSION)

    return methods.CLUSTER_ID.handler(lambda *_: describe_self()) | methods.CLUSTER_VERSION.handler(
        version
    )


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

    return methods.CONNECT_TO.handler(connect_to) | methods.WAIT_FOR_SYNC.handler(wait_for_sync)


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
        await _add_with_retries(
            consensus, f"/p2p/{peer}" if address is None else str(Multiaddr(address))
        )
        return encode_description(await describe(peer))

    return methods.CLUSTER_PEER_ADD.handler(peer_add)


async def _add_with_retries(consensus: ServedConsensus, multiaddr: str) -> None:
    """Add a peer that will not ask again, also while other peers are being added."""
    deadline = trio.current_time() + _PEER_ADD_S
    while True:
        try:
            return await consensus.log_add_peer(multiaddr, timeout_s=time_left_s(deadline))
        except ChangeConflict:
            if trio.current_time() + _RETRY_S >= deadline:
                raise
            await trio.sleep(_RETRY_S)
