"""The settings of a server, with hashicorp/raft's names and IPFS Cluster's defaults."""

from dataclasses import asdict, dataclass, fields, replace

from raft_over_libp2p import limits
from raft_over_libp2p.deprecation import warn_deprecated
from raft_over_libp2p.errors import LocalProtocolError

_MIN_TIMEOUT_S = 0.005


@dataclass(frozen=True, slots=True, kw_only=True)
class ReloadableConfig:
    """The settings that can change while a server runs (hashicorp/raft ``ReloadableConfig``)."""

    heartbeat_timeout_s: float
    election_timeout_s: float
    trailing_logs: int
    snapshot_interval_s: float
    snapshot_threshold: int


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftConfig:
    """The settings of a server (hashicorp/raft ``Config``).

    Raises:
        LocalProtocolError: a value is out of range; the message names the field.

    """

    heartbeat_timeout_s: float = 1.0
    """A follower starts an election after one to two times this without contact to a leader.

    A leader pauses between heartbeats for at most a fifth of this, two fifths of
    ``leader_lease_timeout_s``, or 0.5 s, whichever is shortest. The servers of a cluster may have
    different timeouts, if each one exceeds that pause and the round trip.
    """
    election_timeout_s: float = 1.0
    """A candidate starts another election after one to two times this."""
    commit_timeout_s: float = 0.05
    """An idle leader sends the commit index again after this time."""
    max_append_entries: int = 64
    """Maximum number of entries in one AppendEntries."""
    max_inflight_appends: int = 4
    """Maximum number of AppendEntries in flight to one peer (hashicorp/raft ``MaxRPCsInFlight``)."""
    leader_lease_timeout_s: float = 0.5
    """A leader steps down after this time without responses from a majority.

    With exactly two voters, a value from 1 to 3 s counts as 3 s.
    """
    trailing_logs: int = 10240
    """Number of entries to keep in the log after a snapshot covers them.

    Fewer stay if they exceed 2 KiB each on average, 20 MiB together, and the size of the snapshot.
    """
    snapshot_interval_s: float = 120.0
    snapshot_threshold: int = 8192
    """A snapshot is taken after ``snapshot_interval_s`` if this many entries are new.

    It is taken at once if the new entries exceed 64 MiB, twice the last snapshot, and 2 KiB times this.
    """
    join_timeout_s: float = 30.0
    """A new member that does not respond within this time is removed again."""
    pre_vote_disabled: bool = False
    """Skip pre-votes before elections. The server responds to pre-vote requests in any case."""
    trusted_peers: frozenset[str] | None = None
    """IDs of servers that this server accepts as leader even if they are not in its configuration.

    None accepts any peer that has the cluster's secret, but only while this server has no leader. A
    server that was stopped while the members changed, or that waits to be added, may not know the
    current leader. If you set this, it can only rejoin if the set contains the leader. Votes do not
    depend on this (mixed-cluster rules 14, 24).
    """
    shutdown_on_remove: bool = False
    """Shut down when the server is removed from the cluster, after the event ``Removed``."""
    lease_reads: bool = False
    """Deprecated, and without effect: a round of heartbeats confirms every read (ReadIndex)."""

    def __post_init__(self) -> None:
        if self.lease_reads:
            warn_deprecated("RaftConfig.lease_reads", "Raft.read or Raft.read_index without it")
        if (trusted := self.trusted_peers) is not None:
            # A libp2p ID equals its text, but has another hash.
            texts = frozenset([trusted] if isinstance(trusted, str) else map(str, trusted))
            object.__setattr__(self, "trusted_peers", texts)
        for field in fields(self):
            value = getattr(self, field.name)
            if field.name.endswith("_s") and value < _MIN_TIMEOUT_S:
                message = f"{field.name} is {value}; it must be at least {_MIN_TIMEOUT_S} s"
                raise LocalProtocolError(message)
        self._check(
            self.leader_lease_timeout_s <= self.heartbeat_timeout_s,
            "leader_lease_timeout_s must not be larger than heartbeat_timeout_s",
        )
        self._check(
            self.heartbeat_timeout_s <= self.election_timeout_s,
            "heartbeat_timeout_s must not be larger than election_timeout_s",
        )
        self._check(
            1 <= self.max_append_entries <= limits.MAX_APPEND_ENTRIES,
            f"max_append_entries must be from 1 to {limits.MAX_APPEND_ENTRIES}",
        )
        self._check(
            1 <= self.max_inflight_appends <= limits.MAX_INFLIGHT_APPENDS,
            f"max_inflight_appends must be from 1 to {limits.MAX_INFLIGHT_APPENDS}",
        )
        self._check(self.trailing_logs >= 0, "trailing_logs must not be negative")
        self._check(self.snapshot_threshold >= 1, "snapshot_threshold must be at least 1")

    @property
    def reloadable(self) -> ReloadableConfig:
        """The settings that ``Raft.reload_config`` can change."""
        return ReloadableConfig(
            **{field.name: getattr(self, field.name) for field in fields(ReloadableConfig)}
        )

    def reloaded(self, reloadable: ReloadableConfig) -> RaftConfig:
        """Return a copy with the settings in ``reloadable``.

        Raises:
            LocalProtocolError: a value is invalid; the message names the field.

        """
        return replace(self, **asdict(reloadable))

    @staticmethod
    def _check(holds: bool, message: str) -> None:  # noqa: FBT001
        if not holds:
            raise LocalProtocolError(message)
