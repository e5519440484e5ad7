"""Finds the peers behind a cluster name: a ``/dnsaddr/NAME`` without a peer ID."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from node.config.peer_multiaddr import is_cluster_name
from raft_over_libp2p.host.errors import DialFailed

if TYPE_CHECKING:
    from raft_over_libp2p.host.host import PeerSwarm


async def with_peer_ids(
    swarm: PeerSwarm, multiaddrs: Iterable[str], failed: Callable[[str], None]
) -> list[str]:
    """Return ``multiaddrs`` with each cluster name expanded to a ``/dnsaddr/NAME/p2p/<ID>`` per other peer.

    ``failed`` is called with the reason if a cluster name gives no other peer.
    """
    found: list[str] = []
    for text in multiaddrs:
        if not is_cluster_name(text):
            found.append(text)
            continue
        try:
            lines = await swarm.dialler.resolve(text.removeprefix("/dnsaddr/"))
        except DialFailed as error:
            failed(f"{text}: {error}")
            continue
        others = {line.rpartition("/")[2] for line in lines} - {str(swarm.peer_id)}
        if not others:
            failed(f"{text} names only this peer")
        found += (f"{text}/p2p/{peer}" for peer in sorted(others))
    return list(dict.fromkeys(found))
