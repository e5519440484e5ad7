"""Reads a Go peer's data folder and summarises its content, before a migration and for the operator."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from node.migration.scratch import empty_pinset
from pinstate.log_op import OpCodec
from pinstate.state import PinState
from raft_over_libp2p.errors import REJOIN_ADVICE, StorageError
from raft_over_libp2p.storage.go.folder import GoFolder, GoState
from raft_over_libp2p.storage.interface import SnapshotReader
from raft_over_libp2p.storage.progress import reported_entries, snapshot_chunks
from raft_over_libp2p.types import Index, LogEntry, LogType, ServerID


@dataclass(frozen=True, slots=True, kw_only=True)
class PinCounts:
    """The size of the pinset. The disk does not tell which entries of the log are committed."""

    in_snapshot: int
    with_log: int
    """If every entry of the log is committed."""
    first_inapplicable: Index | None
    """The first entry that neither program can apply."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FolderSummary:
    """What a migration converts."""

    peer_id: ServerID
    state: GoState
    pins: PinCounts
    notes: list[str]


@contextmanager
def summarise(
    go: GoFolder, peer_id: ServerID, scratch: str
) -> Iterator[tuple[FolderSummary, PinState]]:
    """Read all of a Go folder. Yield its summary, and its pinset if every entry is committed.

    A large pinset is in the folder ``scratch`` until the block ends.

    Raises:
        StorageError: the snapshot is not a pinset, so no peer could start from it.

    """
    with empty_pinset(Path(scratch), go.state.size_bytes) as empty:
        counts, pinset = _count_pins(empty, go.open_snapshot(), go.entries())
        yield _summary(go.state, peer_id, counts), pinset


def _summary(state: GoState, peer_id: ServerID, pins: PinCounts) -> FolderSummary:
    notes = list(state.notes)
    members = state.configuration
    if not members.servers:
        notes.append("The peer was never in a cluster: its log names no members.")
    elif not members.has(peer_id):
        notes.append(f"{peer_id} is not a member of the cluster: it was removed or never added.")
    if pins.first_inapplicable is not None:
        notes.append(
            f"Entry {pins.first_inapplicable} cannot be applied, by Go or by this program. The state "
            "is inconsistent from there until a rollback."
        )
    return FolderSummary(peer_id=peer_id, state=state, pins=pins, notes=notes)


def _count_pins(
    state: PinState, snapshot: SnapshotReader | None, entries: Iterable[LogEntry]
) -> tuple[PinCounts, PinState]:
    """Apply ``snapshot`` and all ``entries`` to the empty ``state``, as a peer does."""
    if snapshot is not None:
        try:
            state = state.restore(snapshot_chunks(snapshot, "reading"))
        except ValueError as error:
            raise StorageError(
                f"snapshot {snapshot.info.snapshot_id} is not a pinset: {error}. Nothing was changed. "
                f"{REJOIN_ADVICE}"
            ) from error
        finally:
            snapshot.close()
    in_snapshot = len(state)
    inapplicable: Index | None = None
    for entry in reported_entries(entries, "applying the log"):
        if entry.type is not LogType.COMMAND:
            continue
        try:
            state = _apply(state, entry.data)
        except ValueError:
            inapplicable = inapplicable or entry.index
    counts = PinCounts(
        in_snapshot=in_snapshot, with_log=len(state), first_inapplicable=inapplicable
    )
    return counts, state


def _apply(state: PinState, data: bytes) -> PinState:
    """Return the state after one entry, which is an operation or a rollback."""
    try:
        op = OpCodec().decode(data)
    except ValueError:
        return state.merge(data)
    return state.apply([op])
