"""CIDs that wait for something, and are looked at again after growing pauses."""

from __future__ import annotations

import heapq
import math
from collections.abc import Awaitable, Callable

import trio

from node import limits


class Backlog:
    """A set of CIDs. :meth:`run` offers each of them again and again, until it is discarded."""

    def __init__(self) -> None:
        self._due: dict[bytes, float] = {}
        self._heap: list[tuple[float, bytes, float]] = []
        """Time, CID and the pause after it. An item counts only if ``_due`` has the same time."""
        self._waiting = trio.CancelScope()

    def __len__(self) -> int:
        return len(self._due)

    def __contains__(self, cid: bytes) -> bool:
        return cid in self._due

    def add(self, cid: bytes, *, after_s: float = 0) -> None:
        """Offer ``cid`` after ``after_s``, also if it has waited for long."""
        due = self._due[cid] = trio.current_time() + after_s
        pause_s = min(
            max(2 * after_s, limits.FIRST_BACKLOG_PAUSE_S), limits.LONGEST_BACKLOG_PAUSE_S
        )
        heapq.heappush(self._heap, (due, cid, pause_s))
        self._waiting.deadline = min(self._waiting.deadline, due)

    def discard(self, cid: bytes) -> None:
        """Offer ``cid`` no more."""
        self._due.pop(cid, None)

    async def run(self, offer: Callable[[list[bytes]], Awaitable[None]], batch_pins: int) -> None:
        """Call ``offer`` with the CIDs that are due, until cancelled."""
        while True:
            with trio.move_on_at(self._heap[0][0] if self._heap else math.inf) as self._waiting:
                await trio.sleep_forever()
            now, batch = trio.current_time(), []
            for _ in range(min(batch_pins, len(self._heap))):
                if self._heap[0][0] > now:
                    break
                due, cid, pause_s = heapq.heappop(self._heap)
                if self._due.get(cid) == due:
                    batch.append(cid)
                    self.add(cid, after_s=pause_s)
            if batch:
                await offer(batch)
