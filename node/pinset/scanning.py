"""Searches in a pinset that is in memory, and so has no index."""

from collections.abc import AsyncGenerator, Callable, Sequence

import trio

from node.pinset.search import Hit, PinIndex, PinSearch, Place
from pinstate.limits import PAGE_PINS
from pinstate.pin import NANOSECONDS_PER_S
from pinstate.pin_protobuf import decode_pin
from pinstate.state import PinState


class ScanningIndex(PinIndex):
    """A ``PinIndex`` that reads all pins for each search.

    It does not know the order of the log. So ``created_ms`` follows the pins' seconds and CIDs, and may
    change when a pin of the same second is added.
    """

    generation = ""

    def __init__(self, state: Callable[[], PinState]) -> None:
        self._state = state

    def check_complete(self) -> None:
        """Do nothing: a scan needs no index."""

    def defers_scans(self) -> bool:
        return False

    async def wait_until_complete(self) -> None:
        """Return at once: a scan needs no index."""

    async def find(
        self, search: PinSearch, after: Place | None = None
    ) -> AsyncGenerator[list[Hit]]:
        hits = [each for hit in await self._oldest_first() for each in search.matches(hit)]
        if search.name_prefix:
            hits = [hit for hit in hits if after is None or hit.place > after]
            hits.sort(key=lambda hit: hit.place)
        else:
            hits = [hit for hit in hits[::-1] if after is None or hit.created_ms < after.created_ms]
        for start in range(0, len(hits), PAGE_PINS):
            yield hits[start : start + PAGE_PINS]
            await trio.lowlevel.checkpoint()

    async def count(self, search: PinSearch) -> int:
        return sum(len(search.matches(hit)) for hit in await self._oldest_first())

    async def get_all(self, cids: Sequence[bytes]) -> list[Hit]:
        hits = {hit.pin.cid: hit for hit in await self._oldest_first()}
        return [hits[cid] for cid in cids if cid in hits]

    async def allocated_peers(self) -> set[bytes]:
        return {peer for hit in await self._oldest_first() for peer in hit.pin.allocations or ()}

    async def _oldest_first(self) -> list[Hit]:
        pins = []
        for page in self._state().pages():
            pins += [decode_pin(value, cid) for cid, value in page]
            await trio.lowlevel.checkpoint()
        hits, created_ms = [], 0
        for pin in sorted(pins, key=lambda pin: pin.timestamp or 0):
            created_ms = max(created_ms + 1, (pin.timestamp or 0) // NANOSECONDS_PER_S * 1000)
            hits.append(Hit(pin, created_ms))
        return hits
