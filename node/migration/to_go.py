"""Converts a stopped peer's folder for Go: the peer keeps its ID, term, vote, log and snapshot."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

from node.config.folder import Folder
from node.errors import FolderError
from node.kubo.handover import Handover, hand_over, release_unmanaged
from node.migration.go_settings import adapt_in_place, files_for_go
from node.migration.peer_folder import PeerFolder
from node.migration.scratch import check_pinset_space, scratch_folder
from node.migration.steps import (
    Migration,
    begin,
    finish,
    parent_of,
    plan_migration,
    staging,
)
from node.migration.summary import FolderSummary, summarise
from raft_over_libp2p import limits
from raft_over_libp2p.storage.bootstrap import get_configuration
from raft_over_libp2p.storage.cluster_store import MemberFile
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.storage.filesystem import FileSystem
from raft_over_libp2p.storage.go.convert import export_to_go
from raft_over_libp2p.storage.go.folder import GoFolder
from raft_over_libp2p.storage.read_only import ReadOnlyFileSystem
from raft_over_libp2p.storage.recovery import stored_bytes
from raft_over_libp2p.types import Suffrage


def migrate_to_go(
    fs: FileSystem,
    peer: PeerFolder,
    target: str | None,
    stamp: str,
    *,
    kubo: Handover | None = None,
    is_rehearsal: bool = False,
    segment_bytes: int = limits.SEGMENT_BYTES,
) -> tuple[FolderSummary, Migration]:
    """Convert ``peer`` for Go in place, or into the new folder ``target``.

    On return the new data is durable and was compared with the old data. The old data is a backup
    whose name contains ``stamp``. This program cannot start on the old folder. ``kubo`` is the plan for
    a managed Kubo, which is carried out before Go can start.

    A rehearsal builds and checks the new data, and deletes it again. It does not change the old data.

    Raises:
        FolderError: ``peer`` has no data of this program or is no voter, ``target`` cannot be
            created, or Kubo cannot be handed over; this program can still start.
        StorageError: the daemon is running, its data is damaged, or the disk failed; the old data is
            unchanged.
        MigrationUnfinished: it failed in the middle; run it again.

    """
    if not fs.exists(f"{peer.raft}/FORMAT"):
        raise FolderError(
            f"{peer.raft} is not a data folder of this program. Nothing was changed. Name the peer's "
            "folder with -c."
        )
    migration = plan_migration(fs, peer, "to-go", target, stamp)
    adapt = partial(files_for_go, kubo=kubo, data_folder=peer.raft)
    files, notes = adapt(peer.files)
    with ExitStack() as held:
        reading = ReadOnlyFileSystem() if is_rehearsal else fs
        folder = held.enter_context(_open(reading, peer, segment_bytes))
        members = get_configuration(folder)
        if members.suffrage(peer.peer_id) is Suffrage.NONVOTER:
            raise FolderError(
                f"{peer.peer_id} is a non-voter, and a Go peer without a vote does not start. Nothing "
                "was changed. Start this peer, and run `raft-node peers promote` first."
            )
        if members.servers and not members.has(peer.peer_id):
            raise FolderError(
                f"{peer.peer_id} is no member according to its log, so Go would not start. Nothing was "
                "changed. Let this peer join its cluster first."
            )
        check_pinset_space(
            fs, parent_of(migration.staged), stored_bytes(folder), "the converted folder"
        )
        built = migration
        if is_rehearsal:
            scratch = held.enter_context(scratch_folder(Path(migration.staged)))
            built = replace(migration, raft=f"{scratch}/raft", target=None)
        with staging(fs, built, files) as path:
            export_to_go(fs, folder, path)
            with (
                GoFolder(fs, path) as go,
                summarise(go, peer.peer_id, built.scratch) as (summary, _),
            ):
                summary.notes.extend(notes)
            if kubo:
                summary.notes.extend(hand_over(kubo, is_rehearsal=is_rehearsal))
            elif not is_rehearsal and (warning := release_unmanaged(Folder(Path(peer.base)))):
                summary.notes.append(warning)
            if not is_rehearsal:
                if target is None:
                    adapt_in_place(fs, peer, adapt)
                begin(fs, migration)
        if not is_rehearsal:
            finish(fs, migration)
    return summary, migration


@contextmanager
def _open(fs: FileSystem, peer: PeerFolder, segment_bytes: int) -> Iterator[DataFolder]:
    member_file = MemberFile(str(Folder(Path(peer.base)).member_file))
    with ExitStack() as stack:
        folder = stack.enter_context(
            DataFolder.open(
                peer.raft, peer.peer_id, fs=fs, segment_bytes=segment_bytes, member_file=member_file
            )
        )
        if parent_of(peer.raft) != peer.base:
            # DataFolder locks the data folder's parent. Go locks the folder with service.json.
            stack.callback(fs.lock(f"{peer.base}/cluster.lock", across_programs=True).close)
        yield folder
