"""Temporary tables for what the tracker cannot keep in memory.

A scratch database is a file without a name in the peer's folder, so it does not outlive the process. It
has no journal and is never synced. After any error its rows are gone, and its owner is told.
"""

# ruff: noqa: S608 - only constants and question marks are put into statements

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

import trio

from node.tracker import limits
from node.tracker.record import marks, storage_error
from raft_over_libp2p.errors import StorageError

_CID_TABLE: Final = "CREATE TABLE cids (cid BLOB PRIMARY KEY) WITHOUT ROWID;"


class Scratch:
    """A database that is created at its first use."""

    def __init__(self, path: Path, schema: str, on_loss: Callable[[StorageError], None]) -> None:
        """The file has the name ``path`` only for a moment, so several databases can share it."""
        self._path = path
        self._schema = schema
        self._on_loss = on_loss
        self._database: sqlite3.Connection | None = None

    def run(self, statement: str, parameters: Sequence[object] = ()) -> list[Any]:
        """Return the rows of ``statement``. After an error, call ``on_loss`` and return none."""
        try:
            return (self._database or self._open()).execute(statement, parameters).fetchall()
        except (OSError, sqlite3.Error) as error:
            self.close()
            self._on_loss(storage_error(f"cannot use {self._path}", error))
            return []

    def _open(self) -> sqlite3.Connection:
        self._path.touch(mode=0o600)
        try:
            self._database = sqlite3.connect(
                self._path, isolation_level=None, check_same_thread=False, cached_statements=16
            )
            # The transaction never ends, so SQLite writes only the pages that leave its cache.
            self._database.executescript(
                "PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA temp_store = MEMORY;"
                f"PRAGMA cache_size = -{limits.SCRATCH_CACHE_KIB}; BEGIN; {self._schema}"
            )
        finally:
            self._path.unlink()
        return self._database

    def close(self) -> None:
        """Drop all rows."""
        database, self._database = self._database, None
        if database is not None:
            database.close()

    async def aclose(self, *, rows: int) -> None:
        """As :meth:`close`, in a thread if there are many ``rows``. A cancellation does not stop it."""
        if rows < limits.LARGE_SCRATCH_PINS:
            self.close()
            return
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(self.close)


class CidTable:
    """A set of CIDs."""

    def __init__(self, path: Path, on_loss: Callable[[StorageError], None]) -> None:
        self._scratch = Scratch(path, _CID_TABLE, on_loss)
        self._added = 0

    def add(self, cids: Sequence[bytes]) -> None:
        """Add a page of CIDs."""
        if cids:
            self._added += len(cids)
            self._scratch.run(f"INSERT OR IGNORE INTO cids VALUES {marks(len(cids), '(?)')}", cids)

    def discard(self, cid: bytes) -> None:
        """Remove ``cid`` if it is there."""
        if self._added:
            self._scratch.run("DELETE FROM cids WHERE cid = ?", (cid,))

    def among(self, cids: Sequence[bytes]) -> set[bytes]:
        """Return those of a page of CIDs that are in the set."""
        query = f"SELECT cid FROM cids WHERE cid IN ({marks(len(cids))})"
        return {cid for (cid,) in self._scratch.run(query, cids)} if self._added and cids else set()

    def after(self, cid: bytes) -> list[bytes]:
        """Return the page of CIDs that follows ``cid``."""
        query = "SELECT cid FROM cids WHERE cid > ? ORDER BY cid LIMIT ?"
        rows = self._scratch.run(query, (cid, limits.PAGE_PINS)) if self._added else []
        return [found for (found,) in rows]

    async def aclose(self) -> None:
        """Drop all rows, also if the caller is cancelled."""
        added, self._added = self._added, 0
        await self._scratch.aclose(rows=added)
