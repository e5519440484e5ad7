"""Finds the pairs of members that cannot connect to each other, or only through a relay."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from itertools import combinations
from typing import TYPE_CHECKING, Final

from keys.peer_id import PeerID
from node import limits
from node.monitoring.overview_body import OverviewBody, RelayedView
from node.rpc.client import RpcClient
from node.rpc.errors import RpcError
from node.rpc.methods import CLUSTER_PEERS
from node.rpc.peer_report import RelayReport
from raft_over_libp2p.raft.status import RaftStatus

if TYPE_CHECKING:
    from node.consensus.topology import Pair
    from raft_over_libp2p.host.host import PeerSwarm

_SHOWN_PAIRS: Final = 6


def link_report(status: RaftStatus) -> dict[str, bool]:
    """Map each connected member to True, and each member that this peer has not reached to False."""
    return {
        link.peer: link.is_connected
        for link in status.links.values()
        if link.is_connected or link.last_error
    }


async def add_reached(client: RpcClient, member: PeerID, reached: set[str]) -> None:
    """Add to ``reached`` the members that answer ``member``, which may be a Go peer.

    The caller may cancel this, because Go takes 15 s to give up on a member that does not answer.
    """
    with suppress(RpcError):
        async with CLUSTER_PEERS.stream(
            client, member, None, timeout_s=limits.OVERVIEW_CALL_S
        ) as replies:
            async for described in replies:
                if not described.error:
                    reached.add(described.id)


def unconnected_pairs(
    members: Collection[str],
    reports: Mapping[str, Mapping[str, bool]],
    reached_by_go: Collection[str] = (),
) -> list[list[str]]:
    """Return the sorted pairs of running ``members`` that cannot connect.

    ``reports`` has the ``link_report`` of the members that gave one. A member is running if it gave a
    report, if a report shows a connection to it, or if a Go member reaches it. A pair is returned only if
    every report from its two members shows no connection. So a member that has just started is in pairs
    until it has dialled the others.
    """
    running = {peer for links in reports.values() for peer in links if links[peer]} | set(reports)
    running.update(reached_by_go)
    return [
        [one, other]
        for one, other in combinations(sorted(running.intersection(members)), 2)
        if {reports[a].get(b) for a, b in ((one, other), (other, one)) if a in reports} == {False}
    ]


def unconnected_problems(pairs: Sequence[Sequence[str]], names: Mapping[str, str]) -> list[str]:
    """Return a sentence for each of the first pairs, and one that counts the others."""
    problems = [
        f"{names[one]} and {names[other]} cannot connect to each other"
        for one, other in pairs[:_SHOWN_PAIRS]
    ]
    if len(pairs) > _SHOWN_PAIRS:
        problems.append(f"{len(pairs)} pairs of members cannot connect; `status --json` lists all")
    return problems


def relay_report(swarm: PeerSwarm) -> RelayReport:
    """Return which circuits this peer uses and carries."""
    return RelayReport(
        is_enabled=swarm.relay.is_enabled,
        relayed=swarm.circuits.relays(),
        carried=tuple(sorted(swarm.relay.pairs())),
    )


def relayed_views(pairs: Mapping[Pair, str]) -> list[RelayedView]:
    """List each pair of members that depends on a relay, with that relay, for the overview."""
    return [RelayedView(members=list(pair), relay=relay) for pair, relay in pairs.items()]


def relayed_notes(body: OverviewBody) -> list[str]:
    """Return a sentence for each of the first pairs, and one that counts all. A relayed pair works."""
    names, pairs = {each["id"]: each["name"] for each in body["members"]}, body.get("relayed", [])
    notes = [
        " and ".join(names[member] for member in each["members"])
        + f" reach each other only through {names[each['relay']]}"
        for each in pairs[:_SHOWN_PAIRS]
    ]
    if len(pairs) > _SHOWN_PAIRS:
        notes.append(f"{len(pairs)} pairs of members depend on a relay; `status --json` lists all")
    return notes
