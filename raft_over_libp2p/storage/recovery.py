"""Load the initial state of the core from the storage: term and vote, newest snapshot, and log.

Snapshot and log (mixed-cluster rule 12)
----------------------------------------
There are four cases for the newest snapshot S:

- The log contains the entry (S.index, S.term), or starts directly after it. The log is kept.
- The log ends before S.index, has another term there, or starts after S with a lower term. So it is
  older than S or conflicts with committed entries. It is discarded, and continues after S.
- The log starts after S.index + 1, directly after a snapshot of a lower term than S. A Go leader
  restored that snapshot, and it was never committed (rule 11). The log was not committed either. It
  is discarded, and continues after S.
- The log starts after S.index + 1 for another reason. Entries are missing, probably because a newer
  snapshot is damaged. This is an error, because the missing entries may have been acknowledged.

A crash always leaves one of the first three cases:

- When a server takes a snapshot, S is durable before the log is compacted, and S.index is in the
  log.
- When a server installs a snapshot, S is durable before the log is discarded. After a crash in
  between, the next start discards the log. The opposite order could leave an empty log without a
  snapshot. The server acknowledges the snapshot after both steps.
- An unfinished snapshot has a ``.tmp`` name and is ignored.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from raft_over_libp2p.core.interfaces import ConfigurationCodec, InitialState
from raft_over_libp2p.core.ready import SnapshotMeta
from raft_over_libp2p.errors import REJOIN_ADVICE, CorruptLog, MalformedMessage, StorageError
from raft_over_libp2p.storage.bootstrap import finish_bootstrap
from raft_over_libp2p.storage.interface import LogStore, Stores
from raft_over_libp2p.storage.log_store import SegmentedLog
from raft_over_libp2p.storage.snapshot_store import is_disk_low
from raft_over_libp2p.types import NO_INDEX, Index, LogEntry

_SAMPLED_ENTRIES: Final = 64


def load_initial_state(folder: Stores, codec: ConfigurationCodec) -> InitialState:
    """Make the snapshot and the log in ``folder`` consistent, and return the core's initial state.

    The caller must restore the state machine from the newest undamaged snapshot. The entries after
    it are not applied yet, because the disk does not say which of them are committed (Raft Figure
    2). Newer, unusable snapshots are in ``folder.snapshots.skipped``.

    This discards a log that conflicts with the snapshot. It also raises a term below that of the
    snapshot, and removes the vote: the snapshot may have become durable before the term of its
    leader. Both changes are durable on return. Idempotent.

    Raises:
        CorruptLog: the log has a higher term than the vote file, or contains a damaged entry or
            configuration.
        CorruptSnapshot: all snapshots are unusable.
        StorageError: entries before the start of the log are missing.
        DiskFull: a change could not be written; nothing was lost.
        DurabilityLost: stop this server.

    """
    log = folder.log
    finish_bootstrap(log, folder.stable)
    state = folder.stable.load()
    first, last = log.first_index(), log.last_index()
    if last >= first and log.term(last) > state.term:
        # A term is durable before any entry of it (mixed-cluster rule 8).
        raise CorruptLog(
            folder.stable.path,
            0,
            f"it states term {state.term}, but the log contains term {log.term(last)}",
        )
    stored = [info.meta for info in folder.snapshots.list()]
    newest = folder.snapshots.newest_restorable()
    snapshot = newest.meta if newest else None
    covered = snapshot.index if snapshot else NO_INDEX
    if first > covered + 1 and not (snapshot and _is_outdated(first, snapshot, stored)):
        raise _gap(folder, snapshot)
    configurations = _configurations(log, codec, covered)
    if snapshot:
        if not _follows(log, snapshot):
            log.reset(Index(covered + 1))
            configurations = ()
        if snapshot.term > state.term:
            state = replace(state, term=snapshot.term, vote=None)
            folder.stable.save(state)
    return InitialState(
        hard_state=state,
        snapshot=snapshot,
        configuration_entries=configurations,
        applied_index=covered,
        snapshot_bytes=newest.size_bytes if newest else 0,
        entry_sizes=_entry_sizes(log),
        is_disk_low=is_disk_low(folder.snapshots),
    )


def stored_bytes(stores: Stores) -> int:
    """Estimate the size of the newest snapshot and of the entries after it."""
    sizes = _entry_sizes(stores.log)
    for newest in stores.snapshots.list():
        covered = max(newest.meta.index + 1 - stores.log.first_index(), 0)
        return newest.size_bytes + sum(sizes[covered:])
    return sum(sizes)


def _entry_sizes(log: LogStore) -> Sequence[int]:
    """Return the size of each entry. For the log of an application, it is the mean of a sample."""
    if isinstance(log, SegmentedLog):
        return log.entry_sizes()
    indexes = range(log.first_index(), log.last_index() + 1)
    sample = indexes[:: len(indexes) // _SAMPLED_ENTRIES + 1]
    sampled_bytes = sum(log.entries(Index(index), Index(index), 0)[0].size for index in sample)
    return [sampled_bytes // max(len(sample), 1)] * len(indexes)


def _gap(folder: Stores, snapshot: SnapshotMeta | None) -> StorageError:
    first = folder.log.first_index()
    held = (
        f"the newest usable snapshot ends at entry {snapshot.index}"
        if snapshot
        else "there is no usable snapshot"
    )
    skipped = "".join(f" ({each.path}: {each.why})" for each in folder.snapshots.skipped)
    return StorageError(
        f"{folder.path}: entries are missing: the log starts at entry {first}, and {held}{skipped}. "
        f"Nothing was changed. {REJOIN_ADVICE}"
    )


def _is_outdated(first: Index, snapshot: SnapshotMeta, stored: list[SnapshotMeta]) -> bool:
    """Return whether the log starts after a stored snapshot that ``snapshot`` contradicts.

    Terms never fall along a log, so a higher index with a lower term was never committed.
    """
    return any(old.index >= first - 1 and old.term < snapshot.term for old in stored)


def _follows(log: LogStore, snapshot: SnapshotMeta) -> bool:
    """Return whether the log matches the snapshot, with no entry missing between them."""
    first, last = log.first_index(), log.last_index()
    if first > snapshot.index + 1:
        return False
    if last < first:
        return first == snapshot.index + 1
    if first == snapshot.index + 1:
        # The log does not contain the snapshot's last entry. Terms never decrease in a log.
        return log.term(first) >= snapshot.term
    return last >= snapshot.index and log.term(snapshot.index) == snapshot.term


def _configurations(
    log: LogStore, codec: ConfigurationCodec, covered: Index
) -> tuple[LogEntry, ...]:
    """Return the entries after the snapshot that contain a configuration."""
    found = tuple([entry for entry in log.configuration_entries() if entry.index > covered])
    for entry in found:
        try:
            codec.decode(entry.data)
        except MalformedMessage as error:
            raise CorruptLog(
                *log.place(entry.index), f"entry {entry.index} is malformed: {error}"
            ) from error
    return found
