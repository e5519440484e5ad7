"""Removes the pins that have their evidence from the IPFS daemon, many CIDs in one call.

Invariants:

1. The evidence of each pin is checked again just before the call that removes it.
2. One batch runs at a time, and a slow daemon gets smaller ones. The daemon removes one pin after the
   other, so the evidence of the last one would otherwise grow old. One call has at most
   ``CONCURRENT_UNPINS`` moved pins, because a daemon that hangs may remove them much later.
3. A batch is never cancelled, and waits for no other task.
4. What a batch does not finish goes on to the workers, which remove one pin each. So an error concerns
   only its own pin. An unpin that arrives alone skips the batch, and so do those of a store.
"""

import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import trio

from node import limits
from node.errors import IPFSError, IPFSUnavailable
from node.tracker import limits as tracker_limits
from node.tracker.ownership.owned_pins import OwnedPins
from node.tracker.pinning.operation import Operation
from node.tracker.pinning.operation_queue import OperationQueue, Operations
from node.tracker.share import Share
from node.work.batches import BatchSize, batched
from pinstate.pin import Pin
from raft_over_libp2p.errors import RaftError

logger = logging.getLogger(__name__)


@dataclass(eq=False, repr=False)
class UnpinBatches:
    """The unpins that were released and not tried yet, and the task that tries them."""

    _owned_pins: OwnedPins
    _share: Share
    _operations: Operations
    _to_workers: OperationQueue
    _end: Callable[[Operation], None]
    """Called with each operation that is done or was interrupted."""
    _report_outage: Callable[[Exception], None]

    def __post_init__(self) -> None:
        self.queue = OperationQueue(self._operations, "released")
        self._size = BatchSize(tracker_limits.BATCH_PINS, tracker_limits.USUAL_BATCH_S)
        self.tasks = (self.queue.worker("unpin-batches", self._run_next),)

    async def _run_next(self) -> None:
        batch = await self.queue.take(self._size.pins)
        done = await self._try(batch) if len(batch) > 1 else set()
        for operation in batch:
            if operation.cid in done or operation.must_repeat:
                self._end(operation)
            else:
                operation.leave_batch()
                self._to_workers.put(operation)

    async def _try(self, batch: Sequence[Operation]) -> set[bytes]:
        for operation in batch:
            operation.enter_batch()
            if self._share.wanted(operation.cid):  # A snapshot replaced the pinset.
                operation.interrupt()
        done: set[bytes] = set()
        try:
            with self._size.adapting(len(batch)):
                for part in _parts(batch):
                    done |= await self.unpin(part)
        except IPFSUnavailable as error:
            self._report_outage(error)
            for operation in batch:  # Evidence from before an outage does not count.
                operation.interrupt()
        except (IPFSError, RaftError) as error:
            logger.debug("a batch of %d unpins failed: %s", len(batch), error)
        return done

    async def unpin(self, operations: Sequence[Operation]) -> set[bytes]:
        """Call ``OwnedPins.unpin`` for running operations, and return the finished CIDs."""
        by_cid = {operation.cid: operation for operation in operations}
        return await self._owned_pins.unpin(
            list(by_cid), lambda cid, pin: self._has_evidence(by_cid[cid], pin)
        )

    def _has_evidence(self, operation: Operation, pin: Pin | None) -> bool:
        """Tell whether the evidence that ``UnpinEvidence`` found holds for the latest ``pin``."""
        if pin and trio.current_time() - operation.confirmed_time > limits.MAX_EVIDENCE_AGE_S:
            return False
        return (
            pin == operation.moved
            and not operation.must_repeat
            and self._owned_pins.histories.is_in_sync()
        )


def _parts(batch: Sequence[Operation]) -> list[list[Operation]]:
    """Split ``batch`` into one group for each call. A group of one operation is left to the workers."""
    parts = [[operation for operation in batch if not operation.moved]]
    parts += batched((each for each in batch if each.moved), limits.CONCURRENT_UNPINS)
    return [part for part in parts if len(part) > 1]
