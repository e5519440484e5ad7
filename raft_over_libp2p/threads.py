"""Runs a blocking call in a thread that does not count against the program's limit, or waits for a thread.

trio's default limiter belongs to the program, whose threads may hold all of its tokens. So every call of
``trio.to_thread.run_sync`` in this project names a limiter. Code that must bound its threads keeps one.
"""

from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress

import trio


def check_trio(name: str, advice: str) -> None:
    """Raise ``RuntimeError`` unless the caller is a trio task. ``advice`` says what to do without trio."""
    if not trio.lowlevel.in_trio_task():
        raise RuntimeError(f"{name} needs trio; in asyncio or without an event loop, {advice}")


async def run_in_thread[T](work: Callable[..., T], *arguments: object) -> T:
    """Start ``work`` in a thread at once, and return its result.

    A cancelled caller still waits for the thread. So there are never more threads than callers.
    """
    return await trio.to_thread.run_sync(work, *arguments, limiter=trio.CapacityLimiter(1))


async def result_of[T](future: Future[T]) -> T:
    """Wait in trio until another thread has completed ``future``, and return its result."""
    token, has_ended = trio.lowlevel.current_trio_token(), trio.Event()

    def wake(_: object) -> None:
        with suppress(trio.RunFinishedError):
            token.run_sync_soon(has_ended.set)

    future.add_done_callback(wake)
    await has_ended.wait()
    return future.result()
