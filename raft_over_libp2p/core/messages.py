"""The requests and responses of Raft, with the fields of hashicorp/raft.

The RPC header (protocol version, ID, address) is not part of them. ``wire`` writes it, and
``transport`` compares that of a peer with the identity that libp2p authenticated.
"""

from dataclasses import dataclass, field
from typing import Final, TypeAlias

from raft_over_libp2p.errors import GO_UNKNOWN_COMMAND
from raft_over_libp2p.types import (
    NO_INDEX,
    Configuration,
    Index,
    LogEntry,
    LogPosition,
    ServerID,
    Term,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class AppendEntriesRequest:
    """Entries after the one at ``prev_log_index``, or a heartbeat (Raft §5.3).

    In a heartbeat of hashicorp/raft, ``entries`` is None, and the previous entry and the commit index
    are 0 and have no meaning. In an AppendEntries without entries, it is an empty tuple.
    """

    term: Term
    leader: ServerID
    prev_log_index: Index = Index(0)
    prev_log_term: Term = Term(0)
    entries: tuple[LogEntry, ...] | None = None
    leader_commit_index: Index = Index(0)

    @property
    def is_heartbeat(self) -> bool:
        """Whether this is a heartbeat of hashicorp/raft, without a log position and a commit index."""
        return self.entries is None and self.prev_log_index == 0 and self.leader_commit_index == 0


@dataclass(frozen=True, slots=True, kw_only=True)
class AppendEntriesResponse:
    """The response to AppendEntries.

    ``last_log`` is the last index of the receiver before the request. It is a hint where the logs
    may match, not an acknowledgement. ``no_retry_backoff`` means that the previous entry did not
    match, so the leader can retry at once. ``is_loading`` is an extension (``core.snapshot_policy``).
    """

    term: Term
    last_log: Index
    success: bool
    no_retry_backoff: bool = False
    is_loading: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestVoteRequest:
    """A candidate's request for a vote (Raft §5.2).

    With ``leadership_transfer``, voters grant it even while they have a leader (thesis 3.10).
    """

    term: Term
    candidate: ServerID
    last_log_index: Index
    last_log_term: Term
    leadership_transfer: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestVoteResponse:
    term: Term
    granted: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestPreVoteRequest:
    """Ask whether a vote would be granted in ``term``, which the sender has not entered (thesis 9.6)."""

    term: Term
    last_log_index: Index
    last_log_term: Term


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestPreVoteResponse:
    term: Term
    granted: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class TimeoutNowRequest:
    """Ask the receiver to start an election at once (thesis 3.10)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TimeoutNowResponse:
    pass


@dataclass(frozen=True, slots=True, kw_only=True)
class InstallSnapshotRequest:
    """The description of a snapshot. Its contents, ``size_bytes`` long, follow on the stream.

    The core does not know the size and sends 0. ``raft.snapshots`` adds it.
    """

    term: Term
    leader: ServerID
    last_log_index: Index
    last_log_term: Term
    configuration: Configuration
    configuration_index: Index
    size_bytes: int
    snapshot_version: int = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class InstallSnapshotResponse:
    term: Term
    success: bool
    is_loading: bool = False


DISK_HANGS: Final = "its disk hangs"
"""The answer to a heartbeat whose term cannot be stored."""
LATER_SNAPSHOT_NEEDED: Final = "later-snapshot-needed"
"""Start of the error of a server that needs a later snapshot (mixed-cluster rule 11)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ErrorResponse:
    """The receiver could not process the request (hashicorp/raft ``rpcErr``).

    The wire has only a text. The properties decode the texts on which the core acts.
    """

    error: str

    @property
    def is_unknown_request(self) -> bool:
        """Whether the receiver does not know this type of request."""
        return GO_UNKNOWN_COMMAND in self.error

    @property
    def needs_later_snapshot(self) -> bool:
        """Whether the receiver would refuse the same snapshot again."""
        return self.error.startswith(LATER_SNAPSHOT_NEEDED)

    @property
    def is_disk_hanging(self) -> bool:
        """Whether the receiver refuses heartbeats because a write does not end."""
        return self.error == DISK_HANGS


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadIndexRequest:
    """Ask the leader for the index of a linearisable read (thesis 6.4, mixed-cluster rule 7).

    ``term`` is the sender's term. This request has its own protocol, which Go peers do not support.
    """

    term: Term


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadIndexResponse:
    """A majority confirmed the leader of ``term`` after it received the request.

    A server that has applied ``index`` may answer reads that began before the request was sent.
    """

    term: Term
    index: Index


@dataclass(frozen=True, slots=True, kw_only=True)
class ForwardRequest:
    """Ask the leader of ``term`` to append an entry with ``extensions`` for each of ``data``.

    The driver sends and answers this request, not the core (``raft.forwarding``). It has its own
    protocol, which Go peers do not support.
    """

    term: Term
    extensions: bytes
    data: tuple[bytes, ...]
    conditions: tuple[bytes, ...] = ()
    """Empty, or one for each of ``data``. The leader appends nothing unless it sees that all hold."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OldForwardRequest(ForwardRequest):
    """The request in the protocol of releases before 0.6: no conditions, and no commit in the response."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ForwardResponse:
    """The leader's log contains all operations. With an ``error``, this call appended none of them."""

    error: str = ""
    invalid: int | None = None
    """Position of an operation that the leader cannot decode, or 0 if it refuses the conditions."""
    committed: Index = NO_INDEX
    """If set, the index of the last operation, which is committed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Greeting:
    """What a server tells another about its cluster. The response is a greeting, too.

    The gate sends and answers it, not the core. It has its own protocol, which Go peers do not support.
    The names of the fields are part of that protocol.
    """

    cluster_id: str = ""
    is_settled: bool = False
    is_founder: bool = False
    has_lost_state: bool = False
    """Whether the sender waits for its removal."""
    lists_you: bool = False
    """Whether the receiver is a member of the sender's cluster."""
    lists_only_you: bool = False
    """Whether the sender was the only voter until it added the receiver."""
    counts_your_vote: bool = False
    """Whether the receiver is a voter there, and that cluster has had a leader."""
    first_members: str | None = None
    """A digest of the sender's members while they are still the first ones, and otherwise empty. Releases
    before 0.4 do not send it."""
    first_state: str | None = None
    """A fingerprint of the state with which the sender's cluster was founded, if the sender knows it
    (``gate.first_state``). Releases before 0.8 do not send it."""
    uptime_s: float = field(default=0.0, compare=False)
    log_end: LogPosition | None = field(default=None, compare=False)
    """Set in the response of a leader that was confirmed within ``uptime_s`` of the request."""
    takes_you_as_new: bool = field(default=False, compare=False)
    """Whether that leader relies on no entry and no vote of the receiver."""
    last_entry: LogPosition | None = field(default=None, compare=False)
    """The end of the sender's log. Release 0.3 does not state it."""


GoRequest: TypeAlias = (
    AppendEntriesRequest
    | RequestVoteRequest
    | RequestPreVoteRequest
    | TimeoutNowRequest
    | InstallSnapshotRequest
)
"""The requests that hashicorp/raft supports."""
Request: TypeAlias = GoRequest | ReadIndexRequest | ForwardRequest | Greeting

GoResponse: TypeAlias = (
    AppendEntriesResponse
    | RequestVoteResponse
    | RequestPreVoteResponse
    | TimeoutNowResponse
    | InstallSnapshotResponse
    | ErrorResponse
)
Response: TypeAlias = GoResponse | ReadIndexResponse | ForwardResponse | Greeting
