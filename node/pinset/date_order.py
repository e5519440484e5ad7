"""Cuts a search into pages, and puts the pins of each name in the order of their dates.

The index has the pins in the order of their arrival. That is not the order of their dates if a pin was
imported, or if clocks differ. So a page reads all pins of the names that it shows. Invariants:

1. Memory holds a few pages of hits, however many pins have one name.
2. A name with more than ``MAX_SORTED_PINS`` hits stays in the order of arrival, and its later pages read
   only their own pins. Otherwise the time for all pages would grow with the square of that number.
3. A name keeps the order of its first page, because a place has a date only if its name is sorted. So the
   pages show each unchanged pin once, even if the name crosses that limit meanwhile.
"""

from bisect import insort
from contextlib import aclosing
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from node.pinset import limits
from node.pinset.search import Hit, PinIndex, PinSearch, Place
from pinstate.pin import NANOSECONDS_PER_S

_MS_PER_S: Final = 1000


class DatedPlace(NamedTuple):
    """Where the next page begins."""

    place: Place
    date_s: int | None = None
    """The timestamp of the pin, if the pins of its name are sorted."""


async def first_hits(
    index: PinIndex, search: PinSearch, after: DatedPlace | None, count: int
) -> list[tuple[Hit, DatedPlace]]:
    """Return up to ``count`` hits that follow ``after``, each with its place.

    The order is that of ``PinIndex.find``. If ``search`` has a name or a prefix, the pin's date takes the
    place of ``created_ms`` in that order and in the conditions.
    """
    is_by_date = bool(search.name or search.name_prefix)
    start = after.place if after else None
    name = _Name(search, count, after, is_sorted=after.date_s is not None if after else is_by_date)
    key = start.name_key if start else None
    if start and name.is_sorted:
        start = Place(start.name_key, 0) if search.name_prefix else None
    # A pin arrives at its date or later, so the index can apply only the lower bound.
    wider = replace(search, before_ms=None) if is_by_date else search
    found: list[tuple[Hit, DatedPlace]] = []
    async with aclosing(index.find(wider, start)) as pages:
        async for page in pages:
            for hit in page:
                if search.name_prefix and key != (key := hit.place.name_key):
                    found += name.hits()
                    if len(found) == count:
                        return found
                    name = _Name(search, count - len(found))
                if not is_by_date or search.admits_time(_date_ms(hit)):
                    name.add(hit)
                if name.is_complete:
                    return found + name.hits()
    return found + name.hits()


@dataclass(slots=True)
class _Name:
    """The first hits of one name, in both orders."""

    _search: PinSearch
    _count: int
    _after: DatedPlace | None = None
    is_sorted: bool = True
    _seen_pins: int = 0
    _by_arrival: list[Hit] = field(default_factory=list)
    _by_date: list[tuple[tuple[int, int], Hit]] = field(default_factory=list)

    @property
    def is_complete(self) -> bool:
        """Whether no further hit can change the result."""
        return not self.is_sorted and self._seen_pins >= self._count

    def add(self, hit: Hit) -> None:
        after = self._after
        self._seen_pins += 1
        if self._seen_pins <= self._count:
            self._by_arrival.append(hit)
        if self._seen_pins > limits.MAX_SORTED_PINS and not after:
            self.is_sorted = False
        if self.is_sorted:
            rank = self._rank(_date_s(hit), hit.created_ms)
            if not after or rank > self._rank(after.date_s or 0, after.place.created_ms):
                insort(self._by_date, (rank, hit), key=lambda each: each[0])
                del self._by_date[self._count :]

    def hits(self) -> list[tuple[Hit, DatedPlace]]:
        if self.is_sorted:
            return [(hit, DatedPlace(hit.place, _date_s(hit))) for _, hit in self._by_date]
        return [(hit, DatedPlace(hit.place)) for hit in self._by_arrival]

    def _rank(self, date_s: int, created_ms: int) -> tuple[int, int]:
        return (date_s, created_ms) if self._search.name_prefix else (-date_s, -created_ms)


def _date_s(hit: Hit) -> int:
    return (hit.pin.timestamp or 0) // NANOSECONDS_PER_S


def _date_ms(hit: Hit) -> int:
    """Return the pin's date. The pinset keeps whole seconds, so the arrival supplies the fraction."""
    first_ms = _date_s(hit) * _MS_PER_S
    return hit.created_ms if first_ms <= hit.created_ms < first_ms + _MS_PER_S else first_ms
