"""Gives a member a vote, or takes it away.

Invariants
----------
- Only a promotion gives a non-voter a vote. A leader that does not know non-voters gets no request
  that concerns one: the methods have names of their own, which it refuses.
- A member is demoted only after it has answered a call that Go peers do not serve. A Go daemon waits
  for its vote at each start, and ends if it gets none.
- Before a change, a majority of the future voters has just stored a new entry. A member that is to be
  promoted has stored it too. So the cluster can commit the change.
- A member that waits for its promotion stays a non-voter. It does not become a learner, because a leader
  removes a silent learner, and the member holds content.
- The leader makes one short attempt. The member that was asked repeats it until its time is over.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from typing import TYPE_CHECKING, Final, NoReturn, TypeAlias

import trio

from keys.peer_id import PeerID
from node import limits
from node.consensus.forwarding import Forwarder
from node.rpc.client import CallNotSent, CallOutcomeUnknown, RemoteCall, RemoteError
from node.rpc.methods import DEMOTE_PEER, NON_VOTERS, PROMOTE_PEER
from node.rpc.wire import EMPTY_STRUCT, ErrorType, ServiceID, encode_bytes
from raft_over_libp2p.core.quorum import majority
from raft_over_libp2p.errors import (
    ChangeConflict,
    ChangeInProgress,
    NotAMember,
    OutcomeUnknown,
    ProposalRefused,
)
from raft_over_libp2p.types import Index, ServerID, Suffrage

if TYPE_CHECKING:
    from pinstate.state import PinState
    from raft_over_libp2p.raft.raft import Raft

_Attempt: TypeAlias = Callable[[ServerID, float], Awaitable[None]]
"""Runs on the leader. Takes the member and the deadline."""

_ASK_S: Final = 3.0
"""For a member to show that it knows non-voters."""
_POLL_S: Final = 0.02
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

    def __init__(self, raft: Callable[[], Raft[bytes, PinState]], forwarder: Forwarder) -> None:
        """``raft()`` returns the running server, or raises ``ProposalRefused`` after a shutdown."""
        self._raft = raft
        self._forwarder = forwarder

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
        method: ServiceID,
        peer: PeerID,
        timeout_s: float | None,
        forwarded_by: PeerID | None,
    ) -> None:
        timeout_s = self._forwarder.default_timeout_s if timeout_s is None else timeout_s
        deadline = trio.current_time() + timeout_s
        while True:
            try:
                await self._forwarder.run_at_leader(
                    self._raft(),
                    lambda left_s: attempt(ServerID(str(peer)), trio.current_time() + left_s),
                    RemoteCall(method, encode_bytes(peer.multihash)),
                    at_go_leader=refuse_leader,
                    timeout_s=deadline - trio.current_time(),
                    forwarded_by=forwarded_by,
                )
            except ChangeInProgress:
                if forwarded_by is not None or _left_s(deadline) < _LEAST_ATTEMPT_S:
                    raise
                await trio.sleep(_RETRY_S)
            else:
                return

    # -- on the leader

    async def _promote(self, member: ServerID, deadline: float) -> None:
        raft = self._raft()
        index = await self._committed_configuration(member, deadline)
        configuration = raft.configuration()
        if configuration.is_voter(member):
            return
        refusal = f"{member} was not promoted"
        voters = {*configuration.voters, member}
        working = await self._working(voters, deadline, needed=member)
        if member not in working:
            status = raft.status()
            if reason := status.unusable.get(member):
                raise ChangeConflict(f"{refusal}: it {reason}")
            seen = status.peers.get(member)
            silent_s = None if seen is None else seen.last_contact_s
            if seen is None or silent_s is None or silent_s > limits.SILENT_MEMBER_S:
                raise ChangeConflict(f"{refusal}: it does not respond to the leader")
            raise ChangeInProgress(
                f"{refusal}: it has not caught up yet, and lacks {seen.lag_entries} entries"
            )
        _check_majority(voters, working, refusal)
        await raft.add_voter(member, prev_index=index, timeout_s=_left_s(deadline))

    async def _demote(self, member: ServerID, deadline: float) -> None:
        raft = self._raft()
        index = await self._committed_configuration(member, deadline)
        configuration = raft.configuration()
        if configuration.suffrage(member) is Suffrage.NONVOTER:
            return
        refusal = f"{member} was not demoted"
        voters = set(configuration.voters) - {member}
        if not voters:
            raise ChangeConflict(f"{refusal}: it is the only voter. Promote another member first")
        if member != raft.server_id and (doubt := await self._doubt_about(member, deadline)):
            raise ChangeConflict(
                f"{refusal}: {doubt}. A Go peer without a vote would not start again"
            )
        working = await self._working(voters, deadline)
        _check_majority(voters, working, refusal)
        if member == raft.server_id:
            await self._hand_over(sorted(voters, key=lambda v: (v not in working, v)), deadline)
        await raft.demote_voter(member, prev_index=index, timeout_s=_left_s(deadline))

    async def _hand_over(self, voters: Collection[ServerID], deadline: float) -> NoReturn:
        """Transfer leadership to the first of ``voters`` that can demote this peer."""
        raft = self._raft()
        refusal = f"{raft.server_id} was not demoted"
        for voter in voters:
            if not await self._doubt_about(voter, deadline):
                try:
                    await raft.leadership_transfer(voter, timeout_s=_left_s(deadline))
                except OutcomeUnknown as error:
                    raise ProposalRefused(f"{refusal}: {error}") from error
                raise ChangeInProgress(f"{refusal} yet, but {voter} leads now: try again")
        raise ChangeConflict(
            f"{refusal}: it is the leader, and no other voter could demote it. They are Go peers, run "
            "an earlier release, or do not answer"
        )

    async def _committed_configuration(self, member: ServerID, deadline: float) -> Index:
        """Return the index of the cluster's configuration, which is committed and has ``member``."""
        raft = self._raft()
        await raft.verify_leader(timeout_s=_left_s(deadline))
        core = raft.status().core
        if not core.configuration_committed:
            raise ChangeInProgress("another membership change is open: try again")
        if not core.configuration.has(member):
            raise NotAMember(f"{member} is not a member of this cluster")
        return core.configuration_index

    async def _doubt_about(self, member: ServerID, deadline: float) -> str:
        """Return why ``member`` may not know non-voters, or an empty text if it knows them."""
        timeout_s = min(_ASK_S, _left_s(deadline))
        try:
            await self._forwarder.client.call(
                PeerID.parse(member), NON_VOTERS, EMPTY_STRUCT, timeout_s=timeout_s
            )
        except (CallNotSent, CallOutcomeUnknown, RemoteError) as error:
            if isinstance(error, RemoteError) and error.error_type is ErrorType.SERVER:
                return "it is a Go peer, or runs an earlier release"
            return f"it does not answer, so it may be a Go peer ({error})"
        return ""

    async def _working(
        self, voters: set[ServerID], deadline: float, needed: ServerID | None = None
    ) -> set[ServerID]:
        """Return those of ``voters`` that store a new entry within an election timeout (thesis 4.2.1).

        Returns early when they are a majority that includes ``needed``. An earlier acknowledgement
        would not show that a member still has its log, and space on its disk.
        """
        raft = self._raft()
        try:
            index = await raft.barrier(timeout_s=_left_s(deadline))
        except OutcomeUnknown as error:
            raise ProposalRefused(f"the members were not changed: {error}") from error
        end = min(deadline, trio.current_time() + raft.reloadable_config().election_timeout_s)
        while True:
            stored = {peer.peer for peer in raft.status().core.peers if peer.match_index >= index}
            working = voters & {raft.server_id, *stored}
            is_enough = len(working) >= majority(len(voters)) and needed in {None, *working}
            if is_enough or trio.current_time() >= end:
                return working
            await trio.sleep(_POLL_S)


def _check_majority(voters: set[ServerID], working: set[ServerID], refusal: str) -> None:
    if len(working) < majority(len(voters)):
        raise ChangeConflict(
            f"{refusal}: writes would stop, because only {len(working)} of the {len(voters)} voters "
            f"would work. These are down or lag: {', '.join(sorted(voters - working))}"
        )


def _left_s(deadline: float) -> float:
    return deadline - trio.current_time()
