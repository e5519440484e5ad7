"""Transfers leadership, whichever member is asked.

A Python leader accepts the request of any trusted peer by RPC. Go peers have no such method: a Go
leader transfers leadership only when it is stopped.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from keys.peer_id import PeerID
from node.rpc.client import RpcClient
from node.rpc.error_codes import decode_error
from node.rpc.errors import CallNotSent, CallOutcomeUnknown, MethodMissing, RemoteError
from node.rpc.methods import TRANSFER_LEADERSHIP
from raft_over_libp2p.errors import ChangeConflict, OutcomeUnknown, ProposalRefused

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
        wanted = target.multihash if target else b""
        try:
            return await TRANSFER_LEADERSHIP.call(self._client, leader, wanted, timeout_s=timeout_s)
        except CallNotSent as error:
            raise ProposalRefused(f"leadership was not transferred: {error}") from error
        except CallOutcomeUnknown as error:
            raise OutcomeUnknown(f"leadership may have been transferred: {error}") from error
        except MethodMissing as error:
            raise ChangeConflict(
                f"leadership stays with {leader}: a Go peer transfers it only when it is stopped"
            ) from error
        except RemoteError as error:
            raise decode_error(str(error)) from error
