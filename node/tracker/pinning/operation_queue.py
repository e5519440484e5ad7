"""Keeps the unfinished operations, in memory or on disk, and the order in which they wait.

Invariants:

1. A CID has at most one operation. It is either in memory or *parked* on disk.
2. Only an operation that waits, or that has failed, is parked. Its row names the *lane* in which it waits.
3. Parked operations can be lost, for example if the disk is full. The owner is told, and compares again.
"""

# ruff: noqa: S608 - only constants and question marks are put into statements

from bisect import bisect_left, bisect_right, insort
from collections import Counter, OrderedDict
from collections.abc import Awaitable, Callable, Sequence
from itertools import count, islice
from pathlib import Path
from time import time_ns
from typing import Final

import trio

from node.pinset.scratch_tables import marks
from node.tracker import limits
from node.tracker.pinning.operation import Operation
from node.tracker.scratch import Scratch
from node.work.notice import Notice
from node.work.worker import Worker
from raft_over_libp2p.errors import StorageError

_SCHEMA: Final = """
    CREATE TABLE parked (
        cid BLOB PRIMARY KEY, lane TEXT, turn INTEGER, is_error INTEGER, since INTEGER, details BLOB
    ) WITHOUT ROWID;
    CREATE INDEX turns ON parked (lane, turn);
    CREATE INDEX errors ON parked (cid) WHERE is_error;
    CREATE INDEX latest_errors ON parked (since) WHERE is_error;
"""
_SELECT: Final = "SELECT cid, lane, since, details FROM parked"
_PRIORITY: Final = "!"
"""Ends the name of a lane of pins with priority."""


