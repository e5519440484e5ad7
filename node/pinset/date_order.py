"""Cuts a search into pages, and puts the pins of each name in the order of their dates.

The index has the pins in the order of their arrival. That is not the order of their dates if a pin was
imported, or if clocks differ. So the first page with a name reads all its pins, and keeps their order for
the later pages. Invariants:

1. A later page reads only its own pins. If the order is no longer kept, the page reads all pins again.
2. A kept order is at least as new as the first page of each search that uses it. A page takes only CIDs
   from it, and checks the current pins against all conditions.
3. A name with more than ``MAX_SORTED_PINS`` hits stays in the order of arrival, which bounds the memory.
4. A name keeps the order of its first page, because a place has a date only if its name is sorted. So the
   pages show each unchanged pin once, even if the name crosses that limit meanwhile.
"""

from bisect import bisect_right, insort
from collections.abc import Sequence
from contextlib import aclosing
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple, TypeAlias

from node.pinset import limits
from node.pinset.search import Hit, PinIndex, PinSearch, Place
from pinstate.limits import PAGE_PINS
from pinstate.pin import NANOSECONDS_PER_S

_MS_PER_S: Final = 1000
_LAST_MS: Final = (1 << 63) - 1

_Ranked: TypeAlias = tuple[int, int, bytes]
"""The rank of a hit among those of its name, and its CID."""


class DatedPlace(NamedTuple):
    """Where the next page begins."""

    place: Place
    date_s: int | None = None
    """The timestamp of the pin, if the pins of its name are sorted."""


_Found: TypeAlias = list[tuple[Hit, DatedPlace]]


class _Order(NamedTuple):
    search: PinSearch
    name_key: bytes
    """Empty unless the search has a prefix."""
    reading: int
    """The number of the reading of the index that found these pins."""
    pins: Sequence[_Ranked]


class DateOrder:
    """Answers the searches of one peer, page by page."""

    def __init__(self) -> None:
        self._orders: list[_Order] = []
        """The one that was used last is at the end."""
        self._readings = 0

    async def first_hits(
        self, index: PinIndex, search: PinSearch, after: DatedPlace | None, count: int
    ) -> _Found:
        """Return up to ``count`` hits that follow ``after``, each with its place.

        The order is that of ``PinIndex.find``. If ``search`` has a name or a prefix, the pin's date takes
        the place of ``created_ms`` in that order and in the conditions.
        """
        key = after.place.name_key if after and search.name_prefix else b""
        if after is None or after.date_s is None or not (order := self._take(search, key)):
            return await self._read(index, search, _Name(search, count, key, after))
        self._keep(order)
        found = await _following(index, order, after, count)
        if len(found) < count and search.name_prefix:
            rest = _Name(search, count - len(found), key, DatedPlace(Place(key, _LAST_MS)))
            found += await self._read(index, search, rest)
        return found

    async def _read(self, index: PinIndex, search: PinSearch, name: _Name) -> _Found:
        """Read from the index the hits that ``name`` asks for. A prefix goes on with the next names."""
        reading = self._readings = self._readings + 1
        is_by_date, count, found = _is_by_date(search), name.count, _Found()

        def end(name: _Name) -> _Found:
            if name.is_sorted and count < len(name.ranked) <= limits.MAX_SORTED_PINS:
                self._keep(_Order(search, name.key, reading, sorted(name.ranked)))
            else:
                self._take(search, name.key)  # The order of an earlier search is outdated.
            return found + name.hits()

        # A pin arrives at its date or later, so the index can apply only the lower bound.
        wider = replace(search, before_ms=None) if is_by_date else search
        async with aclosing(index.find(wider, name.start)) as pages:
            async for page in pages:
                for hit in page:
                    if search.name_prefix and name.key != (key := hit.place.name_key):
                        if len(found := end(name)) == count:
                            return found
                        name = _Name(search, count - len(found), key)
                    if not is_by_date or search.admits_time(_date_ms(hit)):
                        name.add(hit)
                    if name.is_complete:
                        return end(name)
        return end(name)

    def _take(self, search: PinSearch, name_key: bytes) -> _Order | None:
        for place, order in enumerate(self._orders):
            if order.name_key == name_key and order.search == search:
                # The searches are equal even if their ``now_ns`` differ.
                return self._orders.pop(place)._replace(search=search)
        return None

    def _keep(self, order: _Order) -> None:
        other = self._take(order.search, order.name_key)
        self._orders.append(other if other and other.reading > order.reading else order)
        del self._orders[: -limits.KEPT_ORDERS]


