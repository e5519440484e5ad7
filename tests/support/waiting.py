"""Waits for a condition that no event announces. Every wait has a limit."""

import time
from collections.abc import Callable
from inspect import isawaitable
from typing import Any, Final

import trio

PATIENCE_S: Final = 40.0


def until(
    find: Callable[[], Any],
    holds: Callable[[Any], object] = bool,
    *,
    within_s: float = PATIENCE_S,
    every_s: float = 0.05,
    explain: Callable[[], object] = str,
) -> Any:
    """Call ``find`` until ``holds`` accepts its result, and return that result. This blocks the thread.

    After ``within_s``, the test fails with the last result and with what ``explain`` returns.
    """
    deadline = time.monotonic() + within_s
    while not holds(found := find()):
        if time.monotonic() >= deadline:
            raise _gave_up(within_s, found, explain())
        time.sleep(every_s)
    return found


async def eventually(
    find: Callable[[], Any],
    holds: Callable[[Any], object] = bool,
    *,
    within_s: float = PATIENCE_S,
    every_s: float = 0.05,
    explain: Callable[[], object] = str,
) -> Any:
    """Wait as :func:`until` does, on trio's clock. An async ``find`` is cancelled after ``within_s``."""
    found = None
    with trio.move_on_after(within_s):
        while True:
            result = find()
            found = await result if isawaitable(result) else result
            if holds(found):
                return found
            await trio.sleep(every_s)
    raise _gave_up(within_s, found, explain())


def _gave_up(within_s: float, found: object, explanation: object) -> AssertionError:
    return AssertionError(f"after {within_s:g} s, the result is still {found!r}\n{explanation}")
