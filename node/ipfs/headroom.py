"""Knows how much more content a managed Kubo may store, and ends its writes at the floor.

Kubo enforces no limit, and by default it shares its disk with Raft. The *limit* is ``StorageMax``. The
*floor* is the free space that content must leave on the disk. ``node.space`` measures both. Invariants:

1. Each write of content announces itself here, so that the disk is measured often while content arrives.
2. A write ends at the first measurement that finds the disk at its floor.
3. *Spared* writes go on below the floor, until they have taken a quarter of it. They heal or read a pin.
4. The room of a running fetch is booked, so that several fetches do not count on the same bytes.
5. The pins that wait for room are retried when the smallest need may fit. A refusal notes the need again.
6. Any other Kubo has endless headroom. It stores beyond its limit, as it does for a Go peer.
"""

from __future__ import annotations

import math
from collections.abc import AsyncIterable, Iterator
from contextlib import contextmanager
from typing import Final, Self

import trio

from node.errors import Cause, IPFSError
from node.work.notice import Notice
from raft_over_libp2p.limits import MIB

NO_ROOM: Final = "the managed Kubo has no room"
"""The start of each refusal. Other members look for this text."""
TIGHT_BYTES: Final = 1024 * MIB
"""This much may arrive between two regular measurements of the repository, or in one batch of pins."""
_FASTEST_BYTES_PER_S: Final = 2048 * MIB
_SHORTEST_PAUSE_S: Final = 0.01
_LINGER_S: Final = 2.0
"""Kubo buffers blocks, so the disk is still watched for this time after a write."""
_SPARED_SHARE: Final = 0.25
_MAX_SLACK_FACTOR: Final = 100
"""A block and the link to it have at least 40 bytes, but the block's file takes a page of 4096 bytes.
So deleted blocks free up to about this many times their size on the disk."""
_OVERDRAFT_SHARE: Final = 0.1
"""Pushed blocks may pass the limit by this share, so that an upload does not fail at its last block."""
_PUSH_GAP_S: Final = 10.0
"""A push consists of many streams. It counts as running until none has come for this time."""
_RETRY_S: Final = 1.0
_RETRY_PIN_S: Final = 0.02
"""Each refusal adds this to the pause between two retries of the waiting pins, up to ``_MAX_RETRY_S``."""
_MAX_RETRY_S: Final = 600.0


class NoRoom(IPFSError):
    """A managed Kubo did not begin or finish a write, because of its limit or its floor."""


