"""The state of one Raft server (Raft Figure 2), and its output for the owner.

:mod:`machine` changes the role. The rules of the roles are in :mod:`follower`, :mod:`election` and
:mod:`leader`.
"""

import math
from collections import Counter
from dataclasses import dataclass, replace
from typing import Final

from raft_over_libp2p import limits
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.core.disk_pace import MAX_STRETCH, STALL_TIMEOUTS
from raft_over_libp2p.core.interfaces import ConfigurationCodec, InitialState, LogReader, Random
from raft_over_libp2p.core.log import Log
from raft_over_libp2p.core.membership import Membership, PlacedConfiguration
from raft_over_libp2p.core.messages import Request, Response
from raft_over_libp2p.core.ready import (
    Alarm,
    Call,
    ConfigurationChanged,
    Ready,
    Reply,
    Role,
    TransferEnded,
)
from raft_over_libp2p.core.writes import HeldReplies, Writes
from raft_over_libp2p.errors import TransferInProgress, invariant
from raft_over_libp2p.types import (
    NO_INDEX,
    CallID,
    Configuration,
    Index,
    LogEntry,
    LogPosition,
    ServerID,
    Term,
    WriteID,
)

_MAX_ALARMS_PER_TERM: Final = 64
"""Different alarms reported per term. This limits what a faulty peer can add to the operator's log."""
_WRITES_UNTIL_OVERDUE: Final = 3
_QUIET_TIMEOUTS: Final = 2
"""Election timeouts without a leader after which unknown candidates and leaders are considered."""


class PendingCall:
    """A request without a response yet, with the data that its response needs.

    The responses of hashicorp/raft contain neither a match index nor the term of the request. Each
    role has its own subclasses. A change of the role or the term removes all pending calls, so later
    responses are ignored.
    """

    __slots__ = ()


@dataclass(slots=True, eq=False)
class Transfer:
    """A transfer of leadership that is in progress (thesis 3.10).

    It ends when this server knows the new leader, or at ``deadline``.
    """

    target: ServerID
    began_at: float
    deadline: float
    is_confirmed: bool = False
    """Whether the target acknowledged an AppendEntries that was sent after the transfer began."""
    is_sent: bool = False
    """Whether ``TimeoutNow`` was sent to the target."""


