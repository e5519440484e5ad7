"""Reads where pins belong, for background tasks that go through the whole pinset."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple, Self

import trio

from pinstate import pin_pb2
from pinstate.pin import Pin, PinType
from pinstate.state import PinState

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
    def has_surplus(self) -> bool:
        return 0 < self.replication_factor_max < len(self.allocations)

    @property
    def is_everywhere(self) -> bool:
        return self.replication_factor_min < 0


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


class PacedPages:
    """An async iterator over the pages of a pinset, with a pause between them."""

    def __init__(self, state: PinState) -> None:
        self._pages: Iterator[Sequence[tuple[bytes, bytes]]] = state.pages()
        self._pause_s = 0.0

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Sequence[tuple[bytes, bytes]]:
        page = next(self._pages, None)
        if page is None:
            raise StopAsyncIteration
        await trio.sleep(self._pause_s)
        self._pause_s = PAGE_PAUSE_S
        return page
