"""Decides which members are to hold a stored pin. The functions are pure, and members are multihashes.

Invariants of :func:`plan`:

1. It drops no member. A replaced holder stays allocated behind the others (``node.content.moves``).
2. A holder keeps its place if it has a copy or takes new pins, unless the goal excludes it or its copy
   cannot be healed. Only spreading and taking back replace another holder, and only by one from a less
   crowded group.
3. Planning its result again changes nothing, until a member or a copy changes. No member is allocated
   twice, so a pin never has more allocations than the cluster has members.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

from node.content.placement.allocation import (
    Metrics,
    NotEnoughPeers,
    Rank,
    able_peers,
    best_candidates,
    crowding,
    weighed,
)
from node.content.placement.copy_rules import needed_copies
from node.space.room import Room
from pinstate.pin import Pin


@dataclass(frozen=True)
class Candidates:
    """The members at one moment."""

    members: Collection[bytes]
    metrics: Metrics
    rank: Rank | None = None
    groups: Metrics = field(default_factory=dict)
    """Each member's last known groups. Unlike ``metrics``, this includes members that are down or drained."""
    full: frozenset[bytes] = frozenset()
    """They take no new pins, but count for those that they hold. So they are in ``metrics``."""
    too_small: frozenset[bytes] = frozenset()
    """They have no room for the pin that is being planned."""

    @cached_property
    def able(self) -> frozenset[bytes]:
        """The members that take new pins."""
        return frozenset(able_peers(self.metrics)) - self.full

    def best(self, pin: Pin, holders: Sequence[bytes], among: frozenset[bytes]) -> Sequence[bytes]:
        """Return those of ``among`` that may join ``holders``, the best first. Raises ``NotEnoughPeers``."""
        others = among.difference(holders, self.too_small)
        return best_candidates(pin, holders, others, self.metrics, self.rank)

    def within(self, room: Room, too_small: Collection[bytes]) -> Candidates:
        """Return the candidates for one pin, with the space that ``room`` has left."""
        return replace(self, metrics=weighed(self.metrics, room), too_small=frozenset(too_small))

    def with_full(self, members: Collection[bytes]) -> Candidates:
        """Return the candidates for a pin for which its holders ``members`` have found no room."""
        return replace(self, full=self.full.union(members)) if members else self

    def with_room_on(self, member: bytes) -> Candidates:
        """Return the candidates as they will be when ``member`` has collected its garbage."""
        return replace(self, full=self.full - {member}, too_small=self.too_small - {member})

    def keeps_spread(self, holders: Sequence[bytes], source: bytes, target: bytes) -> bool:
        """Tell whether ``target`` would share its group with no more ``holders`` than ``source`` does."""
        rest, groups = [peer for peer in holders if peer != source], self.groups
        is_known = not rest or self.knows_groups([*holders, target])
        return is_known and crowding(target, rest, groups) <= crowding(source, rest, groups)

    def knows_groups(self, members: Collection[bytes]) -> bool:
        """Tell whether the groups of all ``members`` are known."""
        return all(peer in level for level in self.groups.values() for peer in members)

    def widest_groups(self) -> dict[bytes, str]:
        """Return the known group of each member, by the first tag in which members differ."""
        levels = [
            {peer: metric.value for peer, metric in level.items() if peer in self.members}
            for level in self.groups.values()
        ]
        return max(levels, key=lambda level: len(set(level.values())) > 1, default={})

    def can_spread(self, holders: Sequence[bytes]) -> bool:
        """Tell whether spreading certainly replaces one of ``holders``. An allocator may refuse that."""
        return not self.rank and any(_is_crowded(p, holders, self, self.able) for p in holders)


@dataclass(frozen=True, slots=True, kw_only=True)
class Goal:
    """What a plan is to achieve. The default is ``replication_factor_max`` holders that work."""

    fills: bool = True
    """If False, holders are added only below ``replication_factor_min``."""
    spreads: bool = False
    """Whether a copy moves to a group with fewer copies."""
    excluded: frozenset[bytes] = frozenset()
    """Members that count neither as holders nor as copies."""
    spared: frozenset[bytes] = frozenset()
    """Members that keep their places while they do not answer."""
    returning: bytes = b""
    """A former holder that still stores the content. If set, the plan only takes the pin back to it."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The best holders that a pin can get now."""

    old: Pin
    new: Pin
    holders: frozenset[bytes]
    """The members that store the content or can fetch it, and that are to keep it."""
    copies: frozenset[bytes]
    """The allocated members that store the content."""
    allocator_error: str = ""
    """The error of a program's allocator. It is not raised, so that other pins still get their plans."""
    size_bytes: int | None = None
    """None if it is unknown, or does not matter for this plan."""
    copies_without_room: int = 0
    """The holders that are missing for the minimum only because members are full."""

    @property
    def added(self) -> frozenset[bytes]:
        """The holders that the pin did not have before."""
        return frozenset(self.new.allocations or ()).difference(self.old.allocations or ())

    @property
    def missing_bytes(self) -> int:
        return self.copies_without_room * (self.size_bytes or 0)

    @property
    def has_too_few_holders(self) -> bool:
        return len(self.holders) < needed_copies(self.old)

    @property
    def is_fetching(self) -> bool:
        return not self.holders <= self.copies

    @property
    def lacks_copies(self) -> bool:
        """Whether the pin has fewer copies than its minimum, or a holder that is to stay has none."""
        staying = (self.old.allocations or ())[: max(1, self.old.replication_factor_max)]
        is_short = len(self.copies) < needed_copies(self.old)
        return is_short or self.is_fetching or not self.copies.issuperset(staying)

    def can_spare(self, members: Collection[bytes]) -> bool:
        """Tell whether the pin is allocated to some of ``members``, but other holders have all its copies."""
        is_complete = not (self.is_fetching or self.has_too_few_holders or self.allocator_error)
        is_named = any(peer in members for peer in self.old.allocations or ())
        return is_complete and is_named and self.holders.isdisjoint(members)


