"""Tells the pins that moved away in this peer's absence from those that moved in its presence.

This peer is *absent* while it is stopped, is not in sync with a leader, or cannot reach its IPFS daemon. It
cannot observe what happens then. So it records the opposite: a copy is *ceded* if this peer saw it go to
other holders, or only keeps it for them. Every other moved copy went in its absence. Invariants:

1. A user's write cedes a copy, unless this peer has been absent for ``BRIEF_S``. So an election changes
   nothing. A user's write has a new timestamp or new factors, and the moves of the cluster keep both.
2. A move of the cluster cedes a copy, unless this peer is absent or has returned within ``SETTLE_S``. So a
   pin cannot move back and forth while this peer stays present.
3. A copy stays ceded, also after a restart, until it is released or this peer is to keep it again.
4. If this peer misses writes while it is present, all pins with a timestamp of that time are ceded.
   That omits a pin that kept its date. This peer may take it back, which overrides no named holder.
5. As an exception to 2, a move of the cluster cedes nothing if the link to a member was down within
   ``SETTLE_S``. That member may have taken this peer for absent. This peer's presence is then *disputed*
   until all links are up or it returns from an absence. It takes nothing back meanwhile.

Times are on the wall clock, because trio's clock stands still while the machine sleeps.
"""

import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from operator import attrgetter
from typing import Final

import trio

from node import limits
from node.consensus import Consensus
from node.pinset.holders import stays_holder
from node.pinset.pin_clock import PinClock
from node.pinset.stored_state import look_up
from node.tracker.daemon_state import DaemonState
from node.tracker.limits import PAGE_PINS
from node.tracker.ownership.pinset_histories import AFTER_ALL_CIDS, PinsetHistories
from node.tracker.ownership.record_tables import RecordTables
from node.tracker.share import Share
from node.work.batches import batched
from node.work.worker import Worker
from pinstate.log_op import LogOp, LogOpType
from pinstate.pin import NANOSECONDS_PER_S, Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import RaftError, StorageError

BRIEF_S: Final = 15.0
"""During a shorter absence, a write with a new timestamp is a user's. Go re-pins only after a longer one."""
SETTLE_S: Final = 120.0
"""How long after this peer's return a repair may still move its pins, before it notices the return."""
_CHECK_S: Final = 1.0
_GAP_S: Final = 3.0
"""A longer time between two successful checks is an absence."""
_MAX_UNSAVED_PINS: Final = 65_536
_SET_BY_USERS: Final = attrgetter("timestamp", "replication_factor_min", "replication_factor_max")
_CEDE: Final = "INSERT OR IGNORE INTO ceded SELECT cid FROM copies WHERE cid IN ({cids})"
_UNCEDE: Final = "DELETE FROM ceded WHERE cid IN ({cids})"


