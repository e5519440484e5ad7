"""How a server starts an election (Raft §5.2; pre-vote, thesis 9.6; mixed-cluster rules 9, 10, 22, 23)."""

from dataclasses import dataclass
from enum import Enum
from typing import Final

from raft_over_libp2p.core.messages import (
    ErrorResponse,
    RequestPreVoteRequest,
    RequestPreVoteResponse,
    RequestVoteRequest,
    RequestVoteResponse,
    Response,
)
from raft_over_libp2p.core.quorum import majority
from raft_over_libp2p.core.ready import Removed
from raft_over_libp2p.core.state import PendingCall, State
from raft_over_libp2p.core.voting import is_saving_vote_for_rival
from raft_over_libp2p.types import NO_TERM, ServerID, Term

_ROUNDS_UNTIL_GIVEN_UP: Final = 3
"""Consecutive refused rounds after which a server that is no longer a voter stops campaigning."""
_QUIET_TIMEOUTS_UNTIL_REMOVED: Final = 10
"""Election timeouts without a leader until a server that gave up reports its removal."""
_HANG_UPS_UNTIL_UNSUPPORTED: Final = 3
"""Consecutive closed streams after which a voter counts as not supporting pre-votes. A peer that
crashes closes its stream once, and cannot be reached after that."""
_WRITES_PER_VOTE: Final = 2
"""A voter may have to finish another write before it writes its vote."""


def may_campaign(state: State) -> bool:
    """Return whether this server may campaign now.

    It must be a voter in the latest or in the committed configuration: a leader that crashed
    after appending its own removal may hold the only log that can win (rule 10). It must not
    campaign while its disk does not answer (rule 23) or is full (rule 9), nor with a state that
    was never committed (rule 11). While it decodes a snapshot, it could apply no write as leader.
    While it hands its leadership over, a campaign would depose the successor (rule 21).
    """
    return (
        state.membership.is_voter(state.id)
        and not _has_given_up(state)
        and not _has_outdated_configuration(state)
        and not state.is_disk_full
        and not state.is_disputed
        and not state.is_restoring
        and not state.is_write_overdue
        and not is_saving_vote_for_rival(state, state.id)
        and state.transfer is None
    )


def _has_given_up(state: State) -> bool:
    """Return whether this server is no voter in its latest configuration, and cannot win.

    It cannot know that its removal is committed: a Go leader sends the removal, but not the later
    commit index. A majority of the others refused it several times, so they can go on without it.
    If they need its log, they ask for its vote, and it campaigns again.
    """
    is_out = not state.membership.latest.configuration.is_voter(state.id)
    return is_out and state.rounds_refused >= _ROUNDS_UNTIL_GIVEN_UP


def _has_outdated_configuration(state: State) -> bool:
    """Return whether this server is the only voter of a configuration that others have replaced.

    A founder that was removed, emptied and added again receives its own first configuration
    while it catches up. It would elect itself then, and no other voter could refuse.
    """
    return state.is_catching_up and state.membership.latest.configuration.voters == (state.id,)


def report_removal(state: State) -> None:
    """Report once that this server is no member any more, if that is certain enough."""
    membership = state.membership
    # The voters that refuse us may elect a server that does not know of our removal, and that
    # would contact us. So a removal that is not known to be committed is reported later.
    quiet_s = _QUIET_TIMEOUTS_UNTIL_REMOVED * state.config.election_timeout_s
    is_certain = membership.is_latest_committed or (
        _has_given_up(state) and state.quiet_s() >= quiet_s
    )
    if state.was_member and is_certain and not membership.latest.configuration.has(state.id):
        state.was_member = False
        state.ready.observations.append(Removed(membership.latest.index))


class Phase(Enum):
    """The phase of a campaign."""

    PRE_VOTE = "pre-vote"
    SAVING_VOTE = "saving-vote"
    """The new term and the vote for itself are not durable, so votes cannot be requested yet."""
    VOTE = "vote"


class Outcome(Enum):
    """The result of a round."""

    OPEN = "open"
    WON = "won"
    """A majority granted its votes, or its pre-votes."""
    NEWER_TERM = "newer-term"
    """A voter is in a newer term, ``Candidate.newer_term``."""


@dataclass(slots=True, eq=False)
class VoteCall(PendingCall):
    """A RequestVote or a RequestPreVote."""

    peer: ServerID
    candidate: Candidate


