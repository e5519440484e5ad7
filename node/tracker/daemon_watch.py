"""Notices when the IPFS daemon stops, comes back or was replaced, and has its pins compared again."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from node import limits
from node.consensus import Consensus
from node.errors import IPFSError
from node.ipfs.daemon import IPFSDaemon, short_question
from node.tracker.limits import STEADY_RETRY
from node.tracker.ownership.pinset_histories import PinsetHistories
from node.tracker.pinning.daemon_comparison import DaemonComparisons
from node.tracker.pinning.scheduler import Scheduler
from node.tracker.statuses import Statuses
from node.work.worker import Worker
from raft_over_libp2p.errors import ProposalRefused, StorageError

_MAX_RESTARTS_IN_A_ROW: Final = 10
"""If more checks in a row find their connection closed, the cause is a proxy with a short idle timeout."""


@dataclass(eq=False, repr=False)
class DaemonWatch:
    """Pauses the scheduler during an outage, and resumes it after it."""

    _consensus: Consensus
    _ipfs: IPFSDaemon
    _histories: PinsetHistories
    _comparisons: DaemonComparisons
    _statuses: Statuses
    _scheduler: Scheduler

    def __post_init__(self) -> None:
        self.on_stop: list[Callable[[], None]] = []
        """Called when the daemon may have stopped: at each error of an outage, and after a restart."""
        self._restarts = self._restarts_in_a_row = 0
        self._has_comparison_failed = False
        self.tasks = (
            Worker(
                "ipfs-watch",
                self._watch,
                interval_s=limits.IPFS_CHECK_INTERVAL_S,
                retry=STEADY_RETRY,
            ),
        )

    async def _watch(self) -> None:
        try:
            await self._check()
            if self._comparisons.is_due:
                if not self._has_comparison_failed:  # New pins do not wait for a long comparison.
                    self._resume(with_unpins=False)
                self._has_comparison_failed = True
                await self._comparisons.repair()
            self._has_comparison_failed = False
            self._resume(with_unpins=True)
        except (IPFSError, StorageError) as error:
            self.report_outage(error)
            with suppress(StorageError):  # The next turn tries again.
                await self._histories.release_first_pinset()
            if self._ipfs.is_configured:
                raise

    def report_outage(self, error: Exception) -> None:
        """Begin no operation until the daemon answers again."""
        self._statuses.outage = str(error)
        self._ipfs.recent.forget()
        self._note_stop()

    async def _check(self) -> None:
        with short_question():
            identity = await self._ipfs.recent.identity()
        known_id = self._statuses.identity.id
        self._restarts_in_a_row += 1
        if self._ipfs.restarts == self._restarts:
            self._restarts_in_a_row = 0
        if known_id and (
            identity.id != known_id or 0 < self._restarts_in_a_row <= _MAX_RESTARTS_IN_A_ROW
        ):
            self._note_stop()
        elif not known_id and identity.id:
            self._comparisons.doubt()
        self._restarts = self._ipfs.restarts
        self._statuses.identity, self._scheduler.evidence.ipfs_id = identity, identity.id
        with suppress(ProposalRefused):  # This peer is shut down.
            if self._consensus.raft.is_in_sync:  # The cluster may have got its ID.
                await self._histories.enter_history()

    def _note_stop(self) -> None:
        self._comparisons.doubt()
        self._scheduler.pause()
        for listener in self.on_stop:
            listener()

    def _resume(self, *, with_unpins: bool) -> None:
        self._statuses.outage = ""
        self._scheduler.resume(with_unpins=with_unpins)
