"""Storage in memory, for tests (hashicorp/raft ``InmemStore``, ``InmemSnapshotStore``).

A server that lost its state must not start again with the same ID, because it could vote twice in a
term.
"""

import threading
from collections.abc import Callable, Sequence
from io import BytesIO
from typing import Final

from fastcrc import crc64

from raft_over_libp2p import limits
from raft_over_libp2p.core.ready import HardState, SnapshotMeta
from raft_over_libp2p.deprecation import warn_deprecated
from raft_over_libp2p.errors import LocalProtocolError, StorageError
from raft_over_libp2p.storage.cluster_store import ClusterStore
from raft_over_libp2p.storage.interface import SkippedSnapshot, SnapshotInfo, newest_first
from raft_over_libp2p.types import CONFIGURATION_TYPES, NO_TERM, Index, LogEntry, ServerID, Term

_PATH: Final = "memory"
_SNAPSHOTS_RETAINED: Final = 2
"""The newest snapshot, and one that may still be read."""


class MemoryLog:
    """A ``LogStore`` in memory."""

    failure: type[StorageError] | None = None
    """Set this to ``DiskFull`` or ``DurabilityLost`` to simulate a full or failed disk."""

    def __init__(self) -> None:
        self._entries: list[LogEntry] = []
        self._first = 1
        # Another thread may read entries while the log thread removes older ones.
        self._lock = threading.Lock()

    def first_index(self) -> Index:
        return Index(self._first)

    def last_index(self) -> Index:
        with self._lock:
            return Index(self._first + len(self._entries) - 1)

    def term(self, index: Index) -> Term:
        with self._lock:
            return self._entries[self._place(index)].term

    def entries(self, low: Index, high: Index, max_bytes: int) -> Sequence[LogEntry]:
        if high < low:
            return ()
        with self._lock:
            kept = self._entries[self._place(low) : self._place(high) + 1]
        found: list[LogEntry] = []
        total = 0
        for entry in kept:
            total += len(entry.encoded or b"")
            if found and total > max_bytes:
                break
            found.append(entry)
        return found

    def configuration_entries(self) -> tuple[LogEntry, ...]:
        with self._lock:
            return tuple(e for e in self._entries if e.type in CONFIGURATION_TYPES)

    def place(self, index: Index) -> tuple[str, int]:
        with self._lock:
            return _PATH, self._place(index)

    def write(self, truncate_from: Index | None, entries: Sequence[LogEntry]) -> None:
        self._check_disk()
        with self._lock:
            end = self._first + len(self._entries)
            first = end if truncate_from is None else truncate_from
            if not self._first <= first <= end:
                raise LocalProtocolError(
                    f"cannot truncate the log from {first}: "
                    f"it contains entries {self._first} to {end - 1}"
                )
            for expected, entry in enumerate(entries, first):
                if entry.encoded is None or entry.index != expected:
                    raise LocalProtocolError(
                        f"cannot write {entry!r}: expected entry {expected}, encoded"
                    )
            self._entries[first - self._first :] = entries

    def remove_prefix(self, upto: Index) -> Index:
        with self._lock:
            count = min(max(upto + 1 - self._first, 0), len(self._entries))
            del self._entries[:count]
            self._first += count
            return Index(self._first)

    def reset(self, next_index: Index) -> None:
        if next_index < 1:
            raise LocalProtocolError(f"a log cannot start at entry {next_index}")
        self._check_disk()
        with self._lock:
            self._entries = []
            self._first = next_index

    def check_space(self) -> None:
        self._check_disk()

    def _check_disk(self) -> None:
        if self.failure is not None:
            raise self.failure("the log cannot be written: simulated by a test")

    def close(self) -> None:
        """Do nothing: the entries stay available."""

    def _place(self, index: Index) -> int:
        place = index - self._first
        if not 0 <= place < len(self._entries):
            last = self._first + len(self._entries) - 1
            raise LocalProtocolError(
                f"the log does not contain entry {index}, only {self._first} to {last}"
            )
        return place


class MemoryStable:
    """A ``StableStore`` in memory."""

    path = _PATH

    def __init__(self) -> None:
        self._state = HardState(NO_TERM)

    def load(self) -> HardState:
        return self._state

    def save(self, state: HardState) -> None:
        if state.term < self._state.term:
            raise LocalProtocolError(
                f"the term cannot decrease from {self._state.term} to {state.term}"
            )
        self._state = state

    def close(self) -> None:
        """Do nothing: the state stays available."""


