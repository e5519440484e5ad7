"""End long, blocking work when the trio task that waits for it is cancelled."""

from __future__ import annotations

from contextlib import suppress

import trio


def check_cancelled() -> None:
    """Raise ``trio.Cancelled`` if this thread works for a cancelled ``trio.to_thread.run_sync``.

    In any other thread, this does nothing. So the same code serves offline commands.
    """
    with suppress(RuntimeError):
        trio.from_thread.check_cancelled()
