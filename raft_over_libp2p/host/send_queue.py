"""The send queue of a yamux connection. It lets Raft's messages overtake bulk data.

Frames leave in batches, in the order in which they were queued. A batch has room for what the link carries in
about ``BATCH_S``. Data that finds no room waits outside the queue, where urgent frames overtake it.

Invariants:

1. Control frames and urgent data never wait for room. Ahead of them are at most the batch that is being
   written, one more batch, and what the socket holds (``sockets.UnsentLimit``).
2. The data of one stream keeps its order. No data follows the FIN or RST of its stream.
3. No write starves. Writes wait in three lines: high priority, short, and long. The lines take turns, and so
   do the writes in a line.
4. The room at most doubles with each batch, and only after the link has taken a full batch in time.
5. A *held* frame leaves with the next frame, or after ``HOLD_S``. It keeps its place in the order.
"""

import math
from collections import OrderedDict, deque
from dataclasses import dataclass, field

import trio

from raft_over_libp2p.host import limits
from raft_over_libp2p.host.circuit_pacer import CircuitPacer
from raft_over_libp2p.host.yamux_frames import DATA, PING, SYN, header
from raft_over_libp2p.transport.priority import Priority


@dataclass(slots=True)
class WaitingWrite:
    """The bytes of ``data`` from ``position`` to ``end``. The queue advances ``position``."""

    data: bytes
    position: int
    end: int
    is_over: trio.Event = field(default_factory=trio.Event)


class SendQueue:
    """The outgoing frames of one connection, and the writes that wait for room among them."""

    def __init__(self, *, is_relayed: bool) -> None:
        self.queued_bytes = 0
        self._frames: list[bytes] = []
        self._batch_bytes = limits.MIN_BATCH_BYTES
        self._full_batch_at = -math.inf
        self._pacer = CircuitPacer() if is_relayed else None
        self._high, self._short, self._long = self._lines = deque(
            OrderedDict[int, WaitingWrite]() for _ in range(3)
        )
        self._waiting_count = 0
        self._has_work = trio.lowlevel.ParkingLot()
        self._idle = trio.CancelScope()
        """Ends the wait of the writer task when held frames are due."""

    @property
    def is_writer_idle(self) -> bool:
        """Whether the writer task waits in :meth:`next_batch`, so that the socket is free."""
        return bool(self._has_work)

    def put(self, *frames: bytes) -> None:
        """Queue whole frames, whether or not there is room."""
        self._frames += frames
        self.queued_bytes += sum(map(len, frames))
        self._has_work.unpark()

    def hold(self, frame: bytes) -> None:
        """Queue a short frame that nobody waits for. A packet of its own would cost as much as a message."""
        self._frames.append(frame)
        self.queued_bytes += len(frame)
        if self.is_writer_idle and len(self._frames) == 1:
            self._idle.deadline = trio.current_time() + limits.HOLD_S

    def take_held(self) -> bytes:
        """Remove and return the held frames. Call this only while the writer task is idle."""
        held = b"".join(self._frames)
        if held:
            self.clear()
            self._idle.deadline = math.inf
        return held

    def has_room(self, size_bytes: int, priority: Priority) -> bool:
        """Tell whether a write of this size may be queued now. If not, call :meth:`wait_in_line`."""
        if priority is Priority.URGENT:
            return True
        return not self._waiting_count and size_bytes <= self._room_bytes()

    def put_data(self, stream_id: int, data: bytes) -> None:
        """Queue ``data`` as one DATA frame of the stream, whether or not the batch has room."""
        self.put(header(DATA, 0, stream_id, len(data)), data)
        self.count(len(data))

    def count(self, size_bytes: int) -> None:
        """Count sent data against the window of a relayed connection, and queue a ping if one is due."""
        if self._pacer is not None:
            self._pacer.count(size_bytes)
            if self._pacer.is_ping_due:
                self.ping(is_periodic=False)

    async def wait_in_line(self, stream_id: int, write: WaitingWrite, priority: Priority) -> None:
        """Return when all of ``write`` is queued, or after :meth:`withdraw`. A stream has one such write."""
        if priority is Priority.HIGH:
            line = self._high
        else:
            is_short = len(write.data) <= limits.SHORT_WRITE_BYTES
            line = self._short if is_short else self._long
        line[stream_id] = write
        self._waiting_count += 1
        self._has_work.unpark()
        try:
            await write.is_over.wait()
        finally:
            if not write.is_over.is_set():
                self.withdraw(stream_id)

    def withdraw(self, stream_id: int) -> None:
        """Remove the stream's waiting write from its line, if there is one, and wake the writer."""
        if self._waiting_count:
            for line in self._lines:
                if write := line.pop(stream_id, None):
                    self._waiting_count -= 1
                    write.is_over.set()

    def ping(self, *, is_periodic: bool) -> None:
        """Queue a ping."""
        pacer = self._pacer
        number = pacer.next_ping(trio.current_time(), is_periodic=is_periodic) if pacer else 0
        self.put(header(PING, SYN, 0, number))

    def on_ping_answer(self, number: int) -> None:
        """Record the answer to a ping, which may make room."""
        if self._pacer is not None:
            self._pacer.on_answer(number, trio.current_time())
            self.count(0)  # A smaller window needs its next ping earlier.
            if self._waiting_count:
                self._has_work.unpark()

    async def next_batch(self) -> bytes:
        """Wait for frames, and return them. Call :meth:`on_written` when they are written."""
        while True:
            if self._waiting_count:
                self._take_turns()
            if self._frames:
                frames, self._frames, self.queued_bytes = self._frames, [], 0
                return b"".join(frames)
            with trio.CancelScope() as self._idle:
                await self._has_work.park()

    def on_written(self, size_bytes: int, took_s: float) -> None:
        """Adapt the room to the time that the link needed for a batch."""
        if took_s > limits.BATCH_S:
            fitting_bytes = int(self._batch_bytes * limits.BATCH_S / took_s)
            self._batch_bytes = max(fitting_bytes, limits.MIN_BATCH_BYTES)
        elif 2 * size_bytes > self._batch_bytes:
            self._full_batch_at = trio.current_time()
            if 2 * took_s <= limits.BATCH_S:
                self._batch_bytes = min(2 * self._batch_bytes, limits.MAX_BATCH_BYTES)

    def clear(self) -> None:
        """Drop the queued frames."""
        self._frames, self.queued_bytes = [], 0

    def _room_bytes(self) -> int:
        is_enlarged = self._batch_bytes > limits.MIN_BATCH_BYTES
        if is_enlarged and trio.current_time() - self._full_batch_at > limits.LINK_SPEED_KNOWN_S:
            self._batch_bytes = limits.MIN_BATCH_BYTES
        room_bytes = self._batch_bytes - self.queued_bytes
        return room_bytes if self._pacer is None else min(room_bytes, self._pacer.room_bytes)

    def _take_turns(self) -> None:
        """Fill the room with the data of waiting writes."""
        while self._waiting_count and (room_bytes := self._room_bytes()) > 0:
            line = self._lines[0]
            self._lines.rotate(-1)
            turn_bytes = min(room_bytes, limits.MAX_DATA_FRAME_BYTES)
            while line and turn_bytes:
                stream_id, write = next(iter(line.items()))
                size = min(turn_bytes, write.end - write.position)
                self.put_data(stream_id, write.data[write.position : write.position + size])
                write.position += size
                turn_bytes -= size
                if write.position == write.end:
                    self.withdraw(stream_id)
                else:
                    line.move_to_end(stream_id)
