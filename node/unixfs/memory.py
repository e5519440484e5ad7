"""The budget of memory that all reads of a peer share.

One part is for blocks that are read ahead. A read can do without these, so it never waits for that part.
The other part is for what a walk needs: the links that it has yet to follow, and the CIDs that it has seen.

Invariants:

1. A walk may always grow by ``OWN_BYTES``. So ordinary reads never wait for large or stalled ones.
2. While the part for walks is used up, only one walk grows further. So the walks cannot all wait for
   each other, and each DAG that can be read alone can also be read beside others.
3. A walk waits at most ``MAX_WAIT_S`` at a time.
4. A read returns all its memory when it ends.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

import trio

from node.unixfs.errors import NoMemory

AHEAD_BYTES: Final = 48 * 1024 * 1024
WALKS_BYTES: Final = 64 * 1024 * 1024
OWN_BYTES: Final = 2 * 1024 * 1024
MAX_WAIT_S: Final = 120.0


@dataclass(slots=True, eq=False)
class Budget:
    """The free memory of both parts. Memory is counted after it is taken, so a part can be overdrawn."""

    ahead_bytes: int = AHEAD_BYTES
    walks_bytes: int = WALKS_BYTES
    overdrawer: Share | None = None
    """The read that may grow although the part for walks is used up."""
    waiting: trio.lowlevel.ParkingLot = field(default_factory=trio.lowlevel.ParkingLot)


class Share:
    """Counts the memory that the walks of one read need. Close it when the read ends."""

    def __init__(self, budget: Budget | None = None) -> None:
        self.budget = budget or Budget()
        self._held_bytes = 0
        self._allowed_bytes = OWN_BYTES
        self._is_closed = False

    @property
    def is_scarce(self) -> bool:
        """Whether the part for walks is used up. A walk should then forget what only saves it work."""
        return self.budget.walks_bytes <= 0

    def add(self, size_bytes: int) -> None:
        """Count memory that the read has taken. A negative size returns memory."""
        if self._is_closed:  # A cancelled task that read ahead can end after its read.
            return
        self._held_bytes += size_bytes
        self._allowed_bytes = min(self._allowed_bytes, self._held_bytes + OWN_BYTES)
        budget = self.budget
        budget.walks_bytes -= size_bytes
        has_repaid = budget.overdrawer is self and not self._held_bytes
        if budget.overdrawer and (has_repaid or not self.is_scarce):
            budget.overdrawer = None
            budget.waiting.unpark_all()

    async def checkpoint(self) -> None:
        """Let other tasks run, and wait until the read may grow. Raises ``NoMemory``."""
        await trio.lowlevel.checkpoint()
        if self._held_bytes <= self._allowed_bytes:
            return
        with trio.move_on_after(MAX_WAIT_S) as scope:
            while self.budget.overdrawer not in {None, self}:
                await self.budget.waiting.park()
        if scope.cancelled_caught:
            raise NoMemory(f"other reads have held the memory for {MAX_WAIT_S:g} s")
        if self.is_scarce and self._held_bytes:
            self.budget.overdrawer = self
        self._allowed_bytes = self._held_bytes + OWN_BYTES

    def close(self) -> None:
        """Return all memory."""
        self.add(-self._held_bytes)
        self._is_closed = True
