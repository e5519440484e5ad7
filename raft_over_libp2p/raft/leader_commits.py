"""Tracks how recent a follower's knowledge of the commit index of a Go leader is.

A Go leader sends its commit index with each AppendEntries, and when idle every one or two
``CommitTimeout``. Its heartbeats carry none. They continue while it backs off from a follower for ten
seconds or more, so contact with the leader does not show that the follower is up to date.
"""

import math
from typing import Final

from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.types import NO_INDEX, Index

GO_APPENDS_IN_FLIGHT: Final = 2
"""hashicorp/raft's ``DefaultMaxRPCsInFlight``. It builds a third request only after a response."""


class LeaderCommits:
    """Counts the leader's requests that state a commit index, and notices pauses between them."""

    def __init__(self) -> None:
        self.count = 0
        self.awaited_count = 0
        """Callers wait until :attr:`count` reaches this number."""
        self._overdue_at = -math.inf
        self._index_after_pause = NO_INDEX

    def add(self, commit_index: Index, config: RaftConfig, now: float) -> bool:
        """Record a request, and return whether a caller waits for it."""
        if now > self._overdue_at:
            self._index_after_pause = commit_index
        self._overdue_at = now + config.heartbeat_timeout_s + 2 * config.commit_timeout_s
        self.count += 1
        return self.count <= self.awaited_count

    def expect_fresh(self) -> int:
        """Return the :attr:`count` of the first request that the leader cannot have built yet."""
        self.awaited_count = self.count + GO_APPENDS_IN_FLIGHT + 1
        return self.awaited_count

    def is_stalled(self, applied_index: Index, now: float) -> bool:
        """Return whether the requests pause, or the commits of the last pause are not applied yet."""
        return now > self._overdue_at or applied_index < self._index_after_pause
