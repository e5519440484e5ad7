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

import math
from collections import deque
from collections.abc import Awaitable, Callable, Container, Mapping, Sequence
from typing import Final, Protocol, TypeAlias

import trio

from node import limits
from node.errors import IPFSUnavailable
from node.tracker import limits as tracker_limits
from node.tracker.daemon_state import DaemonState
from node.tracker.ownership.owned_pins import OwnedPins
from node.tracker.pinning.operation import Operation
from node.tracker.pinning.operation_queue import OperationQueue, Operations
from node.work.notice import Notice
from node.work.queue import QUICK_RETRY, WorkQueue
from pinstate.pin import Pin
from raft_over_libp2p.errors import RaftError, StorageError

FOR_UPLOAD: Final = "an upload may still need this pin"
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


class WaitingUnpins:
    """The removed or the moved pins that lack their evidence. Beyond a limit, they take turns on disk."""

    def __init__(self, name: str, operations: Operations, released: OperationQueue) -> None:
        self.name = name
        self.in_memory: dict[bytes, Operation] = {}
        self.entered: Notice[bytes, float] = Notice()
        """Sent with each CID that enters ``in_memory``, and with the seconds until its first check."""
        self.left: Notice[bytes] = Notice()
        self.released = released
        """The queue for the unpins that have their evidence."""
        self._overflow = OperationQueue(operations, name)
        most = tracker_limits.BURST_MOVED_PINS
        self._left_at = deque([-math.inf] * most, maxlen=most)
        """When the latest unpins stopped waiting. If the holders are quick, few wait even in a burst."""

    def __len__(self) -> int:
        return len(self.in_memory) + len(self._overflow)

    def put(self, operation: Operation, *, after_s: float, has_room: bool) -> None:
        """Let ``operation`` wait for its evidence.

        In a burst of moved pins, the holders first get time to store them. The pins of each second are
        then asked about together. Unless the daemon ``has_room``, only a queue of them counts as a burst.
        """
        now = trio.current_time()
        is_brisk = has_room and now - self._left_at[0] < tracker_limits.BRISK_S
        if operation.moved and (is_brisk or len(self) >= tracker_limits.BURST_MOVED_PINS):
            after_s = max(after_s, math.ceil(now + tracker_limits.BURST_RELEASE_S) - now)
        self._admit(operation, after_s)

    def _admit(self, operation: Operation, after_s: float = 0) -> None:
        if len(self.in_memory) < tracker_limits.QUEUE_MEMORY_PINS:
            self.in_memory[operation.cid] = operation
            self.entered.send(operation.cid, after_s)
        else:
            self._overflow.put(operation)

    def discard(self, operation: Operation, *, next_after_s: float = 0) -> None:
        """Forget ``operation``, if it waits here."""
        self._overflow.discard(operation)
        if self.in_memory.pop(operation.cid, None):
            self._left_at.append(trio.current_time())
            self.left.send(operation.cid)
            for successor in self._overflow.take_parked(1) or self._overflow.take_oldest(1):
                self._admit(successor, next_after_s)

    def end_turn(self, operation: Operation) -> None:
        """Give the place of ``operation`` in memory to another unpin, if one waits for it."""
        if self._overflow and self.in_memory.get(operation.cid) is operation:
            # A pin on disk has no backoff. Without this pause, the rotation would never slow down.
            pause_s = _PAUSE_FRACTION * (trio.current_time() - operation.moved_time)
            self.discard(operation, next_after_s=min(pause_s, QUICK_RETRY.longest_s))
            self._admit(operation)


