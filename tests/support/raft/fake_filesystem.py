"""A file system in memory that simulates crashes, full disks and other faults.

For each file and directory it stores the durable contents, the current contents, and the unsynced
changes between them. A crash keeps any subset of those changes:

- A write may be kept, lost, or torn. Of a torn write, the start, the end, or sectors in the middle
  are missing.
- A changed size, and a created, renamed or removed name, may be kept or lost. A rename is atomic.

After a failed ``fdatasync``, as on Linux, programs still see the data, but it never reaches the
disk, and later syncs do not report an error.
"""

from __future__ import annotations

import itertools
import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Final, TypeAlias

from raft_over_libp2p.errors import (
    DataDirLocked,
    DiskFull,
    DurabilityLost,
    StorageError,
    TooManyOpenFiles,
)
from raft_over_libp2p.storage.filesystem import Place

_ALL_TEAR_POINTS_UP_TO: Final = 24
_SECTOR: Final = 512


@dataclass(frozen=True, slots=True)
class _Write:
    offset: int
    data: bytes

    def apply(self, content: bytearray) -> None:
        end = self.offset + len(self.data)
        if end > len(content):
            content.extend(bytes(end - len(content)))
        content[self.offset : end] = self.data

    def without_rest(self, point: int) -> _Write:
        return _Write(self.offset, self.data[:point])

    def without_head(self, point: int) -> _Write:
        return _Write(self.offset + point, self.data[point:])


@dataclass(frozen=True, slots=True)
class _Resize:
    size: int

    def apply(self, content: bytearray) -> None:
        if self.size < len(content):
            del content[self.size :]
        else:
            content.extend(bytes(self.size - len(content)))


@dataclass(frozen=True, slots=True)
class _Holed:
    """A write without some sectors in the middle."""

    head: _Write
    tail: _Write

    def apply(self, content: bytearray) -> None:
        self.head.apply(content)
        self.tail.apply(content)


_Change: TypeAlias = "_Write | _Resize | _Holed"


@dataclass(slots=True, eq=False)
class _Inode:
    seen: bytearray = field(default_factory=bytearray)
    durable: bytearray = field(default_factory=bytearray)
    pending: list[_Change] = field(default_factory=list)

    def change(self, change: _Change) -> None:
        change.apply(self.seen)
        self.pending.append(change)

    def sync(self) -> None:
        for change in self.pending:
            change.apply(self.durable)
        self.pending.clear()


@dataclass(frozen=True, slots=True)
class _Relink:
    """An atomic change of a directory: delete ``remove``, then create ``name`` for ``inode``."""

    remove: str | None
    name: str | None
    inode: _Inode | _Directory | None

    def apply(self, names: dict[str, _Inode | _Directory]) -> None:
        if self.remove is not None:
            names.pop(self.remove, None)
        if self.name is not None and self.inode is not None:
            names[self.name] = self.inode


@dataclass(slots=True, eq=False)
class _Directory:
    seen: dict[str, _Inode | _Directory] = field(default_factory=dict)
    durable: dict[str, _Inode | _Directory] = field(default_factory=dict)
    pending: list[_Relink] = field(default_factory=list)
    permissions: int = 0o700

    def change(self, change: _Relink) -> None:
        change.apply(self.seen)
        self.pending.append(change)

    def sync(self) -> None:
        for change in self.pending:
            change.apply(self.durable)
        self.pending.clear()