class MemorySnapshotReader(BytesIO):
    """A ``SnapshotReader`` in memory."""

    def __init__(self, info: SnapshotInfo, data: bytes | bytearray) -> None:
        super().__init__(data)
        self.info = info
        self.size_bytes = info.size_bytes


class MemorySnapshots:
    """A ``SnapshotStore`` in memory. It keeps ``retain`` snapshots."""

    skipped: tuple[SkippedSnapshot, ...] = ()

    def __init__(self, *, retain: int = _SNAPSHOTS_RETAINED) -> None:
        if retain < 1:
            raise LocalProtocolError(f"cannot retain {retain} snapshots; retain at least 1")
        self._retain = retain
        self._kept: dict[SnapshotInfo, bytes] = {}
        self._ids: set[str] = set()
        """The IDs of all snapshots, including unfinished and removed ones."""

    def create(self, meta: SnapshotMeta, unix_ms: int) -> MemorySnapshotSink:
        while (snapshot_id := f"{meta.term}-{meta.index}-{unix_ms}") in self._ids:
            unix_ms += 1
        self._ids.add(snapshot_id)
        return MemorySnapshotSink(snapshot_id, meta, self._finished)

    def list(self) -> tuple[SnapshotInfo, ...]:
        return newest_first(self._kept)

    def newest(self) -> SnapshotInfo | None:
        """Deprecated: use :meth:`list`."""
        warn_deprecated("SnapshotStore.newest", "the first item of list()")
        return next(iter(self.list()), None)

    def newest_restorable(self) -> SnapshotInfo | None:
        return next(iter(self.list()), None)

    def open(self, info: SnapshotInfo) -> MemorySnapshotReader:
        if info not in self._kept:
            raise StorageError(f"snapshot {info.snapshot_id} is not in {_PATH}")
        return MemorySnapshotReader(info, self._kept[info])

    def _finished(self, info: SnapshotInfo, data: bytes) -> None:
        self._kept[info] = data
        for old in self.list()[self._retain :]:
            if old != info:  # An installed snapshot may sort before those that it replaces.
                del self._kept[old]


class MemorySnapshotSink:
    """A ``SnapshotSink`` in memory."""

    def __init__(
        self,
        snapshot_id: str,
        meta: SnapshotMeta,
        finished: Callable[[SnapshotInfo, bytes], None],
    ) -> None:
        self.size_bytes = 0
        self._id = snapshot_id
        self._meta = meta
        self._finished = finished
        self._data = bytearray()
        self._sealed: SnapshotInfo | None = None
        self._is_over = False

    def write(self, chunk: bytes) -> None:
        self._check_open()
        if self._sealed is not None:
            raise LocalProtocolError(f"snapshot {self._id} is sealed")
        self.size_bytes += len(chunk)
        if self.size_bytes > limits.MAX_SNAPSHOT_IN_MEMORY_BYTES:
            self.cancel()
            raise StorageError(
                f"the snapshot exceeds the limit of {limits.MAX_SNAPSHOT_IN_MEMORY_BYTES} bytes"
            )
        self._data += chunk

    def seal(self) -> MemorySnapshotReader:
        self._check_open()
        self._sealed = self._sealed or SnapshotInfo(
            snapshot_id=self._id,
            meta=self._meta,
            size_bytes=self.size_bytes,
            checksum=crc64.xz(bytes(self._data)).to_bytes(8, "big"),
        )
        return MemorySnapshotReader(self._sealed, self._data)

    def finish(self) -> SnapshotInfo:
        reader = self.seal()
        self._is_over = True
        self._finished(reader.info, reader.getvalue())
        return reader.info

    def cancel(self) -> None:
        self._is_over = True

    def _check_open(self) -> None:
        if self._is_over:
            raise LocalProtocolError(f"snapshot {self._id} is finished or cancelled")


class MemoryStores:
    """The ``Stores`` of one server, in memory. Pass the same object again to restart the server."""

    path = _PATH

    def __init__(
        self, server_id: ServerID, *, snapshots_retained: int = _SNAPSHOTS_RETAINED
    ) -> None:
        self.server_id = server_id
        self.cluster = ClusterStore(_PATH, server_id)
        self.log = MemoryLog()
        self.stable = MemoryStable()
        self.snapshots = MemorySnapshots(retain=snapshots_retained)
