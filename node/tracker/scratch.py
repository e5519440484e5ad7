"""Temporary tables for what the tracker cannot keep in memory, and can find again if they are lost."""

# ruff: noqa: S608 - only constants and question marks are put into statements

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from node.pinset.scratch_tables import ScratchFailed, ScratchTables, marks
from node.tracker import limits
from raft_over_libp2p.errors import StorageError

_CID_TABLE: Final = "CREATE TABLE cids (cid BLOB PRIMARY KEY) WITHOUT ROWID;"


class Scratch:
    """Tables that are created at their first use. After an error their rows are gone."""

    def __init__(self, folder: Path, schema: str, on_loss: Callable[[StorageError], None]) -> None:
        self._folder = folder
        self._schema = schema
        self._on_loss = on_loss
        self._tables: ScratchTables | None = None

    def run(self, statement: str, parameters: Sequence[object] = ()) -> list[Any]:
        """Return the rows of ``statement``. After an error, call ``on_loss`` and return none."""
        tables = self._tables = self._tables or ScratchTables(self._schema, self._folder)
        try:
            if statement.startswith("INSERT"):  # Only then can the tables outgrow the memory.
                tables.write(statement, [parameters])
                return []
            return tables.read(statement, *parameters)
        except ScratchFailed as error:
            self.close()
            self._on_loss(error)
            return []

    def close(self) -> None:
        """Drop all rows."""
        tables, self._tables = self._tables, None
        if tables is not None:
            tables.close()

    async def aclose(self) -> None:
        """As :meth:`close`, but free a file in a thread. A cancellation does not stop this."""
        tables, self._tables = self._tables, None
        if tables is not None:
            await tables.aclose()


class CidTable:
    """A set of CIDs."""

    def __init__(self, folder: Path, on_loss: Callable[[StorageError], None]) -> None:
        self._scratch = Scratch(folder, _CID_TABLE, on_loss)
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
        self._added = 0
        await self._scratch.aclose()
