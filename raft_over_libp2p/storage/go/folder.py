"""Read the Raft state in a stopped Go peer's ``raft`` folder (mixed-cluster rule 3). Read-only.

- Term: the largest of ``CurrentTerm``, ``LastVoteTerm``, the last entry's term and the snapshot's
  term. Go writes the vote's term before ``CurrentTerm``, and the snapshot before both.
- Vote: ``LastVoteCand`` if ``LastVoteTerm`` is that term, otherwise none.
- Log: the entries after the newest snapshot. If the entry at the snapshot's index has another term,
  or the first entry after it has an older term, the log conflicts with committed entries and is
  ignored.

The folder is rejected if the newest snapshot is unreadable, if entries after it are missing, if a
page or an entry is damaged, or if terms decrease. It is also rejected if a meta page is damaged,
because the last transaction, possibly a vote, may be lost.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final, NoReturn, Self

from raft_over_libp2p.core.ready import HardState
from raft_over_libp2p.errors import REJOIN_ADVICE, CorruptLog, CorruptSnapshot, StorageError
from raft_over_libp2p.storage.filesystem import FileSystem
from raft_over_libp2p.storage.go.raft_db import GoStore
from raft_over_libp2p.storage.interface import SkippedSnapshot, SnapshotInfo
from raft_over_libp2p.storage.progress import reported_entries
from raft_over_libp2p.storage.snapshot_store import (
    FileSnapshotReader,
    list_snapshots,
    open_snapshot,
)
from raft_over_libp2p.types import (
    CONFIGURATION_TYPES,
    NO_INDEX,
    NO_TERM,
    Configuration,
    Index,
    LogEntry,
    Term,
)
from raft_over_libp2p.wire.configuration import decode_configuration

GO_STORE_NAME: Final = "raft.db"
_SNAPSHOT_NAME: Final = re.compile(r"([0-9]{1,20})-([0-9]{1,20})-([0-9]{1,20})")


@dataclass(frozen=True, slots=True, kw_only=True)
class GoState:
    """The state to import, and details about the folder for the operator.

    ``last_index`` is ``first_index - 1`` if there are no entries to import.
    """

    hard_state: HardState
    snapshot: SnapshotInfo | None
    first_index: Index
    last_index: Index
    last_term: Term
    entry_bytes: int
    """Total encoded size of the entries to import."""
    configuration: Configuration
    """The latest configuration, committed or not; empty in a folder that was never used."""
    configuration_index: Index
    store_bytes: int
    notes: tuple[str, ...] = ()
    """Findings for the operator, one sentence each."""

    @property
    def size_bytes(self) -> int:
        """Size of the snapshot and the entries to import."""
        return self.entry_bytes + (self.snapshot.size_bytes if self.snapshot else 0)

    @property
    def entry_count(self) -> int:
        """Number of entries to import."""
        return self.last_index - self.first_index + 1


class GoFolder:
    """A Go peer's ``raft`` folder, open for reading; a context manager.

    The constructor reads and verifies the newest snapshot and every entry after it. The caller must
    hold a flock on ``raft.db``, which prevents a Go peer from running.

    Raises:
        CorruptLog: a page, an entry or a value in ``raft.db`` is damaged.
        CorruptSnapshot: the newest snapshot is damaged.
        StorageError: entries are missing, or a file has an unsupported version or size.

    """

    def __init__(self, fs: FileSystem, path: str) -> None:
        self.path = path
        self._fs = fs
        self._store = GoStore(fs, f"{path}/{GO_STORE_NAME}")
        try:
            self.state = _examine(fs, path, self._store)
        except BaseException:
            self._store.close()
            raise

    def entries(self) -> Iterator[LogEntry]:
        """Yield the entries to import, in order, with ``encoded`` set."""
        state = self.state
        if state.entry_count:
            yield from self._store.entries(state.first_index)

    def open_snapshot(self) -> FileSnapshotReader | None:
        """Verify and open the newest snapshot; return None if there is none."""
        if self.state.snapshot is None:
            return None
        return open_snapshot(self._fs, f"{self.path}/snapshots", self.state.snapshot)

    def close(self) -> None:
        """Close the files; idempotent."""
        self._store.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _examine(fs: FileSystem, path: str, store: GoStore) -> GoState:
    bolt = store.bolt
    if bolt.damaged_meta is not None:
        raise CorruptLog(
            store.path,
            0,
            f"{bolt.damaged_meta}. The last transaction, possibly a vote, may be lost",
        )
    notes: list[str] = []
    snapshot = _newest_snapshot(fs, path, notes)
    stored = store.vote()
    stored_last_term = store.last_term()
    log = _LogTail(store.path, snapshot)
    entries = store.entries(Index(max(log.snapshot_index, 1)))
    for entry in reported_entries(entries, f"reading {store.path}"):
        log.add(entry)
    if log.conflict:
        notes.append(log.conflict)
    if stored.last_vote_term > stored.current_term:
        notes.append(
            f"The Go peer crashed after it voted in term {stored.last_vote_term} and before it saved "
            "that term."
        )
    snapshot_term = snapshot.meta.term if snapshot else NO_TERM
    term = max(stored.current_term, stored.last_vote_term, stored_last_term, snapshot_term)
    vote = stored.last_vote_candidate if stored.last_vote_term == term else None
    return GoState(
        hard_state=HardState(term, vote),
        snapshot=snapshot,
        first_index=Index(log.snapshot_index + 1),
        last_index=log.last,
        last_term=log.last_term,
        entry_bytes=log.entry_bytes,
        configuration=log.configuration,
        configuration_index=log.configuration_index,
        store_bytes=bolt.meta.high_water * bolt.meta.page_size,
        notes=tuple(notes),
    )


class _LogTail:
    """The entries after the newest snapshot. Pass the stored entries to :meth:`add` in order."""

    def __init__(self, path: str, snapshot: SnapshotInfo | None) -> None:
        self.snapshot_index = snapshot.meta.index if snapshot else NO_INDEX
        self.last = self.snapshot_index
        self.last_term = snapshot.meta.term if snapshot else NO_TERM
        self.entry_bytes = 0
        self.configuration = snapshot.meta.configuration if snapshot else Configuration()
        self.configuration_index = snapshot.meta.configuration_index if snapshot else NO_INDEX
        self.conflict = ""
        """Why the log is ignored; empty if it is not."""
        self._path = path

    def add(self, entry: LogEntry) -> None:
        if self.conflict:
            return
        if entry.index == self.snapshot_index:
            if entry.term != self.last_term:
                self._ignore(
                    f"entry {entry.index} has term {entry.term}, the snapshot {self.last_term}"
                )
            return
        if entry.index != self.last + 1:
            self._reject_gap(entry.index)
        if entry.term < self.last_term:
            if self.last == self.snapshot_index:
                self._ignore(f"entry {entry.index} has the older term {entry.term}")
                return
            raise CorruptLog(
                self._path,
                0,
                f"entry {entry.index} has term {entry.term}, the one before it has {self.last_term}",
            )
        self.last, self.last_term = entry.index, entry.term
        self.entry_bytes += len(entry.encoded or b"")
        if entry.type in CONFIGURATION_TYPES:
            self.configuration = decode_configuration(entry.data)
            self.configuration_index = entry.index

    def _ignore(self, why: str) -> None:
        self.conflict = (
            f"The log conflicts with the newest snapshot ({why}). It is not imported: the leader "
            "will send the committed entries."
        )

    def _reject_gap(self, found: Index) -> NoReturn:
        before = (
            f"the newest snapshot ends at entry {self.snapshot_index}"
            if self.snapshot_index and self.last == self.snapshot_index
            else f"the log contains entry {self.last}"
            if self.last
            else "there is no snapshot"
        )
        raise StorageError(
            f"{self._path}: entries are missing: {before}, and the next entry in the log is {found}. "
            f"Nothing was changed. {REJOIN_ADVICE}"
        )


def _newest_snapshot(fs: FileSystem, path: str, notes: list[str]) -> SnapshotInfo | None:
    """Return the newest snapshot, verified; raise if a snapshot that may be newer is unusable."""
    directory = f"{path}/snapshots"
    if not fs.exists(directory):
        return None
    found, skipped = list_snapshots(fs, directory)
    newest = found[0] if found else None
    _check_skipped(skipped, newest)
    notes.extend(f"The older snapshot {each.path} is unusable: {each.why}." for each in skipped)
    if newest is not None:
        if _SNAPSHOT_NAME.fullmatch(newest.snapshot_id) is None:
            _reject_snapshot(
                f"{directory}/{newest.snapshot_id} has a name that Go does not generate"
            )
        try:
            open_snapshot(fs, directory, newest).close()
        except CorruptSnapshot as error:
            _reject_snapshot(str(error))
    return newest


def _check_skipped(skipped: Sequence[SkippedSnapshot], newest: SnapshotInfo | None) -> None:
    age = (newest.meta.term, newest.meta.index) if newest else (NO_TERM, NO_INDEX)
    for each in skipped:
        name = _SNAPSHOT_NAME.fullmatch(each.path.rpartition("/")[2])
        # The age is unknown if Go did not generate the name.
        if name is None or (int(name[1]), int(name[2])) >= age:
            _reject_snapshot(f"{each.path}: {each.why}")


def _reject_snapshot(why: str) -> NoReturn:
    raise CorruptSnapshot(
        f"the newest snapshot is unusable: {why}. Nothing was changed. {REJOIN_ADVICE}"
    )
