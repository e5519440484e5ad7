"""Learns from the kernel which block files Kubo has written, and syncs them.

Kubo writes a block into a temporary file, and then renames that file into one of about a thousand *shard*
folders. inotify reports each such rename, whichever command or peer has brought the block.
"""

import ctypes
import errno
import os
import re
import select
import struct
import sys
import time
from base64 import b32encode
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, suppress
from itertools import islice
from pathlib import Path
from typing import Final

import trio

from node.kubo.commands import sync_path

MARK_NAME: Final = "raft-node.unsynced"
"""This file is in the repository while blocks may be unsynced. Its modification time is the start of the
last finished sync."""
MAX_SINGLE_FILES: Final = 64
"""Up to this many files are synced one by one. ``syncfs`` is faster for more, but it also waits for the
unwritten data of all other programs on the file system."""
LARGE_FILE_BYTES: Final = 128 * 1024
"""Any number of files of this mean size are synced one by one. ``syncfs`` would queue all their data at the
disk at once, and each sync of Raft's log would wait behind it."""
_MAX_KNOWN_FILES: Final = 16_384
"""One sync keeps at most this many paths in memory. If more files are new, it calls ``syncfs``."""
_THREADS: Final = 48
"""Concurrent syncs share the commits of the file system's journal. More threads would queue more data."""
_TRUSTED_FILE_SYSTEMS: Final = frozenset({0xEF53, 0x58465342, 0x9123683E})
"""The magic numbers of ext4, XFS and Btrfs. On others, such as FUSE, ``syncfs`` may not reach the disk."""
_FIRST_TRUSTED_LINUX: Final = (5, 8)
"""An older ``syncfs`` does not report that it has failed to write a file."""
_IN_MOVED_TO: Final = 0x80
_IN_CREATE: Final = 0x100
_IN_Q_OVERFLOW: Final = 0x4000
_IN_ISDIR: Final = 0x4000_0000
_EVENT: Final = struct.Struct("iIII")
"""``inotify_event``: the watch, the mask, a cookie, and the length of the name that follows."""
_READ_BYTES: Final = 65536


def has_trusted_syncfs(folder: Path) -> bool:
    """Tell whether ``syncfs`` makes all files in ``folder`` durable, or else reports an error."""
    release = tuple(map(int, re.findall(r"\d+", os.uname().release)[:2]))
    if sys.platform != "linux" or release < _FIRST_TRUSTED_LINUX:
        return False
    statfs = (ctypes.c_ulong * 32)()  # The first field is the type of the file system.
    has_failed = ctypes.CDLL(None).statfs(bytes(folder), statfs)
    return not has_failed and statfs[0] & 0xFFFF_FFFF in _TRUSTED_FILE_SYSTEMS


def sync_file_system(folder: Path) -> None:
    """Sync ``folder`` and all else on its file system. This blocks, and raises ``OSError``."""
    os.utime(folder)  # A file system that has become read-only reports no error of a sync.
    if sys.platform != "linux":
        os.sync()
        return
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        _checked(ctypes.CDLL(None, use_errno=True).syncfs(descriptor))
    finally:
        os.close(descriptor)


def check_mounted(repository: Path) -> None:
    """Raise ``OSError`` if the folder ``blocks`` is not the real one, as when its disk is not mounted.

    A search for torn files would find none there, and Kubo would fill the empty mount point.
    """
    blocks = repository / "blocks"
    # A repository with another datastore has neither that folder nor the mark.
    is_expected = os.path.lexists(blocks) or (repository / MARK_NAME).exists()
    if is_expected and not (blocks / "SHARDING").exists():
        raise OSError(
            f"{blocks}/SHARDING is missing; is its disk mounted? If the blocks are lost, move "
            f"{repository} away to get a new repository"
        )


def block_path(repository: Path, multihash: bytes) -> Path:
    """Return where Kubo stores a block."""
    key = b32encode(multihash).decode().rstrip("=")
    return repository / "blocks" / key[-3:-1] / f"{key}.data"


def remove_block_file(repository: Path, multihash: bytes) -> None:
    """Delete the file of a block, if it has one. This blocks, and raises ``OSError``."""
    block_path(repository, multihash).unlink(missing_ok=True)


