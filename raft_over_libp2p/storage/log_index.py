"""An in-memory index of the log with the location and the term of each entry."""

from array import array
from bisect import bisect_left
from collections.abc import Iterable
from typing import Final

from raft_over_libp2p.types import Index, Term

_OFFSET_BITS: Final = 32


class LogIndex:
    """Locations and terms of the contiguous entries ``first`` to ``last``, 20 bytes each.

    Locations ascend, because the log is append-only. Not thread-safe.
    """

    __slots__ = ("_configurations", "_lengths", "_places", "_terms", "first")

    def __init__(self) -> None:
        self.first = Index(1)
        """Index of the oldest entry, or of the next entry if the log is empty."""
        self._places = array("Q")  # segment number << 32 | offset of the record
        self._terms = array("Q")
        self._lengths = array("I")
        self._configurations: list[int] = []

    @property
    def last(self) -> Index:
        """Index of the newest entry, or ``first - 1`` if the log is empty."""
        return Index(self.first + len(self._places) - 1)

    @property
    def configurations(self) -> tuple[Index, ...]:
        """Indexes of the entries that contain a configuration, ascending."""
        return tuple(Index(index) for index in self._configurations)

    def has(self, index: int) -> bool:
        """Tell whether the log contains the entry at ``index``."""
        return self.first <= index <= self.last

    def segment(self, index: int) -> int:
        """Return the number of the segment that contains the entry."""
        return self._places[index - self.first] >> _OFFSET_BITS

    def offset(self, index: int) -> int:
        """Return the offset of the entry's record in its segment."""
        return self._places[index - self.first] & ((1 << _OFFSET_BITS) - 1)

    def length(self, index: int) -> int:
        """Return the length of the entry's encoded form."""
        return self._lengths[index - self.first]

    def lengths(self) -> array[int]:
        """Return a copy of the lengths of all entries, oldest first."""
        return self._lengths[:]

    def term(self, index: int) -> Term:
        """Return the entry's term."""
        return Term(self._terms[index - self.first])

    def replace_from(
        self,
        first: Index,
        segment: int,
        offsets: Iterable[int],
        terms: Iterable[int],
        lengths: Iterable[int],
        configurations: Iterable[int],
    ) -> None:
        """Replace all entries from ``first`` on.

        If ``first`` is before the oldest entry, the log then starts at ``first``.
        """
        if not self._places or first < self.first:
            self.first = first
        keep = first - self.first
        base = segment << _OFFSET_BITS
        if keep < len(self._places):
            del self._places[keep:]
            del self._terms[keep:]
            del self._lengths[keep:]
            del self._configurations[bisect_left(self._configurations, first) :]
        self._places.extend([base | offset for offset in offsets])
        self._terms.extend(terms)
        self._lengths.extend(lengths)
        self._configurations.extend(configurations)

    def reset(self, next_index: Index) -> None:
        """Remove all entries. The next entry will have the index ``next_index``."""
        self.drop_before(Index(self.last + 1))
        self.first = next_index

    def first_in_or_after(self, segment: int) -> Index:
        """Return the oldest entry in ``segment`` or a later one, or ``last + 1`` if there is none."""
        return Index(self.first + bisect_left(self._places, segment << _OFFSET_BITS))

    def drop_before(self, index: Index) -> None:
        """Remove all entries before ``index``."""
        dropped = index - self.first
        del self._places[:dropped]
        del self._terms[:dropped]
        del self._lengths[:dropped]
        del self._configurations[: bisect_left(self._configurations, index)]
        self.first = index
