"""Serves IPFS Cluster's Consensus and Cluster methods to other peers."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Protocol, TypeVar

from keys.peer_id import PeerID
from node.rpc.limits import SERVED_S
from node.rpc.methods import (
    ADD_PEER,
    CLUSTER_ID,
    CLUSTER_PEER_REMOVE,
    CLUSTER_VERSION,
    LOG_ADD_PEER,
    LOG_IF_UNCHANGED,
    LOG_PIN,
    LOG_RM_PEER,
    LOG_UNPIN,
    RM_PEER,
)
from node.rpc.server import Method
from node.rpc.wire import EMPTY_STRUCT, decode_bytes
from pinstate.multiaddr_check import parse_multiaddr
from pinstate.pin import Pin
from pinstate.pin_msgpack import decode_pin
from raft_over_libp2p.errors import NotAMember

if TYPE_CHECKING:
    from node.consensus import Consensus


T_contra = TypeVar("T_contra", contravariant=True)


class _Operation(Protocol[T_contra]):
    def __call__(
        self, argument: T_contra, /, *, timeout_s: float | None, forwarded_by: PeerID | None
    ) -> Awaitable[None]: ...


def consensus_methods(consensus: Consensus) -> dict[str, Method]:
    """Return the ``Consensus`` methods that change the pinset or the members.

    A follower forwards the call to the leader, as a Go peer does, unless the leader is the caller.
    Only the leader serves ``LogIfUnchanged``.
    """

    async def rm_peer(
        peer: PeerID, /, *, timeout_s: float | None, forwarded_by: PeerID | None
    ) -> None:
        # Go peers call this again when they missed the answer, and a Go leader then reports success.
        with suppress(NotAMember):
            await consensus.rm_peer(peer, timeout_s=timeout_s, forwarded_by=forwarded_by)

    async def log_if_unchanged(_caller: PeerID, argument: bytes) -> bytes:
        return await consensus.serve_log_if_unchanged(argument, timeout_s=SERVED_S)

    return {
        str(LOG_IF_UNCHANGED): log_if_unchanged,
        str(LOG_PIN): _method(consensus.log_pin, _pin),
        str(LOG_UNPIN): _method(consensus.log_unpin, _pin),
        str(ADD_PEER): _method(consensus.add_peer, _peer),
        str(RM_PEER): _method(rm_peer, _peer),
        str(LOG_ADD_PEER): _method(consensus.log_add_peer, _multiaddr),
        str(LOG_RM_PEER): _method(consensus.log_rm_peer, _peer),
        str(CLUSTER_PEER_REMOVE): _method(consensus.log_rm_peer, _peer),
    }


def cluster_methods(
    identity_reply: Callable[[], Awaitable[bytes]], version_reply: bytes
) -> dict[str, Method]:
    """Return the ``Cluster`` methods that every peer may call."""

    async def cluster_id(_caller: PeerID, _argument: bytes) -> bytes:
        return await identity_reply()

    async def version(_caller: PeerID, _argument: bytes) -> bytes:
        return version_reply

    return {str(CLUSTER_ID): cluster_id, str(CLUSTER_VERSION): version}


def _method(operation: _Operation[T_contra], decode: Callable[[bytes], T_contra]) -> Method:
    async def serve(caller: PeerID, argument: bytes) -> bytes:
        await operation(decode(argument), timeout_s=SERVED_S, forwarded_by=caller)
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