class FakeFileSystem:
    """A ``FileSystem`` in memory. Set its attributes to simulate faults.

    - ``capacity_bytes`` limits the total size of all files.
    - ``writes``, ``syncs`` and ``directory_syncs`` count the operations. An operation fails if its
      number is in ``failing_writes``, ``failing_syncs`` or ``failing_directory_syncs``.
    - A write whose number is in ``full_writes`` raises ``DiskFull`` after ``partial_bytes`` bytes.
    - ``opens`` counts opened files and directories. Those in ``refused_opens`` fail with
      ``TooManyOpenFiles``.
    - ``after_change`` is called after every change and sync, so that a test can simulate a crash at
      that moment.
    """

    def __init__(self, *, capacity_bytes: int | None = None) -> None:
        self.capacity_bytes = capacity_bytes
        self.writes = 0
        self.syncs = 0
        self.directory_syncs = 0
        self.failing_writes: set[int] = set()
        self.full_writes: set[int] = set()
        self.partial_bytes = 0
        self.failing_syncs: set[int] = set()
        self.failing_directory_syncs: set[int] = set()
        self.opens = 0
        self.refused_opens: set[int] = set()
        self.after_change: Callable[[], None] | None = None
        self._root = _Directory()
        self._locks: set[tuple[object, bool]] = set()

    def open_file(self, path: str, *, create: bool = False) -> _FakeFile:
        self._take_descriptor(path)
        directory, name = self._parent(path)
        if create:
            if name in directory.seen:
                raise StorageError(f"cannot open {path}: File exists")
            inode = _Inode()
            self._relink(directory, _Relink(None, name, inode))
            return _FakeFile(self, path, inode)
        found = directory.seen.get(name)
        if not isinstance(found, _Inode):
            raise StorageError(f"cannot open {path}: No such file")
        return _FakeFile(self, path, found)

    def rename(self, old: str, new: str) -> None:
        directory, old_name = self._parent(old)
        new_directory, new_name = self._parent(new)
        if directory is not new_directory or old_name not in directory.seen:
            raise StorageError(f"cannot rename a file to {new}: No such file")
        self._relink(directory, _Relink(old_name, new_name, directory.seen[old_name]))

    def unlink(self, path: str) -> None:
        directory, name = self._parent(path)
        if not isinstance(directory.seen.get(name), _Inode):
            raise StorageError(f"cannot remove {path}: No such file")
        self._relink(directory, _Relink(name, None, None))

    def mkdir(self, path: str) -> None:
        directory, name = self._parent(path)
        if name in directory.seen:
            raise StorageError(f"cannot make directory {path}: File exists")
        self._relink(directory, _Relink(None, name, _Directory()))

    def rmdir(self, path: str) -> None:
        directory, name = self._parent(path)
        found = directory.seen.get(name)
        if not isinstance(found, _Directory):
            raise StorageError(f"cannot remove {path}: No such directory")
        if found.seen:
            raise DurabilityLost(f"cannot remove {path}: Directory not empty")
        self._relink(directory, _Relink(name, None, None))

    def listdir(self, path: str) -> list[str]:
        self._take_descriptor(path)
        return sorted(self._directory(path).seen)

    def exists(self, path: str) -> bool:
        return self._find(path) is not None

    def is_directory(self, path: str) -> bool:
        return isinstance(self._find(path), _Directory)

    def make_private(self, path: str) -> None:
        self._directory(path).permissions &= ~0o007

    def take_group_rights(self, path: str) -> None:
        if isinstance(found := self._find(path), _Directory):
            found.permissions &= ~0o070

    def permissions(self, path: str) -> int:
        found = self._find(path)
        if found is None:
            raise StorageError(f"cannot inspect {path}: No such file")
        return found.permissions if isinstance(found, _Directory) else 0o600

    def free_bytes(self, path: str) -> int:
        self._directory(path)
        if self.capacity_bytes is None:
            return sys.maxsize
        return self.capacity_bytes - sum(len(each.seen) for each in self._inodes())

    def sync_directory(self, path: str) -> None:
        self._take_descriptor(path)
        self.directory_syncs += 1
        if self.directory_syncs in self.failing_directory_syncs:
            raise DurabilityLost(f"cannot make {path} durable: injected")
        self._directory(path).sync()
        self._changed()

    def lock(self, path: str, *, across_programs: bool = False) -> _FakeLock:
        if not self.exists(path):
            self.open_file(path, create=True)
        key = (self._find(path), across_programs)
        if key in self._locks:
            raise DataDirLocked(f"{path} is locked")
        self._locks.add(key)
        return _FakeLock(self._locks, key)

    def kill(self) -> None:
        """Simulate the end of the process: release all locks and keep all data."""
        self._locks.clear()

    def crash(self, rng: Random) -> FakeFileSystem:
        """Return a copy as it might be after a power failure. This file system does not change."""

        def choose(options: Sequence[_Change | None]) -> _Change | None:
            # Most changes are completely lost or kept.
            roll = rng.random()
            if roll < 0.35:
                return None
            return options[1] if roll < 0.7 else options[rng.randrange(len(options))]

        return self._image(
            {
                id(inode): [choose(_outcomes(change)) for change in inode.pending]
                for inode in self._inodes()
            },
            {
                id(directory): [rng.random() < 0.5 for _ in directory.pending]
                for directory in self._directories()
            },
        )

    def crash_images(self, limit: int) -> Iterator[FakeFileSystem]:
        """Yield every possible state of the disk after a power failure.

        Writes of up to 24 bytes are torn at each byte, longer ones near their start and end, in the
        middle and at sector boundaries.

        Raises:
            ValueError: there are more than ``limit`` states.

        """
        inodes = [inode for inode in self._inodes() if inode.pending]
        directories = [d for d in self._directories() if d.pending]
        choices: list[Sequence[object]] = [_outcomes(c) for inode in inodes for c in inode.pending]
        choices += [(False, True) for d in directories for _ in d.pending]
        count = 1
        for options in choices:
            count *= len(options)
        if count > limit:
            raise ValueError(f"{count} possible states exceed the limit of {limit}")
        for picked in itertools.product(*choices):
            rest = iter(picked)
            files = {id(i): list(itertools.islice(rest, len(i.pending))) for i in inodes}
            names = {id(d): list(itertools.islice(rest, len(d.pending))) for d in directories}
            yield self._image(files, names)

    def delete(self, path: str) -> None:
        """Remove a file or a whole directory durably, as another program may. Open files stay usable."""
        directory, name = self._parent(path)
        directory.change(_Relink(name, None, None))
        directory.sync()

    def flip_bit(self, path: str, offset: int, bit: int = 0) -> None:
        """Invert a bit in a file, like a faulty disk."""
        file = self.open_file(path)
        file.inode.seen[offset] ^= 1 << bit
        if offset < len(file.inode.durable):
            file.inode.durable[offset] ^= 1 << bit

    def has_unsynced(self) -> bool:
        """Tell whether there are unsynced changes."""
        return any(i.pending for i in self._inodes()) or any(d.pending for d in self._directories())

    def _take_descriptor(self, path: str) -> None:
        self.opens += 1
        if self.opens in self.refused_opens:
            raise TooManyOpenFiles(f"cannot open {path}: injected")

    def _image(
        self, files: dict[int, list[object]], names: dict[int, list[object]]
    ) -> FakeFileSystem:
        image = FakeFileSystem(capacity_bytes=self.capacity_bytes)
        copies: dict[int, _Inode] = {}

        def copy_inode(inode: _Inode) -> _Inode:
            # A file can have two names if only a part of the directory changes was kept.
            if id(inode) not in copies:
                content = bytearray(inode.durable)
                for change in files.get(id(inode), ()):
                    if isinstance(change, _Write | _Resize | _Holed):
                        change.apply(content)
                copies[id(inode)] = _Inode(seen=content, durable=bytearray(content))
            return copies[id(inode)]

        def copy_directory(directory: _Directory) -> _Directory:
            kept = dict(directory.durable)
            for change, is_kept in zip(
                directory.pending, names.get(id(directory), ()), strict=False
            ):
                if is_kept:
                    change.apply(kept)
            entries: dict[str, _Inode | _Directory] = {
                name: copy_directory(found) if isinstance(found, _Directory) else copy_inode(found)
                for name, found in kept.items()
            }
            return _Directory(entries, dict(entries), permissions=directory.permissions)

        image._root = copy_directory(self._root)
        return image

    def _directories(self) -> Iterator[_Directory]:
        waiting, met = [self._root], {id(self._root)}
        while waiting:
            directory = waiting.pop()
            yield directory
            for found in _reachable(directory):
                if isinstance(found, _Directory) and id(found) not in met:
                    met.add(id(found))
                    waiting.append(found)

    def _inodes(self) -> Iterator[_Inode]:
        met: set[int] = set()
        for directory in self._directories():
            for found in _reachable(directory):
                if isinstance(found, _Inode) and id(found) not in met:
                    met.add(id(found))
                    yield found

    def _find(self, path: str) -> _Inode | _Directory | None:
        found: _Inode | _Directory | None = self._root
        for name in path.strip("/").split("/"):
            if not isinstance(found, _Directory):
                return None
            found = found.seen.get(name) if name else found
        return found

    def _directory(self, path: str) -> _Directory:
        found = self._find(path)
        if not isinstance(found, _Directory):
            raise StorageError(f"cannot open {path}: No such directory")
        return found

    def _parent(self, path: str) -> tuple[_Directory, str]:
        parent, _, name = path.rstrip("/").rpartition("/")
        return self._directory(parent), name

    def _charge(self, inode: _Inode, size: int) -> None:
        if self.capacity_bytes is None or size <= len(inode.seen):
            return
        used = sum(len(each.seen) for each in self._inodes())
        if used - len(inode.seen) + size > self.capacity_bytes:
            raise DiskFull(f"no space: {used} of {self.capacity_bytes} bytes are used")

    def _write(self, inode: _Inode, data: bytes, offset: int) -> None:
        self.writes += 1
        if self.writes in self.failing_writes:
            raise DurabilityLost("cannot write: injected")
        if self.writes in self.full_writes:
            part = data[: min(self.partial_bytes, len(data) - 1)]
            self._change(inode, _Write(offset, bytes(part)))
            raise DiskFull("no space to write: injected")
        self._charge(inode, offset + len(data))
        self._change(inode, _Write(offset, bytes(data)))

    def _sync(self, inode: _Inode) -> None:
        self.syncs += 1
        if self.syncs in self.failing_syncs:
            inode.pending.clear()
            raise DurabilityLost("cannot make a file durable: injected")
        inode.sync()
        self._changed()

    def _change(self, inode: _Inode, change: _Change) -> None:
        inode.change(change)
        self._changed()

    def _relink(self, directory: _Directory, change: _Relink) -> None:
        directory.change(change)
        self._changed()

    def _changed(self) -> None:
        if self.after_change is not None:
            self.after_change()


