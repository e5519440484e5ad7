"""The time limits and the clock that all methods of a cluster share."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from node import limits
from node.api.errors import OutcomeUnknown, Unavailable
from node.api.pin_query import checked_seconds
from node.api.waiting import FIRST_POLL_S


class Calls(ABC):
    """The base of each group of methods of ``Cluster``."""

    _timeout_s: float = limits.CLUSTER_CALL_S
    """The default of ``timeout_s``. A subclass may set another."""

    def _call_s(self, timeout_s: float | None) -> float:
        """Return the time for one request. A wait or an upload may take longer."""
        given_s = self._timeout_s if timeout_s is None else checked_seconds("timeout_s", timeout_s)
        return min(given_s, limits.MAX_OPERATION_TIMEOUT_S)

    def _deadline(self, timeout_s: float | None, *, is_long: bool) -> float:
        if timeout_s is None:
            timeout_s = max(self._timeout_s, limits.CLUSTER_WAIT_S if is_long else 0)
        return self._now() + checked_seconds("timeout_s", timeout_s)

    def _left_s(self, deadline: float) -> float:
        return max(deadline - self._now(), FIRST_POLL_S)

    def _poll_s(self, deadline: float) -> float:
        """Return the time for a poll. The last poll of a wait gets enough to tell the reason."""
        return self._call_s(max(deadline - self._now(), limits.CLIENT_POLL_S))

    @abstractmethod
    def _now(self) -> float:
        """Return the seconds of a monotonic clock."""

    @abstractmethod
    async def _sleep(self, seconds: float) -> None:
        """Wait for this time on the clock of ``_now``."""

    @abstractmethod
    async def _run_blocking[T](self, call: Callable[[], T]) -> T:
        """Return the result of ``call``, which reads files. A read of a pipe may block for ever."""


@contextmanager
def reading() -> Iterator[None]:
    """Report a read that got no answer as Unavailable. A read has no outcome that could be unknown."""
    try:
        yield
    except OutcomeUnknown as error:
        raise Unavailable(str(error), status=error.status) from error
