"""Pins small content and content that is on the IPFS daemon already, many CIDs in one call.

Each new pin passes through here. One call first tells which root blocks the daemon lacks.

- The pins with a root share a batch that pins. It is given up after ``BATCH_S``.
- The others share a batch that fetches, and pins nothing. That batch ends early at a large DAG or a missing
  block. The content that has arrived by then gets a batch that pins.
- A pin that is still without its root goes to ``missing_roots``. Any other pin that no batch confirms goes
  on to the workers, which make one pin each. So pins that nobody provides occupy no worker.
- After a batch has fetched no root, the next pins skip the fetch for ``VAIN_FETCH_S``, if all members can be
  asked instead. So a long list of dead pins costs the daemons little.
- A pin that arrives alone skips the batches if a worker is idle. In a burst, pins wait up to half a second
  for each other, but not while somebody polls a status, as each upload does.
- The backlog on disk moves on only when no pin waits for a fetch. So new pins do not queue behind it.
- A batch does not know how much it fetches. While a managed Kubo is nearly full, the pins therefore share
  only the question for their roots, unless the root is all their content. When it is full, all go to the
  workers, which wait for no root.
"""

import logging
import math
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import TypeAlias

import trio

from node.account.space import SpaceAccount
from node.blocks.dag_repair import may_have_links
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.daemon import IPFSDaemon
from node.pinset.stored_state import look_up
from node.tracker import limits
from node.tracker.ownership.owned_pins import OwnedPins
from node.tracker.pinning.operation import Operation
from node.tracker.pinning.operation_queue import OperationQueue, Operations
from node.tracker.share import Share
from node.work.batches import BatchSize
from pinstate.pin import Pin
from raft_over_libp2p.errors import StorageError

logger = logging.getLogger(__name__)

_Batch: TypeAlias = dict[Operation, Pin]


