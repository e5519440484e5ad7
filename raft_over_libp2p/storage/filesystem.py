"""The file system interface of the storage, and its standard implementation.

An implementation guarantees:

- ``File.fdatasync`` makes the contents and the size of a file durable, but not its name.
- ``FileSystem.sync_directory`` makes the names in one directory durable. Until then, a crash may
  undo each creation, rename or removal separately.
- Everything else may be lost partly or completely, in any order.

A write that fails for lack of space (ENOSPC, EDQUOT, EFBIG) raises ``DiskFull``. Any other failed
write, and every failed sync, raises ``DurabilityLost``. A failed sync cannot be repeated, because
the kernel may have marked the lost pages as clean.

A call that opens a file or directory raises ``TooManyOpenFiles`` (EMFILE, ENFILE) if the process has
no file descriptor left. Nothing is lost then:

- The log creates its next segment later. If it needs the segment now, it raises ``DiskFull``, so that the
  server waits until a file can be opened.
- A snapshot is not taken, stored or sent, and the server tries again later.
- A start fails. It does not use an older snapshot because the newest one cannot be opened.
"""

import errno
import fcntl
import os
import stat
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from enum import Enum, auto
from pathlib import Path
from typing import Final, Protocol

from raft_over_libp2p.errors import (
    READ_ONLY_ADVICE,
    DataDirLocked,
    DiskFull,
    DurabilityLost,
    FilesLost,
    StorageError,
    TooManyOpenFiles,
)

_NO_SPACE: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})
_NO_DESCRIPTOR: Final = frozenset({errno.EMFILE, errno.ENFILE})
_LOCKED: Final = frozenset({errno.EACCES, errno.EAGAIN})
_MISSING: Final = frozenset({errno.ENOENT, errno.ENOTDIR})
_NO_SUCH_NAME: Final = _MISSING | {errno.ELOOP, errno.ENAMETOOLONG}
_NO_FALLOCATE: Final = frozenset({errno.EOPNOTSUPP, errno.EINVAL, errno.ENOSYS})
_NO_FULL_SYNC: Final = frozenset({errno.ENOTSUP, errno.EOPNOTSUPP, errno.EINVAL, errno.ENOTTY})
_OPEN_FLAGS: Final = os.O_CLOEXEC | os.O_NOFOLLOW
_PEEK_FLAGS: Final = os.O_RDONLY | _OPEN_FLAGS | getattr(os, "O_NOATIME", 0)
LOST_AND_FOUND: Final = "lost+found"
"""A directory that a new volume has, and that only root may read."""
_ZEROS_AT_ONCE: Final = 1 << 20
_NO_RIGHT: Final = "Check the owners and modes of the folder and its files."
_NO_RENAME: Final = (
    "overlayfs cannot rename a folder of a container's image. Replace the folder by a copy of it "
    "(cp -a), or keep it on a volume."
)
_DESCRIPTOR_RETRY_S: Final = 0.05
_DESCRIPTOR_RETRIES: Final = 100


class Place(Enum):
    """Where an open file is."""

    AT_PATH = auto()
    NOWHERE = auto()
    """It was deleted, and no other file has its path."""
    ELSEWHERE = auto()
    """It has only other names, or another file has its path."""


class File(Protocol):
    """An open file with positional reads and writes."""

    @property
    def path(self) -> str: ...

    def pread(self, size: int, offset: int) -> bytes:
        """Return ``size`` bytes from ``offset`` on, fewer only at the end of the file."""
        ...

    def pwrite(self, data: bytes, offset: int) -> None:
        """Write all of ``data``. After an error, any part of it may have been written.

        Raises:
            DiskFull: the disk is full; not all of ``data`` was written.
            DurabilityLost: the write failed.

        """
        ...

    def fdatasync(self) -> None:
        """Make the contents and the size durable.

        Raises:
            DurabilityLost: the sync failed; do not try again.

        """
        ...

    def preallocate(self, size: int) -> None:
        """Extend the file to ``size`` bytes and reserve the space. New bytes are zero.

        Raises:
            DiskFull: there is not enough space.

        """
        ...

    def size(self) -> int:
        """Return the size of the file in bytes."""
        ...

    def place(self) -> Place:
        """Return whether ``path`` still leads to this file."""
        ...

    def path_shows(self, data: bytes, offset: int) -> bool:
        """Tell whether the file at ``path`` can be opened, and has ``data`` at ``offset``.

        Unlike :meth:`place`, this calls no ``stat``, after which the next sync takes a third longer on Linux.
        """
        ...

    def close(self) -> None:
        """Close without syncing; idempotent."""
        ...