async def _following(index: PinIndex, order: _Order, after: DatedPlace, count: int) -> _Found:
    """Return up to ``count`` hits of ``order`` that follow ``after``, and still have their places."""
    search, wider, found = order.search, replace(order.search, before_ms=None), _Found()
    start = bisect_right(order.pins, _rank_after(search, after), key=lambda each: each[:2])
    while part := order.pins[start : start + min(count - len(found), PAGE_PINS)]:
        start, ranks = start + len(part), {each[2]: each[:2] for each in part}
        for stored in await index.get_all(list(ranks)):
            found += [
                (hit, DatedPlace(hit.place, _date_s(hit)))
                for hit in wider.matches(stored, {order.name_key})
                if _rank(search, _date_s(hit), hit.created_ms) == ranks[hit.pin.cid]
            ]
    return found


@dataclass(slots=True)
class _Name:
    """The first ``count`` hits of one name in both orders, and the ranks of all its hits."""

    _search: PinSearch
    count: int
    key: bytes
    _after: DatedPlace | None = None
    is_sorted: bool = field(init=False)
    ranked: list[_Ranked] = field(default_factory=list)
    _by_arrival: list[Hit] = field(default_factory=list)
    _by_date: list[tuple[tuple[int, int], Hit]] = field(default_factory=list)

    def __post_init__(self) -> None:
        after = self._after
        self.is_sorted = after.date_s is not None if after else _is_by_date(self._search)

    @property
    def start(self) -> Place | None:
        """The place in the index from which the hits must be added."""
        if self._after and not self.is_sorted:
            return self._after.place
        return Place(self.key, 0) if self._after and self._search.name_prefix else None

    @property
    def is_complete(self) -> bool:
        """Whether no further hit can change the result."""
        return not self.is_sorted and len(self._by_arrival) == self.count

    def add(self, hit: Hit) -> None:
        after = self._after
        if len(self._by_arrival) < self.count:
            self._by_arrival.append(hit)
        if len(self.ranked) == limits.MAX_SORTED_PINS and not after:
            self.is_sorted = False
        if self.is_sorted:
            rank = _rank(self._search, _date_s(hit), hit.created_ms)
            if len(self.ranked) <= limits.MAX_SORTED_PINS:  # A longer list is not kept.
                self.ranked.append((*rank, hit.pin.cid))
            if not after or rank > _rank_after(self._search, after):
                insort(self._by_date, (rank, hit), key=lambda each: each[0])
                del self._by_date[self.count :]

    def hits(self) -> _Found:
        if self.is_sorted:
            return [(hit, DatedPlace(hit.place, _date_s(hit))) for _, hit in self._by_date]
        return [(hit, DatedPlace(hit.place)) for hit in self._by_arrival]


def _is_by_date(search: PinSearch) -> bool:
    return bool(search.name or search.name_prefix)


def _rank(search: PinSearch, date_s: int, created_ms: int) -> tuple[int, int]:
    return (date_s, created_ms) if search.name_prefix else (-date_s, -created_ms)


def _rank_after(search: PinSearch, after: DatedPlace) -> tuple[int, int]:
    return _rank(search, after.date_s or 0, after.place.created_ms)


def _date_s(hit: Hit) -> int:
    return (hit.pin.timestamp or 0) // NANOSECONDS_PER_S


def _date_ms(hit: Hit) -> int:
    """Return the pin's date. The pinset keeps whole seconds, so the arrival supplies the fraction."""
    first_ms = _date_s(hit) * _MS_PER_S
    return hit.created_ms if first_ms <= hit.created_ms < first_ms + _MS_PER_S else first_ms
