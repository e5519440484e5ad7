"""Adds an address book to a py-libp2p host that the embedding program opened."""

from collections.abc import Sequence
from contextlib import suppress

from libp2p.abc import IHost
from libp2p.peer.id import ID
from libp2p.peer.peerstore import PERMANENT_ADDR_TTL, PeerStoreError
from multiaddr import Multiaddr

from keys.peer_id import PeerID
from raft_over_libp2p.host.dialing import AddressBook
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.transport.streams import Dial, HostAdapter, PeerUnreachable
from raft_over_libp2p.types import ServerID


class PlainHost:
    """The part of ``PeerSwarm`` that ``Consensus`` uses, for any py-libp2p host."""

    def __init__(self, host: IHost, dial: Dial | None = None) -> None:
        """Connect ``host`` with ``dial``, by default with the host's own dialler."""
        self.peer_id = PeerID.from_bytes(host.get_id().to_bytes())
        self.book = AddressBook()
        self._host = host
        self._peerstore = host.get_peerstore()
        self._adapter = HostAdapter(host, dial)

    @property
    def is_private(self) -> bool:
        """Whether the host is known to accept only peers that have the cluster's secret."""
        return self._adapter.is_private

    def announced(self) -> list[str]:
        """Return the addresses that the host announces, without its ID."""
        own = f"/p2p/{self.peer_id}"
        return [str(address).removesuffix(own) for address in self._host.get_addrs()]

    async def dial(self, peer: ServerID, timeout_s: float) -> None:
        """Connect to ``peer`` for the Raft transport, also at the addresses in ``book``."""
        peer_id = ID.from_base58(peer)
        if addresses := self.book.addresses(peer_id):
            # py-libp2p forgets addresses two hours after a connection (upstream fault 15), so add them again.
            self._peerstore.add_addrs(peer_id, addresses, PERMANENT_ADDR_TTL)
        await self._adapter.connect(peer, timeout_s)

    async def connect(
        self,
        peer: PeerID,
        addresses: Sequence[Multiaddr] = (),
        *,
        timeout_s: float,
        is_remembered: bool = True,
    ) -> None:
        """Connect to ``peer`` unless it is connected, at ``addresses`` or at a known address.

        Raises:
            DialFailed: no address answered within ``timeout_s``.

        """
        peer_id = ID.from_base58(str(peer))
        known = self._learnt_addresses(peer_id)
        if addresses:
            self._peerstore.add_addrs(peer_id, addresses, PERMANENT_ADDR_TTL)
        try:
            await self.dial(ServerID(str(peer)), timeout_s)
        except PeerUnreachable as error:
            raise DialFailed(str(error)) from error
        finally:
            if not is_remembered:
                self._forget_addresses(peer_id)
                self._peerstore.add_addrs(peer_id, known, PERMANENT_ADDR_TTL)

    async def check_address(self, peer: PeerID, address: Multiaddr, *, timeout_s: float) -> None:
        """Connect to ``peer`` at ``address`` or at a known address.

        py-libp2p does not say which address a connection uses, so any connection is accepted.

        Raises:
            DialFailed: no address answered within ``timeout_s``.

        """
        await self.connect(peer, [address], timeout_s=timeout_s, is_remembered=False)

    def _learnt_addresses(self, peer_id: ID) -> list[Multiaddr]:
        try:
            return list(self._peerstore.addrs(peer_id))
        except PeerStoreError:
            return []

    def _forget_addresses(self, peer_id: ID) -> None:
        with suppress(PeerStoreError):  # py-libp2p clears expired addresses, too, but then raises.
            self._peerstore.clear_addrs(peer_id)

    def set_addresses(self, peer: PeerID, addresses: Sequence[Multiaddr]) -> None:
        """Replace the addresses of ``peer``; without addresses, forget also those it announced."""
        peer_id = ID.from_base58(str(peer))
        self.book.set(peer_id, addresses)
        if not addresses:
            self._forget_addresses(peer_id)
