"""Connects a swarm to peers, and checks the addresses of peers.

This dialler replaces py-libp2p's, in which (numbers of docs/internals/upstream.md) one failed dial blocks
the peer for 60 s (3), an address that does not answer delays a dial for minutes (4), every dial
takes 250 ms or more (5), addresses are forgotten after two hours (15), and a lost connection
counts as open for a while (16).
"""

import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from typing import Final, cast

import trio
from libp2p.abc import IRawConnection, ITransport
from libp2p.network.swarm import Swarm
from libp2p.peer.id import ID
from libp2p.peer.peerstore import PeerStoreError
from libp2p.security.noise.exceptions import PeerIDMismatchesPubkey
from multiaddr import Multiaddr

from raft_over_libp2p.host import dnsaddr, limits
from raft_over_libp2p.host.connections import direct_connection
from raft_over_libp2p.host.endpoint import dnsaddr_name, why_cannot_dial, without_peer_id
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.host.private_network import NotInThisNetwork
from raft_over_libp2p.host.tcp import CannotConnect
from raft_over_libp2p.transport.boundary import Boundary, causes_of

_ACTUAL_PEER: Final = re.compile(r"(?:remote_peer_id_from_pubkey=|got )(\w+)")
"""py-libp2p gives the peer ID that answered only in the messages of its Noise and TLS errors."""
DIALLING: Final = Boundary(lambda error: DialFailed(root_cause(error)))
"""Raises every error of a dial or a handshake as ``DialFailed``."""


class AddressBook:
    """The addresses of peers, as configured or learnt from the cluster. They do not expire."""

    def __init__(self) -> None:
        self.cluster_names: tuple[Multiaddr, ...] = ()
        """Addresses of the form ``/dnsaddr/NAME`` whose records may name any peer."""
        self._addresses: dict[ID, tuple[Multiaddr, ...]] = {}

    def set(self, peer: ID, addresses: Iterable[Multiaddr]) -> None:
        """Replace the addresses of ``peer``; an empty set removes the peer.

        Raises:
            ValueError: the book is full.

        """
        kept = tuple(dict.fromkeys(_without_peer_id(address) for address in addresses))
        if not kept:
            self._addresses.pop(peer, None)
            return
        if peer not in self._addresses and len(self._addresses) >= limits.MAX_PEERS:
            raise ValueError(f"the address book is full: it has {limits.MAX_PEERS} peers")
        self._addresses[peer] = kept[: limits.MAX_ADDRESSES_PER_PEER]

    def add(self, peer: ID, addresses: Iterable[Multiaddr]) -> None:
        """Add ``addresses`` before the known ones of ``peer``."""
        self.set(peer, (*addresses, *self.addresses(peer)))

    def addresses(self, peer: ID) -> tuple[Multiaddr, ...]:
        """Return the addresses of ``peer``, best first, without its peer ID."""
        return self._addresses.get(peer, ())


