"""Replication of a leader's log to one peer (Raft §5.3, §7; mixed-cluster rules 1, 4, 15 and 18).

A peer gets entries, or a snapshot when the entries it needs are gone. Two weaknesses of a Go
follower shape the rules for snapshots. It installs any snapshot that reaches it, also an older one
than its own state, and then loses later entries and configurations. And it never accepts a previous
entry that only its snapshot covers, if its log has a stale tail after that snapshot. Therefore:

- No snapshot is sent that is older than what the peer may have applied (rule 4).
- If the outcome of a snapshot is unknown, an empty append is sent next, and entries only after its
  answer: the peer has then finished with the snapshot. The next snapshot has a larger index, or the
  same one if nothing newer is committed (rule 4).
- A peer that refuses at the index of a snapshot it acknowledged, or twice for its storage at one
  place, gets a snapshot that covers more than its last entry. The leader appends no-ops until there
  is something newer to commit (rule 15).

In a burst of writes, a peer saves most of its work if it stores and applies entries in batches. So the
leader holds back the commit index, and also the entries of a peer that the latest commit did not need.
Only the time of a message changes, never its meaning:

- Entries are held back for at most ``BURST_S``. If a needed peer stalls, the others then commit.
- The commit index follows within ``BURST_S`` with further entries, or else as it does for an idle peer.
- Nothing is held back from a peer that waits for it. A full request is never held back.
"""

import math
from collections import deque
from dataclasses import dataclass
from typing import Final

from raft_over_libp2p import limits
from raft_over_libp2p.core.disk_pace import DiskPace
from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    AppendEntriesResponse,
    InstallSnapshotRequest,
)
from raft_over_libp2p.core.reads import LeaderReads
from raft_over_libp2p.core.ready import SnapshotMeta
from raft_over_libp2p.core.state import PendingCall, State
from raft_over_libp2p.core.status import PeerProgress, ProgressMode
from raft_over_libp2p.types import NO_INDEX, NO_TERM, Index, LogEntry, ServerID, Term

_BACK_OFF_BASE_S: Final = 0.01
_MAX_BACK_OFF_DOUBLINGS: Final = 10
_MAX_TIMED_BYTES: Final = 64 * 1024
"""With more bytes in flight, a late acknowledgement may be due to the link and not to the peer's disk."""


@dataclass(slots=True, eq=False)
class AppendCall(PendingCall):
    """An AppendEntries with ``length`` entries after ``prev``."""

    peer: Replication
    sent_at: float
    newest_read: int
    epoch: int
    prev: Index
    length: int
    size: int
    commit_index: Index


@dataclass(slots=True, eq=False)
class HeartbeatCall(PendingCall):
    peer: Replication
    sent_at: float
    newest_read: int


@dataclass(slots=True, eq=False)
class SnapshotCall(PendingCall):
    """The snapshot at ``index``."""

    peer: Replication
    sent_at: float
    index: Index


