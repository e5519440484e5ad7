"""Shares the processor, the memory and the connections of a server among the reads of content.

Invariants:

1. A read holds a place only while it produces a chunk, and never while it waits for its client.
   ``MAX_READS`` places are for first chunks, and as many for later ones. So a queue of new reads does not
   hold up a download. Both queues are served in order.
2. A read is *paused* once a write has taken ``PAUSE_S``. It then holds no blocks that were read ahead, and
   has no request open at Kubo or at a member.
3. While reads keep more than ``MAX_KEPT_BYTES`` between their chunks, new large reads wait in a queue of
   their own. ``MAX_READS`` small ones still fit, so slow downloads do not lock them out.
4. A read is disconnected only if memory or connections are short, and only while it waits for its client.
   The longest wait ends first.
5. Reads leave a part of the connections to probes and writes. A read is refused only if the other
   connections all have reads that are not paused, or after it has waited for ``MAX_WAIT_S``.
6. A read gives up its place if a later chunk takes longer than ``PAUSE_S``. So reads that wait for a silent
   member, or for the memory of another walk, do not stop the other downloads.
"""

import math
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from typing import Final

import trio

from node.api.content_request import TOO_MANY_READS
from node.http.errors import RETRY_SOON, APIError
from node.unixfs.memory import Share

MAX_READS: Final = 16
MAX_KEPT_BYTES: Final = 128 * 1024 * 1024
SMALL_BYTES: Final = 1024 * 1024
MAX_WAIT_S: Final = 600.0
"""It is long, because Helia asks for 1024 blocks at once, and gives up the whole file at one refusal."""
PAUSE_S: Final = 1.0
STALLED_S: Final = 10.0
"""A steady client at 16 KiB/s needs 8 s to empty a receive buffer of 128 KiB, and looks paused meanwhile."""
CHECK_S: Final = 0.25
_MIN_SPARED_CONNECTIONS: Final = 16
_CONNECTION_BYTES: Final = 128 * 1024
"""The tasks and buffers of a read's connection."""


@dataclass(slots=True, eq=False)
class Read:
    """The state of one read."""

    memory: Share = field(default_factory=Share)
    place: trio.Semaphore | None = None
    placed_at: float = math.inf
    wait: trio.CancelScope = field(default_factory=trio.CancelScope)
    """Ends the current wait for the client."""
    buffered_bytes: int = SMALL_BYTES
    """The chunk that is being sent, with its copies. A guess at first, so that a burst is counted in time."""
    stalled_at: float = math.inf
    refused_at: float = math.inf

    async def take_place(self, places: trio.Semaphore) -> None:
        """Move to one of ``places``. A free one costs no turn of the event loop, so chunks stay fast."""
        self.leave_place()
        if places.value:
            places.acquire_nowait()
        else:
            await places.acquire()
        self.place, self.placed_at = places, trio.current_time()

    def leave_place(self) -> None:
        if self.place:
            self.place.release()
            self.place = None


