"""Kubo's lock between pins and collections. ``block/rm`` takes it as ``repo/gc`` does.

A collection waits for the running pins. Meanwhile no pin or unpin begins, even if the client of the
collection has left.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio


class CollectionLock:
    def __init__(self) -> None:
        self.pins: list[bytes] = []
        """The roots of the commands that hold the lock."""
        self._collections = 0
        self._blocked_since: float | None = None
        self._longest_wait_s = 0.0
        self._waiting = trio.lowlevel.ParkingLot()

    @property
    def wait_s(self) -> float:
        """How long the running pins have held up a collection."""
        return 0 if self._blocked_since is None else trio.current_time() - self._blocked_since

    @property
    def longest_wait_s(self) -> float:
        return max(self._longest_wait_s, self.wait_s)

    @property
    def blocks_pins(self) -> bool:
        return bool(self._collections) or self._blocked_since is not None

    @asynccontextmanager
    async def for_pin(self, root: bytes) -> AsyncIterator[None]:
        while self.blocks_pins:
            await self._waiting.park()
        self.pins.append(root)
        try:
            yield
        finally:
            self.pins.remove(root)
            if not self.pins:
                self._longest_wait_s, self._blocked_since = self.longest_wait_s, None
                self._waiting.unpark_all()

    @asynccontextmanager
    async def for_collection(self) -> AsyncIterator[None]:
        if self.pins and self._blocked_since is None:
            self._blocked_since = trio.current_time()
        self._collections += 1
        try:
            while self.pins:
                await self._waiting.park()
            yield
        finally:
            self._collections -= 1
            self._waiting.unpark_all()
