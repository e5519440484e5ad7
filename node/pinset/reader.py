"""Keeps the reads of a database away from the event loop, which also sends Raft's heartbeats.

One page of pins can take hundreds of reads, so pages are always read in a thread. A lookup by CID usually
takes less time than the switch to a thread. So lookups stay on the event loop while the disk is fast.

Invariants:

1. One call of :meth:`Reader.look_up_here` holds the event loop for ``MAX_HOLD_S`` and one more query.
2. After a query that took so long, all lookups go to threads for ``SLOW_PAUSE_RATIO`` times its duration.
3. A cancelled caller waits for its thread. So no thread uses an iterator or a table after its owner.
4. An inline reader uses no thread and no clock, and lets no other task run. Simulations depend on that.
"""

from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from itertools import islice
from time import monotonic

import trio

from node.pinset import limits


class Reader:
    """Runs blocking reads for the tasks of one event loop."""

    def __init__(self, *, is_inline: bool) -> None:
        self._is_inline = is_inline
        self._page_threads = trio.CapacityLimiter(limits.PAGE_THREADS)
        self._lookup_threads = trio.CapacityLimiter(limits.LOOKUP_THREADS)
        self._slow_until = 0.0
        self._query_cids = 1

    async def run[T](self, read: Callable[[], T]) -> T:
        """Return the result of ``read``, which must not use what other tasks change."""
        if self._is_inline:
            return read()
        return await trio.to_thread.run_sync(read, limiter=self._page_threads)

    def each[T](self, pages: Iterable[T], *, ahead: int = 1) -> Pages[T]:
        """Return ``pages`` for ``async for``. A thread takes up to ``ahead`` of them at a time."""
        return Pages(self, pages, 1 if self._is_inline else ahead)

    def look_up_here(self, fetch: Callable[[Sequence[bytes]], None], cids: Sequence[bytes]) -> int:
        """Pass ``cids`` to ``fetch`` in parts, while the disk is fast. Return the number of CIDs passed."""
        if self._is_inline:
            fetch(cids)
            return len(cids)
        done, now = 0, monotonic()
        deadline = now + limits.MAX_HOLD_S
        while done < len(cids) and self._slow_until <= now < deadline:
            part, began = cids[done : done + self._query_cids], now
            fetch(part)
            done, now = done + len(part), monotonic()
            if now - began > limits.MAX_HOLD_S:
                self._slow_until = now + (now - began) * limits.SLOW_PAUSE_RATIO
                self._query_cids = 1
            elif len(part) == self._query_cids:
                self._query_cids = min(2 * len(part), limits.QUERY_CIDS)
        return done

    async def look_up(
        self, fetch: Callable[[Sequence[bytes]], None], cids: Sequence[bytes]
    ) -> None:
        """Pass all ``cids`` to ``fetch``. Other tasks run only if that needs a thread."""
        done = self.look_up_here(fetch, cids)
        for start in range(done, len(cids), limits.QUERY_CIDS):
            part = cids[start : start + limits.QUERY_CIDS]
            await trio.to_thread.run_sync(fetch, part, limiter=self._lookup_threads)


class Pages[T](AsyncIterator[T]):
    """The result of :meth:`Reader.each`. It may be left at any time, and needs no closing."""

    def __init__(self, reader: Reader, pages: Iterable[T], ahead: int) -> None:
        self._reader = reader
        self._pages = iter(pages)
        self._ahead = ahead
        self._taken: deque[T] = deque()

    async def __anext__(self) -> T:
        if not self._taken:
            await self._reader.run(self._take)
        if not self._taken:
            raise StopAsyncIteration
        return self._taken.popleft()

    def _take(self) -> None:
        # The deadline ends the read-ahead, so that a slow disk does not delay the first page.
        deadline = monotonic() + limits.MAX_HOLD_S
        for page in islice(self._pages, self._ahead):
            self._taken.append(page)
            if monotonic() > deadline:
                return
