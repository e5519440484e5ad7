"""Limits the reads of content that run or wait at the same time.

Invariants:

1. At most ``MAX_READS`` reads run. Others wait in the order of their arrival.
2. Running and waiting reads together use at most half of the server's connections.
3. A read waits at most ``MAX_WAIT_S``.
4. While a read waits, a client that is slower than ``MIN_BYTES_PER_S`` loses its place. Otherwise only
   the server's limit for stalled clients applies.
5. Socket buffers hide how much a client has read. So a write times out only ``STALLED_S`` after a client
   at ``MIN_BYTES_PER_S`` would have read all bytes sent so far.
"""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Final

import trio

from node.api.content_request import TOO_MANY_READS
from node.http.errors import RETRY_SOON, APIError

MAX_READS: Final = 16
MAX_WAIT_S: Final = 30.0
STALLED_S: Final = 5.0
MIN_BYTES_PER_S: Final = 16 * 1024
MAX_WRITE_S: Final = 300.0
"""Linux reopens the window of a full 32 MiB receive buffer only after the client has read megabytes.
That takes minutes at ``MIN_BYTES_PER_S``."""


def send_deadline(previous: float, size_bytes: int) -> float:
    """Return the time by which a client at ``MIN_BYTES_PER_S`` has read a write of ``size_bytes``.

    ``previous`` is the deadline of the preceding write.
    """
    now = trio.current_time()
    return min(max(previous, now) + size_bytes / MIN_BYTES_PER_S, now + MAX_WRITE_S)


class ReadPlaces:
    """The places of one server."""

    def __init__(self) -> None:
        self._places = trio.CapacityLimiter(MAX_READS)
        self._waiting = 0
        self._sending: dict[trio.CancelScope, float] = {}
        """The reads that wait for their clients, and when each client should have taken its bytes."""

    @asynccontextmanager
    async def place(self, max_connections: int) -> AsyncIterator[None]:
        """Hold a place during the block, or raise ``APIError`` if none becomes free."""
        self._places.total_tokens = max(min(MAX_READS, max_connections // 4), 1)
        try:
            self._places.acquire_nowait()
        except trio.WouldBlock:
            await self._wait(max_connections // 2 - self._places.borrowed_tokens)
        try:
            yield
        finally:
            self._places.release()

    @contextmanager
    def sending(self, due_at: float) -> Iterator[trio.CancelScope]:
        """Wrap a socket write. Cancel it ``STALLED_S`` after ``due_at``, if other reads are queued."""
        with trio.CancelScope() as scope:
            self._sending[scope] = due_at
            self._set_deadline(scope)
            try:
                yield scope
            finally:
                del self._sending[scope]

    async def _wait(self, max_waiting: int) -> None:
        if self._waiting < max_waiting:
            self._count_waiting(1)
            try:
                with trio.move_on_after(MAX_WAIT_S):
                    await self._places.acquire()
                    return
            finally:
                self._count_waiting(-1)
        raise APIError(503, TOO_MANY_READS, headers=RETRY_SOON)

    def _count_waiting(self, change: int) -> None:
        self._waiting += change
        for scope in self._sending:
            self._set_deadline(scope)

    def _set_deadline(self, scope: trio.CancelScope) -> None:
        scope.deadline = self._sending[scope] + STALLED_S if self._waiting else math.inf
