"""The operations of a pin tracker, and the queue in which they wait for a worker."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from time import time_ns

import trio

from node.tracker.interface import ANY_ERROR, TrackerStatus
from pinstate.pin import Pin


@dataclass(slots=True, eq=False)
class Operation:
    """A pin or an unpin that is queued, is running or has failed."""

    cid: bytes
    is_pin: bool
    is_priority: bool = False
    """Whether it is a new pin that has not failed often."""
    is_slow: bool = False
    """Whether it failed before, or fetched nothing while others waited."""
    attempts: int = 0
    status: TrackerStatus = TrackerStatus.PIN_QUEUED
    since: int = field(default_factory=time_ns)
    """When the status began, in nanoseconds since 1970."""
    error: str = ""
    """Why the last attempt failed."""
    must_repeat: bool = False
    """Whether it was interrupted."""
    pin: Pin | None = None
    """The pin that a worker makes."""
    moved: Pin | None = None
    """For an unpin: the version of the pin that is allocated to others, or None if it was removed."""
    confirmed_time: float = 0
    """When the holders of the moved pin confirmed it, on trio's clock."""
    blocks: int = 0
    """The most blocks that an attempt has fetched."""
    progress_time: float | None = None
    """When the first attempt began or the last new block arrived, on trio's clock."""
    _scope: trio.CancelScope | None = None

    def __post_init__(self) -> None:
        self._set_status(TrackerStatus.PIN_QUEUED, TrackerStatus.UNPIN_QUEUED)

    @property
    def is_running(self) -> bool:
        """Whether a worker runs it."""
        return self._scope is not None

    @property
    def has_failed(self) -> bool:
        """Whether it ended with an error."""
        return bool(self.status & ANY_ERROR)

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
        self.pin = pin
        self.attempts += 1
        self._set_status(TrackerStatus.PINNING, TrackerStatus.UNPINNING)
        with trio.CancelScope() as self._scope:
            yield
        self._scope = None

    def interrupt(self) -> None:
        """Require that the running operation is repeated.

        A pin is cancelled. An unpin ends first: the daemon could still carry out a cancelled one, after
        the pin that follows.
        """
        self.must_repeat = True
        if self._scope is not None and self.is_pin:
            self._scope.cancel()

    def fail(self, error: str) -> None:
        """Mark the operation as failed."""
        self.error = error
        self._set_status(TrackerStatus.PIN_ERROR, TrackerStatus.UNPIN_ERROR)

    def _set_status(self, of_pin: TrackerStatus, of_unpin: TrackerStatus) -> None:
        self.status = of_pin if self.is_pin else of_unpin
        self.since = time_ns()


class OperationQueue:
    """Waiting operations. Pins with priority come first.

    Every second operation taken is the newest one. So a new pin does not wait until thousands of
    older ones are done.

    Operations wait until the first call of :meth:`resume`.
    """

    def __init__(self) -> None:
        self._priority_pins: OrderedDict[bytes, Operation] = OrderedDict()
        self._other_pins: OrderedDict[bytes, Operation] = OrderedDict()
        self._takes_newest = False
        self._is_paused = True
        self._workers = trio.lowlevel.ParkingLot()

    @property
    def pin_count(self) -> int:
        """The number of waiting pins."""
        return len(self._priority_pins) + len(self._other_pins)

    def pause(self) -> None:
        """Let the operations wait for :meth:`resume`."""
        self._is_paused = True

    def resume(self) -> None:
        """Give operations to the workers."""
        if self._is_paused:
            self._is_paused = False
            self._workers.unpark_all()

    def put(self, operation: Operation) -> None:
        """Add ``operation``, and wake a worker."""
        self._group(operation)[operation.cid] = operation
        self._workers.unpark()

    def discard(self, operation: Operation) -> None:
        """Remove ``operation`` if it waits here."""
        self._group(operation).pop(operation.cid, None)

    async def take(self) -> Operation:
        """Wait for an operation, and remove it from the queue."""
        while True:
            for group in (self._priority_pins, self._other_pins):
                if group and not self._is_paused:
                    self._takes_newest = not self._takes_newest
                    return group.popitem(last=self._takes_newest)[1]
            await self._workers.park()

    def _group(self, operation: Operation) -> OrderedDict[bytes, Operation]:
        return self._priority_pins if operation.is_priority else self._other_pins
