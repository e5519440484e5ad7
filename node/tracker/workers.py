"""Plans and runs the pins and unpins of a tracker."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import trio

from node import limits
from node.config.settings import TrackerConfig
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.daemon import IPFSDaemon, NoProviderError
from node.tracker.backlog import Backlog
from node.tracker.custody import Custody, mode_of
from node.tracker.interface import TrackerStatus
from node.tracker.operations import Operation, OperationQueue
from node.tracker.releases import Releases
from pinstate.pin import NANOSECONDS_PER_S, Pin
from raft_over_libp2p.errors import RaftError


class Workers:
    """The unfinished operations, and the tasks that run them.

    A CID has at most one operation, which one worker runs. The worker looks up in the pinset what to
    do. If the pinset requires something else meanwhile, the operation is cancelled and queued again.
    So the result does not depend on the order of events. An unpin first waits in ``Releases``.
    """

    def __init__(
        self,
        custody: Custody,
        ipfs: IPFSDaemon,
        config: TrackerConfig,
        *,
        find: Callable[[bytes], Pin | None],
        wanted: Callable[[bytes], Pin | None],
        report_outage: Callable[[Exception], None],
        clock: Callable[[], int],
    ) -> None:
        """``find`` returns the pin of a CID, and ``wanted`` does so only if this peer must store it."""
        self._custody = custody
        self._ipfs = ipfs
        self._config = config
        self._find = find
        self._wanted = wanted
        self._report_outage = report_outage
        self._clock = clock
        self.operations: dict[bytes, Operation] = {}
        """Those that are queued, run or have failed."""
        self.failed: dict[bytes, Operation] = {}
        """Those whose last attempt failed. There may be a million others."""
        self.running: set[Operation] = set()
        self._queue = OperationQueue()
        self._slow_queue = OperationQueue()
        """Retries, and pins that fetched nothing while others waited. They have workers of their own."""
        self._unpin_queue = OperationQueue()
        self._stalled = Backlog()
        """Pins that fetched nothing. They fail after ``pin_timeout``, also while they wait for a worker."""
        self.releases = Releases(self._custody, self._unpin_queue.put)

    @property
    def queue_length(self) -> int:
        """The number of pins that wait for a worker."""
        return self._queue.pin_count + self._slow_queue.pin_count

    async def run(self) -> None:
        """Run operations from the first :meth:`resume` until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.releases.run)
            nursery.start_soon(self._stalled.run, self._time_out, limits.RECORD_PAGE_PINS)
            for _ in range(self._config.concurrent_pins):
                nursery.start_soon(self._work, self._queue)
            for _ in range(limits.SLOW_PINS):
                nursery.start_soon(self._work, self._slow_queue)
            for _ in range(limits.CONCURRENT_UNPINS):
                nursery.start_soon(self._work, self._unpin_queue)

    def pause(self) -> None:
        """Begin no operation until :meth:`resume`."""
        self._queue.pause()
        self._slow_queue.pause()
        self._unpin_queue.pause()

    def resume(self) -> None:
        """Let the waiting operations run."""
        self._queue.resume()
        self._slow_queue.resume()
        self._unpin_queue.resume()

    # -- planning

    def plan(self, cid: bytes, pin: Pin | None) -> None:
        """Queue an operation that makes ``pin``, or with None one that removes the cluster's pin."""
        old = self.operations.get(cid)
        if old is not None:
            if old.is_running:
                if pin is None or _task(old.pin) != _task(pin):
                    old.interrupt()  # The worker calls this method again.
                return
            if old.status == TrackerStatus.PIN_QUEUED and pin is not None:
                return
            self._forget(old)
        if pin is None:
            moved = self._find(cid)
            if self._ipfs.is_configured and self._custody.may_release(cid, is_moved=bool(moved)):
                self.operations[cid] = Operation(cid, is_pin=False, moved=moved)
                pause_s = limits.FIRST_BACKLOG_PAUSE_S if old and old.must_repeat else 0
                self.releases.put(self.operations[cid], after_s=pause_s)
            return
        new = self.operations[cid] = Operation(cid, is_pin=True)
        if old is not None and old.is_pin:
            new.attempts, new.is_slow = old.attempts, old.is_slow or bool(old.error)
            if not old.has_failed:
                new.error, new.blocks, new.progress_time = old.error, old.blocks, old.progress_time
        if new.error:
            self.failed[cid] = new
        self._enqueue(new, pin)

    def _fail(self, operation: Operation, error: str) -> None:
        operation.fail(error)
        self.failed[operation.cid] = operation

    def _forget(self, operation: Operation) -> None:
        del self.operations[operation.cid]
        self.failed.pop(operation.cid, None)
        self._queue_of(operation).discard(operation)
        self.releases.discard(operation.cid)

    def _enqueue(self, operation: Operation, pin: Pin) -> None:
        config = self._config
        age_s = (self._clock() - (pin.timestamp or 0)) / NANOSECONDS_PER_S
        operation.is_priority = (
            age_s < config.priority_pin_max_age_s
            and operation.attempts <= config.priority_pin_max_retries
        )
        if 0 < config.max_pin_queue_size <= self.queue_length:
            self._fail(operation, f"{self.queue_length} pins are queued; raise max_pin_queue_size")
        else:
            self._queue_of(operation).put(operation)

    def _queue_of(self, operation: Operation) -> OperationQueue:
        if not operation.is_pin:
            return self._unpin_queue
        return self._slow_queue if operation.is_slow else self._queue

    def restart(self, cid: bytes) -> bool:
        """Treat a pin that fetched nothing like a new one. Tell whether there is such a pin."""
        operation = self.operations.get(cid)
        if operation is None or not operation.is_pin or operation.has_failed:
            return False
        if not operation.is_slow or (operation.is_running and not operation.error):
            return False
        self._slow_queue.discard(operation)
        self.failed.pop(cid, None)
        operation.is_slow, operation.error, operation.progress_time = False, "", None
        if operation.is_running:
            operation.interrupt()
        else:
            self._queue.put(operation)
        return True

    # -- running

    async def _work(self, queue: OperationQueue) -> None:
        while True:
            await self._run(await queue.take())

    async def _run(self, operation: Operation) -> None:
        cid = operation.cid
        pin = self._wanted(cid)
        self.running.add(operation)
        with operation.running(pin):
            try:
                if operation.is_pin != (pin is not None):  # A snapshot replaced the pinset.
                    operation.interrupt()
                    await trio.lowlevel.checkpoint()
                elif pin is not None:
                    await self._pin(operation, pin)
                elif not await self._custody.unpin(cid, partial(self._has_evidence, operation)):
                    operation.interrupt()
            except IPFSUnavailable as error:
                self._report_outage(error)
                operation.interrupt()
            except (IPFSError, RaftError) as error:
                self._fail(operation, str(error))
        self.running.remove(operation)
        if operation.must_repeat:
            self.plan(cid, self._wanted(cid))
        elif not operation.has_failed:
            self._forget(operation)

    def _has_evidence(self, operation: Operation, pin: Pin | None) -> bool:
        """Tell whether the evidence that ``Releases`` found holds for the latest ``pin``."""
        if pin and trio.current_time() - operation.confirmed_time > limits.MAX_EVIDENCE_AGE_S:
            return False
        return pin == operation.moved and not operation.must_repeat and self._custody.is_in_sync()

    async def _pin(self, operation: Operation, pin: Pin) -> None:
        if operation.progress_time is None or not operation.is_slow:
            operation.progress_time, operation.blocks = trio.current_time(), 0
        try:
            await self._custody.pin(pin, partial(self._report_progress, operation))
        except NoProviderError:
            operation.error = await self._ipfs.why_stalled()
            operation.interrupt()

    def _report_progress(self, operation: Operation, blocks: int) -> None:
        now = trio.current_time()
        if blocks > operation.blocks or operation.progress_time is None:
            operation.blocks, operation.progress_time, operation.error = blocks, now, ""
            self.failed.pop(operation.cid, None)
        elif (
            self._queue.pin_count
            and not operation.is_slow
            and now - operation.progress_time > limits.STALLED_PIN_S
        ):
            operation.is_slow = True
            operation.interrupt()
            self._stalled.add(operation.cid, after_s=self._ipfs.pin_timeout_s)

    async def _time_out(self, cids: list[bytes]) -> None:
        reason = await self._ipfs.why_stalled()
        too_old = trio.current_time() - self._ipfs.pin_timeout_s
        for cid in cids:
            self._stalled.discard(cid)
            operation = self.operations.get(cid)
            if (
                operation
                and operation.progress_time is not None
                and operation.progress_time < too_old
            ):
                operation.error = operation.error or reason
                self.failed[cid] = operation


def _task(pin: Pin | None) -> object:
    """Return what the IPFS daemon is asked for. A worker starts again if this changes."""
    return pin and (mode_of(pin), pin.pin_update or None, tuple(pin.origins or ()))
