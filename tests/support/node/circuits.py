"""The reports that members give about a set of circuits."""

from collections.abc import Mapping

from node.rpc.peer_report import RelayReport


def relay_report_of(peer: object, circuits: Mapping, *, is_enabled: bool = True) -> RelayReport:
    """``circuits`` maps each relayed pair of peers to its relay."""
    return RelayReport(
        is_enabled=is_enabled,
        relayed={
            str(other): str(relay)
            for pair, relay in circuits.items()
            for one, other in (pair, pair[::-1])
            if one == peer
        },
        carried=tuple((str(a), str(b)) for (a, b), relay in circuits.items() if relay == peer),
    )