class Lock(Protocol):
    """A held lock."""

    def close(self) -> None:
        """Release the lock; idempotent."""
        ...


class FileSystem(Protocol):
    """Operations on files and directories. All paths are absolute.

    New files have the mode 0600 and new directories 0700. Symbolic links are not followed. Errors
    such as a missing file raise ``StorageError``.
    """

    def open_file(self, path: str, *, create: bool = False) -> File:
        """Open a file for reading and writing. With ``create``, the file must not exist."""
        ...

    def rename(self, old: str, new: str) -> None:
        """Atomically rename ``old`` to ``new``, in the same directory.

        This replaces an existing file ``new``, but not an existing directory. overlayfs cannot rename a
        directory of its lower layer. That raises a plain ``StorageError``, and changes nothing.
        """
        ...

    def unlink(self, path: str) -> None: ...

    def mkdir(self, path: str) -> None:
        """Create a directory in an existing one."""
        ...

    def rmdir(self, path: str) -> None:
        """Remove an empty directory."""
        ...

    def listdir(self, path: str) -> list[str]:
        """Return the names in a directory in sorted order."""
        ...

    def exists(self, path: str) -> bool: ...

    def is_directory(self, path: str) -> bool: ...

    def permissions(self, path: str) -> int:
        """Return the nine permission bits of ``path``."""
        ...

    def make_private(self, path: str) -> None:
        """Take all rights on the directory ``path`` from other users, if this process may."""
        ...

    def take_group_rights(self, path: str) -> None:
        """Leave the group only the rights that everybody has, on ``path`` and everything below it.

        Links, missing files and files whose mode cannot be changed are skipped.
        """
        ...

    def free_bytes(self, path: str) -> int:
        """Return the space that this process can still use on the disk of the directory ``path``."""
        ...

    def sync_directory(self, path: str) -> None:
        """Make the names in the directory ``path`` durable."""
        ...

    def lock(self, path: str, *, across_programs: bool = False) -> Lock:
        """Lock the file ``path`` without waiting. Creates the file if necessary.

        The default is a flock, which also excludes other callers in this process. With
        ``across_programs`` it is a POSIX lock (lockf), which Go's IPFS Cluster uses. A POSIX lock
        does not exclude the same process, and is released when the process closes any descriptor of
        the file. So take it only while you hold a flock.

        Raises:
            DataDirLocked: the lock is already held.

        """
        ...


def with_patience[T](call: Callable[[], T]) -> T:
    """Repeat ``call`` for some seconds if it raises ``TooManyOpenFiles``. This blocks the thread."""
    for _ in range(_DESCRIPTOR_RETRIES):
        try:
            return call()
        except TooManyOpenFiles:
            time.sleep(_DESCRIPTOR_RETRY_S)
    return call()


def check_place(file: File) -> None:
    """Raise ``FilesLost`` unless a restart would find ``file``."""
    if file.place() is not Place.AT_PATH:
        raise FilesLost(f"{file.path} was deleted, moved or replaced under the running server")


def read_file(fs: FileSystem, path: str, max_bytes: int) -> bytes:
    """Return the first ``max_bytes`` bytes of a file."""
    with closing(fs.open_file(path)) as file:
        return file.pread(max_bytes, 0)


def write_file(fs: FileSystem, path: str, data: bytes | Iterable[bytes], *, size: int = 0) -> None:
    """Create a file with ``data``, and zeros up to ``size``. Its contents are then durable.

    Large ``data`` may come in parts. Sync the directory to make the name durable too.
    """
    with closing(fs.open_file(path, create=True)) as file:
        file.preallocate(size)
        offset = 0
        for part in [data] if isinstance(data, bytes) else data:
            file.pwrite(part, offset)
            offset += len(part)
        file.fdatasync()


def replace_file(
    fs: FileSystem, path: str, data: bytes | Iterable[bytes], *, size: int = 0
) -> None:
    """Atomically create or replace a file, like :func:`write_file`. Durable on return.

    Raises:
        DiskFull: nothing was changed.
        DurabilityLost: stop this server.

    """
    temporary = f"{path}.tmp"
    if fs.exists(temporary):
        fs.unlink(temporary)
    try:
        write_file(fs, temporary, data, size=size)
        fs.rename(temporary, path)
    except DiskFull:
        if fs.exists(temporary):
            fs.unlink(temporary)
        raise
    fs.sync_directory(path.rpartition("/")[0] or "/")


