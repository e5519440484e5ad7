"""Pauses that grow exponentially."""

from collections.abc import Iterator
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Backoff:
    """The pauses between attempts. An iteration yields them in seconds, without end."""

    first_s: float
    longest_s: float
    growth: float = 2.0

    def after(self, pause_s: float) -> float:
        """Return the pause that follows ``pause_s``. The first pause follows 0."""
        return min(max(self.first_s, self.growth * pause_s), self.longest_s)

    def __iter__(self) -> Iterator[float]:
        pause_s = 0.0
        while True:
            yield (pause_s := self.after(pause_s))
