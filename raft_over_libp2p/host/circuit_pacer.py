"""A send window that limits the unacknowledged data of a relayed connection.

A relay takes data as fast as the sender's link brings it, and queues it for the receiver's link. It cannot
read the data, so a heartbeat cannot overtake that queue. Therefore the sender keeps the queue short. It
sends pings between its data, and each answer shows that all earlier data has arrived. Every yamux answers
pings, so neither the relay nor the receiver takes part in this.

Invariants:

1. While the window is full, a ping is in flight. The answer to a ping also acknowledges earlier pings.
2. The window grows only after half of it was used, and at most doubles with each round trip.
3. The window is never below ``MIN_IN_FLIGHT_BYTES``, so other traffic cannot stop a transfer.
"""

import math
from collections import deque
from typing import Final, NamedTuple

from raft_over_libp2p.host import limits

_PINGS_PER_WINDOW: Final = 4
_MAX_PINGS: Final = 64
_PING_NUMBERS: Final = 2**32


class _Ping(NamedTuple):
    number: int
    sent_at: float
    sent_bytes: int
    """All data that the connection sent before the ping."""
    in_flight_bytes: int
    """The data that was unacknowledged when the ping was sent."""
    is_periodic: bool


class CircuitPacer:
    """The window of one relayed connection. It does no I/O, and reads no clock."""

    def __init__(self) -> None:
        self.window_bytes = limits.MIN_IN_FLIGHT_BYTES
        self._sent_bytes = self._pinged_bytes = self._arrived_bytes = 0
        self._pings: deque[_Ping] = deque(maxlen=_MAX_PINGS)
        self._number = 0
        self._idle_round_trips_s = deque([math.inf], maxlen=limits.IDLE_ROUND_TRIPS)

    @property
    def room_bytes(self) -> int:
        """How much more data may be sent now."""
        return self.window_bytes - (self._sent_bytes - self._arrived_bytes)

    @property
    def is_ping_due(self) -> bool:
        """Whether so much data has followed the latest ping that the next one must be sent."""
        return self._sent_bytes - self._pinged_bytes >= self.window_bytes // _PINGS_PER_WINDOW

    def count(self, size_bytes: int) -> None:
        """Record that data was sent."""
        self._sent_bytes += size_bytes

    def next_ping(self, now: float, *, is_periodic: bool = False) -> int:
        """Return the number for a ping that is sent now."""
        self._number = (self._number + 1) % _PING_NUMBERS
        self._pinged_bytes = self._sent_bytes
        in_flight_bytes = self._sent_bytes - self._arrived_bytes
        self._pings.append(_Ping(self._number, now, self._sent_bytes, in_flight_bytes, is_periodic))
        return self._number

    def on_answer(self, number: int, now: float) -> None:
        """Record that the data before the ping ``number`` has arrived, and adapt the window."""
        if all(ping.number != number for ping in self._pings):
            return
        while (ping := self._pings.popleft()).number != number:
            pass
        self._arrived_bytes = ping.sent_bytes
        round_trip_s, idle_s = now - ping.sent_at, self._idle_round_trips_s
        if ping.is_periodic and ping.in_flight_bytes <= limits.MIN_IN_FLIGHT_BYTES:
            # The route and its speed may have changed since the last transfer.
            idle_s.append(round_trip_s)
            self.window_bytes = limits.MIN_IN_FLIGHT_BYTES
            return
        idle_s[-1] = min(idle_s[-1], round_trip_s)
        shortest_s = min(idle_s)
        wanted_s = shortest_s + max(limits.CIRCUIT_QUEUE_S, shortest_s / 2)
        fitting_bytes = int(ping.in_flight_bytes * wanted_s / max(round_trip_s, wanted_s / 2))
        choose = min if round_trip_s > wanted_s else max
        self.window_bytes = max(
            limits.MIN_IN_FLIGHT_BYTES,
            min(choose(self.window_bytes, fitting_bytes), limits.LARGE_WINDOW_BYTES),
        )
