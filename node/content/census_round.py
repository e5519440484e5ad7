"""Counts the copies of all pins once.

Members list only the pins that they lack, so a healthy cluster sends and keeps nearly nothing. A member that
lags, or has no IPFS daemon, lists nothing either. So each member must first know the latest pin, and answer
for one of its own pins.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Reversible, Sequence
from typing import Final, Literal

import trio

from keys.peer_id import PeerID
from node import limits
from node.content.copy_counts import CopyCounts
from node.content.member_trackers import (
    FAILED,
    FETCHING,
    SILENCE_PER_PIN_S,
    MemberTrackers,
    has_no_tracker,
    is_without_ipfs,
    may_be_stored_directly,
    silence_s,
)
from node.content.pin_survey import CALL_FAILED, is_holder, reason_of
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.pin import NANOSECONDS_PER_S, Pin, PinType
from pinstate.state import PinState

MAX_LACKING_PINS: Final = 200_000
"""Pins with a missing copy that one count keeps in memory. A member that lists further ones is unknown."""
NEW_PIN_S: Final = 600.0
"""Until a pin has this age, a copy that is being fetched does not count as missing."""
PROBE_S: Final = 5.0
"""For a member to show that it has applied the latest pin."""
MAX_RECHECKED_PINS: Final = 256
"""Unexpectedly unpinned pins that a member is asked about again. A Go member gives that status to a pin
that it finishes during the listing."""
MAX_DIRECT_PINS: Final = 10_000
"""Direct pins that a Go member is asked about, one at a time. A member with more is unknown."""
_DIRECT_PIN_S: Final = 0.01
"""The most that one of these questions adds to the cost of a listing that fails."""
_PROBE_PAUSE_S: Final = 0.2
_BATCH_PINS: Final = 128
_BATCH_PAUSE_S: Final = 0.002
"""After each batch of pins, so that writes get most of the processor."""
_MAX_REASON_CHARS: Final = 300
_NOT_IN_PINSET: Final = (
    TrackerStatus.UNPINNED
    | TrackerStatus.UNPIN_QUEUED
    | TrackerStatus.UNPINNING
    | TrackerStatus.UNPIN_ERROR
)


class _NotTold(Exception):
    """A member answers, but its answers do not tell what it holds."""


class CensusRound:
    """One count. A set of members is an integer with one bit for each."""

    def __init__(
        self,
        trackers: MemberTrackers,
        members: Sequence[PeerID],
        state: Callable[[], PinState],
        latest: Reversible[bytes],
    ) -> None:
        """``state`` returns the current pinset. ``latest`` has its latest CIDs, in the log's order."""
        self.cost_s = 0.0
        """The time that the work took, without the waits for silent members."""
        self._trackers = trackers
        self._members = members
        self._bits = {peer.multihash: 1 << place for place, peer in enumerate(members)}
        self._current = state
        self._state = state()
        self._latest = latest
        self._samples: dict[bytes, tuple[Pin, Pin]] = {}
        """The oldest and the newest pin of each holder. The empty key stands for all members."""
        self._lacking: dict[bytes, tuple[int, int]] = {}
        """For each CID, the members that lack it, and those of them that are fetching it."""
        self._unknown = 0
        self._without_ipfs = 0
        self._daemons: dict[str, int] = {}
        """The members that use each IPFS daemon."""
        self._shared: list[int] = []
        self._reasons: dict[str, str] = {}
        self._holders: list[str] = []
        self._listing_s = 0.0

    async def ask(self) -> None:
        """Ask all members which pins they lack."""
        await self._scan(self._sample)
        async with trio.open_nursery() as nursery:
            for peer in self._members:
                nursery.start_soon(self._ask, peer)
        self.cost_s += self._listing_s
        self._shared = [users for users in self._daemons.values() if users.bit_count() > 1]

    async def tally(self, now_ns: int) -> CopyCounts:
        """Return the counts. The caller syncs after :meth:`ask`, because members may have been ahead."""
        later = self._current()
        found = Counter[str]()

        def add(pin: Pin) -> None:
            if later is self._state or later.get(pin.cid) == pin:
                found[self._condition(pin, now_ns)] += 1
            elif pin.cid in later:
                found["new"] += 1

        await self._scan(add)
        return CopyCounts(
            complete=found["complete"],
            too_few=found["too_few"],
            none=found["none"],
            unknown=found["unknown"],
            new=found["new"],
            unknown_members=self._reasons,
            holders=tuple(sorted(self._holders)),
        )

    async def _scan(self, visit: Callable[[Pin], None]) -> None:
        started = trio.current_time()
        for count, pin in enumerate(self._state.unordered(), 1):
            if pin.type != PinType.META:
                visit(pin)
            if count % _BATCH_PINS == 0:
                await trio.sleep(_BATCH_PAUSE_S)
        self.cost_s += trio.current_time() - started

    def _sample(self, pin: Pin) -> None:
        place = _place(pin)
        for holder in (b"",) if pin.is_everywhere else self._bits.keys() & (pin.allocations or ()):
            oldest, newest = self._samples.setdefault(holder, (pin, pin))
            if place < _place(oldest):
                self._samples[holder] = pin, newest
            elif place > _place(newest):
                self._samples[holder] = oldest, pin

    async def _ask(self, peer: PeerID) -> None:
        samples = [pin for key in (b"", peer.multihash) for pin in self._samples.get(key, ())]
        if not samples:
            return
        bit = self._bits[peer.multihash]
        try:
            if await self._has_ipfs(peer, sorted(samples, key=_place, reverse=True)):
                await self._list(peer)
                self._holders.append(str(peer))
            else:
                self._without_ipfs |= bit
        except (*CALL_FAILED, _NotTold) as error:
            if has_no_tracker(error):
                self._without_ipfs |= bit
            else:
                self._unknown |= bit
                self._reasons[str(peer)] = reason_of(error)[:_MAX_REASON_CHARS]

    async def _has_ipfs(self, peer: PeerID, samples: Sequence[Pin]) -> bool:
        """Wait until ``peer`` has caught up, and tell whether it has an IPFS daemon."""
        reason = f"it did not answer within {PROBE_S:g} s"

        async def status(cid: bytes) -> PinInfo | None:
            """Return the status once ``peer`` has applied the pin, or None if the pin is removed."""
            nonlocal reason
            while pin := self._current().get(cid):
                info = await self._trackers.status(peer, cid)
                if info.status is TrackerStatus.CLUSTER_ERROR:
                    raise _NotTold(info.error)
                if _has_applied(info, pin):
                    return info
                reason = "it has not applied the latest pins"
                await trio.sleep(_PROBE_PAUSE_S)
            return None

        with trio.move_on_after(PROBE_S):
            for cid in list(reversed(self._latest)):
                if await status(cid):
                    break
            for sample in samples:
                info, pin = await status(sample.cid), self._current().get(sample.cid)
                if info and pin and is_holder(peer, pin):
                    daemon = info.ipfs_id or str(peer)
                    self._daemons[daemon] = (
                        self._daemons.get(daemon, 0) | self._bits[peer.multihash]
                    )
                    return not is_without_ipfs(info)
            reason = "its pins changed during the count"
        raise _NotTold(reason)

    async def _list(self, peer: PeerID) -> None:
        started, timeout_s = trio.current_time(), silence_s(self._state)
        # If the listing fails, the member may have hung, which costs nothing.
        most_s = len(self._state) * SILENCE_PER_PIN_S
        try:
            with trio.move_on_after(2 * timeout_s):
                async with self._trackers.statuses(
                    peer, FAILED | FETCHING, timeout_s=timeout_s
                ) as infos:
                    count, doubtful, direct = 0, list[bytes](), list[bytes]()
                    async for info in infos:
                        is_doubtful = info.status is TrackerStatus.UNEXPECTEDLY_UNPINNED
                        if may_be_stored_directly(info, self._state):
                            if len(direct) == MAX_DIRECT_PINS:
                                raise _NotTold(f"it has more than {MAX_DIRECT_PINS} direct pins")
                            direct.append(info.cid)
                        elif is_doubtful and len(doubtful) < MAX_RECHECKED_PINS:
                            doubtful.append(info.cid)
                        else:
                            self._add(peer, info)
                        count += 1
                        if count % limits.TRACKER_CHUNK_PINS == 0:
                            await trio.sleep(_BATCH_PAUSE_S * len(self._members))
                most_s += len(direct) * _DIRECT_PIN_S
                for cid in (*doubtful, *direct):
                    again = await self._trackers.status(peer, cid)
                    if again.status is not TrackerStatus.PINNED:
                        self._add(peer, again)
                most_s = 2 * timeout_s
                return
            raise _NotTold(f"it did not list its pins within {2 * timeout_s:.0f} s")
        finally:
            self._listing_s = max(self._listing_s, min(trio.current_time() - started, most_s))

    def _add(self, peer: PeerID, info: PinInfo) -> None:
        if info.status is TrackerStatus.CLUSTER_ERROR:
            raise _NotTold(info.error)
        if info.cid not in self._state:
            return
        if info.cid not in self._lacking and len(self._lacking) >= MAX_LACKING_PINS:
            raise _NotTold(f"more than {MAX_LACKING_PINS} pins lack a copy")
        lacking, fetching = self._lacking.get(info.cid, (0, 0))
        bit = self._bits[peer.multihash]
        is_fetching = info.status & FETCHING and not info.error
        self._lacking[info.cid] = lacking | bit, fetching | (bit if is_fetching else 0)

    def _copies(self, members: int) -> int:
        """Count the IPFS daemons of ``members``."""
        count = members.bit_count()
        for users in self._shared:
            count -= max((members & users).bit_count() - 1, 0)
        return count

    def _condition(
        self, pin: Pin, now_ns: int
    ) -> Literal["complete", "too_few", "none", "unknown", "new"]:
        if pin.is_everywhere:
            holders = ((1 << len(self._members)) - 1) & ~self._without_ipfs
            wanted = max(self._copies(holders), 1)
        else:
            allocations = set(pin.allocations or ())
            holders = sum(self._bits.get(each, 0) for each in allocations) & ~self._without_ipfs
            # During a move, a pin has more holders than it needs.
            wanted = max(
                min(len(allocations), pin.replication_factor_max), pin.replication_factor_min, 1
            )
        lacking, fetching = self._lacking.get(pin.cid, (0, 0))
        possible = self._copies(holders & ~lacking)
        stored = self._copies(holders & ~lacking & ~self._unknown)
        if stored >= wanted:
            return "complete"
        is_recent = abs(now_ns - (pin.timestamp or 0)) < NEW_PIN_S * NANOSECONDS_PER_S
        if is_recent and stored + (holders & fetching).bit_count() >= wanted:
            return "new"
        if not possible:
            return "none"
        return "too_few" if stored and possible < wanted else "unknown"


def _place(pin: Pin) -> tuple[int, bytes]:
    return pin.timestamp or 0, pin.cid


def _has_applied(info: PinInfo, pin: Pin) -> bool:
    """Tell whether the member that reported ``info`` has this version of ``pin``."""
    theirs = info.pin
    if info.status & _NOT_IN_PINSET:
        # A member that gives up a moved pin has one of these statuses, too.
        return bool(theirs.allocations) and theirs.allocations == pin.allocations
    # A Go member describes an operation by the version that started it. A program's own tracker
    # need not describe the pin at all.
    if info.status & (FETCHING | TrackerStatus.PIN_ERROR) or not (
        theirs.timestamp or theirs.allocations
    ):
        return True
    return (theirs.allocations or ()) == (pin.allocations or ()) and (
        (theirs.timestamp or 0) // NANOSECONDS_PER_S == (pin.timestamp or 0) // NANOSECONDS_PER_S
    )
