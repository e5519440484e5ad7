"""Verifies each pin of this member once in an interval, in the background.

The scrub walks through the pinset, because the record of pins lacks those that an operator made. Invariants:

1. A pin counts as checked only if a verification found it whole or damaged. Any other pin is tried again
   later, keeps the time of its earlier check, and does not hold up the walk.
2. After the IPFS daemon may have stopped, the *suspects* come first: the pins that were fetched or healed
   lately, and recent pins without an entry in the record. After a crash of this peer, all pins without an
   entry are suspects, because the record may have lost its last transactions.
3. The walk is spread over the interval. A rest follows each batch, so that the scrub works for a
   twentieth of the time. It works for up to half of the time if the interval is too short for that.
4. Memory holds a few batches. All else is in ``ScrubRecord``.
5. A stop of the daemon does not shorten the wait of a pin whose check has failed. A copy that is known to
   be damaged is left to the healer, which has pauses of its own.
6. A ``Recheck`` voids all checks, and ends when every pin is checked again. A scrub that is off runs for
   just that round.
"""

import logging
import math
from collections.abc import Awaitable, Callable, Collection, Container, Sequence
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass, field
from functools import partial
from typing import Final, NamedTuple

import trio

from node.errors import Cause
from node.pinset.pin_clock import PinClock
from node.pinset.stored_state import look_up, pages_of, reader_of
from node.tracker.daemon_state import DaemonState
from node.tracker.integrity.healer import Healer
from node.tracker.integrity.scrub_record import NEVER, UNSYNCED_S, Outcome, ScrubRecord
from node.tracker.interface import PinInfo, TrackerStatus
from node.tracker.limits import PAGE_PINS
from node.tracker.ownership.pinset_histories import AFTER_ALL_CIDS, PinsetHistories
from node.tracker.ownership.record_tables import RecordTables
from node.tracker.pinning.operation import Operation
from node.tracker.pinning.operation_queue import Operations
from node.tracker.share import Share
from node.tracker.verification import Finding
from node.work.backoff import Backoff
from node.work.batches import batched
from node.work.pace import Pace
from node.work.task import TaskFailed, run_all
from node.work.worker import Worker
from pinstate.cid import cid_text
from pinstate.pin import NANOSECONDS_PER_S
from pinstate.pin_pb2 import PinColumns
from pinstate.state import PinState
from raft_over_libp2p.errors import RaftError, StorageError

logger = logging.getLogger(__name__)

ROUND_FRACTION: Final = 0.9
"""A round is planned to take this part of the interval, so that a late batch is still in time."""
REST_FACTOR: Final = 19
UNRESTED_S: Final = 2.0
"""This much work on the suspects of a stop needs no rest."""
BATCH_S: Final = 0.25
"""The size of the batches adapts, so that one takes about this time. A batch slows the writes of users."""
ANSWER_S: Final = 2.0
"""The walk is saved after this time, even if a batch has not ended."""
MAX_RUNNING_BATCHES: Final = 4
"""The next batch begins beside one that has taken a tenth of the interval."""
MAX_RETRY_WAIT_S: Final = 3600.0
DUE_BATCHES_IN_A_ROW: Final = 16
"""After so many batches out of turn, the walk gets one."""
TICK_S: Final = 10.0
"""The longest sleep. The pinset and the wall clock can change meanwhile."""
_PAUSE_S: Final = 1.0
_RECHECK_INTERVAL_S: Final = 720 * 3600.0
"""If the scrub is off, a recheck has the pace of an overdue round with this interval."""


class ScrubProgress(NamedTuple):
    """How far the scrub is."""

    oldest_check_age_s: float | None
    """None until the scrub has checked every pin once."""
    unchecked: int
    """The number of pins whose latest check failed for another reason than damage."""


@dataclass(slots=True, eq=False)
class _Batch:
    cids: list[bytes] = field(default_factory=list)
    """The pins to verify."""
    pending: list[bytes] = field(default_factory=list)
    """Those of them that are still being read."""
    outcome: Outcome = field(default_factory=Outcome)
    covered_pins: int = 0
    """The number of pins that it stands for, those of other members included."""
    last: bytes | None = None
    """The end of its range, unless it is out of turn."""
    failed_pins: int = 0
    error: str = ""
    """Why the batch has checked none of its pins, or could not save a result."""
    ended: trio.Event = field(default_factory=trio.Event)


