"""Closes iterators that are left early."""

from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator
from contextlib import asynccontextmanager


@asynccontextmanager
async def closing[T: AsyncIterable[object]](items: T) -> AsyncIterator[T]:
    """Close ``items`` at the end of the block if they come from an async generator.

    Otherwise a generator that is left early would run its ``finally`` blocks only when it is
    garbage-collected. ``contextlib.aclosing`` does the same, but does not accept other iterators.
    """
    try:
        yield items
    finally:
        if isinstance(items, AsyncGenerator):
            await items.aclose()
