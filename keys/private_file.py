"""Reads and writes files with secrets, to which other users have no access."""

import errno
import fcntl
import os
import stat
from contextlib import suppress
from pathlib import Path
from typing import Final

from keys.errors import UnsafeFile

_ROOT: Final = 0
_NO_FULL_SYNC: Final = frozenset({errno.ENOTSUP, errno.EOPNOTSUPP, errno.EINVAL, errno.ENOTTY})


def read_private_file(path: Path, max_bytes: int) -> bytes:
    """Return the content of ``path``, which may be a symbolic link, as in a Kubernetes Secret.

    The checks apply to the opened file, so a link that changes meanwhile cannot bypass them. The file's
    group may have rights, because Kubernetes gives them to every file of a volume (``fsGroup``).

    Raises:
        UnsafeFile: everybody can access the file, it is not a regular file, it is larger than
            ``max_bytes``, or a link leads to a file of another user. The message says what to do,
            and shows nothing of the content.
        OSError: the file cannot be read.

    """
    # Without O_NONBLOCK, opening a named pipe would wait for a writer.
    with open(path, "rb", opener=lambda p, flags: os.open(p, flags | os.O_NONBLOCK)) as file:
        status = os.fstat(file.fileno())
        if not stat.S_ISREG(status.st_mode):
            raise UnsafeFile("is not a regular file")
        # A link may lead out of the private folder, to a place where another user can put a key.
        if status.st_uid not in {_ROOT, os.geteuid(), path.lstat().st_uid}:
            raise UnsafeFile(
                f"is a symbolic link to a file of another user (ID {status.st_uid}); "
                "change that file's owner, or replace the link with a copy"
            )
        mode = stat.S_IMODE(status.st_mode)
        if mode & stat.S_IRWXO:
            raise UnsafeFile(
                f"has secrets, but other users can access it (mode {mode:04o}); run: chmod 600 {path}"
            )
        if status.st_size > max_bytes:
            raise UnsafeFile(f"has {status.st_size} bytes, the limit is {max_bytes}")
        return file.read(max_bytes)


def take_group_rights(path: Path) -> None:
    """Take the group's rights off ``path``, unless it is a link or its mode cannot be changed."""
    with suppress(OSError):
        mode = path.lstat().st_mode
        if stat.S_ISREG(mode) and mode & stat.S_IRWXG:
            path.chmod(stat.S_IMODE(mode) & ~stat.S_IRWXG)


def create_private_file(path: Path, content: str) -> None:
    """Create ``path`` with mode 0600, durably. If this fails, nothing of the file remains.

    Raises:
        FileExistsError: the file exists.
        OSError: the file cannot be written.

    """
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
    descriptor = os.open(path, flags, 0o600)
    try:
        _write(descriptor, content)
        _sync_folder(path.parent)
    except BaseException:
        path.unlink(missing_ok=True)
        raise


def replace_private_file(path: Path, content: str) -> None:
    """Create or replace ``path`` with mode 0600, atomically and durably."""
    temporary = path.with_name(f".{path.name}.{os.getpid()}.tmp")
    flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC
    try:
        _write(os.open(temporary, flags, 0o600), content)
        temporary.replace(path)
    except OSError:
        temporary.unlink(missing_ok=True)
        raise
    _sync_folder(path.parent)


def _write(descriptor: int, content: str) -> None:
    """Write ``content`` durably, and close the file."""
    with os.fdopen(descriptor, "w", encoding="utf-8") as file:
        file.write(content)
        file.flush()
        _sync(descriptor)


def _sync_folder(folder: Path) -> None:
    """Sync the folder's entries to disk. Without this, a crash may lose a new file."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        _sync(descriptor)
    finally:
        os.close(descriptor)


def _sync(descriptor: int) -> None:
    """Make an open file durable. On macOS, only F_FULLFSYNC flushes the cache of the drive."""
    os.fsync(descriptor)
    if (full := getattr(fcntl, "F_FULLFSYNC", None)) is not None:
        try:
            fcntl.fcntl(descriptor, full)
        except OSError as error:
            if error.errno not in _NO_FULL_SYNC:
                raise
