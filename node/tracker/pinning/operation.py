"""A pin or an unpin that a tracker has not finished."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import KW_ONLY, dataclass, field
from time import time_ns
from typing import Final

import trio

from node.tracker.interface import ANY_ERROR, TrackerStatus
from pinstate.pin import Pin

_MAX_DAEMON_STOPS: Final = 3


@dataclass(slots=True, eq=False)
class Operation:
    """A pin or an unpin that is queued, is running or has failed.

    ``operation_queue`` writes the fields before ``KW_ONLY`` to disk, so msgpack must be able to encode them.
    """

    cid: bytes
    is_pin: bool
    is_priority: bool = False
    """Whether it is a new pin that has not failed often."""
    is_slow: bool = False
    """Whether it failed before, or fetched nothing while others waited."""
    attempts: int = 0
    error: str = ""
    """Why the last attempt failed."""
    has_kept_error: bool = False
    """Whether this operation is queued for a retry, and ``error`` still describes its last attempt."""
    is_incomplete: bool = False
    """Whether it has failed because a block below its root did not arrive."""
    lacks_root: bool = False
    """Whether it waits for its root block, or has failed during that wait."""
    has_late_root: bool = False
    """Whether this pin had to wait for its root block. If so, its other blocks are probably missing, too."""
    daemon_stops: int = 0
    """The number of attempts in a row during which the IPFS daemon has stopped."""
    most_blocks: int = 0
    """The highest block count of all attempts. An attempt that passes it resets ``daemon_stops``."""
    moved_time: float = 0
    """When this peer learned of ``moved``, on trio's clock. Earlier verifications do not count."""
    confirmed_time: float = 0
    """When the holders of the moved pin confirmed it, on trio's clock."""
    blocks: int = 0
    """The block count that an attempt must pass to make progress."""
    progress_time: float | None = None
    """When the first attempt began or the last new block arrived, on trio's clock."""
    is_held: bool = False
    """Whether the IPFS daemon has listed the content since this pin was queued."""
    _: KW_ONLY
    status: TrackerStatus = TrackerStatus.PIN_QUEUED
    since: int = field(default_factory=time_ns)
    """When the status began, in nanoseconds since 1970."""
    must_repeat: bool = False
    """Whether it was interrupted."""
    pin: Pin | None = None
    """The pin that a worker makes."""
    moved: Pin | None = None
    """For an unpin: the version of the pin that is allocated to others, or None if it was removed."""
    is_running: bool = False
    """Whether a worker or a batch has taken it. In a batch, it keeps the status of a queued pin."""
    lane: str = ""
    """The queue in which it waits on disk. This object is then only a copy."""
    _scope: trio.CancelScope | None = None

    def __post_init__(self) -> None:
        self._set_status(TrackerStatus.PIN_QUEUED, TrackerStatus.UNPIN_QUEUED)

    @property
    def has_failed(self) -> bool:
        """Whether it ended with an error."""
        return bool(self.status & ANY_ERROR)

    @property
    def needs_retry(self) -> bool:
        """Whether the last attempt of this operation has failed, and no retry has begun yet."""
        return self.has_failed or self.has_kept_error

    @property
    def may_kill_daemon(self) -> bool:
        """Whether this pin must not be repeated merely because the IPFS daemon has restarted."""
        return self.daemon_stops >= _MAX_DAEMON_STOPS

    @property
    def is_error(self) -> bool:
        """Whether users see an error status."""
        return bool(self.error) and (self.is_pin or self.has_failed)

    @property
    def reported_status(self) -> TrackerStatus:
        """The status for users. A pin that failed stays an error until a retry makes progress."""
        return TrackerStatus.PIN_ERROR if self.is_pin and self.error else self.status

    @property
    def is_queued_pin(self) -> bool:
        """Whether this operation is a pin that waits for a worker, with no error from an earlier attempt."""
        return self.reported_status == TrackerStatus.PIN_QUEUED

    @contextmanager
    def running(self, pin: Pin | None) -> Iterator[None]:
        """Mark the operation as running until the block ends. :meth:`interrupt` cancels the block."""
        self.pin, self.is_running = pin, True
        self.drop_kept_error()
        # Until a pin fails, the wait for its root belongs to the attempt that has missed it.
        self.attempts += not (self.lacks_root and self.attempts and not self.error)
        self._set_status(TrackerStatus.PINNING, TrackerStatus.UNPINNING)
        with trio.CancelScope() as self._scope:
            yield
        self._scope, self.is_running = None, False

    def interrupt(self) -> None:
        """Require that the running operation is repeated.

        A pin is cancelled. An unpin ends first: the daemon could still carry out a cancelled one, after
        the pin that follows.
        """
        self.must_repeat = True
        if self._scope is not None and self.is_pin:
            self._scope.cancel()

    def drop_kept_error(self) -> None:
        """Clear the error that this pin has kept while it was queued for a retry."""
        if self.has_kept_error:
            self.has_kept_error, self.error = False, ""

    def renew(self) -> None:
        """Forget that this pin has stalled or failed."""
        self.is_slow = self.is_incomplete = self.lacks_root = self.has_kept_error = False
        self.error, self.progress_time = "", None
        if self.has_failed:
            self._set_status(TrackerStatus.PIN_QUEUED, TrackerStatus.UNPIN_QUEUED)

    def await_root(self) -> None:
        """Mark this pin as one that is queued for its root block."""
        self.lacks_root, self.is_slow = True, False
        self.blocks = self.daemon_stops = 0
        self._set_status(TrackerStatus.PIN_QUEUED, TrackerStatus.UNPIN_QUEUED)
        if self.progress_time is None:
            self.progress_time = trio.current_time()

    def fail(self, error: str) -> None:
        """Mark the operation as failed."""
        self.error = error or "the IPFS daemon gave no reason"
        self._set_status(TrackerStatus.PIN_ERROR, TrackerStatus.UNPIN_ERROR)

    def _set_status(self, of_pin: TrackerStatus, of_unpin: TrackerStatus) -> None:
        self.status = of_pin if self.is_pin else of_unpin
        self.since = time_ns()
