"""Damages the pages of any SQLite file. See https://www.sqlite.org/fileformat.html."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from random import Random
from typing import NamedTuple

import pytest

PAGE_BYTES = 512
"""With the smallest pages, a few hundred rows need inner pages."""
KINDS = ("zeros", "noise", "bit")
SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 12))]
_INTERIOR = (2, 5)


class Damage(NamedTuple):
    tree: str
    level: str
    kind: str
    offset: int
    data: bytes

    def __repr__(self) -> str:
        return f"{self.kind} at {self.offset}, in a {self.level} page of {self.tree}"

    def apply(self, path: Path) -> None:
        with path.open("r+b") as file:
            file.seek(self.offset)
            file.write(self.data)


def shrink_pages(path: Path) -> None:
    with closing(sqlite3.connect(path)) as database:
        database.executescript(
            f"PRAGMA journal_mode = DELETE; PRAGMA page_size = {PAGE_BYTES}; VACUUM; "
            "PRAGMA journal_mode = WAL"
        )


def damages(path: Path, seed: int) -> list[Damage]:
    """Return a damage for each level of each table and index. Three seeds in a row use all kinds on it."""
    with closing(sqlite3.connect(path)) as database:
        roots = dict(database.execute("SELECT name, rootpage FROM sqlite_master WHERE rootpage"))
    rng, file, found = Random(seed), path.read_bytes(), []
    for turn, (tree, root) in enumerate(sorted({"sqlite_master": 1, **roots}.items()), seed):
        for depth, (level, pages) in enumerate(_levels(file, root)):
            page, kind = rng.choice(pages), KINDS[(turn + depth) % len(KINDS)]
            offset = (page - 1) * PAGE_BYTES
            data = rng.randbytes(PAGE_BYTES) if kind == "noise" else bytes(PAGE_BYTES)
            if kind == "bit":
                offset = rng.choice(_used_bytes(file, page))
                data = bytes([file[offset] ^ 1 << rng.randrange(8)])
            found.append(Damage(tree, level, kind, offset, data))
    return found


def _levels(file: bytes, root: int) -> Iterator[tuple[str, list[int]]]:
    yield "root", (pages := [root])
    while pages := [child for page in pages for child in _children(file, page)]:
        yield "inner" if _children(file, pages[0]) else "leaf", pages


def _layout(file: bytes, page: int) -> tuple[int, int, range]:
    """Return the offsets of a page, of its header, and of its pointers to cells."""
    start = (page - 1) * PAGE_BYTES
    header = start or 100
    first = header + (12 if file[header] in _INTERIOR else 8)
    return start, header, range(first, first + 2 * _number(file, header + 3, 2), 2)


def _children(file: bytes, page: int) -> list[int]:
    start, header, pointers = _layout(file, page)
    places = [*(start + _number(file, pointer, 2) for pointer in pointers), header + 8]
    return [_number(file, place, 4) for place in places] if file[header] in _INTERIOR else []


def _used_bytes(file: bytes, page: int) -> list[int]:
    start, header, pointers = _layout(file, page)
    cells = start + _number(file, header + 5, 2)
    return [*range(start, pointers.stop), *range(cells, start + PAGE_BYTES)]


def _number(file: bytes, offset: int, size_bytes: int) -> int:
    return int.from_bytes(file[offset : offset + size_bytes])
