"""Notice that the files of a running server are gone, and keep what the server still has.

An open file can be written and synced after its name is gone, but a restart cannot find it. So the log
and the vote check their file after each sync, and :func:`check_files` checks the others once a second.
The server then stops with ``FilesLost``. Its files are still open, so :func:`rescue` can copy them.

Invariants:

1. A write is reported as durable only if its file was in place after the sync.
2. A rescue replaces and removes no file.
3. Deleted files return to their places. If one was moved, replaced or unmounted, only the operator knows
   which folder is meant. Then all files go to ``<folder>.rescued``, and no server starts beside that.
4. An interrupted rescue leaves a folder that is whole or refused. Segments are copied from the newest to
   the oldest, so a missing one shows as a gap, and ``FORMAT`` comes last.
"""

from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing
from enum import Enum, auto
from typing import Final

from raft_over_libp2p import limits
from raft_over_libp2p.errors import FilesLost, StorageError
from raft_over_libp2p.storage.data_folder import RESCUED_SUFFIX, DataFolder, encode_format
from raft_over_libp2p.storage.filesystem import File, FileSystem, Place, read_file, replace_file

_MAX_EXTRA_BYTES: Final = 1 * limits.MIB
_MAX_READ_AT_ONCE_BYTES: Final = 64 * limits.MIB


class Loss(Enum):
    """What has happened to the files of an open folder."""

    DELETED = auto()
    DISPLACED = auto()
    """A file was moved, replaced or unmounted."""
    OVERWRITTEN = auto()
    """An open file has other contents, so it cannot be copied."""


def check_files(folder: DataFolder, extras: dict[str, bytes]) -> bool:
    """Return whether the newest snapshot is in place. Call this in the thread that writes the log.

    ``extras`` gets the files of ``folder.extra_names``.

    Raises:
        FilesLost: another file that a restart needs is not.

    """
    # Read the program's files first. If the folder is deleted meanwhile, the checks below raise, and
    # ``extras`` keeps its earlier copies for the rescue.
    found = _read_extras(folder)
    folder.log.check_files()
    folder.stable.check_file()
    for path in _small_files(folder):
        if not folder.fs.exists(path):
            raise FilesLost(f"{path} was deleted under the running server")
    if found is not None:
        extras.clear()
        extras.update(found)
    return folder.snapshots.has_newest()


def _read_extras(folder: DataFolder) -> dict[str, bytes] | None:
    fs, paths = folder.fs, [f"{folder.path}/{name}" for name in folder.extra_names]
    try:
        return {path: read_file(fs, path, _MAX_EXTRA_BYTES) for path in paths if fs.exists(path)}
    except StorageError:  # The program may just have removed a file.
        return None


def find_loss(folder: DataFolder) -> Loss | None:
    """Return what has happened to the files of a server that has stopped, or None if nothing has."""
    places = {file.place() for file in _open_files(folder)}
    if Place.ELSEWHERE in places:
        return Loss.DISPLACED
    if folder.log.is_overwritten() or folder.stable.is_overwritten():
        return Loss.OVERWRITTEN
    has_all = all(map(folder.fs.exists, [*_small_files(folder), *folder.snapshots.newest_meta()]))
    return None if has_all and Place.NOWHERE not in places else Loss.DELETED


def rescue(folder: DataFolder, loss: Loss, extras: dict[str, bytes]) -> str:
    """Write the files that ``folder`` lacks, and close its own. Return the path that has all of them.

    Raises:
        StorageError: the copy is incomplete.

    """
    fs, target = folder.fs, folder.path + (RESCUED_SUFFIX if loss is Loss.DISPLACED else "")

    def put(path: str, data: bytes | Iterable[bytes]) -> None:
        path = target + path.removeprefix(folder.path)
        if not fs.exists(path):
            _make_directory(fs, path.rpartition("/")[0])
            replace_file(fs, path, data)

    if loss is Loss.DISPLACED:
        fs.mkdir(target)  # This fails if the parent has moved, too. That has all files then.
        fs.sync_directory(target.rpartition("/")[0] or "/")
    _make_directory(fs, target)
    folder.log.close_spare()
    with ExitStack() as held:
        if not fs.exists(f"{target}/LOCK"):
            held.enter_context(closing(fs.lock(f"{target}/LOCK")))
        for file in _open_files(folder):
            held.enter_context(closing(file))
        for file in _open_files(folder):
            put(file.path, _contents(file))
            file.close()
        for path, data in (extras | folder.snapshots.newest_meta() | _small_files(folder)).items():
            put(path, data)
    return target


def _open_files(folder: DataFolder) -> list[File]:
    return [folder.stable.file, *reversed(folder.log.files()), *folder.snapshots.newest_files()]


def _small_files(folder: DataFolder) -> dict[str, bytes]:
    """Return the path and contents of each metadata file that the data folder should have.

    ``FORMAT`` comes last, because it marks a folder as complete.
    """
    files = folder.cluster.contents() if folder.cluster else {}
    return files | {f"{folder.path}/FORMAT": encode_format(folder.server_id, folder.folder_id)}


def _contents(file: File) -> bytes | Iterator[bytes]:
    """Close a small file at once. If it was deleted, that frees the space for its copy."""
    if (size := file.size()) > _MAX_READ_AT_ONCE_BYTES:
        return (file.pread(limits.MIB, offset) for offset in range(0, size, limits.MIB))
    with closing(file):
        return file.pread(size, 0)


def _make_directory(fs: FileSystem, path: str) -> None:
    """Create ``path`` and its parents durably, unless they exist."""
    if not fs.exists(path):
        parent = path.rpartition("/")[0] or "/"
        _make_directory(fs, parent)
        fs.mkdir(path)
        fs.sync_directory(parent)
