"""Counts the copies of all pins once.

If no member lacks a pin, its placement decides its condition. So the count begins with the number of pins of
each placement. It then corrects that for the pins that a member lacks, and for those that changed meanwhile.
Its time does not grow with the number of other pins.
"""

from collections import Counter
from functools import partial
from typing import Final, Literal, NamedTuple

from msgspec import UNSET

from keys.peer_id import PeerID
from node.content.counts.copy_counts import CopyCounts, GroupCounts
from node.content.counts.missing_copies import MissingCopies
from node.content.counts.pinset_versions import Version, changed_pins
from node.content.counts.placement_counts import MAX_PLACEMENTS, PlacementCounts
from node.content.counts.repair_queue import RepairQueue, Shortage
from node.content.placement.pin_placement import Placement, has_surplus, placement_of
from node.content.placement.planner import Candidates
from node.pinset.stored_state import look_up, reading
from node.work.pace import Pace
from pinstate import pin_pb2
from pinstate.pin import NANOSECONDS_PER_S
from pinstate.state import PinState

NEW_PIN_S: Final = 600.0
"""Until a pin has this age, a copy that is being fetched does not count as missing."""
_MAX_REASON_CHARS: Final = 300


class _Condition(NamedTuple):
    name: Literal["complete", "too_few", "none", "unknown", "new", "meta"]
    copies: int
    """The copies that holders confirmed."""
    groups: int = 0
    """The number of different groups that the confirmed holders are in."""
    is_in_one_group: bool = False
    is_spreadable: bool = False


