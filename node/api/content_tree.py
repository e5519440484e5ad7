"""Writes a file, a link or a tree of them into a private folder, and syncs it.

Invariants:

1. Each entry is created exclusively, by one name, relative to the descriptor of a folder that this writer
   has created. So no link is followed, and a duplicate is an error, also if the file system folds case.
2. After ``finish``, all entries are durable.
"""

from __future__ import annotations

import ctypes
import os
from contextlib import ExitStack
from typing import Final

from node.api.content_request import FILE, FOLDER
from node.api.content_tar import TarEntry

OPEN_FOLDER: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
_CREATE_FILE: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL
_SYNC_STEP_BYTES: Final = 32 * 1024 * 1024
"""A large file is synced in steps, so that one long fsync does not stall a peer on the same disk."""
_SINGLE_SYNCS: Final = 100
"""Entries after this number share one sync of the file system. An fsync takes milliseconds."""


class TreeWriter:
    """Creates ``root`` in the open folder ``parent``. Its methods block, and raise OSError."""

    def __init__(self, parent: int, root: bytes) -> None:
        self._parent, self._root = parent, root
        self._folders: list[int] = []
        self._file: int | None = None
        self._unsynced_bytes = 0
        self._entries = 0
        self._sync_file_system = getattr(ctypes.CDLL(None, use_errno=True), "syncfs", None)

    def add(self, entry: TarEntry) -> None:
        """Create the next entry in the order of a ``TarReader``."""
        self._leave(len(entry.names))
        self._entries += 1
        parent, name = (
            (self._folders[-1], entry.names[-1]) if entry.names else (self._parent, self._root)
        )
        if entry.kind == FILE:
            self._file = os.open(name, _CREATE_FILE, 0o666, dir_fd=parent)
        elif entry.kind == FOLDER:
            os.mkdir(name, dir_fd=parent)
            self._folders.append(os.open(name, OPEN_FOLDER, dir_fd=parent))
        else:
            os.symlink(entry.target, name, dir_fd=parent)

    def write(self, data: bytes) -> None:
        """Append to the file that was added last."""
        if self._file is None:
            raise ValueError("it has data outside of a file")
        rest = memoryview(data)
        while rest:
            rest = rest[os.write(self._file, rest) :]
        self._unsynced_bytes += len(data)
        if self._unsynced_bytes >= _SYNC_STEP_BYTES:
            os.fsync(self._file)
            self._unsynced_bytes = 0

    def finish(self) -> None:
        """Close and sync all entries."""
        self._leave(0)
        if self._sync_file_system and self._shares_sync and self._sync_file_system(self._parent):
            number = ctypes.get_errno()
            raise OSError(number, os.strerror(number))

    def close(self) -> None:
        """Close the entries that are still open, without a sync."""
        with ExitStack() as stack:
            for descriptor in self._take_open(0):
                stack.callback(os.close, descriptor)

    @property
    def _shares_sync(self) -> bool:
        return self._entries > _SINGLE_SYNCS and self._sync_file_system is not None

    def _leave(self, depth: int) -> None:
        """Close the file, and all folders but the outer ``depth``."""
        descriptors = self._take_open(depth)
        with ExitStack() as stack:
            for descriptor in descriptors:
                stack.callback(os.close, descriptor)
            for descriptor in () if self._shares_sync else descriptors:
                os.fsync(descriptor)

    def _take_open(self, depth: int) -> list[int]:
        taken = self._folders[depth:] + ([] if self._file is None else [self._file])
        self._folders, self._file, self._unsynced_bytes = self._folders[:depth], None, 0
        return taken
