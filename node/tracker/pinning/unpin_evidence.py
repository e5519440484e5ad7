"""Finds the evidence without which this peer gives up no copy.

- A *removed* pin is released if it is absent after a sync that began later than its operation.
- A *moved* pin is released if enough of its holders have verified it since this peer learned of the move,
  and report it as stored after that. The temporary pin of an upload is a moved pin. After a restart, the
  holders verify again. A moved pin also stays while this peer may take it back, and while it is about to
  collect its garbage by itself.
- A *borrowed* pin is the operator's and stays on the daemon. So its operation ends without evidence.

From the start of the operation, this peer no longer reports the content as stored. The reports are
gathered after that, and end with the operation. So two peers never release in reliance on each other.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Container, Mapping, Sequence
from functools import partial
from typing import Final, Protocol, TypeAlias

import trio

from node import limits
from node.errors import IPFSUnavailable
from node.tracker import limits as tracker_limits
from node.tracker.ownership.owned_pins import OwnedPins
from node.tracker.pinning.operation import Operation
from node.tracker.pinning.operation_queue import OperationQueue, Operations
from node.work.queue import QUICK_RETRY, WorkQueue
from pinstate.pin import Pin
from raft_over_libp2p.errors import RaftError, StorageError

_FOR_UPLOAD: Final = "an upload may still need this pin"
_PAUSE_FRACTION: Final = 0.1
"""The backoff for a queue of unpins that has spilled to disk, as a fraction of an unpin's age.

