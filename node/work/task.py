"""Records the results of a background task, and decides when its failures are a problem."""

import logging
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final, TypeAlias

import trio

from node.errors import NO_CAUSE, IPFSError
from raft_over_libp2p.errors import RaftError

FAILING_AFTER_S: Final = 120.0
"""A task is *failing* if the same work has failed for this time. An election or a restart takes less."""
FAILING_ATTEMPTS: Final = 3
"""The minimum number of these attempts. Two rare attempts could each meet a short outage."""
MAX_ERROR_CHARS: Final = 300

Errors: TypeAlias = tuple[type[Exception], ...]
EXPECTED_ERRORS: Final[Errors] = (RaftError, IPFSError)
"""By default, a task records these errors of Raft, the disk and the IPFS daemon, and then retries.

A task passes ``errors=()`` if it must handle them itself, because an aborted attempt would lose work."""


class TaskFailed(Exception):
    """An attempt left its work undone; the message tells an operator why. Every task expects this error."""


class BackgroundTask(ABC):
    """The name and the latest results of a task. Times are on trio's clock."""

    def __init__(self, name: str, work: Callable[..., object], errors: Errors) -> None:
        """Operators see ``name``. The task survives ``errors``, and logs as the module of ``work`` does."""
        self.name = name
        self.succeeded_at: float | None = None
        self.failed_at: float | None = None
        self.last_error = ""
        """It stays after a later success."""
        self.last_causes = NO_CAUSE
        self.total_failures = 0
        self.consecutive_failures = 0
        self.is_failing = False
        self._first_failed_at = 0.0
        self._logger = logging.getLogger(
            (work.func if isinstance(work, partial) else work).__module__
        )
        self._errors: Errors = (TaskFailed, *errors)

    @property
    @abstractmethod
    def queue_length(self) -> int | None:
        """The number of unfinished items; None if the task has no queue."""

    @abstractmethod
    async def run(self) -> None:
        """Work until cancelled."""

    def _note_success(self, *, ends_failures: bool) -> None:
        self.succeeded_at = trio.current_time()
        if ends_failures:
            self._end_failures()

    def _end_failures(self) -> None:
        if self.is_failing:
            self._logger.info("the background task %s no longer fails", self.name)
        self.consecutive_failures, self.is_failing = 0, False

    def _note_failure(self, error: Exception) -> None:
        error = first_error(error)
        self.failed_at = now = trio.current_time()
        text = (str(error) or type(error).__name__)[:MAX_ERROR_CHARS]
        self.last_error = text.encode(errors="replace").decode()  # A path need not be UTF-8.
        self.last_causes = error.causes if isinstance(error, IPFSError) else NO_CAUSE
        if not self.consecutive_failures:
            self._first_failed_at = now
        self.consecutive_failures += 1
        self.total_failures += 1
        lasts = now - self._first_failed_at >= FAILING_AFTER_S
        if lasts and self.consecutive_failures >= FAILING_ATTEMPTS and not self.is_failing:
            self.is_failing = True
            self._logger.warning("the background task %s keeps failing: %s", self.name, text)
        else:
            self._logger.debug("the background task %s failed: %s", self.name, text)


def first_error(error: Exception) -> Exception:
    """Return ``error``, or the first error inside it if it is a group."""
    return first_error(error.exceptions[0]) if isinstance(error, ExceptionGroup) else error


async def run_all(tasks: Iterable[BackgroundTask]) -> None:
    """Run ``tasks`` until cancelled."""
    async with trio.open_nursery() as nursery:
        for task in tasks:
            nursery.start_soon(task.run, name=task.name)
