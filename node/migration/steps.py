"""The steps of a migration, ordered so that at most one of the two programs can start at any time.

A service manager may start either program at any moment: during a migration, or after a crash in the
middle of one. Two servers with one ID, or a server that forgot its vote, would break the cluster's
consensus (rules 2 and 3 for mixed clusters). Therefore:

1. Build the new data at a temporary path (``staged``), verify it and make it durable. Then write the
   journal, ``migration.json``. Until here the old data is unchanged.
2. Rename ``identity.json``. Neither program starts without it.
3. Rename the old data folder; it becomes the backup. This must follow step 2: a Go peer without a
   data folder would start a new cluster and forget its vote.
4. If the new data goes to another folder, put a regular file at the old data folder's path, so that
   neither program can create or open a folder there.
5. Rename ``staged`` to its final name. In place, its content now keeps the old program from starting:
   this program's data has a directory named ``raft.db``, where Go's has a file.
6. In place, rename ``identity.json`` back. The new program can start.
7. Delete the journal.

Each step is durable before the next one starts, and is skipped if it is already done. So after a
crash in steps 2 to 7, :func:`finish` completes the migration. No old data is deleted.
"""

import json
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict, dataclass, replace
from typing import Final, Literal, TypeAlias

from node import limits
from node.errors import ExitCode, FolderError, NodeError
from node.manual_pages import page_path
from node.migration.peer_folder import PeerFolder
from raft_over_libp2p.errors import DurabilityLost, StorageError
from raft_over_libp2p.storage.filesystem import FileSystem, read_file, replace_file, write_file
from raft_over_libp2p.storage.go.folder import GO_STORE_NAME

Direction: TypeAlias = Literal["from-go", "to-go"]

_JOURNAL_NAME: Final = "migration.json"
_STAGED_SUFFIX: Final = {"from-go": "taking-over.tmp", "to-go": "handing-over.tmp"}
_BACKUP_SUFFIX: Final = {"from-go": "taken-over", "to-go": "handed-over"}


