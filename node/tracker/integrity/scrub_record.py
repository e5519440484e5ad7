"""What the scrub keeps in the record of pins, so that it resumes after a restart.

- ``scrub_ranges`` divides all CIDs into ranges, each with the time of its check. The scrub goes round in the
  order of the CIDs, so the range after ``scrub.cursor`` is the oldest.
- ``scrub_due`` has the pins that must be checked out of turn. A *suspect* was stored just before the IPFS
  daemon stopped; its ``due_at`` is negative. Any other pin was not checked with its range, and
  ``checked_at`` keeps the time of the check before.
- ``scrub_stored`` has the pins whose blocks may not be on disk yet. Triggers of ``PinRecord`` fill it.

Times are on a clock of the scrub, which advances by the larger of the steps of the wall clock and of trio's
clock. So a wall clock that jumps can make a check seem older, but not newer.
"""

# ruff: noqa: S608 - only constants and question marks are put into statements

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import Final

import trio

from node.pinset.scratch_tables import marks
from node.tracker.ownership.pin_record import PinRecord, Write, for_each
from node.tracker.ownership.pinset_histories import AFTER_ALL_CIDS
from pinstate.pin import NANOSECONDS_PER_S

NEVER: Final = -math.inf
"""The time of a check that has not happened, or whose time is not known."""
UNSYNCED_S: Final = 300.0
"""A block may be only in memory for this time. Linux usually writes it within 35 s."""
MAX_COUNTED_PINS: Final = 10_000

_SUSPECTS: Final = (
    "INSERT INTO scrub_due SELECT cid, -max(at, 1), ?, 0, 0 FROM ({rows}) WHERE true "
    "ON CONFLICT (cid) DO UPDATE SET due_at = excluded.due_at, tries = 0 WHERE NOT has_failed"
)
_POSTPONE: Final = (
    "INSERT INTO scrub_due SELECT column1, ?1 + min(?2, 1), ?3, 1, ?4 FROM ({{cids}}) WHERE true "
    "ON CONFLICT (cid) DO UPDATE SET due_at = ?1 + min(?2, 1 << min(tries, 30)), "
    "checked_at = {checked_at}, tries = tries + 1, has_failed = ?4"
)


@dataclass(slots=True)
class Outcome:
    """What became of the pins of a batch."""

    done: list[bytes] = field(default_factory=list)
    """They were checked, or are not this member's."""
    waiting: list[bytes] = field(default_factory=list)
    """They are being stored, or are still being read."""
    failed: list[bytes] = field(default_factory=list)
    """They could not be read, for another reason than damage."""
    absent: list[bytes] = field(default_factory=list)
    """They could not be stored. So there is no copy that could be old."""


