"""Reads a Go peer's data folder and summarises its content, before a migration and for the operator."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from keys.peer_id import PeerID
from pinstate.log_op import LogOp
from pinstate.state import PinState
from raft_over_libp2p.errors import REJOIN_ADVICE, StorageError
from raft_over_libp2p.storage.go.folder import GoFolder, GoState
from raft_over_libp2p.storage.interface import SnapshotReader
from raft_over_libp2p.types import Index, LogEntry, LogType, ServerID

_READ_BYTES: Final = 1 << 20


@dataclass(frozen=True, slots=True, kw_only=True)
class PinCounts:
    """The size of the pinset. The disk does not tell which entries of the log are committed."""

    in_snapshot: int
    with_log: int
    """If every entry of the log is committed."""
    first_inapplicable: Index | None
    """The first entry that neither program can apply."""
    own: tuple[bytes, ...] = field(repr=False)
    """The CIDs of the pins that this peer holds, if every entry is committed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FolderSummary:
    """What a migration converts."""

    peer_id: ServerID
    state: GoState
    pins: PinCounts
    notes: list[str]


def summarise(go: GoFolder, peer_id: ServerID) -> FolderSummary:
    """Read all of a Go folder.

    Raises:
        StorageError: the snapshot is not a pinset, so no peer could start from it.

    """
    state = go.state
    notes = list(state.notes)
    members = state.configuration
    if not members.servers:
        notes.append("The peer was never in a cluster: its log names no members.")
    elif not members.has(peer_id):
        notes.append(f"{peer_id} is not a member of the cluster: it was removed or never added.")
    pins = _count_pins(go.open_snapshot(), go.entries(), PeerID.parse(peer_id).multihash)
    if pins.first_inapplicable is not None:
        notes.append(
            f"Entry {pins.first_inapplicable} cannot be applied, by Go or by this program. The state "
            "is inconsistent from there until a rollback."
        )
    return FolderSummary(peer_id=peer_id, state=state, pins=pins, notes=notes)


def _count_pins(
    snapshot: SnapshotReader | None, entries: Iterable[LogEntry], own: bytes
) -> PinCounts:
    """Apply ``snapshot`` and all ``entries``, as a peer does."""
    state = PinState()
    if snapshot is not None:
        try:
            state = state.restore(iter(partial(snapshot.read, _READ_BYTES), b""))
        except ValueError as error:
            raise StorageError(
                f"snapshot {snapshot.info.snapshot_id} is not a pinset: {error}. Nothing was changed. "
                f"{REJOIN_ADVICE}"
            ) from error
        finally:
            snapshot.close()
    in_snapshot = len(state)
    inapplicable: Index | None = None
    for entry in entries:
        if entry.type is not LogType.COMMAND:
            continue
        try:
            state = _apply(state, entry.data)
        except ValueError:
            inapplicable = inapplicable or entry.index
    return PinCounts(
        in_snapshot=in_snapshot,
        with_log=len(state),
        first_inapplicable=inapplicable,
        own=tuple(
            pin.cid for pin in state.list() if pin.is_everywhere or own in (pin.allocations or ())
        ),
    )


def _apply(state: PinState, data: bytes) -> PinState:
    """Return the state after one entry, which is an operation or a rollback."""
    try:
        op = LogOp.decode(data)
    except ValueError:
        return state.merge(data)
    return state.apply([op])
