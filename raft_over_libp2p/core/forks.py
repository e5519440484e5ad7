"""Notices that the leader's log contradicts what this server has applied (mixed-cluster rules 11 and 27).

Raft rules that out, as long as no server forgets what it has stored. A majority that returns from old
images of its disks does forget. It then commits other entries at the same indexes: the log has *forked*.

Invariants:

1. Each request of an accepted leader is compared before it changes the log or the snapshot.
2. A contradiction *proves* a fork if this server knows that an entry after its snapshot is committed.
   The owner must then drop this core (``Ready.fork``).
3. Otherwise it only *disputes* the snapshot, which may never have been committed: a restore on a Go leader
   and ``recover_cluster`` both make such snapshots. The server then takes no entries and does not campaign,
   until it has installed another snapshot.
4. Two different commands with one index and term always prove a fork, because a term has one leader.
5. A second leader in one term is refused (rule 24). If it is a member, its entries are compared for a proof.
"""

from typing import Final

from raft_over_libp2p.core.messages import AppendEntriesRequest
from raft_over_libp2p.core.state import State
from raft_over_libp2p.types import NO_TERM, Index, LogEntry, LogType, ServerID, Term

_RECOVERY_PAGE: Final = "docs/guide/recover.md (installed in site-packages/node/manual)"
DISPUTED: Final = (
    "the snapshot of this server conflicts with the cluster's log, and may have writes that the leader "
    f"lacks. If the leader does not replace it, save the state and reset this server: see {_RECOVERY_PAGE}"
)


def compare_entries(state: State, request: AppendEntriesRequest) -> None:
    """Compare the previous entry of ``request``, and those of its entries that overlap our log."""
    compare_term(state, request.prev_log_index, request.prev_log_term)
    for entry in request.entries or ():
        if entry.index > state.log.last_index or state.ready.fork:
            return
        compare_term(state, entry.index, entry.term)
        if _has_other_command(state, entry):
            state.ready.fork = (
                f"the leader has another entry {entry.index} of term {entry.term} than this server"
            )


def note_second_leader(state: State, peer: ServerID) -> None:
    """Report that ``peer`` claims a term which has another leader. So voters have forgotten their votes."""
    text = f"{peer} claims to lead term {state.term}, which {state.term_leader} leads"
    state.ready.is_contradicted |= state.alarm(peer, text) and state.membership.has(peer)


def compare_second_leader(state: State, peer: ServerID, request: AppendEntriesRequest) -> None:
    """Look for proof of a fork in the request of a second leader of this term.

    The request never disputes our snapshot, because this server may be the other leader.
    """
    if state.membership.has(peer) and state.commit_index > state.log.snapshot_index:
        compare_entries(state, request)


def compare_term(state: State, index: Index, term: Term) -> None:
    """Report a fork, or dispute our snapshot, if the leader's entry ``index`` cannot have ``term``."""
    if term == NO_TERM or not _contradicts(state, index, term):
        return
    at = state.commit_index
    if at > state.log.snapshot_index:
        state.ready.fork = (
            f"the leader has an entry {index} of term {term}, which contradicts the "
            f"{at} entries that this server has committed"
        )
        return
    state.ready.is_contradicted |= not state.is_disputed
    state.is_disputed = True
    state.alarm(
        None,
        f"the snapshot at entry {at} conflicts with the cluster's log, so this server waits for "
        f"a new one. If none comes, save its state and reset it: see {_RECOVERY_PAGE}",
    )


def _contradicts(state: State, index: Index, term: Term) -> bool:
    """Return whether our committed entries rule out ``term`` at ``index``. Terms never fall in a log."""
    log = state.log
    if index > state.commit_index:
        return term < (log.term(state.commit_index) or NO_TERM)
    ours = log.term(index)
    return term > log.snapshot_term if ours is None else term != ours


def _has_other_command(state: State, entry: LogEntry) -> bool:
    """Return whether our log has a different entry with the index and term of ``entry``.

    Two configurations are not compared, because founders may list the same members in any order.
    """
    log = state.log
    if not log.has(entry.index) or log.term(entry.index) != entry.term:
        return False
    (ours,), _ = log.entries(entry.index, 1, 0)
    is_command = LogType.COMMAND in {ours.type, entry.type}
    return is_command and (ours.type, ours.data) != (entry.type, entry.data)
