"""Reads the iterable that a caller has given, in batches."""

import time
from collections.abc import (
    AsyncIterable,
    AsyncIterator,
    Awaitable,
    Callable,
    Iterable,
    Iterator,
)
from typing import Final

from node.api.errors import InvalidRequest

FILL_S: Final = 0.2
"""A batch ends with the first item that arrives after this time, so a slow source is not kept waiting."""
_IN_MEMORY: Final = (list, tuple, set, frozenset, dict)


class Batches[T]:
    """Takes items only when they are needed, and loses none. A sync iterable never blocks an event loop."""

    def __init__(
        self,
        items: Iterable[T] | AsyncIterable[T],
        size: int,
        now: Callable[[], float],
        run_blocking: Callable[[Callable[[], None]], Awaitable[None]],
    ) -> None:
        """Raise ``InvalidRequest`` if ``items`` is a single item."""
        is_iterable = isinstance(items, Iterable | AsyncIterable)
        if not is_iterable or isinstance(items, str | bytes | bytearray | memoryview):
            raise InvalidRequest(
                f"expected an iterable of CIDs, not {type(items).__name__}; put a single CID in a list"
            )
        self._items = items
        self._size = size
        self._now = now
        self._run_blocking = run_blocking
        self._rest: Iterator[T] | None = None
        self._async_rest: AsyncIterator[T] | None = None
        self._has_ended = False
        self._error: Exception | None = None

    async def take(self) -> list[T]:
        """Return the next items, or none at the end. An error of the iterable follows the items before it."""
        batch: list[T] = []
        if not self._has_ended:
            self._has_ended = True
            try:
                if isinstance(self._items, AsyncIterable):
                    await self._fill_async(self._items, batch)
                elif type(items := self._items) in _IN_MEMORY:
                    self._fill(items, batch, lambda: 0)
                else:  # The clock of an event loop cannot be read in a worker thread.
                    await self._run_blocking(lambda: self._fill(items, batch, time.monotonic))
            except Exception as error:  # noqa: BLE001 - raised after the batch
                self._error = error
        if self._error is not None and not batch:
            raise self._error
        return batch

    def _fill(self, items: Iterable[T], batch: list[T], now: Callable[[], float]) -> None:
        deadline = now() + FILL_S
        if self._rest is None:
            self._rest = iter(items)
        for item in self._rest:
            batch.append(item)
            if len(batch) == self._size or now() > deadline:
                self._has_ended = False
                return

    async def _fill_async(self, items: AsyncIterable[T], batch: list[T]) -> None:
        deadline = self._now() + FILL_S
        if self._async_rest is None:
            self._async_rest = aiter(items)
        while True:
            try:
                batch.append(await anext(self._async_rest))
            except StopAsyncIteration:
                return
            if len(batch) == self._size or self._now() > deadline:
                self._has_ended = False
                return
