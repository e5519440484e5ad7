"""Transfers leadership, whichever member is asked.

A Python leader accepts the request of any trusted peer by RPC. Go peers have no such method: a Go
leader transfers leadership only when it is stopped.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from keys.errors import InvalidPeerID
from keys.peer_id import PeerID
from node.rpc.client import CallNotSent, CallOutcomeUnknown, RemoteError, RpcClient
from node.rpc.error_codes import decode_error
from node.rpc.methods import TRANSFER_LEADERSHIP
from node.rpc.wire import ErrorType, decode_bytes, encode_bytes
from raft_over_libp2p.errors import (
    ChangeConflict,
    MalformedMessage,
    OutcomeUnknown,
    ProposalRefused,
)

if TYPE_CHECKING:
    from node.consensus import Consensus


class LeadershipTransfer:
    """Transfers leadership on the leader: on this peer, or by RPC on another one."""

    def __init__(self, consensus: Consensus, client: RpcClient) -> None:
        self._consensus = consensus
        self._client = client

    async def transfer(self, target: PeerID | None, *, timeout_s: float) -> PeerID:
        """Transfer leadership to ``target``, or to the voter with the longest log.

        Returns the new leader. Does nothing if ``target`` is the leader.

        Raises:
            NoLeader, NotLeader, ProposalRefused: ``target`` is definitely not the leader.
            OutcomeUnknown: ``target`` may be the leader.

        """
        leader = self._consensus.leader()
        if target == leader:
            return leader
        if leader == self._consensus.peer_id:
            return await self._consensus.transfer_leadership(target, timeout_s=timeout_s)
        return await self._ask(leader, target, timeout_s)

    async def _ask(self, leader: PeerID, target: PeerID | None, timeout_s: float) -> PeerID:
        argument = encode_bytes(target.multihash if target else b"")
        try:
            reply = await self._client.call(
                leader, TRANSFER_LEADERSHIP, argument, timeout_s=timeout_s
            )
            return PeerID.from_bytes(decode_bytes(reply))
        except CallNotSent as error:
            raise ProposalRefused(f"leadership was not transferred: {error}") from error
        except (CallOutcomeUnknown, MalformedMessage, InvalidPeerID) as error:
            raise OutcomeUnknown(f"leadership may have been transferred: {error}") from error
        except RemoteError as error:
            if error.error_type is ErrorType.SERVER:
                raise ChangeConflict(
                    f"leadership stays with {leader}: a Go peer transfers it only when it is stopped"
                ) from error
            raise decode_error(str(error)) from error
