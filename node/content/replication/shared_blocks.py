"""Finds room for a copy whose whole size does not fit, by counting the blocks that its receiver lacks.

Each receiver has a list of the blocks that it stores, or for which it has been charged. Invariants:

1. A block is charged once, so versions that move together need the room of their different blocks only.
2. A count that does not fit, fails or is cancelled leaves the list and the room as they were.
3. A charge is never taken back, even if the copy is not made, because later counts rely on its blocks.
4. A copy that is on its way keeps the charge of its whole size. Blocks may have arrived since the free space
   was measured, and a count would take them for free.
5. A member whose count has failed is not asked again. Without a count, the whole size applies.
"""

import math
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

import trio

from keys.peer_id import PeerID
from node.blocks.lacking import LackingBlocks
from node.content.members.receivers import Receivers
from node.ipfs.block_list import scratch_errors
from node.rpc.errors import CALL_FAILED
from node.space.room import Copy, Room

BATCH_COUNTS_S: Final = 120.0
"""The most time for the counts of one batch of pins. A command waits ``BATCH_S`` for the whole batch."""
VAIN_COUNTS_S: Final = 10.0
"""No further count begins after those that found no room have taken this long."""


class SharedBlocks:
    """The counts of one budget or rebalance. They run one at a time. Members are multihashes."""

    def __init__(self, receivers: Receivers) -> None:
        self._receivers = receivers
        self._lists: dict[bytes, LackingBlocks] = {}
        self._turn = trio.Lock()
        """Two commands can share a budget."""
        self._failed: set[bytes] = set()
        self._vain_s = self._deadline = 0.0

    def begin_batch(self) -> None:
        """Allow ``BATCH_COUNTS_S`` for counts from now on."""
        self._deadline = trio.current_time() + BATCH_COUNTS_S

    def can_count(self, member: bytes) -> bool:
        """Tell whether :meth:`admit` would ask ``member``."""
        has_time = self._vain_s < VAIN_COUNTS_S and trio.current_time() < self._deadline
        return has_time and member not in self._failed

    def uncounted(self, members: Iterable[bytes], cid: bytes) -> list[bytes]:
        """Return those ``members`` that are not charged for the blocks of ``cid`` yet."""
        return [m for m in members if not (m in self._lists and self._lists[m].includes(cid))]

    async def admit(self, room: Room, member: bytes, copy: Copy, extra_bytes: float = 0) -> bool:
        """Charge ``member`` for what it lacks of ``copy``, if that fits with ``extra_bytes`` more room."""
        if not (copy.is_recursive and self.can_count(member)):
            return False
        began = trio.current_time()
        if member not in self._lists:
            self._lists[member] = self._receivers.lacking_blocks(PeerID(member))
        with trio.move_on_at(self._deadline):
            try:
                async with self._turn:
                    if await self._charge(room, member, copy, extra_bytes):
                        return True
            except CALL_FAILED:
                self._failed.add(member)
                return False
        self._vain_s += trio.current_time() - began
        return False

    async def admit_with_links(self, room: Room, member: bytes, copy: Copy) -> bool:
        """Charge ``member`` for all blocks below the root of a direct ``copy``, if the whole DAG fits.

        The caller charges the root block. If the size of the DAG is unknown, ``member`` must have room for
        all blocks of the other members.
        """
        size_bytes, left_bytes = math.inf, room.left_bytes(member)
        with trio.move_on_at(self._deadline), suppress(*CALL_FAILED), scratch_errors():
            blocks = self._receivers.lacking_blocks(None)
            size_bytes = await blocks.count(copy.cid, 0, left_bytes, is_recursive=True)
        if size_bytes == math.inf:
            return member in room.ample
        if fits := size_bytes <= room.left_bytes(member):
            room.counted_bytes[member] += int(size_bytes) - copy.size_bytes
        return fits

    async def _charge(self, room: Room, member: bytes, copy: Copy, extra_bytes: float) -> bool:
        blocks, earlier = self._lists[member], room.whole_copies[member]
        while True:
            left_bytes = room.left_bytes(member) + extra_bytes
            if (size_bytes := await blocks.add(copy.cid, copy.size_bytes, left_bytes)) is not None:
                room.counted_bytes[member] += size_bytes
                return True
            if not earlier:
                return False
            while earlier:  # They may share blocks with each other, and with ``copy``.
                each = earlier.pop()
                size_bytes = await blocks.add(each.cid, each.size_bytes, each.size_bytes)
                if size_bytes is not None and not each.is_on_its_way:
                    room.booked_bytes[member] -= each.size_bytes
                    room.counted_bytes[member] += size_bytes
