"""Remembers since when pins lack copies, and queues them for the automatic repair.

The member that counts the copies (``node.content.counts.counter``) passes each count here. Invariants:

1. A pin is queued if all counts for ``repair_after`` found it short of copies, or found one of its holders
   absent. A pin with a copy that cannot be healed is queued at once.
2. Only time that this peer has observed counts. A restart, or a gap between two counts, resets all timers.
3. Memory does not grow with the pinset. An absent member has one timer, and the index finds its pins when
   that expires. The timers of single pins and the queue are scratch tables.
4. The queue is a hint. The reconciler asks the holders again before it changes a pin.
"""

import math
from collections.abc import AsyncGenerator, Callable, Collection, Iterable, Sequence
from contextlib import aclosing, suppress
from pathlib import Path
from typing import Final, NamedTuple

import trio

from keys.peer_id import PeerID
from node import limits
from node.consensus import Consensus
from node.content.counts.copy_counts import CopyCounts
from node.pinset.scratch_tables import ScratchFailed, ScratchTables
from node.pinset.search import PinSearch
from node.work.pace import Pace
from pinstate.pin import Pin

SEARCH_PAUSE_FACTOR: Final = 20
"""The pause after a search for the pins of absent members is at least this many times its duration."""

_TIMERS: Final = """CREATE TABLE timers (
    cid BLOB, is_overdue INT, due_at REAL, PRIMARY KEY (cid, is_overdue)) WITHOUT ROWID"""
_QUEUE: Final = """
    CREATE TABLE queue (cid BLOB PRIMARY KEY, copies INT, is_overdue INT) WITHOUT ROWID;
    CREATE INDEX by_copies ON queue (copies);
    CREATE TABLE length AS SELECT 0 AS pins;
    CREATE TRIGGER added AFTER INSERT ON queue BEGIN UPDATE length SET pins = pins + 1; END;
    CREATE TRIGGER removed AFTER DELETE ON queue BEGIN UPDATE length SET pins = pins - 1; END;
"""
_ENQUEUE: Final = """INSERT INTO queue VALUES (?, ?, ?) ON CONFLICT (cid) DO UPDATE SET
    copies = min(copies, excluded.copies), is_overdue = max(is_overdue, excluded.is_overdue)"""
_NO_HOLDER: Final = b""
"""Stands for an absent member in the pins with too few allocations. They share one timer."""


class Shortage(NamedTuple):
    """A pin that a holder reported as missing."""

    cid: bytes
    copies: int
    is_short: bool
    """Whether it has some copies, but too few."""
    is_unhealable: bool


class Due(NamedTuple):
    """The next pins to repair."""

    overdue: list[bytes]
    """They have lacked copies for ``repair_after``."""
    unhealable: list[bytes]
    """Only their damaged copies are to be replaced."""


