"""Chooses the moves of a rebalance. The code is pure, and members are multihashes.

A member's *fill* is its allocated bytes divided by its limit. The size of its repository does not count,
because that falls only after a garbage collection. Invariants:

1. A copy moves only from or to a member whose fill is more than ``TOLERANCE`` away from the cluster's.
2. Each move lowers the sum of fill times bytes over all members. So no series of moves leads back to an
   earlier state, and the moves end. They depend only on the allocations, so a second run finds none.
3. No move crowds a group, exceeds a member's room, or goes to a member that a program's allocator refuses.
4. A pin keeps a holder that tells its size. Otherwise the next run would count differently.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

from node.content.placement.planner import Candidates
from node.content.placement.room import Room
from pinstate.pin import Pin

TOLERANCE: Final = 0.1
"""A member's share of the bytes may differ from its share of the limits by this part of the latter."""


@dataclass(eq=False, repr=False)
class Balance:
    """The allocated bytes of the members during the planning of one rebalance."""

    limits: Mapping[bytes, int]
    """Only these members give or get copies."""
    loads: Counter[bytes]
    _candidates: Candidates
    _room: Room
    _hidden: Mapping[bytes, int] = field(default_factory=dict)
    """Estimates for the pins of unknown size. They keep copies away from a member, but move none off it."""
    _untelling: frozenset[bytes] = frozenset()
    """The members that tell no sizes."""

    def __post_init__(self) -> None:
        self._cramped: set[bytes] = set()

    @cached_property
    def _mean(self) -> float:
        total_bytes = sum(self.loads[each] + self._hidden.get(each, 0) for each in self.limits)
        return total_bytes / (sum(self.limits.values()) or 1)

    def _fill(self, member: bytes, added_bytes: float = 0, *, as_target: bool = False) -> float:
        hidden_bytes = self._hidden.get(member, 0) if as_target else 0
        return (self.loads[member] + hidden_bytes + added_bytes) / self.limits[member]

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
        """The room that members lack for their shares, if that has prevented a move."""
        lacks = (
            (self._mean - self._fill(each, as_target=True)) * self.limits[each]
            - self._room.left_bytes(each)
            for each in self._cramped
        )
        return 0 if self.is_even else round(sum(max(lack, 0) for lack in lacks))

    def move(
        self, holders: Sequence[bytes], size_bytes: int, pin: Callable[[], Pin], *, is_direct: bool
    ) -> list[bytes] | None:
        """Move one copy of a pin if that helps, and return its new holders. Raises ``NotEnoughPeers``.

        A direct move goes from above the mean to below it, and overshoots neither tolerance. Other moves may
        make further ones necessary, so try them only if no direct move is left.
        """
        sources = sorted(self.limits.keys() & holders, key=lambda m: (-self._fill(m), m))
        others = sorted(self.limits.keys() - holders, key=lambda m: (self._fill(m), m))
        for source in sources:
            targets = [t for t in others if self._helps(source, t, size_bytes, is_direct=is_direct)]
            if targets and (
                target := self._first_allowed(source, targets, holders, size_bytes, pin)
            ):
                self.loads[source] -= size_bytes
                self.loads[target] += size_bytes
                self._room.book([target], size_bytes)
                return [*(each for each in holders if each != source), target]
        return None

    def _helps(self, source: bytes, target: bytes, size_bytes: int, *, is_direct: bool) -> bool:
        def fills(moved_bytes: float) -> tuple[float, float]:
            return self._fill(source, -moved_bytes), self._fill(target, moved_bytes, as_target=True)

        if not (self._is_high(source) or self._is_low(target)):
            return False
        (high, low), halfway, after = fills(0), fills(size_bytes / 2), fills(size_bytes)
        if not size_bytes or halfway[0] <= halfway[1]:
            return False
        if is_direct:
            least, most = (1 - TOLERANCE) * self._mean, (1 + TOLERANCE) * self._mean
            return high > self._mean > low and after[0] >= least and after[1] <= most
        return high > (1 + TOLERANCE) * low

    def _first_allowed(
        self,
        source: bytes,
        targets: Iterable[bytes],
        holders: Sequence[bytes],
        size_bytes: int,
        pin: Callable[[], Pin],
    ) -> bytes | None:
        candidates, rest = self._candidates, [each for each in holders if each != source]
        targets = [each for each in targets if not self._untelling.issuperset([*rest, each])]
        targets = [each for each in targets if candidates.keeps_spread(holders, source, each)]
        self._cramped.update(each for each in targets if not self._room.fits(each, size_bytes))
        targets = [t for t in targets if t in candidates.able and self._room.fits(t, size_bytes)]
        if targets and candidates.rank:
            accepted = candidates.rank(pin(), rest, targets)
            targets = [each for each in targets if each in accepted]
        return next(iter(targets), None)
