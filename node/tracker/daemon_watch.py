"""Notices when the IPFS daemon stops, comes back or was replaced, and has its pins compared again."""

from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import trio

from node import limits
from node.consensus import Consensus
from node.errors import IPFSError
from node.ipfs.commands import short_question
from node.ipfs.daemon import IPFSDaemon
from node.tracker.daemon_state import DaemonState
from node.tracker.limits import STEADY_RETRY
from node.tracker.ownership.pinset_histories import PinsetHistories
from node.tracker.pinning.daemon_comparison import DaemonComparisons
from node.tracker.pinning.scheduler import Scheduler
from node.work.worker import Worker
from raft_over_libp2p.errors import ProposalRefused, StorageError

_MAX_RESTARTS_IN_A_ROW: Final = 10
"""If more checks in a row find their connection closed, the cause is a proxy with a short idle timeout."""


@dataclass(eq=False, repr=False)
class DaemonWatch:
    """Checks the daemon at intervals, and resumes the scheduler after an outage."""

    _consensus: Consensus
    _ipfs: IPFSDaemon
    _histories: PinsetHistories
    _comparisons: DaemonComparisons
    _daemon: DaemonState
    _scheduler: Scheduler

    def __post_init__(self) -> None:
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

    async def _watch(self) -> float | None:
        try:
            await self._check()
            if self._comparisons.is_due:
                if not self._has_comparison_failed:  # New pins do not wait for a long comparison.
                    self._resume(with_unpins=False)
                    if self._consensus.index.defers_scans():
                        await self._wait_for_indexes()
                        return 0
                self._has_comparison_failed = True
                await self._comparisons.repair()
            self._has_comparison_failed = False
            self._resume(with_unpins=True)
        except (IPFSError, StorageError) as error:
            self._daemon.report_outage(error)
            with suppress(StorageError):  # The next turn tries again.
                await self._histories.release_first_pinset()
            if self._ipfs.is_configured:
                raise
        return None

    async def _wait_for_indexes(self) -> None:
        """Wait at most until the next check is due. Only a check lets new pins go on after an outage."""
        with trio.move_on_after(limits.IPFS_CHECK_INTERVAL_S), suppress(ProposalRefused):
            await self._consensus.index.wait_until_complete()

    async def _check(self) -> None:
        with short_question():
            identity = await self._ipfs.recent.identity()
        known_id = self._daemon.identity.id
        self._restarts_in_a_row += 1
        if self._ipfs.restarts == self._restarts:
            self._restarts_in_a_row = 0
        if known_id and (
            identity.id != known_id or 0 < self._restarts_in_a_row <= _MAX_RESTARTS_IN_A_ROW
        ):
            self._daemon.stopped.send()
        elif not known_id and identity.id:
            self._comparisons.doubt()
        self._restarts = self._ipfs.restarts
        self._daemon.identity = identity
        with suppress(ProposalRefused):  # This peer is shut down.
            if self._consensus.raft.is_in_sync:  # The cluster may have got its ID.
                await self._histories.enter_history()

    def _resume(self, *, with_unpins: bool) -> None:
        self._daemon.outage = ""
        self._scheduler.resume(with_unpins=with_unpins)
