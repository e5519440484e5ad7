"""Finds out how much space the IPFS daemon of a member uses, and whether it is full.

Kubo goes on storing beyond ``StorageMax``, but the cluster allocates no more pins to it. Invariants:

1. One task asks this peer's daemon for its size. Callers of ``IPFSDaemon.repo_stat`` wake that task, and
   share its result. A caller that gives up cancels no measurement.
2. A slow daemon is asked rarely, and callers get its latest size. They still get an error if it is down.
3. This peer's disk is full from a refused write (``node.ipfs.disk``) until a successful probe.
4. The full disk of a Go member is inferred from the errors of its pins.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass
from pathlib import Path
from typing import Final

import trio

from keys.peer_id import PeerID
from node.content.members.member_trackers import MemberTrackers
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.daemon import IPFSDaemon, RepoStat
from node.ipfs.disk import PROBE_BYTES, lacks_space
from node.monitoring.disk_probe import DiskProbe
from node.monitoring.space_advice import (
    INFERRED_DISK_FULL,
    LIMIT_REACHED,
    NEEDS_RESTART,
    STORE_FULL,
    WILL_RESTART,
    advice,
)
from node.rpc.errors import CALL_FAILED
from node.rpc.peer_report import MAX_BYTES, SpaceReport
from node.tracker.interface import TrackerStatus
from node.tracker.ownership.size_record import SizeTotals
from node.work.backoff import Backoff
from node.work.worker import Worker

FRESH_S: Final = 1.0
"""The maximum age of the size that a caller gets from a fast daemon, and the wait for a newer one."""
CHECK_S: Final = 5.0
"""The time between two measurements of a daemon that is written to, is full, is down or is looked at."""
CURRENT_S: Final = 16.0
"""The time between two measurements of an idle daemon. By default the informer asks every 15 s."""
REFRESH_S: Final = 0.25
"""How long a status request and the informer wait for a new measurement."""
PAUSE_FACTOR: Final = 4
"""The pause after a measurement is at least this many times its duration, up to ``_MAX_PAUSE_S``."""
_MAX_PAUSE_S: Final = 600.0
_FIRST_SIZE_S: Final = 60.0
"""How long a caller waits if no earlier size can be used: after a start, an error or a collection."""
MAX_CHECKED_ERRORS: Final = 100
"""Failed pins of a Go member whose reasons are read."""


@dataclass(eq=False, repr=False)
class IPFSSpace:
    """Checks this peer's IPFS daemon regularly, and those of other members on request."""

    _own: PeerID
    _trackers: MemberTrackers
    _ipfs: IPFSDaemon
    _: KW_ONLY
    flag: Path | None = None
    """The file that exists while this peer's IPFS disk is full."""
    totals: Callable[[], SizeTotals | None] = lambda: None
    unstored_pins: Callable[[], int] = int
    collects: Callable[[], bool] = bool
    """Tells whether this peer's automatic garbage collection is about to run."""
    on_change: Callable[[], None] = lambda: None
    """Called when this peer may have become full."""

    def __post_init__(self) -> None:
        self._full_disks: set[PeerID] = set()
        self._checked_at: dict[PeerID, float] = {}
        self._measured: dict[PeerID, tuple[float, RepoStat]] = {}
        self._error: IPFSError | None = None
        """Why the latest measurement of this peer's daemon has failed."""
        self._asked_at, self._took_s, self._pause_s = -math.inf, math.inf, 0.0
        self._collections = 0
        """``Disk.collections`` when the latest measurement began."""
        self._is_wanted = False
        self._woken, self._answered = trio.Event(), trio.Event()
        self._probe = DiskProbe(self._ipfs, self.flag)
        self.tasks: tuple[Worker, ...] = ()
        if self._ipfs.is_configured:
            self._ipfs.shared_stat, self._ipfs.disk.on_change = self.own_stat, self._note_change
            # The step waits for its own work, so that a caller need not wait for a pause after a failure.
            worker = Worker(
                "ipfs-space", self._step, errors=CALL_FAILED, interval_s=0, retry=Backoff(0, 0)
            )
            self.tasks = (worker,)

    @property
    def is_disk_full(self) -> bool:
        """Whether this peer's disk has refused a write, and has passed no probe since."""
        return bool(self.tasks) and self._ipfs.disk.is_full

    @property
    def is_full(self) -> bool:
        """Whether this peer has reached its limit, or its disk is full."""
        return self.is_disk_full or self._is_at_limit(self._own)

    @property
    def is_measured(self) -> bool:
        """Whether the latest measurement of this peer's daemon has succeeded."""
        return self._own in self._measured and self._error is None

    def _is_at_limit(self, peer: PeerID) -> bool:
        _, stat = self._measured.get(peer, (0.0, None))
        return stat is not None and stat.size_bytes >= stat.max_bytes

    def why_full(self, peer: PeerID) -> str:
        """Return why the daemon of ``peer`` was full when it last answered; empty if it was not."""
        if peer in self._full_disks:
            return INFERRED_DISK_FULL
        if peer != self._own:
            return LIMIT_REACHED if self._is_at_limit(peer) else ""
        if not self.is_full:
            return ""
        if self._ipfs.is_store:
            return STORE_FULL
        if self._ipfs.disk.needs_restart:
            return WILL_RESTART if self._ipfs.kubo else NEEDS_RESTART
        return advice(
            self.report(peer),
            is_disk_full=self.is_disk_full,
            collects=self.collects(),
            unstored_pins=self.unstored_pins(),
        )

    def report(self, peer: PeerID, *, is_store: bool = False) -> SpaceReport:
        """Return the latest measurement of ``peer``. A store tells neither its size nor a limit."""
        measured_at, stat = self._measured.get(peer, (0.0, None))
        is_current = trio.current_time() - measured_at <= CURRENT_S
        is_disk_full, totals = peer in self._full_disks, None
        if stat and peer == self._own:
            is_store, is_current = self._ipfs.is_store, self.is_measured
            is_disk_full, totals = self.is_disk_full, self.totals()
        if stat is None or not is_current:
            return SpaceReport()
        return SpaceReport(
            used_bytes=None if is_store else _in_range(stat.size_bytes),
            free_bytes=0 if is_disk_full else _in_range(stat.max_bytes - stat.size_bytes),
            limit_bytes=None if is_store else _in_range(stat.max_bytes),
            pinned_bytes=_in_range(totals.pinned_bytes) if totals else None,
            unsized_pins=totals.unsized_pins if totals else None,
            largest_bytes=_in_range(totals.largest_bytes) if totals else None,
        )

    # -- this peer

    async def own_stat(self, wait_s: float | None = None) -> RepoStat:
        """Return the size of this peer's repository, after at most ``wait_s``. Raises ``IPFSError``."""
        if wait_s is None:
            wait_s = FRESH_S if self._is_younger(math.inf) else _FIRST_SIZE_S
        is_cached = self._is_younger(FRESH_S)
        is_overdue = not await self._update(FRESH_S, wait_s)
        if self._error:
            raise type(self._error)(str(self._error))
        if self._own not in self._measured:
            raise IPFSUnavailable("the IPFS daemon has not told its size yet")
        if is_overdue:
            self._ipfs.recent.forget()
        if is_cached or is_overdue:  # Callers take the answer as a sign of life.
            await self._ipfs.recent.identity()
        return self._measured[self._own][1]

    async def refresh(self) -> None:
        """Have this peer's daemon measured unless that was done within ``CHECK_S``, and wait briefly."""
        await self._update(CHECK_S, REFRESH_S)

    def _is_younger(self, age_s: float) -> bool:
        """Tell whether the latest size is good enough for a caller that accepts ``age_s``."""
        return (
            self.is_measured
            and self._collections == self._ipfs.disk.collections
            and trio.current_time() - self._asked_at <= max(age_s, self._pause_s)
        )

    async def _update(self, age_s: float, wait_s: float) -> bool:
        """Wait until the size is younger than ``age_s``, or has failed. Return False after ``wait_s``."""
        with trio.move_on_after(wait_s) as waiting:
            while self.tasks and not self._is_younger(age_s):
                self._is_wanted = True
                self._woken.set()
                await self._answered.wait()
                if self._error:
                    break
        return not waiting.cancelled_caught

    def _note_change(self) -> None:
        self._probe.follow_disk()
        self._woken.set()
        self.on_change()

    def _measurement_due_at(self) -> float:
        disk = self._ipfs.disk
        if self._is_wanted or self._collections != disk.collections:
            return -math.inf
        if self._error:
            return self._asked_at + CHECK_S
        interval_s = CHECK_S if disk.has_grown or self.is_full else CURRENT_S
        return self._asked_at + max(interval_s, self._pause_s)

    async def _step(self) -> None:
        """Wait until a measurement or a probe is due, and make it."""
        while (due_at := min(self._measurement_due_at(), self._probe.due_at)) > trio.current_time():
            self._woken = trio.Event()
            with trio.move_on_at(due_at):
                await self._woken.wait()
        if self._probe.due_at > trio.current_time() or self._is_wanted:
            await self._measure_own()
        if self._probe.due_at <= trio.current_time() and await self._probe.run():
            disk = self._ipfs.disk
            disk.is_full = False
            self._note_change()
            if disk.on_room:
                await disk.on_room()

    async def _measure_own(self) -> None:
        disk, began_at = self._ipfs.disk, trio.current_time()
        collections, disk.has_grown = disk.collections, False
        try:
            stat = await self._ipfs.measure_repo()
        except IPFSError as error:
            self._error = error
            raise
        else:
            now, (_, old) = trio.current_time(), self._measured.get(self._own, (0.0, stat))
            freed_bytes = (stat.max_bytes - stat.size_bytes) - (old.max_bytes - old.size_bytes)
            # One slow answer, as from a daemon that was suspended, causes no long pause.
            self._pause_s = min(PAUSE_FACTOR * min(self._took_s, now - began_at), _MAX_PAUSE_S)
            self._measured[self._own], self._error, self._took_s = (now, stat), None, now - began_at
            self._ipfs.recent.note_answer()
            if collections != self._collections or freed_bytes >= PROBE_BYTES:
                disk.hurry()
            self.on_change()
        finally:
            self._asked_at, self._collections = trio.current_time(), collections
            self._is_wanted = False
            self._answered.set()
            self._answered = trio.Event()

    # -- members that report no space

    async def check(self, peer: PeerID, *, reads_errors: bool = True) -> None:
        """Ask another member, unless it was asked a moment ago. Only its errors show a full disk."""
        now = trio.current_time()
        self._checked_at = {p: at for p, at in self._checked_at.items() if now - at < CHECK_S}
        if peer in self._checked_at:
            return
        self._checked_at[peer] = now
        with trio.move_on_after(CHECK_S), suppress(*CALL_FAILED):
            if reads_errors and await self._has_space_error(peer):
                self._full_disks.add(peer)  # This holds even if the daemon cannot tell its size.
            else:
                self._full_disks.discard(peer)
            stat = await self._trackers.repo_stat(peer, timeout_s=CHECK_S)
            self._measured[peer] = trio.current_time(), stat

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
