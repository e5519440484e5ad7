"""Measures this peer's IPFS repository for its ``SpaceAccount``, and reports the result. Invariants:

1. One task asks for the size regularly. Callers of ``IPFSSpace.repo_stat`` wake that task, and share its
   result. A caller that gives up cancels no measurement. Only a managed Kubo, which answers at once, is also
   asked directly: before it admits content near its limit, and around a garbage collection.
2. A slow daemon is asked rarely, and callers get its latest size. They still get an error if it is down.
3. This peer's disk is full from a refused write (``node.ipfs.disk``) until a successful probe.
4. A full disk under the peer's folder fails pins and unpins, too, because each of them is recorded there.
   They are retried ``CHECK_S`` after the last sign of that full disk, and never more often.
"""

import math
from dataclasses import replace
from pathlib import Path
from typing import Final

import trio

from node.account.garbage import ReadTotals, SizeTotals
from node.account.space import SpaceAccount
from node.errors import Cause, IPFSError, IPFSUnavailable
from node.ipfs.blocks import RepoStat
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.disk import PROBE_BYTES
from node.rpc.errors import CALL_FAILED
from node.rpc.peer_report import MAX_BYTES, SpaceReport
from node.space.advice import NEEDS_RESTART, STORE_FULL, WILL_RESTART, advice
from node.space.disk_probe import DiskProbe
from node.tracker.parts import TrackerParts
from node.work.backoff import Backoff
from node.work.notice import Notice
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


def account_for(ipfs: IPFSDaemon, totals: ReadTotals) -> SpaceAccount:
    """Return a new account, which learns each size that ``ipfs`` tells, and each write that it refuses."""
    account = SpaceAccount(is_enforced=ipfs.is_managed, totals=totals)
    ipfs.disk.measured.listen(account.note_size)
    ipfs.disk.refused.listen(account.set_disk_full)
    return account


