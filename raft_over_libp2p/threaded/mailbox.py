"""Passes work to the thread of an event loop, with one wake-up for all that arrives meanwhile."""

from collections import deque
from collections.abc import Callable
from contextlib import suppress


class Mailbox:
    """Runs the posted functions in order. ``schedule`` makes the event loop call its argument."""

    def __init__(self, schedule: Callable[[Callable[[], object]], object]) -> None:
        self._schedule = schedule
        self._posted: deque[tuple[Callable[..., object], tuple[object, ...]]] = deque()
        self._latest_run = object()
        self._scheduled_after: object = None
        """If this is ``_latest_run``, the next run is scheduled."""

    def post(self, function: Callable[..., object], *arguments: object) -> None:
        """Have ``function`` called soon. Any thread may call this."""
        self._posted.append((function, arguments))
        run = self._latest_run
        if self._scheduled_after is not run:
            self._schedule(self._run_posted)
            self._scheduled_after = run  # Last, because Ctrl-C can interrupt at any point.

    def _run_posted(self) -> None:
        self._latest_run = object()  # First, so that a function that is posted now is not missed.
        with suppress(IndexError):  # The queue is empty.
            while True:
                function, arguments = self._posted.popleft()
                function(*arguments)
