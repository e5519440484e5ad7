"""What a leader does in its term (Raft §5.3, §5.4.2; thesis 3.10, 4.1, 4.2, 6.2, 6.4)."""

import math
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from raft_over_libp2p import limits
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.core.disk_pace import DISK_STALLED
from raft_over_libp2p.core.membership import PlacedConfiguration
from raft_over_libp2p.core.membership_change import (
    ChangeKind,
    MembershipChange,
    next_configuration,
)
from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    AppendEntriesResponse,
    ErrorResponse,
    InstallSnapshotResponse,
    ReadIndexResponse,
    Response,
    TimeoutNowRequest,
)
from raft_over_libp2p.core.quorum import majority, reached_by_majority
from raft_over_libp2p.core.reads import LeaderReads, Reader, RemoteReader
from raft_over_libp2p.core.ready import HeartbeatFailed, HeartbeatResumed, ReadState
from raft_over_libp2p.core.replication import (
    AppendCall,
    HeartbeatCall,
    Replication,
    SnapshotCall,
)
from raft_over_libp2p.core.snapshot_policy import SnapshotPolicy
from raft_over_libp2p.core.state import PendingCall, State, Transfer
from raft_over_libp2p.core.status import ProgressMode
from raft_over_libp2p.errors import ChangeConflict, ChangeInProgress, ProposalRefused, still_loading
from raft_over_libp2p.types import (
    NO_INDEX,
    NO_TERM,
    ZERO_GO_TIME,
    Configuration,
    Index,
    LogEntry,
    LogType,
    ServerID,
    Suffrage,
    Term,
)

MAX_INFLIGHT_HEARTBEATS: Final = 64
"""Unanswered heartbeats to one peer. The transport cancels older ones of a silent peer."""
TELL_REMOVED_S: Final = 10.0
"""Time to send a removed peer its committed removal, if it does not respond."""
_HEARTBEATS_PER_TIMEOUT: Final = 10
_HEARTBEATS_PER_LEASE: Final = 5
_MAX_HEARTBEAT_INTERVAL_S: Final = 0.25
"""Keeps followers with the default timeouts in contact while an operator raises those of each server."""
_LEASE_OF_PAIR_S: Final = 3.0
"""On a full link, TCP needs about two seconds to repeat a lost packet three times."""
_LONG_LEASE_S: Final = 1.0
"""A shorter lease asks for a quick report of a lost majority, and is never extended."""
_TIMEOUTS_FOR_SUCCESSOR: Final = 2
_WRITES_PER_TRANSFER: Final = 7
"""The target of a transfer needs up to three writes to catch up. Two votes follow.

Each vote may wait for a compaction of the log."""
_WRITES_PER_ROUND: Final = 3
"""A learner finishes its current write, then the entries in flight, and then the rest of a round."""


def heartbeat_interval_s(config: RaftConfig) -> float:
    """Return the shortest pause between the heartbeats of an idle leader. The longest is twice that.

    hashicorp/raft spaces heartbeats by the heartbeat timeout alone, but also renews its lease with an
    AppendEntries after each ``CommitTimeout``. This leader sends only heartbeats when it is idle.
    """
    return min(
        config.heartbeat_timeout_s / _HEARTBEATS_PER_TIMEOUT,
        config.leader_lease_timeout_s / _HEARTBEATS_PER_LEASE,
        _MAX_HEARTBEAT_INTERVAL_S,
    )


@dataclass(slots=True, eq=False)
class TimeoutNowCall(PendingCall):
    """The last step of a transfer of leadership."""

    transfer: Transfer


