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
- A founder that has only the first entry waits for a leader, unless it is the only voter. It may have lost
  all its files, and then cannot tell that its cluster exists.
"""

from raft_over_libp2p.gate.admission import FIRST_ENTRY
from raft_over_libp2p.gate.identity import was_always_alone
from raft_over_libp2p.raft.driver import Driver
from raft_over_libp2p.storage.cluster_store import NO_FLOOR
from raft_over_libp2p.types import LogPosition


class Replay:
    """The progress of ``driver`` since its start (``changes.Replay``)."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver

    @property
    def is_over(self) -> bool:
        driver = self._driver
        if driver.synced_with is not None:
            return True
        floor = driver.standing.record.floor
        if floor is None:
            return False
        goal = max(driver.opened_end, floor, driver.core.catch_up_to or NO_FLOOR)
        applied = LogPosition(driver.applied_term, driver.applied_index)
        if goal > FIRST_ENTRY:
            return applied >= goal
        if driver.opened_end == FIRST_ENTRY and was_always_alone(driver.core_status()):
            return not driver.is_restoring  # That entry is a configuration, so nothing is to apply.
        return applied > FIRST_ENTRY

    async def wait(self) -> None:
        driver = self._driver
        while not self.is_over:
            driver.check_running()
            await driver.published.changed()
