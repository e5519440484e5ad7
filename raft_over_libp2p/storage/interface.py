"""The interfaces of the storage: the log, the term and vote, and the snapshots.

``DataFolder`` stores them in files and ``MemoryStores`` in memory. An application can implement
:class:`Stores` itself, and check the implementation with
``raft_over_libp2p.testing.check_log_store`` and the other functions there.

All calls are synchronous. The log and the vote are used from one thread, the snapshots from
another, so a slow snapshot delays neither the log nor the event loop.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Protocol

from raft_over_libp2p.core.interfaces import LogReader
from raft_over_libp2p.core.ready import HardState, SnapshotMeta
from raft_over_libp2p.types import Index, LogEntry, ServerID


class LogStore(LogReader, Protocol):
    """The log. Another thread may read entries while the log thread writes other ones."""

    def write(self, truncate_from: Index | None, entries: Sequence[LogEntry]) -> None:
        """Remove the entries from ``truncate_from`` on, and append ``entries``. Durable on return.

        ``entries`` must be contiguous, follow the remaining ones, and have ``encoded`` set.

        Raises:
            DiskFull: the log did not change; the call can be repeated.
            DurabilityLost: the contents of the disk are unknown. All later calls fail.

        """
        ...

    def remove_prefix(self, upto: Index) -> Index:
        """Remove entries up to ``upto``, and return the new first index. Durable on return.

        Some of the entries may remain, so the log may start before ``upto + 1``. Requires a
        durable, verified snapshot that covers ``upto``. Do not read these entries meanwhile.

        Raises:
            DurabilityLost: stop this server.

        """
        ...

    def reset(self, next_index: Index) -> None:
        """Remove all entries atomically. The next entry will have the index ``next_index``.

        Durable on return: ``first_index`` is then ``next_index``, and ``last_index`` the index
        before it. Used when the log conflicts with a durable snapshot at ``next_index - 1``
        (mixed-cluster rule 12).

        Raises:
            DiskFull: the log did not change; the call can be repeated.
            DurabilityLost: stop this server.

        """
        ...

    def check_space(self) -> None:
        """Check whether the disk has space, by a write that does not change the log.

        After a write raised ``DiskFull``, this is called once per second until it succeeds.

        Raises:
            DiskFull: the disk is still full; nothing was changed.
            DurabilityLost: stop this server.

        """
        ...

    def configuration_entries(self) -> tuple[LogEntry, ...]:
        """Return the entries in the log that contain a configuration, oldest first."""
        ...

    def place(self, index: Index) -> tuple[str, int]:
        """Return path and offset of an entry, for error messages."""
        ...

    def close(self) -> None:
        """Close the files; idempotent."""
        ...


class StableStore(Protocol):
    """The term and the vote (a part of hashicorp/raft's ``StableStore``)."""

    @property
    def path(self) -> str:
        """The location, for error messages."""
        ...

    def load(self) -> HardState:
        """Return the saved state. Initially this is term 0 without a vote."""
        ...

    def save(self, state: HardState) -> None:
        """Save term and vote atomically. Durable on return.

        Raises:
            LocalProtocolError: the term is lower than the saved one; nothing was changed.
            DiskFull: nothing was changed. This is unexpected, because the space is preallocated.
            DurabilityLost: stop this server.

        """
        ...

    def close(self) -> None:
        """Close the file; idempotent."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotInfo:
    """The description of a finished snapshot, which may still be damaged.

    ``snapshot_id`` has Go's format, ``<term>-<index>-<unix ms>``. ``checksum`` is the CRC-64 of the
    contents, in 8 bytes, big-endian.
    """

    snapshot_id: str
    meta: SnapshotMeta
    size_bytes: int
    checksum: bytes


def newest_first(snapshots: Iterable[SnapshotInfo]) -> tuple[SnapshotInfo, ...]:
    """Sort ``snapshots`` by term, index and ID in descending order."""
    return tuple(
        sorted(snapshots, key=lambda s: (s.meta.term, s.meta.index, s.snapshot_id), reverse=True)
    )


@dataclass(frozen=True, slots=True)
class SkippedSnapshot:
    """A finished snapshot that is unusable, and the reason."""

    path: str
    why: str


class SnapshotSink(Protocol):
    """An unfinished snapshot, which the store ignores. Use it from one thread."""

    @property
    def size_bytes(self) -> int:
        """Number of bytes written so far."""
        ...

    def write(self, chunk: bytes) -> None:
        """Append ``chunk``, in one system call. Chunks should have at least 64 KiB.

        Raises:
            DiskFull: the snapshot was cancelled.
            StorageError: the snapshot exceeds the limit of the store and was cancelled.
            DurabilityLost: stop this server.

        """
        ...

    def seal(self) -> SnapshotReader:
        """Make the contents durable, verify them, and return a reader.

        This is the slow part of ``finish``. The store still ignores the snapshot, also after a
        restart.

        Raises:
            DiskFull: the snapshot was cancelled.
            CorruptSnapshot: the contents read back differ; the snapshot was cancelled.
            DurabilityLost: stop this server.

        """
        ...

    def finish(self) -> SnapshotInfo:
        """Add the snapshot to the store, and remove the oldest ones beyond the limit.

        This seals the snapshot if necessary. On return it is durable and verified, so the log can
        be compacted.

        Raises:
            DiskFull: the snapshot was cancelled.
            CorruptSnapshot: the contents read back differ; the snapshot was cancelled.
            DurabilityLost: stop this server.

        """
        ...

    def cancel(self) -> None:
        """Remove the unfinished snapshot; does nothing after ``finish``. Idempotent."""
        ...


class SnapshotReader(Protocol):
    """Reads a verified snapshot once. The store may remove the snapshot meanwhile."""

    @property
    def info(self) -> SnapshotInfo: ...

    @property
    def size_bytes(self) -> int:
        """Total size of the snapshot."""
        ...

    def read(self, max_bytes: int, /) -> bytes:
        """Return the next ``max_bytes`` bytes, fewer only at the end.

        Raises:
            CorruptSnapshot: the file was truncated since it was opened.

        """
        ...

    def close(self) -> None:
        """Close the file; idempotent."""
        ...


class SnapshotStore(Protocol):
    """The snapshots of a server (hashicorp/raft's ``SnapshotStore``)."""

    @property
    def skipped(self) -> tuple[SkippedSnapshot, ...]:
        """The unusable snapshots that the last call found."""
        ...

    def create(self, meta: SnapshotMeta, unix_ms: int) -> SnapshotSink:
        """Start writing a snapshot with the time ``unix_ms``, or the next unused millisecond.

        Raises:
            DiskFull: nothing was changed.
            DurabilityLost: stop this server.

        """
        ...

    def list(self) -> tuple[SnapshotInfo, ...]:
        """Return the finished snapshots by term, index and ID, newest first."""
        ...

    def newest_restorable(self) -> SnapshotInfo | None:
        """Return the newest undamaged snapshot, or None if there are no snapshots.

        On return the snapshot is durable. ``skipped`` then contains all newer snapshots. Damage in
        a large snapshot may show only when it is opened.

        Raises:
            CorruptSnapshot: all snapshots are unusable; the message names them.
            DurabilityLost: stop this server.

        """
        ...

    def open(self, info: SnapshotInfo) -> SnapshotReader:
        """Verify the snapshot, which reads all of it, and open it.

        Raises:
            CorruptSnapshot: the size or the checksum does not match.
            StorageError: the snapshot does not exist any more.

        """
        ...


class Stores(Protocol):
    """The open storage of one server. No other server may use it meanwhile.

    ``path`` is the location, for error messages.
    """

    @property
    def path(self) -> str: ...

    @property
    def server_id(self) -> ServerID: ...

    @property
    def log(self) -> LogStore: ...

    @property
    def stable(self) -> StableStore: ...

    @property
    def snapshots(self) -> SnapshotStore: ...