class Operations:
    """All operations that are queued, run or have failed."""

    def __init__(self, scratch: Path, on_loss: Callable[[StorageError], None]) -> None:
        self.planned: Notice[bytes] = Notice()
        """Sent with each CID that is planned anew, even if it needs no operation."""
        self.succeeded: Notice[bytes] = Notice()
        self.pin_failed: Notice[bytes] = Notice()
        """Sent with the CID of a pin that the daemon has refused, or that got no more blocks."""
        self._in_memory: dict[bytes, Operation] = {}
        self._sorted: list[bytes] = []
        """The keys of ``_in_memory``."""
        self._errors: dict[bytes, Operation] = {}
        """The operations in memory that have an error status."""
        self._scratch = Scratch(scratch, _SCHEMA, self._lose)
        self._on_loss = on_loss
        self._turns = count()
        self._parked: Counter[str] = Counter()
        """The number of operations in each lane."""
        self._parked_errors = 0

    def __len__(self) -> int:
        return len(self._in_memory) + self._parked.total()

    def close(self) -> None:
        """Drop the parked operations."""
        self._scratch.close()
        self._parked.clear()
        self._parked_errors = 0

    def _lose(self, error: StorageError) -> None:
        self.close()
        self._on_loss(error)

    # -- reading

    def get(self, cid: bytes) -> Operation | None:
        """Return the operation on ``cid``. After a change, call :meth:`save`."""
        return self._in_memory.get(cid) or next(iter(self._select("WHERE cid = ?", cid)), None)

    def among(self, cids: Sequence[bytes]) -> dict[bytes, Operation]:
        """Return the operations on a page of CIDs."""
        found = {cid: self._in_memory[cid] for cid in cids if cid in self._in_memory}
        size = 1 << max(len(cids) - 1, 0).bit_length()  # Few statements are compiled.
        parked = self._select(f"WHERE cid IN ({marks(size)})", *cids, *[None] * (size - len(cids)))
        return found | {operation.cid: operation for operation in parked}

    def after(self, cid: bytes, *, with_queued: bool) -> list[bytes]:
        """Return the page of CIDs with an operation that follows ``cid``, in order.

        Without ``with_queued``, this leaves out the queued pins and parked operations that have no error.
        """
        where = "WHERE" if with_queued else "INDEXED BY errors WHERE is_error AND"
        query = f"SELECT cid FROM parked {where} cid > ? ORDER BY cid LIMIT {limits.PAGE_PINS}"
        parked = [row[0] for row in self._scratch.run(query, (cid,))] if self._parked else []
        cids, is_full = self._sorted, len(parked) == limits.PAGE_PINS
        end = bisect_right(cids, parked[-1]) if is_full else len(cids)
        later = (cids[place] for place in range(bisect_right(cids, cid), end))
        listed = (c for c in later if with_queued or not self._in_memory[c].is_queued_pin)
        return sorted([*parked, *islice(listed, limits.PAGE_PINS)])[: limits.PAGE_PINS]

    @property
    def failures(self) -> tuple[int, str]:
        """The number of operations with an error status, and the error of the latest one."""
        last = [*islice(reversed(self._errors.values()), 1)]
        last += self._select("WHERE is_error ORDER BY since DESC LIMIT 1")
        latest = max(last, key=lambda operation: operation.since, default=None)
        return len(self._errors) + self._parked_errors, latest.error if latest else ""

    def running(self) -> list[Operation]:
        """Return the operations that a worker or a batch has taken."""
        return [operation for operation in self._in_memory.values() if operation.is_taken]

    def pending_pins(self) -> list[bytes]:
        """Return the CIDs of the queued and running pins, except failed ones and those without a root block.

        Parked pins are left out, so the list has only the newest ``QUEUE_MEMORY_PINS`` of each queue.
        """
        operations = self._in_memory.values()
        return [o.cid for o in operations if o.is_pin and not (o.error or o.lacks_root)]

    def parked_in(self, lane: str) -> int:
        """Return the number of operations in ``lane``."""
        return self._parked.get(lane, 0)

    def page_of(self, lane: str, after_turn: int, most: int) -> tuple[list[bytes], int]:
        """Return the CIDs that follow a turn in ``lane``, and the turn of the last one."""
        query = "SELECT cid, turn FROM parked WHERE lane = ? AND turn > ? ORDER BY turn LIMIT ?"
        rows = self._scratch.run(query, (lane, after_turn, most)) if self.parked_in(lane) else []
        return [cid for cid, _ in rows], rows[-1][1] if rows else after_turn

    def _select(self, condition: str, *parameters: object) -> list[Operation]:
        rows = self._scratch.run(f"{_SELECT} {condition}", parameters) if self._parked else []
        return [_operation_of(*row) for row in rows]

    # -- changing. The counts change before the table, because its loss resets them.

    def add(self, operation: Operation) -> None:
        """Keep ``operation`` in memory. Its CID must have no other one."""
        self._in_memory[operation.cid] = operation
        insort(self._sorted, operation.cid)
        self.save(operation)

    def remove(self, operation: Operation) -> None:
        """Forget ``operation``."""
        if self._in_memory.get(operation.cid) is not operation:
            self._delete(operation)
        else:
            del self._in_memory[operation.cid]
            del self._sorted[bisect_left(self._sorted, operation.cid)]
            self._errors.pop(operation.cid, None)

    def save(self, operation: Operation) -> None:
        """Store the changes of ``operation``, such as its error. It keeps its place."""
        if self._in_memory.get(operation.cid) is not operation:
            for lane, turn, _ in self._delete(operation):
                self._insert([(operation, turn)], lane)
        elif operation.is_error:
            self._errors[operation.cid] = operation
        else:
            self._errors.pop(operation.cid, None)

    def park(self, operations: Sequence[Operation], lane: str) -> None:
        """Move up to ``PARKED_AT_ONCE`` operations from memory to the end of ``lane``."""
        for operation in operations:
            self.remove(operation)
        self._insert(list(zip(operations, self._turns, strict=False)), lane)

    def park_new(self, cids: Sequence[bytes], lane: str) -> None:
        """Add a queued pin to the end of ``lane`` for each of a page of CIDs that have no operation."""
        if cids:
            self._parked[lane] += len(cids)
            self._scratch.run(
                "INSERT INTO parked SELECT column1, ?, ?, 0, ?, NULL "
                f"FROM (VALUES {marks(len(cids), '(?)')})",
                (lane, next(self._turns), time_ns(), *cids),
            )

    def unpark(self, lane: str, most: int) -> list[Operation]:
        """Move the first operations of ``lane`` into memory, and return them."""
        if not self.parked_in(lane):
            return []
        operations = self._select("WHERE lane = ? ORDER BY turn LIMIT ?", lane, most)
        for operation in operations:
            self._delete(operation)
            self.add(operation)
        return operations

    def _insert(self, turns: Sequence[tuple[Operation, int]], lane: str) -> None:
        values: list[object] = []
        for operation, turn in turns:
            is_error = int(operation.is_error)
            self._parked_errors += is_error
            values += operation.cid, lane, turn, is_error, operation.since, operation.encode()
        self._parked[lane] += len(turns)
        rows = marks(len(turns), "(?, ?, ?, ?, ?, ?)")
        self._scratch.run(f"INSERT INTO parked VALUES {rows}", values)

    def _delete(self, operation: Operation) -> list[tuple[str, int, int]]:
        """Delete the row of ``operation``. Return its lane, turn and ``is_error``, unless it was lost."""
        cid = (operation.cid,)
        rows = self._scratch.run("SELECT lane, turn, is_error FROM parked WHERE cid = ?", cid)
        for lane, _, is_error in rows:
            self._parked_errors -= is_error
            self._parked[lane] -= 1
            if not self._parked[lane]:
                del self._parked[lane]
            self._scratch.run("DELETE FROM parked WHERE cid = ?", cid)
        return rows


