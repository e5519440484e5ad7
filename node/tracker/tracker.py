"""Stores the content that is allocated to this peer on its IPFS daemon."""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, aclosing, suppress
from functools import partial
from pathlib import Path
from time import time_ns
from typing import Final

import trio

from node import limits
from node.account.space import SpaceAccount
from node.blocks.sources import BlockSources
from node.config.settings import TrackerConfig
from node.consensus import Consensus
from node.errors import Cause
from node.ipfs.daemon import IPFSDaemon
from node.pinlist.owner_mark import NAME_PREFIX
from node.pinset.pin_clock import PinClock
from node.tracker.copy_sizes import CopySizes
from node.tracker.daemon_state import DaemonState
from node.tracker.daemon_watch import DaemonWatch
from node.tracker.integrity.healer import Healer
from node.tracker.integrity.scrub import Scrub
from node.tracker.integrity.verifier import Verifier
from node.tracker.interface import USUAL, PinInfo, TrackerStatus
from node.tracker.limits import PAGE_PINS, STEADY_RETRY
from node.tracker.ownership.damage_marks import DamageMarks
from node.tracker.ownership.owned_pins import OwnedPins, covers
from node.tracker.ownership.pin_search import PinSearch
from node.tracker.ownership.pinset_histories import PinsetHistories, mode_of
from node.tracker.ownership.record_tables import RecordTables
from node.tracker.ownership.upload_holds import UploadHolds
from node.tracker.ownership.upload_pins import UploadPins
from node.tracker.ownership.verdicts import MARKS_LOST, Verdicts
from node.tracker.pinning.absences import Absences
from node.tracker.pinning.daemon_comparison import DaemonComparisons
from node.tracker.pinning.operation_queue import Operations
from node.tracker.pinning.scheduler import Scheduler
from node.tracker.share import Share
from node.tracker.statuses import Statuses
from node.tracker.verification import Verification
from node.work.batches import batched
from node.work.bursts import gather_after
from node.work.pace import Pace
from node.work.task import BackgroundTask, TaskFailed, run_all
from node.work.worker import Worker
from pinstate.log_op import LogOp, LogOpType
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.errors import DiskFull, NotAMember, ProposalRefused, StorageError

_RECOVERABLE: Final = (
    TrackerStatus.PIN_ERROR | TrackerStatus.UNPIN_ERROR | TrackerStatus.UNEXPECTEDLY_UNPINNED
)
_RECOVER_S: Final = 3.0
"""How long ``recover`` waits for a verification. A caller on another member waits for 5 s or more."""
_PIN_TYPES: Final = frozenset({LogOpType.PIN, LogOpType.UNPIN})
_AWAITED_UNPINS: Final = 16
"""An upload without room waits for the unpins of this many of the latest removals. Each costs a lookup."""