class State:
    """The state of one server. ``now`` is the time of the current input."""

    leader_commit_index = NO_INDEX
    """The highest commit index in the requests of this term's leader."""
    has_heard_commit = False
    """Whether this server has learnt a commit index since its start. A heartbeat tells none."""
    is_restoring = False
    """Whether the state machine still decodes the snapshot at ``applied_index``."""
    backlog_end = NO_INDEX
    """The last entry that was committed while the state machine decoded a snapshot."""

    def __init__(
        self,
        server_id: ServerID,
        config: RaftConfig,
        log: LogReader,
        initial: InitialState,
        rng: Random,
        codec: ConfigurationCodec,
        now: float,
    ) -> None:
        self.id = server_id
        self.config = config
        self.rng = rng
        self.codec = codec
        self.now = now
        self.started_at = now

        self.role = Role.FOLLOWER
        """Changed only by ``Machine``."""
        self.leader: ServerID | None = None
        """The current leader, if known; None after an election timeout without contact."""
        self.term_leader: ServerID | None = None
        """The leader of the current term, kept until the term ends (mixed-cluster rule 21)."""
        self.transfer: Transfer | None = None

        self.log = Log(log, initial.snapshot, initial.entry_sizes)
        self._opened_index = self.log.last_index
        self.hard_state = initial.hard_state
        if self.log.last_term > self.hard_state.term:
            # The server crashed after it adopted a snapshot and before it wrote the snapshot's term.
            self.hard_state = replace(self.hard_state, term=self.log.last_term, vote=None)
        self.membership = self._initial_membership(initial)
        self.commit_index: Index = max(initial.applied_index, self.log.snapshot_index)
        invariant(self.commit_index <= self.log.last_index, "an applied entry must be in the log")
        self.handed_index = self.commit_index
        """Last entry given to the state machine."""
        self.applied_index = self.commit_index
        self.membership.commit(self.commit_index)
        self.membership.apply(self.applied_index)
        self.was_member = self.membership.ever_had(self.id)
        """Whether this server was in a configuration since it last reported its removal."""
        self.is_disputed = False
        """Whether the cluster's log contradicts our snapshot (mixed-cluster rule 11)."""

        self.writes = Writes(initial.first_write)
        if self.hard_state != initial.hard_state:
            self.writes.owe_hard_state(is_new_term=True)
        self.held_replies = HeldReplies()
        self.calls: dict[CallID, PendingCall] = {}
        self.next_call = initial.first_call
        self.ready = Ready()
        self._alarmed: set[tuple[ServerID | None, str]] = set()

        self.last_contact = now
        """Start of the election timeout: last contact with a leader, or the write of a granted vote."""
        self.leader_contact: float | None = None
        """Last successful AppendEntries of a leader."""
        self.rounds_refused = 0
        """Consecutive campaigns that a majority refused."""
        self.pre_votes_hung_up: Counter[ServerID] = Counter()
        """Consecutive pre-votes that each voter answered by closing the stream."""
        self.is_disk_full = initial.is_disk_full
        """Whether the disk was full and no write of entries has succeeded since."""
        self.election_at = math.inf
        self.arm_election_timer()

    def _initial_membership(self, initial: InitialState) -> Membership:
        snapshot = initial.snapshot
        base = PlacedConfiguration(NO_INDEX, Configuration())
        if snapshot:
            base = PlacedConfiguration(snapshot.configuration_index, snapshot.configuration)
        later = [e for e in initial.configuration_entries if e.index > self.log.snapshot_index]
        return Membership(base, map(self.placed_configuration, later))

    def placed_configuration(self, entry: LogEntry) -> PlacedConfiguration:
        """Return the configuration that ``entry`` holds, with its index."""
        return PlacedConfiguration(entry.index, self.codec.decode(entry.data))

    # -- queries

    @property
    def term(self) -> Term:
        return self.hard_state.term

    @property
    def is_blank(self) -> bool:
        """Whether the log is empty: this server was never part of a cluster."""
        return self.log.last_index == NO_INDEX

    @property
    def is_catching_up(self) -> bool:
        """Whether this server joined with an empty log, and lacks entries that its leader had then.

        Its latest configuration may be outdated.
        """
        target = self.hard_state.catch_up_to
        return target is not None and LogPosition(self.log.last_term, self.log.last_index) < target

    @property
    def is_loading(self) -> bool:
        """Whether the state machine lacks an adopted snapshot, or entries that were committed meanwhile."""
        return self.is_restoring or self.applied_index < self.backlog_end

    @property
    def is_replaying(self) -> bool:
        """Whether the state machine lacks entries from before this server started or joined.

        A server with a full disk takes no entries, so it only lags.
        """
        joined = self.hard_state.catch_up_to
        goal = max(self._opened_index, joined.index if joined else NO_INDEX)
        if self.has_heard_commit or self.leader is None:
            goal = min(goal, self.commit_index)
        return self.is_catching_up or (self.applied_index < goal and not self.is_disk_full)

    def is_up_to_date(self, last_term: Term, last_index: Index) -> bool:
        """Return whether a log with this end is at least as up to date as ours (Raft §5.4.1)."""
        return (last_term, last_index) >= (self.log.last_term, self.log.last_index)

    def is_out_of_reach(self, term: Term, index: Index = NO_INDEX) -> bool:
        """Return whether ``term`` or ``index`` is higher than any correct peer can have reached.

        With an empty log, any index is possible, because the cluster may be old.
        """
        is_index_too_high = not self.is_blank and index > self.log.last_index + limits.MAX_AHEAD
        return term > self.term + limits.MAX_AHEAD or is_index_too_high

    def quiet_s(self) -> float:
        """Return the time since the last contact with a leader, or since the start without one."""
        return self.now - (self.started_at if self.leader_contact is None else self.leader_contact)

    @property
    def is_quiet(self) -> bool:
        """Whether there was no contact with a leader for two election timeouts.

        Then this server also considers candidates and leaders that are not members. A regular
        election takes less time, so only members take part in it.
        """
        return self.quiet_s() >= _QUIET_TIMEOUTS * self.config.election_timeout_s

    @property
    def is_write_overdue(self) -> bool:
        """Whether a write has been pending for an election timeout, and longer than usual (rule 23)."""
        since = self.writes.pending_since
        return since is not None and self.now - since > self.timeout_for_writes_s(
            _WRITES_UNTIL_OVERDUE
        )

    @property
    def stall_s(self) -> float:
        """How long a leader or a candidate waits for its disk (rule 23)."""
        return STALL_TIMEOUTS * self.config.election_timeout_s

    @property
    def is_write_stalled(self) -> bool:
        """Whether a write has been pending for ``stall_s``."""
        since = self.writes.pending_since
        return since is not None and self.now - since >= self.stall_s

    @property
    def is_term_stalled(self) -> bool:
        """Whether the current term waits for a stalled disk."""
        return self.is_write_stalled and self.writes.term_write > self.writes.persisted_write

    def timeout_for_writes_s(self, count: int) -> float:
        """Return an election timeout, or the time of ``count`` writes on a slow disk."""
        timeout_s = self.config.election_timeout_s
        return min(max(timeout_s, count * self.writes.pace.usual_s), MAX_STRETCH * timeout_s)

    # -- output

    def call(self, peer: ServerID, request: Request, pending: PendingCall) -> None:
        """Send ``request`` to ``peer`` and keep ``pending`` for the response."""
        number = self.next_call
        self.next_call = CallID(number + 1)
        self.calls[number] = pending
        self.ready.send.append(Call(number, peer, request))

    def notify(self, peer: ServerID, request: Request) -> None:
        """Send ``request`` to ``peer`` and ignore the response."""
        self.ready.send.append(Call(self.next_call, peer, request))
        self.next_call = CallID(self.next_call + 1)

    def reply(self, call: CallID, response: Response) -> None:
        """Respond at once. Use this only for responses that do not depend on a write."""
        self.ready.send.append(Reply(call, response))

    def reply_stating_term(self, call: CallID, response: Response) -> None:
        """Respond when the current term is durable."""
        self._reply_when(call, response, self.writes.term_write, NO_INDEX)

    def reply_stating_hard_state(self, call: CallID, response: Response) -> None:
        """Respond when the whole hard state is durable."""
        self._reply_when(call, response, self.writes.vote_write, NO_INDEX)

    def reply_acknowledging(self, call: CallID, response: Response, upto: Index) -> None:
        """Respond when the current term and the log up to ``upto`` are durable."""
        self._reply_when(call, response, self.writes.term_write, upto)

    def reply_after_next_write(self, call: CallID, response: Response) -> None:
        """Respond when the next write is durable."""
        self._reply_when(call, response, self.writes.next_write, NO_INDEX)

    def _reply_when(self, call: CallID, response: Response, write: WriteID, upto: Index) -> None:
        if write <= self.writes.persisted_write and upto <= self.log.durable_index:
            self.ready.send.append(Reply(call, response))
        else:
            self.held_replies.hold(call, response, write, upto)

    def alarm(self, peer: ServerID | None, message: str, *, is_disk_stalled: bool = False) -> bool:
        """Report ``message`` to the operator, once per term. Return whether it was reported now."""
        if (peer, message) in self._alarmed or len(self._alarmed) >= _MAX_ALARMS_PER_TERM:
            return False
        self._alarmed.add((peer, message))
        self.ready.observations.append(Alarm(peer, message, is_disk_stalled))
        return True

    def observe_configuration(self) -> None:
        """Report the latest configuration."""
        latest = self.membership.latest
        self.ready.observations.append(
            ConfigurationChanged(
                latest.configuration, latest.index, self.membership.is_latest_committed
            )
        )

    # -- term, vote and timers

    def enter_term(self, term: Term, vote: ServerID | None) -> None:
        """Enter a higher ``term``. Messages contain it only after it is durable."""
        invariant(term > self.term, "a term only grows")
        self.hard_state = replace(self.hard_state, term=term, vote=vote)
        self.term_leader = None
        self.leader_commit_index = NO_INDEX
        self._alarmed.clear()
        self.writes.owe_hard_state(is_new_term=True)

    def vote_for(self, candidate: ServerID) -> None:
        """Vote in the current term; a vote is never changed (Raft §5.2)."""
        invariant(self.hard_state.vote in {None, candidate}, "at most one vote a term")
        if self.hard_state.vote is None:
            self.hard_state = replace(self.hard_state, vote=candidate)
            self.writes.owe_hard_state(is_new_term=False)

    def note_leader_log(self, position: LogPosition) -> None:
        """Store the end of the leader's log while our log is empty (see ``HardState``)."""
        target = self.hard_state.catch_up_to
        if self.is_blank and (target is None or position > target):
            self.hard_state = replace(self.hard_state, catch_up_to=position)
            self.writes.owe_hard_state(is_new_term=False)

    def hear_leader(self) -> None:
        """Record contact with the leader."""
        self.last_contact = self.leader_contact = self.now

    def random_timeout(self, timeout_s: float) -> float:
        """Return a random duration from ``timeout_s`` to twice that."""
        return self.rng.uniform(timeout_s, 2 * timeout_s)

    def arm_election_timer(self) -> None:
        """Restart the election timeout of a follower."""
        self.election_at = self.now + self.random_timeout(self.config.heartbeat_timeout_s)

    # -- log and configuration

    def truncate(self, first_removed: Index) -> None:
        """Remove entries that conflict with the leader's log, with their configurations."""
        invariant(first_removed > self.commit_index, "a committed entry is never removed")
        self.log.truncate(first_removed)
        self.held_replies.truncated(first_removed, self.term, self.writes.term_write)
        if self.membership.truncate(first_removed):
            self.observe_configuration()

    def append_configuration(self, placed: PlacedConfiguration) -> None:
        """Use a configuration whose entry was appended to the log."""
        self.membership.append(placed)
        self.was_member = self.was_member or placed.configuration.has(self.id)
        self.observe_configuration()

    def commit_to(self, index: Index) -> None:
        """Raise the commit index."""
        invariant(
            self.commit_index <= index <= self.log.last_index,
            "the commit index never falls and never passes the log",
        )
        self.commit_index, self.has_heard_commit = index, True
        if self.is_restoring:
            self.backlog_end = index
        if self.membership.commit(index):
            self.observe_configuration()

    # -- transfer of leadership

    def check_no_transfer(self) -> None:
        """Check that no transfer of leadership is in progress.

        Raises:
            TransferInProgress: there is one.

        """
        if self.transfer is not None:
            raise TransferInProgress("leadership transfer in progress")

    def end_transfer(self, error: str) -> None:
        """Report the end of the transfer, if there is one. It failed if there is an ``error``."""
        if self.transfer is not None:
            self.ready.observations.append(TransferEnded(self.transfer.target, error))
            self.transfer = None
