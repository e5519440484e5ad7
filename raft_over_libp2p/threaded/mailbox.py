"""Passes work to the thread of an event loop, with one wake-up for all that arrives meanwhile."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from contextlib import suppress


class Mailbox:
    """Runs the posted functions in order. ``schedule`` makes the event loop call its argument."""

    def __init__(self, schedule: Callable[[Callable[[], object]], object]) -> None:
        self._schedule = schedule
        self._posted: deque[tuple[Callable[..., object], tuple[object, ...]]] = deque()
        self._is_scheduled = False

    def post(self, function: Callable[..., object], *arguments: object) -> None:
        """Have ``function`` called soon. Any thread may call this."""
        self._posted.append((function, arguments))
        if not self._is_scheduled:
            self._is_scheduled = True
            self._schedule(self._run_posted)

    def _run_posted(self) -> None:
        self._is_scheduled = False  # First, so that a function that is posted now is not missed.
        with suppress(IndexError):  # The queue is empty.
            while True:
                function, arguments = self._posted.popleft()
                function(*arguments)
