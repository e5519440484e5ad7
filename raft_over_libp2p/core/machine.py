"""Raft without I/O: takes events and the time, and returns what to write, send and apply.

Contract
--------
One owner calls a machine from one thread, in this loop::

    machine.handle(event, now)            # any number of times
    machine.handle_timer(now)             # when next_timer() <= now, after the events
    machine.propose(...) / read_index(...)
    ready = machine.take_ready()          # core.ready says what to do with it

``now`` is a monotonic clock in seconds and never goes back. Inputs are handled before timers
(mixed-cluster rule 22). No message of a peer makes a method raise an error. Only an owner that
breaks this contract gets one (``InvariantViolation``, ``LocalProtocolError``).

When a write fails, drop the machine at once, and hand out nothing more that it produced. After an
I/O error, stop the process (``DurabilityLost``). After a full disk, build a new machine from what
is on the disk, with ``is_disk_full`` and with the numbering continued (``next_call``,
``next_write``), so that this server gives up its leadership first (mixed-cluster rule 9).
"""

import math
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from raft_over_libp2p import limits
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.core import follower, forks, voting
from raft_over_libp2p.core.election import (
    Candidate,
    Outcome,
    Phase,
    VoteCall,
    may_campaign,
    report_removal,
)
from raft_over_libp2p.core.events import (
    Applied,
    CallFailed,
    Event,
    PeerConnected,
    Persisted,
    RequestReceived,
    ResponseReceived,
    SnapshotLost,
    SnapshotNotStored,
    SnapshotNotTaken,
    SnapshotRestored,
    SnapshotStored,
    SnapshotTaken,
    SpaceFreed,
)
from raft_over_libp2p.core.interfaces import ConfigurationCodec, InitialState, LogReader, Random
from raft_over_libp2p.core.leader import Leader, TimeoutNowCall
from raft_over_libp2p.core.membership_change import MembershipChange
from raft_over_libp2p.core.messages import (
    DISK_HANGS,
    AppendEntriesRequest,
    AppendEntriesResponse,
    ErrorResponse,
    InstallSnapshotRequest,
    InstallSnapshotResponse,
    ReadIndexRequest,
    ReadIndexResponse,
    RequestPreVoteRequest,
    RequestPreVoteResponse,
    RequestVoteRequest,
    RequestVoteResponse,
    Response,
    TimeoutNowRequest,
    TimeoutNowResponse,
)
from raft_over_libp2p.core.reads import FollowerReads, ReadIndexCall, RemoteReader
from raft_over_libp2p.core.ready import LeaderChanged, Ready, Role, RoleChanged, SnapshotMeta
from raft_over_libp2p.core.replication import AppendCall, HeartbeatCall, SnapshotCall
from raft_over_libp2p.core.snapshot_policy import SnapshotPolicy
from raft_over_libp2p.core.state import State
from raft_over_libp2p.core.status import CoreStatus
from raft_over_libp2p.errors import (
    InvariantViolation,
    LocalProtocolError,
    NotLeader,
    ProposalRefused,
    TransferInProgress,
)
from raft_over_libp2p.types import (
    CONFIGURATION_TYPES,
    NO_INDEX,
    ZERO_GO_TIME,
    CallID,
    Configuration,
    Index,
    LogEntry,
    LogPosition,
    LogType,
    ServerID,
    Term,
    WriteID,
)

_LATE_S: Final = 0.1
"""If a timer fires this late, re-arm it once: a heartbeat may be queued."""
_RESPONSES_WITH_TERM: Final = (
    AppendEntriesResponse,
    RequestVoteResponse,
    RequestPreVoteResponse,
    InstallSnapshotResponse,
    ReadIndexResponse,
)


