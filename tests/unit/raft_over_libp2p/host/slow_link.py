"""Our TCP connection, muxer and circuits on a model of a slow link, in virtual time.

The model replaces only the kernel. Its TCP has no congestion window, so every written byte goes straight into
the router's queue. That queue has no limit, and the tests check how long it gets.
"""

from collections import deque
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from types import SimpleNamespace

import trio
from libp2p.connection_types import ConnectionType

from raft_over_libp2p.host import relay, sockets
from raft_over_libp2p.host.circuit_wire import CircuitEnd
from raft_over_libp2p.host.flight_limit import Flight
from raft_over_libp2p.host.tcp import TCPConnection
from raft_over_libp2p.host.yamux import YamuxConnection
from tests.support.raft.pipes import PlainSession, peer_id

SEGMENT_BYTES = 1448


@dataclass
class Link:
    """One direction of a link. ``foreign_queue_s`` is a queue that other programs keep in its router."""

    bytes_per_s: float
    delay_s: float = 0.0001
    foreign_queue_s: float = 0.0
    longest_queue_s: float = 0.0
    free_at: float = 0.0

    def carry(self, size_bytes):
        """Return when a segment arrives that is sent now."""
        now = trio.current_time()
        self.free_at = max(self.free_at, now) + size_bytes / self.bytes_per_s
        self.longest_queue_s = max(self.longest_queue_s, self.free_at - now)
        return self.free_at + self.delay_s + self.foreign_queue_s


@dataclass
class Socket:
    """One end of a TCP connection that sends over ``link``."""

    link: Link
    other: Socket | None = None
    written_bytes: int = 0
    acknowledged_bytes: int = 0
    round_trip_s: float = 0.0
    unacknowledged: deque = field(default_factory=deque)
    arriving: deque = field(default_factory=deque)
    has_data: trio.lowlevel.ParkingLot = field(default_factory=trio.lowlevel.ParkingLot)
    socket = SimpleNamespace(getpeername=lambda: ("192.0.2.1", 1), close=lambda: None)

    def __post_init__(self):
        self.round_trip_s = 2 * self.link.delay_s  # The handshake measures it.

    def send_nowait(self, data):
        for start in range(0, len(data), SEGMENT_BYTES):
            segment = data[start : start + SEGMENT_BYTES]
            arrives_at = self.link.carry(len(segment))
            self.other.arriving.append((arrives_at, segment))
            acknowledged_at = arrives_at + self.link.delay_s
            self.unacknowledged.append((trio.current_time(), acknowledged_at, len(segment)))
        self.written_bytes += len(data)
        self.other.has_data.unpark()
        return b""

    def flight(self):
        while self.unacknowledged and self.unacknowledged[0][1] <= trio.current_time():
            sent_at, acknowledged_at, size_bytes = self.unacknowledged.popleft()
            self.acknowledged_bytes += size_bytes
            self.round_trip_s += (acknowledged_at - sent_at - self.round_trip_s) / 8
        return Flight(
            in_flight_bytes=self.written_bytes - self.acknowledged_bytes,
            acknowledged_bytes=self.acknowledged_bytes,
            segment_bytes=SEGMENT_BYTES,
            round_trip_s=self.round_trip_s,
        )

    async def receive_some(self, _size):
        while not self.arriving:
            await self.has_data.park()
        await trio.sleep_until(self.arriving[0][0] + 0.002)  # Segments are read in groups.
        segments = []
        while self.arriving and self.arriving[0][0] <= trio.current_time():
            segments.append(self.arriving.popleft()[1])
        return b"".join(segments)


def replace_kernel(monkeypatch):
    no_limit = SimpleNamespace(allow=lambda _: None, is_reached=False)
    monkeypatch.setattr(sockets, "send_nowait", Socket.send_nowait)
    monkeypatch.setattr(sockets, "flight_of", Socket.flight)
    monkeypatch.setattr(sockets, "UnsentLimit", lambda _: no_limit)


class _Session(PlainSession):
    def write_nowait(self, data):
        return self.pipe.write_nowait(data)

    def get_connection_type(self):
        is_relayed = isinstance(self.pipe, CircuitEnd)
        return ConnectionType.RELAYED if is_relayed else ConnectionType.DIRECT


class Network:
    def __init__(self, nursery):
        self._nursery = nursery

    def connect(self, link):
        """Return both ends of a connection. The first sends over ``link``, the second over one like it."""
        one, two = Socket(link), Socket(Link(link.bytes_per_s, link.delay_s))
        one.other, two.other = two, one
        return self._multiplex(*(TCPConnection(end, lambda _: None) for end in (one, two)))

    async def connect_through_relay(self, first, second):
        """Like ``connect``, with a relay between two links."""
        (caller, hop), (stop, target) = self.connect(first), self.connect(second)
        ends = await caller.open_stream(), await hop.accept_stream()
        ends += await stop.open_stream(), await target.accept_stream()
        for source, sink in (ends[1:3], ends[2:0:-1]):
            self._nursery.start_soon(relay._copy, source, sink, trio.CancelScope())
        return self._multiplex(CircuitEnd(ends[0]), CircuitEnd(ends[3]))

    def _multiplex(self, *carriers):
        ids, connections = (peer_id(1), peer_id(2)), []
        for number, carrier in enumerate(carriers):
            session = _Session(carrier, ids[number], ids[1 - number], is_initiator=not number)
            connections.append(YamuxConnection(session, ids[1 - number]))
            self._nursery.start_soon(connections[-1].start)
        return connections


@asynccontextmanager
async def open_network():
    with trio.fail_after(300):
        async with trio.open_nursery() as nursery:
            yield Network(nursery)
            nursery.cancel_scope.cancel()