class Dialler:
    """Connects one swarm to peers."""

    def __init__(self, swarm: Swarm, book: AddressBook) -> None:
        """Dial from ``swarm`` to the addresses in ``book``, and then to those in its peerstore."""
        self.look_up_txt: dnsaddr.LookUp = dnsaddr.look_up_txt
        self.dial_relayed: Callable[[ID], Awaitable[dict[str, str]]] | None = None
        """Tries to connect through a relay, and returns the reasons why relays failed."""
        self._swarm = swarm
        self._book = book
        self._dialling: dict[ID, trio.Event] = {}

    def is_connected(self, peer: ID) -> bool:
        """Tell whether an open connection to ``peer`` exists."""
        return any(not connection.is_closed for connection in self._swarm.get_connections(peer))

    async def connect(
        self, peer: ID, addresses: Sequence[Multiaddr] = (), *, timeout_s: float
    ) -> None:
        """Connect to ``peer`` unless it is connected; try ``addresses`` first, and a relay last.

        Raises:
            DialFailed: no address answered within ``timeout_s``.

        """
        failures: dict[str, str] = {}
        wanted: list[Multiaddr] | None = None
        with trio.move_on_after(timeout_s):
            # Only one task dials a peer at a time. The others wait and then check again.
            while peer in self._dialling:
                await self._dialling[peer].wait()
            if self.is_connected(peer):
                return
            wanted = self._candidates(peer, addresses)
            done = self._dialling[peer] = trio.Event()
            try:
                await self._dial_any_way(peer, wanted, failures)
            finally:
                del self._dialling[peer]
                done.set()
        if self.is_connected(peer):
            return
        if failures:
            raise _dial_failed(failures)
        if wanted == []:
            raise DialFailed(f"no addresses known for {peer}")
        raise DialFailed(f"timed out after {timeout_s:.2g} s")

    async def connect_directly(self, peer: ID, *, timeout_s: float) -> None:
        """Connect to ``peer`` at its known addresses, unless it has a direct connection.

        Raises:
            DialFailed: no address answered within ``timeout_s``.

        """
        failures: dict[str, str] = {}
        if direct_connection(self._swarm, peer) is None:
            with trio.move_on_after(timeout_s):
                await self._try_all(peer, self._candidates(peer, ()), self._dial, failures)
        if direct_connection(self._swarm, peer) is None:
            raise _dial_failed(failures)

    def _candidates(self, peer: ID, given: Sequence[Multiaddr]) -> list[Multiaddr]:
        usable = dict.fromkeys((*self.addresses(peer, given), *self._book.cluster_names))
        # Fall back to unsupported addresses only if there are no others, so that the error says why they
        # cannot be dialled.
        return list(usable or (*given, *self._book.addresses(peer)))

    async def _dial_any_way(
        self, peer: ID, addresses: Sequence[Multiaddr], failures: dict[str, str]
    ) -> None:
        """Dial ``addresses``. Ask the relays, too, as soon as those have failed or are slow."""
        has_failed = trio.Event()

        async def dial_directly() -> None:
            if await self._try_all(peer, addresses, self._dial, failures):
                nursery.cancel_scope.cancel()
            has_failed.set()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(dial_directly)
            with trio.move_on_after(limits.RELAY_AFTER_S):
                await has_failed.wait()
            await trio.lowlevel.checkpoint_if_cancelled()
            if self.dial_relayed is not None and not self.is_connected(peer):
                failures.update(await self.dial_relayed(peer))
                if self.is_connected(peer):
                    nursery.cancel_scope.cancel()

    async def check_address(self, peer: ID, address: Multiaddr, *, timeout_s: float) -> None:
        """Check that ``peer`` answers at ``address`` and has the private key of its ID.

        If ``peer`` has no direct connection, the new one is kept. An existing connection proves
        nothing about ``address``, so then a second connection is made, and closed after the handshake.

        Raises:
            DialFailed: no peer, or another one, answers at ``address``.

        """
        attempt = self._shake_hands if direct_connection(self._swarm, peer) else self._dial
        failures: dict[str, str] = {}
        with trio.move_on_after(timeout_s):
            if await self._try_all(peer, [address], attempt, failures):
                return
            raise _dial_failed(failures)
        raise DialFailed(f"{address}: no answer within {timeout_s:g} s")

    async def identify(self, address: Multiaddr, *, timeout_s: float) -> ID:
        """Return the peer that proves its identity at ``address``, which may be this one. Keep no connection.

        Raises:
            DialFailed: no peer of this network answers there.

        """
        with trio.move_on_after(timeout_s), DIALLING:
            async with self._raw_connection(address) as raw:
                # py-libp2p's upgrader needs the ID in advance, but its Noise handshake does not.
                security = self._swarm.upgrader.security_multistream
                return (await security.secure_outbound(raw, cast("ID", None))).get_remote_peer()
        raise DialFailed(f"no answer within {timeout_s:g} s")

    async def resolve(self, name: str, peer: ID | None = None) -> list[str]:
        """Return the addresses behind ``/dnsaddr/<name>`` of ``peer`` or of all peers, with their IDs.

        Raises:
            DialFailed: no address was found.

        """
        return await dnsaddr.resolve(name, None if peer is None else str(peer), self.look_up_txt)

    def addresses(self, peer: ID, given: Sequence[Multiaddr] = ()) -> list[Multiaddr]:
        """Return the addresses at which ``peer`` is dialled: those ``given``, then the known ones."""
        learnt: Sequence[Multiaddr]
        try:
            # The peer itself named them, up to 1000.
            learnt = self._swarm.peerstore.addrs(peer)[: limits.MAX_ADDRESSES_PER_PEER]
        except PeerStoreError:
            learnt = ()
        if not all(map(_is_loopback, learnt)):
            # A peer names loopback addresses, too, at which another peer answers on this machine.
            learnt = [address for address in learnt if not _is_loopback(address)]
        wanted = (*given, *self._book.addresses(peer), *learnt)
        unique = dict.fromkeys(_without_peer_id(address) for address in wanted)
        usable = [a for a in unique if why_cannot_dial(str(a)) is None]
        return usable[: limits.MAX_ADDRESSES_PER_PEER]

    async def _try_all(
        self,
        peer: ID,
        addresses: Sequence[Multiaddr],
        attempt: Callable[[ID, Multiaddr], Awaitable[None]],
        failures: dict[str, str],
    ) -> bool:
        """Try ``addresses``, starting one every ``DIAL_STAGGER_S``. Return whether an attempt succeeded."""
        succeeded = trio.Event()
        async with trio.open_nursery() as nursery:

            async def try_one(address: Multiaddr, failed: trio.Event) -> None:
                if await self._try(peer, address, attempt, failures):
                    succeeded.set()
                    failures.clear()
                    nursery.cancel_scope.cancel()
                failed.set()

            for address in addresses:
                failed = trio.Event()
                nursery.start_soon(try_one, address, failed)
                with trio.move_on_after(limits.DIAL_STAGGER_S):
                    await failed.wait()
        return succeeded.is_set()

    async def _try(
        self,
        peer: ID,
        address: Multiaddr,
        attempt: Callable[[ID, Multiaddr], Awaitable[None]],
        failures: dict[str, str],
    ) -> bool:
        """Try ``address``, or the addresses that a ``/dnsaddr`` resolves to.

        Record errors in ``failures``.
        """
        text = str(address)
        if unsupported := why_cannot_dial(text):
            failures[text] = unsupported
            return False
        failures[text] = "no answer in time"
        try:
            if (name := dnsaddr_name(text)) is None:
                with DIALLING:
                    await attempt(peer, address)
                return True
            found = (await self.resolve(name, peer))[: limits.MAX_ADDRESSES_PER_PEER]
        except DialFailed as error:
            failures[text] = str(error)
            return False
        failures.pop(text, None)
        resolved = [Multiaddr(without_peer_id(line)) for line in found]
        return await self._try_all(peer, resolved, attempt, failures)

    async def _dial(self, peer: ID, address: Multiaddr) -> None:
        gate = self._swarm.connection_gate
        # The gate looks up host names, so it is asked only if the program has given it rules.
        if (gate.allow_list or gate.deny_list) and not await gate.is_allowed(address):
            raise DialFailed("the host's connection gate refuses this address")
        self._swarm.unblock_peer(peer)
        await self._swarm.dial_addr(address, peer)

    async def _shake_hands(self, peer: ID, address: Multiaddr) -> None:
        async with self._raw_connection(address) as raw:
            await self._swarm.upgrader.upgrade_security(raw, is_initiator=True, peer_id=peer)

    @asynccontextmanager
    async def _raw_connection(self, address: Multiaddr) -> AsyncIterator[IRawConnection]:
        transport = cast("ITransport", self._swarm.transport_manager.transport_for_dialing(address))
        raw = await transport.dial(address)
        try:
            yield raw
        finally:
            with trio.CancelScope(shield=True):
                await raw.close()


def _dial_failed(failures: dict[str, str]) -> DialFailed:
    return DialFailed("; ".join(f"{address}: {why}" for address, why in failures.items()))


def root_cause(error: BaseException) -> str:
    """Return the first cause of ``error`` as a text for an operator."""
    causes = causes_of(error)
    for cause in causes:
        if isinstance(cause, NotInThisNetwork | CannotConnect):
            return str(cause)
        if isinstance(cause, PeerIDMismatchesPubkey) or "Peer ID mismatch" in str(cause):
            actual = _ACTUAL_PEER.search(str(cause))
            return "another peer answers there" + (f": {actual[1]}" if actual else "")
    return str(causes[-1]) or type(causes[-1]).__name__


def _is_loopback(address: Multiaddr) -> bool:
    return str(address).startswith(("/ip4/127.", "/ip6/::1/"))


def _without_peer_id(address: Multiaddr) -> Multiaddr:
    text = str(address)
    return Multiaddr(without_peer_id(text)) if "/p2p/" in text else address
