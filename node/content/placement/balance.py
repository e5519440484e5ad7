"""Chooses the moves of a rebalance. The code is pure, and members are multihashes.

A member's *fill* is its allocated bytes divided by its limit. The size of its repository does not count,
because that falls only after a garbage collection. Invariants:

1. A copy moves only from or to a member whose fill is more than ``TOLERANCE`` away from the cluster's.
2. Each move lowers the sum of fill times bytes over all members. So no series of moves leads back to an
   earlier state, and the moves end. They depend only on the allocations, so a second run finds none.
3. No move crowds a group, exceeds a member's room, or goes to a member that a program's allocator refuses.
4. At least one holder of each pin still reports sizes after a move. Otherwise the next run would not count
   that pin.
5. If a move lacks room only because of this run's other moves, that room is reported as missing. A second run
   may find it, because a copy takes less than its size if its new holder has some of its blocks.
6. If the pins of a member share blocks, its fill overstates what it stores. It then gives a copy only to a
   member that really stores less, also with half of that copy moved.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

from node.content.placement.planner import Candidates
from node.space.room import Copy, Room
from pinstate.pin import Pin

TOLERANCE: Final = 0.1
"""A member's share of the bytes may differ from its share of the limits by this part of the latter."""
_SHARING: Final = 1.5
"""Pins count as sharing blocks if their sizes add up to this many times the size of the repository."""


@dataclass(eq=False, repr=False)
class Balance:
    """The allocated bytes of the members during the planning of one rebalance."""

    limits: Mapping[bytes, int]
    """Only these members give or get copies."""
    loads: Counter[bytes]
    _candidates: Candidates
    _room: Room
    _hidden: Mapping[bytes, int] = field(default_factory=dict)
    """Each member's estimated bytes in pins of unknown size. They count only when it is to get a copy."""
    _untelling: frozenset[bytes] = frozenset()
    """The members that tell no sizes."""
    _used: Mapping[bytes, int] = field(default_factory=dict)
    """The sizes of the repositories before the moves."""

    def __post_init__(self) -> None:
        self._refused_bytes: dict[bytes, int] = {}
        """For each member, the size of the smallest pin that did not fit on it. Each move clears this."""

    @cached_property
    def _mean(self) -> float:
        # The hidden bytes include garbage, which each move adds. Counting them would start further moves.
        return sum(self.loads[each] for each in self.limits) / (sum(self.limits.values()) or 1)

    def _fill(self, member: bytes, added_bytes: float = 0, *, as_target: bool = False) -> float:
        hidden_bytes = self._hidden.get(member, 0) if as_target else 0
        return (self.loads[member] + hidden_bytes + added_bytes) / self.limits[member]

    def stored_bytes(self, member: bytes) -> int:
        """Return the most that the pins of ``member`` take on its disk after the moves so far."""
        load = self.loads[member]
        return min(load, self._used.get(member, load) + self._room.taken_bytes(member))

    def shares_blocks(self, member: bytes) -> bool:
        """Tell whether the pins of ``member`` certainly take much less than the sum of their sizes."""
        return self.loads[member] > _SHARING * self.stored_bytes(member)

    def _is_high(self, member: bytes) -> bool:
        return self._fill(member) > (1 + TOLERANCE) * self._mean

    def _is_low(self, member: bytes) -> bool:
        return self._fill(member, as_target=True) < (1 - TOLERANCE) * self._mean

    @property
    def is_even(self) -> bool:
        """Whether all members are within the tolerance."""
        return not any(self._is_high(each) or self._is_low(each) for each in self.limits)

    @property
    def missing_bytes(self) -> int:
        """The further free bytes that members would need to accept the moves that did not fit."""
        lacks = (
            self._needed_bytes(each) - self._room.left_bytes(each) for each in self._refused_bytes
        )
        return 0 if self.is_even else round(sum(max(lack, 0) for lack in lacks))

    def _needed_bytes(self, member: bytes) -> float:
        """Return the free bytes that ``member`` needs to reach the mean fill, or to accept one more pin."""
        to_share_bytes = (self._mean - self._fill(member, as_target=True)) * self.limits[member]
        copy_bytes = self._refused_bytes[member]
        # A copy that did not fit before this run may never fit. Counting it would make every run fail.
        has_fitted = copy_bytes <= self._room.free_bytes[member]
        return max(to_share_bytes, copy_bytes) if has_fitted else to_share_bytes

    def options(
        self, holders: Sequence[bytes], size_bytes: int, pin: Callable[[], Pin], *, is_direct: bool
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield the source and the target of each move of one copy that would help, the best first.

        A direct move goes from above the mean to below it, and overshoots neither tolerance. Other moves may
        make further ones necessary, so try them only if no direct move is left. Raises ``NotEnoughPeers``.
        """
        sources = sorted(self.limits.keys() & holders, key=lambda m: (-self._fill(m), m))
        others = sorted(self.limits.keys() - holders, key=lambda m: (self._fill(m), m))
        for source in sources:
            rest = [each for each in holders if each != source]
            targets = [
                each
                for each in others
                if self._helps(source, each, size_bytes, is_direct=is_direct)
                and self._candidates.keeps_spread(holders, source, each)
                and not self._untelling.issuperset([*rest, each])
            ]
            able, rank = (
                [each for each in targets if each in self._candidates.able],
                self._candidates.rank,
            )
            refused = set(able).difference(rank(pin(), rest, able)) if able and rank else ()
            yield from ((source, each) for each in targets if each not in refused)

    def move(self, source: bytes, target: bytes, copy: Copy, *, needs_room: bool) -> bool:
        """Make one of the :meth:`options`, unless ``target`` cannot take the copy."""
        size_bytes = copy.size_bytes
        if needs_room:
            if not self._room.fits(target, size_bytes):
                refused_bytes = self._refused_bytes.get(target, size_bytes)
                self._refused_bytes[target] = min(size_bytes, refused_bytes)
                return False
            if target not in self._candidates.able:
                return False
            self._room.book([target], size_bytes, copy)
        self.loads[source] -= size_bytes
        self.loads[target] += size_bytes
        self._refused_bytes.clear()
        return True

    def _helps(self, source: bytes, target: bytes, size_bytes: int, *, is_direct: bool) -> bool:
        def fills(moved_bytes: float) -> tuple[float, float]:
            return self._fill(source, -moved_bytes), self._fill(target, moved_bytes, as_target=True)

        if not (self._is_high(source) or self._is_low(target)):
            return False
        if self.shares_blocks(source):
            high = (self.stored_bytes(source) - size_bytes / 2) / self.limits[source]
            low = (self.stored_bytes(target) + size_bytes / 2) / self.limits[target]
            if high <= (1 + TOLERANCE) * low:
                return False
        (high, low), halfway, after = fills(0), fills(size_bytes / 2), fills(size_bytes)
        if not size_bytes or halfway[0] <= halfway[1]:
            return False
        least, most = (1 - TOLERANCE) * self._mean, (1 + TOLERANCE) * self._mean
        if is_direct:
            return high > self._mean > low and after[0] >= least and after[1] <= most
        # A source that falls too low needs other pins, for which it has no room until its next collection.
        # So it may fall that low only for a target that lacks a whole pin.
        is_needless = after[0] < least <= high and after[1] > self._mean
        return high > (1 + TOLERANCE) * low and not is_needless
