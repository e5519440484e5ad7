"""Pins small content and content that is on the IPFS daemon already, many CIDs in one call.

Each new pin passes through here. What no batch confirms goes on to the workers, which make one pin each.

- A batch that pins fetches no root. It fails at once if one is missing, and is given up after ``BATCH_S``.
- The pins that it leaves get one batch that fetches, and pins nothing. That batch ends early at a large DAG
  or a missing block. The content that has arrived by then gets a second batch that pins.
- A pin that arrives alone skips the batches. In a burst, pins wait up to ``GATHER_S`` for each other, but
  not while somebody polls a status, as each upload does.
- The backlog on disk moves on only when no pin waits for a fetch. So new pins do not queue behind it.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import TypeAlias

import trio

from node.blocks.dag_repair import may_have_links
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.daemon import IPFSDaemon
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
    _share: Share
    _operations: Operations
    _to_fetch: OperationQueue
    _end: Callable[[Operation], None]
    """Called with each operation that is done or was interrupted."""
    _report_outage: Callable[[Exception], None]

    def __post_init__(self) -> None:
        self.queue = OperationQueue(self._operations, "new")
        self._absent = OperationQueue(self._operations, "absent")
        """The pins that wait for a batch that fetches."""
        self.queues = (self.queue, self._absent)
        self._running_pins = 0
        self._size = BatchSize(limits.BATCH_PINS, limits.USUAL_BATCH_S)
        self._hurries_until = self._ended_at = -math.inf
        self._lacked_content = False
        self._poor_fetches = 0
        """The number of batches in a row that fetched less than half of their pins."""
        self._to_fetch.on_empty = self._absent.on_empty = self._offer_backlog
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

    async def _run_next(self) -> None:
        """Run a batch of the backlog and a batch of new pins, or else wait for pins."""
        if trio.current_time() - self._ended_at < limits.BURST_S:
            await self._gather()
        old, new = [], []
        if not (self.queue.is_paused or self._to_fetch or self._absent):
            old = self.queue.take_parked(self._size.pins)
            await self._run(old)
        if not self.queue.is_paused:
            new = self.queue.take_oldest(self._size.pins)
            await self._run(new)
        if old or new:
            self._ended_at = trio.current_time()
        else:
            await self.queue.wait()

    async def _gather(self) -> None:
        count, until = 0, trio.current_time() + limits.GATHER_S
        while (
            count < len(self.queue) < self._size.pins
            and self._hurries_until < trio.current_time() < until
        ):
            count = len(self.queue)
            await trio.sleep(limits.GATHER_PAUSE_S)

    async def _run(self, operations: list[Operation]) -> None:
        if not (batch := self._begin(operations)):
            return
        # A batch with a missing root fails only after the costly question which CIDs are pinned.
        if not (self._lacked_content and await self._lacks_root(batch)):
            batch = await self._pin(batch)
        self._lacked_content = len(batch) >= limits.FETCHED_TOGETHER_PINS
        self._pass_on(batch, self._absent if self._lacked_content else self._to_fetch)

    async def _lacks_root(self, batch: _Batch) -> bool:
        with suppress(IPFSError), trio.move_on_after(limits.USUAL_BATCH_S):
            return bool(await self._ipfs.absent_among([next(iter(batch)).cid]))
        return False

    def _begin(self, operations: list[Operation]) -> _Batch:
        """Return the operations that can share calls, and give the others to the workers."""
        batch = {}
        for operation in operations:
            pin = self._share.wanted(operation.cid) if len(operations) > 1 else None
            if pin is not None and self._owned_pins.may_batch(pin):
                operation.pin, operation.is_running = pin, True
                batch[operation] = pin
            else:
                self._to_fetch.put(operation)
        self._running_pins += len(batch)
        return batch

    def _pass_on(self, operations: Iterable[Operation], queue: OperationQueue | None) -> None:
        """Put ``operations`` into ``queue``, but end the interrupted ones. If ``queue`` is None, end all."""
        for operation in operations:
            operation.is_running = False
            self._running_pins -= 1
            if queue is None or operation.must_repeat:
                self._end(operation)
            else:
                queue.put(operation)

    async def _pin(self, batch: _Batch) -> _Batch:
        """Pin the content that the daemon has, and return the operations that may gain from a fetch."""
        stored: set[bytes] = set()
        with self._size.adapting(len(batch)), trio.move_on_after(limits.BATCH_S) as waiting:
            try:
                await self._owned_pins.pin_present(list(batch.values()), stored.add)
            except IPFSUnavailable as error:
                self._report_outage(error)
            except (IPFSError, StorageError) as error:  # A worker finds the pin that it concerns.
                logger.debug("a batch of %d pins failed: %s", len(batch), error)
        rest = {operation: pin for operation, pin in batch.items() if pin.cid not in stored}
        self._pass_on([operation for operation in batch if operation not in rest], None)
        if waiting.cancelled_caught:  # The next batches may stall, too.
            self._pass_on(rest, self._to_fetch)
            self._empty(self.queue)
            return {}
        return rest

    def _empty(self, queue: OperationQueue) -> None:
        for operation in queue.take_oldest(len(queue)):
            self._to_fetch.put(operation)

    async def _fetch_next(self) -> None:
        if not (batch := self._begin(await self._absent.take(self._size.pins))):
            return
        whole: set[bytes] = set()
        # Content of one raw block comes first, so it never waits for a DAG.
        roots = sorted((operation.cid for operation in batch), key=may_have_links)
        with suppress(IPFSError), trio.move_on_after(limits.FETCH_S):  # A worker reports errors.
            await self._ipfs.fetch_small(roots, whole.add)
        fetched = {operation: pin for operation, pin in batch.items() if pin.cid in whole}
        self._pass_on([o for o in batch if o not in fetched], self._to_fetch)
        self._poor_fetches = self._poor_fetches + 1 if 2 * len(fetched) < len(batch) else 0
        if self._poor_fetches > 1:  # The content is large or far away, so the workers are faster.
            self._empty(self._absent)
        if fetched:
            self._pass_on(await self._pin(fetched), self._to_fetch)