class Replication:
    """Replicates the log to one peer for one term of the leader.

    A peer that is removed and added again gets a new object. When an AppendEntries fails, the leader
    gives up all that are in flight and increments ``epoch``. Responses of an earlier epoch may still
    increase ``match_index``, but do not affect what is sent next.
    """

    confirmed_at = -math.inf
    """When the newest call with a response was sent. The peer was in this term then, or later."""
    is_loading = False
    """Whether the peer's state machine still lacks a snapshot that the peer has acknowledged."""
    is_needed = True
    """Whether the peer's acknowledgement was part of the latest commit."""
    entries_awaited = NO_INDEX
    """Entries up to this index are sent at once, because the peer waits until it has applied them."""
    entries_at = math.inf
    """When to send the entries that are held back in a burst."""
    _loading_seen_at = _entries_sent_at = _commit_raised_at = -math.inf
    reject_step = 1
    heartbeats_inflight = 0
    failed_at: float | None = None

    def __init__(
        self, peer: ServerID, state: State, reads: LeaderReads, next_index: Index, contact: float
    ) -> None:
        self.id = peer
        self._state = state
        self._reads = reads
        self.match_index = NO_INDEX
        self.next_index = next_index
        self.mode = ProgressMode.PROBE
        self.epoch = self.inflight = self.inflight_bytes = self.failures = 0
        self.retry_at = math.inf
        self.is_unreachable = False
        """Whether the leader waits because a call failed, and not because the peer refused."""
        self.contact = contact
        """When the last response arrived; before the first one, the start of the replication.

        The lease counts from here, as in hashicorp/raft, so the round trip does not shorten it."""
        self.has_answered = self.is_silent = False
        self.acknowledged_read = 0
        """Newest read that was registered before a call to which the peer responded in this term."""
        self.commit_sent = self.commit_told = NO_INDEX
        """Newest commit index that was sent to the peer, and that the peer has acknowledged."""
        self.commit_awaited = NO_INDEX
        """Commits up to this index are sent to the peer at once, because it forwarded proposals."""
        self.commit_at = math.inf
        """When to send the commit index to an idle peer."""
        self.is_installing = False
        """Whether a snapshot was sent and the peer has not responded yet."""
        self.snapshot_pinned: SnapshotMeta | None = None
        """The snapshot that was sent. The peer needs the entries after it next."""
        self.snapshot_acknowledged = NO_INDEX
        """Newest snapshot that the peer acknowledged in this term."""
        self.snapshot_floor = NO_INDEX
        """The next snapshot must have a larger index than this."""
        self.snapshot_in_doubt = NO_INDEX
        """Newest snapshot whose outcome is unknown."""
        self.reach = Index(next_index - 1)
        """Upper bound of the peer's last index, from its last refusal and the entries sent since."""
        self.owes_round_trip = False
        """Send no entries until the peer answers an empty AppendEntries."""
        self.tail_asked = NO_INDEX
        """Last index of the peer's log that was probed after a snapshot."""
        self.storage_reject: Index | None = None
        """Previous index of the last append that the peer could not store."""
        self.round_goal: Index | None = None
        """The index at which the current round of catching up ends (thesis 4.2.1)."""
        self.round_began_at = contact
        self.removal: Index | None = None
        """Index of the configuration that removed the peer."""
        self.forgotten_at = math.inf
        """When to stop replicating to a removed peer."""
        self.last_error = self.last_failure = ""
        self._pace = DiskPace()
        self._sent_at: deque[float] = deque()
        """When each AppendEntries in flight was sent."""

    @property
    def is_leaving(self) -> bool:
        """Whether the peer was removed. It only gets entries until it knows of its removal."""
        return self.removal is not None

    def note_loading(self, *, is_loading: bool, sent_at: float) -> None:
        """Record whether the peer is loading, from its response to a call that was sent at ``sent_at``.

        Responses can arrive out of order. So only a call sent after the latest "loading" can clear the flag.
        """
        if is_loading:
            self.is_loading, self._loading_seen_at = True, self._state.now
        elif sent_at > self._loading_seen_at:
            self.is_loading = False

    # -- entries

    def send_entries(self, *, is_burst: bool) -> None:
        """Send entries that the peer lacks, within the in-flight limits.

        If the log was compacted beyond them, change ``mode`` to SNAPSHOT.
        """
        self.entries_at = math.inf
        if self.owes_round_trip:
            self._ask_round_trip()
            return
        state = self._state
        log, config = state.log, state.config
        # The commit index travels with the next entries, so a peer that awaits it must get those at once.
        is_burst &= self.mode is ProgressMode.REPLICATE and self.commit_sent >= self.commit_awaited
        if (
            is_burst
            and not self.is_needed
            and state.now < (due := self._entries_sent_at + limits.BURST_S)
            and self.entries_awaited < self.next_index <= log.last_index
            and log.last_index - self.next_index + 1 < config.max_append_entries
        ):
            self.entries_at = due
            return
        while self.next_index <= log.last_index:
            if self.mode is ProgressMode.REPLICATE:
                if self.inflight >= config.max_inflight_appends:
                    return
                if self.inflight_bytes >= limits.MAX_INFLIGHT_APPEND_BYTES:
                    return
            elif self.mode is not ProgressMode.PROBE or self.inflight:
                return
            prev = Index(self.next_index - 1)
            prev_term = self._term_before(prev)
            if prev_term is None or not log.has(self.next_index):
                self.await_snapshot()
                return
            entries, size = log.entries(
                self.next_index, config.max_append_entries, limits.MAX_FRAME_SENT_BYTES
            )
            self._append(prev, prev_term, entries, size, is_burst=is_burst)
            self._entries_sent_at = state.now
            self.next_index = Index(self.next_index + len(entries))

    def _term_before(self, prev: Index) -> Term | None:
        """Return the term at ``prev``, from the log or from the snapshot that was sent."""
        term, pinned = self._state.log.term(prev), self.snapshot_pinned
        return pinned.term if term is None and pinned and pinned.index == prev else term

    def _ask_round_trip(self) -> None:
        """Send an empty append after a snapshot whose outcome is unknown (rule 4)."""
        if self.mode is ProgressMode.PROBE and not self.inflight:
            # If a newer snapshot covers that entry, use the last entry of the snapshot.
            log = self._state.log
            prev = max(Index(self.next_index - 1), log.snapshot_index)
            self._append(prev, log.term(prev) or NO_TERM, (), 0)

    def _append(
        self,
        prev: Index,
        prev_term: Term,
        entries: tuple[LogEntry, ...],
        size: int,
        *,
        is_burst: bool = False,
    ) -> None:
        state = self._state
        # A Go follower commits up to its own last index, stale entries included, if it may (rule 1).
        commit_index = min(state.commit_index, Index(prev + len(entries)))
        if is_burst:
            if state.now < self._commit_raised_at + limits.BURST_S:
                commit_index = min(commit_index, self.commit_sent)
            else:
                # The response schedules the next commit index, so no empty append is due meanwhile.
                self._commit_raised_at, self.commit_at = state.now, math.inf
        request = AppendEntriesRequest(
            term=state.term,
            leader=state.id,
            prev_log_index=prev,
            prev_log_term=prev_term,
            entries=entries,
            leader_commit_index=commit_index,
        )
        call = AppendCall(
            peer=self,
            sent_at=state.now,
            newest_read=self._reads.newest,
            epoch=self.epoch,
            prev=prev,
            length=len(entries),
            size=size,
            commit_index=commit_index,
        )
        self.reach = max(self.reach, Index(prev + len(entries)))
        self.commit_sent = max(self.commit_sent, commit_index)
        self._sent_at.append(state.now)
        self.inflight += 1
        self.inflight_bytes += size
        state.call(self.id, request, call)

    def on_success(self, call: AppendCall) -> bool:
        """Process an acknowledgement. Return whether ``match_index`` increased."""
        self.commit_told = max(self.commit_told, call.commit_index)
        if call.epoch == self.epoch:
            if call.length:
                self._pace.add(self._disk_wait_s(), self._state.now)
            self._sent_at.popleft()
            self.inflight -= 1
            self.inflight_bytes -= call.size
            self.mode = ProgressMode.REPLICATE
            self._forget_failures()
            self.storage_reject = self.snapshot_pinned = None
            self.owes_round_trip = False
        match = Index(call.prev + call.length)
        if match <= self.match_index:
            return False
        # Responses may arrive late and out of order, so the match index never decreases.
        self.match_index = match
        if self.next_index <= match:
            self.next_index = Index(match + 1)
        return True

    def is_storage_refused_again(self, call: AppendCall, response: AppendEntriesResponse) -> bool:
        """Return whether the peer could not store entries twice at the same place.

        A Go peer answers so if its log has a hole there (rule 15).
        """
        return not response.no_retry_backoff and self.storage_reject == call.prev

    def on_refusal(self, call: AppendCall, response: AppendEntriesResponse) -> bool:
        """Decide what to send next after the peer refused entries (rule 18).

        Returns False if the peer lost entries that it had acknowledged: start its replication again.
        """
        state, last_log = self._state, response.last_log
        if not response.no_retry_backoff:
            # The peer's storage failed, not the comparison of logs: send the same entries later.
            self.storage_reject = call.prev
            self.back_off("the peer could not store entries")
            self.next_index = Index(max(call.prev, self.match_index) + 1)
        elif call.prev > self.match_index:
            # Try earlier entries: first the end of the peer's log, then in doubling steps.
            step, self.reject_step = self.reject_step, self.reject_step * 2
            self.probe(Index(min(last_log, call.prev - step) + 1))
        elif call.prev < self.match_index:
            self.probe(self.next_index)  # a later success arrived before this refusal
        elif last_log < self.match_index:
            state.alarm(
                self.id,
                f"{self.id} acknowledged entry {self.match_index}, but its log now ends at "
                f"{last_log}: it lost its log",
            )
            return False
        elif self._may_have_our_entries(call, last_log):
            # The peer may hold entries whose acknowledgement we lost. Probe its last entry once.
            self.tail_asked = last_log
            self.probe(Index(last_log + 1))
            self.owes_round_trip = True
        elif call.prev in {NO_INDEX, self.snapshot_acknowledged}:
            # The log has a stale tail above our snapshot (rule 15), or its state is in dispute.
            self.require_snapshot_beyond(last_log)
        else:
            # A Go peer does not know the last entry of its own snapshot, unless its log ends there.
            # Its last entry may be ours, too, if an acknowledgement was lost.
            self.back_off(f"refuses entry {self.match_index}, which it acknowledged")
            self.next_index = Index(min(last_log, state.log.last_index) + 1)
            self.owes_round_trip = True
        return True

    def _may_have_our_entries(self, call: AppendCall, last_log: Index) -> bool:
        """Return whether entries above the snapshot that the peer acknowledged may be ours."""
        return (
            call.prev == self.snapshot_acknowledged
            and call.prev < last_log <= self._state.log.last_index
            and last_log != self.tail_asked
        )

    def on_append_failure(self, call: AppendCall, error: str, *, is_unreachable: bool) -> None:
        """After an AppendEntries with an unknown outcome, wait, and continue after the match index."""
        if call.epoch != self.epoch:
            return
        # Repeat a probe at the same index.
        was_probe = self.mode is not ProgressMode.REPLICATE
        self.back_off(error)
        self.is_unreachable = is_unreachable
        self.next_index = Index(max(call.prev if was_probe else 0, self.match_index) + 1)

    # -- the commit index

    def owe_commit(self) -> None:
        """Schedule an empty AppendEntries with the commit index, in case no entries follow."""
        is_owed = self.commit_told < min(self._state.commit_index, self.match_index)
        if self.commit_at == math.inf and is_owed:
            state = self._state
            self.commit_at = state.now + state.random_timeout(state.config.commit_timeout_s)

    def owe_commit_again(self) -> None:
        """Schedule the commit index again, because the peer may have restarted.

        A restarted server applies no entries until a leader sends the commit index. Heartbeats do not
        contain it, and an idle leader sends nothing else.
        """
        self.commit_told = NO_INDEX
        self.owe_commit()

    def send_commit(self) -> None:
        """Send the commit index, and repeat that until the peer responds."""
        self.commit_at = math.inf
        is_owed = self.commit_told < min(self._state.commit_index, self.match_index)
        if is_owed and self.inflight < self._state.config.max_inflight_appends:
            self.send_empty()
        self.owe_commit()

    def send_awaited_commit(self) -> None:
        """Send the commit index now, if it has grown since it was last sent."""
        is_new = self.commit_sent < min(self._state.commit_index, self.match_index)
        if is_new and self.inflight < self._state.config.max_inflight_appends:
            self.send_empty()

    def send_empty(self) -> None:
        """Send an empty AppendEntries at the match index, unless entries, a probe or a snapshot are due."""
        log = self._state.log
        is_sent = self.next_index > log.last_index and not self.owes_round_trip
        is_idle = is_sent and self.mode in {ProgressMode.PROBE, ProgressMode.REPLICATE}
        prev_term = log.term(self.match_index)
        if is_idle and prev_term is not None:
            self._append(self.match_index, prev_term, (), 0)

    # -- snapshots

    def require_snapshot_beyond(self, index: Index) -> None:
        """Send a snapshot that covers more than ``index``, the peer's last entry, and no entries before."""
        if index - self._state.log.last_index > limits.MAX_STALE_TAIL_ENTRIES:
            text = f"{self.id} says that its log ends at entry {index}: it needs an empty folder"
            self._state.alarm(self.id, text)
            self.back_off(text)
            return
        self.snapshot_floor = max(self.snapshot_floor, index)
        self.await_snapshot()

    def is_snapshot_useful(self, index: Index) -> bool:
        """Return whether a snapshot at ``index`` helps the peer and cannot harm it (rule 4)."""
        in_doubt = self.snapshot_in_doubt
        is_harmless = index > in_doubt or index == in_doubt >= self._state.commit_index
        return index > self.snapshot_floor and is_harmless

    def send_snapshot(self, meta: SnapshotMeta) -> None:
        """Send a snapshot."""
        state = self._state
        request = InstallSnapshotRequest(
            term=state.term,
            leader=state.id,
            last_log_index=meta.index,
            last_log_term=meta.term,
            configuration=meta.configuration,
            configuration_index=meta.configuration_index,
            size_bytes=0,
        )
        self.is_installing = True
        self.snapshot_pinned = meta
        state.call(self.id, request, SnapshotCall(self, state.now, meta.index))

    def on_snapshot_installed(self, index: Index) -> None:
        """Continue with the entries after the snapshot that the peer installed."""
        self.snapshot_acknowledged = max(self.snapshot_acknowledged, index)
        self.match_index = max(self.match_index, index)
        self.reach = index
        self.probe(NO_INDEX)
        self._forget_failures()

    def on_snapshot_refused(self, error: str) -> None:
        """Wait, and then send entries or a snapshot again."""
        self.back_off(error)
        self.next_index = Index(self.match_index + 1)

    def on_snapshot_failure(self, call: SnapshotCall, reason: str) -> None:
        """Record that the outcome of a snapshot is unknown (rule 4)."""
        self.is_installing = False
        self.back_off(reason)
        self.is_unreachable = True
        self.snapshot_in_doubt = max(self.snapshot_in_doubt, call.index)
        self.owes_round_trip = True
        self.next_index = Index(max(call.index, self.match_index) + 1)

    # -- modes

    def await_snapshot(self) -> None:
        """Send only heartbeats until the peer responds to a snapshot."""
        self._new_epoch()
        self.mode = ProgressMode.SNAPSHOT

    def probe(self, next_index: Index) -> None:
        """Send one AppendEntries at a time, beginning with ``next_index``."""
        self._new_epoch()
        self.next_index = max(next_index, Index(self.match_index + 1))
        self.mode = ProgressMode.PROBE

    def back_off(self, error: str) -> None:
        """Wait 10 ms before the next AppendEntries. From the third failure on, double the time."""
        self._new_epoch()
        self.failures += 1
        doublings = min(max(self.failures - 2, 0), _MAX_BACK_OFF_DOUBLINGS)
        delay_s = min(_BACK_OFF_BASE_S * 2**doublings, self._state.config.heartbeat_timeout_s)
        self.retry_at = self._state.now + delay_s
        self.mode = ProgressMode.BACKING_OFF
        self.note_failure(error)
        self.snapshot_pinned = None

    def retry(self) -> None:
        """Stop waiting, and send the next AppendEntries as a probe."""
        if self.mode is ProgressMode.BACKING_OFF:
            self.mode = ProgressMode.PROBE
            self.retry_at = math.inf
            self.is_unreachable = False

    def note_failure(self, error: str) -> None:
        """Store the reason of a failure or refusal for the status."""
        self.last_error = self.last_failure = error
        self.failed_at = self._state.now

    def _forget_failures(self) -> None:
        self.failures = 0
        self.reject_step = 1
        self.last_error = ""

    def _new_epoch(self) -> None:
        self.epoch += 1
        self.inflight = 0
        self.inflight_bytes = 0
        self._sent_at.clear()

    def _disk_wait_s(self) -> float:
        """Return the time by which answered heartbeats have overtaken the oldest AppendEntries in flight."""
        if not self._sent_at or self.inflight_bytes > _MAX_TIMED_BYTES:
            return 0.0
        return max(0.0, self.confirmed_at - self._sent_at[0])

    def status(self, now: float) -> PeerProgress:
        """Return the status of this peer at ``now``."""
        return PeerProgress(
            peer=self.id,
            mode=self.mode,
            match_index=self.match_index,
            next_index=self.next_index,
            lag_entries=self._state.log.last_index - self.match_index,
            inflight=self.inflight,
            inflight_bytes=self.inflight_bytes,
            last_contact_s=now - self.confirmed_at if self.has_answered else None,
            last_error=self.last_error,
            last_failure=self.last_failure,
            last_failure_s=None if self.failed_at is None else now - self.failed_at,
            is_loading=self.is_loading,
            disk_write_s=max(self._pace.recent_s(now), self._disk_wait_s()),
        )
