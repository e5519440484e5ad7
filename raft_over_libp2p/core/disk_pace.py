"""Measures how long a disk takes for a write. The rules for slow disks (mixed-cluster rule 23):

1. No measured time decides what is committed or who may vote. Times only lengthen waits.
2. A leader steps aside for its disk only while the other voters commit without it.
3. A campaign outlasts the writes of its votes: the candidate waits for its own, and counts late ones.
4. A server that writes a vote supports no rival's pre-vote. So the first candidate finds free voters.
5. A server with a stalled disk grants no pre-vote, because its vote would not follow.
"""

import math
from typing import Final

STALL_TIMEOUTS: Final = 7
"""Election timeouts for which a leader or a candidate waits for its disk.

An entry that begins a segment of the log waits for four syncs, and each may take 1.5 timeouts."""
DISK_STALLED: Final = "this server stops leading: its disk is far slower than those of the others"
MAX_STRETCH: Final = 10
"""A slow disk lengthens a time limit to at most so many election timeouts."""
_RECENT_S: Final = 30.0


class DiskPace:
    """The duration of a disk's writes. One slow write does not count: the process may have been paused."""

    def __init__(self) -> None:
        self.usual_s = 0.0
        """The shorter duration of the latest two writes."""
        self._latest_s = 0.0
        self._ended_at = -math.inf

    def add(self, duration_s: float, now: float) -> None:
        """Record a write that has ended."""
        self.usual_s = min(duration_s, self._latest_s)
        self._latest_s, self._ended_at = duration_s, now

    def recent_s(self, now: float) -> float:
        """Return ``usual_s``, or 0 if no write has ended recently."""
        return self.usual_s if now - self._ended_at < _RECENT_S else 0.0
