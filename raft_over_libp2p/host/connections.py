"""Tells a swarm's direct connections from those that pass through a relay."""

from typing import cast

from libp2p.network.swarm import Swarm
from libp2p.peer.id import ID

from raft_over_libp2p.host.yamux import YamuxConnection
from raft_over_libp2p.transport.streams import is_relayed


def open_connections(swarm: Swarm, peer: ID | None = None) -> list[YamuxConnection]:
    """Return the open connections to ``peer``, or to all peers. A peer's oldest connection comes first."""
    listed = (cast("YamuxConnection", each.muxed_conn) for each in swarm.get_connections(peer))
    return [each for each in listed if not each.is_closed]


def direct_connection(swarm: Swarm, peer: ID) -> YamuxConnection | None:
    """Return the newest direct connection to ``peer``. An older one may be dead without a sign of it."""
    direct = [each for each in open_connections(swarm, peer) if not is_relayed(each)]
    return direct[-1] if direct else None