@dataclass(eq=False, repr=False)
class PinBatches:
    """The pins that were not tried yet, and the tasks that try them."""

    _owned_pins: OwnedPins
    _ipfs: IPFSDaemon
    _account: SpaceAccount
    _share: Share
    _operations: Operations
    _to_workers: OperationQueue
    _end: Callable[[Operation], None]
    """Called with each operation that is done or was interrupted."""
    _await_roots: Callable[[list[Operation]], None]
    _reaches_all_members: Callable[[], bool]
    _report_outage: Callable[[Exception], None]

    def __post_init__(self) -> None:
        self.queue = OperationQueue(self._operations, "new")
        self._absent = OperationQueue(self._operations, "absent")
        """The pins that wait for a batch that fetches."""
        self.queues = (self.queue, self._absent)
        self._running_pins = 0
        self._size = BatchSize(limits.BATCH_PINS, limits.USUAL_BATCH_S)
        self._hurries_until = self._began_at = self._ended_at = self._vain_until = -math.inf
        self._gathering = trio.CancelScope()
        self._gap_s = math.inf
        """The mean time between two pins of the latest batch."""
        self._unbatched_pins = 0
        """The number of queued pins that will be pinned one by one, because a batch has stalled."""
        self._to_workers.emptied.listen(self._offer_backlog)
        self._absent.emptied.listen(self._offer_backlog)
        self.tasks = (
            self.queue.worker("pin-batches", self._run_next),
            self._absent.worker("fetch-batches", self._fetch_next, limits.CONCURRENT_FETCHES),
        )

    def __len__(self) -> int:
        return len(self.queue) + len(self._absent) + self._running_pins

    def _offer_backlog(self) -> None:
        if self.queue:
            self.queue.wake()

    def hurry(self) -> None:
        """Let no pin wait for others in the near future."""
        self._hurries_until = trio.current_time() + limits.HURRY_S
        self._gathering.cancel()

    async def _run_next(self) -> None:
        """Run a batch of the backlog and a batch of new pins, or else wait for pins."""
        if self._hurries_until < trio.current_time() < self._ended_at + limits.BURST_S:
            await self._gather()
        old, new, began_at = [], [], trio.current_time()
        if not (self.queue.is_paused or self._to_workers or self._absent):
            old = self.queue.take_parked(self._size.pins)
            await self._run(old)
        if not self.queue.is_paused:
            is_stalled = self._unbatched_pins > 0
            # Unbatched pins share only the question for their roots, which needs no small batch.
            most = max(self._size.pins, min(self._unbatched_pins, limits.BATCH_PINS))
            new = self.queue.take_oldest(most)
            self._unbatched_pins -= len(new)
            await self._run(new, is_stalled=is_stalled)
        if old or new:
            self._gap_s = (began_at - self._began_at) / (len(old) + len(new))
            self._began_at, self._ended_at = began_at, trio.current_time()
        else:
            await self.queue.wait()

    async def _gather(self) -> None:
        """Wait while further pins arrive. A slow stream needs longer waits to fill a batch."""
        slowness = min(max(self._gap_s / limits.BRISK_GAP_S, 1), limits.MAX_SLOWNESS)
        # Pins have gathered during the previous batch, too. A further wait would leave the daemon idle.
        count, until = 0, self._began_at + slowness * limits.GATHER_S
        with trio.move_on_at(until) as self._gathering:
            self._share.catch_up()
            while count < len(self.queue) < self._size.pins:
                count = len(self.queue)
                await trio.sleep(slowness * limits.GATHER_PAUSE_S)
                self._share.catch_up()

    async def _run(self, operations: list[Operation], *, is_stalled: bool = False) -> None:
        is_alone = len(operations) == 1 and self._to_workers.has_idle_worker
        is_skipped = is_alone or self._ipfs.is_store or not self._account.has_room
        if not (batch := await self._begin(operations, is_skipped=is_skipped)):
            return
        absent = await self._absent_in(batch)
        skips_fetch = trio.current_time() < self._vain_until
        is_tight = self._account.is_tight()
        to_pin: _Batch = {}
        rootless, to_fetch, single = list[Operation](), list[Operation](), list[Operation]()
        for operation, pin in batch.items():
            if is_absent := pin.cid in absent:
                operation.note_listing(is_held=False)
            may_need_room = is_tight and (is_absent or may_have_links(pin.cid))
            if may_need_room or not self._owned_pins.may_batch(pin) or (is_absent and skips_fetch):
                (rootless if is_absent else single).append(operation)
            elif is_absent or (operation.has_late_root and may_have_links(pin.cid)):
                to_fetch.append(operation)
            elif is_stalled:
                single.append(operation)
            else:
                to_pin[operation] = pin
        self._await_roots(self._release(rootless))
        self._pass_on(to_fetch, self._absent)
        self._pass_on(single, self._to_workers)
        await self._pin(to_pin)

    async def _begin(self, operations: list[Operation], *, is_skipped: bool = False) -> _Batch:
        """Return the operations that can share calls, and give the others to the workers."""
        # The operations are in no queue during the lookup. So a change of a pin must interrupt them.
        for operation in operations:
            operation.enter_batch()
        self._running_pins += len(operations)
        await look_up(self._share.state, [operation.cid for operation in operations])
        batch, deaths = {}, self._owned_pins.damage.deaths
        for operation in self._release(operations):
            # A batch reads each root, and only a worker can tell whether a pin ends the daemon.
            is_single = is_skipped or operation.daemon_stops or deaths.count(operation.cid)
            if pin := None if is_single else self._share.wanted(operation.cid):
                operation.enter_batch(pin)
                self._operations.save(operation)
                batch[operation] = pin
            else:
                self._to_workers.put(operation)
        self._running_pins += len(batch)
        return batch

    async def _absent_in(self, batch: Collection[Operation]) -> set[bytes]:
        """Return the roots that the daemon is known to lack."""
        with trio.move_on_after(limits.BATCH_S):
            try:
                return await self._ipfs.absent_among([operation.cid for operation in batch])
            except IPFSUnavailable as error:
                self._report_outage(error)
        return set()

    def _release(
        self, operations: Iterable[Operation], *, are_done: bool = False
    ) -> list[Operation]:
        """Take ``operations`` out of their batch. End done and interrupted ones, and return the rest."""
        rest = []
        for operation in operations:
            self._running_pins -= 1
            if are_done or operation.must_repeat:
                self._end(operation)
            else:
                operation.leave_batch()
                rest.append(operation)
        return rest

    def _pass_on(self, operations: Iterable[Operation], queue: OperationQueue) -> None:
        for operation in self._release(operations):
            queue.put(operation)

    async def _pin(self, batch: _Batch) -> None:
        """Pin the content that the daemon has, and give the other operations to the workers."""
        stored: set[bytes] = set()
        if batch and not self.queue.is_paused:
            with self._size.adapting(len(batch)), trio.move_on_after(limits.BATCH_S) as waiting:
                try:
                    with self._account.writing():
                        await self._owned_pins.pin_present(list(batch.values()), stored.add)
                except IPFSUnavailable as error:
                    self._report_outage(error)
                except (IPFSError, StorageError) as error:
                    # The workers repeat each pin alone, and show the error in that pin's status.
                    logger.debug("a batch of %d pins failed: %s", len(batch), error)
            if waiting.cancelled_caught:  # The next batches may stall, too.
                self._unbatched_pins = self.queue.in_memory_count
        rest = {operation: pin for operation, pin in batch.items() if pin.cid not in stored}
        self._release([operation for operation in batch if operation not in rest], are_done=True)
        self._pass_on(rest, self._to_workers)

    async def _fetch_next(self) -> None:
        operations = await self._absent.take(self._size.pins)
        batch = await self._begin(operations, is_skipped=self._account.is_tight())
        whole = await self._fetch(batch)
        rest = [operation for operation in batch if operation.cid not in whole]
        if absent := await self._absent_in(rest):
            if len(absent) == len(batch) > 1 and self._reaches_all_members():
                self._vain_until = trio.current_time() + limits.VAIN_FETCH_S
            self._await_roots(self._release(o for o in rest if o.cid in absent))
            rest = [operation for operation in rest if operation.cid not in absent]
            whole |= await self._fetch(rest)  # These may have waited behind a missing root.
        self._pass_on([o for o in rest if o.cid not in whole], self._to_workers)
        await self._pin({operation: pin for operation, pin in batch.items() if pin.cid in whole})

    async def _fetch(self, batch: Collection[Operation]) -> set[bytes]:
        """Have the daemon fetch small content, and return the roots of the DAGs that it has now."""
        whole: set[bytes] = set()
        # Content of one raw block comes first, so it never waits for a DAG.
        if roots := sorted((operation.cid for operation in batch), key=may_have_links):
            # A later attempt at each single pin shows any error.
            with (
                suppress(IPFSError),
                self._account.writing(),
                trio.move_on_after(limits.FETCH_S),
            ):
                await self._ipfs.fetch_small(roots, whole.add)
        return whole
