"""Keeps the statuses that members reported in a survey, sorted by CID."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from typing import Any, Final, TypeAlias

from node.pinset.scratch_tables import ScratchTables
from node.rpc.unusual import Report
from pinstate.limits import PAGE_PINS

_SCHEMA: Final = """
    CREATE TABLE reports (
        cid BLOB, status INT, since INT, error TEXT, attempts INT, is_priority INT, member INT,
        PRIMARY KEY (cid, member)) WITHOUT ROWID;
    CREATE TABLE doubts (member INT, cid BLOB, PRIMARY KEY (member, cid)) WITHOUT ROWID;
"""
_NOBODY: Final = -1

Reports: TypeAlias = dict[int, Report]
"""The reports about one CID, by the number of the member."""


class StatusTable:
    """The reports of one survey. Members are numbered from 0. The methods raise ``ScratchFailed``."""

    def __init__(self, folder: Path | None) -> None:
        """Many reports go to a file in ``folder``."""
        self._tables = ScratchTables(_SCHEMA, folder)

    async def aclose(self) -> None:
        """Free the memory and the file. Otherwise that happens when this object is dropped."""
        await self._tables.aclose()

    def add(self, member: int, reports: Sequence[Report]) -> None:
        """Store ``reports``. They replace the earlier ones of ``member`` about their CIDs."""
        self._tables.write(f"REPLACE INTO reports VALUES (?, ?, ?, ?, ?, ?, {member:d})", reports)  # noqa: S608 - a number

    def mark(self, cids: Iterable[bytes]) -> None:
        """Have :meth:`by_cid` yield ``cids``, also if nobody reports them."""
        self.add(_NOBODY, [(cid, 0, 0, "", 0, False) for cid in cids])

    def get(self, cid: bytes) -> Reports:
        """Return the reports about ``cid``."""
        return _by_member(self._tables.read("SELECT * FROM reports WHERE cid = ?", cid))

    def by_cid(self) -> Iterator[tuple[bytes, Reports]]:
        """Yield each reported or marked CID with its reports, in the order of the CID bytes."""
        for cid, rows in groupby(self._rows(), itemgetter(0)):
            yield cid, _by_member(rows)

    def _rows(self) -> Iterator[tuple[Any, ...]]:
        query = "SELECT * FROM reports WHERE (cid, member) > (?, ?) ORDER BY cid, member LIMIT ?"
        cid, member = b"", 0
        while rows := self._tables.read(query, cid, member, PAGE_PINS):
            yield from rows
            cid, member = rows[-1][0], rows[-1][-1]

    def doubt(self, cids: Iterable[bytes], member: int = _NOBODY) -> None:
        """Note CIDs that ``member`` must be asked about one by one. The default is a list for all."""
        self._tables.write("REPLACE INTO doubts VALUES (?, ?)", [(member, cid) for cid in cids])

    def doubts(self, member: int = _NOBODY) -> Iterator[list[bytes]]:
        """Yield the CIDs of :meth:`doubt` in pages."""
        query = "SELECT cid FROM doubts WHERE member = ? AND cid > ? ORDER BY cid LIMIT ?"
        cids = [b""]
        while cids := [cid for (cid,) in self._tables.read(query, member, cids[-1], PAGE_PINS)]:
            yield cids


def _by_member(rows: Iterable[tuple[Any, ...]]) -> Reports:
    return {row[-1]: row[:-1] for row in rows if row[-1] != _NOBODY}
