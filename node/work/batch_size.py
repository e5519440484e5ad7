"""Adapts the number of pins in one call to the speed of the IPFS daemon."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import trio

from node.tracker import limits


class BatchSize:
    """The size at which a batch takes no longer than ``USUAL_BATCH_S``."""

    def __init__(self) -> None:
        self.pins = limits.BATCH_PINS

    @contextmanager
    def adapting(self, count: int) -> Iterator[None]:
        """Adapt the size to the time that the block takes for ``count`` pins."""
        began_at = trio.current_time()
        try:
            yield
        finally:  # A batch that ends with a timeout was too large, too.
            if trio.current_time() - began_at > limits.USUAL_BATCH_S:
                self.pins = max(2, count // 2)
            else:
                self.pins = min(limits.BATCH_PINS, self.pins + count // 2)
