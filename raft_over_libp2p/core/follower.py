"""How a server responds to the leader (Raft §5.3; mixed-cluster rules 1, 11, 14, 16, 24 and 27)."""

from raft_over_libp2p import limits
from raft_over_libp2p.core import forks
from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    AppendEntriesResponse,
    ErrorResponse,
)
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.core.state import State
from raft_over_libp2p.errors import RaftError
from raft_over_libp2p.types import (
    CONFIGURATION_TYPES,
    NO_INDEX,
    CallID,
    Index,
    LogEntry,
    LogPosition,
    ServerID,
    Term,
)


def leader_refusal(state: State, peer: ServerID, term: Term, last_index: Index) -> str:
    """Return why this server does not accept ``peer`` as leader now, or "" (rules 14 and 24).

    ``term`` and ``last_index`` are the highest ones in its request.

    A server that was stopped while members changed may not know the new leader. So it accepts an
    unknown leader if it voted for it, if its own log is empty, or if it had no contact with a leader
    for two election timeouts. If ``trusted_peers`` is set, it accepts only members and these peers.
    """
    if state.is_out_of_reach(term, last_index):
        return f"term {term} or entry {last_index} is impossibly high"
    if state.membership.has(peer) or peer == state.leader:
        return ""
    trusted = state.config.trusted_peers
    if trusted is not None:
        return "" if peer in trusted else f"{peer} is neither a member nor trusted"
    has_our_vote = (state.term, state.hard_state.vote) == (term, peer)
    if state.is_blank or has_our_vote or (state.role is not Role.LEADER and state.is_quiet):
        return ""
    return f"{peer} is not a member, and this server has another leader"


def check_append(state: State, peer: ServerID, request: AppendEntriesRequest) -> str:
    """Return why AppendEntries of ``peer`` is refused, or an empty string."""
    entries = request.entries or ()
    end = Index(max(request.prev_log_index + len(entries), request.leader_commit_index))
    if refusal := leader_refusal(state, peer, request.term, end):
        return refusal
    if peer == state.id or request.term == 0:
        return "AppendEntries from this server itself, or without a term"
    return _check_entries(request, entries)


def _check_entries(request: AppendEntriesRequest, entries: tuple[LogEntry, ...]) -> str:
    """Return why ``entries`` are invalid, such as a gap or a decreasing term, or an empty string."""
    index, term = int(request.prev_log_index), request.prev_log_term
    if term > request.term:
        return f"the previous entry's term {term} is after the leader's term {request.term}"
    for entry in entries:
        index += 1
        if entry.index != index:
            return f"entry {entry.index} stands where entry {index} must follow"
        if entry.term < term:
            return f"entry {index} of term {entry.term} follows an entry of term {term}"
        term = entry.term
    if term > request.term:
        return f"entry {index} of term {term} is after the leader's term {request.term}"
    return ""


def refuse_append(
    state: State, call: CallID, *, last_log: Index | None = None, is_mismatch: bool = False
) -> None:
    """Refuse AppendEntries. ``last_log`` is a hint where the logs may match."""
    response = AppendEntriesResponse(
        term=state.term,
        last_log=state.log.last_index if last_log is None else last_log,
        success=False,
        no_retry_backoff=is_mismatch,
        is_loading=state.is_loading,
    )
    if is_mismatch and state.is_blank:
        # The leader sends its first entries next. The end of its log (``catch_up_to``) must be
        # durable by then: after a crash, only it shows that their configurations are outdated.
        state.reply_stating_hard_state(call, response)
    else:
        state.reply_stating_term(call, response)


def answer_append(state: State, call: CallID, request: AppendEntriesRequest) -> None:
    """Respond to our leader: to heartbeats at once, to entries when they are durable."""
    # A leader begins its term with an entry, so its log ends in its own term.
    is_own_term = request.prev_log_term == request.term
    prev = request.prev_log_index if is_own_term else NO_INDEX
    state.note_leader_log(LogPosition(request.term, prev))
    if request.is_heartbeat:
        # A heartbeat contains no entries, so the response does not wait for the log.
        state.hear_leader()
        state.reply_stating_term(call, _success(state, state.log.last_index))
        return
    state.leader_commit_index = max(state.leader_commit_index, request.leader_commit_index)
    state.has_heard_commit = True
    _take_entries(state, call, request)


def _take_entries(state: State, call: CallID, request: AppendEntriesRequest) -> None:
    log, prev, entries = state.log, request.prev_log_index, request.entries or ()
    forks.compare_entries(state, request)
    if state.ready.fork:
        state.reply(call, ErrorResponse(error=state.ready.fork))
        return
    if state.is_disputed:
        # A Go leader tries lower entries at once. If it has none, it must wait: it would send the
        # first ones thousands of times a second until it takes a snapshot.
        refuse_append(state, call, last_log=NO_INDEX, is_mismatch=prev > NO_INDEX)
        return
    if not _has_previous(state, prev, request.prev_log_term):
        # The leader continues before the last entry that it may have, not one by one.
        hint = log.last_with_term_at_most(request.prev_log_term, prev)
        refuse_append(state, call, last_log=hint, is_mismatch=True)
        return
    if log.undurable_bytes > limits.MAX_UNCOMMITTED_BYTES:
        state.reply(call, ErrorResponse(error="too much waits for this server's disk: try later"))
        return
    last_log = log.last_index
    new = _new_entries(state, entries)
    if new and state.is_disk_full:
        # The entries before ``new`` are the leader's. Applying them allows a snapshot, which frees space.
        matching = Index(new[0].index - 1)
        state.commit_to(max(state.commit_index, min(request.leader_commit_index, matching)))
        state.reply(call, ErrorResponse(error="the disk of this server is full"))
        return
    if new and not _append(state, call, new):
        return
    upto = Index(prev + len(entries))
    if state.commit_index < request.leader_commit_index:
        # Not up to our last index, because entries after this request may be stale (rule 1).
        state.commit_to(max(state.commit_index, min(request.leader_commit_index, upto)))
    state.hear_leader()
    state.reply_acknowledging(call, _success(state, last_log), upto)


def _success(state: State, last_log: Index) -> AppendEntriesResponse:
    return AppendEntriesResponse(
        term=state.term, last_log=last_log, success=True, is_loading=state.is_loading
    )


def _has_previous(state: State, prev: Index, prev_term: Term) -> bool:
    """Return whether our log agrees with the leader's up to ``prev`` (Raft §5.3)."""
    if prev < state.log.snapshot_index:
        return True  # committed, so it is the same on every server
    return state.log.term(prev) == prev_term


def _new_entries(state: State, entries: tuple[LogEntry, ...]) -> tuple[LogEntry, ...]:
    """Return ``entries`` from the first one that our log lacks or has with another term."""
    log = state.log
    if not entries or entries[0].index > log.last_index:
        return entries
    for position, entry in enumerate(entries):
        if entry.index > log.snapshot_index and log.term(entry.index) != entry.term:
            return entries[position:]
    return ()


def _append(state: State, call: CallID, new: tuple[LogEntry, ...]) -> bool:
    """Append ``new`` after removing conflicting entries. Return False if it was refused."""
    first = new[0].index
    try:
        placed = [
            state.placed_configuration(entry) for entry in new if entry.type in CONFIGURATION_TYPES
        ]
    except RaftError as error:
        state.reply(call, ErrorResponse(error=f"a configuration entry does not decode: {error}"))
        return False
    if first <= state.log.last_index:
        state.truncate(first)
    state.log.append(new)
    for configuration in placed:
        state.append_configuration(configuration)
    return True
