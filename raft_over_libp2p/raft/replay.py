"""Tells when a server's state may be shown to a subscriber for the first time.

A server starts from its snapshot, or from nothing, and applies the rest of its log only when a leader has
confirmed it. A subscriber that started from that state would take everything after it for deleted.

Invariants
----------
- Once the replay is over, the state has every operation that this server applied before its start. A
  server applies only entries that its own disk has, so the end of the stored log covers them.
- If the server started without a log, the state also has all that the cluster had committed by then. The
  floor of ``gate.admission`` and ``HardState.catch_up_to`` cover that.
- The replay ends under any leader that commits an entry. Positions compare by term first, so a leader's
  first entry also passes stored entries that were never committed.

The second invariant does not hold for a founder (a server of the initial configuration) that has lost all
its files. Such a server cannot tell that its cluster exists, and a new cluster must yield its empty state
without a leader. So the server yields an empty state, unless a peer reveals the existing cluster in time.
"""

from typing import Final

import trio

from raft_over_libp2p.gate.admission import FIRST_ENTRY, log_end
from raft_over_libp2p.raft.driver import Driver
from raft_over_libp2p.storage.cluster_store import NO_FLOOR
from raft_over_libp2p.types import LogPosition

_FOUNDER_TIMEOUTS: Final = 3
"""Heartbeat timeouts that a founder waits for a sign of an existing cluster. It campaigns within two."""


class Replay:
    """The progress of ``driver`` since its start (``changes.Replay``)."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver

    @property
    def is_over(self) -> bool:
        driver = self._driver
        if driver.synced_with is not None or self._may_be_new:
            return True
        floor = driver.standing.record.floor
        if floor is None:
            return False
        goal = max(driver.opened_end, floor, driver.core.catch_up_to or NO_FLOOR)
        if goal == FIRST_ENTRY:  # That entry is a configuration, so there is nothing to apply.
            return not driver.is_restoring
        applied = LogPosition(driver.applied_term, driver.applied_index)
        return applied >= max(goal, FIRST_ENTRY)

    @property
    def _may_be_new(self) -> bool:
        """Whether this founder has seen no election yet, and no sign of an older cluster."""
        driver, standing = self._driver, self._driver.standing
        if standing.is_admitted or any(
            each.counts_your_vote for each in standing.greetings.values()
        ):
            return False
        core = driver.core_status()
        is_founder = driver.is_listed_as_founder or log_end(core) == FIRST_ENTRY
        # Without pre-votes, a founder that is alone raises its term by itself.
        return is_founder and (core.term <= FIRST_ENTRY.term or driver.config.pre_vote_disabled)

    async def wait(self) -> None:
        driver = self._driver
        listens_s = _FOUNDER_TIMEOUTS * driver.config.heartbeat_timeout_s
        with trio.move_on_at(driver.started_at + listens_s):
            while self._may_be_new:
                driver.check_running()
                await driver.published.changed()
        while not self.is_over:
            driver.check_running()
            await driver.published.changed()
