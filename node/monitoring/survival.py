"""Says which losses the content survives: of how many members, and of a group.

The status claims that the content survives a loss only after all pins are counted. It reports a single copy,
or copies in one group, as soon as a count finds them.
"""

from collections.abc import Iterator

from node.content.counts.copy_counts import GroupCounts
from node.monitoring.overview_body import SurvivalView


def survival_view(
    certain_copies: int | None, spread: GroupCounts | None, *, failed: int, is_all_counted: bool
) -> SurvivalView:
    """Return what the counts mean after ``failed`` holders have failed. ``certain_copies`` excludes those."""
    members, group = None, None
    if certain_copies == 1 or (certain_copies and is_all_counted):
        members = certain_copies - 1
    if spread and spread.in_one_group:
        group = False
    elif spread and members and spread.certain_groups - failed > 1:
        group = True
    parts = []
    if members == 0:
        parts.append("a pin has a single certain copy, so losing one member can lose content")
    elif members:
        which = "one member" if members == 1 else f"{members} members"
        parts.append(f"the content survives the loss of any {which}")
    if group:
        parts.append("or of a group")
    elif group is False and members and spread and spread.groups > 1:
        parts.append("but not of a group")
    return SurvivalView(
        survives_members=members,
        survives_group=group,
        survival=", ".join(parts),
        groups=spread.groups if spread else None,
        in_one_group=spread.in_one_group if spread else None,
        spreadable=spread.spreadable if spread else None,
    )


def spread_notes(copies: SurvivalView) -> Iterator[str]:
    """Yield a sentence if ``pin repair`` would spread pins. A user may have chosen their holders."""
    if count := copies.get("spreadable"):
        pins = "1 pin" if count == 1 else f"{count} pins"
        yield f"copies of {pins} share a group; `raft-node pin repair` spreads them"
