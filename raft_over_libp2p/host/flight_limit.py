"""Limits the data that a TCP connection has in flight, so that it does not overflow a slow link's router.

TCP finds a link's speed by overflowing its router's queue. All streams then wait until the lost packets are
sent again. At 6 Mbit/s and a queue of 50 ms that takes up to half a second, which is a leader's whole lease.
So a connection keeps in flight only what the link delivers in one *round*. A round lasts one and a half of
the shortest round trips, plus ``ROUTER_QUEUE_S``.

Other programs may keep that queue full, and would then get the whole link. Therefore the limit has a floor.
The floor rises while the connection is held at it, and halves when a packet is lost.

Invariants:

1. The limit grows only with acknowledged data, or with the floor.
2. The limit shrinks only if the kernel measures a queue. A pause or a busy event loop does not shrink it.
3. The floor has room for three segments, so the sender never waits for a delayed acknowledgement.
"""

from __future__ import annotations

import math
from typing import Final, NamedTuple

from raft_over_libp2p.host import limits

_MIN_SEGMENTS: Final = 3
_FLOOR_GROWTH: Final = 1.25
_FLOOR_STEP_S: Final = 0.2
_PAUSE_AFTER_LOSS_S: Final = 2.0


class Flight(NamedTuple):
    """What the kernel reports about a TCP connection."""

    in_flight_bytes: int
    """Written to the socket, and not acknowledged yet."""
    acknowledged_bytes: int
    segment_bytes: int
    round_trip_s: float
    shortest_round_trip_s: float
    retransmissions: int


class FlightLimit:
    """The limit of one connection. It does no I/O, and reads no clock."""

    def __init__(self) -> None:
        self._limit_bytes = 0.0
        self._floor_bytes = 0.0
        self._floor_rises_at = -math.inf
        self._round_began_at = -math.inf
        self._before_round: Flight | None = None
        self._has_held_back = False
        """Whether data had to wait in this round."""
        self._is_holding_back = False

    def admit(self, size_bytes: int, flight: Flight, now: float) -> int:
        """Return how many of ``size_bytes`` may be written now. After 0, ask again soon."""
        self._adapt(flight, now)
        room_bytes = int(self._limit_bytes) - flight.in_flight_bytes
        self._is_holding_back = size_bytes > room_bytes
        if not self._is_holding_back:
            return size_bytes
        self._has_held_back = True
        return max(room_bytes, 0) // flight.segment_bytes * flight.segment_bytes

    def _adapt(self, flight: Flight, now: float) -> None:
        round_s = 1.5 * flight.shortest_round_trip_s + limits.ROUTER_QUEUE_S
        queue_s = flight.round_trip_s - flight.shortest_round_trip_s
        if self._before_round is None:
            self._before_round = flight
            self._limit_bytes = limits.SLOW_LINK_BYTES_PER_S * round_s
        elapsed_s = now - self._round_began_at
        delivered_bytes = flight.acknowledged_bytes - self._before_round.acknowledged_bytes
        fitting_bytes = delivered_bytes * round_s / max(elapsed_s, round_s)
        is_link_unused = self._is_holding_back and not flight.in_flight_bytes
        if is_link_unused and queue_s < limits.ROUTER_QUEUE_S / 2:
            fitting_bytes = max(fitting_bytes, 2 * min(delivered_bytes, self._limit_bytes))
        self._limit_bytes = max(self._limit_bytes, fitting_bytes)
        if elapsed_s >= round_s:
            if flight.retransmissions > self._before_round.retransmissions:
                self._floor_bytes /= 2
                self._floor_rises_at = now + _PAUSE_AFTER_LOSS_S
            if self._has_held_back and flight.round_trip_s > round_s:
                self._shrink(now, fitting_bytes=self._limit_bytes * round_s / flight.round_trip_s)
            self._round_began_at, self._before_round, self._has_held_back = now, flight, False
        self._floor_bytes = max(self._floor_bytes, _MIN_SEGMENTS * flight.segment_bytes)
        self._limit_bytes = max(self._limit_bytes, self._floor_bytes)

    def _shrink(self, now: float, *, fitting_bytes: float) -> None:
        self._limit_bytes = max(fitting_bytes, 0.75 * self._limit_bytes)
        if self._limit_bytes < self._floor_bytes and now >= self._floor_rises_at:
            self._floor_bytes *= _FLOOR_GROWTH
            self._floor_rises_at = now + _FLOOR_STEP_S
