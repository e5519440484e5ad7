"""Gives a member a vote, or takes it away.

Invariants
----------
- Only a promotion gives a non-voter a vote. A leader that does not know non-voters gets no request
  that concerns one: the methods have names of their own, which it refuses.
- A member is demoted only after it has answered a call that Go peers do not serve. A Go daemon waits
  for its vote at each start, and ends if it gets none.
- Each change follows ``node.consensus.majority_rule``.
- A member that waits for its promotion stays a non-voter. It does not become a learner, because a leader
  removes a silent learner, and the member holds content.
- The leader makes one short attempt. The member that was asked repeats it until its time is over.
"""

from collections.abc import Awaitable, Callable, Collection
from typing import Final, NoReturn, TypeAlias

import trio

from keys.peer_id import PeerID
from node.consensus.forwarding import Forwarder, RemoteCall
from node.consensus.majority_rule import CheckedChange, change_voters, committed_status, refusal
from node.consensus.voter_survey import check_successor
from node.rpc.errors import MethodMissing, RpcError
from node.rpc.methods import DEMOTE_PEER, NON_VOTERS, PROMOTE_PEER
from node.rpc.peer_report import RelayReport
from node.rpc.remote_method import RemoteMethod
from raft_over_libp2p.core.membership_change import ChangeKind
from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.errors import (
    ChangeConflict,
    ChangeInProgress,
    OutcomeUnknown,
    ProposalRefused,
)
from raft_over_libp2p.types import ServerID, Suffrage

_Attempt: TypeAlias = Callable[[ServerID, float], Awaitable[None]]
"""Runs on the leader. Takes the member and the deadline."""

_ASK_S: Final = 3.0
"""For a member to show that it knows non-voters."""
_RETRY_S: Final = 0.25
_LEAST_ATTEMPT_S: Final = 3.0
"""No further attempt begins with less time left, because its outcome could be unknown."""


async def refuse_leader(leader: PeerID, _timeout_s: float) -> NoReturn:
    """Refuse a change that concerns a non-voter, because ``leader`` lacks the method for it."""
    raise ChangeConflict(
        f"the leader {leader} is a Go peer or runs an earlier release, so it cannot add, promote or "
        "demote a non-voter. Nothing was changed. Stop that peer until another one leads"
    )


class Voters:
    """Promotes and demotes members, on any member. Errors are those of ``Consensus``."""

    def __init__(self, forwarder: Forwarder, relay_report: Callable[[], RelayReport]) -> None:
        self._raft = forwarder.raft
        self._forwarder = forwarder
        self._relay_report = relay_report

    async def promote(
        self, peer: PeerID, *, timeout_s: float | None, forwarded_by: PeerID | None
    ) -> None:
        """Make ``peer`` a voter once it has caught up. Does nothing if it is a voter."""
        await self._change(self._promote, PROMOTE_PEER, peer, timeout_s, forwarded_by)

    async def demote(
        self, peer: PeerID, *, timeout_s: float | None, forwarded_by: PeerID | None
    ) -> None:
        """Make ``peer`` a non-voter, unless it is one. A leader transfers its leadership first."""
        await self._change(self._demote, DEMOTE_PEER, peer, timeout_s, forwarded_by)

    async def _change(
        self,
        attempt: _Attempt,
        method: RemoteMethod[PeerID, None],
        peer: PeerID,
        timeout_s: float | None,
        forwarded_by: PeerID | None,
    ) -> None:
        deadline = self._forwarder.deadline_after(timeout_s)
        while True:
            try:
                return await self._forwarder.run_at_leader(
                    lambda left_s: attempt(ServerID(str(peer)), trio.current_time() + left_s),
                    RemoteCall(method, peer),
                    at_go_leader=refuse_leader,
                    timeout_s=time_left_s(deadline),
                    forwarded_by=forwarded_by,
                )
            except ChangeInProgress:
                if forwarded_by is not None or time_left_s(deadline) < _LEAST_ATTEMPT_S:
                    raise
                await trio.sleep(_RETRY_S)

    # -- on the leader

    async def _promote(self, member: ServerID, deadline: float) -> None:
        if await self._suffrage_of(member, deadline) is not Suffrage.VOTER:
            kind: Final = ChangeKind.ADD_VOTER
            await change_voters(self._raft(), kind, member, timeout_s=time_left_s(deadline))

    async def _demote(self, member: ServerID, deadline: float) -> None:
        raft = self._raft()
        kind: Final = ChangeKind.DEMOTE_VOTER

        async def before_change(checked: CheckedChange) -> None:
            if member == raft.server_id:
                client, working = self._forwarder.client, checked.working
                await check_successor(
                    raft, client, checked, self._relay_report, timeout_s=time_left_s(deadline)
                )
                voters = sorted(checked.voters, key=lambda voter: (voter not in working, voter))
                await self._hand_over(voters, deadline)
            if doubt := await self._doubt_about(member, deadline):
                reason = f"{doubt}. A Go peer without a vote would not start again"
                raise refusal(kind, member, reason)

        if await self._suffrage_of(member, deadline) is not Suffrage.NONVOTER:
            await change_voters(
                raft, kind, member, timeout_s=time_left_s(deadline), before_change=before_change
            )

    async def _hand_over(self, voters: Collection[ServerID], deadline: float) -> NoReturn:
        """Transfer leadership to the first of ``voters`` that can demote this peer."""
        raft = self._raft()
        not_done = f"{raft.server_id} was not demoted"
        for voter in voters:
            if not await self._doubt_about(voter, deadline):
                try:
                    await raft.leadership_transfer(voter, timeout_s=time_left_s(deadline))
                except OutcomeUnknown as error:
                    raise ProposalRefused(f"{not_done}: {error}") from error
                raise ChangeInProgress(f"{not_done} yet, but {voter} leads now: try again")
        raise ChangeConflict(
            f"{not_done}: it is the leader, and no other voter could demote it. They are Go peers, run "
            "an earlier release, or do not answer"
        )

    async def _suffrage_of(self, member: ServerID, deadline: float) -> Suffrage | None:
        """Return the suffrage of ``member`` in the cluster's committed configuration."""
        core = await committed_status(self._raft(), deadline)
        return core.configuration.suffrage(member)

    async def _doubt_about(self, member: ServerID, deadline: float) -> str:
        """Return why ``member`` may not know non-voters, or an empty text if it knows them."""
        timeout_s = min(_ASK_S, time_left_s(deadline))
        try:
            await NON_VOTERS.call(
                self._forwarder.client, PeerID.parse(member), None, timeout_s=timeout_s
            )
        except MethodMissing:
            return "it is a Go peer, or runs an earlier release"
        except RpcError as error:
            return f"it does not answer, so it may be a Go peer ({error})"
        return ""
