"""Describes the pairs of members that reach each other only through a relay."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from node.monitoring.overview_body import OverviewBody, RelayedView
from node.rpc.peer_report import RelayReport

if TYPE_CHECKING:
    from node.consensus.topology import Pair
    from raft_over_libp2p.host.host import PeerSwarm

_SHOWN_PAIRS: Final = 6


def relay_report(swarm: PeerSwarm) -> RelayReport:
    """Return which circuits this peer uses and carries."""
    return RelayReport(
        is_enabled=swarm.relay.is_enabled,
        relayed=swarm.circuits.relays(),
        carried=tuple(sorted(swarm.relay.pairs())),
    )


def relayed_views(pairs: Mapping[Pair, str]) -> list[RelayedView]:
    """Return the field ``relayed`` of the overview."""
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
