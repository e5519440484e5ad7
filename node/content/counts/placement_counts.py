"""Counts the pins of each placement, from the changes since the last count."""

from collections import Counter
from collections.abc import Iterator
from typing import Final

from node.content.counts.pinset_versions import Changed, Version, changed_pins
from node.content.placement.pin_placement import Placement
from node.work.batches import batched
from pinstate.limits import PAGE_PINS
from pinstate.state import PinState

MAX_PLACEMENTS: Final = 20_000
"""Placements that are kept in memory, at about 500 bytes each. 24 members have 10 626 sets of four holders.
With more placements, each count reads all pins."""


class PlacementCounts:
    """The numbers of pins in the version that was counted last."""

    def __init__(self) -> None:
        self._last: tuple[Version, Counter[Placement]] | None = None

    def count(self, version: Version) -> Iterator[list[tuple[Placement, int]]]:
        """Yield placements with numbers, whose sums are the numbers of pins in ``version``.

        ``version`` is newer than that of the last call. A batch takes little time, and may be empty.
        A thread may take the batches.
        """
        self.forget_outdated()
        (old, counts), self._last = self._last or (Version(PinState()), Counter[Placement]()), None
        return self._counted(counts, changed_pins(old, version), version)

    def _counted(
        self, counts: Counter[Placement], changes: Iterator[list[Changed]], version: Version
    ) -> Iterator[list[tuple[Placement, int]]]:
        has_all = True
        for batch in changes:
            counts.subtract(before for before, _ in batch if before)
            counts.update(after for _, after in batch if after)
            yield []
            if len(counts) > MAX_PLACEMENTS:
                yield from batched(counts.items(), PAGE_PINS)
                counts, has_all = Counter(), False
        yield from batched(counts.items(), PAGE_PINS)
        if has_all:
            self._last = version, +counts

    def forget_outdated(self) -> None:
        """Let go of a version whose changes are not known, or outnumber its pins.

        It saves no work any more, and the database keeps all rows that were replaced since.
        """
        if self._last:
            version = self._last[0]
            if version.written is None or version.writes > max(len(version.state), PAGE_PINS):
                self._last = None