class IPFSTracker:
    """A ``PinTracker`` for an IPFS daemon. It finds what is to be done, and ``Scheduler`` does it."""

    def __init__(
        self,
        consensus: Consensus,
        ipfs: IPFSDaemon,
        account: SpaceAccount,
        sources: BlockSources,
        config: TrackerConfig,
        *,
        peername: str,
        record: Path,
        clock: Callable[[], int] = time_ns,
        inline: bool = False,
    ) -> None:
        """``record`` and ``inline`` are for ``PinRecord.open``."""
        self._consensus = consensus
        self._ipfs = ipfs
        self._account = account
        scratch = record.parent
        self.daemon = daemon = DaemonState(ipfs)
        self._share = share = Share(consensus.peer_id, ipfs)
        self._operations = operations = Operations(scratch, daemon.report_loss)
        self.pin_clock = pin_clock = PinClock(clock)
        self.damage = DamageMarks(clock, config.scrub_interval_s)
        self.tables = tables = RecordTables(consensus, share, self.damage)
        self._open_record = partial(tables.open, record, inline=inline)
        holds, pin_name = UploadHolds(), f"{NAME_PREFIX}{consensus.peer_id}"
        self.verdicts = verdicts = Verdicts(ipfs, tables, holds, share, scratch)
        self.histories = histories = PinsetHistories(consensus, ipfs, tables, holds, share, clock)
        self.absences = Absences(consensus, tables, histories, share, daemon, clock, pin_clock)
        review = self.absences.review_kept
        self.owned_pins = owned = OwnedPins(
            tables, histories, verdicts, holds, ipfs, account, pin_name, share.catch_up, review
        )
        self.upload_pins = UploadPins(owned, ipfs, share.catch_up, review)
        self._scheduler = scheduler = Scheduler(
            owned, ipfs, account, config, share, operations, daemon, sources, scratch, pin_clock
        )
        self.moved_pins = scheduler.moved_pins
        search = PinSearch(ipfs, tables, verdicts, pin_name)
        self._comparisons = comparisons = DaemonComparisons(
            consensus, owned, search, ipfs, share, operations, scheduler, daemon, scratch
        )
        hurry = scheduler.pin_batches.hurry
        self._statuses = Statuses(
            consensus, ipfs, owned, share, operations, comparisons, daemon, hurry, clock, peername
        )
        watch = DaemonWatch(consensus, ipfs, histories, comparisons, daemon, scheduler)
        verifier = Verifier(ipfs, share, self.damage, verdicts)
        self.retry_refused = scheduler.retry_refused
        self.guard = verifier.guard
        self._healer = healer = Healer(
            owned, ipfs, account, share, verifier, operations, daemon, sources, scratch, scheduler
        )
        self.scrub = Scrub(
            healer,
            tables,
            histories,
            share,
            operations,
            daemon,
            interval_s=config.scrub_interval_s if ipfs.is_configured and ipfs.can_verify else 0,
            running=scheduler.running,
            status=self._statuses.status,
            clock=clock,
            pin_clock=pin_clock,
            pace=lambda: Pace(consensus.raft),
        )
        self.sizes = CopySizes(ipfs, tables, share, operations, verifier.guard, daemon)
        ipfs.sized.listen(self.sizes.note_size)
        verifier.finished.listen(self.sizes.note_verification)
        share.changed.listen(self._follow)
        daemon.stopped.listen(verdicts.forget_new_pins)
        ipfs.gate.planned = self._planned
        self._opened = AsyncExitStack()
        self._start = Worker("tracker-start", self._prepare, errors=(), retry=STEADY_RETRY)
        self._tasks_in_sync = [*watch.tasks, *scheduler.tasks, *verifier.tasks, *healer.tasks]
        self._tasks_in_sync += self.sizes.tasks
        self._tasks_in_sync += self.absences.tasks if ipfs.is_configured else ()
        self.tasks = (self._start, *comparisons.tasks, *self._tasks_in_sync, *self.scrub.tasks)
        """The tracker's own tasks, which :meth:`run` runs."""

    def _catch_up(self) -> None:
        """Queue the operations for all applied writes now. In a burst, the tracker takes them late."""
        if self.histories.has_entered.is_set():  # A replayed log needs no plans.
            self._share.catch_up()

    def _planned(self) -> list[bytes]:
        self._catch_up()
        return self._operations.pending_pins()

    @property
    def failures(self) -> tuple[int, str]:
        self._catch_up()
        count, error = self._operations.failures
        if not self.damage.damaged_count:
            return count, error
        with suppress(StorageError):  # A pin can fail because of its damage.
            both = self._operations.among(self.damage.after(b"")).values()
            count -= sum(o.is_error and bool(self.damage.error_of(o.cid)) for o in both)
        return count + self.damage.damaged_count, self.damage.latest_error

    @property
    def outage(self) -> str:
        return self.daemon.outage if self._ipfs.is_configured else ""

    @property
    def queue_length(self) -> int:
        self._catch_up()
        return self._scheduler.queue_length

    @property
    def pinning(self) -> Sequence[PinInfo]:
        self._catch_up()
        running = sorted(self._scheduler.running, key=lambda operation: operation.since)
        return [self._statuses.info(o.cid, o.pin, o) for o in running if o.pin is not None]

    async def run(self, *later_tasks: BackgroundTask) -> None:
        """Follow the pinset until cancelled, or until ``consensus`` shuts down.

        The latter happens when this peer is removed from the cluster. Its pins stay on the IPFS daemon,
        because other peers may still have to fetch the content.

        ``later_tasks`` run from the first sync on, and end before the record closes. Unless a
        ``MoveEvidence`` is among them, the ``moved_pins`` stay on the daemon.

        Raises:
            StorageError: the record cannot be read.

        """
        # Statuses use the pinset from the start. Nothing is unpinned before the first sync.
        changes = self._consensus.changes().including_replay()
        try:
            async with self._opened as stack:
                stack.enter_context(self._share.following(changes))
                await self._start.run_until_success()  # This opens the record.
                nursery = await stack.enter_async_context(trio.open_nursery())
                nursery.start_soon(self.tables.record.stop_at_damage)
                # Statuses need the comparisons before the first sync.
                nursery.start_soon(run_all, self._comparisons.tasks)
                nursery.start_soon(self.scrub.run)
                if await self._get_ready():
                    nursery.start_soon(run_all, [*self._tasks_in_sync, *later_tasks])
                    async for change in changes:
                        self._share.advance(change)
                        await gather_after(change.ops)
                nursery.cancel_scope.cancel()
        finally:
            self.daemon.outage = "the pin tracker does not run"
            self._operations.close()
            await self._comparisons.lost.aclose()
            await self.verdicts.aclose()

    async def _prepare(self) -> None:
        """Open the record. If it is open already, record the history of the pinset in it."""
        try:
            if self.damage.is_open:
                await self.verdicts.restore_marks()
                await self.histories.enter_history()
            else:
                await self._opened.enter_async_context(
                    self._open_record(can_verify=self._ipfs.can_verify)
                )
                if self.tables.record.has_lost_marks:
                    self.daemon.outage = MARKS_LOST
        except StorageError as error:
            # The peer is already voting, so a full disk must not stop it.
            if not (self.damage.is_open or isinstance(error, DiskFull)):
                raise
            self.daemon.outage = str(error)
            raise TaskFailed(error) from error

    async def _get_ready(self) -> bool:
        """Wait for the first sync. Return False if this peer shuts down before."""
        try:
            # A peer that was removed after its first sync may be added again, so its tracker must start.
            with suppress(NotAMember):
                await self._consensus.ready()  # An older pinset may lack pins that must stay.
            await self._start.run_until_success()  # This enters the history.
        except ProposalRefused:
            return False
        return True

    # -- what the interface asks for

    async def status(self, cid: bytes) -> PinInfo:
        return await self._statuses.status(cid)

    async def statuses_at_once(self, cids: Sequence[bytes]) -> list[PinInfo]:
        """See ``TellsStatuses.statuses_at_once``."""
        return await self._statuses.at_once(cids)

    def hurry(self, cids: Sequence[bytes]) -> bool:
        """See ``TellsStatuses.hurry``."""
        self._share.catch_up()
        operations = self._operations.among(cids).values()
        if is_busy := any(each.is_pin and not each.has_failed for each in operations):
            self._scheduler.pin_batches.hurry()
        return is_busy

    async def status_all(self, wanted: TrackerStatus | None = None) -> AsyncIterator[PinInfo]:
        async with aclosing(self._statuses.pages(wanted, is_fresh=True)) as pages:
            async for page in pages:
                for info in page:
                    yield info

    async def unusual(
        self, wanted: TrackerStatus | None = None, *, is_fresh: bool
    ) -> AsyncIterator[list[PinInfo]]:
        """Yield the statuses that are not ``USUAL``, or the ``wanted`` ones of them, in no fixed order.

        Each other pin that is in the pinset during the whole call has the status of :meth:`usual`. A
        batch comes at least every second, and may be empty. With ``is_fresh``, the IPFS daemon lists its
        pins first, if a ``wanted`` status depends on that. Otherwise its latest list counts, and the time
        does not grow with the number of usual pins.

        After a start, an outage or a snapshot, no list counts until the daemon has given a new one. A
        call waits for that list only if a ``wanted`` status depends on it.

        A pin that the daemon has lost is reported as lost, and is queued at once. A status may lack its
        ``pin``.
        """
        unusual = ~USUAL if wanted is None else wanted & ~USUAL
        pages = self._statuses.pages(unusual, is_fresh=is_fresh, with_pins=False)
        async with aclosing(pages):
            async for page in pages:
                await self._restore_lost(page)
                yield page

    def usual(self, pin: Pin) -> PinInfo:
        """Return the status of ``pin`` if nothing is left to do for it."""
        return self._statuses.info(pin.cid, pin, None, is_held=True)

    async def recover(self, cid: bytes) -> PinInfo:
        """Retry a failed operation, and verify and heal a stored copy. A large one goes on afterwards."""
        until = trio.current_time() + _RECOVER_S
        self._scheduler.pin_batches.hurry()  # The caller waits for this pin.
        info = await self.status(cid)
        await self._restore_lost([info])
        if not (info.status == TrackerStatus.PINNED or info.has_cause(Cause.DAMAGED)):
            is_due = self._scheduler.restart(cid) or info.status & _RECOVERABLE
            return self._retry(cid) if is_due else info
        self._scheduler.retry(cid)
        await self.verify([cid], max_age_s=0, wait_s=time_left_s(until))
        return await self.status(cid)

    def recover_all(self) -> AsyncIterator[PinInfo]:
        self._healer.retry_all()
        self._scheduler.roots.hurry()
        return self.retry_failed(keeps_errors=False)

    async def retry_failed(self, *, keeps_errors: bool = True) -> AsyncIterator[PinInfo]:
        """Do as :meth:`recover_all`, but let the healing of damaged copies keep its pauses.

        With ``keeps_errors``, each pin shows its error until its next attempt begins.
        """
        self._healer.heal_spared()
        async with aclosing(self._statuses.pages(_RECOVERABLE, is_fresh=True)) as pages:
            async for page in pages:
                await self._restore_lost(page)
                for count, info in enumerate(page, 1):
                    yield self._retry(info.cid, keeps_error=keeps_errors)
                    if count % limits.TRACKER_CHUNK_PINS == 0:
                        await trio.lowlevel.checkpoint()

    async def _restore_lost(self, page: Sequence[PinInfo]) -> None:
        """Queue the pins of ``page`` that the daemon has lost. Some may have been the operator's."""
        lost = [info.cid for info in page if info.status == TrackerStatus.UNEXPECTEDLY_UNPINNED]
        with suppress(StorageError):  # The marks stay in memory.
            await self.verdicts.note_lost(lost)
        for cid in lost:
            self._scheduler.plan(cid, self._share.wanted(cid))

    def _retry(self, cid: bytes, *, keeps_error: bool = False) -> PinInfo:
        self._scheduler.plan(cid, self._share.wanted(cid), keeps_error=keeps_error)
        info = self._statuses.info(cid, self._share.state.get(cid), self._operations.get(cid))
        return self._statuses.with_damage(info)

    # -- what ``Verifies`` asks for

    async def verify(
        self, cids: Sequence[bytes], *, max_age_s: float, wait_s: float, heals: bool = True
    ) -> Mapping[bytes, Verification]:
        """See ``Verifies.verify``."""
        return await self._healer.verify(cids, max_age_s=max_age_s, wait_s=wait_s, heals=heals)

    def is_newly_pinned(self, cid: bytes) -> bool:
        """See ``Verifies.is_newly_pinned``."""
        return self.verdicts.is_newly_pinned(cid)

    async def resume_checks(self, cids: Sequence[bytes]) -> None:
        """See ``ResumesChecks.resume_checks``."""
        with suppress(StorageError):  # The verification that follows reports this error.
            self._healer.resume_checks(cids)
            await self.scrub.retry(cids)

    # -- following the pinset

    def _follow(self, before: PinState, ops: Sequence[LogOp] | None) -> None:
        self.absences.follow(before, ops)
        if ops is None:
            self._comparisons.doubt()
            self.verdicts.forget_new_pins()
            self._scheduler.plan_running()
            return
        wanted: dict[bytes, Pin | None] = {}
        for op in ops:
            if op.type in _PIN_TYPES:
                is_wanted = op.type == LogOpType.PIN and self._share.contains(op.subject)
                self.verdicts.note_write(op.subject.cid)
                wanted[op.subject.cid] = op.subject if is_wanted else None
        if self._account.is_enforced:
            removed = [op.subject.cid for op in ops if op.type == LogOpType.UNPIN]
            newest = filter(self.owned_pins.is_recorded, removed[-_AWAITED_UNPINS:])
            self._account.requests.expect_unpins(set(newest))
            for cid in removed:
                self._account.pin_removed.send(cid)
        self._scheduler.plan_changed(wanted, self._repeated(before, wanted))
        pinned = (op.subject.cid for op in ops if op.type == LogOpType.PIN)
        self._ipfs.gate.awaited_pins.note_pins(pinned)

    def _repeated(self, before: PinState, wanted: Mapping[bytes, Pin | None]) -> set[bytes]:
        """Return the CIDs whose version in ``before`` needed the same copy, and was not lost."""
        repeated = set[bytes]()
        pins = {cid: pin for cid, pin in wanted.items() if pin and self._comparisons.is_known}
        for page in batched(pins, PAGE_PINS):
            # One query rules out the new pins, which saves a lookup in the pinset for each.
            copies = self.owned_pins.possible_copies(page)
            for cid in copies - self._comparisons.lost.among(list(copies)):
                old = before.get(cid)
                if old and self._share.contains(old) and covers(mode_of(old), pins[cid]):
                    repeated.add(cid)
        return repeated
