"""The log: recent entries in memory, older ones on disk, and what is not durable yet.

Invariants, in the order of the log::

    first_index <= snapshot_index + 1
    first_index <= ... <= durable_index <= last_index, and snapshot_index <= last_index
    _recent holds _recent_from .. last_index, and everything after durable_index is in it
    entries from _unwritten_from on are in no write yet
    _ends has a value for each of _ends_from .. last_index, and _ends_from < first_index, _recent_from
"""

from array import array
from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import accumulate, repeat

from raft_over_libp2p import limits
from raft_over_libp2p.core.interfaces import LogReader
from raft_over_libp2p.core.ready import HardState, SnapshotMeta, Write
from raft_over_libp2p.errors import invariant
from raft_over_libp2p.types import NO_INDEX, NO_TERM, Index, LogEntry, Term, WriteID


@dataclass(slots=True)
class _Written:
    """A pending write, and the last of its entries that is still in the log."""

    id: WriteID
    last_index: Index


class Log:
    """Entries, terms and durability, on top of a :class:`LogReader` for older entries."""

    def __init__(
        self, reader: LogReader, snapshot: SnapshotMeta | None, entry_sizes: Sequence[int] = ()
    ) -> None:
        """Start from a log that is durable and agrees with ``snapshot`` (rule 12).

        ``entry_sizes`` has the size of each of its entries. Without it, they count as empty.
        """
        self._reader = reader
        self.snapshot_index = snapshot.index if snapshot else NO_INDEX
        """Last index that the newest snapshot covers; 0 without a snapshot."""
        self.snapshot_term = snapshot.term if snapshot else NO_TERM
        """Term of the entry at ``snapshot_index``."""
        self.first_index = reader.first_index()
        """Index of the oldest entry kept; the reader may hold older ones."""
        self.last_index = reader.last_index()
        invariant(
            self.first_index <= self.snapshot_index + 1 <= self.last_index + 1,
            "the log must reach back to the snapshot, and at least up to it",
        )
        self.durable_index = self.last_index
        self._recent: list[LogEntry] = []
        self._recent_from = Index(self.last_index + 1)
        sizes = entry_sizes or repeat(0, self.last_index + 1 - self.first_index)
        self._ends = array("Q", accumulate(sizes, initial=0))
        """For each index from ``_ends_from`` on, the size of all entries up to and including it."""
        self._ends_from = self.first_index - 1
        self._unwritten_from = self._recent_from
        self._truncate_from: Index | None = None
        self._reset_to: Index | None = None
        self._remove_prefix: Index | None = None
        self._written: deque[_Written] = deque()
        self._slice_key = (0, 0, 0)
        self._slice: tuple[tuple[LogEntry, ...], int] = ((), 0)
        self.last_term = self.term(self.last_index) or NO_TERM

    # -- reading

    def has(self, index: Index) -> bool:
        """Return whether the entry ``index`` is in the log."""
        return self.first_index <= index <= self.last_index

    def term(self, index: Index) -> Term | None:
        """Return the term of the entry at ``index``: 0 at index 0, None if the entry is not known."""
        if index >= self._recent_from:
            offset = index - self._recent_from
            return self._recent[offset].term if offset < len(self._recent) else None
        if index == self.snapshot_index:
            return self.snapshot_term
        if index == NO_INDEX:
            return NO_TERM
        return self._reader.term(index) if index >= self.first_index else None

    def entries(self, low: Index, count: int, max_bytes: int) -> tuple[tuple[LogEntry, ...], int]:
        """Return up to ``count`` entries from ``low`` on, and their size.

        Stops at ``max_bytes``, but returns at least one entry; ``low`` must be in the log. The last
        result is cached, because a leader reads the same entries for each of its followers.
        """
        high = min(low + count - 1, self.last_index)
        key = (low, high, max_bytes)
        if key == self._slice_key:
            return self._slice
        if low >= self._recent_from:
            high = min(max(self._last_within(low - 1, max_bytes), low), high)
            found = tuple(self._recent[low - self._recent_from : high - self._recent_from + 1])
            size = self.size_bytes(low - 1, high)
        else:
            high = min(high, self._recent_from - 1)
            found = tuple(self._reader.entries(low, Index(high), max_bytes))
            size = sum([entry.size for entry in found])
        self._slice_key, self._slice = key, (found, size)
        return self._slice

    def cached_after(self, index: Index, max_bytes: int) -> list[LogEntry] | None:
        """Return all entries after ``index``, or None if they exceed ``max_bytes`` or need the disk."""
        start = index + 1 - self._recent_from
        if start < 0 or self.size_bytes(index, self.last_index) > max_bytes:
            return None
        return self._recent[start:]

    def size_bytes(self, after: int, upto: int) -> int:
        """Return the size of the entries from ``after + 1`` to ``upto``, which must be in the log."""
        return self._ends[upto - self._ends_from] - self._ends[after - self._ends_from]

    def _last_within(self, after: int, max_bytes: int) -> int:
        """Return the last index up to which the entries after ``after`` fit into ``max_bytes``."""
        start = after - self._ends_from
        return self._ends_from + bisect_right(self._ends, self._ends[start] + max_bytes, start) - 1

    def last_before_tail(self, tail_bytes: int) -> Index:
        """Return the lowest index after which the log has at most ``tail_bytes``."""
        return Index(self._ends_from + bisect_left(self._ends, self._ends[-1] - tail_bytes))

    @property
    def undurable_bytes(self) -> int:
        """Size of the entries that are not durable yet."""
        return self._ends[-1] - self._ends[self.durable_index - self._ends_from]

    def last_with_term_at_most(self, term: Term, before: Index) -> Index:
        """Return the last index below ``before`` whose term is at most ``term``; 0 if none.

        Terms never decrease along a log, so this is a binary search. Entries that the snapshot
        covers count as having a lower term.
        """
        low = max(self.first_index - 1, self.snapshot_index)
        high = min(before - 1, self.last_index)
        if high <= low:
            return Index(max(high, NO_INDEX))
        while low < high:
            middle = (low + high + 1) // 2
            found = self.term(Index(middle))
            if found is not None and found <= term:
                low = middle
            else:
                high = middle - 1
        return Index(low)

    # -- changing

    def append(self, entries: Sequence[LogEntry]) -> None:
        """Append entries that follow the last one; they become durable with the next write."""
        invariant(entries[0].index == self.last_index + 1, "an append must follow the last entry")
        size = self._ends[-1]
        for entry in entries:
            size += entry.size
            self._ends.append(size)
        self._recent.extend(entries)
        self.last_index, self.last_term = entries[-1].index, entries[-1].term

    def truncate(self, first_removed: Index) -> None:
        """Remove ``first_removed`` and all after it, also from the account of pending writes."""
        invariant(
            self.snapshot_index < first_removed <= self.last_index,
            "a truncation must remove entries, and none that a snapshot covers",
        )
        keep = max(first_removed - self._recent_from, 0)
        del self._recent[keep:]
        del self._ends[first_removed - self._ends_from :]
        self._recent_from = min(self._recent_from, first_removed)
        self.last_index = Index(first_removed - 1)
        self.durable_index = min(self.durable_index, self.last_index)
        self.last_term = self.term(self.last_index) or NO_TERM
        for written in self._written:
            written.last_index = min(written.last_index, self.last_index)
        if first_removed < self._unwritten_from:
            self._unwritten_from = first_removed
            if self._truncate_from is None or first_removed < self._truncate_from:
                self._truncate_from = first_removed
        self._slice_key, self._slice = (0, 0, 0), ((), 0)

    def cover(self, index: Index, term: Term) -> None:
        """Note a durable snapshot whose last entry is in the log."""
        invariant(self.term(index) == term, "a snapshot must agree with the log")
        self.snapshot_index, self.snapshot_term = index, term

    def remove_prefix(self, upto: Index) -> None:
        """Remove the entries up to ``upto``, which are durable and covered by the snapshot."""
        invariant(
            self.first_index <= upto <= min(self.snapshot_index, self.durable_index),
            "only durable entries behind the snapshot may go",
        )
        self.first_index = Index(upto + 1)
        self._remove_prefix = upto
        unused = min(upto, self._recent_from - 1) - self._ends_from
        del self._ends[:unused]
        self._ends_from += unused
        self._slice_key, self._slice = (0, 0, 0), ((), 0)

    def reset(self, index: Index, term: Term) -> None:
        """Replace the whole log by a durable snapshot that it does not agree with.

        Entries that the snapshot covers count as durable at once: a restart finds the snapshot
        and discards what is left of the old log.
        """
        self.snapshot_index, self.snapshot_term = index, term
        self._recent.clear()
        self._ends, self._ends_from = array("Q", [0]), index
        self.last_index = self.durable_index = index
        self.last_term = term
        self.first_index = self._recent_from = self._unwritten_from = Index(index + 1)
        self._reset_to, self._truncate_from, self._remove_prefix = self.first_index, None, None
        for written in self._written:
            written.last_index = NO_INDEX
        self._slice_key, self._slice = (0, 0, 0), ((), 0)

    # -- durability

    @property
    def has_unwritten(self) -> bool:
        """Whether there are changes that are in no write yet."""
        return (
            self._unwritten_from <= self.last_index
            or self._truncate_from is not None
            or self._reset_to is not None
            or self._remove_prefix is not None
        )

    def take_unwritten(self, write_id: WriteID, hard_state: HardState | None = None) -> Write:
        """Return a write with all changes that are in no write yet, and with ``hard_state``."""
        start = self._unwritten_from - self._recent_from
        write = Write(
            id=write_id,
            hard_state=hard_state,
            truncate_from=self._truncate_from,
            append=tuple(self._recent[start:]),
            reset_to=self._reset_to,
            remove_prefix=self._remove_prefix,
        )
        self._truncate_from = self._reset_to = self._remove_prefix = None
        self._unwritten_from = Index(self.last_index + 1)
        self._written.append(_Written(write_id, self.last_index))
        return write

    def persisted(self, write: WriteID) -> None:
        """Raise ``durable_index`` to the last entry that the writes up to ``write`` made durable.

        Entries that were truncated since do not count (mixed-cluster rule 8).
        """
        while self._written and self._written[0].id <= write:
            self.durable_index = max(self.durable_index, self._written.popleft().last_index)
        cached = self.size_bytes(self._recent_from - 1, self.last_index)
        if cached > limits.MAX_LOG_CACHE_BYTES:
            self._evict(cached - limits.MAX_LOG_CACHE_BYTES * 3 // 4)

    def _evict(self, size: int) -> None:
        """Drop the oldest ``size`` bytes of durable entries from memory."""
        upto = min(self._last_within(self._recent_from - 1, size), self.durable_index)
        del self._recent[: upto + 1 - self._recent_from]
        self._recent_from = Index(upto + 1)
