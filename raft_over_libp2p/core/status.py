"""The status of a server and its peers at one moment."""

from dataclasses import dataclass
from enum import Enum

from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.types import Configuration, Index, ServerID, Term


class ProgressMode(Enum):
    """How a leader sends entries to one peer."""

    PROBE = "probe"
    """One AppendEntries at a time, until the leader knows where the logs match."""
    REPLICATE = "replicate"
    """Several AppendEntries at a time, within the in-flight limits."""
    SNAPSHOT = "snapshot"
    """The peer needs a snapshot. Until it has responded, it gets only heartbeats."""
    BACKING_OFF = "backing-off"
    """The last call failed. The leader waits before the next one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerProgress:
    """A leader's view of one peer."""

    peer: ServerID
    mode: ProgressMode
    match_index: Index
    next_index: Index
    lag_entries: int
    inflight: int
    inflight_bytes: int
    last_contact_s: float | None
    """Seconds since the newest call with a response was sent; None before the first response."""
    last_error: str
    last_failure: str = ""
    """The reason of the latest failure or refusal, even if later calls succeeded."""
    last_failure_s: float | None = None
    """Seconds since ``last_failure``; None if there was none."""
    is_loading: bool = False
    """Whether the peer reports ``CoreStatus.is_loading``. Go peers and releases before 0.5 never do."""
    disk_write_s: float = 0.0
    """How much longer the peer takes for a few entries than for a heartbeat, which needs no disk."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CoreStatus:
    """The status of one server. ``peers`` is empty unless this server is the leader."""

    server_id: ServerID
    role: Role
    term: Term
    leader: ServerID | None
    commit_index: Index
    applied_index: Index
    durable_index: Index
    first_index: Index
    last_index: Index
    last_log_term: Term
    snapshot_index: Index
    snapshot_term: Term
    configuration: Configuration
    configuration_index: Index
    configuration_committed: bool
    last_leader_contact_s: float | None
    """On a follower, seconds since the last contact with a leader; None before the first contact."""
    peers: tuple[PeerProgress, ...]
    transfer_target: ServerID | None = None
    """The server to which this leader is transferring leadership."""
    lease_left_s: float = 0.0
    """Always 0, because no leader has a read lease."""
    is_loading: bool = False
    """Whether this server still decodes a leader's snapshot, or applies the entries that came meanwhile."""
    has_heard_leader: bool = True
    """Whether this server has led, or has got more than heartbeats from a leader, since its start."""
    disk_write_s: float = 0.0
    """How long recent writes to the log took, or the age of the current write if that is more."""
