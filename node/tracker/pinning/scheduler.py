"""Plans and runs the pins and unpins of a tracker.

Each attempt of a pin reads all blocks that the IPFS daemon has of it. So after ``pin_timeout``:

1. A pin that has some blocks fails. It waits for the retry of all failed pins, for new blocks from a pull,
   or for :meth:`Scheduler.restart`.
2. A pin without any block goes on waiting in ``missing_roots``.
3. Both show their error until a further block arrives, or until they are restarted. A block that was
   removed and arrives again counts, too, because a garbage collection spares no pin that shows an error.
"""

import math
from collections.abc import Callable, Container, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

import trio

from node import limits
from node.account.space import SpaceAccount
from node.blocks.admission import FetchAdmission
from node.blocks.sources import BlockSources
from node.config.settings import TrackerConfig
from node.errors import NO_CAUSE, Cause, IPFSError, IPFSUnavailable
from node.ipfs.daemon import IPFSDaemon, NoProviderError
from node.ipfs.disk import DISK_IS_FULL
from node.rpc.errors import causes_of
from node.tracker.daemon_state import DaemonState
from node.tracker.limits import PAGE_PINS
from node.tracker.ownership.owned_pins import OwnedPins, covers
from node.tracker.ownership.pinset_histories import mode_of
from node.tracker.pinning.block_pulls import BlockPulls
from node.tracker.pinning.missing_roots import MissingRoots
from node.tracker.pinning.operation import Failure, Operation, State, Supply
from node.tracker.pinning.operation_queue import OperationQueue, Operations
from node.tracker.pinning.pin_batches import PinBatches
from node.tracker.pinning.unpin_batches import UnpinBatches
from node.tracker.pinning.unpin_evidence import UnpinEvidence, WaitingUnpins
from node.tracker.share import Share
from node.work.batches import batched
from node.work.queue import QUICK_RETRY, WorkQueue
from node.work.worker import Worker
from pinstate.pin import NANOSECONDS_PER_S, Pin
from raft_over_libp2p.errors import DiskFull, RaftError, StorageError

_MAX_STALLED_PINS: Final = 65_536
"""A further stalled pin gets its error only in its next attempt."""
_TIMEOUT_STEPS: Final = 100
"""The number of steps in ``pin_timeout``. Pins without a root block time out at the end of a step, so that
many of them share one question to the IPFS daemon."""
_FAILED: Final = "failed"
"""The lane of the operations that wait for ``recover``."""


