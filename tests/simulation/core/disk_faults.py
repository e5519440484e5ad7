"""Random faults of the fake file system, for simulations with the real storage code."""

import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from tests.support.raft.fake_filesystem import FakeFileSystem

_LAST_CHANGE: Final = (1, 1, 2, 2, 3, 3, 4, 5, 6, 7, 8, 10, 12, 16)
"""The change at which power fails. A write to the log makes 2 changes, or about 8 if it begins a
segment. A snapshot makes about 10."""
_MANY: Final = 1000


class _PowerLost(Exception):
    """Interrupts the storage code, as a power failure would."""


@contextmanager
def power_failing(fs: FakeFileSystem, dice: random.Random) -> Iterator[None]:
    """Interrupt the with block at a random change, unless it makes fewer changes."""
    fs.after_change = _raising_after(dice.choice(_LAST_CHANGE), _PowerLost)
    try:
        yield
    except _PowerLost:
        pass
    finally:
        fs.after_change = None


@contextmanager
def breaking(
    fs: FakeFileSystem, dice: random.Random, *, opens_files: bool = False
) -> Iterator[None]:
    """Make one of the first operations in the with block fail.

    A sync or a write fails with EIO, an open finds no free file descriptor, or a change raises
    MemoryError, as an example of an unexpected exception. With ``opens_files``, half of the
    faults are failed opens.
    """
    number = dice.choice((1, 1, 1, 2, 3))
    failing, made = dice.choice(
        (
            (fs.failing_syncs, fs.syncs),
            (fs.failing_syncs, fs.syncs),
            (fs.failing_directory_syncs, fs.directory_syncs),
            (fs.failing_writes, fs.writes),
            *[(fs.refused_opens, fs.opens)] * (5 if opens_files else 1),
            (None, 0),
        )
    )
    if failing is None:
        fs.after_change = _raising_after(number, MemoryError)
    else:
        failing.add(made + number)
    try:
        yield
    finally:
        fs.after_change = None
        if failing is not None:
            failing.clear()


def _raising_after(changes: int, error: type[BaseException]) -> Callable[[], None]:
    left = changes

    def count() -> None:
        nonlocal left
        left -= 1
        if left == 0:
            raise error

    return count


@contextmanager
def full_from(fs: FakeFileSystem, dice: random.Random, write: int) -> Iterator[None]:
    """Fail write number ``write`` in the with block, and all later ones, because the disk is full."""
    fs.partial_bytes = dice.choice((0, 1, 40, 100, _MANY, _MANY))
    fs.full_writes = set(range(fs.writes + write, fs.writes + write + _MANY))
    try:
        yield
    finally:
        fs.full_writes = set()


class _KeepAll:
    """A random generator with which ``FakeFileSystem.crash`` keeps every change."""

    def random(self) -> float:
        return 0.4

    def randrange(self, stop: int, /) -> int:
        del stop
        return 1


def copy_of(fs: FakeFileSystem) -> FakeFileSystem:
    """Return a copy of ``fs`` in which everything is durable."""
    return fs.crash(_KeepAll())


def after_power_loss(fs: FakeFileSystem, dice: random.Random) -> FakeFileSystem:
    """Return a copy of ``fs`` as it may be after a power failure."""
    return fs.crash(dice)


def file_sizes(fs: FakeFileSystem, directory: str) -> list[tuple[str, int]]:
    """Return the path and size of each file under ``directory``, in a fixed order."""
    found: list[tuple[str, int]] = []
    for name in fs.listdir(directory):
        path = f"{directory}/{name}"
        if fs.is_directory(path):
            found += file_sizes(fs, path)
        else:
            file = fs.open_file(path)
            found.append((path, file.size()))
            file.close()
    return found
