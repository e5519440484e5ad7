"""The status that a server reports about itself and its peers."""

from bisect import bisect_right
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.core.status import CoreStatus, PeerProgress, ProgressMode
from raft_over_libp2p.raft.spool import SnapshotProgress
from raft_over_libp2p.transport.interface import Link
from raft_over_libp2p.types import Index, Server, ServerID
from raft_over_libp2p.wire.go_time import go_duration
from raft_over_libp2p.wire.header import (
    NEWEST_SNAPSHOT_VERSION,
    OLDEST_PROTOCOL_VERSION,
    PROTOCOL_VERSION,
)

_MAX_SAMPLES: Final = 1024
"""They take about 100 KiB."""
_MIN_INTERVAL_S: Final = 0.001


class _Sample(NamedTuple):
    """Entries that were appended within one interval."""

    last_index: Index
    began_at: float
    """When the first of them was appended."""
    size: int
    """Size of all entries up to the last of them."""


class LogGrowth:
    """Records when the log grew since this server became leader, to tell the age of entries.

    Memory is bounded: entries appended within one interval share a sample, and the interval doubles
    when there are too many samples. The error of an age is at most one interval, which is at most
    1/256 of the time since the first sample.
    """

    def __init__(self) -> None:
        self.restart()

    def restart(self) -> None:
        """Remove all samples. Call this when this server becomes leader."""
        self._samples: list[_Sample] = []
        self._size = 0
        self._interval_s = _MIN_INTERVAL_S

    def grew(self, last_index: Index, size_bytes: int, now: float) -> None:
        """Record that entries of ``size_bytes`` were appended, the last one at ``last_index``."""
        self._size += size_bytes
        self._add(_Sample(last_index, now, self._size))
        while len(self._samples) > _MAX_SAMPLES:
            self._interval_s *= 2
            samples, self._samples = self._samples, []
            for sample in samples:
                self._add(sample)

    def _add(self, sample: _Sample) -> None:
        if self._samples and sample.began_at - self._samples[-1].began_at < self._interval_s:
            self._samples[-1] = sample._replace(began_at=self._samples[-1].began_at)
        else:
            self._samples.append(sample)

    def _position_after(self, match: Index) -> int:
        """Return the position of the first sample that ends after ``match``."""
        return bisect_right(self._samples, match, key=lambda sample: sample.last_index)

    def age_s(self, match: Index, now: float) -> float:
        """Return the age of the first entry after ``match``, or 0 if there is none.

        Entries from before this server became leader have the age of its leadership.
        """
        position = self._position_after(match)
        return now - self._samples[position].began_at if position < len(self._samples) else 0.0

    def bytes_after(self, match: Index) -> int:
        """Return the size of the entries after ``match`` that this leader appended."""
        position = self._position_after(match)
        return self._size - (self._samples[position - 1].size if position else 0)


@dataclass(frozen=True, slots=True)
class PeerFailure:
    """A past failure of a call or a connection. The peer may work again."""

    reason: str
    ago_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerStatus:
    """The status of another member. Values that only a leader knows are None on other servers."""

    peer: ServerID
    is_connected: bool
    mode: ProgressMode | None
    match_index: Index | None
    next_index: Index | None
    lag_entries: int | None
    """Number of entries that the peer has not acknowledged."""
    lag_bytes: int | None
    """Encoded size of those entries, without the ones from before this server became leader."""
    lag_s: float | None
    """Age of the oldest of those entries, at most the time since this server became leader.

    0 if there are none. The error is at most 1/256 of the time since this server became leader."""
    inflight_calls: int | None
    """Number of AppendEntries without a response."""
    inflight_bytes: int | None
    snapshot_bytes_sent: int
    """Progress of the snapshot that is being sent to the peer; 0 if there is none."""
    snapshot_bytes_total: int
    last_contact_s: float | None
    """Seconds since the leader sent the latest call that the peer responded to."""
    last_error: str
    """The current problem; empty if there is none."""
    last_failure: PeerFailure | None
    """The latest failure of a call or a connection, even if the peer works again."""
    is_loading: bool | None = None
    """Whether the peer still loads a snapshot that ``match_index`` includes."""


def peer_statuses(
    core: CoreStatus, links: Mapping[ServerID, Link], growth: LogGrowth, now: float
) -> dict[ServerID, PeerStatus]:
    """Return the status of each other member, and of removed peers that are still being notified."""
    progress = {peer.peer: peer for peer in core.peers}
    return {
        peer: _status(peer, progress.get(peer), links.get(peer), growth, now)
        for peer in sorted({*progress, *links})
    }