def _operation_of(cid: bytes, lane: str, since: int, details: bytes | None) -> Operation:
    if details is None:
        return Operation(cid, is_pin=True, is_priority=lane.endswith(_PRIORITY), since=since)
    return Operation.decode(cid, since, details)


class OperationQueue:
    """Waiting operations. Pins with priority come first. The newest are in memory, the others parked.

    Every second operation that :meth:`take` returns is the newest one. So a new pin does not wait until
    thousands of older ones are done. It returns nothing before the first call of :meth:`resume`.
    """

    def __init__(self, operations: Operations, name: str) -> None:
        self.emptied: Notice[[]] = Notice()
        """Sent when a worker has taken an operation, or finds none."""
        self.is_paused = True
        self._operations = operations
        self._lane_by_priority = {True: name + _PRIORITY, False: name}
        self._lanes = {n: OrderedDict[bytes, Operation]() for n in self._lane_by_priority.values()}
        self._takes_newest = False
        self._workers = trio.lowlevel.ParkingLot()

    def __len__(self) -> int:
        return sum(len(ops) + self._operations.parked_in(lane) for lane, ops in self._lanes.items())

    @property
    def in_memory_count(self) -> int:
        """The number of waiting operations that are not parked."""
        return sum(map(len, self._lanes.values()))

    @property
    def has_idle_worker(self) -> bool:
        """Whether a worker would take a further operation at once."""
        return bool(self._workers) and not self.is_paused

    def worker(self, name: str, step: Callable[[], Awaitable[None]], at_once: int = 1) -> Worker:
        """Return a task that repeats ``step``, which waits for operations. Their statuses show errors."""
        return Worker(
            name, step, errors=(), interval_s=0, queue_length=self.__len__, at_once=at_once
        )

    def pause(self) -> None:
        """Let the operations wait for :meth:`resume`."""
        self.is_paused = True

    def resume(self) -> None:
        """Give operations to the workers."""
        if self.is_paused:
            self.is_paused = False
            self._workers.unpark_all()

    def wake(self) -> None:
        """End one call of :meth:`wait`."""
        self._workers.unpark()

    async def wait(self) -> None:
        """Wait until there may be something new to take."""
        await self._workers.park()

    def put(self, operation: Operation) -> None:
        """Add ``operation``, which is in memory, and wake a worker."""
        lane = self._lane_by_priority[operation.is_priority]
        newest = self._lanes[lane]
        newest[operation.cid] = operation
        if len(newest) > limits.QUEUE_MEMORY_PINS:
            count = min(limits.PARKED_AT_ONCE, len(newest) - 1)
            self._operations.park([newest.popitem(last=False)[1] for _ in range(count)], lane)
        self.wake()

    def park_new(self, cids: Sequence[bytes], *, is_priority: bool) -> None:
        """Add pins as ``Operations.park_new`` does."""
        self._operations.park_new(cids, self._lane_by_priority[is_priority])
        if cids:
            self.wake()

    def discard(self, operation: Operation) -> None:
        """Remove ``operation`` if it waits here in memory."""
        self._lanes[self._lane_by_priority[operation.is_priority]].pop(operation.cid, None)

    async def take(self, most: int) -> list[Operation]:
        """Wait for an operation, and remove up to ``most`` from the queue."""
        while self.is_paused or (operation := self._next()) is None:
            self.emptied.send()
            await self.wait()
        taken = [operation]
        while len(taken) < most and (operation := self._next()):
            taken.append(operation)
        if not self:
            self.emptied.send()
        return taken

    def _next(self) -> Operation | None:
        if self:
            self._takes_newest = not self._takes_newest
        for lane, newest in self._lanes.items():
            if not (newest and self._takes_newest) and (old := self._operations.unpark(lane, 1)):
                return old[0]
            if newest:
                return newest.popitem(last=self._takes_newest)[1]
        return None

    def take_oldest(self, most: int) -> list[Operation]:
        """Remove and return the first of the operations in memory."""
        taken: list[Operation] = []
        for newest in self._lanes.values():
            while newest and len(taken) < most:
                taken.append(newest.popitem(last=False)[1])
        return taken

    def take_parked(self, most: int) -> list[Operation]:
        """Remove and return the first of the parked operations."""
        taken: list[Operation] = []
        for lane in self._lanes:
            taken += self._operations.unpark(lane, most - len(taken))
        return taken
