"""Pins content that is on the IPFS daemon already, many CIDs in one call.

Each new pin passes through here. What a batch does not confirm goes on to the workers that fetch.

- A batch fails at once if a root block is missing, and is given up after ``BATCH_S``.
- A pin that arrives alone skips the batch. In a burst, pins wait up to ``GATHER_S`` for each other, but
  not while somebody polls a status, as each upload does.
- The backlog on disk moves on only when no pin waits for a worker. So it buries no new pin.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable

import trio

from node.errors import IPFSError, IPFSUnavailable
from node.tracker import limits
from node.tracker.custody import Custody
from node.tracker.operations import Operation
from node.tracker.queues import OperationQueue, Operations
from node.tracker.share import Share
from pinstate.pin import Pin
from raft_over_libp2p.errors import StorageError

logger = logging.getLogger(__name__)


class Batches:
    """The pins that were not tried yet, and the task that tries them."""

    def __init__(
        self,
        custody: Custody,
        share: Share,
        operations: Operations,
        to_fetch: OperationQueue,
        *,
        end: Callable[[Operation], None],
        report_outage: Callable[[Exception], None],
    ) -> None:
        """``end`` is called with each operation that is done or was interrupted."""
        self.queue = OperationQueue(operations, "new")
        self._custody = custody
        self._share = share
        self._to_fetch = to_fetch
        self._end = end
        self._report_outage = report_outage
        self._running_pins = 0
        self._size_pins = limits.BATCH_PINS
        self._hurries_until = -math.inf
        to_fetch.on_empty = self._offer_backlog

    def __len__(self) -> int:
        return len(self.queue) + self._running_pins

    def _offer_backlog(self) -> None:
        if self.queue:
            self.queue.wake()

    def hurry(self) -> None:
        """Let no pin wait for others in the near future."""
        self._hurries_until = trio.current_time() + limits.HURRY_S

    async def run(self) -> None:
        """Run batches until cancelled."""
        ended_at = -math.inf
        while True:
            if trio.current_time() - ended_at < limits.BURST_S:
                await self._gather()
            if await self._run_next():
                ended_at = trio.current_time()
                await trio.lowlevel.checkpoint()
            else:
                await self.queue.wait()

    async def _gather(self) -> None:
        count, until = 0, trio.current_time() + limits.GATHER_S
        while (
            count < len(self.queue) < self._size_pins
            and self._hurries_until < trio.current_time() < until
        ):
            count = len(self.queue)
            await trio.sleep(limits.GATHER_PAUSE_S)

    async def _run_next(self) -> bool:
        """Run a batch of the backlog and a batch of new pins. Tell whether there was any."""
        old, new = [], []
        if not (self.queue.is_paused or self._to_fetch):
            old = self.queue.take_parked(self._size_pins)
            await self._run(old)
        if not self.queue.is_paused:
            new = self.queue.take_oldest(self._size_pins)
            await self._run(new)
        return bool(old or new)

    async def _run(self, operations: list[Operation]) -> None:
        batch, pins = [], []
        for operation in operations:
            pin = self._share.wanted(operation.cid) if len(operations) > 1 else None
            if pin is not None and self._custody.may_batch(pin):
                operation.pin, operation.is_running = pin, True
                batch.append(operation)
                pins.append(pin)
            else:
                self._to_fetch.put(operation)
        if not batch:
            return
        stored: set[bytes] = set()
        self._running_pins, began_at = len(batch), trio.current_time()
        with trio.move_on_after(limits.BATCH_S) as waiting:
            await self._try(pins, stored)
        self._running_pins = 0
        if trio.current_time() - began_at > limits.USUAL_BATCH_S:
            self._size_pins = max(2, len(batch) // 2)
        else:
            self._size_pins = min(limits.BATCH_PINS, self._size_pins + len(batch) // 2)
        for operation in batch:
            operation.is_running = False
            if operation.cid in stored or operation.must_repeat:
                self._end(operation)
            else:
                self._to_fetch.put(operation)
        if waiting.cancelled_caught:  # The next batches may stall, too.
            for operation in self.queue.take_oldest(len(self.queue)):
                self._to_fetch.put(operation)

    async def _try(self, pins: list[Pin], stored: set[bytes]) -> None:
        try:
            await self._custody.pin_present(pins, stored.add)
        except IPFSUnavailable as error:
            self._report_outage(error)
        except (IPFSError, StorageError) as error:  # A worker finds the pin that it concerns.
            logger.debug("a batch of %d pins failed: %s", len(pins), error)
