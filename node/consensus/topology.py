"""Tells which members reach each other, and whether they still would after the loss of others.

A pair of members is in one of three states:

- *Relayed*: the pair stays connected while its relay runs, or another member that relays and reports a
  direct connection to both.
- *Unconnected*: every report of the two shows no connection. No relay is expected to help, because the
  members have tried the relays already.
- *Direct*: every other pair. So two Go members count as direct unless a relay carries their circuit.
"""

from collections.abc import Collection, Mapping
from itertools import combinations
from math import comb
from typing import Final, TypeAlias

from node.rpc.peer_report import RelayReport

Pair: TypeAlias = tuple[str, str]
"""Two peer IDs, sorted."""
_Routes: TypeAlias = Mapping[str, tuple[set[str], Mapping[str, set[str]]]]
"""For each voter: the voters that it reaches directly, with itself, and the relays to the others."""

_MAX_STEPS: Final = 200_000
"""Limits the search for the worst loss of one size. A step checks one pair of voters after one loss."""


def relayed_pairs(members: Collection[str], reports: Mapping[str, RelayReport]) -> dict[Pair, str]:
    """Map each pair of ``members`` that has only a relayed connection to its relay.

    The report of a relay counts only if neither member gave one, because a circuit stays open for a
    moment after a direct connection has replaced it.
    """
    known, found = set(members), {}
    for reporter, report in sorted(reports.items()):
        links = [(reporter, other, relay) for other, relay in report.relayed.items()]
        links += [(a, b, reporter) for a, b in report.carried if reports.keys().isdisjoint((a, b))]
        for link in links:
            one, other, relay = link
            if len(known.intersection(link)) == len(link):
                found[_pair(one, other)] = relay
    return dict(sorted(found.items()))


class Topology:
    """The connections between the members, from the reports of those that gave one."""

    def __init__(
        self,
        members: Collection[str],
        links: Mapping[str, Mapping[str, bool]],
        relays: Mapping[str, RelayReport],
        down: Collection[str] = (),
    ) -> None:
        """The members that are ``down`` count as no relays, although their circuits are not closed yet."""
        self.relayed = relayed_pairs(members, relays)
        self._links = links
        self._down = frozenset(down)
        self.orphaned = {
            _pair(reporter, other)
            for reporter, report in relays.items()
            for other, relay in report.relayed.items()
            if relay not in members
        }
        """The pairs whose relay was removed. Their circuit ends within seconds."""
        self._direct_of_relays = {
            relay: {peer for peer, is_up in links.get(relay, {}).items() if is_up}
            - report.relayed.keys()
            for relay, report in relays.items()
            if report.is_enabled and relay in members
        }

    def can_elect(self, voters: Collection[str], quorum: int, lost: Collection[str] = ()) -> bool:
        """Tell whether one of ``voters`` reaches ``quorum`` of them without the members ``lost``."""
        return _can_elect(self._routes(voters), quorum, set(lost))

    def tolerance(self, voters: Collection[str], quorum: int) -> int:
        """Return how many members may be lost, whichever they are, so that ``can_elect`` still holds.

        The result is at least 0. If there are too many cases to try, it may be too low, but never too high.
        """
        routes = self._routes(voters)
        relays = {r for _, relayed in routes.values() for each in relayed.values() for r in each}
        needed = relays.union(voters)
        for count in range(1, len(voters) - quorum + 1):
            if _surely_survives(routes, quorum, count):
                continue
            if comb(len(needed), count) * len(voters) ** 2 > _MAX_STEPS or not all(
                _can_elect(routes, quorum, set(lost)) for lost in combinations(needed, count)
            ):
                return count - 1
        return max(len(voters) - quorum, 0)

    def _routes(self, voters: Collection[str]) -> _Routes:
        routes: dict[str, tuple[set[str], dict[str, set[str]]]] = {v: ({v}, {}) for v in voters}
        for pair in combinations(sorted(voters), 2):
            ends = (pair, pair[::-1])
            if (relay := self.relayed.get(pair)) or pair in self.orphaned:
                spare = (r for r, peers in self._direct_of_relays.items() if peers.issuperset(pair))
                relays = ({relay, *spare} if relay else set(spare)) - self._down
                for one, other in ends:
                    routes[one][1][other] = relays
            elif {self._links[a].get(b) for a, b in ends if a in self._links} != {False}:
                for one, other in ends:
                    routes[one][0].add(other)
        return routes


def _can_elect(routes: _Routes, quorum: int, lost: set[str]) -> bool:
    return any(
        len(direct - lost)
        + sum(other not in lost and not relays <= lost for other, relays in relayed.items())
        >= quorum
        for voter, (direct, relayed) in routes.items()
        if voter not in lost
    )


def _surely_survives(routes: _Routes, quorum: int, count: int) -> bool:
    """Tell whether more than ``count`` voters would each keep a quorum after any ``count`` losses."""
    reach = (
        len(direct) + sum(len(relays) > count for relays in relayed.values())
        for direct, relayed in routes.values()
    )
    return sum(each - count >= quorum for each in reach) > count


def _pair(one: str, other: str) -> Pair:
    return min(one, other), max(one, other)
