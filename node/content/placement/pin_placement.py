"""Reads where pins belong, for background tasks that go through the whole pinset."""

from __future__ import annotations

from typing import Final, NamedTuple

from pinstate import pin_pb2
from pinstate.pin import Pin, PinType

PAGE_PAUSE_S: Final = 0.004
"""Between two pages. A page takes less than a millisecond, so requests get most of the processor."""


class Placement(NamedTuple):
    """The fields of a pin that say which peers are to store it. Many pins share one."""

    allocations: tuple[bytes, ...]
    """Sorted."""
    replication_factor_min: int
    replication_factor_max: int
    is_meta: bool

    @property
    def is_everywhere(self) -> bool:
        return self.replication_factor_min < 0


def has_surplus(pin: Pin | Placement) -> bool:
    """Tell whether ``pin`` has more holders than it wants, because a move is not finished."""
    return 0 < pin.replication_factor_max < len(pin.allocations or ())


def placement_of(pin: Pin) -> Placement:
    """Return the placement of a stored ``pin``."""
    return Placement(
        tuple(sorted(pin.allocations or ())),
        pin.replication_factor_min,
        pin.replication_factor_max,
        pin.type == PinType.META,
    )


def placement_in(value: bytes) -> Placement:
    """Return the placement in the protobuf form of a stored pin, without decoding its other fields."""
    message = pin_pb2.Pin.FromString(value)
    options = message.options
    return Placement(
        tuple(sorted(message.allocations)),
        options.replication_factor_min,
        options.replication_factor_max,
        message.type == pin_pb2.Pin.META,
    )
