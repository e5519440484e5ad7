"""The clock that dates pins, and with which a pin's date must be compared."""

import math
from collections.abc import Awaitable, Callable
from typing import Final

import trio

from node import limits
from pinstate.pin import NANOSECONDS_PER_S
from raft_over_libp2p.deadlines import time_left_s

TOLERANCE_NS: Final = round(limits.CLOCK_TOLERANCE_S * NANOSECONDS_PER_S)
_JUMP_NS: Final = NANOSECONDS_PER_S
"""A clock that has moved this far against trio's was set, or its machine has slept."""


class PinClock:
    """This peer's clock, or the time of the voters if they have shown that this clock is off.

    A *reading* is a clock's time minus trio's, so it stays valid if this peer's clock is set. Invariants:

    1. A clock within ``CLOCK_TOLERANCE_S`` of the voters' time is used as it is.
    2. After a jump, this peer's clock counts until the next comparison. trio's clock stops while a machine
       sleeps, so the voters' earlier reading may be the wrong one.
    """

    def __init__(self, clock: Callable[[], int]) -> None:
        self._clock = clock
        self._own = math.inf
        """This peer's reading in the latest comparison."""
        self.reference: int | None = None
        """The reading that the voters have agreed on."""
        self.compare: Callable[[float], Awaitable[None]] | None = None
        """``Clocks`` supplies this function for :meth:`check`. A tracker without members has none."""

    def __call__(self) -> int:
        """Return the time in nanoseconds since 1970."""
        return self._clock() + self.correction_ns

    @property
    def correction_ns(self) -> int:
        """The voters' time minus this peer's, or 0 unless this peer's clock is known to be off."""
        if self.reference is None or self.has_jumped(own := self.read()):
            return 0
        return self.reference - own if abs(self.reference - own) > TOLERANCE_NS else 0

    @property
    def reached_ns(self) -> int:
        """A time that a majority of the voters has reached, or 0 if none is known.

        A write drops an expired name only by this time, because this peer's own clock may be ahead.
        """
        if self.reference is None or self.has_jumped(self.read()):
            return 0
        return self.reference + elapsed_ns()

    def read(self) -> int:
        """Return the reading of this peer's clock."""
        return self._clock() - elapsed_ns()

    def has_jumped(self, own: int) -> bool:
        """Tell whether this peer's clock, whose reading is ``own``, has jumped since the last comparison."""
        return abs(own - self._own) > _JUMP_NS

    def note(self, own: int, reference: int | None) -> None:
        """Take the result of a comparison, unless this peer's clock has jumped since it read ``own``."""
        if abs(self.read() - own) <= _JUMP_NS:
            self._own, self.reference = own, reference

    async def check(self, deadline: float = math.inf) -> None:
        """Compare this peer's clock with the voters', if that has not happened since it started or jumped.

        The wait takes at most half of the time until ``deadline``, so that the caller's write does not fail.
        """
        if self.compare:
            await self.compare(min(limits.CLOCK_WAIT_S, time_left_s(deadline) / 2))


def elapsed_ns() -> int:
    """Return the time of trio's clock."""
    return round(trio.current_time() * NANOSECONDS_PER_S)
