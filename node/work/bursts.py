"""Lets a task that follows the pinset take a burst of writes in batches.

A task that woke for each write would delay the next write of a client. Invariants:

1. The first change after a quiet time is handled at once. A later one waits at most ``PAUSE_S``.
2. A reader does not wait for the pause. It first handles the change that ``Changes.take`` returns.
3. No pause follows a large change, because ``Changes`` forgets the operations if too many gather.
"""

from collections.abc import Sized
from typing import Final

import trio

PAUSE_S: Final = 0.1
_LARGE_OPS: Final = 512


async def gather_after(ops: Sized | None) -> None:
    """Let the next writes gather. Call this after handling the ``ops`` of a change."""
    if ops is not None and len(ops) < _LARGE_OPS:
        await trio.sleep(PAUSE_S)