class RealFileSystem:
    """The file system of the operating system, Linux or macOS."""

    def open_file(self, path: str, *, create: bool = False) -> File:
        return open_real_file(path, os.O_RDWR | (os.O_CREAT | os.O_EXCL if create else 0))

    def rename(self, old: str, new: str) -> None:
        with _storage_errors("rename a file to", new, DurabilityLost):
            os.rename(old, new)  # noqa: PTH104 - paths are text all through this protocol

    def unlink(self, path: str) -> None:
        with _storage_errors("remove", path, DurabilityLost):
            Path(path).unlink()

    def mkdir(self, path: str) -> None:
        with _storage_errors("make directory", path):
            Path(path).mkdir(mode=0o700)

    def rmdir(self, path: str) -> None:
        with _storage_errors("remove", path, DurabilityLost):
            Path(path).rmdir()

    def listdir(self, path: str) -> list[str]:
        with _storage_errors("list", path):
            return sorted(os.listdir(path))  # noqa: PTH208

    def exists(self, path: str) -> bool:
        with _storage_errors("inspect", path):
            try:
                os.lstat(path)
            except OSError as error:
                if error.errno not in _NO_SUCH_NAME:  # The file may exist, as after EACCES or EIO.
                    raise
                return False
            except ValueError:
                return False
        return True

    def is_directory(self, path: str) -> bool:
        return self.exists(path) and stat.S_ISDIR(os.lstat(path).st_mode)

    def permissions(self, path: str) -> int:
        with _storage_errors("inspect", path):
            return stat.S_IMODE(os.lstat(path).st_mode) & 0o777

    def make_private(self, path: str) -> None:
        with suppress(OSError):
            Path(path).chmod(stat.S_IMODE(os.lstat(path).st_mode) & ~stat.S_IRWXO)

    def take_group_rights(self, path: str) -> None:
        with suppress(OSError):
            mode = os.lstat(path).st_mode
            # A directory comes last, so its mode shows whether an interrupted call must be repeated.
            for name in os.listdir(path) if stat.S_ISDIR(mode) else ():  # noqa: PTH208
                self.take_group_rights(f"{path}/{name}")
            surplus = mode & stat.S_IRWXG & ~((mode & stat.S_IRWXO) << 3)
            if surplus and not stat.S_ISLNK(mode):
                Path(path).chmod(stat.S_IMODE(mode) & ~surplus)

    def free_bytes(self, path: str) -> int:
        with _storage_errors("inspect", path):
            disk = os.statvfs(path)
        # Some network file systems report no size at all.
        return disk.f_bavail * disk.f_frsize if disk.f_blocks else sys.maxsize

    def sync_directory(self, path: str) -> None:
        with _storage_errors("open", path, DurabilityLost):
            descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            _sync(descriptor, path, os.fsync)
        finally:
            os.close(descriptor)

    def lock(self, path: str, *, across_programs: bool = False) -> Lock:
        return lock_file(path, os.O_RDWR | os.O_CREAT, across_programs=across_programs)


def open_real_file(path: str, flags: int) -> File:
    """Open a file of the operating system with ``flags``, without following a link."""
    with _storage_errors("open", path):
        return _RealFile(path, os.open(path, flags | _OPEN_FLAGS, 0o600))


def lock_file(path: str, flags: int, *, across_programs: bool) -> Lock:
    """Open ``path`` with ``flags`` and lock it (``FileSystem.lock``). With O_RDONLY, the lock is shared."""
    with _storage_errors("open the lock file", path):
        file = _RealFile(path, os.open(path, flags | _OPEN_FLAGS, 0o600))
    take = fcntl.lockf if across_programs else fcntl.flock
    try:
        take(
            file.descriptor, (fcntl.LOCK_EX if flags & os.O_RDWR else fcntl.LOCK_SH) | fcntl.LOCK_NB
        )
    except OSError as error:
        file.close()
        if error.errno in _LOCKED:
            raise DataDirLocked(
                f"{path} is locked: another peer, Python or Go, is running on this folder. "
                "Stop it first."
            ) from error
        raise StorageError(f"cannot lock {path}: {error.strerror}") from error
    return file