class ReadPlaces:
    """The places of one server. Pauses are noticed while :meth:`run` runs."""

    def __init__(self, max_connections: int) -> None:
        spared = min(max(max_connections // 4, _MIN_SPARED_CONNECTIONS), max_connections // 2)
        self.max_connections = max_connections - spared
        """The connections that reads may use."""
        self.kept_bytes = 0
        self._first_places = trio.Semaphore(MAX_READS)
        self._later_places = trio.Semaphore(MAX_READS)
        self._deferred_places = trio.Semaphore(MAX_READS)
        self._reads: set[Read] = set()
        self._extra: set[Read] = set()
        """The small reads that began although memory was short."""
        self._kept: dict[Read, int] = {}
        """The memory of each read that has been allowed to begin."""
        self._sending: dict[Read, float] = {}
        """The reads that wait for their clients, and since when. The longest wait is first."""
        self._room = trio.lowlevel.ParkingLot()
        self._idle = trio.lowlevel.ParkingLot()

    @asynccontextmanager
    async def admit(self) -> AsyncIterator[Read]:
        """Yield a read that has the place for its first chunk, or raise ``APIError``."""
        if len(self._reads) >= self.max_connections:
            longest = next(iter(self._sending), None)
            if not (longest and longest.memory.is_paused):
                raise APIError(503, TOO_MANY_READS, headers=RETRY_SOON)
            self._end(longest)
        self._reads.add(read := Read(refused_at=trio.current_time() + MAX_WAIT_S))
        self._idle.unpark()
        try:
            with _limited_wait(read):
                await read.take_place(self._first_places)
            yield read
        finally:
            self._end(read)

    async def may_begin(self, read: Read, size_bytes: int) -> bool:
        """Tell whether a response of ``size_bytes`` has memory. If not, close it and call :meth:`defer`."""
        if read.place is self._deferred_places:
            return True
        if size_bytes > SMALL_BYTES and (self._is_short or not self._deferred_places.value):
            return False
        with _limited_wait(read):
            while self._is_short and len(self._extra) >= MAX_READS:
                await self._room.park()
        if self._is_short:
            self._extra.add(read)
        self._count(read)
        return True

    async def defer(self, read: Read) -> None:
        """Wait until there is memory for a large read, or raise ``APIError``."""
        with _limited_wait(read):
            await read.take_place(self._deferred_places)
            while self._is_short:
                await self._room.park()
        self._count(read)

    @contextmanager
    def sending(self, read: Read, spared_until: float = -math.inf) -> Iterator[None]:
        """Wrap a socket write, for which ``read`` leaves its place. Raises ``APIError`` to disconnect it.

        The client does not count as stalled before ``spared_until``.
        """
        self._count(read)
        read.leave_place()
        now = self._sending[read] = trio.current_time()
        read.stalled_at = max(now, spared_until) + STALLED_S
        try:
            with trio.CancelScope() as read.wait:
                yield
        finally:
            self._sending.pop(read, None)
        if read.wait.cancel_called:
            raise APIError(
                503, "the client paused, and other reads needed its memory or connection"
            )

    async def next_turn(self, read: Read) -> None:
        """Wait until ``read`` may produce its next chunk."""
        await read.take_place(self._later_places)

    async def run(self) -> None:
        """Pause and disconnect reads until cancelled."""
        while True:
            if not self._reads:
                await self._idle.park()
            await trio.sleep(CHECK_S)
            now = trio.current_time()
            for read in self._kept:
                if now - self._sending.get(read, now) >= PAUSE_S and not read.memory.is_paused:
                    read.memory.pause()
                    self._count(read)
                elif read.place is self._later_places and now - read.placed_at >= PAUSE_S:
                    read.leave_place()
            self._free_memory(now)

    @property
    def _is_short(self) -> bool:
        """Whether the reads keep too much. ``MAX_READS`` reads always fit, even with the largest blocks."""
        return self.kept_bytes > MAX_KEPT_BYTES and len(self._kept) > MAX_READS

    def _free_memory(self, now: float) -> None:
        for read in list(self._sending):
            is_stalled = now >= read.stalled_at
            # Reads can grow after their admission, so holding back new ones is not always enough.
            if self._is_short and (is_stalled or self.kept_bytes > 2 * MAX_KEPT_BYTES):
                self._end(read)
            elif is_stalled and read.memory.holds_up_others:
                self._end(read)
                break  # The memory of its walk returns later, and may be enough.
        if not self._is_short:
            self._room.unpark_all()

    def _count(self, read: Read) -> None:
        size_bytes = _CONNECTION_BYTES + read.buffered_bytes + read.memory.kept_bytes
        self.kept_bytes += size_bytes - self._kept.get(read, 0)
        self._kept[read] = size_bytes

    def _end(self, read: Read) -> None:
        read.wait.cancel()
        read.leave_place()
        self._reads.discard(read)
        self._sending.pop(read, None)
        self.kept_bytes -= self._kept.pop(read, 0)
        self._extra.discard(read)
        self._room.unpark_all()


@contextmanager
def _limited_wait(read: Read) -> Iterator[None]:
    with trio.move_on_at(read.refused_at) as waiting:
        yield
    if waiting.cancelled_caught:
        raise APIError(503, TOO_MANY_READS, headers=RETRY_SOON)
