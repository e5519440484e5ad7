"""Finds out how much space the IPFS daemon of a member uses, and whether it is full.

Kubo goes on storing beyond ``StorageMax``, but the cluster allocates no more pins to it. On a full disk
``repo/stat`` still shows free space, and the errors of pins tell the truth.

The size of this peer's repository comes from the informer, which measures it for the metrics. The daemon is
asked again only if somebody looks at the size, or if the informer measures too rarely.
"""

from __future__ import annotations

import math
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from keys.peer_id import PeerID
from node.content.members.member_trackers import MemberTrackers
from node.ipfs.blocks import RepoStat
from node.ipfs.refusals import lacks_space
from node.rpc.errors import CALL_FAILED
from node.rpc.peer_report import MAX_BYTES, SpaceReport
from node.tracker.interface import TrackerStatus
from node.work.backoff import Backoff
from node.work.task import TaskFailed
from node.work.worker import Worker

if TYPE_CHECKING:
    from node.ipfs.daemon import IPFSDaemon


DISK_FULL: Final = "the IPFS disk is full; free space, then `raft-node pin recover`"
LIMIT_REACHED: Final = "IPFS is full; raise Datastore.StorageMax, or remove pins"
CHECK_S: Final = 5.0
"""The time between two checks of a member, and the time for one."""
CURRENT_S: Final = 16.0
"""The maximum age of a measurement that is shown. By default the informer measures every 15 s."""
REFRESH_S: Final = 0.25
"""The timeout for this peer's IPFS daemon to report its size during a status request."""
MAX_CHECKED_ERRORS: Final = 100
"""Failed pins of a member whose reasons are read."""


class IPFSSpace:
    """Checks this peer's IPFS daemon regularly, and those of other members on request."""

    def __init__(self, own: PeerID, trackers: MemberTrackers, ipfs: IPFSDaemon) -> None:
        self._own = own
        self._ipfs = ipfs
        self._trackers = trackers
        self._full_disks: set[PeerID] = set()
        self._checked: set[PeerID] = set()
        self._harmless_failures: tuple[int, str] | None = None
        """This peer's ``failures`` when its errors were last read, if none of them showed a full disk."""
        self._measured: dict[PeerID, tuple[float, RepoStat]] = {}
        worker = Worker(
            "ipfs-space",
            self._check_own,
            errors=CALL_FAILED,
            interval_s=CHECK_S,
            retry=Backoff(CHECK_S, CHECK_S),
        )
        self.tasks = (worker,)

    def why_full(self, peer: PeerID) -> str:
        """Return why the daemon of ``peer`` was full when it last answered; empty if it was not."""
        if peer in self._full_disks:
            return DISK_FULL
        _, stat = self._measured.get(peer, (0.0, None))
        return LIMIT_REACHED if stat and stat.size_bytes >= stat.max_bytes else ""

    def report(self, peer: PeerID, *, is_store: bool = False) -> SpaceReport:
        """Return the latest measurement of ``peer``. A store tells only its free space."""
        measured_at, stat = self._measured.get(peer, (0.0, None))
        if stat is None or trio.current_time() - measured_at > CURRENT_S:
            return SpaceReport()
        free_bytes = 0 if self.why_full(peer) == DISK_FULL else stat.max_bytes - stat.size_bytes
        return SpaceReport(
            used_bytes=None if is_store else _in_range(stat.size_bytes),
            free_bytes=_in_range(free_bytes),
            limit_bytes=None if is_store else _in_range(stat.max_bytes),
        )

    def note(self, stat: RepoStat) -> None:
        """Record a new measurement of this peer's IPFS daemon."""
        self._measured[self._own] = trio.current_time(), stat

    async def refresh(self) -> None:
        """Measure this peer's daemon, unless that was done within ``CHECK_S``. Wait at most ``REFRESH_S``."""
        if self._ipfs.is_configured and self._own_age_s() > CHECK_S:
            with trio.move_on_after(REFRESH_S), suppress(*CALL_FAILED):
                self.note(await self._ipfs.repo_stat())

    def _own_age_s(self) -> float:
        measured_at, _ = self._measured.get(self._own, (-math.inf, None))
        return trio.current_time() - measured_at

    async def _check_own(self) -> None:
        self._checked.clear()
        if self._ipfs.is_configured:
            with trio.move_on_after(CHECK_S) as limit:
                await self._measure(self._own, reads_errors=True)
            if limit.cancelled_caught:
                raise TaskFailed(f"the IPFS daemon did not tell its size within {CHECK_S:g} s")

    async def check(self, peer: PeerID, *, reads_errors: bool = True) -> None:
        """Ask ``peer``, unless it was asked a moment ago. Only its errors show a full disk."""
        if peer in self._checked:
            return
        self._checked.add(peer)
        with trio.move_on_after(CHECK_S), suppress(*CALL_FAILED):
            await self._measure(peer, reads_errors=reads_errors)

    async def _measure(self, peer: PeerID, *, reads_errors: bool) -> None:
        if reads_errors and await self._is_disk_full(peer):
            self._full_disks.add(peer)  # This holds even if the daemon cannot tell its size.
        else:
            self._full_disks.discard(peer)
        if peer != self._own or self._own_age_s() > CURRENT_S:
            stat = await self._trackers.repo_stat(peer, timeout_s=CHECK_S)
            self._measured[peer] = trio.current_time(), stat

    async def _is_disk_full(self, peer: PeerID) -> bool:
        if peer != self._own:
            return await self._has_space_error(peer)
        failed, latest = failures = self._trackers.own_tracker.failures
        if not failed or lacks_space(latest):
            return bool(failed)
        if failures == self._harmless_failures:
            return False
        is_full = await self._has_space_error(peer)
        self._harmless_failures = None if is_full else failures
        return is_full

    async def _has_space_error(self, peer: PeerID) -> bool:
        async with self._trackers.statuses(
            peer, TrackerStatus.PIN_ERROR, timeout_s=CHECK_S
        ) as infos:
            for _ in range(MAX_CHECKED_ERRORS):
                info = await anext(infos, None)
                if info is None or lacks_space(info.error):
                    return info is not None
        return False


def _in_range(size_bytes: int) -> int:
    """Return a size that a report can carry. Kubo without a limit tells a maximum of 2**64 - 1."""
    return min(max(size_bytes, 0), MAX_BYTES)