def plan(
    pin: Pin,
    copies: frozenset[bytes],
    candidates: Candidates,
    goal: Goal,
    unhealable: Collection[bytes] = (),
) -> Plan:
    """Choose holders for a stored ``pin``, of which the members ``copies`` store the content.

    The members ``unhealable`` have a damaged copy that they cannot heal. If there are too few members,
    the pin gets as many holders as possible.
    """
    copies -= goal.excluded
    able = candidates.able.difference(goal.excluded, unhealable)
    if pin.is_everywhere:
        return Plan(pin, pin, copies | able, copies)
    if goal.returning:
        return _take_back(pin, copies, candidates, goal.returning)
    allocated, most = pin.allocations or (), max(1, pin.replication_factor_max)
    usable = able | copies | goal.spared.difference(unhealable)
    # A surplus holder returns only if it takes pins or is merely full. So no repair reverses a drain.
    willing = able | (candidates.full & copies)
    surplus = sorted((p for p in allocated[most:] if p in willing), key=lambda p: p not in copies)
    holders = list(dict.fromkeys([*(p for p in allocated[:most] if p in usable), *surplus]))[:most]
    error = ""
    try:
        if len(holders) < (most if goal.fills else needed_copies(pin)):
            holders += candidates.best(pin, holders, able)[: most - len(holders)]
        if goal.spreads and copies.issuperset(holders):
            holders = _spread(pin, holders, candidates, able)
    except NotEnoughPeers as failure:
        error = str(failure)
    new = list(dict.fromkeys([*holders, *(p for p in allocated if p in candidates.members)]))
    if error or (not goal.fills and len(holders) < needed_copies(pin)):
        # The next attempt finds a pin by its removed holder, so that holder stays until it is replaced.
        new += [peer for peer in allocated if peer not in new][: max(0, most - len(new))]
    is_same = not holders or (len(new) <= most and set(new) == set(allocated))
    changed = pin if is_same else pin.replace(allocations=tuple(new))
    without_room = (candidates.full | candidates.too_small).difference(holders, goal.excluded)
    short = min(max(0, needed_copies(pin) - len(holders)), len(without_room))
    return Plan(pin, changed, frozenset(holders), copies, error, copies_without_room=short)


def _spread(
    pin: Pin, holders: list[bytes], candidates: Candidates, able: frozenset[bytes]
) -> list[bytes]:
    """Replace each holder that shares its group, if the best candidate for its place is less crowded."""
    for holder in holders[::-1]:
        if _is_crowded(holder, holders, candidates, able):
            rest = [peer for peer in holders if peer != holder]
            crowded = crowding(holder, rest, candidates.metrics)
            best = candidates.best(pin, rest, able)
            if best and crowding(best[0], rest, candidates.metrics) < crowded:
                holders = [*rest, best[0]]
    return holders


def _is_crowded(
    holder: bytes, holders: Sequence[bytes], candidates: Candidates, able: frozenset[bytes]
) -> bool:
    """Tell whether one of ``able`` would share its group with fewer ``holders`` than ``holder`` does."""
    rest, metrics = [peer for peer in holders if peer != holder], candidates.metrics
    crowded = crowding(holder, rest, metrics)
    return bool(crowded) and any(crowding(p, rest, metrics) < crowded for p in able - {*rest})


def _take_back(pin: Pin, copies: frozenset[bytes], candidates: Candidates, member: bytes) -> Plan:
    """Give ``member`` a free place, or that of the most crowded holder, if its group has fewer holders."""
    allocated = [peer for peer in pin.allocations or () if peer in candidates.members]
    most, groups = max(1, pin.replication_factor_max), candidates.groups
    holders = allocated[:most]
    unchanged = Plan(pin, pin, frozenset(holders), copies)
    if not holders or member in holders or not candidates.knows_groups([member]):
        return unchanged
    # Of equally crowded holders, the last one leaves, because the repair has added it.
    crowded = max(holders[::-1], key=lambda p: (crowding(p, holders, groups), p not in copies))
    rest = [peer for peer in holders if peer != crowded or len(holders) < most]
    if crowding(member, rest, groups) >= crowding(crowded, rest, groups):
        return unchanged
    try:
        if candidates.rank and not candidates.rank(pin, rest, [member]):
            return unchanged
    except NotEnoughPeers as failure:
        return Plan(pin, pin, unchanged.holders, copies, str(failure))
    new = pin.replace(allocations=tuple(dict.fromkeys([*rest, member, *allocated])))
    return Plan(pin, new, frozenset([*rest, member]), copies)
