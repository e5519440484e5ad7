"""Runs async code that never suspends, so that blocking callers can share it with async ones."""

from collections.abc import AsyncGenerator, Awaitable, Generator


def run_now[T](awaitable: Awaitable[T]) -> T:
    """Run a coroutine without an event loop. It may block, but raises ``RuntimeError`` if it suspends."""
    try:
        next(awaitable.__await__())
    except StopIteration as end:
        result: T = end.value
        return result
    raise RuntimeError("a coroutine of a blocking client tried to use an event loop")


def iterate_now[T](items: AsyncGenerator[T]) -> Generator[T]:
    """Yield the items of an async generator that never suspends, and close it."""
    try:
        while True:
            yield run_now(anext(items))
    except StopAsyncIteration:
        return
    finally:
        run_now(items.aclose())
