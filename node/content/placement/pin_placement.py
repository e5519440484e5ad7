"""Reads where pins belong, for background tasks that go through the whole pinset."""

from typing import NamedTuple

from pinstate import pin_pb2
from pinstate.pin import Pin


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


def placement_in(value: bytes) -> Placement:
    """Return the placement in the protobuf form of a stored pin, without decoding its other fields."""
    return placement_of(pin_pb2.Pin.FromString(value))


def placement_of(message: pin_pb2.Pin) -> Placement:
    """Return the placement of a parsed pin."""
    options = message.options
    return Placement(
        tuple(sorted(message.allocations)),
        options.replication_factor_min,
        options.replication_factor_max,
        message.type == pin_pb2.Pin.META,
    )
