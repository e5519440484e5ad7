"""A core that reports each input and output, to check runs against a model.

Each record contains the state of the core after the transition. The names of transitions follow
``state_trace.go`` of etcd's raft.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple, TypeAlias
from unittest.mock import patch

from raft_over_libp2p.core.events import (
    Applied,
    CallFailed,
    Event,
    PeerConnected,
    Persisted,
    RequestReceived,
    ResponseReceived,
    SnapshotNotStored,
    SnapshotNotTaken,
    SnapshotRestored,
    SnapshotStored,
    SnapshotTaken,
    SpaceFreed,
)
from raft_over_libp2p.core.interfaces import ConfigurationCodec, InitialState
from raft_over_libp2p.core.machine import Machine
from raft_over_libp2p.core.membership_change import MembershipChange
from raft_over_libp2p.core.messages import AppendEntriesRequest
from raft_over_libp2p.core.ready import (
    Call,
    HardState,
    ReadState,
    Ready,
    Reply,
    Role,
    SnapshotMeta,
    StoreSnapshot,
    Write,
)
from raft_over_libp2p.types import (
    NO_INDEX,
    NO_TERM,
    ZERO_GO_TIME,
    CallID,
    Configuration,
    Index,
    LogEntry,
    LogPosition,
    LogType,
    ServerID,
    Term,
)


class TraceState(NamedTuple):
    """The state of a machine after a transition: Raft Figure 2, and what is durable."""

    role: Role
    term: Term
    vote: ServerID | None
    commit_index: Index
    last_index: Index
    last_term: Term
    durable_index: Index
    snapshot_index: Index
    configuration_index: Index
    configuration: Configuration
    """The latest configuration in the log, committed or not."""


@dataclass(frozen=True, slots=True)
class Start:
    """The durable state that a machine starts from.

    ``terms`` contains the terms of the log's entries from ``first_index`` on. ``configurations``
    contains those of the snapshot, if any, and of the log, each with its index.
    """

    hard_state: HardState
    snapshot_index: Index
    snapshot_term: Term
    first_index: Index
    terms: tuple[Term, ...]
    configurations: tuple[tuple[Index, Configuration], ...]


Cause: TypeAlias = (
    Event
    | Start
    | MembershipChange
    | Call
    | Reply
    | Write
    | SnapshotMeta
    | StoreSnapshot
    | ReadState
    | tuple[LogEntry, ...]
    | int
    | None
)


class TraceRecord(NamedTuple):
    """One transition: its name, the server, its input or output, and the state afterwards."""

    name: str
    server: ServerID
    now: float
    cause: Cause
    state: TraceState


Tracer: TypeAlias = Callable[[TraceRecord], None]
"""Called at once for each record. The machine's method raises the exceptions of the tracer."""

_INPUT_NAMES: Final[dict[type, str]] = {
    CallFailed: "CallFailed",
    PeerConnected: "PeerConnected",
    Persisted: "Persisted",
    SpaceFreed: "SpaceFreed",
    Applied: "Applied",
    SnapshotTaken: "SnapshotTaken",
    SnapshotNotTaken: "SnapshotNotTaken",
    SnapshotStored: "SnapshotStored",
    SnapshotRestored: "SnapshotRestored",
    SnapshotNotStored: "SnapshotNotStored",
}


def _name_of(event: Event) -> str:
    if isinstance(event, RequestReceived):
        return "Receive" + type(event.request).__name__
    if isinstance(event, ResponseReceived):
        return "Receive" + type(event.response).__name__
    return _INPUT_NAMES[type(event)]


