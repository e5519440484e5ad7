"""Transfers leadership, whichever member is asked.

A Python leader accepts the request of any trusted peer by RPC. Go peers have no such method, so
the target itself must be asked, and takes the lead from a Go leader (``takeover``).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

from keys.peer_id import PeerID
from node.peers.takeover import Takeover
from node.rpc.client import RpcClient
from node.rpc.error_codes import decode_error
from node.rpc.errors import CallNotSent, CallOutcomeUnknown, MethodMissing, RemoteError
from node.rpc.methods import TRANSFER_LEADERSHIP
from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.errors import (
    ChangeConflict,
    NoLeader,
    NotLeader,
    OutcomeUnknown,
    ProposalRefused,
)

if TYPE_CHECKING:
    from node.consensus import Consensus

_PAUSE_S: Final = 0.2


class LeadershipTransfer:
    """Transfers leadership on the leader: on this peer, or by RPC on another one."""

    def __init__(self, consensus: Consensus, client: RpcClient, takeover: Takeover) -> None:
        self._consensus = consensus
        self._client = client
        self._takeover = takeover

    async def transfer(self, target: PeerID | None, *, timeout_s: float) -> PeerID:
        """Transfer leadership to ``target``, or to the voter with the longest log.

        Returns the new leader. Does nothing if ``target`` is the leader. If the leader is gone, the call
        waits for the election. Without a ``target``, another winner is the result. No peer takes the
        lead from a Go ``target`` during its term.

        Raises:
            NoLeader, NotLeader, ProposalRefused: ``target`` is definitely not the leader.
            OutcomeUnknown: ``target`` may be the leader.

        """
        raft, deadline = self._consensus.raft, trio.current_time() + timeout_s
        first = leader = PeerID.parse(await raft.wait_for_leader(timeout_s=timeout_s))
        while (leader != target) if target else (leader == first):
            try:
                with self._takeover.choosing(target, raft.current_term + 1):
                    return await self._ask(leader, target, time_left_s(deadline))
            except (NotLeader, NoLeader, CallNotSent) as error:
                # Followers name a stopped or restarted leader until the next election. The refusal of
                # another peer that does not lead arrives as ``NoLeader``.
                if time_left_s(deadline) < 2 * _PAUSE_S:
                    if not isinstance(error, CallNotSent):
                        raise
                    raise ProposalRefused(f"leadership was not transferred: {error}") from error
            await trio.sleep(_PAUSE_S)
            leader = PeerID.parse(await raft.wait_for_leader(timeout_s=time_left_s(deadline)))
        with self._takeover.choosing(target, raft.current_term):
            return leader

    async def _ask(self, leader: PeerID, target: PeerID | None, timeout_s: float) -> PeerID:
        if leader == self._consensus.peer_id:
            return await self._consensus.transfer_leadership(target, timeout_s=timeout_s)
        wanted = target.multihash if target else b""
        try:
            return await TRANSFER_LEADERSHIP.call(self._client, leader, wanted, timeout_s=timeout_s)
        except CallOutcomeUnknown as error:
            raise OutcomeUnknown(f"leadership may have been transferred: {error}") from error
        except MethodMissing as error:
            if target != self._consensus.peer_id:
                raise ChangeConflict(
                    f"leadership stays with {leader}: a Go peer cannot transfer it. Send the request to "
                    "the Python voter that shall lead, and name that voter"
                ) from error
        except RemoteError as error:
            raise decode_error(str(error)) from error
        await self._takeover.take_now(timeout_s=timeout_s)
        return self._consensus.peer_id
