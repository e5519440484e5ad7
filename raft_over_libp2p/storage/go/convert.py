"""Convert data folders between this package's format and Go's, and verify each copy.

Both directions copy the term, the vote, the newest snapshot and the log. An export without the
term and the vote would be unsafe: a Go peer that starts from a snapshot alone starts at term 0, and
may vote a second time in a term in which this peer has voted (mixed-cluster rule 2).
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import zip_longest
from typing import Final

from raft_over_libp2p import limits
from raft_over_libp2p.batching import batched_by_size
from raft_over_libp2p.core.interfaces import InitialState
from raft_over_libp2p.core.log import Log
from raft_over_libp2p.core.ready import HardState
from raft_over_libp2p.errors import StorageError, invariant
from raft_over_libp2p.storage.cluster_store import NO_FLOOR
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.storage.filesystem import FileSystem, write_file
from raft_over_libp2p.storage.go.bolt_writer import write_bolt_file
from raft_over_libp2p.storage.go.folder import GO_STORE_NAME, GoFolder
from raft_over_libp2p.storage.go.raft_db import (
    CONF_BUCKET,
    CURRENT_TERM,
    LAST_VOTE_CANDIDATE,
    LAST_VOTE_TERM,
    LOGS_BUCKET,
    uint64_key,
)
from raft_over_libp2p.storage.interface import SnapshotReader
from raft_over_libp2p.storage.progress import reported_entries, snapshot_chunks
from raft_over_libp2p.storage.recovery import load_initial_state
from raft_over_libp2p.storage.snapshot_store import FileSnapshotStore
from raft_over_libp2p.types import Index, LogEntry, LogPosition, ServerID
from raft_over_libp2p.wire.configuration import GoConfigurationCodec

_BATCH_ENTRIES: Final = 1024
_BATCH_BYTES: Final = 4 * limits.MIB
"""Size of one write and fdatasync. Memory use is a few times this."""
_README: Final = (
    b"This folder belongs to raft-node, not to ipfs-cluster-service. That raft.db is a\n"
    b"directory keeps the latter from starting here, where it would vote a second time\n"
    b"under this peer's ID. To go back to it run: raft-node migrate to-go\n"
)


def import_go_folder(
    fs: FileSystem,
    go: GoFolder,
    path: str,
    server_id: ServerID,
    *,
    segment_bytes: int = limits.SEGMENT_BYTES,
) -> None:
    """Create a data folder at ``path`` with the state of the Go peer's folder ``go``.

    ``path`` must not exist. The new folder contains a directory named ``raft.db``, which prevents a
    Go peer from starting there. On return everything is durable except the name ``path`` itself.

    Raises:
        StorageError: the new folder does not read back as a copy of ``go``.
        DiskFull, DurabilityLost: the copy is incomplete; remove it.

    """
    lock_path = f"{path}.lock"  # The caller holds cluster.lock.
    state = go.state
    with DataFolder.open(
        path, server_id, fs=fs, lock_path=lock_path, segment_bytes=segment_bytes
    ) as folder:
        folder.stable.save(state.hard_state)
        if (snapshot := go.open_snapshot()) is not None:
            copy_snapshot(snapshot, folder.snapshots)
            folder.log.reset(state.first_index)
        for batch in _batches(reported_entries(go.entries(), "copying the log")):
            folder.log.write(None, batch)
    prevent_go_from_starting(fs, path)
    with DataFolder.open(
        path, server_id, fs=fs, lock_path=lock_path, segment_bytes=segment_bytes
    ) as folder:
        _verify_import(go, folder)
    fs.unlink(lock_path)


def export_to_go(fs: FileSystem, folder: DataFolder, path: str) -> None:
    """Create a Go peer's folder at ``path`` with the state of ``folder``.

    ``path`` must not exist. ``folder`` is recovered first, as at every start of a server. On return
    everything is durable except the name ``path`` itself.

    Raises:
        CorruptLog, CorruptSnapshot: ``folder`` is damaged.
        StorageError: ``folder`` was lost or has not caught up, or the copy differs from it.
        DiskFull, DurabilityLost: the copy is incomplete; remove it.

    """
    initial = load_initial_state(folder, GoConfigurationCodec())
    _check_may_vote(folder, initial)
    fs.mkdir(path)
    snapshots = FileSnapshotStore(fs, path)
    newest = folder.snapshots.newest_restorable()
    if newest is not None:
        copy_snapshot(folder.snapshots.open(newest), snapshots)
    buckets = {
        CONF_BUCKET: _conf(initial.hard_state),
        LOGS_BUCKET: _logs(folder),
    }
    write_bolt_file(fs, f"{path}/{GO_STORE_NAME}", buckets)
    fs.sync_directory(path)
    _verify_export(fs, folder, initial, path)


def _check_may_vote(folder: DataFolder, initial: InitialState) -> None:
    """Refuse a folder with which this server would not vote. A Go peer would."""
    cluster, log = folder.cluster, Log(folder.log, initial.snapshot)
    if cluster is None:
        return
    cluster.check_no_fork()
    if not log.last_index and cluster.member_of is not None:
        raise StorageError(
            f"{cluster.loss} Nothing was changed. Start the peer to see how to continue."
        )
    floor = cluster.record.floor or initial.hard_state.catch_up_to or NO_FLOOR
    if cluster.record.claimed_by or LogPosition(log.last_term, log.last_index) < floor:
        raise StorageError(
            f"{folder.path} has not caught up with its cluster. Nothing was changed. Run the peer until "
            "it is ready."
        )


def copy_snapshot(snapshot: SnapshotReader, store: FileSnapshotStore) -> None:
    """Copy a snapshot into ``store`` under the same name, and close it.

    Raises:
        CorruptSnapshot: the snapshot changed since it was opened.
        DiskFull, DurabilityLost: the snapshot was not copied.

    """
    try:
        info = snapshot.info
        sink = store.create(info.meta, int(info.snapshot_id.rpartition("-")[2]))
        for chunk in snapshot_chunks(snapshot, "copying"):
            sink.write(chunk)
        copied = sink.finish()
    finally:
        snapshot.close()
    if copied != info:
        raise StorageError(f"the copy of snapshot {info} differs from it: {copied}")


def stored_entries(folder: DataFolder, first: Index) -> Iterator[LogEntry]:
    """Yield the entries in the log of ``folder``, starting at index ``first``."""
    last = folder.log.last_index()
    while first <= last:
        high = Index(min(last, first + _BATCH_ENTRIES - 1))
        found = folder.log.entries(first, high, _BATCH_BYTES)
        yield from found
        first = Index(first + len(found))


def _batches(entries: Iterable[LogEntry]) -> Iterator[list[LogEntry]]:
    return batched_by_size(entries, lambda e: len(e.encoded or b""), _BATCH_BYTES, _BATCH_ENTRIES)


def prevent_go_from_starting(fs: FileSystem, path: str) -> None:
    """Create a directory where a Go peer would create its database file."""
    directory = f"{path}/{GO_STORE_NAME}"
    fs.mkdir(directory)
    write_file(fs, f"{directory}/README", _README)
    fs.sync_directory(directory)
    fs.sync_directory(path)


def _conf(state: HardState) -> list[tuple[bytes, bytes]]:
    items = [(CURRENT_TERM, uint64_key(state.term))]
    if state.vote is not None:
        items.append((LAST_VOTE_CANDIDATE, state.vote.encode()))
        items.append((LAST_VOTE_TERM, uint64_key(state.term)))
    return items


def _logs(folder: DataFolder) -> Iterator[tuple[bytes, bytes]]:
    entries = stored_entries(folder, folder.log.first_index())
    for entry in reported_entries(entries, "copying the log"):
        invariant(entry.encoded is not None, "an entry read from the log has its encoded form")
        yield uint64_key(entry.index), entry.encoded or b""


def _verify_import(go: GoFolder, folder: DataFolder) -> None:
    """Raise StorageError unless a server that starts on ``folder`` has the state of ``go``."""
    state = go.state
    initial = load_initial_state(folder, GoConfigurationCodec())
    log = folder.log
    snapshots = (state.snapshot,) if state.snapshot else ()
    expected = (state.hard_state, snapshots, state.first_index, state.last_index)
    stored = folder.snapshots.list()
    found = (initial.hard_state, stored, log.first_index(), log.last_index())
    if expected != found:
        raise StorageError(f"{folder.path} differs from its source: {found} and not {expected}")
    _compare_entries(folder.path, stored_entries(folder, state.first_index), go.entries())


def _verify_export(fs: FileSystem, folder: DataFolder, initial: InitialState, path: str) -> None:
    """Raise StorageError unless an import of ``path`` would have the state of ``folder``."""
    log = folder.log
    with GoFolder(fs, path) as go:
        state = go.state
        snapshot = state.snapshot.meta if state.snapshot else None
        last = max(log.last_index(), initial.applied_index)
        expected = (replace(initial.hard_state, catch_up_to=None), initial.snapshot, last)
        found = (state.hard_state, snapshot, state.last_index)
        if expected != found or state.notes:
            raise StorageError(
                f"{path} differs from its source: {found} {state.notes} and not {expected}"
            )
        first = Index(max(state.first_index, log.first_index()))
        _compare_entries(path, go.entries(), stored_entries(folder, first))


def _compare_entries(path: str, copy: Iterable[LogEntry], source: Iterable[LogEntry]) -> None:
    for found, expected in zip_longest(reported_entries(copy, "verifying the log"), source):
        if found is None or expected is None or found.encoded != expected.encoded:
            raise StorageError(f"{path} differs from its source: {found} and not {expected}")
