"""The output of the core: what its owner must do after :meth:`Machine.take_ready`.

If ``fork`` is set, the owner does nothing of the rest: it drops the core, and marks the folder
(``core.forks``). Otherwise it does the following in each turn, in this order:

0. ``adopt_snapshot``: give the snapshot that came with this call its final name, durably, so that
   a restart starts from it. Then replace the state machine by the state that was decoded from it.
   Hand in no ``Applied`` for it. If the renaming fails, treat that as a failed write.
1. ``write``: write the hard state, then reset or truncate the log, then append the entries, and
   sync. When all of it is durable, hand in ``Persisted(write.id)``. Carry out writes in the order of
   their IDs. Several may be merged into one write, which is confirmed by ``Persisted`` of the
   last one. After a failed write this core must not be used any more: see ``Machine``.
2. ``send``: send these messages at once, without waiting for the write. Messages that depend on a
   write (votes, acknowledgements, a new term) appear here only after its ``Persisted``. Keep the
   order of calls to one peer.
3. ``take_snapshot``: the state machine has applied exactly ``meta.index`` now. Take a reference to
   its state before step 4, and write the snapshot in the background. Then hand in
   ``SnapshotTaken(meta.index)`` or ``SnapshotNotTaken``. The core asks for one at a time.
4. ``committed``: apply these entries in order, then hand in ``Applied`` with the last index.
5. ``store_snapshot``: verify and sync the bytes that came with this call in the background, under
   a name that a restart ignores, and decode the state. Then hand in ``SnapshotStored`` or
   ``SnapshotNotStored``. The core asks for one at a time.
6. ``drop_snapshot``: delete the bytes that came with these calls, and the decoded state. Do the
   same after a ``Reply`` to a call whose snapshot was not adopted.
7. ``read_states`` and ``observations``: pass them on to the callers and observers that wait.
"""

from dataclasses import dataclass, field
from enum import Enum
from typing import TypeAlias

from raft_over_libp2p.core.messages import InstallSnapshotRequest, Request, Response
from raft_over_libp2p.types import (
    CallID,
    Configuration,
    Index,
    LogEntry,
    LogPosition,
    ServerID,
    Term,
    WriteID,
)


class Role(Enum):
    """The role of a server, with the texts of hashicorp/raft's ``RaftState``.

    A server that asks for pre-votes is a candidate, too.
    """

    FOLLOWER = "Follower"
    CANDIDATE = "Candidate"
    LEADER = "Leader"


@dataclass(frozen=True, slots=True)
class HardState:
    """The durable state of a server besides its log (Raft Figure 2).

    ``catch_up_to`` is set on a server that joins with an empty log. It is the end of the leader's
    log at that time. Until the server's own log is as up to date, its configurations may be
    outdated.
    """

    term: Term
    vote: ServerID | None = None
    catch_up_to: LogPosition | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotMeta:
    """The last entry that a snapshot covers, and the configuration in force there."""

    index: Index
    term: Term
    configuration: Configuration
    configuration_index: Index

    @staticmethod
    def of_request(request: InstallSnapshotRequest) -> SnapshotMeta:
        """Return the description of the snapshot that a leader sends with ``request``."""
        return SnapshotMeta(
            index=request.last_log_index,
            term=request.last_log_term,
            configuration=request.configuration,
            configuration_index=request.configuration_index,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Write:
    """Changes for the disk.

    First, ``reset_to`` discards the whole log, so that its next entry has that index, or
    ``truncate_from`` removes that entry and all later ones. Then ``append`` adds entries without
    a gap. After that, entries up to ``remove_prefix`` may be deleted at any time: a durable
    snapshot covers them, and the core does not read them any more.
    """

    id: WriteID
    hard_state: HardState | None = None
    truncate_from: Index | None = None
    append: tuple[LogEntry, ...] = ()
    reset_to: Index | None = None
    remove_prefix: Index | None = None


@dataclass(frozen=True, slots=True)
class StoreSnapshot:
    """The snapshot whose bytes came with the InstallSnapshot ``call``."""

    call: CallID
    meta: SnapshotMeta


@dataclass(frozen=True, slots=True)
class Call:
    """Send ``request`` to ``peer``.

    The driver reports the result to the core as ``ResponseReceived`` or ``CallFailed``, with the same
    ``call``.
    """

    call: CallID
    peer: ServerID
    request: Request


@dataclass(frozen=True, slots=True)
class Reply:
    """Answer the request that was handed in as ``call``."""

    call: CallID
    response: Response


Output: TypeAlias = Call | Reply


@dataclass(frozen=True, slots=True)
class ReadState:
    """The read registered under ``token`` is linearisable once ``index`` is applied."""

    token: int
    index: Index


@dataclass(frozen=True, slots=True)
class ReadRefused:
    """The read of ``token`` was not confirmed: the leader lost its role or did not answer.

    ``is_unsupported`` means that ``leader`` does not support reads by its followers, like Go peers.
    """

    token: int
    leader: ServerID | None
    is_unsupported: bool = False


@dataclass(frozen=True, slots=True)
class RoleChanged:
    role: Role
    term: Term


@dataclass(frozen=True, slots=True)
class LeaderChanged:
    """The leader of ``term`` that this server knows, or None."""

    leader: ServerID | None
    term: Term


@dataclass(frozen=True, slots=True)
class ConfigurationChanged:
    """The latest configuration changed, or was committed."""

    configuration: Configuration
    index: Index
    committed: bool


@dataclass(frozen=True, slots=True)
class HeartbeatFailed:
    """``peer`` does not answer this leader; it last did at ``last_contact`` (the core's clock)."""

    peer: ServerID
    last_contact: float


@dataclass(frozen=True, slots=True)
class HeartbeatResumed:
    peer: ServerID


@dataclass(frozen=True, slots=True)
class Alarm:
    """A fault that an operator must know about, such as a peer that lost its log."""

    peer: ServerID | None
    message: str
    is_disk_stalled: bool = field(default=False, compare=False, repr=False)
    """Whether this server stops leading because of its slow disk."""


@dataclass(frozen=True, slots=True)
class Removed:
    """This server was removed from the cluster by the configuration at ``index``.

    The configuration is committed, or its voters refused several times to elect this server. The
    server does not campaign any more. The removal is reported only when no leader has been in
    contact for an election timeout. A server that was added again applies its old removal while it
    catches up, and must not report that.
    """

    index: Index


@dataclass(frozen=True, slots=True)
class TransferEnded:
    """The transfer of leadership to ``target`` ended; ``error`` is empty if ``target`` leads."""

    target: ServerID
    error: str


Observation: TypeAlias = (
    RoleChanged
    | LeaderChanged
    | ConfigurationChanged
    | HeartbeatFailed
    | HeartbeatResumed
    | Alarm
    | Removed
    | TransferEnded
)


@dataclass(slots=True)
class Ready:
    """The output of one turn; the module's docstring says what to do with it."""

    write: Write | None = None
    send: list[Output] = field(default_factory=list)
    committed: list[LogEntry] = field(default_factory=list)
    read_states: list[ReadState | ReadRefused] = field(default_factory=list)
    observations: list[Observation] = field(default_factory=list)
    adopt_snapshot: StoreSnapshot | None = None
    take_snapshot: SnapshotMeta | None = None
    store_snapshot: list[StoreSnapshot] = field(default_factory=list)
    drop_snapshot: list[CallID] = field(default_factory=list)
    fork: str = ""
    """The proof that the leader's log has forked from ours, as a sentence for the operator."""
    is_contradicted: bool = False
    """Whether there is a new sign of a fork. The next snapshot may then lack applied operations."""
