"""Runs the transfers of blocks for pins that an IPFS daemon cannot fetch.

Invariants:

1. A key has at most one transfer, which waits or runs.
2. A transfer that needs more than ``_SHORT_S`` starts again on a worker for long transfers. So neither a
   large DAG nor a silent member holds up small content.
3. The pause after a transfer doubles, until the key is discarded.
4. Nothing is stored. The callers repeat their requests while a pin lacks blocks, also after a restart.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable
from typing import Final, Generic, TypeVar

import trio

from node.work.turns import Turns

K = TypeVar("K", bound=Hashable)

MAX_TRANSFERS: Final = 4096
"""The most transfers that wait or run, and the most keys whose pauses are remembered."""
_SHORT_AT_ONCE: Final = 8
_LONG_AT_ONCE: Final = 4
_SHORT_S: Final = 5.0
_FIRST_PAUSE_S: Final = 2.0
_LONGEST_PAUSE_S: Final = 60.0
_PAUSE_FACTOR: Final = 3
"""A pause is at least this many times as long as the transfer before it."""


class Transfers(Generic[K]):
    """The requested transfers, and the tasks that run them."""

    def __init__(self, transfer: Callable[[K], Awaitable[None]]) -> None:
        """Run ``transfer`` for each key. It may be cancelled at any time, and must raise nothing."""
        self._transfer = transfer
        self._short: Turns[K] = Turns()
        self._long: Turns[K] = Turns()
        self._requested: set[K] = set()
        self._running: dict[K, trio.CancelScope] = {}
        self._pauses: OrderedDict[K, tuple[float, float]] = OrderedDict()
        """The end and the length of the latest pause."""

    def request(self, key: K) -> None:
        """Queue a transfer, unless ``key`` has one or pauses, or too many wait."""
        is_due = trio.current_time() >= self._pauses.get(key, (-math.inf, 0))[0]
        if is_due and key not in self._requested and len(self._requested) < MAX_TRANSFERS:
            self._requested.add(key)
            self._short.put(key)

    def end_pause(self, key: K) -> None:
        """Accept the next request for ``key``."""
        self._pauses.pop(key, None)

    def discard(self, key: K) -> None:
        """Cancel the transfer of ``key``, and forget its pause."""
        self.end_pause(key)
        if key in self._running:
            self._running[key].cancel()
        elif key in self._requested:
            self._requested.remove(key)
            self._short.discard(key)
            self._long.discard(key)

    async def run(self) -> None:
        """Run transfers until cancelled."""
        async with trio.open_nursery() as nursery:
            for _ in range(_SHORT_AT_ONCE):
                nursery.start_soon(self._work, self._short, _SHORT_S)
            for _ in range(_LONG_AT_ONCE):
                nursery.start_soon(self._work, self._long, math.inf)

    async def _work(self, queue: Turns[K], limit_s: float) -> None:
        while True:
            [key] = await queue.take(1)
            began_at = trio.current_time()
            with trio.CancelScope() as self._running[key], trio.move_on_after(limit_s) as waiting:
                await self._transfer(key)
            if self._running.pop(key).cancel_called:
                self._requested.remove(key)
            elif waiting.cancelled_caught:
                self._long.put(key)
            else:
                self._requested.remove(key)
                self._pause(key, trio.current_time() - began_at)

    def _pause(self, key: K, worked_s: float) -> None:
        _, pause_s = self._pauses.pop(key, (0, 0))
        pause_s = min(max(_FIRST_PAUSE_S, 2 * pause_s), _LONGEST_PAUSE_S)
        self._pauses[key] = trio.current_time() + max(pause_s, _PAUSE_FACTOR * worked_s), pause_s
        if len(self._pauses) > MAX_TRANSFERS:
            self._pauses.popitem(last=False)