def _status(
    peer: ServerID, progress: PeerProgress | None, link: Link | None, growth: LogGrowth, now: float
) -> PeerStatus:
    match = None if progress is None else progress.match_index
    error = link.last_error if link else ""
    return PeerStatus(
        peer=peer,
        is_connected=link is not None and link.is_connected,
        mode=progress.mode if progress else None,
        match_index=match,
        next_index=progress.next_index if progress else None,
        lag_entries=progress.lag_entries if progress else None,
        lag_bytes=None if match is None else growth.bytes_after(match),
        lag_s=None if match is None else growth.age_s(match, now),
        inflight_calls=progress.inflight if progress else None,
        inflight_bytes=progress.inflight_bytes if progress else None,
        snapshot_bytes_sent=link.snapshot_bytes_sent if link else 0,
        snapshot_bytes_total=link.snapshot_bytes_total if link else 0,
        last_contact_s=progress.last_contact_s if progress else None,
        last_error=error or (progress.last_error if progress else ""),
        last_failure=_newest_failure(progress, link),
        is_loading=progress.is_loading if progress else None,
    )


def _newest_failure(progress: PeerProgress | None, link: Link | None) -> PeerFailure | None:
    failures = [
        PeerFailure(each.last_failure, each.last_failure_s)
        for each in (progress, link)
        if each is not None and each.last_failure_s is not None
    ]
    return min(failures, key=lambda failure: failure.ago_s, default=None)


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftStatus:
    """A server's view of the cluster."""

    core: CoreStatus
    links: Mapping[ServerID, Link]
    is_disk_full: bool
    peers: Mapping[ServerID, PeerStatus]
    """The status of each other member."""
    config: RaftConfig = field(default_factory=RaftConfig)
    """The settings in use."""
    cluster_id: str = ""
    """Empty until a Python server has led the cluster. It may change until all members have it."""
    obstacle: str = ""
    """Why this server refuses to vote, with the steps that help; usually empty."""
    has_lost_state: bool = False
    """Whether this server lost its folder, and waits until it is removed and added again."""
    unusable: Mapping[ServerID, str] = field(default_factory=dict)
    """The other members that run with a lost or a wrong folder, with the reasons."""
    incoming_snapshot: SnapshotProgress | None = None
    """The leader's snapshot that this server receives or decodes."""


def stats_of(core: CoreStatus, *, fsm_pending: int) -> dict[str, str]:
    """Return ``core`` with the keys and the text formats of hashicorp/raft 1.7 (``Stats``).

    There are two differences. ``protocol_version_min`` is 2, the oldest supported version, and not
    0. ``fsm_pending`` counts entries, not batches.
    """
    servers = core.configuration.servers
    voters = core.configuration.voters
    return {
        "state": core.role.value,
        "term": str(core.term),
        "last_log_index": str(core.last_index),
        "last_log_term": str(core.last_log_term),
        "commit_index": str(core.commit_index),
        "applied_index": str(core.applied_index),
        "fsm_pending": str(fsm_pending),
        "last_snapshot_index": str(core.snapshot_index),
        "last_snapshot_term": str(core.snapshot_term),
        "protocol_version": str(PROTOCOL_VERSION),
        "protocol_version_min": str(OLDEST_PROTOCOL_VERSION),
        "protocol_version_max": str(PROTOCOL_VERSION),
        "snapshot_version_min": "0",
        "snapshot_version_max": str(NEWEST_SNAPSHOT_VERSION),
        "latest_configuration_index": str(core.configuration_index),
        "latest_configuration": "[" + " ".join(map(_server_text, servers)) + "]",
        "num_peers": str(len(voters) - 1 if core.server_id in voters else 0),
        "last_contact": _contact_text(core),
    }


def _server_text(server: Server) -> str:
    """Format ``server`` like Go's ``%+v``."""
    suffrage = server.suffrage.name.title()
    return f"{{Suffrage:{suffrage} ID:{server.id} Address:{server.address}}}"


def _contact_text(core: CoreStatus) -> str:
    if core.role is Role.LEADER:
        return "0"
    if core.last_leader_contact_s is None:
        return "never"
    return go_duration(round(core.last_leader_contact_s * 1e9))
