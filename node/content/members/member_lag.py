"""Asks the leader whether a Go member lags behind the log.

A Go member does not tell which entries it has applied. Its pins do not show that either, because a list can
change a pin, or bring it back, with the same timestamp (``pin_dates``).
"""

from contextlib import suppress
from typing import Final

import trio

from keys.peer_id import PeerID
from node import limits
from node.consensus import Consensus
from node.rpc.client import RpcClient
from node.rpc.errors import MethodMissing
from node.rpc.methods import PEER_REPORT

_PAUSES_S: Final = (0, 0.1, 0.4, 1.5)
"""Before each question. While users write, even a healthy member lacks the latest entries."""


async def is_lagging(peer: PeerID, consensus: Consensus, client: RpcClient) -> bool:
    """Tell whether ``peer`` keeps lacking an entry that this peer has applied. Raises ``CALL_FAILED``.

    The result is False without a Python leader, because no other member knows.
    """
    needed = consensus.status().core.applied_index
    for pause_s in _PAUSES_S:
        await trio.sleep(pause_s)
        core = consensus.status().core
        lags = {str(each.peer): each.lag_entries for each in core.peers}
        if core.leader and core.leader not in {core.server_id, str(peer)}:
            with suppress(MethodMissing):
                leader = PeerID.parse(core.leader)
                report = await PEER_REPORT.call(client, leader, None, timeout_s=limits.CONFIRM_S)
                members = report.leader.members if report.leader else {}
                lags = {member: each.lag_entries for member, each in members.items()}
        # The lag counts from the end of the leader's log, which has all entries that this peer has applied.
        if core.applied_index - lags.get(str(peer), 0) >= needed:
            return False
    return True