class ScrubRecord:
    """The scrub's tables in ``record``. All methods raise ``StorageError``."""

    def __init__(self, record: PinRecord, clock: Callable[[], int]) -> None:
        self._record = record
        self._clock = clock
        self._wall_s, self._trio_s = clock() / NANOSECONDS_PER_S, trio.current_time()
        new = (b"", self._wall_s, self._wall_s, True)
        [(cursor, time_s, wall_s, is_closed)] = record.read("SELECT * FROM scrub") or [new]
        self._time_s: float = time_s + max(self._wall_s - wall_s, 0)
        self._saved_offset_s: float = time_s - wall_s
        self._is_clock_behind = self._wall_s < wall_s
        self.cursor: bytes = cursor
        """The last CID of the latest range; empty if that was the end of a round."""
        self.closed_at_s: float = min(wall_s, self._wall_s) if is_closed else NEVER
        """The wall clock at the end of the last run. NEVER if transactions of that run may be lost."""

    async def begin(self) -> None:
        """Note that the scrub runs, and that transactions may get lost from now on."""
        writes: list[Write] = [
            ("INSERT INTO scrub SELECT x'', 0, 0, 0 WHERE NOT EXISTS (SELECT * FROM scrub)", ()),
            ("UPDATE scrub SET is_closed = 0", ()),
            ("INSERT OR IGNORE INTO scrub_ranges VALUES (?, ?)", (AFTER_ALL_CIDS, NEVER)),
        ]
        if self._is_clock_behind:  # Nothing tells for how long this peer was stopped.
            writes.append(("UPDATE scrub_ranges SET checked_at = ?", (NEVER,)))
        await self._write(writes, is_durable=True)

    async def close(self) -> None:
        """Note that no transaction of this run is lost."""
        await self._write([("UPDATE scrub SET is_closed = 1", ())])

    def now(self) -> float:
        """Return the time on the scrub's clock."""
        wall_s, trio_s = self._clock() / NANOSECONDS_PER_S, trio.current_time()
        self._time_s += max(wall_s - self._wall_s, trio_s - self._trio_s)
        self._wall_s, self._trio_s = wall_s, trio_s
        return self._time_s

    async def _write(self, writes: Sequence[Write], *, is_durable: bool = False) -> None:
        time_s, wall_s = self.now(), self._wall_s
        clocks = ("UPDATE scrub SET time_s = ?, wall_s = ?", (time_s, wall_s))
        await self._record.write_all([*writes, clocks], is_durable=is_durable)
        self._saved_offset_s = time_s - wall_s

    def _value(self, query: str, *parameters: object) -> float:
        """Return the first value of ``query``, or infinity if it has none."""
        rows = self._record.read(query, *parameters)
        return float(rows[0][0]) if rows else math.inf

    # -- checks

    @property
    def latest_range_at(self) -> float:
        """When the range before the cursor was checked."""
        last = self.cursor or AFTER_ALL_CIDS
        return self._value("SELECT checked_at FROM scrub_ranges WHERE last = ?", last)

    @property
    def oldest_range_at(self) -> float:
        """When the range after the cursor was checked."""
        query = "SELECT checked_at FROM scrub_ranges WHERE last > ? ORDER BY last LIMIT 1"
        return self._value(query, self.cursor)

    @property
    def oldest_check_at(self) -> float:
        """Each copy was checked at this time or later, unless it was stored later."""
        query = "SELECT checked_at FROM scrub_due ORDER BY checked_at LIMIT 1"
        return min(self.oldest_range_at, self._value(query))

    @property
    def failed_count(self) -> int:
        """The number of pins whose latest check failed, up to ``MAX_COUNTED_PINS``."""
        query = "SELECT count(*) FROM (SELECT 1 FROM scrub_due WHERE has_failed LIMIT ?)"
        return int(self._value(query, MAX_COUNTED_PINS))

    def failed(self, most: int) -> list[bytes]:
        """Return up to ``most`` pins whose latest check failed, and which wait for another try."""
        query = "SELECT cid, due_at FROM scrub_due WHERE has_failed LIMIT ?"
        now = self.now()
        return [cid for cid, due_at in self._record.read(query, most) if due_at > now]

    @property
    def next_due_at(self) -> float:
        """When :meth:`due` will return a pin."""
        return self._value("SELECT due_at FROM scrub_due ORDER BY due_at LIMIT 1")

    def due(self, most: int) -> list[bytes]:
        """Return the pins that must be checked out of turn now. The latest suspects come first."""
        query = "SELECT cid FROM scrub_due WHERE due_at <= ? ORDER BY due_at LIMIT ?"
        return [cid for (cid,) in self._record.read(query, self.now(), most)]

    async def save(
        self, outcome: Outcome, *, began_at: float, last: bytes | None, longest_wait_s: float
    ) -> None:
        """Store ``outcome``. With ``last``, it covers the range from the cursor to that CID.

        A pin that is not done is due again after a wait that doubles up to ``longest_wait_s``.
        """
        now, writes = self.now(), []
        before = math.inf if last is None else self.oldest_range_at
        if outcome.done:
            writes.append(for_each("DELETE FROM scrub_due WHERE cid IN ({cids})", (), outcome.done))
        for cids, checked_at, merged, has_failed in (
            (outcome.waiting, before, "min(checked_at, ?3)", False),
            (outcome.failed, before, "min(checked_at, ?3)", True),
            (outcome.absent, now, "?3", False),
        ):
            if cids:
                rows = ",".join(f"(?{5 + number})" for number in range(len(cids)))
                statement = _POSTPONE.format(checked_at=merged).format(cids=f"VALUES {rows}")
                writes.append((statement, (now, longest_wait_s, checked_at, has_failed, *cids)))
        if last is None:
            return await self._write(writes)
        cursor = b"" if last == AFTER_ALL_CIDS else last
        writes += [
            ("DELETE FROM scrub_ranges WHERE last > ? AND last <= ?", (self.cursor, last)),
            ("INSERT INTO scrub_ranges VALUES (?, ?)", (last, began_at)),
            ("UPDATE scrub SET cursor = ?", (cursor,)),
        ]
        await self._write(writes)
        self.cursor = cursor
        return None

    async def note_failed(self, cids: Sequence[bytes]) -> None:
        """Count a page of pins as failed. They are due now, unless they already wait for another try."""
        rows = marks(len(cids), "(?)")
        statement = (
            f"INSERT INTO scrub_due SELECT column1, ?, ?, 0, 1 FROM (VALUES {rows}) WHERE true "
            "ON CONFLICT (cid) DO UPDATE SET has_failed = 1"
        )
        await self._write([(statement, (self.now(), math.inf, *cids))])

    async def void_checks(self) -> None:
        """Let no earlier check count, so that a whole round is overdue."""
        tables = ("scrub_ranges", "scrub_due")
        await self._write([(f"UPDATE {table} SET checked_at = ?", (NEVER,)) for table in tables])

    async def end_waits(self, cids: Sequence[bytes]) -> None:
        """Make the waiting checks of ``cids`` due now. Pass at most one page of CIDs."""
        if cids and self.next_due_at < math.inf:
            statement = "UPDATE scrub_due SET due_at = min(due_at, ?) WHERE cid IN ({cids})"
            await self._write([for_each(statement, (self.now(),), cids)])

    # -- what was stored lately

    async def age_stored(self, fetching: Sequence[bytes]) -> None:
        """Forget the pins whose blocks are on disk by now. The pins in ``fetching`` still get blocks."""
        now = self.now()
        if self._record.read("SELECT 1 FROM scrub_stored LIMIT 1"):
            renewed = f"stored_at IS NULL OR cid IN ({marks(len(fetching))})"
            await self._write(
                [
                    (f"UPDATE scrub_stored SET stored_at = ? WHERE {renewed}", (now, *fetching)),
                    ("DELETE FROM scrub_stored WHERE stored_at < ?", (now - UNSYNCED_S,)),
                ]
            )
        elif now - self._wall_s - self._saved_offset_s > 1:  # The wall clock was set back.
            await self._write([])

    async def suspect_stored(self, *, only_new: bool = False) -> None:
        """Make suspects of the pins that were stored lately, or only since the last such call."""
        now = self.now()
        rows = "SELECT cid, ifnull(stored_at, ?) AS at FROM scrub_stored"
        rows += " WHERE stored_at IS NULL" if only_new else ""
        await self._write(
            [
                (_SUSPECTS.format(rows=rows), (math.inf, now)),
                ("UPDATE scrub_stored SET stored_at = ? WHERE stored_at IS NULL", (now,)),
            ]
        )

    async def suspect(self, pinned_at_s: Mapping[bytes, float]) -> None:
        """Make suspects of a page of pins. The times decide their order."""
        values = marks(len(pinned_at_s), "(?, ?)")
        rows = f"SELECT column1 AS cid, column2 AS at FROM (VALUES {values})"
        parameters = (math.inf, *chain.from_iterable(pinned_at_s.items()))
        await self._write([(_SUSPECTS.format(rows=rows), parameters)])

    def unrecorded(self, cids: Sequence[bytes]) -> set[bytes]:
        """Return those of a page of CIDs that have no entry in the record."""
        return set(cids) - self._record.entries(cids).keys()
