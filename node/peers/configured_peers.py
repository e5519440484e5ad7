"""Keeps this peer connected to the peers in its settings, whether they are members or not.

After all peers have moved, the only known address may be that of a peer that has left. That peer finds
its cluster only if a member dials it.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import trio
from multiaddr import Multiaddr

from keys.peer_id import PeerID
from node.config.peer_multiaddr import split_peer_addresses
from node.swarm.cluster_names import with_peer_ids
from node.work.backoff import Backoff
from raft_over_libp2p.host.errors import DialFailed

if TYPE_CHECKING:
    from raft_over_libp2p.host.host import PeerSwarm

logger = logging.getLogger(__name__)

_PAUSES: Final = Backoff(1.0, 15.0)
_MAX_CONNECTED_PEERS: Final = 32
"""The most peers that :func:`connected_peers` returns. The caller asks one after another."""


async def keep_dialling(swarm: PeerSwarm, multiaddrs: Sequence[str], timeout_s: float) -> None:
    """Connect to each of ``multiaddrs`` whose peer is not connected, again and again until cancelled.

    Each dial may take ``timeout_s``. The addresses are not taken from the address book, because the
    removal of a peer deletes them there.
    """

    async def dial(peer: PeerID, addresses: Sequence[Multiaddr]) -> None:
        try:
            await swarm.connect(peer, addresses, timeout_s=timeout_s, is_remembered=False)
        except DialFailed as error:
            logger.debug("cannot connect to the configured peer %s: %s", peer, error)

    pauses = iter(_PAUSES)
    while multiaddrs:
        peers: dict[PeerID, list[Multiaddr]] = {}
        lines = await with_peer_ids(swarm, multiaddrs, logger.debug)
        for peer_id, address in split_peer_addresses(lines):
            peers.setdefault(PeerID.parse(peer_id), []).append(Multiaddr(address))
        async with trio.open_nursery() as nursery:
            for peer in peers.keys() - {swarm.peer_id}:
                nursery.start_soon(dial, peer, peers[peer])
        await trio.sleep(next(pauses))


def connected_peers(swarm: PeerSwarm) -> list[str]:
    """Return a multiaddr of each connected peer, but none if anybody may connect without a secret."""
    if not swarm.host.is_private:
        return []
    peers = (PeerID.from_bytes(each.to_bytes()) for each in swarm.host.get_connected_peers())
    lines = [f"{address}/p2p/{peer}" for peer in peers for address in swarm.addresses(peer)[:1]]
    return lines[:_MAX_CONNECTED_PEERS]
