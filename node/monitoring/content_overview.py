"""The part of the overview that answers "is my content safe?"."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

import trio
from msgspec import UNSET

from node.config.settings import ClusterConfig
from node.content.counts.copy_counts import CopyCounts
from node.content.parts import ContentParts
from node.content.placement.cordon import Cordon
from node.errors import Cause
from node.ipfs.daemon import IPFSDaemon
from node.limits import OVERVIEW_CALL_S
from node.monitoring.block_checks import (
    check_doubts,
    check_problems,
    checked_members,
    checks_report,
    copies_are,
    pins_without_source,
    repairs_by_itself,
)
from node.monitoring.managed_kubo import kubo_report
from node.monitoring.overview_body import (
    CopiesView,
    MemberView,
    OverviewBody,
    Verdict,
    problem_causes,
)
from node.monitoring.survival import survival_view
from node.rpc.peer_report import ChecksReport, ContentReport
from node.space.ipfs_space import IPFSSpace
from node.tracker.parts import TrackerParts


@dataclass(frozen=True, slots=True)
class ContentSources:
    """Where the overview and the metrics read facts about content."""

    parts: ContentParts
    space: IPFSSpace
    _ipfs: IPFSDaemon
    _tracker: TrackerParts
    _cordon: Cordon
    _config: ClusterConfig

    def report(self) -> ContentReport:
        """Return what this member tells about its own content."""
        ipfs, owned_pins, scrub = self._ipfs, self._tracker.owned_pins, self._tracker.scrub
        can_check = ipfs.is_configured and ipfs.can_verify
        return ContentReport(
            why_full=self.space.why_full(collects=self.parts.collector.will_collect),
            leftovers=owned_pins.leftover_count if owned_pins else None,
            is_draining=self._cordon.is_draining,
            checks=checks_report(owned_pins.damage, scrub)
            if can_check and owned_pins and scrub
            else None,
            repair_after_s=None if self._config.follower_mode else self._config.repair_after_s,
            space=self.space.report(),
            ipfs_error=ipfs.recent.health.error or self._tracker.tracker.outage,
            gc_obstacle=self.parts.collector.obstacle,
            kubo=kubo_report(ipfs.kubo),
            why_waiting=self.space.why_waiting(collects=self.parts.collector.will_collect),
        )

    @property
    def has_default_factor(self) -> bool:
        """Whether new pins go to some of the members by default, and not to all."""
        return self._config.replication_factor_max > 0

    async def refresh(self) -> None:
        """Refresh the IPFS space and the copy counts, which are rarely measured between status requests.

        The refresh takes less than a second.
        """
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.space.refresh)
            nursery.start_soon(self.parts.counter.refresh)


def copies_view(
    counts: CopyCounts | None,
    body: OverviewBody,
    applied_index: int,
    checks: Mapping[str, ChecksReport],
) -> CopiesView:
    """Return ``counts``, and what they mean for a cluster that is now as ``body`` and ``checks`` say."""
    verdict, reason = _verdict(counts, body, applied_index)
    failed = _failed_holders(counts, body, checks) if counts else 0
    certain = _certain_copies(counts, body, failed) if counts else None
    is_all_counted = counts is not None and not counts.new and counts.index >= applied_index
    spread = (
        counts.spread if counts and certain is not None and counts.spread is not UNSET else None
    )
    if counts and certain is not None:
        pin = "pin" if is_all_counted else "older pin"
        certainty = f"{certain} {'copy' if certain == 1 else 'copies'} of every {pin}"
        certainty += " is certain" if certain == 1 else " are certain"
        certainty = certainty if certain else "a pin may have no copy"
        if verdict == "unknown":
            reason = f"{certainty}; {reason}"
        elif verdict == "degraded":
            reason = f"{reason}; {certainty}"
    return CopiesView(
        verdict=verdict,
        reason=reason,
        complete=counts.complete if counts else None,
        too_few=counts.too_few if counts else None,
        none=counts.none if counts else None,
        unknown=counts.unknown if counts else None,
        new=counts.new if counts else None,
        age_s=round(counts.age_s, 1) if counts else None,
        is_stale=counts is None or counts.is_stale,
        certain_copies=certain,
        **survival_view(certain, spread, failed=failed, is_all_counted=is_all_counted),
    )


def _certain_copies(counts: CopyCounts, body: OverviewBody, failed: int) -> int | None:
    """Return the fewest copies of any pin, if each holder that has failed since the count had one."""
    if counts.certain_copies is None or any(_doubts_about_the_count(counts, body)):
        return None
    return 0 if pins_without_source(body) else max(counts.certain_copies - failed, 0)


def _failed_holders(
    counts: CopyCounts, body: OverviewBody, checks: Mapping[str, ChecksReport]
) -> int:
    """Count the holders that may lack a copy which ``counts`` includes."""
    members = {member["id"]: member for member in body["members"]}
    failed = {
        peer
        for peer, each in checks.items()
        # The report may have been on its way while the count began.
        if each.damaged and each.damage_age_s <= counts.age_s + OVERVIEW_CALL_S
    }
    failed |= {p for p, c in checks.items() if c.stopped or c.unchecked or c.is_rechecking}
    failed |= {peer for peer in counts.holders if _why_silent(members.get(peer))}
    return len(failed.intersection(counts.holders))


def _verdict(
    counts: CopyCounts | None, body: OverviewBody, applied_index: int
) -> tuple[Verdict, str]:
    if loss := next(_losses(counts, body), ""):
        return "missing", loss
    if weakness := next(_weaknesses(counts, body), ""):
        return "degraded", weakness
    if counts is None:
        return "unknown", "the copies are not counted yet"
    if doubt := next(_doubts(counts, body), ""):
        return "unknown", doubt
    if counts.new or counts.index < applied_index:
        return (
            "pending",
            "new pins are being stored" if counts.new else "the latest changes are not counted yet",
        )
    return "safe", "every pin has all its copies" if counts.complete else "there are no pins"


def _losses(counts: CopyCounts | None, body: OverviewBody) -> Iterator[str]:
    if counts and counts.none:
        yield f"{_pins_have(counts.none)} no copy"
    # Holders that have not verified the pin yet still report it as stored.
    if lost := len(pins_without_source(body)):
        yield f"at least {_pins_have(lost)} no whole copy"


def _weaknesses(counts: CopyCounts | None, body: OverviewBody) -> Iterator[str]:
    if damaged := sum(checks["damaged"] for _, checks in checked_members(body)):
        yield f"{copies_are(damaged)} damaged"
    if counts:
        yield from _shared_daemons(body)
    if counts and counts.too_few:
        yield f"{_pins_have(counts.too_few)} too few copies"


def _doubts(counts: CopyCounts, body: OverviewBody) -> Iterator[str]:
    """Yield the reasons why copies may be missing although the count found none missing."""
    members = {member["id"]: member for member in body["members"]}
    yield from _doubts_about_the_count(counts, body)
    for peer in (*counts.holders, *(counts.unknown_members if counts.unknown else ())):
        if why := _why_silent(members.get(peer)):
            yield why
        elif peer in counts.unknown_members:
            yield f"{members[peer]['name']}: {counts.unknown_members[peer]}"
    yield from check_doubts(body)
    if counts.unknown:
        yield "a holder did not tell what it stores"


def _doubts_about_the_count(counts: CopyCounts, body: OverviewBody) -> Iterator[str]:
    if body["leader"] is None:
        yield "the copies cannot be counted without a leader"
    if any(view["differs_from"] for each in body["members"] if (view := each.get("pinset"))):
        yield "the members have different pinsets"
    if counts.is_stale:
        yield "the counts are out of date"


def _why_silent(holder: MemberView | None) -> str:
    """Return why ``holder`` confirms no copy now; nothing if it does."""
    if holder is None:
        return "a holder left the cluster after the count"
    if not holder["is_reachable"]:
        return f"{holder['name']} does not respond"
    # The cause can be the IPFS daemon or the record of pins. The member's problem names it.
    return f"{holder['name']} cannot confirm its copies" if holder["ipfs"] == "down" else ""


def _shared_daemons(body: OverviewBody) -> Iterator[str]:
    users: dict[str, list[str]] = {}
    for member in body["members"]:
        users.setdefault(member.get("ipfs_id") or member["id"], []).append(member["name"])
    for *names, last in map(sorted, users.values()):
        if names:
            yield f"{', '.join(names)} and {last} share one IPFS daemon"


def content_problems(
    body: OverviewBody, reports: Mapping[str, ContentReport], counts: CopyCounts | None
) -> Iterator[str]:
    """Yield a sentence for wrong limits, damage, shared daemons, missing copies, clocks and leftovers."""
    yield from _limit_problems(body, reports)
    yield from check_problems(body)
    for shared in _shared_daemons(body):
        yield f"{shared}, which is one copy; give each its own"
    copies = body.get("copies")
    if body["pins"]["total"] and all(each["ipfs"] == "none" for each in body["members"]):
        yield "no member has an IPFS daemon, so the content of the pins is not stored"
    elif copies:
        if copies["none"]:
            yield f"{_pins_have(copies['none'])} no copy; see `raft-node pin status --filter error,queued`"
        if copies["too_few"]:
            yield f"{_pins_have(copies['too_few'])} too few copies; {_cure(body, reports, counts)}"
    for member in body["members"]:
        if offset_s := member.get("clock_offset_s"):
            side = "ahead" if offset_s > 0 else "behind"
            yield f"{member['name']}: its clock is {abs(offset_s):.0f} s {side}; set it with NTP"
        if count := member.get("leftovers"):
            pins = "pin" if count == 1 else "pins"
            yield f"{member['name']}: {count} leftover {pins}; run `raft-node pin leftovers` there"


def _cure(
    body: OverviewBody, reports: Mapping[str, ContentReport], counts: CopyCounts | None
) -> str:
    """Return what gives the pins their missing copies."""
    if counts and _only_room_helps(body, reports, counts):
        return "their holders need more room"
    if repairs_by_itself(body):
        return "automatic repair adds holders where it can"
    return "see `raft-node pin status`, `pin repair`"


def _only_room_helps(
    body: OverviewBody, reports: Mapping[str, ContentReport], counts: CopyCounts
) -> bool:
    """Tell whether all members that lack a copy, or could take it over, are short of room."""
    short = {member["id"] for member in body["members"] if member["ipfs"] == "full"}
    short |= {peer for peer, report in reports.items() if report.why_waiting}
    if not counts.lacking or counts.movable is UNSET:
        return False
    places = {place for peer in counts.lacking for place in counts.movable.get(peer, ())}
    takers = {peer for place, peer in enumerate(counts.movable) if place in places}
    return takers.union(counts.lacking) <= short


def _limit_problems(body: OverviewBody, reports: Mapping[str, ContentReport]) -> Iterator[str]:
    """Yield a sentence for each member whose disk is full below its limit."""
    for member in body["members"]:
        if (report := reports.get(member["id"])) and report.kubo:
            continue  # A managed Kubo stops at the floor of its disk, whatever its limit is.
        is_below = (member.get("used_bytes") or 0) < (member.get("limit_bytes") or 0)
        if is_below and Cause.FULL_IPFS_DISK in problem_causes(member):
            yield f"{member['name']}: set Kubo's Datastore.StorageMax to a size that fits its disk"


def _pins_have(count: int) -> str:
    return "1 pin has" if count == 1 else f"{count} pins have"