@dataclass(eq=False, repr=False)
class Scrub:
    """The scrub of one tracker."""

    _healer: Healer
    _tables: RecordTables
    _histories: PinsetHistories
    _share: Share
    _operations: Operations
    _daemon: DaemonState
    _: KW_ONLY
    interval_s: float
    """0 turns the scrub off."""
    running: Collection[Operation]
    """The workers' operations at any moment."""
    status: Callable[[bytes], Awaitable[PinInfo]]
    clock: Callable[[], int]
    pin_clock: PinClock
    pace: Callable[[], Pace]

    def __post_init__(self) -> None:
        self._round_s = ROUND_FRACTION * (self.interval_s or _RECHECK_INTERVAL_S)
        self._damage = self._tables.damage
        self._recheck = self._damage.recheck
        self._record: ScrubRecord | None = None
        self._size_pins = 1
        self._batches: set[_Batch] = set()
        """Those that run."""
        self._due_batches = 0
        self._rests_until = -math.inf
        self._unrested_s = 0.0
        self._stops, self._handled_stops, self._searched_stops = 1, 0, 0
        """The start of this peer counts as a stop of the daemon."""
        self._suspect_since_s = math.inf
        """A pin without an entry is a suspect if it was pinned after this time of the wall clock."""
        self._checker = trio.lowlevel.ParkingLot()
        self._nursery: trio.Nursery
        """Runs the batches during :meth:`run`."""
        worker = partial(Worker, retry=Backoff(_PAUSE_S, TICK_S))
        self._searcher = worker("scrub-suspects", self._follow_stored, interval_s=TICK_S)
        checks = worker(
            "scrub", self._check_next, interval_s=0, has_failed_work=self._has_unchecked
        )
        self.tasks = (checks, self._searcher) if self.interval_s else (checks,)
        self._daemon.stopped.listen(self._note_stop)

    @property
    def _is_on(self) -> bool:
        return bool(self.interval_s) or self._recheck.is_due or self._recheck.is_running

    @property
    def progress(self) -> ScrubProgress | None:
        """None while the scrub does not run."""
        with suppress(StorageError):
            if self._is_on and (record := self._record):
                oldest_at = record.oldest_check_at
                age_s = None if oldest_at == NEVER else max(record.now() - oldest_at, 0)
                return ScrubProgress(age_s, record.failed_count)
        return None

    def _has_unchecked(self) -> bool:
        return bool((progress := self.progress) and progress.unchecked)

    def _note_stop(self) -> None:
        """Note that the IPFS daemon may have stopped."""
        self._stops += 1
        now_s = self.clock() / NANOSECONDS_PER_S
        self._suspect_since_s = min(self._suspect_since_s, now_s - UNSYNCED_S)
        self._checker.unpark()

    async def retry(self, cids: Sequence[bytes]) -> None:
        """End the waits of a page of pins, because an operator asks for it. Raises ``StorageError``."""
        if self._record:
            await self._record.end_waits(cids)
            self._checker.unpark()

    async def run(self) -> None:
        """Scrub until cancelled. Start this as soon as the record of pins is open."""
        try:
            async with trio.open_nursery() as self._nursery:
                await run_all(self.tasks)
        finally:
            record, self._record = self._record, None
            if record and self._searched_stops == self._stops:
                with trio.CancelScope(shield=True), suppress(StorageError):
                    await record.close()

    async def _begin(self) -> ScrubRecord:
        record = ScrubRecord(self._tables.record, self.clock)
        if self.interval_s:
            await self._tables.record.note_stored()
        await record.begin()
        self._suspect_since_s = min(self._suspect_since_s, record.closed_at_s - UNSYNCED_S)
        self._record = record
        await self._histories.has_entered.wait()
        return record

    # -- finding the suspects

    async def _follow_stored(self) -> None:
        record, stops = self._record, self._stops
        if record is None or stops != self._handled_stops:
            return
        if self._searched_stops != stops:
            await self._search_unrecorded(record)
            self._searched_stops = stops
        if self._stops == stops:
            self._suspect_since_s = math.inf
            await record.age_stored([each.cid for each in self.running][:PAGE_PINS])

    async def _search_unrecorded(self, record: ScrubRecord) -> None:
        await self.pin_clock.check()
        correction_s = self.pin_clock.correction_ns / NANOSECONDS_PER_S
        since_s, pace = self._suspect_since_s + correction_s, self.pace()
        async for page in pages_of(self._share.catch_up()):
            columns = PinColumns.FromString(b"".join([value for _, value in page]))
            has_recent = max(columns.timestamp[:], default=0) >= since_s
            unrecorded = record.unrecorded([cid for cid, _ in page] if has_recent else [])
            ours = self._share.of_page([row for row in page if row[0] in unrecorded])
            if found := {c: pin.timestamp for c, pin in ours.items() if pin.timestamp >= since_s}:
                await record.suspect(found)
                self._checker.unpark()
            await pace.rest()
        # A worker may have pinned damaged blocks again, and made the entry, before the search came by.
        await record.suspect_stored(only_new=True)
        self._checker.unpark()

    # -- checking

    async def _check_next(self) -> float:
        """Wait for a batch, and check it. So a rest between two failures does not count as a success."""
        if not self._is_on:
            return TICK_S
        record = self._record or await self._begin()
        while not isinstance(batch := await self._plan(record), _Batch):
            if not self._is_on:
                return TICK_S
            with trio.move_on_after(batch):
                await self._checker.park()
        await self._nursery.start(self._run_batch, record, batch)
        with trio.move_on_after(self._round_s / 10):
            await batch.ended.wait()
        if batch.error:
            raise TaskFailed(batch.error)
        return 0

    async def _plan(self, record: ScrubRecord) -> _Batch | float:
        """Return the batch that may begin now, or else the seconds to wait."""
        if self._daemon.outage or self._damage.deaths.is_resting:
            return _PAUSE_S
        await self._follow_recheck(record)
        await self._record_unread(record)
        # The failed check of a removed pin would keep the verdict unknown until its next try.
        gone = [cid for cid in record.failed(PAGE_PINS) if not self._share.wanted(cid)]
        await record.end_waits(gone)
        if (stops := self._stops) != self._handled_stops:
            await record.suspect_stored()
            self._handled_stops, self._rests_until, self._unrested_s = stops, -math.inf, UNRESTED_S
            self._searcher.wake()
            return 0
        if (rest_s := self._rests_until - trio.current_time()) > 0:
            return rest_s
        if len(self._batches) >= MAX_RUNNING_BATCHES:
            return TICK_S
        state, cursor = self._share.catch_up(), record.cursor
        page, is_last = await reader_of(state).run(partial(_page_after, state, cursor))
        await look_up(self._share.state, record.due(PAGE_PINS))
        is_current = (stops, cursor) == (self._stops, record.cursor)
        return self._next_batch(record, page, is_last=is_last) if is_current else 0

    async def _record_unread(self, record: ScrubRecord) -> None:
        """Schedule a retry of each failed check, including those that the scrub did not start."""
        if self.interval_s:
            unread = self._damage.unread
            for page in batched(sorted(unread), PAGE_PINS):
                await record.note_failed(page)
                unread.difference_update(page)

    async def _follow_recheck(self, record: ScrubRecord) -> None:
        if self._recheck.is_due:
            self._note_stop()  # This voids the results of the running batches.
            await record.void_checks()
            await self._recheck.begin()
            logger.info("a block may be lost, so the scrub checks all copies again")
        elif self._recheck.is_running and record.oldest_check_at != NEVER:
            await self._recheck.end()

    def _next_batch(
        self, record: ScrubRecord, page: Sequence[tuple[bytes, bytes]], *, is_last: bool
    ) -> _Batch | float:
        """Return the batch that is due, or else the time until one is. ``page`` follows the cursor."""
        self._share.catch_up()
        walk = self._batch_of([cid for cid, _ in page], self._share.of_page(page))
        last = page[walk.covered_pins - 1][0] if page else AFTER_ALL_CIDS
        walk.last = AFTER_ALL_CIDS if is_last and walk.covered_pins >= len(page) else last
        walk_at = min(
            record.latest_range_at + self._part_of_round_s(walk),
            record.oldest_range_at + self._round_s,
        )
        is_walk_due = walk_at <= record.now()
        if (due := record.due(PAGE_PINS)) and not (
            is_walk_due and self._due_batches >= DUE_BATCHES_IN_A_ROW
        ):
            self._due_batches += 1
            return self._batch_of(due, {cid for cid in due if self._share.wanted(cid)})
        if is_walk_due:
            self._due_batches = 0
            return walk
        # Very small steps could get lost in the rounding of the clocks.
        return min(max(min(walk_at, record.next_due_at) - record.now(), 0.001), TICK_S)

    def _batch_of(self, cids: Sequence[bytes], ours: Container[bytes]) -> _Batch:
        """Return a batch for the first of ``cids``."""
        batch, operations = _Batch(), self._operations.among(cids)
        reading = {cid for each in self._batches for cid in each.pending}
        damaged = {cid for cid, mark in self._damage.among(cids).items() if mark.error}
        for cid in cids:
            operation = operations.get(cid)
            if cid not in ours or cid in damaged:
                batch.outcome.done.append(cid)
            elif operation and operation.is_pin and operation.is_error:
                batch.outcome.absent.append(cid)
            elif operation or cid in reading:
                batch.outcome.waiting.append(cid)
            elif len(batch.cids) < self._size_pins:
                batch.cids.append(cid)
            else:
                break
            batch.covered_pins += 1
        return batch

    def _part_of_round_s(self, batch: _Batch) -> float:
        pins = max(batch.covered_pins, 1)  # The pinset may have shrunk below this meanwhile.
        return self._round_s * pins / max(len(self._share.state), pins)

    async def _run_batch(
        self, record: ScrubRecord, batch: _Batch, *, task_status: trio.TaskStatus[None]
    ) -> None:
        """Verify ``batch``. It has started when the cursor has passed it."""
        began, stops = trio.current_time(), self._stops
        save = partial(
            record.save, began_at=record.now(), longest_wait_s=min(self._round_s, MAX_RETRY_WAIT_S)
        )
        self._batches.add(batch)
        try:
            batch.pending = await self._verify(batch, batch.cids, batch.outcome, began, stops)
            batch.outcome.waiting += batch.pending
            await save(batch.outcome, last=batch.last)
            task_status.started()
            try:
                while batch.pending:
                    outcome = Outcome()
                    batch.pending = await self._verify(batch, batch.pending, outcome, began, stops)
                    if outcome != Outcome():
                        await save(outcome, last=None)
            except RaftError as error:  # The pins stay due.
                batch.error = str(error)
        finally:
            self._batches.remove(batch)
            self._rest_after(batch, trio.current_time() - began)
            batch.ended.set()
            self._checker.unpark()

    async def _verify(
        self, batch: _Batch, cids: list[bytes], outcome: Outcome, began: float, stops: int
    ) -> list[bytes]:
        """Add the results for ``cids`` to ``outcome``, and return the pins that are still being read."""
        if not cids:
            return []
        verify = self._healer.verify
        age_s = trio.current_time() - began
        results = await verify(cids, max_age_s=age_s, wait_s=ANSWER_S, heals=False)
        if damaged := [cid for cid in cids if results[cid].finding is Finding.DAMAGED]:
            # The scrub does not wait for the healing, which can cure all damage found so far at once.
            await verify(damaged, max_age_s=trio.current_time() - began, wait_s=0)
        excused = {
            cid
            for cid, result in results.items()
            if result.finding is Finding.NOT_CHECKED and await self._is_excused(cid, result.causes)
        }
        if self._stops != stops:  # The blocks may have been lost after they were read.
            outcome.waiting += cids
            return []
        pending, failed = [], list[bytes]()
        for cid in cids:
            finding = results[cid].finding
            if finding is Finding.PENDING:
                pending.append(cid)
            elif finding.is_whole or finding is Finding.DAMAGED:
                outcome.done.append(cid)
            else:
                (outcome.waiting if cid in excused else failed).append(cid)
        if failed:
            example = f"{cid_text(failed[0])}: {results[failed[0]].reason}"
            logger.info("the scrub could not check %d pins, such as %s", len(failed), example)
            batch.failed_pins += sum(results[cid].finding is Finding.NOT_CHECKED for cid in failed)
            if batch.failed_pins == len(batch.cids):
                batch.error = f"cannot check {example}"
        outcome.failed += failed
        return pending

    async def _is_excused(self, cid: bytes, causes: Cause) -> bool:
        """Tell whether a check that did not happen is no failure of the scrub.

        That holds if the pin is just being stored, moved or removed. It also holds for an outage and for a
        stopped check, which the status reports by themselves.
        """
        if Cause.DAEMON_DIED in causes:
            return True
        status = (await self.status(cid)).status
        if Cause.NO_PIN in causes:
            return status != TrackerStatus.UNEXPECTEDLY_UNPINNED
        return not status & (TrackerStatus.PINNED | TrackerStatus.PIN_ERROR)

    def _rest_after(self, batch: _Batch, work_s: float) -> None:
        if work_s > BATCH_S:
            self._size_pins = max(int(len(batch.cids) * BATCH_S / work_s), 1)
        elif len(batch.cids) == self._size_pins and work_s < BATCH_S / 2:
            self._size_pins = min(4 * self._size_pins, PAGE_PINS)
        if batch.last is None:
            unrested_s = min(work_s, self._unrested_s)
            self._unrested_s -= unrested_s
            work_s -= unrested_s
        spare_s = max(self._part_of_round_s(batch) - work_s, min(work_s, self._round_s))
        rest_s = min(REST_FACTOR * work_s, spare_s)
        self._rests_until = max(self._rests_until, trio.current_time() + rest_s)


def _page_after(state: PinState, cid: bytes) -> tuple[Sequence[tuple[bytes, bytes]], bool]:
    """Return the page that follows ``cid``, and whether it is the last one."""
    page = state.page_after(cid)
    return page, not (page and state.page_after(page[-1][0]))
