"""Sorts the pins that the IPFS daemon lists, so that they can be read beside the pinset.

The daemon lists them in no order, and an insert at a random place of a large table is slow. So sorted runs
go to the disk one after another, and are merged when they are read.
"""

from __future__ import annotations

import heapq
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import Final

import msgspec

from node.pinset.reader import Reader
from node.pinset.scratch_tables import ScratchTables
from node.tracker import limits
from pinstate.pin import PinMode

_SCHEMA: Final = "CREATE TABLE blocks (number INTEGER PRIMARY KEY, entries BLOB);"


class DaemonPinList:
    """Sorts the daemon's pins by CID. Add all pins before taking any. Both steps raise ``ScratchFailed``."""

    def __init__(self, folder: Path) -> None:
        self._scratch = ScratchTables(_SCHEMA, folder)
        self._unsorted: list[bytes] = []
        """An entry is a CID and a byte for its mode. No CID is the start of another one."""
        self._runs: list[range] = []
        """The numbers of the blocks of each run."""
        self._merged: Iterator[bytes] | None = None
        self._next: list[bytes] = []

    async def add(self, cids: Sequence[bytes], mode: PinMode, reader: Reader) -> None:
        """Add a page of the daemon's list. A write can wait for a busy disk, so ``reader`` does it."""
        suffix = mode.to_bytes()
        self._unsorted += [cid + suffix for cid in cids]
        if len(self._unsorted) >= limits.SORTED_RUN_PINS:
            await reader.run(self._store_run)

    def _store_run(self) -> None:
        entries, self._unsorted = sorted(self._unsorted), []
        starts = range(0, len(entries), limits.SORTED_BLOCK_PINS)
        first = self._runs[-1].stop if self._runs else 0
        self._runs.append(range(first, first + len(starts)))
        for number, start in zip(self._runs[-1], starts, strict=True):
            block = msgspec.msgpack.encode(entries[start : start + starts.step])
            self._scratch.write("INSERT INTO blocks VALUES (?, ?)", [(number, block)])

    def _read_run(self, numbers: range) -> Iterator[bytes]:
        for number in numbers:
            for (block,) in self._scratch.read(
                "SELECT entries FROM blocks WHERE number = ?", number
            ):
                yield from msgspec.msgpack.decode(block)

    def take(self, last: bytes) -> tuple[dict[bytes, int], bytes]:
        """Return the modes of the next pins up to ``last``, and the CID up to which that is all of them.

        A pin that was listed with both modes is recursive.
        """
        if self._merged is None:
            self._merged = heapq.merge(sorted(self._unsorted), *map(self._read_run, self._runs))
        most = 2 * limits.PAGE_PINS
        self._next += islice(self._merged, most - len(self._next))
        end = bisect_right(self._next, last + b"\xff")
        taken, self._next = self._next[:end], self._next[end:]
        modes = {entry[:-1]: entry[-1] for entry in reversed(taken)}
        return modes, taken[-1][:-1] if end == most else last

    async def aclose(self) -> None:
        """Drop all pins, also if the caller is cancelled."""
        await self._scratch.aclose()
