"""Keeps the differences that ``raft-node check`` finds in a temporary database. All pins may differ."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from itertools import groupby
from typing import Any, Final

from node.errors import NodeError

_SETUP: Final = """
    PRAGMA journal_mode = OFF;
    CREATE TABLE lines (cid TEXT, peer TEXT, line TEXT, comparison INTEGER, PRIMARY KEY (cid, peer));
"""


class Differences:
    """The lines of ``GET /raft/check`` that each comparison so far has had."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database
        self._comparison = 0

    def begin_again(self) -> None:
        """From now on, only those lines count that are added once more."""
        self._comparison += 1

    def add(self, line: Mapping[str, Any]) -> None:
        """Add the difference of one pin at one member."""
        row = ((line["here"] or line["there"])["cid"], line["peer"], json.dumps(line))
        if self._comparison:
            self._database.execute(
                "UPDATE lines SET comparison = comparison + 1 "
                "WHERE cid = ? AND peer = ? AND line = ? AND comparison = ?",
                (*row, self._comparison - 1),
            )
        else:
            self._database.execute("INSERT OR REPLACE INTO lines VALUES (?, ?, ?, 0)", row)

    def count_pins(self) -> int:
        """Return the number of pins that differ at any member."""
        return int(self._select("count(DISTINCT cid)").fetchone()[0])

    def count_at(self, peer: str) -> int:
        """Return the number of pins that differ at the member ``peer``."""
        return int(self._select("count(*)", "AND peer = ?", peer).fetchone()[0])

    def __iter__(self) -> Iterator[dict[str, Any]]:
        """Yield the lines in the order of their arrival."""
        return (json.loads(line) for (line,) in self._select("line", "ORDER BY rowid"))

    def by_pin(self) -> Iterator[list[dict[str, Any]]]:
        """Yield the lines of each pin."""
        for _, rows in groupby(self._select("cid, line", "ORDER BY cid"), lambda row: row[0]):
            yield [json.loads(line) for _, line in rows]

    def _select(self, columns: str, rest: str = "", *values: str) -> sqlite3.Cursor:
        query = f"SELECT {columns} FROM lines WHERE comparison = ? {rest}"  # noqa: S608 - constants
        return self._database.execute(query, (self._comparison, *values))


@contextmanager
def open_differences() -> Iterator[Differences]:
    """Yield no differences yet. The block raises NodeError if their file cannot be written."""
    try:
        # For the empty name, SQLite creates a file without a name as soon as its cache is full.
        with closing(sqlite3.connect("")) as database:
            database.executescript(_SETUP)
            yield Differences(database)
    except sqlite3.Error as error:
        raise NodeError(f"cannot keep the differences in TMPDIR or /var/tmp: {error}") from error