class UnpinEvidence(WorkQueue[bytes]):
    """Releases the removed pins after a sync. Build it before the first unpin waits."""

    def __init__(self, waiting: WaitingUnpins, owned_pins: OwnedPins, batch_pins: int) -> None:
        # A removed key keeps its place until its job ends.
        max_keys = tracker_limits.QUEUE_MEMORY_PINS + batch_pins
        super().__init__(waiting.name, self._check, max_keys=max_keys, batch_keys=batch_pins)
        self._waiting = waiting
        self._owned_pins = owned_pins
        waiting.entered.listen(self._check_after)
        waiting.left.listen(self.discard)

    @property
    def queue_length(self) -> int:
        return len(self._waiting)

    def _check_after(self, cid: bytes, after_s: float) -> None:
        self.add(cid, after_s=after_s)

    async def _check(self, cids: list[bytes]) -> None:
        """Release those of ``cids`` that have their evidence. Rest if the holders have confirmed none."""
        waiting = self._waiting
        operations = [operation for cid in cids if (operation := waiting.in_memory.get(cid))]
        pause_s = limits.BACKGROUND_PAUSE_S if any(each.moved for each in operations) else 0
        try:
            await self._owned_pins.histories.sync()
            staying, stored = await self._examine(operations)
            for operation in operations:
                cid = operation.cid
                if waiting.in_memory.get(cid) is not operation:
                    continue
                is_kept = self._owned_pins.is_kept(cid)
                operation.note_wait(FOR_UPLOAD if is_kept else staying.get(cid, ""))
                if not is_kept and (operation.moved is None or cid in stored):
                    waiting.discard(operation)
                    operation.note_evidence()
                    waiting.released.put(operation)
                    pause_s = 0
                elif operation.moved:
                    waiting.end_turn(operation)
                self.retry(cid)
        except (RaftError, IPFSUnavailable) as error:
            for operation in operations:
                operation.note_wait(str(error))
            await trio.sleep(limits.BACKGROUND_PAUSE_S)  # The next batch would fail, too.
            raise
        await trio.sleep(pause_s)

    async def _examine(self, unpins: Sequence[Operation]) -> tuple[dict[bytes, str], set[bytes]]:
        """Return why some copies must stay, by CID, and the CIDs that enough holders have verified."""
        return await self._give_back(self._open(unpins)), set()

    async def _give_back(self, operations: Sequence[Operation]) -> dict[bytes, str]:
        """End the operations of pins that this peer does not own. Return why that has failed, by CID."""
        not_owned = self._owned_pins.tables.not_owned
        cids = not_owned.among([operation.cid for operation in operations])
        try:
            await not_owned.remove(cids)
        except StorageError as error:  # On a full disk, the other unpins must go on.
            return dict.fromkeys(cids, str(error))
        return {}

    def _open(self, unpins: Sequence[Operation], staying: Container[bytes] = ()) -> list[Operation]:
        """Return those of ``unpins`` that still wait, and whose copies need not stay."""
        in_memory = self._waiting.in_memory
        return [o for o in unpins if o.cid not in staying and in_memory.get(o.cid) is o]


class MoveEvidence(UnpinEvidence):
    """Releases the moved pins that their holders have verified.

    ``holders`` and ``take_back`` use the tracker, so this task is built after it. A check needs the open
    record and a pinset that has been in sync. So pass this task to ``IPFSTracker.run``, which provides both.
    """

    def __init__(
        self,
        waiting: WaitingUnpins,
        owned_pins: OwnedPins,
        daemon: DaemonState,
        holders: Witnesses,
        take_back: TakesBack | None,
    ) -> None:
        """``take_back`` is None on a peer that must not write to the pinset."""
        super().__init__(waiting, owned_pins, limits.BACKGROUND_BATCH_PINS)
        self._daemon = daemon
        self._holders = holders
        self._take_back = take_back

    async def _check(self, cids: list[bytes]) -> None:
        # A due collection makes this peer keep its moved copies, because the new ones may not be on disk
        # yet. A holder could lose its copy during that wait, so the holders are asked only afterwards.
        await self._owned_pins.gate.until_copies_may_go()
        await super()._check(cids)

    async def _examine(self, unpins: Sequence[Operation]) -> tuple[dict[bytes, str], set[bytes]]:
        moved = [operation.moved for operation in unpins if operation.moved]
        await self._owned_pins.histories.join(*moved)
        staying = dict(await self._take_back(moved)) if self._take_back and moved else {}
        staying |= await self._give_back(self._open(unpins, staying))
        return staying, await self._stored_elsewhere(self._open(unpins, staying))

    async def _stored_elsewhere(self, operations: Sequence[Operation]) -> set[bytes]:
        # A verification would only slow down an upload that still runs.
        pins = [o.moved for o in operations if o.moved and not self._owned_pins.is_kept(o.cid)]
        ipfs_id = self._daemon.identity.id  # A member that shares this daemon holds no other copy.
        if not pins or not ipfs_id:
            return set()
        began = {operation.cid: operation.moved_time for operation in operations}
        copies = await self._holders.verified(pins, began, apart_from=ipfs_id)
        return {p.cid for p in pins if len(copies[p.cid]) >= max(1, p.replication_factor_min)}