class BlockFiles:
    """The block files of one run of Kubo. Only one thread at a time may call :meth:`sync`."""

    def __init__(self, repository: Path) -> None:
        """Watch the shard folders, and create the mark. This blocks, and raises ``OSError``."""
        self._blocks, self._mark = repository / "blocks", repository / MARK_NAME
        self._libc = ctypes.CDLL(None, use_errno=True)
        self._folders: dict[int, Path] = {}
        self._needs_syncfs = True
        """Whether the unsynced files are not known. An ``ipfs`` command may have run before the start."""
        with ExitStack() as opened:
            # ``syncfs`` reports each write error since this descriptor was opened.
            self._descriptor = os.open(self._blocks, os.O_RDONLY)
            opened.callback(os.close, self._descriptor)
            self._status = os.fstat(self._descriptor)
            self._events = _checked(self._libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC))
            opened.callback(os.close, self._events)
            self._poll = select.poll()
            self._poll.register(self._events, select.POLLIN)
            self._watch(self._blocks, _IN_CREATE)
            for shard in shard_folders(self._blocks):
                self._watch(shard, _IN_MOVED_TO)
            os.close(os.open(self._mark, os.O_CREAT, 0o600))
            sync_path(self._mark)
            sync_path(repository)
            self._opened = opened.pop_all()

    def _watch(self, folder: Path, mask: int) -> None:
        watch = self._libc.inotify_add_watch(self._events, bytes(folder), mask)
        # inotify reports its limit as "No space left on device", which would mislead the operator.
        if watch < 0 and ctypes.get_errno() == errno.ENOSPC:
            raise OSError("the limit fs.inotify.max_user_watches is reached")
        self._folders[_checked(watch)] = folder

    @property
    def has_new(self) -> bool:
        """Whether Kubo has written a block that no call of :meth:`sync` has taken yet."""
        return self._needs_syncfs or bool(self._poll.poll(0)) or self._is_replaced()

    def _is_replaced(self) -> bool:
        """Tell whether ``blocks`` was unmounted or replaced, so that inotify reports no new block."""
        with suppress(OSError):
            return not os.path.samestat(self._status, self._blocks.stat())
        return True

    async def wait_for_new(self) -> None:
        """Wait until :attr:`has_new` is true."""
        if not self._needs_syncfs:
            await trio.lowlevel.wait_readable(self._events)

    def sync(self) -> None:
        """Make all blocks durable that Kubo has written before. This blocks, and raises ``OSError``."""
        if self._is_replaced():
            raise OSError(f"{self._blocks} was replaced or unmounted")
        began_s = time.time()
        if began_s < self._mark.stat().st_mtime:
            # The clock has stepped back. A search for torn files would take the new ones for old.
            os.utime(self._mark, (began_s, began_s))
            sync_path(self._mark)
        files, folders = self._take_new()
        is_all, self._needs_syncfs = self._needs_syncfs, False
        is_all |= len(files) > MAX_SINGLE_FILES and not _are_large(files)
        if is_all or not _sync_each([*files, *folders]):
            _checked(self._libc.syncfs(self._descriptor))
        with suppress(OSError):  # An older time only widens the search for torn files.
            os.utime(self._mark, (began_s, began_s))

    def _take_new(self) -> tuple[set[Path], set[Path]]:
        """Return the new files, and the folders that have got new entries."""
        files, folders = set[Path](), set[Path]()
        for watch, mask, name in self._read_events():
            if mask & _IN_Q_OVERFLOW:
                self._needs_syncfs = True
                new_shards = set(shard_folders(self._blocks)).difference(self._folders.values())
            elif mask & _IN_CREATE and mask & _IN_ISDIR and not name.startswith("."):
                new_shards = {self._blocks / name}
            else:
                new_shards = set()
                self._needs_syncfs |= len(files) >= _MAX_KNOWN_FILES
                if mask & _IN_MOVED_TO and name.endswith(".data") and not self._needs_syncfs:
                    files.add(self._folders[watch] / name)
            for shard in new_shards:
                self._watch(shard, _IN_MOVED_TO)
                files.update(shard.iterdir())  # These may have arrived before the watch.
                folders.add(self._blocks)
        return files, folders | {file.parent for file in files}

    def _read_events(self) -> Iterator[tuple[int, int, str]]:
        with suppress(BlockingIOError):
            while True:
                data, start = os.read(self._events, _READ_BYTES), 0
                while start < len(data):
                    watch, mask, _, size_bytes = _EVENT.unpack_from(data, start)
                    start += _EVENT.size + size_bytes
                    yield watch, mask, os.fsdecode(data[start - size_bytes : start].rstrip(b"\0"))

    def close(self, *, is_synced: bool) -> None:
        """Stop watching. Unless the blocks are synced, the mark stays. This blocks."""
        self._opened.close()
        if is_synced:
            with suppress(OSError):  # A mark that stays only causes a needless search.
                self._mark.unlink()


def shard_folders(blocks: Path) -> list[Path]:
    """Return the folders that contain block files. Raises ``OSError``."""
    # If ``blocks`` is a mount point, it has a folder ``lost+found``, which only root may read.
    others = (".", "lost+found")
    with os.scandir(blocks) as entries:
        return [Path(e.path) for e in entries if e.is_dir() and not e.name.startswith(others)]


def _are_large(files: set[Path]) -> bool:
    """Tell whether a sample of ``files`` has a mean size of at least ``LARGE_FILE_BYTES``."""
    size_bytes = 0
    for path in islice(files, MAX_SINGLE_FILES):
        with suppress(FileNotFoundError):
            size_bytes += path.stat().st_size
    return size_bytes >= MAX_SINGLE_FILES * LARGE_FILE_BYTES


def _sync_each(paths: list[Path]) -> bool:
    """Sync ``paths`` in threads. Return False if no thread can start, for example while Python exits."""
    syncs: list[Future[None]] = []
    with ThreadPoolExecutor(_THREADS) as threads, suppress(RuntimeError):
        syncs.extend(threads.submit(_sync_unless_removed, path) for path in paths)
    for sync in syncs:
        sync.result()
    return len(syncs) == len(paths)


def _sync_unless_removed(path: Path) -> None:
    with suppress(FileNotFoundError):  # A garbage collection may have come first.
        sync_path(path)


def _checked(result: int) -> int:
    if result < 0:
        raise OSError(number := ctypes.get_errno(), os.strerror(number))
    return result
