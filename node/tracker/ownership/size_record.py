"""The sizes of this peer's copies, in the record of pins.

The size of a copy is the sum of its different blocks. The record's triggers delete a size together with its
copy, and keep the totals. So the totals also stay right while an earlier release uses the record.
"""

# ruff: noqa: S608 - only constants and question marks are put into statements

import math
from collections.abc import Callable, Container, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple

from node import limits
from node.account.garbage import SizeTotals
from node.pinset.scratch_tables import marks
from node.tracker.ownership.pin_record import PinRecord, for_each
from raft_over_libp2p.errors import StorageError

COPY_TABLES: Final = ("pins", "borrowed")
"""The tables that list this peer's copies."""
_TOTALS: Final = """SELECT bytes, sized, pins + borrowed - sized, (SELECT ifnull(max(bytes), 0) FROM sizes)
    FROM size_totals, totals"""
_DELETE: Final = "DELETE FROM sizes WHERE cid IN ({cids})"
_ADD: Final = """INSERT INTO sizes SELECT * FROM (VALUES {rows}) WHERE
    EXISTS (SELECT * FROM pins WHERE cid = column2) OR EXISTS (SELECT * FROM borrowed WHERE cid = column2)"""


class Size(NamedTuple):
    """The size of one copy."""

    size_bytes: int
    is_recursive: bool = True
    """False if it is the size of the root block alone."""


@dataclass(eq=False, repr=False)
class SizeRecord:
    """The table ``sizes``. Methods take at most a page of CIDs, and raise ``StorageError``."""

    _record: Callable[[], PinRecord]

    def totals(self) -> SizeTotals:
        """Return the totals, which takes the same time for any number of pins."""
        return SizeTotals(*self._record().read(_TOTALS)[0])

    def largest(self, count: int) -> list[tuple[bytes, int]]:
        """Return the CIDs and sizes of the ``count`` largest copies."""
        query = "SELECT cid, bytes FROM sizes ORDER BY bytes DESC LIMIT ?"
        return self._record().read(query, count)

    def among(self, cids: Sequence[bytes]) -> dict[bytes, Size]:
        """Return the known sizes of ``cids``."""
        if not cids:
            return {}
        rows = self._record().read_among("SELECT cid, bytes, is_recursive FROM sizes", cids)
        return {cid: Size(*size) for cid, *size in rows}

    def whole_bytes(self, cids: Sequence[bytes]) -> float:
        """Return the sum of the DAGs of ``cids``. It is infinite if one is unknown, or cannot be read."""
        with suppress(StorageError):
            sizes = [size.size_bytes for size in self.among(cids).values() if size.is_recursive]
            if len(sizes) == len(cids):
                return sum(sizes)
        return math.inf

    def page_after(self, table: str, cid: bytes) -> list[tuple[bytes, bool]]:
        """Return the next CIDs in one of ``COPY_TABLES``, and whether each one's whole DAG was measured."""
        query = (
            f"SELECT cid, EXISTS (SELECT * FROM sizes WHERE cid = {table}.cid AND is_recursive) "
            f"FROM {table} WHERE cid > ? ORDER BY cid LIMIT ?"
        )
        return self._record().read(query, cid, limits.RECORD_PAGE_PINS)

    async def forget(self, cids: Sequence[bytes]) -> None:
        """Delete the sizes of copies that the IPFS daemon has lost.

        This raises nothing, because a wrong total must not keep these pins from being made again.
        """
        with suppress(StorageError):
            await self._record().write_each(_DELETE, (), list(self.among(cids)))

    async def forget_lost(
        self, after: bytes, last: bytes, held: Callable[[Sequence[bytes]], Container[bytes]]
    ) -> None:
        """Do :meth:`forget` for a range of CIDs, except for those that ``held`` returns."""
        with suppress(StorageError):
            for cids in self._record().cid_pages("sizes", after, last):
                kept = held(cids)
                await self.forget([cid for cid in cids if cid not in kept])

    async def store(self, sizes: Mapping[bytes, Size]) -> None:
        """Write the ``sizes`` of those CIDs that still have a copy."""
        if sizes:
            values = [value for cid, (n, mode) in sizes.items() for value in (n, cid, mode)]
            delete = for_each(_DELETE, (), list(sizes))
            add = _ADD.format(rows=marks(len(sizes), "(?, ?, ?)"))
            await self._record().write_all([delete, (add, values)])
