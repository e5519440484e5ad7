"""Tells from the members' totals whether ``pin rebalance`` would move copies, and whether room is missing."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from msgspec import UNSET

from node.content.counts.copy_counts import CopyCounts
from node.content.placement.balance import TOLERANCE
from node.monitoring.overview_body import MemberView

_ADVISED_FROM: Final = 2 * TOLERANCE
"""A rebalance stops at the edge of its tolerance. The next upload must not bring the advice back."""


class _Share(NamedTuple):
    name: str
    pinned_bytes: int
    limit_bytes: int
    free_bytes: int
    largest_bytes: int
    stored_bytes: int
    """At most the size of the repository. ``pinned_bytes`` is more if the pins share blocks."""

    def fill(self, added_bytes: float = 0) -> float:
        return (self.pinned_bytes + added_bytes) / self.limit_bytes


def room_notes(counts: CopyCounts | None) -> Iterator[str]:
    """Yield a sentence if a copy cannot be made now for lack of room."""
    if counts and not counts.is_stale and counts.waits_for_room is True:
        yield "a repair waits for room, and goes on by itself then; see `raft-node usage`"


def balance_notes(members: Sequence[MemberView], counts: CopyCounts | None) -> Iterator[str]:
    """Yield a sentence if a member is far from its share, and a copy can move to correct that."""
    if counts is None or counts.is_stale or counts.movable is UNSET or counts.unknown:
        return
    if any((each.get("unsized_pins") or 0) > counts.none + counts.too_few for each in members):
        return  # Some stored pins are not measured yet.
    shares, ids = _shares(members), list(counts.movable)
    total_bytes = sum(share.pinned_bytes for share in shares.values())
    mean = total_bytes / (sum(share.limit_bytes for share in shares.values()) or 1)
    pairs = [
        (shares[source], shares[target])
        for source, places in counts.movable.items()
        for target in (ids[place] for place in places if place < len(ids))
        if source in shares and target in shares and _helps(shares[source], shares[target], mean)
    ]
    if pairs:
        high, low = max(pairs, key=lambda pair: pair[0].fill() - pair[1].fill())
        yield f"{high.name} is fuller than {low.name}; `raft-node pin rebalance` evens that out"


def _shares(members: Sequence[MemberView]) -> dict[str, _Share]:
    """Return the members that would take part in a rebalance, and that tell their sizes."""
    users = Counter(each.get("ipfs_id") or each["id"] for each in members)
    return {
        each["id"]: _Share(
            each["name"],
            pinned_bytes,
            limit_bytes,
            each.get("free_bytes") or 0,
            each.get("largest_pin_bytes") or 0,
            min(pinned_bytes, each.get("used_bytes") or pinned_bytes),
        )
        for each in members
        if (pinned_bytes := each.get("pinned_bytes")) is not None
        and (limit_bytes := each.get("limit_bytes"))
        and not each.get("is_draining")
        and users[each.get("ipfs_id") or each["id"]] == 1
    }


def _helps(source: _Share, target: _Share, mean: float) -> bool:
    """Tell whether a move helps, even if the pin is the largest one of ``source``."""
    size_bytes, high, low = source.largest_bytes, source.fill(), target.fill()
    is_far = high > (1 + _ADVISED_FROM) * mean or low < (1 - _ADVISED_FROM) * mean
    stored = source._replace(pinned_bytes=source.stored_bytes)
    # Moving one of several versions frees little, so such a source must stay the fuller one.
    moved_bytes = size_bytes / 2 if stored == source else size_bytes
    is_nearer = stored.fill(-moved_bytes) > target.fill(moved_bytes)
    has_room = size_bytes <= target.free_bytes
    return is_far and is_nearer and has_room and stored.fill() > (1 + _ADVISED_FROM) * low
