"""The durable snapshots of one server, and the checksum that stands for a state."""

import zlib
from collections.abc import Iterable
from dataclasses import dataclass

from raft_over_libp2p.core.ready import SnapshotMeta
from raft_over_libp2p.types import NO_TERM, Index, LogEntry, Term


def digest_after(digest: int, entry: LogEntry) -> int:
    """Return the checksum of the state after ``entry``. It reveals missing, repeated and swapped entries."""
    return zlib.crc32(b"%d %d %d " % (digest, entry.index, entry.type) + entry.data)


@dataclass(frozen=True, slots=True, eq=False)
class Snapshot:
    """``digest`` stands for the state. Verification rejects a damaged snapshot."""

    meta: SnapshotMeta
    digest: int
    is_damaged: bool = False


class SnapshotStore:
    """Keeps the newest snapshots, as Go's FileSnapshotStore does. They survive a crash."""

    def __init__(self, retain: int, kept: Iterable[Snapshot] = ()) -> None:
        self.retain = retain
        self._kept: list[Snapshot] = list(kept)

    def seal(self, snapshot: Snapshot) -> None:
        """Write ``snapshot``. A crash removes it unless ``add`` was called."""

    def drop(self, snapshot: Snapshot) -> None:
        """Remove a sealed snapshot."""

    def add(self, snapshot: Snapshot) -> None:
        """Make ``snapshot`` durable, whether it was sealed or not, and delete the oldest ones."""
        self._kept.append(snapshot)
        # The sort is stable: of two snapshots at one index, the one that was added later counts as newer.
        self._kept.sort(key=lambda kept: (kept.meta.term, kept.meta.index))
        del self._kept[: -self.retain]

    def lose(self, snapshot: Snapshot) -> None:
        """Handle a crash while ``snapshot`` is written. This store keeps no part of it."""

    def fail_full(self, snapshot: Snapshot) -> None:
        """Fail to write ``snapshot`` because the disk is full. This store keeps no part of it."""

    @property
    def newest(self) -> Snapshot | None:
        return self._kept[-1] if self._kept else None

    @property
    def newest_index(self) -> int:
        """Index of the newest snapshot, or 0."""
        return self._kept[-1].meta.index if self._kept else 0

    def find(self, index: Index, term: Term) -> Snapshot | None:
        """Return the snapshot at ``index`` and ``term``, if there is one."""
        for snapshot in self._kept:
            if (snapshot.meta.index, snapshot.meta.term) == (index, term):
                return snapshot
        return None

    def term_at(self, index: int) -> Term:
        """Return the term of the newest snapshot at ``index``, or 0."""
        for snapshot in reversed(self._kept):
            if snapshot.meta.index == index:
                return snapshot.meta.term
        return NO_TERM

    def covers(self, index: int) -> bool:
        """Return whether a snapshot covers the entries up to ``index``."""
        return index <= self.newest_index
