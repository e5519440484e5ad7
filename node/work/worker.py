"""Repeats one step in the background."""

import math
from collections.abc import Awaitable, Callable
from typing import Final

import trio

from node.work.backoff import Backoff
from node.work.task import EXPECTED_ERRORS, BackgroundTask, Errors

_RETRY: Final = Backoff(1.0, 30.0)


class Worker(BackgroundTask):
    """Calls the function ``step`` periodically. :meth:`wake` triggers the next call early.

    A step that returns is a success. So the step after a failure must try the failed work again, or
    ``has_failed_work`` must report that work. A step that waits for its own work has an interval of 0.
    """

    def __init__(
        self,
        name: str,
        step: Callable[[], Awaitable[float | None]],
        *,
        errors: Errors = EXPECTED_ERRORS,
        interval_s: float = math.inf,
        delay_s: float = 0.0,
        retry: Backoff = _RETRY,
        queue_length: Callable[[], int | None] = lambda: None,
        has_failed_work: Callable[[], bool] = lambda: False,
        at_once: int = 1,
    ) -> None:
        """Create the worker.

        Args:
            name: see ``BackgroundTask``.
            step: does the work. If it returns seconds, they replace the next interval.
            errors: see ``BackgroundTask``.
            interval_s: the pause after a success.
            delay_s: the pause before the first step.
            retry: the pauses after failures.
            queue_length: counts the items that wait for the step.
            has_failed_work: while it returns True, a success does not end a series of failures.
            at_once: the number of steps that run side by side, each with pauses of its own.

        """
        super().__init__(name, step, errors)
        self._step = step
        self._interval_s = interval_s
        self._delay_s = delay_s
        self.retry = retry
        """The pauses after failed steps. The owner may replace them to suit the cause of a failure."""
        self._queue_length = queue_length
        self._has_failed_work = has_failed_work
        self._at_once = at_once
        self._woken = trio.Event()

    @property
    def queue_length(self) -> int | None:
        return self._queue_length()

    def wake(self) -> None:
        """Skip the present or the next interval. The pause after a failure still applies."""
        self._woken.set()

    async def run(self) -> None:
        """Repeat the step until cancelled."""
        async with trio.open_nursery() as nursery:
            for _ in range(self._at_once):
                nursery.start_soon(self._repeat, name=self.name)

    async def run_until_success(self) -> None:
        """Repeat the step until it returns."""
        for pause_s in self.retry:
            if await self._attempt() is not None:
                return
            await trio.sleep(pause_s)

    async def _repeat(self) -> None:
        due_at, retry_s = trio.current_time() + self._delay_s, 0.0
        while True:
            if due_at > trio.current_time():
                with trio.move_on_at(due_at):
                    await self._woken.wait()
            if self._woken.is_set():
                self._woken = trio.Event()
            wait_s = await self._attempt()
            retry_s = self.retry.after(retry_s) if wait_s is None else 0.0
            due_at = trio.current_time() + (wait_s or 0.0)
            await trio.sleep(retry_s)

    async def _attempt(self) -> float | None:
        """Run the step. Return the next interval, or None after a failure."""
        try:
            wait_s = await self._step()
        except* self._errors as errors:
            self._note_failure(errors)
        else:
            self._note_success(ends_failures=not self._has_failed_work())
            return self._interval_s if wait_s is None else wait_s
        return None
