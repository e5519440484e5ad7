"""Counts the pins that are on their way to each member. Members are multihashes.

A member's free space falls only when the content arrives. Without this count, all pins of a list or a drain
would go to the same member.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from node.content.placement.allocation import Metrics
from node.ipfs.blocks import RepoStat

FREE_SPACE: Final = "freespace"
"""The metric whose weight is the free space in bytes."""


@dataclass(slots=True)
class Room:
    """The free space of the members at one moment, and the pins that they have got since."""

    free_bytes: dict[bytes, int] = field(default_factory=dict)
    booked_bytes: Counter[bytes] = field(default_factory=Counter)
    unsized_pins: Counter[bytes] = field(default_factory=Counter)
    roomy: frozenset[bytes] = frozenset()
    """They have room for all blocks of the other members. Pins can share blocks, so their sizes may add up
    to much more."""

    def copy(self) -> Room:
        """Return a room for plans that may not be carried out."""
        return Room(self.free_bytes, self.booked_bytes.copy(), self.unsized_pins.copy(), self.roomy)

    def measure(self, repos: Mapping[bytes, RepoStat], *, has_all: bool) -> None:
        """Take the free space from ``repos``. With ``has_all``, no other member provides blocks."""
        used_bytes = sum(repo.size_bytes for repo in repos.values())
        self.free_bytes |= {m: repo.max_bytes - repo.size_bytes for m, repo in repos.items()}
        self.roomy = frozenset(m for m in repos if has_all and repos[m].max_bytes > used_bytes)

    def left_bytes(self, member: bytes) -> float:
        """Return the space that is not booked. It is infinite if the free space is not known."""
        return self.free_bytes.get(member, math.inf) - self.booked_bytes[member]

    def fits(self, member: bytes, size_bytes: int | None) -> bool:
        """Tell whether a pin leaves ``member`` within its limit. One of unknown size needs some space."""
        return member in self.roomy or self.left_bytes(member) >= (size_bytes or 1)

    def book(self, members: Iterable[bytes], size_bytes: int | None) -> None:
        """Count a pin that ``members`` are to fetch."""
        for member in members:
            if size_bytes is None:
                self.unsized_pins[member] += 1
            else:
                self.booked_bytes[member] += size_bytes

    def weighed(self, metrics: Metrics) -> Metrics:
        """Return ``metrics`` with the space that is left as the weight of ``FREE_SPACE``.

        That space is divided by 1 + the member's new pins of unknown size. Each pin goes to the greatest
        weight, so the members get such pins in proportion to their space.
        """
        if FREE_SPACE not in metrics:
            return metrics
        weighed = {}
        for member, metric in metrics[FREE_SPACE].items():
            left = self.free_bytes.get(member, metric.weight) - self.booked_bytes[member]
            weight = max(left, 0) // (1 + self.unsized_pins[member])
            weighed[member] = metric if weight == metric.weight else replace(metric, weight=weight)
        return {**metrics, FREE_SPACE: weighed}
