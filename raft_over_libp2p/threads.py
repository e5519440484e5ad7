"""Runs a blocking call in a thread that does not count against the program's limit.

trio's default limiter belongs to the program, whose threads may hold all of its tokens. So every call of
``trio.to_thread.run_sync`` in this project names a limiter. Code that must bound its threads keeps one.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

import trio

T = TypeVar("T")


async def run_in_thread(work: Callable[..., T], *arguments: object) -> T:
    """Start ``work`` in a thread at once, and return its result.

    A cancelled caller still waits for the thread. So there are never more threads than callers.
    """
    return await trio.to_thread.run_sync(work, *arguments, limiter=trio.CapacityLimiter(1))
