"""Opens the SQLite databases of a peer, and keeps SQLite's temporary files in the peer's folder."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any, Final

_SETUP: Final = "PRAGMA fullfsync = ON; PRAGMA temp_store = MEMORY;"
"""Without ``fullfsync``, SQLite does not flush the cache of the drive on macOS. Other systems ignore it."""


def connect(database: Path | str, **options: Any) -> sqlite3.Connection:  # noqa: ANN401
    """Call ``sqlite3.connect``. The connection syncs fully, and creates no temporary files."""
    connection: sqlite3.Connection = sqlite3.connect(database, **options)
    try:
        connection.executescript(_SETUP)
    except sqlite3.Error:
        connection.close()
        raise
    return connection


@contextmanager
def sorting_in(folder: Path) -> Iterator[None]:
    """Let SQLite put its temporary files into ``folder``, unless the operator or the program chose a place.

    The files have no names. SQLite has one such setting for the process, so it is reset after the block.
    """
    with closing(sqlite3.connect(":memory:")) as connection:
        is_chosen = connection.execute("PRAGMA temp_store_directory").fetchall()
        if is_chosen or "SQLITE_TMPDIR" in os.environ:
            yield
            return
        quoted = str(folder.absolute()).replace("'", "''")
        with suppress(sqlite3.Error, UnicodeError):  # SQLite then uses its default place.
            connection.execute(f"PRAGMA temp_store_directory = '{quoted}'")
        try:
            yield
        finally:
            connection.execute("PRAGMA temp_store_directory = ''")
