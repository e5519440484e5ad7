"""A file system for commands that only read a data folder.

Opening a data folder writes: it copies the last segment and the vote, and removes what a crash left. Here
these changes stay in memory. The rules are:

1. No name, byte, mode or owner on the disk changes. So the folder may be on a read-only mount.
2. A caller sees its own changes, and so finds the same state as a server that starts.
3. A lock file that exists is locked. A missing one is not created: no server runs without it.
"""

import os
import sys
from dataclasses import dataclass, field

from raft_over_libp2p.errors import StorageError
from raft_over_libp2p.storage.filesystem import (
    File,
    Lock,
    Place,
    RealFileSystem,
    lock_file,
    open_real_file,
)


@dataclass(slots=True)
class _Contents:
    data: bytearray = field(default_factory=bytearray)
    reserved_bytes: int = 0
    """The file has zeros after ``data`` up to this size. They take no memory."""


@dataclass(slots=True)
class _MemoryFile:
    path: str
    contents: _Contents

    def pread(self, size: int, offset: int) -> bytes:
        size = max(min(size, self.size() - offset), 0)
        return bytes(self.contents.data[offset : offset + size]).ljust(size, b"\0")

    def pwrite(self, data: bytes, offset: int) -> None:
        stored = self.contents.data
        stored.extend(bytes(max(offset - len(stored), 0)))
        stored[offset : offset + len(data)] = data

    def fdatasync(self) -> None:
        pass

    def preallocate(self, size: int) -> None:
        self.contents.reserved_bytes = max(self.size(), size)

    def size(self) -> int:
        return max(len(self.contents.data), self.contents.reserved_bytes)

    def place(self) -> Place:
        return Place.AT_PATH

    def path_shows(self, data: bytes, offset: int) -> bool:
        return self.pread(len(data), offset) == data

    def close(self) -> None:
        pass


class _NoLock:
    def close(self) -> None:
        pass


class ReadOnlyFileSystem(RealFileSystem):
    """Reads from the disk, and keeps all changes in memory.

    A file of the disk can be removed or replaced, but not written to or renamed.
    """

    def __init__(self) -> None:
        self._files: dict[str, _Contents] = {}
        self._directories: set[str] = set()
        self._private: set[str] = set()
        self._hidden: set[str] = set()
        """The paths that are removed, unless they are in ``_files`` or ``_directories``."""

    def open_file(self, path: str, *, create: bool = False) -> File:
        if create == self.exists(path) and (create or path in self._hidden):
            raise StorageError(f"cannot open {path}: it {'exists' if create else 'was removed'}")
        if create:
            self._files[path] = _Contents()
        if path in self._files:
            return _MemoryFile(path, self._files[path])
        return open_real_file(path, os.O_RDONLY)

    def rename(self, old: str, new: str) -> None:
        if old not in self._files:
            raise StorageError(f"cannot rename {old}: the folder is open only for reading")
        self._files[new] = self._files.pop(old)
        self._hidden.add(old)

    def unlink(self, path: str) -> None:
        self._files.pop(path, None)
        self._hidden.add(path)

    def mkdir(self, path: str) -> None:
        self._directories.add(path)

    def rmdir(self, path: str) -> None:
        self._directories.discard(path)
        self._hidden.add(path)

    def listdir(self, path: str) -> list[str]:
        stored = [] if path in self._directories else super().listdir(path)
        names = {name for name in stored if f"{path}/{name}" not in self._hidden}
        added = (each.rpartition("/") for each in (*self._files, *self._directories))
        return sorted(names | {name for parent, _, name in added if parent == path})

    def exists(self, path: str) -> bool:
        if path in self._files or path in self._directories:
            return True
        return path not in self._hidden and super().exists(path)

    def is_directory(self, path: str) -> bool:
        return path in self._directories or (path not in self._files and super().is_directory(path))

    def permissions(self, path: str) -> int:
        if path in self._files:
            return 0o600
        return 0o700 if path in self._directories | self._private else super().permissions(path)

    def make_private(self, path: str) -> None:
        self._private.add(path)

    def free_bytes(self, path: str) -> int:  # noqa: ARG002 - the changes take no space on the disk
        return sys.maxsize

    def take_group_rights(self, path: str) -> None:
        pass

    def sync_directory(self, path: str) -> None:
        pass

    def lock(self, path: str, *, across_programs: bool = False) -> Lock:
        if not super().exists(path):
            return _NoLock()
        # An exclusive lock needs the right to write. A shared lock keeps a server out, too.
        flags = os.O_RDWR if os.access(path, os.W_OK) else os.O_RDONLY
        return lock_file(path, flags, across_programs=across_programs)