class IPFSSpace:
    """Measures this peer's IPFS daemon regularly."""

    def __init__(
        self, ipfs: IPFSDaemon, account: SpaceAccount, parts: TrackerParts, flag: Path | None = None
    ) -> None:
        """The file ``flag`` exists while the IPFS disk is full."""
        self._ipfs = ipfs
        self.account = account
        self._parts = parts
        self.changed = Notice[[]]()
        """Sent when this peer may have become full."""
        self._stat: RepoStat | None = None
        self._error: IPFSError | None = None
        """Why the latest measurement of this peer's daemon has failed."""
        self._asked_at, self._took_s, self._pause_s = -math.inf, math.inf, 0.0
        self._collections = self._measured_collections = 0
        """The garbage collections that have ended, and how many had when the latest measurement began."""
        self._is_wanted = self._was_at_floor = self._has_grown = False
        self._retry_at = math.inf
        """When the operations that have failed for lack of space are retried without a probe."""
        self._woken, self._answered = trio.Event(), trio.Event()
        self._probe = DiskProbe(ipfs, account, flag)
        self.tasks: tuple[Worker, ...] = ()
        if self._ipfs.is_configured:
            account.changed.listen(self._note_change)
            account.probe_wanted.listen(self._hurry_probe)
            ipfs.health.started.listen(self._hurry_probe)
            ipfs.disk.written.listen(self._note_write)
            ipfs.disk.collected.listen(self._note_collection)
            if parts.owned_pins:
                parts.owned_pins.tables.write_refused.listen(self.note_full_folder)
            # The step waits for its own work, so that a caller need not wait for a pause after a failure.
            worker = Worker(
                "ipfs-space", self._step, errors=CALL_FAILED, interval_s=0, retry=Backoff(0, 0)
            )
            self.tasks = (worker,)

    @property
    def is_measured(self) -> bool:
        """Whether the latest measurement of this peer's daemon has succeeded."""
        return self._stat is not None and self._error is None

    @property
    def totals(self) -> SizeTotals | None:
        """The sizes of this peer's copies, if its tracker knows them."""
        return self._parts.sizes.totals if self._parts.sizes else None

    def why_full(self, *, collects: bool = False) -> str:
        """Return advice for the operator of a full member, or an empty text if this member is not full.

        ``collects`` tells that an automatic collection is about to run, so that waiting may be enough.
        """
        if not self.account.is_full:
            return ""
        if self._ipfs.is_store:
            return STORE_FULL
        if self._ipfs.health.needs_restart:
            return WILL_RESTART if self._ipfs.kubo else NEEDS_RESTART
        return self._advice(collects=collects)

    def why_waiting(self, *, collects: bool = False) -> str:
        """Return advice if pins wait for room although this member is not full, or else an empty text."""
        account = self.account
        is_short = not account.is_full and account.waiting.needed_bytes > account.free_bytes
        return self._advice(collects=collects) if is_short else ""

    def _advice(self, *, collects: bool) -> str:
        unstored = self._parts.tracker.failures[0] + len(self._parts.tracker.pinning)
        return advice(self.account, unstored, collects=collects)

    def report(self) -> SpaceReport:
        """Return the latest measurement, unless it has failed."""
        if self._stat is None or self._error:
            return SpaceReport()
        stat, is_store = self._within_disk(self._stat), self._ipfs.is_store
        report = space_report(
            stat, self.totals, is_store=is_store, is_disk_full=self.account.is_disk_full
        )
        return report if is_store else replace(report, limit_bytes=_in_range(self._stat.max_bytes))

    def _within_disk(self, stat: RepoStat) -> RepoStat:
        """Return ``stat`` with the account's figures, whose maximum also allows for the free disk space."""
        # A maximum of 0 would look like a missing limit, although the disk of an empty Kubo is at its floor.
        max_bytes = max(int(self.account.capacity_bytes), int(self.account.is_enforced))
        return replace(stat, size_bytes=self.account.size_bytes, max_bytes=max_bytes)

    async def repo_stat(self, wait_s: float | None = None) -> RepoStat:
        """Return the size of this peer's repository, after at most ``wait_s``. Raises ``IPFSError``."""
        if not self.tasks:
            return await self._ipfs.repo_stat()  # This raises the error of a peer without a daemon.
        if wait_s is None:
            wait_s = FRESH_S if self._is_younger(math.inf) else _FIRST_SIZE_S
        is_cached = self._is_younger(FRESH_S)
        is_overdue = not await self._update(FRESH_S, wait_s)
        if self._error:
            raise type(self._error)(str(self._error))
        if self._stat is None:
            raise IPFSUnavailable("the IPFS daemon has not told its size yet")
        if is_overdue:
            self._ipfs.recent.forget()
        if is_cached or is_overdue:  # Callers take the answer as a sign of life.
            await self._ipfs.recent.identity()
        return self._within_disk(self._stat)

    async def refresh(self) -> None:
        """Have this peer's daemon measured unless that was done within ``CHECK_S``, and wait briefly."""
        await self._update(CHECK_S, REFRESH_S)

    def _is_younger(self, age_s: float) -> bool:
        """Tell whether the latest size is good enough for a caller that accepts ``age_s``."""
        return (
            self.is_measured
            and self._collections == self._measured_collections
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

    def note_full_folder(self) -> None:
        """Note that the disk of this peer's folder is full now. Each call postpones the retry."""
        self._retry_at = trio.current_time() + CHECK_S
        self._woken.set()

    def _note_change(self) -> None:
        self._probe.follow_disk()
        self._was_at_floor |= self.account.is_at_floor
        self._woken.set()
        self.changed.send()

    def _note_write(self) -> None:
        if not self._has_grown:
            self._has_grown = True
            self._woken.set()

    def _note_collection(self) -> None:
        self._collections += 1
        self._note_change()

    def _hurry_probe(self) -> None:
        self._probe.hurry()
        self._woken.set()

    def _measurement_due_at(self) -> float:
        if self._is_wanted or self._collections != self._measured_collections:
            return -math.inf
        if self._error:
            return self._asked_at + CHECK_S
        interval_s = CHECK_S if self._has_grown or self.account.is_full else CURRENT_S
        return self._asked_at + max(interval_s, self._pause_s)

    def _due_at(self) -> float:
        retry_at = min(self._retry_at, self.account.waiting.retry_at)
        return min(self._measurement_due_at(), self._probe.due_at, retry_at)

    async def _step(self) -> None:
        """Wait until a measurement, a probe or a retry of the waiting pins is due, and make it."""
        while (due_at := self._due_at()) > trio.current_time():
            self._woken = trio.Event()
            with trio.move_on_at(due_at):
                await self._woken.wait()
        if self._retry_at <= trio.current_time():
            self._retry_at = math.inf
            self._probe.hurry()  # Kubo may be on the same disk.
            await self._parts.retry_refused(Cause.NO_SPACE)
        if self._was_at_floor and not self.account.is_at_floor:
            # A full disk may have failed the record of pins, and not Kubo. No probe retries those pins.
            self._was_at_floor = False
            await self._parts.retry_refused(Cause.NO_SPACE)
        if self.account.waiting.retry_at <= trio.current_time():
            self.account.waiting.begin_retry()
            await self._parts.retry_refused(Cause.NO_ROOM)
        if self._probe.due_at > trio.current_time() or self._is_wanted:
            await self._measure()
        if self._probe.due_at <= trio.current_time() and await self._probe.run():
            self.account.set_disk_full(is_full=False)
            await self._parts.retry_refused(Cause.NO_SPACE)

    async def _measure(self) -> None:
        collections, began_at = self._collections, trio.current_time()
        self._has_grown = False  # The answer may lack any write from now on.
        try:
            stat = await self._ipfs.repo_stat()
        except IPFSError as error:
            self._error = error
            raise
        else:
            now = trio.current_time()
            freed_bytes = stat.free_bytes - (self._stat or stat).free_bytes
            # One slow answer, as from a daemon that was suspended, causes no long pause.
            self._pause_s = min(PAUSE_FACTOR * min(self._took_s, now - began_at), _MAX_PAUSE_S)
            self._stat, self._error, self._took_s = stat, None, now - began_at
            self._ipfs.recent.note_answer()
            if collections != self._measured_collections or freed_bytes >= PROBE_BYTES:
                self._probe.hurry()
            self.changed.send()
        finally:
            self._asked_at, self._measured_collections = trio.current_time(), collections
            self._is_wanted = False
            self._answered.set()
            self._answered = trio.Event()


def space_report(
    stat: RepoStat, totals: SizeTotals | None, *, is_store: bool, is_disk_full: bool
) -> SpaceReport:
    """Return what ``stat`` says about a member. A store tells neither its size nor a limit."""
    return SpaceReport(
        used_bytes=None if is_store or stat.is_miscounted else _in_range(stat.size_bytes),
        free_bytes=0 if is_disk_full else _in_range(stat.free_bytes),
        limit_bytes=None if is_store else _in_range(stat.max_bytes),
        pinned_bytes=_in_range(totals.pinned_bytes) if totals else None,
        unsized_pins=totals.unsized_pins if totals else None,
        largest_bytes=_in_range(totals.largest_bytes) if totals else None,
    )


def _in_range(size_bytes: int) -> int:
    """Return a size that a report can carry. Kubo without a limit tells a maximum of 2**64 - 1."""
    return min(max(size_bytes, 0), MAX_BYTES)