class RepairQueue:
    """The pins that lack copies, as far as this peer's own counts show."""

    def __init__(
        self, consensus: Consensus, repair_after_s: float, folder: Path | None = None
    ) -> None:
        """With 0 for ``repair_after_s``, only unhealable copies count. Large tables are in ``folder``."""
        self.after_s = repair_after_s or math.inf
        self.silent: frozenset[bytes] = frozenset()
        """The members that did not answer in the latest count."""
        self.overdue: frozenset[bytes] = frozenset()
        """The members that have been silent, removed or without an IPFS daemon for ``repair_after``."""
        self.absent_since: dict[bytes, float] = {}
        """When a count first missed each of the members that are absent now."""
        self.failure = ""
        """Why pins have left this queue unrepaired. The automatic repair reports it."""
        self.no_room_at = -math.inf
        """When the automatic repair last found no member with room for a needed copy."""
        self._failed_at = -math.inf
        self._consensus = consensus
        self._folder = folder
        self._retry_s = max(repair_after_s, limits.BACKGROUND_RETRY_S)
        self._answering: frozenset[bytes] = frozenset()
        self._counted_at = self._valid_until = self._search_at = -math.inf
        self._timers: ScratchTables | None = None
        self._old_timers: ScratchTables | None = None
        self._queue: ScratchTables | None = None
        self._searched: frozenset[bytes] = frozenset()
        """The overdue members whose pins were queued, and below, the members that took pins then."""
        self._searched_able: frozenset[bytes] = frozenset()

    # -- one count

    def begin(self, started: float) -> None:
        """Begin to take the result of a count that ``started`` at this time."""
        self._old_timers, self._timers = self._timers, None
        if started > self._valid_until:
            self._old_timers, self.absent_since, self.overdue = None, {}, frozenset()
            self._drop_queue()
        self._counted_at = started

    def note(self, shortages: Iterable[Shortage]) -> None:
        """Take some pins of the count, and queue those that are due."""
        now, timers, due = trio.current_time(), [], []
        try:
            for cid, copies, is_short, is_unhealable in shortages:
                first_due_at = {}
                if is_short and self.after_s < math.inf:
                    first_due_at[True] = now + self.after_s
                if is_unhealable:
                    first_due_at[False] = self._counted_at
                if first_due_at and self._old_timers:
                    query = "SELECT is_overdue, due_at FROM timers WHERE cid = ?"
                    running = dict(self._old_timers.read(query, cid))
                    first_due_at = {key: running.get(key, at) for key, at in first_due_at.items()}
                for is_overdue, due_at in first_due_at.items():
                    is_due = due_at <= self._counted_at
                    timers.append((cid, is_overdue, now + self._retry_s if is_due else due_at))
                    due += [(cid, copies, is_overdue)] * is_due
            if timers:
                self._timers = self._timers or ScratchTables(_TIMERS, self._folder)
                self._timers.write("REPLACE INTO timers VALUES (?, ?, ?)", timers)
            self._enqueue(due)
        except ScratchFailed as error:
            self.note_failure(str(error))
            self._timers = self._old_timers = None
            self._drop_queue()

    def end(self, counts: CopyCounts, gone: Collection[bytes]) -> None:
        """End the count. The holders that are ``gone`` were removed, or have no IPFS daemon."""
        now = trio.current_time()
        self._old_timers, self._valid_until = None, self._counted_at + counts.lifetime_s
        # A failure lasts until its pins have had their next attempt, or until no pin lacks a copy.
        lacks_copies = self._timers or counts.too_few or (self.overdue and counts.unknown)
        failure_lasts_s = self._retry_s + 2 * counts.lifetime_s if lacks_copies else 0
        if self._failed_at + failure_lasts_s < self._counted_at:
            self.failure = ""
        self.silent = frozenset(PeerID.parse(peer).multihash for peer in counts.unknown_members)
        self._answering = frozenset(PeerID.parse(peer).multihash for peer in counts.holders)
        absent = self.silent.union(gone, [_NO_HOLDER] if counts.too_few else [])
        self.absent_since = {peer: self.absent_since.get(peer, now) for peer in absent}
        self.overdue = frozenset(
            peer for peer in absent if self._counted_at - self.absent_since[peer] >= self.after_s
        )
        if self._searched & self._answering:  # A member has returned with its copies.
            self._drop_queue()
        self._searched &= self.overdue

    # -- the queue

    def note_failure(self, reason: str) -> None:
        """Record why pins are not repaired before their next attempt."""
        self.failure, self._failed_at = reason, trio.current_time()

    def lacks_room(self, counts: CopyCounts) -> bool:
        """Tell whether pins still lack copies, and their latest repair has found no room."""
        is_recent = self._counted_at < self.no_room_at + self._retry_s + 2 * counts.lifetime_s
        return is_recent and bool(counts.too_few or counts.unknown)

    def length(self) -> int:
        """Return the number of queued pins."""
        with suppress(ScratchFailed):  # The next use of the queue reports this.
            return self._queue.read("SELECT pins FROM length")[0][0] if self._queue else 0
        return 0

    def has_due(self, able: frozenset[bytes]) -> bool:
        """Tell whether :meth:`due` has work. The members ``able`` take new pins."""
        if trio.current_time() > self._valid_until:
            self._drop_queue()  # Another member counts now, or no member can.
            self.failure = ""
            return False
        # A member whose metrics still arrive keeps its pins, even if this peer cannot ask it.
        absent = self.overdue - able
        is_outdated = able != self._searched_able or trio.current_time() >= self._search_at
        return bool(self._queue or absent - self._searched or (absent and is_outdated))

    async def due(
        self, able: Callable[[], frozenset[bytes]], full: Collection[bytes] = ()
    ) -> AsyncGenerator[Due]:
        """Yield the due pins in batches, those with the fewest copies first. Raises ``StorageError``.

        A batch stays queued until the caller asks for the next one. The ``full`` members may make room.
        """
        try:
            while self.has_due(able()):
                if self._queue is None or self.overdue - able() - self._searched:
                    await self._search(able(), full)
                if queue := self._queue:
                    query = "SELECT cid, is_overdue FROM queue ORDER BY copies LIMIT ?"
                    rows = queue.read(query, limits.BACKGROUND_BATCH_PINS)
                    if not rows:
                        self._queue = None
                        continue
                    yield Due([c for c, late in rows if late], [c for c, late in rows if not late])
                    queue.write("DELETE FROM queue WHERE cid = ? AND is_overdue = ?", rows)
        except ScratchFailed:
            self._queue = None
            raise

    async def _search(self, able: frozenset[bytes], full: Collection[bytes]) -> None:
        """Queue the pins of the overdue members, unless a repair can do nothing for them."""
        started, overdue = trio.current_time(), self.overdue - able
        members = {peer.multihash for peer in self._consensus.peers()}
        takers = able.union(full)

        def can_repair(pin: Pin, absent: bytes) -> bool:
            staying = (pin.allocations or ())[: max(1, pin.replication_factor_max)]
            is_replaceable = bool(takers.difference(staying)) and absent in {*staying, _NO_HOLDER}
            return is_replaceable or absent not in {*members, _NO_HOLDER}

        pace = Pace(self._consensus.raft)
        for absent in sorted(overdue):
            search = PinSearch(allocated_to=absent) if absent else PinSearch(lacks_holders=True)
            async with aclosing(self._consensus.index.find(search)) as pages:
                async for page in pages:
                    pins = [hit.pin for hit in page if can_repair(hit.pin, absent)]
                    copies = {
                        p.cid: self._answering.intersection(p.allocations or ()) for p in pins
                    }
                    self._enqueue([(cid, len(each), True) for cid, each in copies.items() if each])
                    await pace.rest()
        now = trio.current_time()
        self._searched, self._searched_able = overdue, able
        self._search_at = now + max(self._retry_s, SEARCH_PAUSE_FACTOR * (now - started))

    def _enqueue(self, rows: Sequence[tuple[bytes, int, bool]]) -> None:
        if rows:
            self._queue = self._queue or ScratchTables(_QUEUE, self._folder)
            self._queue.write(_ENQUEUE, rows)

    def _drop_queue(self) -> None:
        self._queue, self._searched = None, frozenset()