class Leader:
    """The state that a leader keeps for one term, and its rules.

    A leader cannot end its own term. It sets ``newer_term`` or ``must_step_aside``, and ``Machine``
    changes the role when the event is handled.
    """

    def __init__(self, state: State, snapshots: SnapshotPolicy) -> None:
        self._state = state
        self._snapshots = snapshots
        self.newer_term = NO_TERM
        """A newer term in the response of a member."""
        self.must_step_aside = False
        """Whether this leader has no quorum or no working disk, or was removed."""
        self.term_start = Index(state.log.last_index + 1)
        """The first entry of this term: earlier entries are not committed by counting."""
        self.reads = LeaderReads()
        self.peers: dict[ServerID, Replication] = {}
        self.voters: list[Replication] = []
        self.is_voter = False
        self._has_learners = False
        self._uncommitted_bytes = 0
        self._proposed: deque[tuple[Index, int]] = deque()
        self._quick_appends, self._appended_at = 0, -math.inf
        """The number of consecutive appends that were close to each other, and the time of the last."""
        self._heartbeat_at = math.inf
        self._began_at = self._committed_at = state.now
        self._overtaken = (NO_INDEX, state.now)
        """A committed index and the time of its commit. It is kept until that entry is durable here."""
        self._quorum_at = state.now + state.config.leader_lease_timeout_s
        self._use_configuration(self.term_start)

    def begin_term(self) -> None:
        """Announce this leader, and append the no-op that lets it commit older entries."""
        self._send_heartbeats()
        self.append(LogType.NOOP, (b"",))

    # -- peers

    def _use_configuration(self, next_index: Index) -> None:
        """Replicate to the members of the latest configuration, and count its voters.

        The replication to new members starts with ``next_index``. Removed members get entries until
        they know that their removal is committed.
        """
        state = self._state
        latest = state.membership.latest
        for peer in latest.configuration.ids:
            known = self.peers.get(peer)
            if peer != state.id and (known is None or known.is_leaving):
                self.peers[peer] = Replication(peer, state, self.reads, next_index, state.now)
        for peer, known in self.peers.items():
            if not known.is_leaving and not latest.configuration.has(peer):
                known.removal = latest.index
        voters = latest.configuration.voters
        self.voters = [self.peers[peer] for peer in voters if peer != state.id]
        self.is_voter = latest.configuration.is_voter(state.id)
        members = latest.configuration.servers
        for known in self.peers.values():
            known.is_needed = True  # The new majority may need any of them.
        self._has_learners = any(member.suffrage is Suffrage.STAGING for member in members)

    def _start_over(self, peer: Replication, next_index: Index) -> None:
        """Replicate the whole log to ``peer`` again, which lost acknowledged entries."""
        fresh = Replication(peer.id, self._state, self.reads, next_index, peer.contact)
        fresh.has_answered, fresh.is_silent = peer.has_answered, peer.is_silent
        fresh.confirmed_at = peer.confirmed_at
        fresh.removal, fresh.forgotten_at = peer.removal, peer.forgotten_at
        self.peers[peer.id] = fresh
        self._use_configuration(next_index)
        transfer = self._state.transfer
        if transfer is not None and transfer.target == peer.id and not transfer.is_sent:
            self._state.end_transfer(f"{peer.id} lost its log")

    def _drop_removed_peers(self) -> None:
        """Drop removed peers that know of their removal or stopped responding."""
        state = self._state
        for peer in list(self.peers.values()):
            if peer.removal is None:
                continue
            if state.commit_index >= peer.removal:
                peer.forgotten_at = min(peer.forgotten_at, state.now + TELL_REMOVED_S)
            if peer.commit_told >= peer.removal or state.now >= peer.forgotten_at:
                del self.peers[peer.id]

    def on_peer_connected(self, peer_id: ServerID) -> None:
        """Retry the replication to a peer whose connection was restored."""
        if (peer := self.peers.get(peer_id)) is not None:
            peer.failures = 0
            peer.retry()
            peer.owe_commit_again()

    # -- the log and the commit index

    def append(
        self,
        type_: LogType,
        data: Sequence[bytes],
        extensions: bytes = b"",
        appended_at: bytes = ZERO_GO_TIME,
    ) -> tuple[Index, Term]:
        """Append an entry for each of ``data``. Return the index of the first one, and the term.

        Raises:
            ProposalRefused: too many bytes are not committed yet; nothing was appended.

        """
        log, term = self._state.log, self._state.term
        first = log.last_index + 1
        entries = [
            LogEntry(Index(index), term, type_, payload, extensions, appended_at)
            for index, payload in enumerate(data, first)
        ]
        overhead = entries[0].size - len(data[0])
        size = sum(map(len, data)) + overhead * len(data)
        waiting = self._uncommitted_bytes
        if waiting and waiting + size > limits.MAX_UNCOMMITTED_BYTES:
            raise ProposalRefused(
                f"{waiting} bytes of entries wait for a majority; "
                f"at most {limits.MAX_UNCOMMITTED_BYTES} may: try again later"
            )
        if log.undurable_bytes > limits.MAX_UNCOMMITTED_BYTES:
            raise ProposalRefused("too many entries wait for the leader's disk: try again later")
        log.append(entries)
        self._uncommitted_bytes += size
        self._proposed.append((entries[-1].index, size))
        now = self._state.now
        is_quick = now < self._appended_at + limits.BURST_S
        self._quick_appends, self._appended_at = self._quick_appends + 1 if is_quick else 0, now
        return Index(first), term

    def own_term_committed(self) -> bool:
        """Return whether an entry of this term is committed."""
        return self._state.commit_index >= self.term_start

    def advance_commit(self) -> None:
        """Commit the entries that are durable on a majority of voters (Raft §5.3).

        Only an entry of the leader's own term is committed by counting. Earlier entries are
        committed with it (§5.4.2, Figure 8).
        """
        state = self._state
        matches = [peer.match_index for peer in self.voters]
        if self.is_voter:
            matches.append(state.log.durable_index)
        index = Index(reached_by_majority(matches, NO_INDEX))
        if index <= state.commit_index or index < self.term_start:
            return
        state.commit_to(index)
        self._committed_at = state.now
        while self._proposed and self._proposed[0][0] <= index:
            self._uncommitted_bytes -= self._proposed.popleft()[1]
        for peer in self.peers.values():
            peer.is_needed = peer.match_index >= index
            peer.owe_commit()
        if self.reads.is_waiting:
            self.reads.own_term_committed(index)
            self._confirm_reads()
        if state.membership.is_latest_committed and not self.is_voter:
            # The removal or demotion of this leader is committed (thesis 4.2.2).
            self.must_step_aside = True

    # -- responses to AppendEntries

    def on_append_response(self, call: AppendCall, response: Response) -> None:
        """Process the response to AppendEntries."""
        peer = call.peer
        if not isinstance(response, AppendEntriesResponse):
            text = response.error if isinstance(response, ErrorResponse) else "another RPC's answer"
            peer.on_append_failure(call, text, is_unreachable=False)
        elif not self._counts(peer, response, call.sent_at, call.newest_read):
            if not self.newer_term and self.peers.get(peer.id) is peer:
                text = f"answered term {self._state.term} in {response.term}"
                peer.on_append_failure(call, text, is_unreachable=False)
        elif response.success:
            self._on_append_success(call)
        elif call.epoch == peer.epoch:
            peer.owes_round_trip = False
            self._on_append_refused(call, response)

    def _on_append_success(self, call: AppendCall) -> None:
        peer, transfer = call.peer, self._state.transfer
        if transfer and transfer.target == peer.id and call.sent_at >= transfer.began_at:
            transfer.is_confirmed = True
        if peer.on_success(call) and peer.match_index > self._state.commit_index:
            self.advance_commit()
        peer.owe_commit()

    def _on_append_refused(self, call: AppendCall, response: AppendEntriesResponse) -> None:
        peer, last_log = call.peer, response.last_log
        peer.reach = last_log
        if peer.is_storage_refused_again(call, response) and self._has_outgrown(last_log):
            peer.storage_reject = None
            peer.require_snapshot_beyond(last_log)
        elif not peer.on_refusal(call, response):
            self._start_over(peer, Index(last_log + 1))

    def _counts(
        self,
        peer: Replication,
        response: AppendEntriesResponse | InstallSnapshotResponse,
        sent_at: float,
        newest_read: int,
    ) -> bool:
        """Record contact and term of a response. Return False if its other contents must be ignored."""
        state = self._state
        if self.peers.get(peer.id) is not peer:
            return False  # a removed peer, whose term does not matter
        if response.term > state.term:
            if not peer.is_leaving:
                self.newer_term = response.term
            return False
        if response.term < state.term:
            return False
        peer.contact = state.now
        peer.confirmed_at = max(peer.confirmed_at, sent_at)
        peer.has_answered = True
        peer.note_loading(is_loading=response.is_loading, sent_at=sent_at)
        if peer.is_silent:
            peer.is_silent = False
            state.ready.observations.append(HeartbeatResumed(peer.id))
        if newest_read > peer.acknowledged_read and _follows_us(response):
            peer.acknowledged_read = newest_read
            if self.reads.is_waiting:
                self._confirm_reads()
        return True

    # -- snapshots for peers

    def _send_snapshot(self, peer: Replication) -> None:
        """Send the newest snapshot to a peer that needs one, or request a newer one first."""
        if peer.is_installing or peer.is_leaving or peer.is_silent:
            return  # it might not arrive, and the next snapshot would have to be newer
        newest = self._snapshots.sendable
        applied = self._may_have_applied(peer)
        if newest is None or newest.index < applied or not peer.is_snapshot_useful(newest.index):
            self._grow_log_beyond(peer.snapshot_floor)
            needed = max(peer.snapshot_floor, peer.snapshot_in_doubt, applied - 1)
            self._snapshots.want_beyond(Index(needed))
            if self._snapshots.take_failure():
                self._hand_over_for(peer)
        elif self._leaves_a_quorum(peer):
            peer.send_snapshot(newest)

    def _hand_over_for(self, waiting: Replication) -> None:
        """Let another voter lead, which may be able to take the snapshot that ``waiting`` needs."""
        with suppress(ProposalRefused):  # Then this leader stays, and tries again later.
            best = self._best_voter()
            if best is not waiting and best.match_index >= self._state.commit_index:
                self.transfer_leadership(best.id)

    def _may_have_applied(self, peer: Replication) -> Index:
        """Return the last index that ``peer`` may have applied.

        This is limited by the end of its log, and by our commit index once an entry of this term is
        committed. The leader waits for that only one election timeout, because it may need the
        acknowledgement of this peer.
        """
        state = self._state
        if self.own_term_committed():
            return min(peer.reach, state.commit_index)
        waits = state.now < self._began_at + state.config.election_timeout_s
        return min(peer.reach, state.log.last_index) if waits else NO_INDEX

    def _has_outgrown(self, index: Index) -> bool:
        """Return whether an entry after ``index`` is committed. If not, append entries.

        Until then, the peer gets entries and no snapshot: the leader may need its acknowledgement,
        and its storage may be full and not damaged.
        """
        self._grow_log_beyond(index)
        return self._state.commit_index > index

    def _grow_log_beyond(self, index: Index) -> None:
        """Append no-ops until the log extends beyond ``index``, a limited number in each turn."""
        log = self._state.log
        if self._state.transfer is None and log.last_index <= index:
            count = min(index + 1 - log.last_index, limits.MAX_APPLY_BATCH_ENTRIES)
            with suppress(ProposalRefused):  # no room now: try again in the next turn
                self.append(LogType.NOOP, (b"",) * count)

    def _leaves_a_quorum(self, peer: Replication) -> bool:
        """Return whether a snapshot may be sent to ``peer`` now.

        A Go peer does not respond while it installs a snapshot (rule 17), and the core does not know
        which peers run Go. So only one voter at a time gets a snapshot, unless the others are a quorum.
        """
        if peer not in self.voters or not any(voter.is_installing for voter in self.voters):
            return True
        others = sum(not voter.is_installing and voter is not peer for voter in self.voters)
        return others + self.is_voter >= majority(len(self.voters) + self.is_voter)

    def on_snapshot_response(self, call: SnapshotCall, response: Response) -> None:
        """Process the response to a snapshot."""
        peer = call.peer
        peer.is_installing = False
        if not isinstance(response, InstallSnapshotResponse):
            text = response.error if isinstance(response, ErrorResponse) else "another RPC's answer"
            needs_later = isinstance(response, ErrorResponse) and response.needs_later_snapshot
            if needs_later and self._state.applied_index > call.index:
                # The same snapshot would be refused forever (rule 11).
                peer.snapshot_floor = max(peer.snapshot_floor, call.index)
            peer.on_snapshot_refused(text)
        elif self._counts(peer, response, call.sent_at, newest_read=0):
            if response.success:
                peer.on_snapshot_installed(call.index)
            else:
                text = f"the peer could not install the snapshot at {call.index}"
                peer.on_snapshot_refused(text)
        elif not self.newer_term:
            peer.on_snapshot_refused(f"answered term {self._state.term} in {response.term}")

    def oldest_snapshot_sent(self) -> Index | None:
        """Return the index of the oldest snapshot that is being sent, or None."""
        pinned = (peer.snapshot_pinned for peer in self.peers.values())
        return min((meta.index for meta in pinned if meta is not None), default=None)

    def compaction_limit(self) -> Index | None:
        """Return the last entry that a new snapshot may remove for the sake of the peers, or None.

        A peer that catches up keeps its entries if another snapshot would be expensive for it. It
        keeps at most those after the previous snapshot, so a slow peer cannot fill the disk.
        """
        limit = self.oldest_snapshot_sent()
        if self._snapshots.is_large:
            for peer in self.peers.values():
                if peer.mode is ProgressMode.REPLICATE and not peer.is_silent:
                    # The next request states the term of the entry at the match index.
                    needless = Index(max(peer.match_index - 1, self._state.log.snapshot_index))
                    limit = needless if limit is None else min(limit, needless)
        return limit

    # -- reads

    def register_read(self, reader: Reader) -> None:
        """Add a linearisable read. The next round of heartbeats confirms it.

        Raises:
            ProposalRefused: too many reads are waiting.

        """
        is_known = self.own_term_committed()
        self.reads.register(reader, self._state.commit_index if is_known else None)
        if not self.voters:
            self._confirm_reads()

    def _confirm_reads(self) -> None:
        """Complete the reads that a majority of voters confirmed."""
        acknowledged = [peer.acknowledged_read for peer in self.voters]
        if self.is_voter:
            acknowledged.append(self.reads.newest)
        state = self._state
        for reader, index in self.reads.confirm(reached_by_majority(acknowledged, 0)):
            if isinstance(reader, RemoteReader):
                state.reply(reader.call, ReadIndexResponse(term=state.term, index=index))
            else:
                state.ready.read_states.append(ReadState(reader, index))

    # -- heartbeats

    def _send_heartbeats(self) -> None:
        """Send a heartbeat to each peer, even while other requests are in flight (rule 17)."""
        state = self._state
        self._heartbeat_at = state.now + state.random_timeout(heartbeat_interval_s(state.config))
        self.reads.round_began()
        request = AppendEntriesRequest(term=state.term, leader=state.id)
        for peer in self.peers.values():
            if peer.heartbeats_inflight < MAX_INFLIGHT_HEARTBEATS:
                peer.heartbeats_inflight += 1
                state.call(peer.id, request, HeartbeatCall(peer, state.now, self.reads.newest))

    def on_heartbeat_response(self, call: HeartbeatCall, response: Response) -> None:
        """Process the response to a heartbeat."""
        peer = call.peer
        peer.heartbeats_inflight -= 1
        if not isinstance(response, AppendEntriesResponse):
            if isinstance(response, ErrorResponse) and response.is_disk_hanging:
                peer.note_failure(response.error)
            if self.peers.get(peer.id) is peer:  # A full disk may have cost it the commit index.
                peer.owe_commit_again()
            return
        if not self._counts(peer, response, call.sent_at, call.newest_read):
            return
        if peer.is_unreachable:
            peer.retry()
        if peer.mode is not ProgressMode.BACKING_OFF:
            peer.last_error = ""

    def on_heartbeat_failure(self, call: HeartbeatCall, reason: str) -> None:
        """Record that a heartbeat got no response. The next one is sent as usual."""
        peer = call.peer
        peer.heartbeats_inflight -= 1
        peer.note_failure(reason)
        if self.peers.get(peer.id) is peer:
            peer.owe_commit_again()

    def _report_silence(self) -> None:
        state = self._state
        for peer in self.peers.values():
            is_silent = state.now - peer.contact > state.config.heartbeat_timeout_s
            if is_silent and not peer.is_silent:
                peer.is_silent = True
                state.ready.observations.append(HeartbeatFailed(peer.id, peer.contact))

    # -- time

    def next_timer(self) -> float:
        """Return the time of this leader's next task."""
        times = [self._heartbeat_at, self._quorum_at]
        for peer in self.peers.values():
            times += peer.retry_at, peer.commit_at, peer.entries_at
        return min(times)

    def on_timer(self) -> None:
        """Stop leading without a quorum or a working disk. Otherwise send what is due."""
        state = self._state
        if state.log.durable_index >= self._overtaken[0]:
            self._overtaken = state.commit_index, self._committed_at
        if state.now >= self._quorum_at:
            self._quorum_at = self._quorum_contact() + self._lease_s()
        if state.now >= self._quorum_at or self._gives_way_for_disk():
            # No majority responds (thesis 6.2), or our own write does not end (rule 23).
            self.must_step_aside = True
            return
        if state.now >= self._heartbeat_at:
            self._drop_removed_peers()
            self._send_heartbeats()
            self._report_silence()
        for peer in self.peers.values():
            # A time in the past would fire the timer again at once. ``flush`` runs next, and either
            # sends the entries that were held back or sets a new time.
            peer.entries_at = math.inf
            if state.now >= peer.retry_at:
                peer.retry()
            if state.now >= peer.commit_at:
                peer.send_commit()

    def _lease_s(self) -> float:
        """Return how long to lead without responses from a majority.

        The second of two voters cannot be elected without this one, so waiting longer delays no election.
        """
        lease_s = self._state.config.leader_lease_timeout_s
        is_pair = self.is_voter and len(self.voters) == 1
        return max(lease_s, _LEASE_OF_PAIR_S) if is_pair and lease_s >= _LONG_LEASE_S else lease_s

    def _quorum_contact(self) -> float:
        """Return the latest time at which a majority of voters was in contact."""
        contacts = [peer.contact for peer in self.voters]
        if self.is_voter:
            contacts.append(self._state.now)
        return reached_by_majority(contacts, -math.inf)

    @property
    def has_recent_quorum(self) -> bool:
        """Whether a majority has responded within the longest pause between two heartbeats."""
        since = self._state.now - 2 * heartbeat_interval_s(self._state.config)
        return self.own_term_committed() and self._quorum_contact() >= since

    def _disk_deadline(self) -> float:
        """Return when to give way to voters that commit without this leader's disk, if any do."""
        state = self._state
        index, since = self._overtaken
        if state.log.durable_index >= index:
            return math.inf
        heard = [peer for peer in self.voters if self._is_in_contact(peer)]
        has_majority = len(heard) >= majority(len(self.voters) + self.is_voter)
        is_waiting = state.commit_index < state.log.last_index
        are_stalled_too = is_waiting and state.now - self._committed_at > state.stall_s / 2
        can_lead = any(not peer.is_loading for peer in heard)
        can_help = has_majority and can_lead and not are_stalled_too
        return since + state.stall_s if can_help else math.inf

    @property
    def is_disk_stalled(self) -> bool:
        """Whether this leader is about to step aside. It takes no proposals, so a successor catches up."""
        return self._state.now >= self._disk_deadline()

    def _gives_way_for_disk(self) -> bool:
        """Return whether to step aside now. The leader first waits briefly for a successor."""
        state = self._state
        late_s = state.now - self._disk_deadline()
        wait_s = _TIMEOUTS_FOR_SUCCESSOR * state.config.election_timeout_s
        if late_s < 0 or (late_s < wait_s and not self.successor()):
            return False
        state.alarm(None, DISK_STALLED, is_disk_stalled=True)
        return True

    def rearm(self) -> None:
        """Restart the lease, and send heartbeats at once."""
        self._quorum_at = self._state.now + self._state.config.leader_lease_timeout_s
        self._heartbeat_at = self._state.now

    def reload_config(self) -> None:
        """Send heartbeats at once, because the timeouts of followers may be shorter now."""
        self._heartbeat_at = self._state.now

    def flush(self) -> None:
        """At the end of a turn, send heartbeats for new reads, entries and snapshots."""
        if self.reads.is_round_owed:
            self._send_heartbeats()
        if self._has_learners:
            self._promote_learner()
        is_burst = self._quick_appends >= limits.BURST_APPENDS and self._state.transfer is None
        last_index = self._state.log.last_index
        for peer in self.peers.values():
            is_due = peer.next_index <= last_index or peer.owes_round_trip
            if is_due and peer.mode is not ProgressMode.SNAPSHOT:
                peer.send_entries(is_burst=is_burst)
            if peer.mode is ProgressMode.SNAPSHOT:
                self._send_snapshot(peer)
            elif peer.commit_sent < peer.commit_awaited:
                peer.send_awaited_commit()
        if self._state.transfer is not None:
            self._continue_transfer(self._state.transfer)

    # -- members

    def change_membership(self, change: MembershipChange, prev_index: Index) -> tuple[Index, Term]:
        """Apply ``change`` to the latest configuration, append the result, and use it at once.

        After two consecutive changes of one server each, the old and the new majorities need not
        overlap. So the latest configuration must be committed. An entry of this term must be
        committed, too, because an uncommitted change of an earlier leader could still be committed
        (Ongaro 2015).

        The new configuration is committed by its own majority, also when it adds the second voter
        (thesis 4.1). In hashicorp/raft the old majority commits the second voter, so the change may be
        stored on only one of two servers.

        Raises:
            ProposalRefused: nothing was appended.

        """
        state = self._state
        state.check_no_transfer()
        latest = state.membership.latest
        if prev_index not in {NO_INDEX, latest.index}:
            raise ChangeConflict(
                f"configuration changed since {prev_index} (latest is {latest.index})"
            )
        if not self.own_term_committed():
            raise ProposalRefused("no entry of this term is committed yet: try again")
        if not state.membership.is_latest_committed:
            raise ChangeInProgress(
                f"another membership change is open (entry {latest.index}): try again"
            )
        configuration = next_configuration(latest.configuration, change)
        if loading := self._needed_while_loading(configuration):
            raise ChangeInProgress(f"the voters were not changed: {still_loading(loading)}")
        data = state.codec.encode(configuration)
        if len(data) > limits.MAX_ENTRY_DATA_BYTES:
            raise ProposalRefused(f"the configuration would have {len(data)} bytes")
        index, term = self.append(LogType.CONFIGURATION, (data,))
        state.append_configuration(PlacedConfiguration(index, configuration))
        self._use_configuration(index)
        return index, term

    def _needed_while_loading(self, configuration: Configuration) -> list[ServerID]:
        """Return the loading peers that ``configuration`` promotes, or needs for a majority of new voters."""
        voters, before = configuration.voters, self._state.membership.latest.configuration.voters
        peers = [self.peers[voter] for voter in voters if voter in self.peers]
        loading = [peer.id for peer in peers if peer.is_loading]
        if not loading or voters == before:
            return []
        unable = [peer for peer in peers if peer.is_loading or not self._is_in_contact(peer)]
        has_majority = len(voters) - len(unable) >= majority(len(voters))
        return [peer for peer in loading if peer not in before or not has_majority]

    def _promote_learner(self) -> None:
        """Promote a learner that has caught up, or remove one that does not respond.

        A learner is a member with the suffrage STAGING. It gets the log and has no vote, so a slow
        learner does not delay commits (thesis 4.2.1, rule 19). Every Python leader promotes learners,
        also those of earlier leaders. Go leaders treat them as nonvoters. A server that was promoted
        is never removed automatically.
        """
        state = self._state
        is_stable = state.membership.is_latest_committed and self.own_term_committed()
        if not is_stable or state.transfer is not None:
            return
        latest = state.membership.latest
        for member in latest.configuration.servers:
            if member.suffrage is not Suffrage.STAGING:
                continue
            peer = self.peers[member.id]
            silence_s = state.now - peer.contact
            # A Go peer may respond to nothing else while it installs a snapshot (rule 17).
            if silence_s > state.config.join_timeout_s and not peer.is_installing:
                change = MembershipChange(ChangeKind.REMOVE_SERVER, member.id)
            elif self._has_caught_up(peer) and self._makes_a_majority(peer):
                change = MembershipChange(ChangeKind.ADD_VOTER, member.id, member.address)
            else:
                continue
            with suppress(ProposalRefused):  # no room, or a peer is loading: try again later
                self.change_membership(change, latest.index)
                return

    def _has_caught_up(self, peer: Replication) -> bool:
        """Return whether a round has just ended that took less than an election timeout.

        In a round, the peer gets all entries that were committed at its start (thesis 4.2.1). A peer
        with longer rounds would delay commits as a voter. A leader with a slow disk allows more time.
        """
        if peer.round_goal is None or peer.match_index >= peer.round_goal:
            state = self._state
            is_done = peer.round_goal is not None
            limit_s = state.timeout_for_writes_s(_WRITES_PER_ROUND)
            is_quick = state.now - peer.round_began_at < limit_s
            peer.round_goal, peer.round_began_at = state.commit_index, state.now
            return is_done and is_quick
        return False

    def _makes_a_majority(self, peer: Replication) -> bool:
        """Return whether the voters in contact are a majority once ``peer`` is one of them."""
        since = self._state.now - self._state.config.leader_lease_timeout_s
        if not peer.has_answered or peer.confirmed_at < since:
            return False
        heard = sum(voter.confirmed_at >= since for voter in self.voters)
        voters = len(self.voters) + self.is_voter
        return heard + self.is_voter + 1 >= majority(voters + 1)

    # -- transfer of leadership

    def transfer_leadership(self, target: ServerID | None) -> ServerID:
        """Start to transfer leadership to ``target``, or to the best voter, and return its ID.

        During the transfer, the leader accepts no proposals. When the target has acknowledged the
        whole log, it gets ``TimeoutNow``. If a Go follower got it earlier, it would start an election
        that it cannot win, and so end this leader's term.

        Raises:
            ProposalRefused: no transfer was started.

        """
        state = self._state
        state.check_no_transfer()
        peer = self._best_voter() if target is None else self._named_voter(target)
        deadline = state.now + state.timeout_for_writes_s(_WRITES_PER_TRANSFER)
        state.transfer = Transfer(peer.id, state.now, deadline)
        return peer.id

    def _is_in_contact(self, peer: Replication) -> bool:
        return self._state.now - peer.contact <= self._state.config.leader_lease_timeout_s

    def _best_voter(self) -> Replication:
        heard = [peer for peer in self.voters if self._is_in_contact(peer)]
        if not heard:
            raise ProposalRefused("no other voter is in contact")
        able = [peer for peer in heard if not peer.is_loading]
        if not able:
            raise _not_transferred(heard)
        return max(able, key=lambda peer: (peer.has_answered, peer.match_index))

    def _named_voter(self, target: ServerID) -> Replication:
        if target == self._state.id:
            raise ProposalRefused("cannot transfer leadership to itself")
        for peer in self.voters:
            if peer.id == target:
                if not self._is_in_contact(peer):
                    silence_s = self._state.now - peer.contact
                    raise ProposalRefused(f"no response from {target} for {silence_s:.1f} s")
                if peer.is_loading:
                    raise _not_transferred([peer])
                return peer
        raise ProposalRefused(f"{target} is not a voter of this cluster")

    def _continue_transfer(self, transfer: Transfer) -> None:
        """Wait until the target has the whole log, then ask it to start an election."""
        if transfer.is_sent:
            return
        peer = self.peers[transfer.target]
        if peer.is_loading:
            self._state.end_transfer(still_loading([peer.id]))
        elif transfer.is_confirmed and peer.match_index == self._state.log.last_index:
            transfer.is_sent = True
            self._state.call(peer.id, TimeoutNowRequest(), TimeoutNowCall(transfer))
        elif not peer.inflight:
            peer.send_empty()

    def successor(self) -> ServerID | None:
        """Return a voter that is in contact, has the whole log and is not loading, or None."""
        last_index = self._state.log.last_index
        for peer in self.voters:
            if peer.match_index == last_index and self._is_in_contact(peer) and not peer.is_loading:
                return peer.id
        return None


def _not_transferred(loading: Sequence[Replication]) -> ChangeInProgress:
    reason = still_loading([peer.id for peer in loading])
    return ChangeInProgress(f"leadership stays here: {reason}")


def _follows_us(response: AppendEntriesResponse | InstallSnapshotResponse) -> bool:
    """Return whether ``response`` shows that its sender follows this leader."""
    if isinstance(response, AppendEntriesResponse):
        return response.success or response.no_retry_backoff
    return False