@dataclass(eq=False, repr=False)
class Scheduler:
    """The unfinished operations, and the tasks that run them.

    A CID has at most one operation, which one worker runs. The worker looks up in the pinset what to
    do. If the pinset requires something else meanwhile, the operation is cancelled and queued again.
    So the result does not depend on the order of events.
    """

    _owned_pins: OwnedPins
    _ipfs: IPFSDaemon
    _account: SpaceAccount
    _config: TrackerConfig
    _share: Share
    _operations: Operations
    _daemon: DaemonState
    _sources: BlockSources
    _scratch: Path
    _clock: Callable[[], int]

    def __post_init__(self) -> None:
        owned_pins, ipfs, account = self._owned_pins, self._ipfs, self._account
        share, operations, report_outage = self._share, self._operations, self._daemon.report_outage
        self.running: set[Operation] = set()
        self._queue = OperationQueue(operations, "fetch")
        self._slow_queue = OperationQueue(operations, "slow")
        """Retries, and pins that fetched nothing while others waited. They have workers of their own."""
        self._unpin_queue = OperationQueue(operations, "unpin")
        self._stalled = WorkQueue(
            "pin-timeouts",
            self._time_out,
            errors=(),
            max_keys=_MAX_STALLED_PINS,
            batch_keys=PAGE_PINS,
        )
        """Pins that fetched nothing. They fail after ``pin_timeout``, also while they wait for a worker."""
        self._admission = FetchAdmission(ipfs, account, self._sources, self._scratch)
        self.pulls = BlockPulls(
            ipfs, account, share, self._sources, self._scratch, self._start_again, self._note_stop
        )
        self._unpin_batches = UnpinBatches(
            owned_pins, share, operations, self._unpin_queue, self._end, report_outage
        )
        released = self._unpin_queue if ipfs.is_store else self._unpin_batches.queue
        # A holder that does not answer must not delay removals, so the moved pins wait apart.
        self._removed_pins = WaitingUnpins("removed-pins", operations, released)
        self.moved_pins = WaitingUnpins("moved-pins", operations, released)
        self.pin_batches = PinBatches(
            owned_pins,
            ipfs,
            account,
            share,
            operations,
            self._queue,
            self._end,
            self._await_roots,
            self.pulls.reaches_all_members,
            report_outage,
        )
        self.roots = MissingRoots(
            ipfs, account, operations, self.pulls, self._note_root, report_outage
        )
        self._pin_queues = (
            *self.pin_batches.queues,
            self._queue,
            self._slow_queue,
            self.roots.queue,
        )
        self._unpin_queues = (self._unpin_batches.queue, self._unpin_queue)
        self.tasks = (
            *self.pin_batches.tasks,
            self._worker("pins", self._queue, self._config.concurrent_pins),
            self._worker("slow-pins", self._slow_queue, limits.SLOW_PINS),
            self._worker("root-waits", self.roots.queue, limits.SLOW_PINS),
            *self.roots.tasks,
            self._stalled,
            *self.pulls.tasks,
            UnpinEvidence(self._removed_pins, owned_pins, limits.RECORD_PAGE_PINS),
            *self._unpin_batches.tasks,
            self._worker("unpins", self._unpin_queue, limits.CONCURRENT_UNPINS),
        )
        """These tasks run no operation before the first :meth:`resume`."""
        self._daemon.stopped.listen(self.pause)
        share.unwanted.listen(partial(self.plan, pin=None))

    @property
    def queue_length(self) -> int:
        """The number of pins that wait for a worker."""
        return len(self.pin_batches) + sum(
            map(len, (self._queue, self._slow_queue, self.roots.queue))
        )

    def pause(self) -> None:
        """Begin no operation until :meth:`resume`."""
        for queue in self._pin_queues + self._unpin_queues:
            queue.pause()

    def resume(self, *, with_unpins: bool) -> None:
        """Let the waiting operations run."""
        for queue in self._pin_queues + (self._unpin_queues if with_unpins else ()):
            queue.resume()

    # -- planning

    def plan(self, cid: bytes, pin: Pin | None, *, keeps_error: bool = False) -> None:
        """Queue the pinning of ``cid`` on the IPFS daemon, or its unpinning if ``pin`` is None.

        With ``keeps_error``, a failed pin shows its error until its next attempt begins. Automatic retries
        pass ``keeps_error``, because a long queue would otherwise hide the failure.
        """
        self._plan(cid, pin, self._operations.get(cid), keeps_error=keeps_error)

    def plan_changed(self, pins: Mapping[bytes, Pin | None], repeated: Container[bytes]) -> None:
        """Call :meth:`restart` and :meth:`plan` for pins that have changed. Most have no operation.

        The daemon holds the content of the ``repeated`` ones, unless their operations tell otherwise.
        """
        for page in batched(pins, PAGE_PINS):
            known = self._operations.among(page)
            copies = self._owned_pins.possible_copies([cid for cid in page if pins[cid] is None])
            for cid in page:
                if cid in known:
                    is_held = cid in repeated and known[cid].is_check
                    self.restart(cid)
                    self._plan(cid, pins[cid], self._operations.get(cid), is_held=is_held)
                elif pins[cid] or cid in copies:
                    self._plan(cid, pins[cid], None, is_held=cid in repeated)
                else:  # Most pins of a large cluster are for other members.
                    self._operations.planned.send(cid)

    def _plan(
        self,
        cid: bytes,
        pin: Pin | None,
        old: Operation | None,
        *,
        keeps_error: bool = False,
        has_ended: bool = False,
        is_held: bool = False,
    ) -> None:
        self._operations.planned.send(cid)
        if old is not None:
            if pin is None or (old.pin and _task(old.pin) != _task(pin)):
                self.pulls.discard(cid)
            if old.is_taken and not has_ended:
                if not is_held:
                    old.note_listing(is_held=False)
                if pin is None or _task(old.pin) != _task(pin):
                    old.interrupt()  # ``_end`` then plans again.
                return
            # The daemon has listed a held pin with its former mode, which may have changed.
            is_reusable = old.is_pin and old.state is State.QUEUED and not old.is_held
            if pin is not None and is_reusable and (keeps_error or not old.failure):
                return
            self._forget(old)
        if pin is None:
            self._plan_unpin(cid, old)
        else:
            old = old if old and old.is_pin else None
            self._plan_pin(cid, pin, old, keeps_error=keeps_error, is_held=is_held)

    def _plan_unpin(self, cid: bytes, old: Operation | None) -> None:
        self._admission.forget(cid)
        moved = self._share.state.get(cid)
        if self._ipfs.is_configured and self._owned_pins.must_release(cid, is_moved=bool(moved)):
            moved_time = old.moved_time if old and old.moved == moved else trio.current_time()
            new = Operation(cid, is_pin=False, moved=moved, moved_time=moved_time)
            self._operations.add(new)
            pause_s = QUICK_RETRY.first_s if old and old.must_repeat else 0
            waiting = self.moved_pins if moved else self._removed_pins
            waiting.put(new, after_s=pause_s, has_room=not self._account.is_tight())

    def _plan_pin(
        self, cid: bytes, pin: Pin, old: Operation | None, *, keeps_error: bool, is_held: bool
    ) -> None:
        config = self._config
        is_recent = (pin.timestamp or 0) > self._oldest_with_priority()
        is_priority = is_recent and (old.attempts if old else 0) <= config.priority_pin_max_retries
        new = Operation(cid, is_pin=True, is_priority=is_priority, is_held=is_held)
        if old is not None:
            new.take_over(old, keeps_error=keeps_error)
            if old.failure is Failure.INCOMPLETE:
                self.pulls.forget_findings(cid)
        self._operations.add(new)
        if config.max_pin_queue_size and config.max_pin_queue_size <= self.queue_length:
            new.fail(f"{self.queue_length} pins are queued; raise max_pin_queue_size")
            self._operations.park([new], _FAILED)
        else:
            (self._slow_queue if new.supply is Supply.SLOW else self.pin_batches.queue).put(new)

    def plan_running(self) -> None:
        """Plan anew for the running operations, after a snapshot replaced the pinset.

        A comparison cannot do that: it ignores a CID whose operation ends while it runs.
        """
        for operation in self._operations.running():
            self.plan(operation.cid, self._share.wanted(operation.cid))

    def plan_missing(self, pins: Sequence[tuple[bytes, int]]) -> None:
        """Queue pins that the IPFS daemon lacks and that are not queued yet, as (CID, timestamp)."""
        if self._config.max_pin_queue_size and (
            self.queue_length + len(pins) > self._config.max_pin_queue_size
        ):
            for cid, _ in pins:
                self.plan(cid, self._share.wanted(cid))
            return
        oldest = self._oldest_with_priority()
        self.pin_batches.queue.park_new([cid for cid, at in pins if at > oldest], is_priority=True)
        self.pin_batches.queue.park_new(
            [cid for cid, at in pins if at <= oldest], is_priority=False
        )

    def _oldest_with_priority(self) -> float:
        return self._clock() - self._config.priority_pin_max_age_s * NANOSECONDS_PER_S

    def _forget(self, operation: Operation) -> None:
        self._operations.remove(operation)
        for queue in self._pin_queues if operation.is_pin else self._unpin_queues:
            queue.discard(operation)
        if not operation.is_pin:
            (self.moved_pins if operation.moved else self._removed_pins).discard(operation)

    def restart(self, cid: bytes) -> bool:
        """Treat a stalled or incomplete pin like a new one. Tell whether there is such a pin."""
        operation = self._operations.get(cid)
        if operation is None or not operation.is_pin:
            return False
        if Cause.NO_SPACE in operation.causes:
            self._account.probe_wanted.send()
        self._admission.forget(cid)
        if operation.failure is Failure.REFUSED:
            return False
        self.pulls.allow(cid)
        is_fetching = operation.is_taken and not (operation.error or operation.lacks_root)
        if operation.supply is Supply.USUAL or is_fetching:
            return False
        self._renew(operation)
        return True

    def retry(self, cid: bytes) -> None:
        """Repeat the pin of a damaged or healed copy, if it has failed or has stalled."""
        operation = self._operations.get(cid)
        if operation and not self.restart(cid) and operation.failure:
            self.plan(cid, self._share.wanted(cid))

    async def retry_refused(self, cause: Cause = Cause.NO_SPACE) -> None:
        """Queue the operations that have failed with ``cause``. Other failed ones keep their pauses."""
        self.roots.retry_refused(cause)
        turn = -1
        # An operation that fails again returns to the end of the lane.
        for _ in range(0, self._operations.parked_in(_FAILED), PAGE_PINS):
            page, turn = self._operations.page_of(_FAILED, turn, PAGE_PINS)
            for cid, operation in self._operations.among(page).items():
                if cause in operation.causes:
                    self.pulls.allow(cid)
                    self.plan(cid, self._share.wanted(cid), keeps_error=True)
            await trio.lowlevel.checkpoint()

    def _start_again(self, cid: bytes, has_new_blocks: bool) -> None:  # noqa: FBT001
        """Repeat a pin whose blocks were pulled. One that waits for its first attempt keeps its place."""
        operation = self._operations.get(cid)
        if operation is None or not operation.is_pin:
            return
        if operation.error and not has_new_blocks:
            return  # Another attempt would only hide the error.
        if operation.has_failed and operation.failure is Failure.REFUSED:
            self.plan(cid, self._share.wanted(cid))
        elif operation.supply is not Supply.USUAL or operation.is_taken:
            self._renew(operation)

    def _note_stop(self, cid: bytes, error: IPFSUnavailable) -> None:
        """Note that the daemon has stopped during a pull. A running attempt counts that stop by itself."""
        self._daemon.report_outage(error)
        if (operation := self._operations.get(cid)) and operation.is_pin and not operation.is_taken:
            operation.note_stop_in_pull()
            self._operations.save(operation)

    def _await_roots(self, operations: list[Operation]) -> None:
        """Let pins wait for their root blocks. They fail after ``pin_timeout``, and go on waiting."""
        new = [operation for operation in operations if not operation.lacks_root]
        tried = [operation for operation in operations if operation.lacks_root]
        timeout_s = self._ipfs.pin_timeout_s
        step_s = max(timeout_s, 1.0) / _TIMEOUT_STEPS
        for operation in operations:
            operation.await_root()
            self.pulls.discard(operation.cid)
            if not operation.error:
                due_at = math.ceil((operation.progress_time or 0) / step_s) * step_s + timeout_s
                self._stalled.discard(operation.cid)
                self._stalled.add(operation.cid, after_s=due_at - trio.current_time())
        self.roots.add(new)
        self.roots.add(tried, are_new=False)

    def _note_root(self, cid: bytes) -> None:
        if (operation := self._operations.get(cid)) and operation.lacks_root:
            self._renew(operation, got_root=True)

    def _renew(self, operation: Operation, *, got_root: bool = False) -> None:
        queue = self.pin_batches.queue if operation.lacks_root else self._queue
        self._forget(operation)
        operation.renew(got_root=got_root)
        self._operations.add(operation)
        if not operation.is_taken:
            queue.put(operation)

    # -- running

    def _worker(self, name: str, queue: OperationQueue, at_once: int) -> Worker:
        return queue.worker(name, partial(self._run_next, queue), at_once)

    async def _run_next(self, queue: OperationQueue) -> None:
        [operation] = await queue.take(1)
        cid = operation.cid
        pin = self._share.wanted(cid)
        self.running.add(operation)
        has_root, planned_stops = True, self._ipfs.health.planned_stops
        with operation.running(pin):
            self._operations.save(operation)  # The attempt may have cleared an error.
            try:
                if operation.is_pin != (pin is not None):  # A snapshot replaced the pinset.
                    operation.interrupt()
                    await trio.lowlevel.checkpoint()
                elif pin is not None and operation.lacks_root:
                    if has_root := await self.roots.wait_for(operation, pin):
                        self._note_root(cid)
                elif pin is not None:
                    has_root = await self._pin(operation, pin)
                elif not await self._unpin_batches.unpin([operation]):
                    operation.interrupt()
            except IPFSUnavailable as error:
                self._daemon.report_outage(error)
                await self._meet_outage(operation, planned_stops)
            except (IPFSError, RaftError) as error:
                causes = Cause.NO_SPACE if isinstance(error, DiskFull) else causes_of(error)
                operation.fail(str(error), causes)
                if pin is not None and Cause.NO_ROOM not in causes:
                    self._operations.pin_failed.send(cid)
        self.running.remove(operation)
        if has_root or operation.must_repeat:
            self._end(operation)
        else:
            self._await_roots([operation])

    async def _meet_outage(self, operation: Operation, planned_stops: int) -> None:
        """End an attempt that has lost the daemon. ``planned_stops`` is the count at its beginning."""
        cid, damage, deaths = operation.cid, self._owned_pins.damage, 0
        has_stopped = not (self._ipfs.is_store or self._ipfs.is_connected)
        if has_stopped and operation.is_pin:
            self.pulls.discard(cid)  # A pull would read the same blocks as this attempt.
            is_death = planned_stops == self._ipfs.health.planned_stops
            with suppress(StorageError):
                # The checks read an unfinished pin if it is damaged, or has had a death under a check.
                # The attempts and the checks of such a pin share one count.
                if is_death and (damage.deaths.count(cid) or damage.error_of(cid)):
                    deaths = damage.deaths.count(cid) + 1
                    await damage.deaths.note({cid: deaths})
        operation.meet_outage(has_daemon_stopped=has_stopped, deaths=deaths)

    def _end(self, operation: Operation) -> None:
        if operation.must_repeat:
            pin = self._share.wanted(operation.cid)
            self._plan(operation.cid, pin, operation, has_ended=True, is_held=operation.is_check)
        elif operation.has_failed:
            self._operations.park([operation], _FAILED)
            # The pull of a large DAG may need longer than ``pin_timeout`` to reach the missing block.
            goes_on = (
                self.pulls.is_arriving(operation.cid) and Cause.NO_ROOM not in operation.causes
            )
            if operation.failure is Failure.REFUSED and not goes_on:
                self.pulls.discard(operation.cid)
        else:
            self._operations.remove(operation)
            self.pulls.discard(operation.cid)
            self._admission.forget(operation.cid)
            self._operations.succeeded.send(operation.cid)

    async def _pin(self, operation: Operation, pin: Pin) -> bool:
        """Make one attempt. Return False if the daemon lacks the root block."""
        if operation.is_held:
            held = await self._ipfs.held(pin.cid)
            if not (held and covers(held.mode, pin)):
                operation.note_listing(is_held=False)
        attempt = partial(self._fetch_and_pin, pin, partial(self._report_progress, operation))
        try:
            return await self._admission.fetch(pin, attempt)
        except NoProviderError:
            operation.note_daemon_survived()
            if not self.pulls.is_arriving(pin.cid):
                reason, causes = self._why_stalled()
                if operation.blocks:
                    operation.fail(reason, causes, Failure.INCOMPLETE)
                    self._operations.pin_failed.send(pin.cid)
                    return True
                operation.note_wait(reason, causes)
            operation.interrupt()
            return True

    async def _fetch_and_pin(self, pin: Pin, progress: Callable[[int], None]) -> bool:
        """Fetch and pin the content, unless the daemon holds it. Return False if its root is missing.

        If nobody provides the content, the operator may add it. A waiting pin would then replace the
        operator's. So no pin waits for its first block.
        """
        ipfs = self._ipfs
        if ipfs.is_store:  # A store reports no blocks.
            await self._owned_pins.pin(pin, progress)
            return True
        # ``absent_among`` reads the root block, and a damaged block can crash the daemon.
        # So a CID that is pinned already skips that call.
        if pin.pin_update and not await ipfs.held(pin.cid) and await ipfs.absent_among([pin.cid]):
            return False  # An update would read the old version in vain, and report no progress.
        started = trio.current_time()

        def report(blocks: int) -> None:
            progress(blocks)
            if not blocks and trio.current_time() - started >= limits.FIRST_BLOCK_S:
                attempt.cancel()

        with trio.CancelScope() as attempt:
            await self._owned_pins.pin(pin, report)
            return True
        if await ipfs.absent_among([pin.cid]):
            return False
        await trio.sleep(limits.OPERATOR_PIN_S)
        await self._owned_pins.pin(pin, progress)
        return True

    def _report_progress(self, operation: Operation, blocks: int) -> None:
        waited_s = operation.note_blocks(blocks, self._ipfs.gate.open_for_s)
        if waited_s is None:
            self._account.reservations.note_progress(operation.cid)
            self._operations.save(operation)
            return
        self.pulls.note_wait(
            operation.cid, has_late_root=operation.has_late_root, waited_s=waited_s
        )
        if self._queue and operation.supply is Supply.USUAL and waited_s > limits.STALLED_PIN_S:
            operation.give_way()
            self._stalled.discard(operation.cid)  # The timeout begins anew.
            self._stalled.add(operation.cid, after_s=self._ipfs.pin_timeout_s)

    def _why_stalled(self) -> tuple[str, Cause]:
        # On a full disk, a pin can stall without any error from Kubo. Without this cause,
        # the pin would not be retried when the disk has room again.
        if self._account.is_disk_full and not self._ipfs.is_store:
            return self._ipfs.why_stalled(DISK_IS_FULL), Cause.NO_SPACE
        suspicion = "the IPFS daemon is full" if self._account.is_full else ""
        return self._ipfs.why_stalled(suspicion), NO_CAUSE

    async def _time_out(self, cids: list[bytes]) -> None:
        reason, causes = self._why_stalled()
        too_old = trio.current_time() - self._ipfs.pin_timeout_s
        left_s = self._ipfs.pin_timeout_s - self._ipfs.gate.open_for_s
        operations = self._operations.among(cids)
        for cid in cids:
            operation = operations.get(cid)
            if left_s > 0:  # The timeout begins anew after the gate has paused the pins.
                self._stalled.add(cid, after_s=max(left_s, QUICK_RETRY.first_s))
            elif (
                operation
                and operation.progress_time is not None
                and operation.progress_time <= too_old
                and not self.pulls.is_arriving(cid)
            ):
                if not operation.error:
                    operation.note_wait(reason, causes)
                    self._ipfs.activity.pin_failed()
                self._operations.save(operation)


def _task(pin: Pin | None) -> object:
    """Return what the IPFS daemon is asked for. A worker starts again if this changes."""
    return pin and (mode_of(pin), pin.pin_update or None, tuple(pin.origins or ()))
