"""Splits work into batches, and adapts their size to the speed of the IPFS daemon."""

import itertools
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

import trio


def batched[T](items: Iterable[T], size: int) -> Iterator[list[T]]:
    """Yield ``items`` in lists of at most ``size``."""
    return map(list, itertools.batched(items, size, strict=False))


class BatchSize:
    """The size at which a batch takes no longer than ``usual_s``."""

    def __init__(self, max_pins: int, usual_s: float) -> None:
        self.pins = self._max_pins = max_pins
        self._usual_s = usual_s

    @contextmanager
    def adapting(self, count: int) -> Iterator[None]:
        """Adapt the size to the time that the block takes for ``count`` pins."""
        began_at = trio.current_time()
        try:
            yield
        finally:  # A batch that ends with a timeout was too large, too.
            if trio.current_time() - began_at > self._usual_s:
                self.pins = max(2, count // 2)
            else:
                self.pins = min(self._max_pins, self.pins + count // 2)
