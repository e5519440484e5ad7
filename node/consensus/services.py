"""Serves IPFS Cluster's Consensus and Cluster methods to other peers."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from importlib import metadata
from typing import TYPE_CHECKING, Final, TypeVar

from keys.peer_id import PeerID
from node import limits
from node.consensus.interface import Operation, ServedConsensus, pinset_of
from node.consensus.joining import joining_methods, peer_add_method
from node.consensus.loading import until_loaded
from node.consensus.member_addresses import address_method
from node.consensus.membership import CHECK_REMOVAL
from node.consensus_config import ConsensusConfig
from node.pinset.stored_state import pages_of
from node.rpc.limits import SERVED_S, served_timeout_s
from node.rpc.methods import (
    ADD_NON_VOTER,
    ADD_PEER,
    CLUSTER_ID,
    CLUSTER_PEER_REMOVE,
    CLUSTER_VERSION,
    DEMOTE_PEER,
    LOG_ADD_PEER,
    LOG_IF_UNCHANGED,
    LOG_PIN,
    LOG_RM_PEER,
    LOG_UNPIN,
    NON_VOTERS,
    PINSET,
    PROMOTE_PEER,
    RM_PEER,
    TRANSFER_LEADERSHIP,
)
from node.rpc.peer_description import Describe, PeerDescription, encode_description, encode_version
from node.rpc.server import Method
from node.rpc.streaming import StreamingMethod
from node.rpc.wire import EMPTY_STRUCT, PROTOCOL_ID, decode_bytes, encode_bytes, encode_object
from node.swarm.addresses import SwarmAddresses
from pinstate import go_msgpack, pin_protobuf
from pinstate.multiaddr_check import parse_multiaddr
from pinstate.pin import Pin
from pinstate.pin_msgpack import decode_pin, encode_pin
from raft_over_libp2p.errors import NotAMember, ProposalRefused
from raft_over_libp2p.types import Index

if TYPE_CHECKING:
    from node.swarm.plain_host import PlainHost
    from raft_over_libp2p.host.host import PeerSwarm

VERSION: Final = metadata.version("raft-over-libp2p")

_T = TypeVar("_T")


def member_methods(
    consensus: ServedConsensus,
    swarm: PeerSwarm | PlainHost,
    addresses: SwarmAddresses,
    describe: Describe,
    config: ConsensusConfig,
) -> dict[str, Method]:
    """Return the methods that every member serves, whether or not it stores content."""

    async def encoded_self() -> bytes:
        return encode_description(await describe(consensus.peer_id))

    served_s = served_timeout_s(config.network_timeout_s)
    return (
        cluster_methods(encoded_self, encode_version(VERSION))
        | consensus_methods(consensus, served_s)
        | transfer_method(consensus, served_s)
        | address_method(consensus, addresses)
        | joining_methods(swarm, consensus, config.dial_timeout_s)
        | peer_add_method(consensus, addresses, describe)
    )


def member_streams(consensus: ServedConsensus) -> dict[str, StreamingMethod]:
    """Return the streaming methods that every member serves."""

    async def pinset(_caller: PeerID, arguments: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        index = 0
        async for argument in arguments:
            index = max(index, go_msgpack.read_int(go_msgpack.unpack_first(argument)))
        try:
            await consensus.raft.wait_applied(Index(index), timeout_s=limits.PINSET_LAG_S)
        except ProposalRefused as error:  # A merge of its old pins would undo newer writes.
            raise ProposalRefused(f"it lags: {error}") from error
        await until_loaded(consensus)
        async for page in pages_of(pinset_of(consensus)):
            for cid, value in page:
                yield encode_pin(pin_protobuf.decode_pin(value, cid))

    return {str(PINSET): pinset}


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
        peer: PeerID, /, *, timeout_s: float | None, forwarded_by: PeerID | None
    ) -> None:
        # Go peers call this again when they missed the answer, and a Go leader then reports success.
        with suppress(NotAMember):
            await consensus.rm_peer(peer, timeout_s=timeout_s, forwarded_by=forwarded_by)

    async def log_if_unchanged(_caller: PeerID, argument: bytes) -> bytes:
        return await consensus.serve_log_if_unchanged(argument, timeout_s=served_s)

    async def non_voters(_caller: PeerID, _argument: bytes) -> bytes:
        raft = consensus.raft
        members = raft.configuration()
        ids = [each for each in members.ids if not members.is_voter(each)]
        return encode_object(
            {"ids": ids, "cluster_id": raft.status().cluster_id, "is_in_sync": raft.is_in_sync}
        )

    return {
        str(LOG_IF_UNCHANGED): log_if_unchanged,
        str(LOG_PIN): _method(consensus.log_pin, _pin, served_s),
        str(LOG_UNPIN): _method(consensus.log_unpin, _pin, served_s),
        str(ADD_PEER): _method(consensus.add_peer, _peer, served_s),
        str(RM_PEER): _method(rm_peer, _peer, served_s),
        str(LOG_ADD_PEER): _method(consensus.log_add_peer, _multiaddr, served_s),
        str(ADD_NON_VOTER): _method(consensus.add_non_voter, _multiaddr, served_s),
        str(PROMOTE_PEER): _method(consensus.promote_peer, _peer, served_s),
        str(DEMOTE_PEER): _method(consensus.demote_peer, _peer, served_s),
        str(NON_VOTERS): non_voters,
        str(CHECK_REMOVAL): _method(consensus.check_removal, _peer, served_s),
        str(LOG_RM_PEER): _method(consensus.log_rm_peer, _peer, served_s),
        str(CLUSTER_PEER_REMOVE): _method(consensus.log_rm_peer, _peer, served_s),
    }


def transfer_method(consensus: ServedConsensus, served_s: float = SERVED_S) -> dict[str, Method]:
    """Return the method with which another member has this peer transfer its leadership."""

    async def transfer_leadership(_caller: PeerID, argument: bytes) -> bytes:
        wanted = decode_bytes(argument)
        target = PeerID.from_bytes(wanted) if wanted else None
        leader = await consensus.transfer_leadership(target, timeout_s=served_s)
        return encode_bytes(leader.multihash)

    return {str(TRANSFER_LEADERSHIP): transfer_leadership}


def cluster_methods(
    identity_reply: Callable[[], Awaitable[bytes]], version_reply: bytes
) -> dict[str, Method]:
    """Return the ``Cluster`` methods that every peer may call."""

    async def cluster_id(_caller: PeerID, _argument: bytes) -> bytes:
        return await identity_reply()

    async def version(_caller: PeerID, _argument: bytes) -> bytes:
        return version_reply

    return {str(CLUSTER_ID): cluster_id, str(CLUSTER_VERSION): version}


def _method(operation: Operation[_T], decode: Callable[[bytes], _T], served_s: float) -> Method:
    async def serve(caller: PeerID, argument: bytes) -> bytes:
        await operation(decode(argument), timeout_s=served_s, forwarded_by=caller)
        return EMPTY_STRUCT

    return serve


def _pin(argument: bytes) -> Pin:
    try:
        return decode_pin(argument)
    except ValueError as error:
        raise ValueError(f"the argument is not a pin: {error}") from error


def _peer(argument: bytes) -> PeerID:
    return PeerID.from_bytes(decode_bytes(argument))


def _multiaddr(argument: bytes) -> str:
    return str(parse_multiaddr(decode_bytes(argument)))