class _RealFile:
    """An open file descriptor. Python retries interrupted system calls (PEP 475)."""

    __slots__ = ("descriptor", "path")

    def __init__(self, path: str, descriptor: int) -> None:
        self.path = path
        self.descriptor = descriptor

    def pread(self, size: int, offset: int) -> bytes:
        with _storage_errors("read", self.path):
            data = os.pread(self.descriptor, size, offset)
            while len(data) < size and (
                more := os.pread(self.descriptor, size - len(data), offset + len(data))
            ):
                data += more
        return data

    def pwrite(self, data: bytes, offset: int) -> None:
        rest = memoryview(data)
        try:
            while rest:
                done = os.pwrite(self.descriptor, rest, offset)
                rest = rest[done:]
                offset += done
        except OSError:  # A context manager around the loop would slow down each commit.
            with _storage_errors("write", self.path, DurabilityLost):
                raise

    def fdatasync(self) -> None:
        _sync(self.descriptor, self.path, getattr(os, "fdatasync", os.fsync))

    def preallocate(self, size: int) -> None:
        length = self.size()
        if size <= length:
            return
        if sys.platform == "linux":
            with _storage_errors("reserve space in", self.path, DurabilityLost):
                try:
                    os.posix_fallocate(self.descriptor, length, size - length)
                except OSError as error:
                    if error.errno not in _NO_FALLOCATE:
                        raise
                else:
                    return
        # macOS and some file systems do not support the call. Writing zeros reserves the space too.
        for offset in range(length, size, _ZEROS_AT_ONCE):
            self.pwrite(bytes(min(_ZEROS_AT_ONCE, size - offset)), offset)

    def size(self) -> int:
        with _storage_errors("inspect", self.path):
            return os.fstat(self.descriptor).st_size

    def place(self) -> Place:
        found, is_missing = None, False
        try:
            found = os.lstat(self.path)
        except OSError as error:
            is_missing = error.errno in _MISSING
        with _storage_errors("inspect", self.path):
            own = os.fstat(self.descriptor)
        if found:
            return Place.AT_PATH if os.path.samestat(found, own) else Place.ELSEWHERE
        if not own.st_nlink:
            return Place.NOWHERE
        # A path that cannot be inspected, for example without the right to, proves no loss.
        return Place.ELSEWHERE if is_missing else Place.AT_PATH

    def path_shows(self, data: bytes, offset: int) -> bool:
        try:
            descriptor = os.open(self.path, _PEEK_FLAGS)
            try:
                return os.pread(descriptor, len(data), offset) == data
            finally:
                os.close(descriptor)
        except OSError:
            return False

    def close(self) -> None:
        descriptor, self.descriptor = self.descriptor, -1
        if descriptor >= 0:
            os.close(descriptor)


def sync_fully(descriptor: int, sync: Callable[[int], None] | None = None) -> None:
    """Make an open file or directory durable with ``sync``, by default ``os.fsync``. Raises ``OSError``.

    On macOS, fsync does not flush the cache of the drive. So F_FULLFSYNC is used there, unless the file
    system lacks it.
    """
    if (full := getattr(fcntl, "F_FULLFSYNC", None)) is not None:
        try:
            fcntl.fcntl(descriptor, full)
        except OSError as error:
            if error.errno not in _NO_FULL_SYNC:
                raise
        else:
            return
    (sync or os.fsync)(descriptor)


def _sync(descriptor: int, path: str, sync: Callable[[int], None]) -> None:
    try:
        sync_fully(descriptor, sync)
    except OSError as error:
        raise DurabilityLost(
            f"cannot make {path} durable: {error.strerror}. Data may be lost; check the disk."
        ) from error


@contextmanager
def _storage_errors(
    doing: str, path: str, otherwise: type[StorageError] = StorageError
) -> Iterator[None]:
    """Convert an ``OSError`` to the error for a full disk or a lack of descriptors, or ``otherwise``.

    A missing file does not mean that data was lost, so it is a plain ``StorageError``.
    """
    try:
        yield
    except OSError as error:
        if error.errno in _NO_SPACE:
            raise DiskFull(
                f"no space to {doing} {path}: {error.strerror}. Free some space and try again."
            ) from error
        message = f"cannot {doing} {path}: {error.strerror}"
        if error.errno in _NO_DESCRIPTOR:
            raise TooManyOpenFiles(f"{message}. Allow more (ulimit -n), or close some.") from error
        if error.errno == errno.EXDEV:
            raise StorageError(f"{message}. {_NO_RENAME}") from error
        if otherwise is DurabilityLost and error.errno not in _MISSING:
            raise DurabilityLost(f"{message}. Check the disk.") from error
        if error.errno == errno.EROFS:
            raise StorageError(f"{message}. {READ_ONLY_ADVICE}") from error
        advice = f". {_NO_RIGHT}" if isinstance(error, PermissionError) else ""
        raise StorageError(message + advice) from error
