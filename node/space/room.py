"""Counts the pins that are on their way to each member. Members are multihashes.

A member's free space falls only when the content arrives. Without this count, all pins of a list or a drain
would go to the same member.
"""

import math
from bisect import insort
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from node.ipfs.blocks import RepoStat

_REMEMBERED_COPIES: Final = 128


class Copy(NamedTuple):
    """The content of one pin on a new holder."""

    size_bytes: int
    """0 if it is unknown."""
    cid: bytes
    is_recursive: bool
    is_on_its_way: bool = False


@dataclass(slots=True)
class Room:
    """The free space of the members at one moment, and the pins that they have got since."""

    free_bytes: dict[bytes, int] = field(default_factory=dict)
    booked_bytes: Counter[bytes] = field(default_factory=Counter)
    unsized_pins: Counter[bytes] = field(default_factory=Counter)
    ample: frozenset[bytes] = frozenset()
    """They have room for all blocks of the other members. Pins can share blocks, so their sizes may add up
    to much more."""
    counted_bytes: Counter[bytes] = field(default_factory=Counter)
    """The charges for copies of which only the lacking blocks count. All copies of a room share them."""
    whole_copies: defaultdict[bytes, list[Copy]] = field(default_factory=lambda: defaultdict(list))
    """The largest copies in ``booked_bytes``, in ascending order."""

    def copy(self) -> Room:
        """Return a room for plans that may not be carried out."""
        booked, unsized = self.booked_bytes.copy(), self.unsized_pins.copy()
        whole = defaultdict(list, {member: [*each] for member, each in self.whole_copies.items()})
        return replace(self, booked_bytes=booked, unsized_pins=unsized, whole_copies=whole)

    def measure(self, repos: Mapping[bytes, RepoStat], *, has_all: bool) -> None:
        """Take the free space from ``repos``. With ``has_all``, no other member provides blocks."""
        used_bytes = sum(repo.size_bytes for repo in repos.values())
        self.free_bytes |= {m: repo.free_bytes for m, repo in repos.items()}
        self.ample = frozenset(m for m in repos if has_all and repos[m].max_bytes > used_bytes)

    def taken_bytes(self, member: bytes) -> int:
        """Return the most that the new copies add to ``member``."""
        return self.booked_bytes[member] + self.counted_bytes[member]

    def left_bytes(self, member: bytes) -> float:
        """Return the space that is not booked. It is infinite if the free space is not known."""
        return self.free_bytes.get(member, math.inf) - self.taken_bytes(member)

    def fits(self, member: bytes, size_bytes: int | None) -> bool:
        """Tell whether a pin leaves ``member`` within its limit. One of unknown size needs some space."""
        return member in self.ample or self.left_bytes(member) >= (size_bytes or 1)

    def book(
        self, members: Iterable[bytes], size_bytes: int | None, copy: Copy | None = None
    ) -> None:
        """Count a pin that ``members`` are to fetch, with its whole size."""
        for member in members:
            if size_bytes is None:
                self.unsized_pins[member] += 1
            else:
                self.booked_bytes[member] += size_bytes
            if size_bytes and copy and copy.is_recursive:
                insort(self.whole_copies[member], copy)
                del self.whole_copies[member][:-_REMEMBERED_COPIES]

    def weight(self, member: bytes, published_bytes: int) -> int:
        """Return the space that is left, divided by 1 + the member's new pins of unknown size.

        Each pin goes to the greatest weight, so the members get such pins in proportion to their space.
        ``published_bytes`` is the member's own figure, which counts if its free space was not measured.
        """
        left = self.free_bytes.get(member, published_bytes) - self.taken_bytes(member)
        return max(left, 0) // (1 + self.unsized_pins[member])