This peer unpins a moved pin only after the new holders confirm their copies. If they do not, the unpin
goes to disk, and another one takes its place in memory. That one is checked after this backoff."""

TakesBack: TypeAlias = Callable[[Sequence[Pin]], Awaitable[Mapping[bytes, str]]]
"""Gets moved pins, and returns why some must stay, by CID (``node.content.replication.take_back``)."""


class Witnesses(Protocol):
    """Asks the other members (``node.content.members.holders.Holders``)."""

    async def verified(
        self, pins: Sequence[Pin], began: Mapping[bytes, float], *, apart_from: str = ""
    ) -> Mapping[bytes, frozenset[bytes]]:
        """Return the holders that have verified each pin since its time in ``began``, and still store it."""
        ...


class _Waiting(WorkQueue[bytes]):
    """A queue of removed or of moved pins. Beyond its limit, they rotate between memory and disk."""

    def __init__(
        self,
        name: str,
        operations: Operations,
        check: Callable[[_Waiting, list[bytes]], Awaitable[None]],
        batch_pins: int,
    ) -> None:
        # A removed key keeps its place until its job ends.
        max_keys = tracker_limits.QUEUE_MEMORY_PINS + batch_pins
        super().__init__(name, partial(check, self), max_keys=max_keys, batch_keys=batch_pins)
        self.in_memory: dict[bytes, Operation] = {}
        self._overflow = OperationQueue(operations, name)

    @property
    def queue_length(self) -> int:
        return len(self.in_memory) + len(self._overflow)

    def put(self, operation: Operation, after_s: float = 0) -> None:
        if len(self.in_memory) < tracker_limits.QUEUE_MEMORY_PINS:
            self.in_memory[operation.cid] = operation
            self.add(operation.cid, after_s=after_s)
        else:
            self._overflow.put(operation)

    def remove(self, operation: Operation, *, next_after_s: float = 0) -> None:
        self._overflow.discard(operation)
        if self.in_memory.pop(operation.cid, None):
            self.discard(operation.cid)
            for successor in self._overflow.take_parked(1) or self._overflow.take_oldest(1):
                self.put(successor, next_after_s)

    def end_turn(self, operation: Operation) -> None:
        if self._overflow and self.in_memory.get(operation.cid) is operation:
            # A pin on disk has no backoff. Without this pause, the rotation would never slow down.
            pause_s = _PAUSE_FRACTION * (trio.current_time() - operation.moved_time)
            self.remove(operation, next_after_s=min(pause_s, QUICK_RETRY.longest_s))
            self.put(operation)


class UnpinEvidence:
    """The unpins that wait for their evidence."""

    def __init__(
        self, owned_pins: OwnedPins, operations: Operations, release: Callable[[Operation], None]
    ) -> None:
        """``release`` is called with each operation that may run."""
        self.ipfs_id = ""
        """This peer's IPFS daemon. A member that shares it holds no other copy."""
        self._owned_pins = owned_pins
        self.holders: Witnesses | None = None
        self.take_back: TakesBack | None = None
        self._release = release
        # A holder that does not answer must not delay removals.
        self._removed = _Waiting("removed-pins", operations, self._check, limits.RECORD_PAGE_PINS)
        self._moved = _Waiting("moved-pins", operations, self._check, limits.BACKGROUND_BATCH_PINS)
        self.tasks = (self._removed, self._moved)

    def put(self, operation: Operation, *, after_s: float = 0) -> None:
        """Look for the evidence for ``operation``.

        In a burst of moved pins, the holders first get time to store them. The pins of each second are
        then asked about together.
        """
        if operation.moved and self._moved.queue_length >= tracker_limits.BURST_MOVED_PINS:
            now = trio.current_time()
            after_s = max(after_s, math.ceil(now + tracker_limits.BURST_RELEASE_S) - now)
        (self._moved if operation.moved else self._removed).put(operation, after_s)

    def discard(self, operation: Operation) -> None:
        """Forget ``operation``, if it waits here."""
        (self._moved if operation.moved else self._removed).remove(operation)

    async def _check(self, waiting: _Waiting, cids: list[bytes]) -> None:
        """Release those of ``cids`` that have their evidence. Rest if the holders have confirmed none."""
        if waiting is self._moved:  # The evidence would be too old after the wait.
            await self._owned_pins.gate.until_copies_may_go()
        operations = [operation for cid in cids if (operation := waiting.in_memory.get(cid))]
        moved = [operation.moved for operation in operations if operation.moved]
        pause_s = limits.BACKGROUND_PAUSE_S if moved else 0
        try:
            await self._owned_pins.histories.sync()
            await self._owned_pins.histories.join(*moved)
            staying = dict(await self.take_back(moved)) if self.take_back and moved else {}
            staying |= await self._give_back(_open(waiting, operations, staying))
            stored = await self._stored_elsewhere(_open(waiting, operations, staying))
            for operation in operations:
                cid = operation.cid
                if waiting.in_memory.get(cid) is not operation:
                    continue
                is_kept = self._owned_pins.is_kept(cid)
                operation.error = _FOR_UPLOAD if is_kept else staying.get(cid, "")
                if not is_kept and (operation.moved is None or cid in stored):
                    waiting.remove(operation)
                    operation.confirmed_time = trio.current_time()
                    self._release(operation)
                    pause_s = 0
                elif operation.moved:
                    waiting.end_turn(operation)
                waiting.retry(cid)
        except (RaftError, IPFSUnavailable) as error:
            for operation in operations:
                operation.error = str(error)
            await trio.sleep(limits.BACKGROUND_PAUSE_S)  # The next batch would fail, too.
            raise
        await trio.sleep(pause_s)

    async def _give_back(self, operations: Sequence[Operation]) -> dict[bytes, str]:
        """End the operations of borrowed pins. Return why that has failed, by CID."""
        borrowed = self._owned_pins.histories.borrowed
        cids = borrowed.among([operation.cid for operation in operations])
        try:
            await borrowed.give_back(cids)
        except StorageError as error:  # On a full disk, the other unpins must go on.
            return dict.fromkeys(cids, str(error))
        return {}

    async def _stored_elsewhere(self, operations: Sequence[Operation]) -> set[bytes]:
        # A verification would only slow down an upload that still runs.
        pins = [o.moved for o in operations if o.moved and not self._owned_pins.is_kept(o.cid)]
        if not pins or self.holders is None or not self.ipfs_id:
            return set()
        began = {operation.cid: operation.moved_time for operation in operations}
        copies = await self.holders.verified(pins, began, apart_from=self.ipfs_id)
        return {p.cid for p in pins if len(copies[p.cid]) >= max(1, p.replication_factor_min)}


def _open(
    waiting: _Waiting, operations: Sequence[Operation], staying: Container[bytes]
) -> list[Operation]:
    """Return those of ``operations`` that still wait, and whose copies need not stay."""
    return [o for o in operations if o.cid not in staying and waiting.in_memory.get(o.cid) is o]
