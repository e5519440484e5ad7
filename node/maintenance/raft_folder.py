"""Locks the Raft folder of a stopped peer, builds a new one beside it, and keeps the old one as a backup."""

import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from pathlib import Path
from typing import Final

from node.config import NodeConfig
from node.config.file_status import exists, is_dir, is_file, is_symlink
from node.errors import FolderError
from node.migration.scratch import check_pinset_space, scratch_folder
from pinstate.state import PinState
from raft_over_libp2p.core.ready import SnapshotMeta
from raft_over_libp2p.raft.recover_cluster import restore_chunks
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.storage.filesystem import LOST_AND_FOUND, RealFileSystem
from raft_over_libp2p.storage.go.convert import prevent_go_from_starting
from raft_over_libp2p.storage.go.folder import GO_STORE_NAME
from raft_over_libp2p.storage.read_only import ReadOnlyFileSystem
from raft_over_libp2p.types import Configuration, Index, ServerID, Term

_FIRST_INDEX: Final = Index(2)
_FIRST_TERM: Final = Term(1)
"""The last term of an imported snapshot, as in Go. No leader has term 1, so no log has a matching entry."""


def has_files(data: Path) -> bool:
    """Tell whether ``data`` is a folder with more than a new volume has."""
    fs = RealFileSystem()
    return is_dir(data) and bool(set(fs.listdir(str(data))) - {LOST_AND_FOUND})


def is_of_go(data: Path) -> bool:
    """Tell whether ``data`` is the Raft folder of a Go peer."""
    return is_file(data / GO_STORE_NAME)


@contextmanager
def locked(config: NodeConfig, *, only_reads: bool = False) -> Iterator[None]:
    """Keep Python and Go peers from running on the folder of ``config``. Raises ``DataDirLocked``.

    With ``only_reads``, no lock file is created.
    """
    fs = ReadOnlyFileSystem() if only_reads else RealFileSystem()
    own_lock = config.data_folder / "LOCK"
    with ExitStack() as held:
        # Only LOCK detects a peer in this process. If there is one, closing cluster.lock here
        # would release that peer's POSIX lock, which keeps Go's commands out of the folder.
        if fs.exists(str(own_lock)):
            held.enter_context(closing(fs.lock(str(own_lock))))
        held.enter_context(
            closing(fs.lock(f"{config.folder.path}/cluster.lock", across_programs=True))
        )
        # Go deletes cluster.lock when it stops, but it also locks its log.
        if only_reads and is_of_go(config.data_folder):
            held.enter_context(closing(fs.lock(str(config.data_folder / GO_STORE_NAME))))
        yield


def check_movable(data: Path) -> None:
    """Raise ``FolderError`` unless ``data`` is absent, or a folder that can be renamed."""
    if is_symlink(data) or data.is_mount() or is_file(data):
        raise FolderError(
            f"{data} is a link, a mount point or a file, so it cannot be renamed to a backup. Nothing "
            "was changed. Move the data into a folder, and name that in consensus.raft.data_folder."
        )


def workspace(data: Path, *, only_reads: bool = False) -> AbstractContextManager[Path]:
    """Yield an empty folder beside ``data``, and delete it afterwards. The caller holds the locks."""
    # A reader may have found no lock to hold, so it must not use the folder of a command that writes.
    purpose = "exporting" if only_reads else "importing"
    return scratch_folder(data.with_name(f"{data.name}.{purpose}.tmp"), is_fixed=not only_reads)


def build(parent: Path, own: ServerID, pinset: PinState | None) -> Path:
    """Create a durable Raft folder in ``parent``, on which Go cannot start, and return its path.

    With a ``pinset``, the peer ``own`` is the only member of a new cluster. Otherwise it is in none.
    """
    fs, path = RealFileSystem(), parent / "raft"
    with DataFolder.open(path, own) as stores:
        if pinset is not None:
            size_bytes = sum(len(cid + value) for page in pinset.pages() for cid, value in page)
            check_pinset_space(fs, str(parent), size_bytes, "the snapshot")
            meta = SnapshotMeta(
                index=_FIRST_INDEX,
                term=_FIRST_TERM,
                configuration=Configuration.of_voters(own),
                configuration_index=Index(1),
            )
            restore_chunks(stores, pinset.snapshot_chunks(), meta)
    prevent_go_from_starting(fs, str(path))
    return path


def set_aside(data: Path, label: str = "old") -> Path | None:
    """Rename ``data`` to a new backup, and return the backup's path. Return None if ``data`` has no files."""
    if not has_files(data):
        return None
    name = f"{data.name}.{label}-{time.strftime('%Y%m%dT%H%M%SZ', time.gmtime())}"
    backup, number = data.with_name(name), 1
    while exists(backup):
        number += 1
        backup = data.with_name(f"{name}-{number}")
    rename(data, backup)
    return backup


def rename(old: Path, new: Path) -> None:
    """Rename a folder durably. An empty folder at ``new`` is replaced."""
    fs = RealFileSystem()
    fs.rename(str(old), str(new))
    fs.sync_directory(str(new.parent))
