"""Shows how much of a pinset a task reads, and how much memory it takes."""

import tracemalloc
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from types import SimpleNamespace

from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from pinstate.state import PinState


def numbered_pins(count: int, **options: object) -> list[Pin]:
    """Return ``count`` pins with different CIDs."""
    return [Pin.of(raw_sha256_cid(b"%d" % number), **options) for number in range(count)]


class WatchedPins(PinState):
    """A pinset that counts the pins that its scans have read. As on disk, a scan needs no sorting."""

    def __init__(self, pins: Iterable[Pin]) -> None:
        super().__init__(pins)
        self.read = 0
        self._pages = list(super().pages())

    def pages(self) -> Iterator[Sequence[tuple[bytes, bytes]]]:
        for page in self._pages:
            self.read += len(page)
            yield page

    def unordered(self) -> Iterator[Pin]:
        return self.list()


@contextmanager
def traced_peak() -> Iterator[SimpleNamespace]:
    """Yield an object that has the peak of the block's allocations as ``size_bytes`` afterwards."""
    peak = SimpleNamespace(size_bytes=0)
    tracemalloc.start()
    try:
        yield peak
        peak.size_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