class Machine:
    """One Raft server (Raft Figure 2; thesis 4, 6, 9.6) that uses the RPCs of hashicorp/raft.

    All changes of role are here. The rules of the roles are in :mod:`follower`, :mod:`voting`,
    :mod:`election` and :mod:`leader`.
    """

    def __init__(
        self,
        *,
        server_id: ServerID,
        config: RaftConfig,
        log: LogReader,
        initial: InitialState,
        rng: Random,
        codec: ConfigurationCodec,
        now: float,
    ) -> None:
        """Start as a follower with the state in ``log`` and ``initial``."""
        self._state = State(server_id, config, log, initial, rng, codec, now)
        self._snapshots = SnapshotPolicy(self._state, initial)
        self._reads = FollowerReads(self._state)
        self._candidate: Candidate | None = None
        self._leader: Leader | None = None
        self._is_rearmed = False
        self._reported_leader = LeaderChanged(None, self._state.term)
        self._on_event: Mapping[type, Callable[[Any], None]] = {
            RequestReceived: self._on_request,
            ResponseReceived: self._on_response,
            CallFailed: self._on_call_failed,
            PeerConnected: self._on_peer_connected,
            Persisted: self._on_persisted,
            SpaceFreed: self._on_space_freed,
            Applied: self._on_applied,
            SnapshotTaken: self._on_snapshot_taken,
            SnapshotNotTaken: self._snapshots.on_not_taken,
            SnapshotLost: self._snapshots.on_lost,
            SnapshotStored: self._snapshots.on_stored,
            SnapshotRestored: self._snapshots.on_restored,
            SnapshotNotStored: self._snapshots.on_not_stored,
        }
        self._answer: Mapping[type, Callable[[CallID, ServerID, Any], None]] = {
            AppendEntriesRequest: self._answer_append,
            RequestVoteRequest: self._answer_vote,
            RequestPreVoteRequest: self._answer_pre_vote,
            TimeoutNowRequest: self._answer_timeout_now,
            InstallSnapshotRequest: self._answer_install_snapshot,
            ReadIndexRequest: self._answer_read_index,
        }

    # -- roles

    def _set_role(self, role: Role) -> None:
        self._state.role = role
        self._state.ready.observations.append(RoleChanged(role, self._state.term))

    def _follow_term(self, term: Term) -> None:
        """Become a follower in a higher term that another server stated (Raft §5.1)."""
        self._state.enter_term(term, None)
        self._become_follower()

    def _become_follower(self) -> None:
        """Stop leading or campaigning. The vote in this term does not change."""
        state = self._state
        if self._leader is not None:
            for reader in self._leader.reads.readers():
                if isinstance(reader, RemoteReader):
                    state.reply(
                        reader.call, ErrorResponse(error="this server is not the leader any more")
                    )
                else:
                    self._reads.refuse(reader)
            state.hear_leader()  # this server led until now, so the time without a leader starts here
        if state.transfer is not None and not state.transfer.is_sent:
            state.end_transfer("this server stopped leading before the other was ready")
        self._leader = None
        self._candidate = None
        state.calls.clear()
        state.leader = None
        if state.role is not Role.FOLLOWER:
            state.arm_election_timer()
            self._set_role(Role.FOLLOWER)

    def _campaign(self, *, is_transfer: bool = False) -> None:
        """Start an election, after a pre-vote unless this is a transfer or pre-votes are disabled."""
        state = self._state
        # A pre-vote leaves the term as it is, so votes from slow disks still count (rule 23).
        state.calls = {
            number: call
            for number, call in state.calls.items()
            if isinstance(call, VoteCall) and call.candidate.phase is Phase.VOTE
        }
        state.leader = None
        state.election_at = state.now + state.random_timeout(state.config.election_timeout_s)
        if is_transfer or state.config.pre_vote_disabled:
            self._begin_election(is_transfer=is_transfer)
            return
        self._candidate = Candidate(state, Phase.PRE_VOTE)
        if state.role is not Role.CANDIDATE:
            self._set_role(Role.CANDIDATE)
        self._continue_campaign(self._candidate, self._candidate.request_pre_votes())

    def _begin_election(self, *, is_transfer: bool) -> None:
        """Enter the next term and vote for this server. When that is durable, votes are requested."""
        state = self._state
        state.calls.clear()
        state.enter_term(Term(state.term + 1), vote=state.id)
        self._candidate = Candidate(state, Phase.SAVING_VOTE, is_transfer=is_transfer)
        state.election_at = state.now + state.random_timeout(state.config.election_timeout_s)
        self._set_role(Role.CANDIDATE)

    def _continue_campaign(self, candidate: Candidate, outcome: Outcome) -> None:
        if outcome is Outcome.OPEN:
            return
        if outcome is Outcome.NEWER_TERM:
            self._follow_term(candidate.newer_term)
        elif candidate.phase is Phase.PRE_VOTE:
            self._begin_election(is_transfer=False)
        else:
            self._become_leader()

    def _become_leader(self) -> None:
        """Lead the current term, in which this server's vote is durable."""
        state = self._state
        self._candidate = None
        state.calls.clear()
        state.leader = state.term_leader = state.id
        self._set_role(Role.LEADER)
        self._leader = Leader(state, self._snapshots)
        self._leader.begin_term()

    def _end_leadership_if_due(self) -> None:
        """Stop leading if the leader saw a newer term, or must step aside (rule 23)."""
        leader, state = self._leader, self._state
        if leader is None:
            return
        if leader.newer_term > state.term:
            self._follow_term(leader.newer_term)
        elif leader.must_step_aside:
            successor = leader.successor()
            if successor is not None:
                state.notify(successor, TimeoutNowRequest())
            self._become_follower()

    def _accept_leader(self, peer: ServerID, term: Term) -> bool:
        """Follow ``peer`` as the leader of ``term``, unless the term has another leader (rule 24)."""
        state = self._state
        if term > state.term:
            self._follow_term(term)
        if state.term_leader != peer:
            if state.term_leader is not None:
                forks.note_second_leader(state, peer)
                return False
            state.term_leader = peer
        if state.role is not Role.FOLLOWER:
            self._become_follower()
        state.leader = peer
        state.rounds_refused = 0
        return True

    # -- events

    def handle(self, event: Event, now: float) -> None:
        """Handle one event."""
        self._state.now = now
        self._on_event[type(event)](event)
        self._end_leadership_if_due()

    def _on_request(self, event: RequestReceived) -> None:
        self._answer[type(event.request)](event.call, event.peer, event.request)

    def _answer_append(self, call: CallID, peer: ServerID, request: AppendEntriesRequest) -> None:
        state = self._state
        if request.term < state.term:
            follower.refuse_append(state, call)
        elif refusal := follower.check_append(state, peer, request):
            state.reply(call, ErrorResponse(error=refusal))
        elif not self._accept_leader(peer, request.term):
            forks.compare_second_leader(state, peer, request)
            follower.refuse_append(state, call)
        elif request.is_heartbeat and state.is_term_stalled:
            # The response would wait for the disk, and the leader would blame the network.
            state.hear_leader()
            state.reply(call, ErrorResponse(error=DISK_HANGS))
        else:
            follower.answer_append(state, call, request)

    def _answer_install_snapshot(
        self, call: CallID, peer: ServerID, request: InstallSnapshotRequest
    ) -> None:
        state, snapshots = self._state, self._snapshots
        if request.term < state.term:
            snapshots.decline(call, InstallSnapshotResponse(term=state.term, success=False))
        elif refusal := snapshots.refusal(peer, request):
            snapshots.decline(call, ErrorResponse(error=refusal))
        elif not self._accept_leader(peer, request.term):
            snapshots.decline(call, InstallSnapshotResponse(term=state.term, success=False))
        else:
            snapshots.answer(call, request)

    def _answer_vote(self, call: CallID, peer: ServerID, request: RequestVoteRequest) -> None:
        """Answer in hashicorp/raft's order: membership, then the term, then the log."""
        state = self._state
        if peer == state.id:
            text = "a server does not ask itself for a vote"
            state.reply(call, ErrorResponse(error=text))
            return
        if state.is_out_of_reach(request.term):
            state.reply(call, ErrorResponse(error=f"term {request.term} is impossibly high"))
            return
        state.rounds_refused = 0
        standing = voting.standing(state, peer, request)
        if standing is voting.Standing.IGNORED:
            voting.refuse_vote(state, call)
            return
        if request.term > state.term:
            self._follow_term(request.term)
        is_candidate = standing is voting.Standing.VOTER and request.term == state.term
        if not is_candidate or not voting.may_grant(state, peer, request):
            voting.refuse_vote(state, call)
            return
        if state.role is Role.CANDIDATE:
            # It asked for pre-votes, and has not voted for itself yet.
            self._become_follower()
        voting.vote(state, call, peer)

    def _answer_pre_vote(
        self, call: CallID, peer: ServerID, request: RequestPreVoteRequest
    ) -> None:
        if peer == self._state.id:
            text = "a server does not ask itself for a pre-vote"
            self._state.reply(call, ErrorResponse(error=text))
            return
        self._state.rounds_refused = 0
        voting.answer_pre_vote(self._state, call, peer, request)

    def _answer_timeout_now(
        self, call: CallID, peer: ServerID, _request: TimeoutNowRequest
    ) -> None:
        """Campaign at once if the leader of our term asks for it (thesis 3.10, rule 21)."""
        state = self._state
        if state.role is Role.LEADER or peer != state.term_leader or peer == state.id:
            state.reply(call, ErrorResponse(error=f"{peer} does not lead term {state.term}"))
        elif not may_campaign(state):
            state.reply(call, ErrorResponse(error="this server may not campaign now"))
        else:
            state.reply(call, TimeoutNowResponse())
            self._campaign(is_transfer=True)

    def _answer_read_index(self, call: CallID, peer: ServerID, request: ReadIndexRequest) -> None:
        """Confirm this leader for reads of another member (rules 5 and 7)."""
        state, leader = self._state, self._leader
        if not state.membership.has(peer):
            state.reply(call, ErrorResponse(error=f"{peer} is no member of this cluster"))
        elif leader is None or request.term > state.term:
            text = "this server does not lead" if leader is None else "this leader is deposed"
            state.reply(call, ErrorResponse(error=f"{text}; nothing was read"))
        else:
            try:
                leader.register_read(RemoteReader(call))
            except ProposalRefused as error:
                state.reply(call, ErrorResponse(error=str(error)))

    def _on_response(self, event: ResponseReceived) -> None:
        state, response = self._state, event.response
        if isinstance(response, _RESPONSES_WITH_TERM) and state.is_out_of_reach(response.term):
            reason = f"the answer's term {response.term} is impossibly high"
            self._on_call_failed(CallFailed(event.call, reason))
            return
        call = state.calls.pop(event.call, None)
        if isinstance(call, AppendCall):
            self._require_leader().on_append_response(call, response)
        elif isinstance(call, HeartbeatCall):
            self._require_leader().on_heartbeat_response(call, response)
        elif isinstance(call, SnapshotCall):
            self._require_leader().on_snapshot_response(call, response)
        elif isinstance(call, VoteCall):
            self._continue_campaign(call.candidate, call.candidate.on_response(call, response))
        elif isinstance(call, ReadIndexCall):
            self._reads.on_response(call, response)
        elif isinstance(call, TimeoutNowCall):
            self._on_timeout_now_response(call, response)

    def _on_timeout_now_response(self, call: TimeoutNowCall, response: Response) -> None:
        """End the transfer if the target refused. Otherwise a new leader or the deadline ends it."""
        if self._state.transfer is call.transfer and isinstance(response, ErrorResponse):
            self._state.end_transfer(f"{call.transfer.target} refused: {response.error}")

    def _on_call_failed(self, event: CallFailed) -> None:
        state = self._state
        call = state.calls.pop(event.call, None)
        if isinstance(call, AppendCall):
            call.peer.on_append_failure(call, event.reason, is_unreachable=True)
        elif isinstance(call, HeartbeatCall):
            self._require_leader().on_heartbeat_failure(call, event.reason)
        elif isinstance(call, SnapshotCall):
            call.peer.on_snapshot_failure(call, event.reason)
        elif isinstance(call, VoteCall):
            outcome = call.candidate.on_failure(call, is_hung_up=event.is_hung_up)
            self._continue_campaign(call.candidate, outcome)
        elif isinstance(call, ReadIndexCall):
            self._reads.on_failure(call, is_unsupported=event.is_unsupported)
        elif isinstance(call, TimeoutNowCall) and state.transfer is call.transfer:
            state.end_transfer(f"{call.transfer.target} did not answer: {event.reason}")

    def _require_leader(self) -> Leader:
        if self._leader is None:
            raise InvariantViolation("a leader's call outlived its leadership")
        return self._leader

    def _on_peer_connected(self, event: PeerConnected) -> None:
        if self._leader is not None:
            self._leader.on_peer_connected(event.peer)

    def _on_persisted(self, event: Persisted) -> None:
        state = self._state
        if event.write <= state.writes.persisted_write:
            return  # reported already, or a write of an earlier machine
        if voting.is_saving_vote_for_rival(state, state.id):
            # The candidate gets the vote only after this write. So restart the election timeout,
            # or this server could campaign against the leader that it has just elected (rule 23).
            state.last_contact = state.now
        state.writes.persisted(event.write, state.now)
        state.log.persisted(event.write)
        state.ready.send.extend(
            state.held_replies.release(state.writes.persisted_write, state.log.durable_index)
        )
        if self._candidate is not None:
            self._continue_campaign(self._candidate, self._candidate.on_persisted())
        if self._leader is not None:
            self._leader.advance_commit()

    def _on_space_freed(self, _event: SpaceFreed) -> None:
        self._state.is_disk_full = False

    def _on_applied(self, event: Applied) -> None:
        state = self._state
        if event.index > state.handed_index:
            raise LocalProtocolError(f"entry {event.index} was applied before it was handed out")
        state.applied_index = max(state.applied_index, event.index)
        state.membership.apply(state.applied_index)
        self._snapshots.bound_log()

    def _on_snapshot_taken(self, event: SnapshotTaken) -> None:
        limit = None if self._leader is None else self._leader.compaction_limit()
        self._snapshots.on_taken(event, limit)

    # -- time

    def handle_timer(self, now: float) -> None:
        """Do everything that is due at ``now``. Call this at the time ``next_timer()``."""
        state = self._state
        is_late = now - self.next_timer() > _LATE_S
        state.now = now
        if is_late and not self._is_rearmed:
            # This process was suspended or busy, and may not have read a heartbeat yet.
            self._is_rearmed = True
            if self._leader is not None:
                self._leader.rearm()
            else:
                state.arm_election_timer()
            return
        self._is_rearmed = is_late
        if self._leader is not None:
            self._leader.on_timer()
            self._end_leadership_if_due()
        elif now >= state.election_at:
            self._on_election_timeout()
        if now >= self._snapshots.check_at:
            self._snapshots.on_timer()
        if state.transfer is not None and now >= state.transfer.deadline:
            duration_s = round(state.transfer.deadline - state.transfer.began_at, 3)
            state.end_transfer(f"{state.transfer.target} did not take over within {duration_s} s")

    def _on_election_timeout(self) -> None:
        state = self._state
        heartbeat_timeout_s = state.config.heartbeat_timeout_s
        if state.role is Role.FOLLOWER and state.now - state.last_contact < heartbeat_timeout_s:
            # Contact with the leader does not restart the timer, so restart it now.
            state.election_at = state.last_contact + state.random_timeout(heartbeat_timeout_s)
            return
        state.leader = None
        if self._candidate is not None:
            if self._candidate.waits_for_disk:
                state.arm_election_timer()
                return
            self._candidate.note_refusals()
        if may_campaign(state):
            self._campaign()
            return
        report_removal(state)
        if state.role is Role.CANDIDATE:
            self._become_follower()
        else:
            state.arm_election_timer()

    def next_timer(self) -> float:
        """Return the time at which to call ``handle_timer``; ``math.inf`` if there is none."""
        state, leader = self._state, self._leader
        of_role = state.election_at if leader is None else leader.next_timer()
        of_transfer = math.inf if state.transfer is None else state.transfer.deadline
        return min(of_role, self._snapshots.check_at, of_transfer)

    # -- calls of the program

    def propose(
        self,
        data: Sequence[bytes],
        now: float,
        *,
        type: LogType = LogType.COMMAND,  # noqa: A002
        extensions: bytes = b"",
        appended_at: bytes = ZERO_GO_TIME,
    ) -> tuple[Index, Term]:
        """Append one entry for each of ``data`` and return the first one's index and their term.

        The entries are committed when they appear in ``Ready.committed`` with that term. If an
        entry of another term appears at their index, they will never be committed. When this server
        stops leading (``RoleChanged``), their outcome is unknown.

        Raises:
            NotLeader: nothing was appended.
            ProposalRefused: nothing was appended: an entry exceeds ``MAX_ENTRY_DATA_BYTES``, too
                many entries are not committed yet, or a transfer of leadership is in progress.
            LocalProtocolError: ``data`` is empty, or a configuration is proposed as data.

        """
        leader = self._leader_with_disk(now)
        self._state.check_no_transfer()
        if not leader.is_voter:
            # This leader steps aside when its removal or demotion is committed. Its successor must then have
            # the whole log, or the cluster waits for an election timeout.
            raise TransferInProgress("this leader gives up its vote, and hands over its leadership")
        if not data or type in CONFIGURATION_TYPES:
            raise LocalProtocolError("propose at least one entry, and none of type CONFIGURATION")
        largest = max(map(len, data)) + len(extensions)
        if largest > limits.MAX_ENTRY_DATA_BYTES:
            raise ProposalRefused(
                f"an entry of {largest} bytes is over the limit of {limits.MAX_ENTRY_DATA_BYTES}"
            )
        return leader.append(type, data, extensions, appended_at)

    def _leader_with_disk(self, now: float) -> Leader:
        """Return the leader, if this server leads and is not about to step aside for its disk."""
        state = self._state
        state.now = now
        if self._leader is None or self._leader.is_disk_stalled:
            raise NotLeader(None if state.leader == state.id else state.leader)
        return self._leader

    def send_commit_promptly(self, peer: ServerID) -> None:
        """Tell ``peer`` when the current entries are committed, without ``commit_timeout_s``."""
        if self._leader is not None and (waiting := self._leader.peers.get(peer)):
            waiting.entries_awaited = waiting.commit_awaited = self._state.log.last_index

    def send_entries_promptly(self, peer: ServerID) -> None:
        """Send the current entries to ``peer`` at once, also in a burst of writes."""
        if self._leader is not None and (waiting := self._leader.peers.get(peer)):
            waiting.entries_awaited = self._state.log.last_index

    def learn_commit(self, entry: LogPosition) -> None:
        """Commit up to ``entry``, which the leader of its term has appended and committed.

        This does nothing until the entry is in this server's log. Then all entries before it are
        those of that leader, too (Raft §5.3, log matching).
        """
        state = self._state
        is_current = entry.term == state.term and not state.is_disputed
        if (
            is_current
            and entry.index > state.commit_index
            and state.log.term(entry.index) == entry.term
        ):
            state.commit_to(entry.index)

    def has_recent_quorum(self, now: float) -> bool:
        """Return whether this server leads, and has just heard from a majority.

        That proves nothing. It only makes it likely that a new entry will be committed.
        """
        self._state.now = now
        return self._leader is not None and self._leader.has_recent_quorum

    def read_index(self, token: int, now: float) -> None:
        """Register a linearisable read (thesis 6.4, mixed-cluster rules 5 and 7).

        A later ``Ready`` contains a ``ReadState`` or ``ReadRefused`` with ``token``. A follower asks
        the leader.

        Raises:
            NotLeader: this server is not the leader, and does not know the leader.
            ProposalRefused: too many reads are waiting.

        """
        self._state.now = now
        if self._leader is not None:
            self._leader.register_read(token)
        else:
            self._reads.register(token)

    def change_membership(
        self, change: MembershipChange, now: float, *, prev_index: Index = NO_INDEX
    ) -> tuple[Index, Term]:
        """Apply ``change`` to the latest configuration, and append the result (thesis 4.1).

        The new configuration is used at once. It is committed when its entry appears in
        ``Ready.committed`` with the returned index and term.

        Raises:
            NotLeader: nothing was appended.
            ProposalRefused: nothing was appended: another change or no entry of this term is
                committed yet, ``prev_index`` is not the index of the latest configuration, a
                transfer of leadership is in progress, or the new configuration is invalid or needs
                a loading peer.

        """
        return self._leader_with_disk(now).change_membership(change, prev_index)

    def transfer_leadership(self, target: ServerID | None, now: float) -> ServerID:
        """Start to transfer leadership to ``target``, or to the best voter (thesis 3.10).

        Returns the ID of the target. Proposals and changes of members are refused until the
        observation ``TransferEnded``, at most one election timeout later, or ten on a slow disk.

        Raises:
            NotLeader: this server is not the leader.
            ProposalRefused: a transfer is in progress, the target is not a voter, is loading or
                does not respond, or there is no other voter.

        """
        return self._leader_with_disk(now).transfer_leadership(target)

    def depose_leader(self, now: float) -> bool:
        """Campaign as if the leader had sent ``TimeoutNow``. Return False if this server may not.

        The leader goes on appending until it hears of the new term, so this server may lose.
        """
        state = self._state
        state.now = now
        if state.role is not Role.FOLLOWER or state.leader is None or not may_campaign(state):
            return False
        self._campaign(is_transfer=True)
        return True

    def snapshot_now(self, now: float) -> bool:
        """Request a snapshot, independently of the interval and the threshold.

        Returns False if nothing was applied since the last snapshot. Otherwise ``Ready.take_snapshot``
        is set as soon as the state machine has applied all entries that it received.
        """
        self._state.now = now
        return self._snapshots.want()

    def describe_applied(self) -> SnapshotMeta:
        """See ``SnapshotPolicy.describe_applied``."""
        return self._snapshots.describe_applied()

    def is_worth_receiving(
        self, peer: ServerID, request: InstallSnapshotRequest, now: float
    ) -> bool:
        """Return whether to store the contents of a snapshot that ``peer`` sends."""
        self._state.now = now
        return self._snapshots.is_worth_receiving(peer, request)

    def reload_config(self, config: RaftConfig, now: float) -> None:
        """Use ``config`` from now on (hashicorp/raft ``ReloadConfig``). Running timers only get shorter."""
        state, snapshots = self._state, self._snapshots
        state.now = now
        state.config = config
        is_follower = state.role is Role.FOLLOWER
        wait_s = config.heartbeat_timeout_s if is_follower else config.election_timeout_s
        state.election_at = min(state.election_at, now + state.random_timeout(wait_s))
        check_at = now + state.random_timeout(config.snapshot_interval_s)
        snapshots.check_at = min(snapshots.check_at, check_at)
        if self._leader is not None:
            self._leader.reload_config()

    # -- output

    def take_ready(self) -> Ready:
        """Return the output since the last call. See ``core.ready``."""
        state, snapshots = self._state, self._snapshots
        if state.transfer is not None and state.leader not in {None, state.id}:
            state.end_transfer("")
        if self._leader is not None:
            self._leader.flush()
        self._reads.ask_leader()
        ready, state.ready = state.ready, Ready()
        ready.write = state.writes.take(state.hard_state, state.log, state.now)
        if snapshots.is_due and state.applied_index == state.handed_index:
            snapshots.take(ready)
        # A snapshot that is due comes before further entries.
        if not snapshots.is_due and not state.is_restoring:
            self._hand_out_committed(ready)
        ready.read_states.extend(self._reads.take_refused())
        reported = self._reported_leader
        if state.leader != reported.leader or (state.leader and state.term != reported.term):
            self._reported_leader = LeaderChanged(state.leader, state.term)
            ready.observations.append(self._reported_leader)
        return ready

    def _hand_out_committed(self, ready: Ready) -> None:
        # A leader may know of committed entries that its own disk does not hold yet (thesis
        # 10.2.1). Nothing is applied that this server could still lose (mixed-cluster rule 9).
        state = self._state
        last = min(state.commit_index, state.log.durable_index)
        count = min(last - state.handed_index, limits.MAX_APPLY_BATCH_ENTRIES)
        # Entries wait in the log, and not in memory, while the state machine is slow.
        if count > 0 and state.handed_index - state.applied_index < limits.MAX_APPLY_BATCH_ENTRIES:
            low = Index(state.handed_index + 1)
            entries, _ = state.log.entries(low, count, limits.MAX_INFLIGHT_APPEND_BYTES)
            ready.committed = list(entries)
            state.handed_index = entries[-1].index

    def status(self, now: float) -> CoreStatus:
        """Return the status of this server at ``now``. This takes some microseconds per peer."""
        state, leader = self._state, self._leader
        latest = state.membership.latest
        contact = None if state.leader_contact is None else now - state.leader_contact
        peers = () if leader is None else leader.peers.values()
        return CoreStatus(
            server_id=state.id,
            role=state.role,
            term=state.term,
            leader=state.leader,
            commit_index=state.commit_index,
            applied_index=state.applied_index,
            durable_index=state.log.durable_index,
            first_index=state.log.first_index,
            last_index=state.log.last_index,
            last_log_term=state.log.last_term,
            snapshot_index=state.log.snapshot_index,
            snapshot_term=state.log.snapshot_term,
            configuration=latest.configuration,
            configuration_index=latest.index,
            configuration_committed=state.membership.is_latest_committed,
            last_leader_contact_s=None if leader is not None else contact,
            transfer_target=None if state.transfer is None else state.transfer.target,
            peers=tuple(peer.status(now) for peer in peers if not peer.is_leaving),
            is_loading=state.is_loading,
            has_heard_leader=state.has_heard_commit or leader is not None,
            disk_write_s=state.writes.duration_s(now),
        )

    def entries_after(self, index: Index) -> list[LogEntry]:
        """Return all entries after the applied ``index``, also those that are not durable yet."""
        log = self._state.log
        found: list[LogEntry] = []
        while (low := Index(index + len(found) + 1)) <= log.last_index:
            found += log.entries(low, limits.MAX_APPEND_ENTRIES, limits.MAX_FRAME_SENT_BYTES)[0]
        return found

    def cached_after(self, index: Index, max_bytes: int) -> list[LogEntry] | None:
        """See ``Log.cached_after``."""
        return self._state.log.cached_after(index, max_bytes)

    @property
    def config(self) -> RaftConfig:
        return self._state.config

    @property
    def is_leader(self) -> bool:
        return self._leader is not None

    @property
    def term(self) -> Term:
        return self._state.hard_state.term

    @property
    def leader(self) -> ServerID | None:
        return self._state.leader

    @property
    def commit_index(self) -> Index:
        return self._state.commit_index

    @property
    def last_index(self) -> Index:
        return self._state.log.last_index

    @property
    def leader_contact(self) -> float | None:
        """The time of the last successful request of a leader."""
        return self._state.leader_contact

    @property
    def configuration(self) -> Configuration:
        """The latest configuration in the log."""
        return self._state.membership.latest.configuration

    @property
    def leader_commit_index(self) -> Index:
        """The commit index that the leader sent, once it covers an entry of its term; else 0.

        Before that, the leader itself may not know all that earlier leaders committed (thesis 6.4).
        """
        state = self._state
        covered = min(state.leader_commit_index, state.commit_index)
        is_known = not state.is_disputed and state.log.term(covered) == state.term
        return state.leader_commit_index if is_known else NO_INDEX

    @property
    def is_loading(self) -> bool:
        """See ``State.is_loading``."""
        return self._state.is_loading

    @property
    def is_disputed(self) -> bool:
        """See ``State.is_disputed``."""
        return self._state.is_disputed

    @property
    def is_replaying(self) -> bool:
        """See ``State.is_replaying``."""
        return self._state.is_replaying

    @property
    def catch_up_to(self) -> LogPosition | None:
        """See ``HardState.catch_up_to``."""
        return self._state.hard_state.catch_up_to

    @property
    def next_call(self) -> CallID:
        """The ID of the next outbound call."""
        return self._state.next_call

    @property
    def next_write(self) -> WriteID:
        """The ID of the next write."""
        return self._state.writes.next_write