class MigrationUnfinished(NodeError):
    """A migration failed after it began. Neither program can start until it is finished."""

    def __init__(self, migration: Migration, cause: StorageError) -> None:
        """``cause`` determines the exit code."""
        super().__init__(
            f"{cause} The migration is unfinished ({migration.journal}), and neither program can "
            "start. No data is lost. Fix the cause, then run the same command again.",
            ExitCode.DURABILITY_LOST if isinstance(cause, DurabilityLost) else ExitCode.NOT_DONE,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Migration:
    """The paths of one migration, all absolute. The journal stores these fields."""

    direction: Direction
    peer_id: str
    stamp: str
    """When it began; part of the backups' names."""
    base: str
    """The folder with the old ``identity.json``."""
    raft: str
    """The old data folder."""
    target: str | None
    """The new peer's folder, or None to convert the folder in place."""

    @property
    def staged(self) -> str:
        """Temporary path of the new data."""
        return f"{self.target or self.raft}.{_STAGED_SUFFIX[self.direction]}"

    @property
    def scratch(self) -> str:
        """Temporary folder for the database in which a large pinset is counted."""
        return f"{self.staged}.pinset"

    @property
    def backup(self) -> str:
        """Final path of the old data."""
        return f"{self.raft}.{_BACKUP_SUFFIX[self.direction]}-{self.stamp}"

    @property
    def identity(self) -> str:
        """The old ``identity.json``."""
        return f"{self.base}/identity.json"

    @property
    def hidden_identity(self) -> str:
        """Where ``identity.json`` is during the migration, and afterwards if there is a target."""
        return f"{self.base}/identity.json.{_BACKUP_SUFFIX[self.direction]}-{self.stamp}"

    @property
    def journal(self) -> str:
        """The file that exists while the migration is unfinished."""
        return f"{self.base}/{_JOURNAL_NAME}"

    def describe_steps(self) -> list[str]:
        """Return what :func:`finish` does, for people."""
        steps = [
            f"rename {self.identity} to {self.hidden_identity}",
            f"rename {self.raft} to {self.backup} (the backup)",
        ]
        if self.target is not None:
            steps.append(f"put a file at {self.raft}, so that no peer starts there again")
        steps.append(f"rename {self.staged} to {self.target or self.raft}")
        if self.target is None:
            steps.append(f"rename {self.hidden_identity} to {self.identity}")
        return steps


def plan_migration(
    fs: FileSystem, peer: PeerFolder, direction: Direction, target: str | None, stamp: str
) -> Migration:
    """Return the migration of ``peer``, with a stamp that no earlier backup has. Changes nothing.

    Raises:
        FolderError: no folder can be created at ``target``.

    """
    if target is not None:
        _check_target(fs, peer, target)
    planned = migration = Migration(
        direction=direction,
        peer_id=peer.peer_id,
        stamp=stamp,
        base=peer.base,
        raft=peer.raft,
        target=target,
    )
    number = 1
    while fs.exists(planned.backup) or fs.exists(planned.hidden_identity):
        number += 1
        planned = replace(migration, stamp=f"{stamp}-{number}")
    return planned


def _check_target(fs: FileSystem, peer: PeerFolder, target: str) -> None:
    if fs.exists(target):
        raise FolderError(f"{target} exists. Nothing was changed. Name a folder that does not.")
    if not fs.is_directory(parent_of(target)):
        raise FolderError(
            f"{parent_of(target)} is not a folder. Nothing was changed. Create it first."
        )
    if target == peer.raft or target.startswith(f"{peer.raft}/"):
        raise FolderError(
            f"{target} is inside {peer.raft}, which will be renamed. Nothing was changed. Name a "
            f"folder outside it, or none to convert {peer.base} in place."
        )


@contextmanager
def lock_folder(fs: FileSystem, direction: Direction, base: str, raft: str) -> Iterator[None]:
    """Hold the locks that both programs take before they use the folder ``base``.

    Raises:
        DataDirLocked: a peer is running on the folder.
        StorageError: ``raft`` has no lock file.

    """
    name = GO_STORE_NAME if direction == "from-go" else "LOCK"
    path = f"{raft}/{name}"
    if not fs.exists(path) or fs.is_directory(path):
        raise StorageError(f"{path} does not exist; nothing was changed")
    with ExitStack() as stack:
        # Take the plain lock first. cluster.lock is a POSIX lock: if another part of this process
        # holds it, closing the file would release it.
        stack.callback(fs.lock(path).close)
        stack.callback(fs.lock(f"{base}/cluster.lock", across_programs=True).close)
        yield


@contextmanager
def staging(fs: FileSystem, migration: Migration, files: Mapping[str, bytes]) -> Iterator[str]:
    """Yield the path at which to build the new data folder. Call :func:`begin` inside the block.

    If there is a target, ``files`` are written next to the data folder. If the block fails before
    :func:`begin`, everything that it wrote is deleted.
    """
    discard_staged(fs, migration)
    try:
        path = migration.staged
        if migration.target is not None:
            fs.mkdir(path)
            for name, content in files.items():
                write_file(fs, f"{path}/{name}", content)
            path = f"{path}/raft"
        yield path
    except StorageError, FolderError:
        with suppress(StorageError):
            if not fs.exists(migration.journal):
                discard_staged(fs, migration)
        raise


def discard_staged(fs: FileSystem, migration: Migration) -> None:
    """Delete what a migration wrote before :func:`begin`."""
    for path in (migration.staged, f"{migration.staged}.lock"):
        if fs.exists(path):
            _remove(fs, path)
    fs.sync_directory(parent_of(migration.staged))


def begin(fs: FileSystem, migration: Migration) -> None:
    """Write the journal: ``staged`` is complete. The caller must call :func:`finish` afterwards.

    Raises:
        DiskFull: the journal was not written.
        DurabilityLost: the disk failed; the journal may exist.

    """
    fs.sync_directory(migration.staged)
    fs.sync_directory(parent_of(migration.staged))
    replace_file(fs, migration.journal, (json.dumps(asdict(migration)) + "\n").encode())


def finish(fs: FileSystem, migration: Migration) -> None:
    """Do the rest of steps 2 to 7. On return the new program can start, and the old one cannot.

    Raises:
        MigrationUnfinished: a step failed. Fix the cause and call this function again.

    """
    try:
        _finish(fs, migration)
    except StorageError as error:
        raise MigrationUnfinished(migration, error) from error


def find_unfinished(fs: FileSystem, base: str) -> Migration | None:
    """Return the unfinished migration of the folder ``base``, if there is one.

    Raises:
        FolderError: the journal is malformed.
        StorageError: the journal cannot be read.

    """
    path = f"{base}/{_JOURNAL_NAME}"
    if not fs.exists(path):
        return None
    try:
        found = Migration(**json.loads(read_file(fs, path, limits.MAX_CONFIG_FILE_BYTES)))
        _BACKUP_SUFFIX[found.direction]
    except (ValueError, TypeError, KeyError) as error:
        raise FolderError(
            f"{path}, the journal of an unfinished migration, is malformed ({error}). Nothing was "
            f"changed. Finish the migration by hand: {page_path('docs/guide/beside-go.md')} lists the steps."
        ) from error
    return found


def resume(fs: FileSystem, base: str, direction: Direction, target: str | None) -> Migration | None:
    """Finish the unfinished migration of ``base`` and return it, or None if there is none.

    Raises:
        FolderError: another migration is unfinished; nothing was changed.
        MigrationUnfinished: a step failed again.
        StorageError: a peer is running on the folder; nothing was changed.

    """
    found = find_unfinished(fs, base)
    if found is None:
        return None
    if (found.direction, found.target) != (direction, target):
        where = f"to {found.target}" if found.target else "in place"
        raise FolderError(
            f"{base}: `migrate {found.direction}` {where}, begun at {found.stamp}, is not "
            "finished. Nothing was changed. Run that command again first."
        )
    raft = found.backup if fs.exists(found.backup) else found.raft
    with lock_folder(fs, found.direction, base, raft):
        finish(fs, found)
    return found


def parent_of(path: str) -> str:
    """Return the directory that contains ``path``."""
    return path.rpartition("/")[0] or "/"


def _finish(fs: FileSystem, migration: Migration) -> None:
    if fs.exists(migration.identity) and fs.exists(migration.hidden_identity):
        raise StorageError(
            f"{migration.identity} was created during the migration, and {migration.hidden_identity} "
            "is the peer's own. Move the first one away."
        )
    if fs.exists(migration.staged):
        if fs.exists(migration.identity):
            fs.rename(migration.identity, migration.hidden_identity)
            fs.sync_directory(migration.base)
        if fs.is_directory(migration.raft):
            fs.rename(migration.raft, migration.backup)
            fs.sync_directory(parent_of(migration.raft))
        if migration.target is not None and not fs.exists(migration.raft):
            _block_old_folder(fs, migration)
        fs.rename(migration.staged, migration.target or migration.raft)
        fs.sync_directory(parent_of(migration.staged))
    if migration.target is None and fs.exists(migration.hidden_identity):
        fs.rename(migration.hidden_identity, migration.identity)
        fs.sync_directory(migration.base)
    fs.unlink(migration.journal)
    fs.sync_directory(migration.base)


def _block_old_folder(fs: FileSystem, migration: Migration) -> None:
    """Put a regular file at the old data folder's path (step 4)."""
    text = (
        f"Peer {migration.peer_id} moved to {migration.target} ({migration.direction}, "
        f"{migration.stamp}).\nThis file prevents a second peer with the same ID from starting here."
        f"\nThe old data is in {migration.backup}.\n"
    )
    replace_file(fs, migration.raft, text.encode())


def _remove(fs: FileSystem, path: str) -> None:
    if not fs.is_directory(path):
        fs.unlink(path)
        return
    for name in fs.listdir(path):
        _remove(fs, f"{path}/{name}")
    fs.rmdir(path)