class Tally:
    """One count. A set of members is an integer with one bit for each."""

    def __init__(
        self,
        missing: MissingCopies,
        repair_queue: RepairQueue | None,
        candidates: Candidates,
        pace: Pace,
    ) -> None:
        """The members have told what is ``missing``. ``repair_queue`` gets those pins."""
        self.lacking_pins = self.failed_pins = 0
        """The pins that a member lacks, and those of them that it is not fetching."""
        self._pace = pace
        self._missing = missing
        self._repair_queue = repair_queue
        self._candidates = candidates
        self._groups = _groups_of(missing, candidates)
        self._conditions: dict[tuple[Placement, int, int], _Condition] = {}
        self._lacking = 0
        self._movable: dict[bytes, set[bytes]] = {member: set() for member in missing.bits}
        """The members to which a copy of each member could move."""

    async def tally(
        self, placements: PlacementCounts, asked: Version, later: Version, now_ns: int
    ) -> CopyCounts:
        """Return the counts for the version that the members were ``asked`` about.

        The caller syncs before it takes the ``later`` version, because members may have been ahead.
        """
        found, allocated = Counter[_Condition](), Counter[bytes]()
        async for changes in reading(later.state, changed_pins(asked, later)):
            for old, new in changes:
                if old and not old.is_meta:
                    found[self._condition(old)] -= 1
                    found[_Condition("new", 0)] += new is not None
            await self._pace.rest()
        await self._correct_lacks(found, asked.state, later.state, now_ns)
        async for counts in reading(asked.state, placements.count(asked)):
            for placement, count in counts:
                found[self._condition(placement)] += count
                holders = self._missing.bits if placement.is_everywhere else placement.allocations
                allocated.update(dict.fromkeys(holders, 0 if placement.is_meta else count))
                if count > 0:
                    self._note_movable(placement)
            await self._pace.rest()
        totals = Counter[str]()
        for condition, count in found.items():
            totals[condition.name] += count
        members = self._missing.members
        older = {each: n for each, n in (+found).items() if each.name not in {"new", "meta"}}
        return CopyCounts(
            complete=totals["complete"],
            too_few=totals["too_few"],
            none=totals["none"],
            unknown=totals["unknown"],
            new=totals["new"],
            certain_copies=min((each.copies for each in older), default=None),
            spread=GroupCounts(
                groups=len(self._groups),
                certain_groups=min((each.groups for each in older), default=0),
                in_one_group=sum(n for each, n in older.items() if each.is_in_one_group),
                spreadable=sum(n for each, n in older.items() if each.is_spreadable),
            ),
            movable=UNSET if self._candidates.rank else self._movable_by_id(),
            allocated={str(m.peer): allocated[m.peer.multihash] for m in members},
            unknown_members={
                str(m.peer): m.failure[:_MAX_REASON_CHARS] for m in members if m.failure
            },
            holders=tuple(sorted(str(member.peer) for member in self._missing.holders)),
            lacking=tuple(str(m.peer) for n, m in enumerate(members) if self._lacking & (1 << n)),
        )

    async def _correct_lacks(
        self, found: Counter[_Condition], asked: PinState, later: PinState, now_ns: int
    ) -> None:
        """Move the unchanged pins that a member lacks to their conditions, and pass them on."""
        for lacks in self._missing.lacks():
            short, cids = [], [lack.cid for lack in lacks]
            self.lacking_pins += len(lacks)
            for state in (asked, later):
                await look_up(state, cids)
            for cid, lacking, fetching, is_unhealable in lacks:
                self._lacking |= lacking
                self.failed_pins += bool(lacking & ~fetching)
                value = asked.encoded(cid)
                if value is not None and (later is asked or later.encoded(cid) == value):
                    placement = placement_of(pin := pin_pb2.Pin.FromString(value))
                    age_s = abs(now_ns / NANOSECONDS_PER_S - pin.timestamp)
                    excused = fetching if age_s < NEW_PIN_S else 0
                    found[self._condition(placement)] -= 1
                    found[condition := self._condition(placement, lacking, excused)] += 1
                    is_short = condition.copies > 0 and condition.name in {"too_few", "unknown"}
                    if is_short or is_unhealable:
                        short.append(Shortage(cid, condition.copies, is_short, is_unhealable))
            if self._repair_queue:
                self._repair_queue.note(short)
            await self._pace.rest()

    def _note_movable(self, placement: Placement) -> None:
        holders, members = placement.allocations, self._movable.keys()
        if len(holders) == placement.replication_factor_max and not placement.is_meta:
            for source in members & holders:
                others = (members - self._movable[source]).difference(holders)
                allowed = partial(self._candidates.keeps_spread, holders, source)
                self._movable[source].update(filter(allowed, others))

    def _movable_by_id(self) -> dict[str, tuple[int, ...]]:
        return {
            str(PeerID(source)): tuple(n for n, each in enumerate(self._movable) if each in targets)
            for source, targets in self._movable.items()
        }

    def _copies(self, members: int) -> int:
        """Count the IPFS daemons of ``members``."""
        count = members.bit_count()
        for users in self._missing.shared:
            count -= max((members & users).bit_count() - 1, 0)
        return count

    def _condition(self, placement: Placement, lacking: int = 0, fetching: int = 0) -> _Condition:
        """``fetching`` are those of the ``lacking`` members that fetch a recent pin."""
        if (key := (placement, lacking, fetching)) not in self._conditions:
            if len(self._conditions) >= MAX_PLACEMENTS:
                self._conditions.clear()
            self._conditions[key] = self._new_condition(*key)
        return self._conditions[key]

    def _new_condition(self, placement: Placement, lacking: int, fetching: int) -> _Condition:
        missing = self._missing
        if placement.is_meta:
            return _Condition("meta", 0)
        if placement.is_everywhere:
            holders = ((1 << len(missing.members)) - 1) & ~missing.without_ipfs
            wanted = max(self._copies(holders), 1)
        else:
            allocations = set(placement.allocations)
            holders = sum(missing.bits.get(each, 0) for each in allocations) & ~missing.without_ipfs
            # During a move, a pin has more holders than it needs.
            most = min(len(allocations), placement.replication_factor_max)
            wanted = max(most, placement.replication_factor_min, 1)
        maybe = holders & ~lacking
        confirmed = maybe & ~missing.unknown
        possible, stored = self._copies(maybe), self._copies(confirmed)
        groups = sum(bool(confirmed & group) for group in self._groups)
        is_in_one = any(not maybe & ~group for group in self._groups)
        if stored >= wanted:
            can_spread = confirmed == holders and self._can_spread(placement)
            return _Condition("complete", stored, groups, is_in_one, can_spread)
        if stored + (holders & fetching).bit_count() >= wanted:
            return _Condition("new", stored)
        if not possible:
            return _Condition("none", stored)
        is_short = stored and possible < wanted
        return _Condition("too_few" if is_short else "unknown", stored, groups, is_in_one)

    def _can_spread(self, placement: Placement) -> bool:
        if len(self._groups) <= 1 or placement.is_everywhere or has_surplus(placement):
            return False
        return self._candidates.can_spread(placement.allocations)


def _groups_of(missing: MissingCopies, candidates: Candidates) -> list[int]:
    """Return the members of each group. An IPFS daemon that several groups share is in none of them."""
    groups = Counter[str]()
    for peer, name in candidates.widest_groups().items():
        groups[name] |= missing.bits.get(peer, 0)
    unclear = sum(users for users in missing.shared if all(users & ~g for g in groups.values()))
    return [group & ~unclear for group in groups.values()]
