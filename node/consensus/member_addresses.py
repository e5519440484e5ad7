"""Logs the addresses that members announce, and learns those that the log lacks.

A Go leader logs no addresses, and a snapshot has none. So a peer asks the leader for them.
"""

import logging
import math
from contextlib import suppress
from typing import Final

import trio

from keys.peer_id import PeerID
from node.config.peer_multiaddr import split_peer_address
from node.consensus.interface import ServedConsensus
from node.rpc.asking import ask_description
from node.rpc.client import RpcClient
from node.rpc.methods import LOG_PEER_ADDRESS
from node.rpc.remote_method import Method
from node.swarm.addresses import SwarmAddresses
from pinstate.log_op import LogOp, OpCodec
from raft_over_libp2p.errors import NotAMember, NotLeader, ProposalRefused, RaftError
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.types import ServerID

logger = logging.getLogger(__name__)

_CALL_S: Final = 10.0
_LOG_S: Final = 4.0
_SETTLE_S: Final = 2.0
"""The leader needs a moment to learn the addresses of a new member, or to log those that it knows."""
_ASK_EVERY_S: Final = 30.0


async def log_address(consensus: ServedConsensus, op: LogOp) -> None:
    """Commit the address in ``op``. Only the leader can do this."""
    await consensus.raft.apply(OpCodec().encode(op), timeout_s=_LOG_S)


def address_method(consensus: ServedConsensus, addresses: SwarmAddresses) -> dict[str, Method]:
    """Return the method that logs the address of the caller, if it is a member and answers there."""

    async def log_peer_address(caller: PeerID, multiaddr: bytes) -> None:
        raft, op = consensus.raft, LogOp.add_peer(multiaddr)
        if op.peer != caller.multihash:
            raise ProposalRefused(f"{caller} may announce only its own address")
        if not raft.is_leader:
            raise NotLeader(raft.leader())
        try:
            await addresses.reach(caller, op.multiaddr, timeout_s=addresses.dial_timeout_s)
        except DialFailed as error:
            raise ProposalRefused(f"cannot connect to {caller}: {error}") from error
        if not raft.configuration().has(ServerID(str(caller))):
            raise NotAMember(f"{caller} is not a member of this cluster")
        await log_address(consensus, op)

    return LOG_PEER_ADDRESS.handler(log_peer_address)


async def keep_learning_addresses(
    consensus: ServedConsensus, addresses: SwarmAddresses, client: RpcClient
) -> None:
    """Learn missing addresses soon after each change of the members, and regularly, until cancelled."""
    while True:
        with suppress(RaftError):
            await consensus.wait_for_sync(timeout_s=math.inf)
        await trio.sleep(_SETTLE_S)
        with suppress(RaftError):
            members = consensus.raft.configuration()
            # The program may know the addresses itself, so a failure is no reason for a warning.
            await learn_missing_addresses(consensus, addresses, client, logging.DEBUG)
            with trio.move_on_after(_ASK_EVERY_S):
                while consensus.raft.configuration() == members:
                    await consensus.raft.observed()


async def learn_missing_addresses(
    consensus: ServedConsensus, addresses: SwarmAddresses, client: RpcClient, log_level: int
) -> None:
    """Ask the leader, a Go or Python peer, for the missing addresses of members.

    Failures are logged with ``log_level``.

    Raises:
        NoLeader: this peer knows no leader.

    """
    own, leader = consensus.peer_id, consensus.leader()
    missing = [peer for peer in consensus.peers() if peer != own and not addresses.known(peer)]
    if not missing or leader == own:
        return
    described = await ask_description(client, leader, timeout_s=_CALL_S)
    if described.error:
        names = ", ".join(map(str, missing))
        logger.log(log_level, "no known address for %s: %s", names, described.error)
    for line in (*described.addresses, *described.cluster_peers_addresses):
        try:
            peer = PeerID.parse(split_peer_address(line)[0])
            multiaddr = LogOp.add_peer(line).multiaddr
        except ValueError as error:
            logger.log(log_level, "ignoring a malformed address from %s: %s", leader, error)
            continue
        if peer in missing:
            addresses.remember(peer, multiaddr)