def _reachable(directory: _Directory) -> Iterator[_Inode | _Directory]:
    yield from directory.seen.values()
    yield from directory.durable.values()
    for change in directory.pending:
        if change.inode is not None:
            yield change.inode


def _outcomes(change: _Change) -> Sequence[_Change | None]:
    """Return the possible results of ``change`` after a crash: nothing, all of it, or a part."""
    if not isinstance(change, _Write):
        return (None, change)
    size = len(change.data)
    if size <= _ALL_TEAR_POINTS_UP_TO:
        points: set[int] = set(range(1, size))
    else:
        points = {1, 2, 3, 4, 8, size // 2, size - 8, size - 4, size - 2, size - 1}
        border = _SECTOR - change.offset % _SECTOR
        points.update(p for p in range(border, size, max(_SECTOR, size // 4)) if 0 < p < size)
    heads = [change.without_rest(point) for point in sorted(points)]
    rests = [change.without_head(point) for point in sorted(points)]
    borders = range(_SECTOR - change.offset % _SECTOR, size, _SECTOR)
    holes = {(borders[0], borders[1]), (borders[0], borders[-1])} if len(borders) > 1 else set()
    holed = [
        _Holed(change.without_rest(start), change.without_head(end)) for start, end in sorted(holes)
    ]
    return (None, change, *heads, *rests, *holed)


class _FakeLock:
    def __init__(self, locks: set[tuple[object, bool]], key: tuple[object, bool]) -> None:
        self._locks = locks
        self._key = key

    def close(self) -> None:
        self._locks.discard(self._key)


class _FakeFile:
    def __init__(self, files: FakeFileSystem, path: str, inode: _Inode) -> None:
        self.path = path
        self.inode = inode
        self._files = files
        self._is_closed = False

    def _check_open(self) -> None:
        if self._is_closed:
            raise StorageError(f"{self.path} is closed")

    def pread(self, size: int, offset: int) -> bytes:
        self._check_open()
        return bytes(memoryview(self.inode.seen)[offset : offset + size])

    def pwrite(self, data: bytes, offset: int) -> None:
        self._check_open()
        self._files._write(self.inode, data, offset)

    def fdatasync(self) -> None:
        self._check_open()
        self._files._sync(self.inode)

    def truncate(self, size: int) -> None:
        self._check_open()
        self._files._change(self.inode, _Resize(size))

    def preallocate(self, size: int) -> None:
        self._check_open()
        if size > len(self.inode.seen):
            self._files._charge(self.inode, size)
            self._files._change(self.inode, _Resize(size))

    def size(self) -> int:
        self._check_open()
        return len(self.inode.seen)

    def path_shows(self, data: bytes, offset: int) -> bool:
        found = self._files._find(self.path)
        return isinstance(found, _Inode) and found.seen[offset : offset + len(data)] == data

    def place(self) -> Place:
        found = self._files._find(self.path)
        if found is self.inode:
            return Place.AT_PATH
        is_named = found is not None or self.inode in self._files._inodes()
        return Place.ELSEWHERE if is_named else Place.NOWHERE

    def close(self) -> None:
        self._is_closed = True