@dataclass(eq=False, repr=False)
class Absences:
    """The presence of this peer, and its ceded copies."""

    _consensus: Consensus
    _tables: RecordTables
    _histories: PinsetHistories
    _share: Share
    _daemon: DaemonState
    _clock: Callable[[], int]
    _pin_clock: PinClock

    def __post_init__(self) -> None:
        self._present_at = self._returned_at = -math.inf
        self._missed_from, self._missed_until = math.inf, -math.inf
        """The period in which this peer was present, but missed writes."""
        self._link_down_at = self._disputed_at = -math.inf
        self.is_disputed = False
        """Whether a member that this peer cannot reach may be moving its pins away."""
        self._unsaved: dict[bytes, bool] = {}
        """The changes that are not in the table ``ceded`` yet: True adds the CID, and False removes it."""
        self._must_review = True
        self._saver = Worker("ceded-pins", self._save, queue_length=self._unsaved.__len__)
        self.tasks = (Worker("presence", self._check, interval_s=_CHECK_S), self._saver)

    @property
    def present_s(self) -> float:
        """The time since the latest absence. It is 0 during one."""
        is_present = self._is_in_sync() and not self._daemon.outage
        return abs(self._now() - self._returned_at) if is_present else 0

    @property
    def since_dispute_s(self) -> float:
        """The time since a pin last moved away while a link was down."""
        return abs(self._now() - self._disputed_at)

    def moved_in_absence(self, pins: Sequence[Pin]) -> list[Pin]:
        """Return those of a page of moved ``pins`` that are not ceded. Raises ``StorageError``."""
        ceded, found = self._ceded_among([pin.cid for pin in pins]), []
        for pin in (pin for pin in pins if pin.cid not in ceded):
            written_at = ((pin.timestamp or 0) - self._pin_clock.correction_ns) / NANOSECONDS_PER_S
            if self._missed_from <= written_at <= self._missed_until:
                self.cede(pin.cid)
            else:
                found.append(pin)
        return found

    def cede(self, cid: bytes) -> None:
        """Record that this peer's copy of ``cid`` is to go, unless this peer is a holder."""
        if self._share.wanted(cid) is None:
            self._set(cid, is_ceded=True)

    def review_kept(self, cid: bytes) -> None:
        """Review a copy that this peer has pinned or adopted for other holders."""
        self._share.review(cid)
        self.cede(cid)

    # -- following the pinset

    def follow(self, before: PinState, ops: Sequence[LogOp] | None) -> None:
        """Note the writes that have changed the pinset ``before``, or with None that some were missed."""
        if not self._histories.has_entered.is_set():
            return  # This peer replays its log.
        if ops is None:
            self._note_missed()
            self._must_review = True
            self._saver.wake()
            return
        latest: dict[bytes, Pin] = {}
        try:
            for page in batched((op.subject for op in ops if op.type == LogOpType.PIN), PAGE_PINS):
                copies = self._tables.record.copies_among([pin.cid for pin in page])
                ceded = self._ceded_among(list(copies))
                for pin in (pin for pin in page if pin.cid in copies):
                    if self._stays(pin):
                        if self._unsaved.get(pin.cid, pin.cid in ceded):
                            self._set(pin.cid, is_ceded=False)
                    elif self._cedes(latest.get(pin.cid) or before.get(pin.cid), pin):
                        self._set(pin.cid, is_ceded=True)
                    latest[pin.cid] = pin
        except StorageError:
            self._note_missed()

    def _stays(self, pin: Pin) -> bool:
        return stays_holder(self._consensus.peer_id, pin)

    def _cedes(self, old: Pin | None, new: Pin) -> bool:
        """Tell whether ``new``, in which this peer does not stay, cedes its copy. Note a dispute."""
        if old is None or (new.user_allocations and self._consensus.raft.is_in_sync):
            return True
        if _SET_BY_USERS(old) != _SET_BY_USERS(new):
            return self._absent_s() < BRIEF_S
        if not self._stays(old) or self.present_s <= SETTLE_S:
            return False
        if abs(self._now() - self._link_down_at) > SETTLE_S:
            return True
        self.is_disputed, self._disputed_at = True, self._now()
        return False

    def _note_missed(self) -> None:
        if self._absent_s() < BRIEF_S:
            self._missed_from = min(self._missed_from, self._present_at - BRIEF_S)
            self._missed_until = self._now() + _GAP_S

    # -- presence

    async def _check(self) -> None:
        with suppress(RaftError):  # An absence is no failure of this task.
            if self._daemon.outage:
                return
            if not self._is_in_sync():
                await self._consensus.wait_for_sync(timeout_s=limits.TRACKER_SYNC_S)
                self._share.catch_up()  # These writes belong to the absence.
            if self._absent_s() > _GAP_S:
                self._returned_at = self._now()
            if self._absent_s() >= BRIEF_S:
                self._missed_from, self.is_disputed = math.inf, False
            self._present_at = self._now()
            if all(link.is_connected for link in self._consensus.status().links.values()):
                self.is_disputed = False
            else:
                self._link_down_at = self._now()

    def _is_in_sync(self) -> bool:
        """Tell whether this peer is in sync. After a suspension, Raft's own flag is out of date."""
        return self._consensus.raft.is_in_sync and self._absent_s() <= _GAP_S

    def _absent_s(self) -> float:
        return abs(self._now() - self._present_at)

    def _now(self) -> float:
        return self._clock() / NANOSECONDS_PER_S

    # -- the table

    def _ceded_among(self, cids: Sequence[bytes]) -> set[bytes]:
        saved = {cid for (cid,) in self._tables.record.read_among("SELECT cid FROM ceded", cids)}
        return {cid for cid in cids if self._unsaved.get(cid, cid in saved)}

    def _set(self, cid: bytes, *, is_ceded: bool) -> None:
        if cid in self._unsaved or len(self._unsaved) < _MAX_UNSAVED_PINS:
            self._unsaved[cid] = is_ceded
            self._saver.wake()
        else:
            self._note_missed()

    async def _review(self) -> None:
        """Clear the mark of each ceded copy that this peer is to keep again. It has missed that write."""
        for page in self._tables.record.cid_pages("ceded", b"", AFTER_ALL_CIDS):
            await look_up(self._share.catch_up(), page)
            for pin in filter(None, map(self._share.catch_up().get, page)):
                if self._stays(pin):
                    self._set(pin.cid, is_ceded=False)
            await trio.lowlevel.checkpoint()

    async def _save(self) -> None:
        if self._must_review:
            await self._review()
            self._must_review = False
        while page := dict(islice(self._unsaved.items(), PAGE_PINS)):
            await self._tables.record.write_each(_CEDE, (), [c for c in page if page[c]])
            await self._tables.record.write_each(_UNCEDE, (), [c for c in page if not page[c]])
            for cid, is_ceded in page.items():
                if self._unsaved[cid] == is_ceded:
                    del self._unsaved[cid]
