"""How a server responds to candidates (Raft §5.2, §5.4.1; thesis 4.2.3, 9.6; rules 14, 20, 21)."""

from enum import Enum

from raft_over_libp2p.core.messages import (
    RequestPreVoteRequest,
    RequestPreVoteResponse,
    RequestVoteRequest,
    RequestVoteResponse,
)
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.core.state import State
from raft_over_libp2p.types import CallID, Index, ServerID, Term


class Standing(Enum):
    """The status of a candidate, before its log is compared with ours."""

    VOTER = "voter"
    NONVOTER = "nonvoter"
    IGNORED = "ignored"
    """Its request changes nothing, not even our term."""


def standing(state: State, peer: ServerID, request: RequestVoteRequest) -> Standing:
    """Return the status of ``peer``, which requests a vote."""
    found = _membership(state, peer, request.last_log_term, request.last_log_index)
    may_override = request.leadership_transfer and state.membership.is_voter(peer)
    if _has_leader(state, peer) and not may_override:
        return Standing.IGNORED
    return found


def _membership(state: State, peer: ServerID, last_term: Term, last_index: Index) -> Standing:
    """Return the status of ``peer`` according to the configurations (mixed-cluster rule 14).

    A voter's configuration may be older than the candidate's (thesis 4.1). So a peer that is
    unknown here, or known as a nonvoter, counts as a voter if its log is strictly newer than ours.
    The log of a removed server never is, compared with a server that has its removal.
    """
    if state.membership.is_voter(peer):
        return Standing.VOTER
    is_newer = (last_term, last_index) > (state.log.last_term, state.log.last_index)
    if is_newer and (state.is_quiet or state.is_blank):
        return Standing.VOTER
    return Standing.NONVOTER if state.membership.has(peer) else Standing.IGNORED


def _has_leader(state: State, peer: ServerID) -> bool:
    """Return whether a leader other than ``peer`` is in contact (thesis 4.2.3)."""
    if state.role is Role.LEADER:
        return True
    if state.leader is None or state.leader == peer:
        return False
    return state.quiet_s() < state.config.heartbeat_timeout_s


def may_grant(state: State, peer: ServerID, request: RequestVoteRequest) -> bool:
    """Return whether our vote in the current term can go to ``peer``.

    The log is compared for repeated requests, too, which hashicorp/raft does not do.
    """
    if state.hard_state.vote is not None:
        is_free = state.hard_state.vote == peer
    else:
        is_free = state.term_leader in {None, peer}
    return is_free and state.is_up_to_date(request.last_log_term, request.last_log_index)


def vote(state: State, call: CallID, peer: ServerID) -> None:
    """Vote for ``peer``, and respond when the vote is durable."""
    state.vote_for(peer)
    state.last_contact = state.now
    state.arm_election_timer()
    state.reply_stating_hard_state(call, RequestVoteResponse(term=state.term, granted=True))


def refuse_vote(state: State, call: CallID) -> None:
    """Refuse a vote."""
    state.reply_stating_term(call, RequestVoteResponse(term=state.term, granted=False))


def is_saving_vote_for_rival(state: State, peer: ServerID) -> bool:
    """Return whether this server is writing a vote for another server than ``peer``.

    It then supports no campaign of ``peer``.
    On slow disks, all voters would otherwise vote for themselves before the first one asks (rule 23).
    """
    is_saving = state.writes.vote_write > state.writes.persisted_write
    return is_saving and state.hard_state.vote not in {None, peer}


def answer_pre_vote(
    state: State, call: CallID, peer: ServerID, request: RequestPreVoteRequest
) -> None:
    """Respond whether a vote would be granted (thesis 9.6). This changes no state.

    As in hashicorp/raft, the response to a request with a higher term contains that term, and an
    earlier vote in the same term does not matter once it is durable.
    """
    found = _membership(state, peer, request.last_log_term, request.last_log_index)
    has_leader = _has_leader(state, peer)
    granted = (
        found is Standing.VOTER
        and not has_leader
        and request.term >= state.term
        and state.is_up_to_date(request.last_log_term, request.last_log_index)
        and not is_saving_vote_for_rival(state, peer)
        and not state.is_write_stalled
    )
    is_judged = found is not Standing.IGNORED and not has_leader
    if granted or (is_judged and request.term > state.term):
        state.reply(call, RequestPreVoteResponse(term=request.term, granted=granted))
    else:
        state.reply_stating_term(call, RequestPreVoteResponse(term=state.term, granted=False))
