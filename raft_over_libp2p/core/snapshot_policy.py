"""Decides when to take a snapshot, and whether to install a leader's (Raft §7, thesis 5.1).

A snapshot costs time in proportion to the state. So after a large snapshot, the next periodic one
waits until the log has grown by a share of that size (thesis 5.1.2). Then the cost for each entry
does not depend on the size of the state.

hashicorp/raft counts only entries, so large ones can fill a disk. Here their bytes count, too: for the next
snapshot, and for the entries that stay after it. A server that lacks space keeps few of those.

Decoding a large snapshot takes minutes, so a server may adopt one that is only stored. It then *restores*
the state, and takes the leader's entries meanwhile. So neither a new leader nor a leader that compacts
its log has to send another snapshot.

Invariants:

1. A snapshot is acknowledged only when it is durable under its final name. A restart decodes it again.
2. The term and the commit index are checked at the adoption, whether the snapshot is decoded or not.
3. A restoring server hands out no entries, takes no snapshot and does not campaign. It votes as usual,
   because its snapshot and its log are on the disk.
4. A server is *loading* from the adoption until it has restored the state, and has applied the entries
   that were committed meanwhile. Each acknowledgement in that time says so, also that of the snapshot.
5. A leader counts a peer as loading from such a response on, until the peer denies it in the response to a
   later call. So a match index that the leader has from a loading peer never comes without that fact.
6. A leader does not promote a loading peer, does not ask it to lead, and makes no change of voters whose
   majority needs it. Commits, elections and reads count it like any voter.
7. A peer that never says that it is loading, such as a Go peer, is judged by its match index alone.
8. A lost snapshot is neither sent nor a reason to remove entries. The next one may have the same index.
"""

import math
from dataclasses import dataclass

from raft_over_libp2p import limits
from raft_over_libp2p.core import forks
from raft_over_libp2p.core.events import (
    SnapshotLost,
    SnapshotNotStored,
    SnapshotNotTaken,
    SnapshotRestored,
    SnapshotStored,
    SnapshotTaken,
)
from raft_over_libp2p.core.follower import leader_refusal
from raft_over_libp2p.core.interfaces import InitialState
from raft_over_libp2p.core.membership import PlacedConfiguration
from raft_over_libp2p.core.messages import (
    LATER_SNAPSHOT_NEEDED,
    ErrorResponse,
    InstallSnapshotRequest,
    InstallSnapshotResponse,
    Response,
)
from raft_over_libp2p.core.ready import Ready, SnapshotMeta, StoreSnapshot
from raft_over_libp2p.core.state import State
from raft_over_libp2p.errors import invariant
from raft_over_libp2p.types import NO_INDEX, NO_TERM, CallID, Index, ServerID, Term


@dataclass(frozen=True, slots=True)
class _Installing:
    """A leader's snapshot that is being stored, and the term of that leader."""

    call: CallID
    meta: SnapshotMeta
    term: Term
    size_bytes: int