class Candidate:
    """One round of a campaign. Each voter is counted once, even if it responds several times."""

    def __init__(self, state: State, phase: Phase, *, is_transfer: bool = False) -> None:
        self._state = state
        self.phase = phase
        self._is_transfer = is_transfer
        self._granted: set[ServerID] = set()
        self._not_granted: set[ServerID] = set()
        """Voters that refused or did not answer."""
        self._refused: set[ServerID] = set()
        """Voters that refused."""
        self.newer_term = NO_TERM
        self._began_at = state.now

    @property
    def waits_for_disk(self) -> bool:
        """Whether the vote for this server is being written. Only a sole voter waits for a stalled disk."""
        state = self._state
        is_alone = state.membership.latest.configuration.voters == (state.id,)
        return self.phase is Phase.SAVING_VOTE and (is_alone or not state.is_write_stalled)

    def note_refusals(self) -> None:
        """Record at the end of the round whether a majority refused."""
        voters = self._state.membership.latest.configuration.voters
        is_refused = len(self._refused.intersection(voters)) >= majority(len(voters))
        self._state.rounds_refused = self._state.rounds_refused + 1 if is_refused else 0

    def request_pre_votes(self) -> Outcome:
        """Request pre-votes from the other voters."""
        state = self._state
        return self._request(
            RequestPreVoteRequest(
                term=Term(state.term + 1),
                last_log_index=state.log.last_index,
                last_log_term=state.log.last_term,
            )
        )

    def on_persisted(self) -> Outcome:
        """Request votes once the vote for this server is durable."""
        state = self._state
        if self.phase is not Phase.SAVING_VOTE:
            return Outcome.OPEN
        if state.writes.vote_write > state.writes.persisted_write:
            return Outcome.OPEN
        self.phase = Phase.VOTE
        needed_s = min(_WRITES_PER_VOTE * (state.now - self._began_at), state.stall_s)
        if needed_s > state.config.election_timeout_s:
            state.election_at = state.now + state.random_timeout(needed_s)
        return self._request(
            RequestVoteRequest(
                term=state.term,
                candidate=state.id,
                last_log_index=state.log.last_index,
                last_log_term=state.log.last_term,
                leadership_transfer=self._is_transfer,
            )
        )

    def _request(self, request: RequestVoteRequest | RequestPreVoteRequest) -> Outcome:
        state = self._state
        for peer in state.membership.latest.configuration.voters:
            if peer != state.id:
                state.call(peer, request, VoteCall(peer, self))
        return self._count(state.id, granted=True)

    def on_response(self, call: VoteCall, response: Response) -> Outcome:
        """Count a vote or a pre-vote, or record the newer term in the response."""
        state = self._state
        if isinstance(response, RequestPreVoteResponse) and self.phase is Phase.PRE_VOTE:
            state.pre_votes_hung_up[call.peer] = 0
            # The response contains the requested term, unless the voter is in a newer one.
            asked = Term(state.term + 1)
        elif isinstance(response, RequestVoteResponse) and self.phase is Phase.VOTE:
            asked = state.term
        else:
            # hashicorp/raft before 1.7 does not support pre-votes. That is not a refusal.
            is_unknown = isinstance(response, ErrorResponse) and response.is_unknown_request
            return self._count(call.peer, granted=is_unknown and self.phase is Phase.PRE_VOTE)
        if response.term > asked:
            self.newer_term = response.term
            return Outcome.NEWER_TERM
        granted = response.granted and response.term == asked
        if not granted:
            self._refused.add(call.peer)
        return self._count(call.peer, granted=granted)

    def on_failure(self, call: VoteCall, *, is_hung_up: bool) -> Outcome:
        """Count a failed call as not granted, unless the voter does not support pre-votes.

        hashicorp/raft before 1.7 closes the stream when it gets a pre-vote. If that counted as a
        refusal, a server with the newest log would never be elected by such voters.
        """
        if self.phase is not Phase.PRE_VOTE:
            return self._count(call.peer, granted=False)
        hung_up = self._state.pre_votes_hung_up
        hung_up[call.peer] = hung_up[call.peer] + 1 if is_hung_up else 0
        return self._count(call.peer, granted=hung_up[call.peer] >= _HANG_UPS_UNTIL_UNSUPPORTED)

    def _count(self, voter: ServerID, *, granted: bool) -> Outcome:
        """Count a response. Only voters of the latest configuration count (rule 10)."""
        state = self._state
        voters = state.membership.latest.configuration.voters
        could_win = self._can_still_win(voters)
        (self._granted if granted else self._not_granted).add(voter)
        if len(self._granted.intersection(voters)) >= majority(len(voters)):
            return Outcome.WON
        if could_win and self.phase is Phase.PRE_VOTE and not self._can_still_win(voters):
            # Go voters refuse for up to three heartbeat timeouts after the last contact with a leader,
            # so retry soon (rule 22).
            quarter_s = state.config.election_timeout_s / 4
            again_at = state.now + state.random_timeout(quarter_s)
            state.election_at = min(state.election_at, again_at)
        return Outcome.OPEN

    def _can_still_win(self, voters: tuple[ServerID, ...]) -> bool:
        remaining = len(voters) - len(self._not_granted.intersection(voters))
        return remaining >= majority(len(voters))
