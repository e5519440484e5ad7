"""Stores which copies of this peer are damaged or unverified. ``Verdicts`` has the table of their states.

Invariants:

1. A mark has its effect before it is written. If the write fails, the mark stays in memory, so the copy
   does not count on a full disk either.
2. A mark with an error means that the copy is damaged. A mark without one means that it is unverified.
3. On the disk, the mark of an unsynced pin is that of an unverified copy. So after a restart, only a
   verification removes it.
"""

import logging
import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import chain
from typing import Final, NamedTuple

import trio

from node.errors import Cause
from node.pinset.scratch_tables import marks
from node.rpc.causes import causes_in
from node.tracker import limits
from node.tracker.ownership.doubts import DaemonDeaths, Recheck
from node.tracker.ownership.pin_record import PinRecord, Write, for_each
from node.tracker.verification import NO_SOURCE
from node.work.batches import batched
from pinstate.cid import cid_text
from raft_over_libp2p.errors import StorageError

logger = logging.getLogger(__name__)

_MAX_UNSAVED_MARKS: Final = 8192
_MAX_ERROR_CHARS: Final = 500
_SELECT: Final = "SELECT cid, since, error FROM damaged"


class Mark(NamedTuple):
    """What is known about a copy that does not count."""

    since: int
    """In nanoseconds since 1970."""
    error: str
    """Begins with ``DAMAGED``. Empty for an unverified copy."""