class Headroom:
    """The latest measurements of one Kubo, and its running writes."""

    def __init__(self, *, is_enforced: bool) -> None:
        self.is_enforced = is_enforced
        self.changed = Notice[[]]()
        """Sent when the member has become full or has room again, and when ``retry_at`` may be earlier."""
        self.began_writing = Notice[[]]()
        self.size_bytes, self.limit_bytes = 0, math.inf
        self.above_floor_bytes, self._floor_bytes = math.inf, 0
        self.slack_bytes = 0
        """The most disk space that the block files take beyond their sizes. Kubo counts only the sizes."""
        self.waiting_bytes = 0
        """The least that one of the waiting pins needs; 0 if none is known to wait."""
        self._waiting_cid, self._refusals = b"", 0
        self._arrived_bytes = 0
        """The growth of the repository since pins began to wait. If they share the new blocks, they need
        less room than ``waiting_bytes``."""
        self._writes: dict[trio.CancelScope, bool] = {}
        """Whether each running write is spared."""
        self._wrote_at = self._spared_at = self._pushed_at = self._retried_at = -math.inf
        self._spared_bytes = 0.0
        self._booked_bytes = self._booked_size_bytes = 0
        """The sum of the bookings, and the size of the repository when they have all arrived."""
        self._announced = (False, False, False)

    # -- what follows from the measurements

    @property
    def free_bytes(self) -> float:
        """The smaller of what the limit and the floor allow. It can be negative."""
        return min(self.limit_bytes - self.size_bytes, self.above_floor_bytes)

    @property
    def unbooked_bytes(self) -> float:
        """The free space that is left when the running fetches have ended."""
        coming_bytes = min(max(self._booked_size_bytes - self.size_bytes, 0), self._booked_bytes)
        return self.free_bytes - coming_bytes

    @property
    def is_full(self) -> bool:
        """Whether the repository is at its limit, or the disk at its floor."""
        return self.free_bytes <= 0

    @property
    def is_at_floor(self) -> bool:
        """Whether the disk has no more free space than Raft needs."""
        return self.above_floor_bytes <= 0

    def could_hold(self, size_bytes: int) -> bool:
        """Tell whether ``size_bytes`` might fit if the repository were empty.

        Callers pass 1 for content of unknown size, so the answer for 1 is always True.
        """
        return size_bytes <= max(self.free_bytes + self.gain_bytes(self.size_bytes), 1)

    def gain_bytes(self, garbage_bytes: float) -> float:
        """Return the most free space that the removal of blocks of ``garbage_bytes`` can add."""
        if not self.slack_bytes:
            return garbage_bytes
        unused_limit_bytes = max(self.limit_bytes - self.size_bytes - self.above_floor_bytes, 0)
        return garbage_bytes + min(
            self.slack_bytes, _MAX_SLACK_FACTOR * garbage_bytes, unused_limit_bytes
        )

    @property
    def shortage_bytes(self) -> int:
        """What a garbage collection should free for the floor, or for a waiting pin that could ever fit."""
        could_fit = self.waiting_bytes and self.could_hold(self.waiting_bytes)
        for_pin = self.waiting_bytes - self._booked_bytes - self.free_bytes if could_fit else 0
        return int(max(0, for_pin, 1 - self.above_floor_bytes))

    def is_tight(self, size_bytes: int = 0) -> bool:
        """Tell whether ``size_bytes`` come so near to the end of the room that each write must be checked."""
        return self.unbooked_bytes < size_bytes + TIGHT_BYTES

    def push_bytes(self, *, has_begun: bool, garbage_bytes: float = 0) -> float:
        """Return how much another member may push. At the limit, only a push that has begun goes on.

        The push may exceed the limit by a further ``garbage_bytes``, but it never passes the floor.
        """
        if self.is_full and not has_begun:
            return self.free_bytes
        overdrawn_bytes = (1 + _OVERDRAFT_SHARE) * self.limit_bytes - self.size_bytes
        return min(overdrawn_bytes + garbage_bytes, self.above_floor_bytes)

    def refusal(self, needed_bytes: int = 0) -> NoRoom:
        """Return the error for content that needs at least ``needed_bytes``."""
        is_disk = self.above_floor_bytes <= max(self.limit_bytes - self.size_bytes, 0)
        bound = (
            f"its disk keeps {_megabytes(self._floor_bytes)} free for Raft"
            if is_disk
            else f"its limit is {_megabytes(self.limit_bytes)}"
        )
        state = "it is full"
        if needed_bytes and not self.is_full:
            state = (
                f"the content needs {_megabytes(needed_bytes)} or more, "
                f"and {_megabytes(self.unbooked_bytes)} are left"
            )
        return NoRoom(f"{NO_ROOM}: {state} ({bound})", Cause.NO_ROOM)

    # -- measurements

    @property
    def watch_pause_s(self) -> float:
        """How long the disk may go unmeasured. The fastest write hardly passes the floor meanwhile."""
        if not self._writes and trio.current_time() > self._wrote_at + _LINGER_S:
            return math.inf
        return max(self.above_floor_bytes / _FASTEST_BYTES_PER_S, _SHORTEST_PAUSE_S)

    def note_size(self, size_bytes: int, limit_bytes: int) -> None:
        """Note an answer of ``repo/stat``."""
        if self.is_enforced:
            if self._refusals and not self._booked_bytes:  # A fetch counts when its booking ends.
                self._arrived_bytes += max(size_bytes - self.size_bytes, 0)
            self.size_bytes, self.limit_bytes = size_bytes, limit_bytes
            self._announce()

    def note_disk(self, free_bytes: int, floor_bytes: int) -> None:
        """Note a measurement of the disk, and end the writes that have no room."""
        before_bytes = min(self.above_floor_bytes, 0)
        self.above_floor_bytes, self._floor_bytes = free_bytes - floor_bytes, floor_bytes
        taken_bytes = before_bytes - min(self.above_floor_bytes, 0)
        is_sparing = any(self._writes.values()) or trio.current_time() < self._spared_at + _LINGER_S
        if is_sparing or taken_bytes < 0:  # What another program takes must not stop the healing.
            self._spared_bytes = max(self._spared_bytes + taken_bytes, 0)
        for write, is_spared in self._writes.items():
            if self._must_end(is_spared=is_spared):
                write.cancel()
        self._announce()

    def _announce(self) -> None:
        state = self.is_full, self.is_at_floor, self.retry_at < math.inf
        if state != self._announced:
            self._announced = state
            self.changed.send()

    # -- writes

    def _must_end(self, *, is_spared: bool) -> bool:
        has_grace = is_spared and self._spared_bytes < _SPARED_SHARE * self._floor_bytes
        return self.is_at_floor and not has_grace

    def check_write(self, *, is_spared: bool = False) -> None:
        """Announce a write of a few blocks. Raise ``NoRoom`` if the floor forbids it."""
        if self._must_end(is_spared=is_spared):
            raise self.refusal()
        if self.is_enforced and self.watch_pause_s == math.inf:
            self.began_writing.send()
        self._note_write(is_spared=is_spared)

    def _note_write(self, *, is_spared: bool) -> None:
        self._wrote_at = trio.current_time()
        self._spared_at = self._wrote_at if is_spared else self._spared_at

    @contextmanager
    def writing(self, *, is_spared: bool = False) -> Iterator[None]:
        """Let the block have Kubo store content. At the floor, cancel it and raise ``NoRoom``."""
        self.check_write(is_spared=is_spared)
        with trio.CancelScope() as write:
            self._writes[write] = is_spared
            try:
                yield
            finally:
                del self._writes[write]
                self._note_write(is_spared=is_spared)
        if write.cancelled_caught:
            raise self.refusal()

    @contextmanager
    def booking(self, size_bytes: int) -> Iterator[None]:
        """Set ``size_bytes`` aside during the block. The booking shrinks as the repository grows."""
        before_bytes = min(self._booked_size_bytes, self.size_bytes + self._booked_bytes)
        self._booked_size_bytes = max(before_bytes, self.size_bytes) + size_bytes
        self._booked_bytes += size_bytes
        try:
            yield
        finally:
            self._booked_bytes -= size_bytes
            # The waiting pins may share the blocks that have arrived. A retry finds their true need.
            self.waiting_bytes = max(self.waiting_bytes - size_bytes, 0)
            self._announce()

    @property
    def is_push_running(self) -> bool:
        """Whether the blocks of an admitted upload are still arriving."""
        return trio.current_time() < self._pushed_at + _PUSH_GAP_S

    def note_push(self) -> None:
        """Note that a large upload was admitted, or that more of its blocks have come."""
        self._pushed_at = trio.current_time()

    # -- the pins that wait

    def make_wait(self, cid: bytes, needed_bytes: int) -> NoRoom:
        """Note that the pin of ``cid`` needs at least ``needed_bytes``, and return its error."""
        if not self._refusals or needed_bytes < self.waiting_bytes:
            self._waiting_cid, self.waiting_bytes = cid, needed_bytes
        self._refusals += 1
        self._announce()
        return self.refusal(needed_bytes)

    def forget_waiting(self, cid: bytes) -> None:
        """Note that ``cid`` waits no more. If it had the smallest need, a retry finds the next smallest."""
        if cid == self._waiting_cid:
            self._waiting_cid, self.waiting_bytes = b"", 0
            self._announce()

    @property
    def retry_at(self) -> float:
        """When the waiting pins are to be tried again."""
        least_bytes = self.waiting_bytes - self._arrived_bytes
        if not self._refusals or least_bytes > max(self.unbooked_bytes, 0):
            return math.inf
        return self._retried_at + min(_RETRY_S + _RETRY_PIN_S * self._refusals, _MAX_RETRY_S)

    def begin_retry(self) -> None:
        """Forget the waiting pins, which the caller queues again."""
        self._waiting_cid, self.waiting_bytes, self._refusals = b"", 0, 0
        self._arrived_bytes, self._retried_at = 0, trio.current_time()
        self._announce()


class GuardedBody:
    """The body of an upload, which raises ``NoRoom`` at the floor.

    This is not an async generator, because nothing would close that when an upload fails.
    """

    def __init__(
        self, body: AsyncIterable[bytes], headroom: Headroom, *, is_spared: bool = False
    ) -> None:
        self._pieces, self._headroom, self._is_spared = aiter(body), headroom, is_spared

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        piece = await anext(self._pieces)
        self._headroom.check_write(is_spared=self._is_spared)
        return piece


def _megabytes(size_bytes: float) -> str:
    return f"{max(size_bytes, 0) / 1e6:,.1f} MB"
