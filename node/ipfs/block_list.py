"""Remembers the blocks of a walk through a DAG, on disk if they are many."""

# ruff: noqa: S608 - only constants and question marks are put into statements

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

import trio

from node.pinset.scratch_tables import ScratchFailed, ScratchTables, marks
from node.rpc.causes import ipfs_error
from node.work.batches import batched

_PAGE_BLOCKS: Final = 64


class SizedLink(NamedTuple):
    """A block, and what the first link to it has stated."""

    cid: bytes
    size_bytes: int | None
    """Of the block and all blocks below it. 0 and None mean unknown."""
    is_leaf: bool | None


class BlockList(ScratchTables):
    """The blocks that a walk has seen. Each is visited once. Methods raise ``StorageError``."""

    def __init__(self, folder: Path | None) -> None:
        super().__init__("CREATE TABLE blocks (cid BLOB UNIQUE, size_bytes, is_leaf);", folder)
        self._last_row = 0
        self._unvisited: list[range] = []
        """A stack of row numbers. It grows only when a page leaves new blocks behind."""

    async def add(self, cids: Iterable[bytes]) -> None:
        """Add those of ``cids`` that were never in the list."""
        for page in batched(cids, _PAGE_BLOCKS):
            rows = marks(len(page), "(?)")
            self.write(f"INSERT OR IGNORE INTO blocks (cid) VALUES {rows}", [page])
            await trio.lowlevel.checkpoint()

    async def add_sized(self, links: Iterable[SizedLink]) -> None:
        """Do as :meth:`add`, and remember what the links state."""
        for page in batched(links, _PAGE_BLOCKS):
            self.write("INSERT OR IGNORE INTO blocks VALUES (?, ?, ?)", page)
            await trio.lowlevel.checkpoint()

    def __contains__(self, cid: bytes) -> bool:
        return bool(self.read("SELECT 1 FROM blocks WHERE cid = ?", cid))

    @property
    def mark(self) -> int:
        """The place to which :meth:`rewind` returns. Take it when all blocks are visited."""
        return self._last_row

    async def rewind(self, mark: int) -> None:
        """Forget the blocks that were added after ``mark``, also if cancelled."""
        self._last_row, self._unvisited = mark, []
        [(last_row,)] = self.read("SELECT coalesce(max(rowid), 0) FROM blocks")
        for row in reversed(range(mark, last_row, 16 * _PAGE_BLOCKS)):
            self.write("DELETE FROM blocks WHERE rowid > ?", [(row,)])
            await trio.lowlevel.cancel_shielded_checkpoint()

    def take_sized(self, max_blocks: int) -> list[SizedLink]:
        """Do as :meth:`take`, and return what the links have stated."""
        cids = self.take(max_blocks)
        rows = self.read(f"SELECT * FROM blocks WHERE cid IN ({marks(len(cids))})", *cids)
        return [SizedLink(*row) for row in rows]

    def take(self, max_blocks: int = _PAGE_BLOCKS) -> list[bytes]:
        """Return the next page of blocks to visit.

        The blocks that were added since the last page come first. So a walk soon reaches the leaves.
        """
        [(last_row,)] = self.read("SELECT coalesce(max(rowid), 0) FROM blocks")
        self._unvisited.append(range(self._last_row + 1, last_row + 1))
        self._last_row = last_row
        query = "SELECT cid FROM blocks WHERE rowid >= ? AND rowid < ? ORDER BY rowid"
        page: list[bytes] = []
        while self._unvisited and (room := max_blocks - len(page)):
            rows = self._unvisited.pop()
            page += [cid for (cid,) in self.read(query, rows.start, rows[:room].stop)]
            if rows[room:]:
                self._unvisited.append(rows[room:])
        return page


@contextmanager
def scratch_errors() -> Iterator[None]:
    """Convert the failure of a ``BlockList`` to an ``IPFSError`` with its causes.

    The list may share a full disk with Kubo. Only a search that has failed with ``NO_SPACE`` is repeated
    as soon as there is room, so the error must carry that cause.
    """
    try:
        yield
    except ScratchFailed as error:
        raise ipfs_error(str(error)) from error
