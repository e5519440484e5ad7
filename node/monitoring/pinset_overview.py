"""The part of the overview that tells whose pinsets differ, from the comparisons of all members."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from node.monitoring.overview_body import OverviewBody, PinsetView
from node.rpc.peer_report import PinsetReport


def pinset_views(reports: Mapping[str, Mapping[str, PinsetReport]]) -> dict[str, PinsetView]:
    """Return a view of each compared member. ``reports`` has each member's results, by the members' IDs.

    Among members that differ, a majority counts as right. Without a majority, all of them differ.
    """
    newest: dict[str, dict[str, PinsetReport]] = {}
    pairs = [
        (a, b, each) for a, results in reports.items() for b, each in results.items() if a != b
    ]
    for a, b, report in sorted(pairs, key=lambda pair: -pair[2].age_s):
        newest.setdefault(a, {})[b] = newest.setdefault(b, {})[a] = report
    unequal = {
        member: sorted(other for other, each in results.items() if not each.is_equal)
        for member, results in newest.items()
    }
    involved = sum(map(bool, unequal.values()))
    odd = {member for member, others in unequal.items() if 0 < involved <= 2 * len(others)}
    # While comparisons are missing, a difference may have no member that is outvoted.
    odd |= {member for member, others in unequal.items() if set(others) - odd}
    return {
        member: PinsetView(
            verdict="differs" if member in odd else "equal",
            differs_from=unequal[member],
            age_s=min(each.age_s for each in results.values()),
        )
        for member, results in newest.items()
    }


def pinset_problems(body: OverviewBody) -> Iterator[str]:
    """Yield a sentence for each member whose pinset differs."""
    names = {member["id"]: member["name"] for member in body["members"]}
    for member in body["members"]:
        view = member.get("pinset")
        if view and view["verdict"] == "differs":
            others = ", ".join(sorted(names[other] for other in view["differs_from"]))
            yield f"{member['name']}: its pinset differs from {others}; run `raft-node check`"
