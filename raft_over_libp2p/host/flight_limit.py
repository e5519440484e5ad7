"""Limits the data that a TCP connection has in flight, so that it does not overflow a slow link's router.

TCP finds a link's speed by overflowing its router's queue. All streams then wait until the lost packets are
sent again. At 6 Mbit/s and a queue of 50 ms that takes up to half a second, which is a leader's whole lease.
So a connection keeps in flight only what the link delivers in one *round*. The *base* is the round-trip time
without this connection's own queue. A round lasts 1.5 times the base, plus ``ROUTER_QUEUE_S``.

Other programs, a radio link or a new route can make the round trip longer than a round. The limit then falls
to its minimum without shortening the round trip, so that round trip becomes the new base. If three or more
connections share a slow link, each may mistake the others' queue for its base. They then behave as plain TCP.

Invariants:

1. The limit grows only with acknowledged data.
2. The limit shrinks only if the kernel measures a queue. A pause or a busy event loop does not shrink it.
3. The minimum is three segments, so the sender never waits for a delayed acknowledgement.
4. The base rises only at the minimum, and falls with every shorter round trip.
"""

import math
from typing import Final, NamedTuple

from raft_over_libp2p.host import limits

_HEADROOM: Final = 1.5
_MIN_SEGMENTS: Final = 3
_ROUNDS_AT_MINIMUM: Final = 4
"""The kernel's average of the round trips needs so many rounds to follow a fall."""


class Flight(NamedTuple):
    """What the kernel reports about a TCP connection."""

    in_flight_bytes: int
    """Written to the socket, and not known to have arrived."""
    acknowledged_bytes: int
    segment_bytes: int
    round_trip_s: float
    """A moving average."""


class FlightLimit:
    """The limit of one connection. It does no I/O, and reads no clock."""

    def __init__(self) -> None:
        self._limit_bytes = 0.0
        self._base_s = math.inf
        self._round_began_at = -math.inf
        self._limit_before_round = 0.0
        self._acknowledged_before_round = 0
        self._held_round_trip_s = 0.0
        """The longest round trip while data had to wait in this round; 0 if none had to."""
        self._rounds_at_minimum = 0

    def admit(self, size_bytes: int, flight: Flight, now: float) -> int:
        """Return how many of ``size_bytes`` may be written now. After 0, ask again soon."""
        self._adapt(flight, now)
        room_bytes = int(self._limit_bytes) - flight.in_flight_bytes
        if size_bytes <= room_bytes:
            return size_bytes
        self._held_round_trip_s = max(self._held_round_trip_s, flight.round_trip_s)
        return max(room_bytes, 0) // flight.segment_bytes * flight.segment_bytes

    def _adapt(self, flight: Flight, now: float) -> None:
        self._base_s = min(self._base_s, flight.round_trip_s)
        round_s = _HEADROOM * self._base_s + limits.ROUTER_QUEUE_S
        elapsed_s = now - self._round_began_at
        delivered_bytes = flight.acknowledged_bytes - self._acknowledged_before_round
        # One round trip shows a far link's speed. A shorter time would mistake a burst for it.
        sample_s = min(round_s, max(self._base_s, 2 * limits.ROUTER_QUEUE_S))
        self._limit_bytes = max(
            self._limit_bytes or limits.SLOW_LINK_BYTES_PER_S * round_s,
            delivered_bytes * round_s / max(elapsed_s, sample_s),
        )
        if elapsed_s >= max(round_s, flight.round_trip_s):
            if flight.round_trip_s <= round_s:
                self._rounds_at_minimum = 0
            if self._held_round_trip_s:
                self._correct(flight, round_s, delivered_bytes)
            self._round_began_at, self._held_round_trip_s = now, 0.0
            self._limit_before_round = self._limit_bytes
            self._acknowledged_before_round = flight.acknowledged_bytes
        self._limit_bytes = max(self._limit_bytes, _MIN_SEGMENTS * flight.segment_bytes)

    def _correct(self, flight: Flight, round_s: float, delivered_bytes: int) -> None:
        """Adapt the limit to the queue after a round in which data had to wait."""
        queue_s = max(self._held_round_trip_s, flight.round_trip_s) - self._base_s
        if queue_s < limits.ROUTER_QUEUE_S / 2:
            # The link has room. Messages with pauses between them would never show its speed.
            used_bytes = min(delivered_bytes, self._limit_before_round)
            self._limit_bytes = max(self._limit_bytes, _HEADROOM * used_bytes)
        elif flight.round_trip_s > round_s:
            self._limit_bytes *= max(round_s / flight.round_trip_s, 0.5)
            if self._limit_bytes < _MIN_SEGMENTS * flight.segment_bytes:
                self._rounds_at_minimum += 1
                if self._rounds_at_minimum >= _ROUNDS_AT_MINIMUM:
                    self._base_s = flight.round_trip_s
