"""Converts a stopped Go peer's folder: the peer keeps its ID, term, vote, log and snapshot."""

from collections.abc import Iterator
from contextlib import contextmanager

from keys.peer_id import PeerID
from node.config.folder import PINNED_BY_GO
from node.errors import FolderError
from node.migration.go_settings import adapt_in_place, files_from_go
from node.migration.peer_folder import PeerFolder
from node.migration.scratch import check_pinset_space
from node.migration.steps import (
    Migration,
    begin,
    finish,
    lock_folder,
    parent_of,
    plan_migration,
    staging,
)
from node.migration.summary import FolderSummary, summarise
from node.pinset.holders import is_holder
from pinstate.cid import cid_text
from pinstate.pin_protobuf import decode_pin
from pinstate.state import PinState
from raft_over_libp2p import limits
from raft_over_libp2p.storage.filesystem import FileSystem, replace_file, write_file
from raft_over_libp2p.storage.go.convert import import_go_folder
from raft_over_libp2p.storage.go.folder import GO_STORE_NAME, GoFolder
from raft_over_libp2p.storage.progress import Progress


def migrate_from_go(
    fs: FileSystem,
    peer: PeerFolder,
    target: str | None,
    stamp: str,
    *,
    is_rehearsal: bool = False,
    segment_bytes: int = limits.SEGMENT_BYTES,
) -> tuple[FolderSummary, Migration]:
    """Convert the Go peer ``peer`` in place, or into the new folder ``target``.

    On return the new data is durable and was compared with the old data. The old data is a backup
    whose name contains ``stamp``. Go cannot start on the old folder.

    A rehearsal only returns what would be done. Give it a ``ReadOnlyFileSystem``, which creates no lock file.

    Raises:
        FolderError: ``peer`` has no Go data, or ``target`` cannot be created; nothing was changed.
        StorageError: the Go peer is running, its data cannot be converted, or the disk failed; the
            old data is unchanged.
        MigrationUnfinished: it failed in the middle; run it again.

    """
    migration = _plan(fs, peer, target, stamp)
    with (
        lock_folder(fs, "from-go", peer.base, peer.raft),
        GoFolder(fs, peer.raft) as go,
        _summarise(fs, go, peer, migration) as (summary, pinset),
    ):
        files, notes = files_from_go(peer.files)
        summary.notes.extend(notes)
        if is_rehearsal:
            return summary, migration
        pinned = held_cids(pinset, PeerID.parse(peer.peer_id).multihash)
        with staging(fs, migration, files) as path:
            import_go_folder(fs, go, path, peer.peer_id, segment_bytes=segment_bytes)
            if target is None:
                replace_file(fs, f"{peer.base}/{PINNED_BY_GO}", pinned)
                adapt_in_place(fs, peer, files_from_go)
            else:
                write_file(fs, f"{migration.staged}/{PINNED_BY_GO}", pinned)
            begin(fs, migration)
        finish(fs, migration)
    return summary, migration


@contextmanager
def _summarise(
    fs: FileSystem, go: GoFolder, peer: PeerFolder, migration: Migration
) -> Iterator[tuple[FolderSummary, PinState]]:
    check_pinset_space(fs, parent_of(migration.staged), go.state.size_bytes, "the converted folder")
    with summarise(go, peer.peer_id, migration.scratch) as found:
        _check_owner(go, peer)
        yield found


def _check_owner(go: GoFolder, peer: PeerFolder) -> None:
    """Refuse a log that may belong to another peer. Go records no owner, so check the log's members."""
    members = go.state.configuration
    if members.servers and not members.has(peer.peer_id):
        raise FolderError(
            f"{peer.peer_id} is not among the members in the log of {peer.raft}. Nothing was changed. "
            "If the Go peer ran with CLUSTER_ID and CLUSTER_PRIVATEKEY, set them for this command, "
            "too. If the peer was removed, move that folder away, and join with `daemon --bootstrap`."
        )


def held_cids(pinset: PinState, own: bytes) -> Iterator[bytes]:
    """Yield the CIDs of the pins that the peer ``own`` holds, as lines of text."""
    progress = Progress(f"writing {PINNED_BY_GO}")
    for page in pinset.pages():
        pins = (decode_pin(value, cid) for cid, value in page)
        held = (pin for pin in pins if is_holder(own, pin))
        lines = "".join(f"{cid_text(pin.cid)}\n" for pin in held).encode()
        progress.advance(len(lines))
        yield lines


def _plan(fs: FileSystem, peer: PeerFolder, target: str | None, stamp: str) -> Migration:
    if fs.exists(f"{peer.raft}/FORMAT"):
        raise FolderError(f"{peer.raft} is already converted to this program. Nothing was changed.")
    store = f"{peer.raft}/{GO_STORE_NAME}"
    if not fs.exists(store) or fs.is_directory(store):
        raise FolderError(
            f"{store} does not exist, so {peer.base} has no Raft data of a Go peer. Nothing was "
            "changed. Name the folder of ipfs-cluster-service (by default ~/.ipfs-cluster). If "
            "consensus.raft.data_folder is relative, Go began at its working directory; write the "
            "whole path."
        )
    return plan_migration(fs, peer, "from-go", target, stamp)
