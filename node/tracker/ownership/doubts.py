"""Remembers why copies that still count may be unreadable. These doubts keep the verdict from being safe.

- The table ``daemon_deaths`` counts how often the IPFS daemon has died under the check of a pin.
  If the checks read an unfinished pin, the deaths during the attempts to make that pin count, too.
- The table ``recheck`` has a row while any copy may have lost a block.
"""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Final, NamedTuple

import trio

from node.tracker.ownership.pin_record import PinRecord, Write
from pinstate.pin import NANOSECONDS_PER_S
from raft_over_libp2p.errors import StorageError

REPOSITORY: Final = b""
"""Stands in the place of a CID for ``repo/verify``, which reads all blocks."""
SERVED: Final = b"block:"
"""Precedes the CID of a single block that was read for another member."""
MAX_DEATHS: Final = 2
"""The check of a pin stops after the IPFS daemon has died this often during it."""
_STOP_WITHOUT_SCRUB_S: Final = 24 * 3600.0
_REST_PER_STOP_S: Final = 300.0
_MAX_PINS: Final = 4096
"""Beyond this number, the pins with the fewest and oldest deaths are forgotten."""


class _Deaths(NamedTuple):
    number: int
    latest_ns: int
    """Since 1970."""


class DaemonDeaths:
    """Counts, for each pin, how often the IPFS daemon has stopped while this peer read that pin.

    A count that cannot be written to disk still holds in memory.
    """

    def __init__(self, clock: Callable[[], int], scrub_interval_s: float) -> None:
        self._clock = clock
        self._stop_ns = (scrub_interval_s or _STOP_WITHOUT_SCRUB_S) * NANOSECONDS_PER_S
        self._record: PinRecord
        self._deaths: dict[bytes, _Deaths] = {}
        self._allowed: set[bytes] = set()
        """The stopped checks that an operator has asked for since their latest death."""

    def open(self, record: PinRecord) -> None:
        """Load the deaths from ``record``, and store all changes there."""
        rows = record.read("SELECT cid, count, at FROM daemon_deaths")
        self._record, self._deaths = record, {cid: _Deaths(*rest) for cid, *rest in rows}

    def count(self, cid: bytes) -> int:
        """Return the number of deaths since a check of ``cid`` last came to its end."""
        return self._deaths[cid].number if cid in self._deaths else 0

    def pins(self) -> list[bytes]:
        """Return the pins with at least one death."""
        return [cid for cid in self._deaths if cid != REPOSITORY and not cid.startswith(SERVED)]

    def _served_blocks(self) -> list[bytes]:
        return [key for key in self._deaths if key.startswith(SERVED)]

    def _is_fatal_check(self, key: bytes) -> bool:
        return self.count(key) >= MAX_DEATHS and not key.startswith(SERVED)

    @property
    def has_fatal_check(self) -> bool:
        """Whether any check was stopped, and has not come to its end since."""
        return any(map(self._is_fatal_check, self._deaths))

    def unchecked(self) -> list[bytes]:
        """Return the pins whose check was stopped, and has not come to its end since."""
        return [cid for cid in self.pins() if self.count(cid) >= MAX_DEATHS]

    def is_stopped(self, cid: bytes) -> bool:
        """Tell whether the blocks of ``cid`` must not be read now."""
        if self.count(cid) < MAX_DEATHS or cid in self._allowed:
            return False
        # Without abs(), a clock that was set back by years would stop the check for years.
        return abs(self._clock() - self._deaths[cid].latest_ns) < self._stop_ns

    @property
    def is_resting(self) -> bool:
        """Whether the background checks rest after the latest death. Many pins may share the fatal block."""
        rest_ns = (len(self.unchecked()) - 1) * _REST_PER_STOP_S * NANOSECONDS_PER_S
        latest_ns = max((deaths.latest_ns for deaths in self._deaths.values()), default=0)
        return abs(self._clock() - latest_ns) < min(rest_ns, self._stop_ns / 10)

    def allow(self, cids: Sequence[bytes]) -> None:
        """Lift the stops of ``cids``, and of the blocks that may be theirs, until their next death."""
        if any(map(self._is_fatal_check, cids)):
            cids = [*cids, *self._served_blocks()]
        self._allowed.update(filter(self.is_stopped, cids))

    async def note(self, counts: Mapping[bytes, int]) -> None:
        """Record a death that has just happened. ``counts`` has the new count of each pin."""
        new = {cid: _Deaths(count, self._clock()) for cid, count in counts.items()}
        self._allowed -= new.keys()
        older = sorted(self._deaths.keys() - new.keys(), key=self._deaths.__getitem__)
        self._deaths |= new
        statement = "REPLACE INTO daemon_deaths VALUES (?, ?, ?)"
        await self._save([(statement, (cid, *deaths)) for cid, deaths in new.items()])
        for cid in older[: len(new) - _MAX_PINS]:
            await self.forget(cid)

    async def forget(self, cid: bytes) -> None:
        """Forget the deaths of ``cid``, because its check has come to its end, or its copy is gone."""
        if cid in self._deaths:
            # Any of the served blocks may belong to this pin.
            keys = [cid, *self._served_blocks()] if self._is_fatal_check(cid) else [cid]
            for key in keys:
                del self._deaths[key]
                self._allowed.discard(key)
            await self._save([("DELETE FROM daemon_deaths WHERE cid = ?", (key,)) for key in keys])

    async def _save(self, writes: Sequence[Write]) -> None:
        with trio.CancelScope(shield=True), suppress(StorageError):
            await self._record.write_all(writes)


@dataclass(slots=True)
class Removal:
    """A run of a command that removes blocks of unknown pins."""

    is_harmless: bool = False
    """The caller sets this when it knows that every removed block is back."""


class Recheck:
    """Tells whether all copies must be verified again. The scrub does that. Raises ``StorageError``."""

    def __init__(self) -> None:
        self.is_due = False
        """Whether the scrub must begin a new round."""
        self.is_running = False
        """Whether the scrub has begun such a round, and has not finished it."""
        self._is_removing = False
        self._record: PinRecord

    def open(self, record: PinRecord) -> None:
        """Load the state from ``record``, and store all changes there."""
        rows = record.read("SELECT has_begun FROM recheck")
        self._record, self.is_due, self.is_running = record, (0,) in rows, (1,) in rows

    @property
    def is_needed(self) -> bool:
        """Whether a copy may have lost a block unnoticed."""
        return self.is_due or self.is_running or self._is_removing

    @asynccontextmanager
    async def removal(self, on_loss: Callable[[], None]) -> AsyncIterator[Removal]:
        """Make a recheck due and call ``on_loss``, unless the body is harmless.

        The recheck is also due if this peer is killed in the body.
        """
        removal, self._is_removing = Removal(is_harmless=True), True
        try:
            await self._save()
            removal.is_harmless = False
            yield removal
        finally:
            self._is_removing = False
            if not removal.is_harmless:
                self.is_due = True
                on_loss()
            with suppress(StorageError):  # The old row only causes a needless recheck.
                await self._save()

    async def begin(self) -> None:
        """Record that the scrub has voided all earlier checks."""
        self.is_due, self.is_running = False, True
        await self._save()

    async def end(self) -> None:
        """Record that the scrub has checked every copy since :meth:`begin`."""
        self.is_running = False
        await self._save()

    async def _save(self) -> None:
        writes: list[Write] = [("DELETE FROM recheck", ())]
        if self.is_needed:
            has_begun = not (self.is_due or self._is_removing)
            writes.append(("INSERT INTO recheck VALUES (?)", (has_begun,)))
        await self._record.write_all(writes, is_durable=True)
