"""Finds members again whose addresses have changed.

A member that cannot be connected at its known addresses is looked for in two ways: the other members
are asked for its address, and it may announce itself on the local network. Either answer may be wrong
or a lie, so an address is stored only after the member has proved its identity there.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import trio
from multiaddr import Multiaddr

from keys.peer_id import PeerID
from node import limits
from node.config.peer_multiaddr import split_peer_address
from node.work.backoff import Backoff
from raft_over_libp2p.host.errors import DialFailed

if TYPE_CHECKING:
    from node.consensus import Consensus
    from node.swarm.addresses import SwarmAddresses
    from node.swarm.dht import DHT


logger = logging.getLogger(__name__)


@dataclass(slots=True)
class _Announcements:
    """What one member, or a peer that claims to be it, announced on the local network."""

    addresses: tuple[str, ...] = ()
    """The latest ones first. They are kept, because a peer may announce itself before it listens."""
    has_changed: trio.Event = field(default_factory=trio.Event)

    def add(self, addresses: Sequence[str]) -> None:
        known = dict.fromkeys((*addresses, *self.addresses))
        self.addresses = tuple(known)[: limits.MAX_ANNOUNCED_ADDRESSES]
        self.has_changed.set()


class MemberFinder:
    """Keeps this peer connected to the other members, and learns their new addresses."""

    def __init__(self, consensus: Consensus, addresses: SwarmAddresses, dht: DHT) -> None:
        self._consensus = consensus
        self._addresses = addresses
        self._dht = dht
        self._announced: dict[PeerID, _Announcements] = {}
        """By member. This peer is not in it."""

    async def run(self) -> None:
        """Look after each member in a task of its own, until cancelled."""
        async with trio.open_nursery() as nursery:
            while True:
                for peer in self._consensus.peers():
                    if peer != self._consensus.peer_id and peer not in self._announced:
                        self._announced[peer] = _Announcements()
                        nursery.start_soon(self._look_after, peer)
                await trio.sleep(limits.MEMBER_CHECK_EVERY_S)

    def announced(self, multiaddrs: Sequence[str]) -> None:
        """Take an announcement on the local network (``node.swarm.mdns.Found``).

        Addresses that are malformed, or not of another member, are ignored.
        """
        found: dict[PeerID, list[str]] = {}
        for line in multiaddrs:
            with suppress(ValueError):
                peer, address = split_peer_address(line)
                found.setdefault(PeerID.parse(peer), []).append(address)
        for member in found.keys() & self._announced.keys():
            self._announced[member].add(found[member])

    async def _look_after(self, peer: PeerID) -> None:
        """Search for ``peer`` whenever it is not connected directly, as long as it is a member."""
        backoff = Backoff(limits.MEMBER_CHECK_EVERY_S, limits.LONGEST_SEARCH_PAUSE_S)
        pauses = iter(backoff)
        announced = self._announced[peer]
        while peer in self._consensus.peers():
            announced.has_changed = trio.Event()
            if await self._find(peer, announced.addresses):
                pauses = iter(backoff)
            await trio.sleep(limits.SHORTEST_SEARCH_PAUSE_S)
            with trio.move_on_after(next(pauses)):
                await announced.has_changed.wait()
        del self._announced[peer]

    async def _find(self, peer: PeerID, announced: Sequence[str]) -> bool:
        """Connect to ``peer``, and store an address if none is known or if it has moved."""
        try:
            await self._addresses.reach(peer, None)
            # A relay also reaches a member that has moved, so the search goes on.
            if self._addresses.known(peer) is not None and not self._addresses.is_relayed(peer):
                return True
        except DialFailed as error:
            logger.debug("looking for %s: %s", peer, error)
        named = await self._dht.find(peer)
        address = await self._addresses.first_reachable(peer, (*announced, *named))
        if address is None:
            return False
        self._addresses.remember(peer, address)
        logger.info("found %s at %s", peer, Multiaddr(address))
        return True
