"""A private SQLite database for rows that may be too many for memory."""

import os
import sqlite3
import tempfile
import weakref
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import trio

from node.pinset.connections import connect
from raft_over_libp2p.errors import StorageError
from raft_over_libp2p.threads import run_in_thread

MAX_MEMORY_BYTES: Final = 512 * 1024
"""A larger database moves to disk."""
_CACHE_KIB: Final = 1024
_PAGE_BYTES: Final = 4096


class ScratchFailed(StorageError):
    """This peer cannot keep temporary rows, for example because its disk is full."""


class ScratchTables:
    """Tables that begin in memory, so that small ones work on a full disk.

    Their file has no name, so it disappears with this object or with the process. Nothing is synced.
    The methods block, so each call must handle few rows. They raise :class:`ScratchFailed`. After one
    failure all calls fail, because SQLite cannot undo a write without a journal.
    """

    def __init__(self, schema: str, folder: Path | None) -> None:
        """Create the tables of ``schema``. The file will be in ``folder``, by default in TMPDIR."""
        self._folder = folder
        self._is_on_disk = False
        self._failure = ""
        self._use(_connect(":memory:"))
        self._database.executescript(schema)

    def _use(self, database: sqlite3.Connection) -> None:
        self._database = database
        self._close = weakref.finalize(self, database.close)

    async def aclose(self) -> None:
        """Drop all rows, also if cancelled. A thread frees the file, which may be large."""
        if self._is_on_disk:
            with trio.CancelScope(shield=True):
                await run_in_thread(self._close)
        self._close()

    def close(self) -> None:
        """Drop all rows."""
        self._close()

    def write(self, statement: str, rows: Sequence[Sequence[object]]) -> None:
        """Run ``statement`` for each of ``rows``."""
        with self._errors():
            self._database.executemany(statement, rows)
            if not self._is_on_disk:
                [(pages,)] = self._database.execute("PRAGMA page_count")
                if pages * _PAGE_BYTES > MAX_MEMORY_BYTES:
                    self._move_to_disk()

    def read(self, query: str, *arguments: object) -> list[Any]:
        """Return all rows of ``query``."""
        with self._errors():
            return self._database.execute(query, arguments).fetchall()

    def _move_to_disk(self) -> None:
        descriptor, path = tempfile.mkstemp(prefix="scratch-", dir=self._folder)
        os.close(descriptor)
        try:
            on_disk = _connect(path)
        finally:
            Path(path).unlink()
        close_memory, in_memory = self._close, self._database
        self._use(on_disk)
        self._is_on_disk = True
        in_memory.commit()
        in_memory.backup(on_disk)
        close_memory()

    @contextmanager
    def _errors(self) -> Iterator[None]:
        if self._failure:
            raise ScratchFailed(self._failure)
        try:
            yield
        except sqlite3.IntegrityError, sqlite3.ProgrammingError:
            raise  # The statement is wrong, and not the file.
        except (sqlite3.DatabaseError, OSError) as error:
            where = self._folder or tempfile.gettempdir()
            self._failure = f"cannot keep a temporary table in {where}: {error}"
            raise ScratchFailed(self._failure) from error


def marks(count: int, mark: str = "?") -> str:
    """Return the SQL for ``count`` parameters, or for as many rows of the form ``mark``."""
    return ",".join([mark] * count)


def _connect(path: str) -> sqlite3.Connection:
    # The garbage collector may close the database in any thread.
    database = connect(path, check_same_thread=False, cached_statements=16)
    database.executescript(
        f"""PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA locking_mode = EXCLUSIVE;
        PRAGMA page_size = {_PAGE_BYTES}; PRAGMA cache_size = -{_CACHE_KIB};"""
    )
    return database
