"""The budget of memory that all reads of a peer share.

One part is for blocks that are read ahead. A read can do without these, so it never waits for that part.
The other part is for what a walk needs: the links that it has yet to follow, and the CIDs that it has seen.

Invariants:

1. A read draws on the part for walks only beyond ``OWN_BYTES``. So ordinary reads never wait for large ones.
2. While the part for walks is used up, only one walk grows further. So the walks cannot all wait for
   each other, and each DAG that can be read alone can also be read beside others.
3. A read that has sent nothing waits at most ``MAX_WAIT_S`` at a time. Any other read waits until its
   client gives up, because an error would cut that client off.
4. A read returns all its memory when it ends.
5. A paused read holds nothing of the part for reading ahead. Afterwards it reads ahead only about a quarter
   of what it has sent since. A slow client pauses often, and each pause wastes what was read ahead.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

import trio

from node.unixfs.errors import NoMemory

AHEAD_BYTES: Final = 48 * 1024 * 1024
WALKS_BYTES: Final = 48 * 1024 * 1024
OWN_BYTES: Final = 4 * 1024 * 1024
"""The memory of a read outside of the budget. It fits the largest folder that Kubo does not shard."""
STEP_BYTES: Final = 512 * 1024
"""A large read asks for room only when it has grown by this much. The files in its folders need less."""
MAX_WAIT_S: Final = 120.0
_RESUMED_WINDOW_BYTES: Final = 64 * 1024


@dataclass(slots=True, eq=False)
class Budget:
    """The free memory of both parts. Memory is counted after it is taken, so a part can be overdrawn."""

    ahead_bytes: int = AHEAD_BYTES
    walks_bytes: int = WALKS_BYTES
    overdrawer: Share | None = None
    """The read that may grow although the part for walks is used up."""
    waiting: trio.lowlevel.ParkingLot = field(default_factory=trio.lowlevel.ParkingLot)
    decoding: trio.Lock = field(default_factory=trio.Lock)
    """Lets one read at a time decode a block without a pause. Many at once would delay heartbeats."""


class Share:
    """Counts the memory that the walks of one read need. Close it when the read ends."""

    def __init__(self, budget: Budget | None = None) -> None:
        self.budget = budget or Budget()
        self.has_sent = self.is_paused = False
        self.window_bytes = math.inf
        """How far the read may read ahead, within the other limits."""
        self.on_pause: list[Callable[[], None]] = []
        """Each of these drops blocks that were read ahead."""
        self.largest_block_bytes = self.cached_bytes = 0
        self._listed_bytes = 0
        self._held_bytes = 0
        self._allowed_bytes = 0
        """How much the read may draw without asking."""
        self._is_closed = False

    @property
    def is_scarce(self) -> bool:
        """Whether the part for walks is used up. A walk should then forget what only saves it work."""
        return self.budget.walks_bytes <= 0

    @property
    def _drawn_bytes(self) -> int:
        return max(self._held_bytes - OWN_BYTES, 0)

    @property
    def holds_up_others(self) -> bool:
        """Whether walks wait for memory of which this read has a part."""
        return bool(self._drawn_bytes and self.budget.waiting)

    @property
    def kept_bytes(self) -> int:
        """An estimate of the read's memory outside of the budget. A block is kept raw and decoded."""
        own_bytes = min(self._held_bytes, OWN_BYTES) + self._listed_bytes * self.is_paused
        return own_bytes + self.cached_bytes + 2 * self.largest_block_bytes

    def add_listed(self, size_bytes: int) -> None:
        """Count entries that were listed ahead. A pause cannot drop them, so they then count as kept."""
        self._listed_bytes += size_bytes
        if not self.is_paused:
            self.budget.ahead_bytes -= size_bytes

    def pause(self) -> None:
        """Give back what was read ahead. Call this between two chunks, at most once."""
        for drop in self.on_pause:
            drop()
        self.is_paused, self.window_bytes = True, _RESUMED_WINDOW_BYTES
        self.budget.ahead_bytes += self._listed_bytes

    def resume(self, sent_bytes: int) -> None:
        """Note that the client has taken a chunk of ``sent_bytes``, and wants the next."""
        if self.is_paused:
            self.is_paused = False
            self.budget.ahead_bytes -= self._listed_bytes
        self.window_bytes += sent_bytes // 4

    def add(self, size_bytes: int) -> None:
        """Count memory that the read has taken. A negative size returns memory."""
        if self._is_closed:  # A cancelled task that read ahead can end after its read.
            return
        budget, before_bytes = self.budget, self._drawn_bytes
        self._held_bytes += size_bytes
        if (drawn_bytes := self._drawn_bytes) == before_bytes:
            return
        self._allowed_bytes = min(self._allowed_bytes, drawn_bytes + STEP_BYTES)
        budget.walks_bytes -= drawn_bytes - before_bytes
        has_repaid = budget.overdrawer is self and not drawn_bytes
        if budget.overdrawer and (has_repaid or not self.is_scarce):
            budget.overdrawer = None
            budget.waiting.unpark_all()

    async def checkpoint(self) -> None:
        """Let other tasks run, and wait until the read may grow. Raises ``NoMemory``."""
        await trio.lowlevel.checkpoint()
        if self._drawn_bytes <= self._allowed_bytes:
            return
        with trio.move_on_after(math.inf if self.has_sent else MAX_WAIT_S) as scope:
            while self.budget.overdrawer not in {None, self}:
                await self.budget.waiting.park()
        if scope.cancelled_caught:
            raise NoMemory(f"other reads have held the memory for {MAX_WAIT_S:g} s")
        if self.is_scarce and self._drawn_bytes:
            self.budget.overdrawer = self
        self._allowed_bytes = self._drawn_bytes + STEP_BYTES

    def close(self) -> None:
        """Return all memory."""
        self.add(-self._held_bytes)
        self.on_pause.clear()  # A cycle of references would keep blocks until a garbage collection.
        self._is_closed = True
