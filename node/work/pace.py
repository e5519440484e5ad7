"""Makes a long scan rest between its pages, so that it does not slow the writes of users.

A write passes through the event loop dozens of times. A scan that only lets other tasks run between its
pages adds one page to each of these passes, and so takes nearly all of the time. Invariants:

1. In a stream of writes, a scan works for at most an eighth of the time, plus the time of one write.
2. A scan rests at most ``REST_PER_WRITE_S`` for each write. So a few writes a second slow it only a little.
"""

from typing import Final, Protocol

import trio

REST_FACTOR: Final = 7
REST_PER_WRITE_S: Final = 0.025
"""A client that waits for each answer can finish its next write in this time, which earns the next rest."""
MAX_REST_S: Final = 0.2
"""A page that took long has mostly waited, for example for a disk or for the reader of a list."""


class _Log(Protocol):
    @property
    def applied_index(self) -> int: ...


class Pace:
    """The rests of one scan, which begins now. The applied index of ``raft`` shows the writes."""

    def __init__(self, raft: _Log) -> None:
        self._raft = raft
        self._index = self._first_index = raft.applied_index
        self._working_from = trio.current_time()

    async def rest(self) -> None:
        """Call this after each page. It always lets other tasks run. The tasks of one scan rest together."""
        await trio.lowlevel.checkpoint()  # The scan's other tasks end their pages first.
        now, index = trio.current_time(), self._raft.applied_index
        if index != self._index and now >= self._working_from:
            writes, self._index = index - self._index, index
            earned_s = min(REST_FACTOR * (now - self._working_from), writes * REST_PER_WRITE_S)
            self._working_from = now + min(earned_s, MAX_REST_S)
        if now < self._working_from:
            await trio.sleep_until(self._working_from)

    def work_s(self, took_s: float) -> float:
        """Estimate the work in a paced scan that took ``took_s``. It may have run on another member."""
        writes = self._raft.applied_index - self._first_index
        return max(took_s / (1 + REST_FACTOR), took_s - writes * REST_PER_WRITE_S)