class SnapshotPolicy:
    """Decides when a snapshot is taken, installs those of leaders, and compacts the log."""

    def __init__(self, state: State, initial: InitialState) -> None:
        self._state = state
        self.newest = initial.snapshot
        state.is_restoring = initial.is_restoring
        self._newest_bytes = initial.snapshot_bytes
        self._is_lost = self._has_failed = False
        self._is_short_of_space = initial.is_disk_full or initial.is_disk_low
        self.check_at = state.now + state.random_timeout(state.config.snapshot_interval_s)
        """When to check next whether a snapshot is due."""
        self._taking: SnapshotMeta | None = None
        self._is_wanted = False
        self._failed_until = -math.inf
        self._installing: _Installing | None = None
        if self._is_short_of_space:
            if initial.snapshot_bytes <= limits.MAX_SNAPSHOT_VERIFIED_AT_START_BYTES:
                self._compact(None)
            self.bound_log()

    # -- of our own state

    def on_timer(self) -> None:
        """Request a snapshot if enough entries were applied since the last one."""
        state = self._state
        self.check_at = state.now + state.random_timeout(state.config.snapshot_interval_s)
        applied = state.applied_index - state.log.snapshot_index
        if applied >= state.config.snapshot_threshold and self._has_log_grown():
            self._is_wanted = True
        self.bound_log()

    def bound_log(self) -> None:
        """Request a snapshot if the newest one is lost, or if the applied entries after it are too large."""
        is_due = self._is_lost or self._is_log_too_large()
        if is_due and self._taking is None and self._state.now >= self._failed_until:
            self._is_wanted = True

    def _is_log_too_large(self) -> bool:
        state, log = self._state, self._state.log
        grown_bytes = log.size_bytes(log.snapshot_index, state.applied_index)
        # The disk gets its space back in whole segments. Small entries fill one with half of its size.
        if state.is_disk_full and grown_bytes:
            applied_bytes = log.size_bytes(log.first_index - 1, state.applied_index)
            return 2 * applied_bytes >= limits.SEGMENT_BYTES
        if self._is_short_of_space:
            return 2 * grown_bytes >= limits.SEGMENT_BYTES
        return grown_bytes >= limits.SNAPSHOT_AFTER_LOG_BYTES and grown_bytes >= max(
            state.config.snapshot_threshold * limits.LOG_BYTES_PER_SETTING_ENTRY,
            2 * self._newest_bytes,
        )

    def on_lost(self, event: SnapshotLost) -> None:
        """Replace the newest snapshot. Without it, a restart would lack the entries that it covers."""
        if self.newest is not None and not self._is_lost:
            self._is_lost, self._failed_until = True, -math.inf
            self._state.alarm(None, f"{event.reason}; this server takes another snapshot")
        self.bound_log()

    @property
    def sendable(self) -> SnapshotMeta | None:
        """The newest snapshot, unless it is lost."""
        return None if self._is_lost else self.newest

    def take_failure(self) -> bool:
        """Return whether the latest attempt at a snapshot has failed, once for each attempt."""
        has_failed, self._has_failed = self._has_failed, False
        return has_failed

    @property
    def is_large(self) -> bool:
        """Whether the newest snapshot is expensive to take and to send."""
        return self._newest_bytes > limits.SMALL_SNAPSHOT_BYTES

    def _has_log_grown(self) -> bool:
        if not self.is_large:
            return True
        log = self._state.log
        grown_bytes = log.size_bytes(log.snapshot_index, log.last_index)
        is_enough = grown_bytes * limits.SNAPSHOT_BYTES_PER_LOG_BYTE >= self._newest_bytes
        return is_enough and self._taking is None  # The one being written will cover these entries.

    def want(self) -> bool:
        """Request a snapshot now. Return False if nothing was applied since the last one."""
        state = self._state
        if not self._is_worth_taking(state.applied_index):
            return False
        if self._taking is None or self._taking.index < state.applied_index:
            self._is_wanted = True
        return True

    def _is_worth_taking(self, index: Index) -> bool:
        """Return whether a snapshot at ``index`` adds anything. A restoring server lacks that state."""
        covered = self._state.log.snapshot_index
        return index > covered or (
            index == covered and self._is_lost and not self._state.is_restoring
        )

    def want_beyond(self, index: Index) -> None:
        """Request a snapshot that covers more than ``index``, unless one is being written."""
        state = self._state
        is_coming = self._taking is not None and self._taking.index > index
        if state.applied_index > index and not is_coming and state.now >= self._failed_until:
            self._is_wanted = True

    @property
    def is_due(self) -> bool:
        """Whether a snapshot was requested and none is being written."""
        return self._is_wanted and self._taking is None

    def take(self, ready: Ready) -> None:
        """Take the snapshot that is due. The state machine must have applied all entries it received."""
        state = self._state
        self._is_wanted = False
        # A leader's snapshot may have been installed since the request.
        if self._is_worth_taking(state.applied_index):
            self._has_failed = False
            self._taking = ready.take_snapshot = self.describe_applied()

    def describe_applied(self) -> SnapshotMeta:
        """Return the index, term and configuration of a snapshot of the applied entries.

        It contains the configuration in force at its index, which may not be the latest.
        """
        state = self._state
        index = state.applied_index
        placed = state.membership.applied
        invariant(placed.index <= index, "a snapshot's configuration is not newer than it is")
        return SnapshotMeta(
            index=index,
            term=state.log.term(index) or NO_TERM,
            configuration=placed.configuration,
            configuration_index=placed.index,
        )

    def on_taken(self, event: SnapshotTaken, limit: Index | None) -> None:
        """Compact the log after a snapshot is durable; see :meth:`_compact`."""
        meta = self._end_taking(event.index)
        if meta is not None and self._is_worth_taking(meta.index):
            self.newest, self._newest_bytes, self._is_lost = meta, event.size_bytes, False
            self._state.log.cover(meta.index, meta.term)
            self._is_short_of_space = event.is_disk_low or self._state.is_disk_full
            self._compact(limit)
        self.bound_log()  # More entries were applied meanwhile, and perhaps no others follow.

    def on_not_taken(self, event: SnapshotNotTaken) -> None:
        """Report the failure. The next check follows after the usual interval."""
        if self._end_taking(event.index) is None:
            return
        self._failed_until, self._has_failed = self.check_at, True
        text = f"no snapshot could be taken at entry {event.index}: {event.reason}"
        self._state.alarm(None, text)

    def _end_taking(self, index: Index) -> SnapshotMeta | None:
        """Return the snapshot requested at ``index``, or None if an earlier core requested it."""
        meta = self._taking
        if meta is None or meta.index != index:
            return None
        self._taking = None
        return meta

    def _compact(self, limit: Index | None) -> None:
        """Remove entries that the newest snapshot covers, except the trailing ones.

        Entries after ``limit`` also stay, because a peer needs them next.
        """
        log, trailing = self._state.log, self._state.config.trailing_logs
        trailing_bytes = max(
            limits.TRAILING_LOG_BYTES,
            trailing * limits.LOG_BYTES_PER_SETTING_ENTRY,
            self._newest_bytes,
        )
        if self._is_short_of_space:
            trailing_bytes = limits.TRAILING_LOG_BYTES_IF_FULL
        surplus = max(log.last_index - trailing, log.last_before_tail(trailing_bytes))
        upto = min(log.snapshot_index, surplus)
        if limit is not None:
            upto = min(upto, limit)
        if upto >= log.first_index:
            log.remove_prefix(Index(upto))

    # -- of a leader

    def refusal(self, peer: ServerID, request: InstallSnapshotRequest) -> str:
        """Return why a snapshot of ``peer`` is refused, or an empty string."""
        term, index = request.term, request.last_log_index
        if refusal := leader_refusal(self._state, peer, term, index):
            return refusal
        if peer == self._state.id or term == 0:
            return "a snapshot from this server, or without a term"
        if not 0 < request.last_log_term <= term or index == 0:
            return f"a snapshot at entry {index} of term {request.last_log_term}"
        if request.configuration_index > index or not request.configuration.voters:
            return "a snapshot without the configuration in force at its entry"
        return ""

    def is_worth_receiving(self, peer: ServerID, request: InstallSnapshotRequest) -> bool:
        """Return whether to store the contents of a snapshot that ``peer`` sends.

        :meth:`answer` checks this again when they have been received.
        """
        state = self._state
        return (
            request.term >= state.term
            and not self.refusal(peer, request)
            and (request.last_log_index > state.commit_index or state.is_disputed)
        )

    def answer(self, call: CallID, request: InstallSnapshotRequest) -> None:
        """Store the snapshot of our leader if it is newer than our commit index.

        An older one changes nothing, and the response is a success. Otherwise a Go leader would
        repeat it forever (rule 16).
        """
        state = self._state
        forks.compare_term(state, request.last_log_index, request.last_log_term)
        if state.ready.fork:
            self.decline(call, ErrorResponse(error=state.ready.fork))
        elif request.last_log_index <= state.commit_index and not state.is_disputed:
            state.hear_leader()
            state.ready.drop_snapshot.append(call)
            state.reply_acknowledging(call, self._success(), request.last_log_index)
        elif self._installing is not None:
            self.decline(call, ErrorResponse(error="another snapshot is being stored: try again"))
        elif state.is_disputed and not self._replaces_disputed(request):
            text = f"{LATER_SNAPSHOT_NEEDED}: it must cover more than {state.log.snapshot_index}"
            self.decline(call, ErrorResponse(error=text))
        else:
            state.hear_leader()
            meta = SnapshotMeta.of_request(request)
            self._installing = _Installing(call, meta, state.term, request.size_bytes)
            state.ready.store_snapshot.append(StoreSnapshot(call, meta))

    def _success(self) -> InstallSnapshotResponse:
        state = self._state
        return InstallSnapshotResponse(term=state.term, success=True, is_loading=state.is_loading)

    def _replaces_disputed(self, request: InstallSnapshotRequest) -> bool:
        """Return whether a restart would choose this snapshot before the disputed one."""
        log = self._state.log
        disputed = (log.term(log.snapshot_index) or 0, log.snapshot_index)
        return (request.last_log_term, request.last_log_index) > disputed

    def decline(self, call: CallID, response: Response) -> None:
        """Respond to ``call`` and drop the snapshot that was received with it."""
        self._state.ready.drop_snapshot.append(call)
        self._state.reply_stating_term(call, response)

    def on_not_stored(self, event: SnapshotNotStored) -> None:
        """Report that a leader's snapshot could not be stored, also to the leader."""
        if self._installing is not None and self._installing.call == event.call:
            self._installing = None
            self._state.alarm(None, f"a snapshot could not be stored: {event.reason}")
            self._state.reply_stating_term(event.call, ErrorResponse(error=event.reason))

    def on_stored(self, event: SnapshotStored) -> None:
        """Adopt a stored snapshot, unless there is a newer term or commit index now (rule 11)."""
        state, installing, call = self._state, self._installing, event.call
        if installing is None or installing.call != call:
            state.ready.drop_snapshot.append(call)  # requested by an earlier core
            return
        self._installing, meta = None, installing.meta
        if installing.term != state.term:
            self.decline(call, InstallSnapshotResponse(term=state.term, success=False))
            return
        if meta.index <= state.commit_index and not state.is_disputed:
            state.ready.drop_snapshot.append(call)
            state.reply_acknowledging(call, self._success(), meta.index)
            return
        state.ready.adopt_snapshot = StoreSnapshot(call, meta)
        state.is_restoring = not event.is_decoded
        self._newest_bytes, self._is_lost = installing.size_bytes, False
        agrees = state.log.term(meta.index) == meta.term and state.log.durable_index >= meta.index
        if agrees and not state.is_disputed:
            state.log.cover(meta.index, meta.term)
            self._adopt(meta, keeps_later=True)
            self._compact(None)
            state.reply_acknowledging(call, self._success(), meta.index)
        else:
            # The log ends before the snapshot, or contradicts it, or the snapshot's entry is not
            # durable yet: the whole log is discarded (rule 12). Its later entries cannot be committed.
            state.held_replies.truncated_all(state.term, state.writes.term_write)
            state.log.reset(meta.index, meta.term)
            state.is_disputed = False
            self._adopt(meta, keeps_later=False)
            state.reply_after_next_write(call, self._success())

    def on_restored(self, _event: SnapshotRestored) -> None:
        """Go on with the entries after the adopted snapshot."""
        self._state.is_restoring = False

    def _adopt(self, meta: SnapshotMeta, *, keeps_later: bool) -> None:
        state = self._state
        self.newest = meta
        state.commit_index = state.handed_index = state.applied_index = meta.index
        state.backlog_end, state.has_heard_commit = NO_INDEX, True
        placed = PlacedConfiguration(meta.configuration_index, meta.configuration)
        state.membership.restart(placed, meta.index, keeps_later=keeps_later)
        state.was_member = state.was_member or meta.configuration.has(state.id)
        state.observe_configuration()