class DamageMarks:
    """The table ``damaged`` of the record. Methods that read it raise ``StorageError``."""

    def __init__(self, clock: Callable[[], int], scrub_interval_s: float = 0) -> None:
        self.deaths = DaemonDeaths(clock, scrub_interval_s)
        self.recheck = Recheck()
        self.damaged_count = 0
        self.healed_count = 0
        """The copies that were damaged and then found whole, since the start."""
        self.latest_error = ""
        self.found_at = math.inf
        """When the latest copy became damaged, on trio's clock."""
        self.is_open = False
        """Whether the marks are known. Before, no copy may be reported as stored."""
        self.clock = clock
        """The clock of ``Mark.since``."""
        self._record: PinRecord | None = None
        self._count = 0
        """Of all marks. The table is not read while there are none."""
        self._unsaved: dict[bytes, Mark | None] = {}
        """Changes that the table may lack. None removes a mark."""
        self._unsynced: dict[bytes, None] = {}
        """The CIDs whose mark goes when their pin is synced. Beyond a limit, the oldest are
        forgotten here, and then only a verification removes their marks."""
        self.unchecked: dict[bytes, str] = {}
        """Why the verification of an unverified copy has failed."""
        self.unread: set[bytes] = set()
        """The copies without a mark whose latest check has failed. They still count.

        The scrub moves them to its record. If the scrub is off, the healer repeats their checks.
        """
        self.has_scrub = bool(scrub_interval_s)

    def __bool__(self) -> bool:
        return bool(self._count)

    async def open(self, record: PinRecord, *, can_verify: bool) -> None:
        """Use ``record`` until :meth:`close`."""
        if can_verify:
            self.deaths.open(record)
            self.recheck.open(record)
        else:  # An unverified copy would never count again, so its mark goes.
            with suppress(StorageError):
                if record.read("SELECT 1 FROM damaged WHERE error = '' LIMIT 1"):
                    await record.write("DELETE FROM damaged WHERE error = ''", ())
        [(self._count, self.damaged_count, _, error)] = record.read(
            "SELECT count(*), count(nullif(error, '')), max((error != '') * since), error "
            "FROM damaged"
        )
        self._record, self.latest_error, self.is_open = record, error or "", True
        self.found_at = trio.current_time()

    def close(self) -> None:
        """Stop using the record."""
        self._record, self.is_open = None, False

    # -- reading

    @property
    def is_full(self) -> bool:
        """Whether so many marks could not be written that no more may be added."""
        return len(self._unsaved) >= _MAX_UNSAVED_MARKS

    def get(self, cid: bytes) -> Mark | None:
        """Return the mark of ``cid``."""
        return self.among([cid]).get(cid) if self._count else None

    def error_of(self, cid: bytes) -> str:
        """Return why the copy of ``cid`` is damaged; nothing if it is not known to be."""
        mark = self.get(cid)
        return mark.error if mark else ""

    def causes_of(self, cid: bytes) -> Cause:
        """Decode :meth:`error_of`. The record has only the text, because earlier releases read it, too."""
        return causes_in(self.error_of(cid))

    def among(self, cids: Sequence[bytes]) -> dict[bytes, Mark]:
        """Return the marks of a page of CIDs."""
        if not (self._count and cids):
            return {}
        saved = self._select(f"WHERE cid IN ({marks(len(cids))})", *cids)
        return {cid: mark for cid in cids if (mark := self._unsaved.get(cid, saved.get(cid)))}

    def after(self, cid: bytes) -> list[bytes]:
        """Return the page of CIDs that follows ``cid``, in order. A few may have lost their mark."""
        if not self._count:
            return []
        saved = self._select("WHERE cid > ? ORDER BY cid LIMIT ?", cid, limits.PAGE_PINS)
        return sorted({*saved, *(c for c in self._unsaved if c > cid)})[: limits.PAGE_PINS]

    def without_source(self, most: int) -> list[bytes]:
        """Return up to ``most`` pins with a block that no member has. Raises nothing."""
        found: dict[bytes, Mark | None] = {}
        with suppress(StorageError):
            if self.damaged_count:
                found |= self._select("WHERE instr(error, ?) = 1 LIMIT ?", NO_SOURCE, most)
        found |= self._unsaved
        return sorted(c for c, m in found.items() if m and causes_in(m.error, Cause.NO_SOURCE))[
            :most
        ]

    def _select(self, condition: str, *parameters: object) -> dict[bytes, Mark]:
        rows = self._record.read(f"{_SELECT} {condition}", *parameters) if self._record else []
        return {cid: Mark(since, error) for cid, since, error in rows}

    # -- changing

    async def mark(self, cid: bytes, error: str) -> None:
        """Record that the copy of ``cid`` is damaged, or change the reason."""
        old, error = self.get(cid), error[:_MAX_ERROR_CHARS]
        if not (old and old.error == error):
            logger.warning("%s: %s", cid_text(cid), error)
            self.latest_error = error
            if not (old and old.error):
                self.found_at = trio.current_time()
            self._set(cid, old, Mark(old.since if old and old.error else self.clock(), error))
            await self._try_to_save(cid)

    async def mark_unverified(self, cids: Sequence[bytes]) -> None:
        """Record that a page of copies count only after a verification. Raises if that is not written."""
        for cid in cids:
            self._unsynced.pop(cid, None)
        self._add_unverified(cids)
        await self._save(cids)

    async def mark_unsynced(self, cids: Sequence[bytes]) -> None:
        """Do as :meth:`mark_unverified`, but let :meth:`note_synced` remove those marks that are new.

        Older marks are written again, so this always syncs the record.
        """
        self._unsaved |= self.among(cids)
        self._unsynced |= dict.fromkeys(self._add_unverified(cids))
        while len(self._unsynced) > _MAX_UNSAVED_MARKS:
            del self._unsynced[next(iter(self._unsynced))]
        await self._save(cids)

    def _add_unverified(self, cids: Sequence[bytes]) -> list[bytes]:
        known = self.among(cids)
        new = [cid for cid in dict.fromkeys(cids) if cid not in known]
        for cid in new:
            if self.is_full:
                raise StorageError("the record of pins cannot be written")
            self._set(cid, None, Mark(self.clock(), ""))
        return new

    async def note_synced(self, cids: Sequence[bytes]) -> None:
        """Remove the marks of :meth:`mark_unsynced`, because the pins are durable, or are gone."""
        synced = self.among([cid for cid in cids if cid in self._unsynced])
        for cid, mark in synced.items():
            self._set(cid, mark, None)
        await self._try_to_save(*synced)

    async def give_up(self, cid: bytes) -> None:
        """Mark a damaged copy as unverified. Its blocks may still be there when it is pinned again."""
        if (old := self.get(cid)) and old.error:
            self._set(cid, old, Mark(self.clock(), ""))
            await self._try_to_save(cid)

    async def clear(self, cid: bytes) -> None:
        """Remove the mark of ``cid``. If the copy was damaged, it counts as healed."""
        if old := self.get(cid):
            if old.error:
                logger.info("%s: the copy is whole again", cid_text(cid))
                self.healed_count += 1
            self._set(cid, old, None)
            await self._try_to_save(cid)

    def note_unchecked(self, cid: bytes, reason: str) -> None:
        """Remember why ``cid`` could not be verified, if its copy is unverified."""
        if (mark := self.get(cid)) and not mark.error and len(self.unchecked) < _MAX_UNSAVED_MARKS:
            self.unchecked[cid] = f"the new copy could not be verified: {reason}"[:_MAX_ERROR_CHARS]

    def note_unread(self, cid: bytes, reason: str) -> None:
        """Add ``cid`` to ``unread``, unless its copy has a mark."""
        if not (cid in self.unread or self.get(cid)) and len(self.unread) < _MAX_UNSAVED_MARKS:
            if not self.unread:  # A failed disk would cause a line for each pin.
                logger.info("cannot check %s: %s", cid_text(cid), reason)
            self.unread.add(cid)

    async def save_all(self) -> None:
        """Write the changes whose write has failed."""
        for page in batched(list(self._unsaved), limits.PAGE_PINS):
            await self._save(page)

    def _set(self, cid: bytes, old: Mark | None, new: Mark | None) -> None:
        self._count += bool(new) - bool(old)
        self.damaged_count += bool(new and new.error) - bool(old and old.error)
        self._unsaved[cid] = new
        self._unsynced.pop(cid, None)
        self.unchecked.pop(cid, None)
        self.unread.discard(cid)

    async def _try_to_save(self, *cids: bytes) -> None:
        try:
            with trio.CancelScope(shield=True):
                await self._save(cids)
        except StorageError as error:
            logger.debug("the mark of %s stays in memory: %s", cid_text(cids[0]), error)

    async def _save(self, cids: Sequence[bytes]) -> None:
        """Write the changes of a page of CIDs in one transaction."""
        if not (changes := {cid: self._unsaved[cid] for cid in cids if cid in self._unsaved}):
            return
        if self._record is None:
            raise StorageError("the pin tracker does not run")
        writes: list[Write] = []
        if rows := [(cid, *mark) for cid, mark in changes.items() if mark]:
            values = marks(len(rows), "(?, ?, ?)")
            writes.append((f"REPLACE INTO damaged VALUES {values}", [*chain(*rows)]))  # noqa: S608
        if cleared := [cid for cid, mark in changes.items() if not mark]:
            writes.append(for_each("DELETE FROM damaged WHERE cid IN ({cids})", (), cleared))
        await self._record.write_all(writes, is_durable=bool(rows))
        for cid, mark in changes.items():
            if self._unsaved.get(cid, ()) is mark:
                del self._unsaved[cid]