class TracedMachine(Machine):
    """A machine that reports each input and output to ``tracer``, in order.

    Inputs: ``InitState``, ``Receive...Request``, ``Receive...Response``, ``Timeout``,
    ``Persisted``, ``ClientRequest``, ``ChangeConf``, ``ReadIndex`` and the other events by their
    names. Outputs: ``Write``, ``Send...``, ``InstallSnapshot``, ``TakeSnapshot``, ``Commit``
    (entries handed to the state machine), ``ReadState``. Refused proposals are not reported.
    """

    def __init__(
        self, *, tracer: Tracer, initial: InitialState, codec: ConfigurationCodec, **others: Any
    ) -> None:
        super().__init__(initial=initial, codec=codec, **others)
        self._tracer = tracer
        self._record("InitState", self._start(initial, codec))

    def _start(self, initial: InitialState, codec: ConfigurationCodec) -> Start:
        snapshot = initial.snapshot
        configurations = [
            (entry.index, codec.decode(entry.data)) for entry in initial.configuration_entries
        ]
        if snapshot is not None:
            configurations.insert(0, (snapshot.configuration_index, snapshot.configuration))
        log = self._state.log
        return Start(
            initial.hard_state,
            snapshot.index if snapshot is not None else NO_INDEX,
            snapshot.term if snapshot is not None else NO_TERM,
            log.first_index,
            tuple(
                log.term(Index(index)) or NO_TERM
                for index in range(log.first_index, log.last_index + 1)
            ),
            tuple(configurations),
        )

    def trace_state(self) -> TraceState:
        """Return the state in the form that records contain."""
        state = self._state
        log, latest = state.log, state.membership.latest
        return TraceState(
            state.role,
            state.hard_state.term,
            state.hard_state.vote,
            state.commit_index,
            log.last_index,
            log.last_term,
            log.durable_index,
            log.snapshot_index,
            latest.index,
            latest.configuration,
        )

    def _record(self, name: str, cause: Cause) -> None:
        state = self._state
        self._tracer(TraceRecord(name, state.id, state.now, cause, self.trace_state()))

    def handle(self, event: Event, now: float) -> None:
        super().handle(event, now)
        self._record(_name_of(event), event)

    def handle_timer(self, now: float) -> None:
        super().handle_timer(now)
        self._record("Timeout", None)

    def propose(
        self,
        data: Sequence[bytes],
        now: float,
        *,
        type: LogType = LogType.COMMAND,  # noqa: A002
        extensions: bytes = b"",
        appended_at: bytes = ZERO_GO_TIME,
    ) -> tuple[Index, Term]:
        placed = super().propose(
            data, now, type=type, extensions=extensions, appended_at=appended_at
        )
        self._record("ClientRequest", len(data))
        return placed

    def learn_commit(self, entry: LogPosition) -> None:
        """Record a new commit as the empty AppendEntries that it stands for."""
        before, leader = self.commit_index, self._state.term_leader
        super().learn_commit(entry)
        if self.commit_index > before:
            request = AppendEntriesRequest(
                term=entry.term,
                leader=leader,
                prev_log_index=entry.index,
                prev_log_term=entry.term,
                leader_commit_index=entry.index,
            )
            self._record("LearnCommit", RequestReceived(CallID(0), leader, request))

    def read_index(self, token: int, now: float) -> None:
        super().read_index(token, now)
        self._record("ReadIndex", token)

    def change_membership(
        self, change: MembershipChange, now: float, *, prev_index: Index = NO_INDEX
    ) -> tuple[Index, Term]:
        placed = super().change_membership(change, now, prev_index=prev_index)
        self._record("ChangeConf", change)
        return placed

    def take_ready(self) -> Ready:
        ready = super().take_ready()
        state = self.trace_state()
        tracer, own, now = self._tracer, self._state.id, self._state.now
        # ``take_ready`` can promote a learner. Report this before the write that contains the promotion.
        tracer(TraceRecord("Ready", own, now, None, state))
        if ready.write is not None:
            tracer(TraceRecord("Write", own, now, ready.write, state))
        for output in ready.send:
            what = output.request if isinstance(output, Call) else output.response
            tracer(TraceRecord("Send" + type(what).__name__, own, now, output, state))
        if ready.adopt_snapshot is not None:
            tracer(TraceRecord("InstallSnapshot", own, now, ready.adopt_snapshot, state))
        if ready.take_snapshot is not None:
            tracer(TraceRecord("TakeSnapshot", own, now, ready.take_snapshot, state))
        if ready.committed:
            tracer(TraceRecord("Commit", own, now, tuple(ready.committed), state))
        for read in ready.read_states:
            if isinstance(read, ReadState):
                tracer(TraceRecord("ReadState", own, now, read, state))
        return ready


@contextmanager
def traced_servers(tracer: Tracer) -> Iterator[None]:
    """Make all servers that start in this block report to ``tracer``."""
    with patch("raft_over_libp2p.raft.driver.Machine", partial(TracedMachine, tracer=tracer)):
        yield
