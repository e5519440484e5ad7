"""The part of the overview that tells of damaged copies, the scrub and the automatic repair."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final

import trio

from node.manual_pages import page_for_clients
from node.monitoring.overview_body import ChecksView, MemberView, OverviewBody, PinView
from node.rpc.peer_report import MAX_NAMED_PINS, ChecksReport
from pinstate.cid import cid_text

if TYPE_CHECKING:
    from node.tracker.integrity.scrub import Scrub
    from node.tracker.ownership.damage_marks import DamageMarks

_OVERDUE_GRACE_S: Final = 3600.0
_MAX_NAME_CHARS: Final = 60


def checks_report(damage: DamageMarks, scrub: Scrub) -> ChecksReport | None:
    """Return what this member knows about the blocks of its copies. None until its record is open."""
    if not damage.is_open:
        return None
    progress = scrub.progress
    return ChecksReport(
        damaged=damage.damaged_count,
        healed=damage.healed_count,
        damage_age_s=max(trio.current_time() - damage.found_at, 0),
        without_source=tuple(map(cid_text, damage.without_source(MAX_NAMED_PINS))),
        scrub_interval_s=scrub.interval_s,
        oldest_check_age_s=progress.oldest_check_age_s if progress else None,
        # A pin that the scrub has just tried is in both numbers, so they are not added.
        unchecked=max(progress.unchecked if progress else 0, len(damage.unread)),
        stopped=tuple(map(cid_text, damage.deaths.unchecked()[:MAX_NAMED_PINS])),
        is_rechecking=damage.recheck.is_needed,
    )


def checks_view(report: ChecksReport, name_of: Callable[[str], str]) -> ChecksView:
    """Return ``report`` for the overview. ``name_of`` returns the name of a pin."""
    age_s = report.oldest_check_age_s
    return ChecksView(
        damaged=report.damaged,
        healed=report.healed,
        without_source=[PinView(cid=cid, name=name_of(cid)) for cid in report.without_source],
        scrub_interval_s=report.scrub_interval_s,
        oldest_check_age_s=None if age_s is None else round(age_s, 1),
        unchecked=report.unchecked,
        stopped=[PinView(cid=cid, name=name_of(cid)) for cid in report.stopped],
        is_rechecking=report.is_rechecking,
    )


def checked_members(body: OverviewBody) -> list[tuple[MemberView, ChecksView]]:
    """Return the members that can verify their copies, each with its results."""
    return [(member, checks) for member in body["members"] if (checks := member.get("checks"))]


def pins_without_source(body: OverviewBody) -> dict[str, str]:
    """Return the CIDs and names of the pins with a block that no member has."""
    pins = (pin for _, checks in checked_members(body) for pin in checks["without_source"])
    return dict(sorted((pin["cid"], pin["name"]) for pin in pins))


def check_problems(body: OverviewBody) -> Iterator[str]:
    """Yield a sentence for each lost pin, and for each member with damage or with a scrub that is stuck."""
    lost = pins_without_source(body)
    for cid, name in list(lost.items())[:MAX_NAMED_PINS]:
        yield f"no member has a block of {_named(cid, name)}"
    if lost:
        which = "more pins may lack a block; " if len(lost) >= MAX_NAMED_PINS else ""
        yield f"{which}add the content again with `raft-node add --keep-options`"
        page = page_for_clients("docs/guide/troubleshooting.md")
        yield f"use the same import options, and first remove an altered block: see {page}"
    for member, checks in checked_members(body):
        name, interval_s = member["name"], checks["scrub_interval_s"]
        if count := checks["damaged"]:
            yield f"{name}: {copies_are(count)} damaged; see `raft-node pin status --filter error`"
        for pin in (stopped := checks.get("stopped", [])):
            yield f"{name}: not checked: {_named(pin['cid'], pin['name'])}"
        if stopped:
            yield f"{name}: its IPFS daemon died under a check; test its disk, then run `pin verify`"
        if count := checks["unchecked"]:
            checker = "the scrub" if interval_s else "the peer"
            yield f"{name}: {checker} cannot check {count} of its pins; its log tells why"
        elif interval_s and (checks["oldest_check_age_s"] or 0) > 2 * interval_s + _OVERDUE_GRACE_S:
            yield f"{name}: its oldest check is more than twice as old as scrub_interval"


def check_doubts(body: OverviewBody) -> Iterator[str]:
    """Yield the reasons why a copy may be unreadable, although its holder reports it as stored."""
    for member, checks in checked_members(body):
        if checks.get("stopped"):
            yield f"the IPFS daemon of {member['name']} has died twice under the check of a copy"
        if count := checks["unchecked"]:
            yield f"{member['name']} cannot check {count} of its copies"
        if checks.get("is_rechecking"):
            yield f"{member['name']} may have lost a block, and checks all its copies again"


def _named(cid: str, name: str) -> str:
    short = name if len(name) <= _MAX_NAME_CHARS else f"{name[:_MAX_NAME_CHARS]}..."
    return f"{cid} ({short})" if name else cid


def repairs_by_itself(body: OverviewBody) -> bool:
    """Tell whether a member is known to repair the pins that lack copies."""
    return any(member.get("repair_after_s") for member in body["members"])


def notes_of(body: OverviewBody) -> Iterator[str]:
    """Yield a sentence if the scrub or the automatic repair is off on any member."""
    checked = checked_members(body)
    if off := [member for member, checks in checked if not checks["scrub_interval_s"]]:
        yield f"the scrub is off{_on(off, body)}; set consensus.raft_node.scrub_interval"
    off = [member for member in body["members"] if member.get("repair_after_s") == 0]
    if off and any(member["ipfs"] != "none" for member in body["members"]):
        yield f"automatic repair is off{_on(off, body)}; set consensus.raft_node.repair_after"


def _on(members: list[MemberView], body: OverviewBody) -> str:
    is_everywhere = len(members) == len(body["members"])
    return "" if is_everywhere else f" on {', '.join(member['name'] for member in members)}"


def copies_are(count: int) -> str:
    """Return the start of a sentence about ``count`` copies."""
    return "1 copy is" if count == 1 else f"{count} copies are"
