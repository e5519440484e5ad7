"""Keeps the swarm's address book, the peerstore file and the addresses in the log consistent.

Released programs import ``Peerstore`` and ``own_addresses`` from this module, so it exports them too.
"""

from __future__ import annotations

import logging
import math
import threading
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, cast

import trio
from multiaddr import Multiaddr

from keys.peer_id import PeerID
from node import limits
from node.config.peer_multiaddr import split_peer_address
from node.consensus_config import DIAL_TIMEOUT_S
from node.swarm.own_addresses import own_addresses, reach_rank
from node.swarm.peerstore import Peerstore
from pinstate.multiaddr_check import parse_multiaddr
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.threads import run_in_thread

if TYPE_CHECKING:
    from node.swarm.plain_host import PlainHost
    from raft_over_libp2p.host.host import PeerSwarm

# Released programs import ``Peerstore`` and ``own_addresses`` from this module.
__all__ = ["NoAddresses", "Peerstore", "SwarmAddresses", "own_addresses"]

logger = logging.getLogger(__name__)


class SwarmAddresses:
    """The addresses of peers, in a swarm and a peerstore file.

    Addresses of other peers are multiaddr bytes that end in ``/p2p/<ID>``.
    """

    def __init__(
        self,
        swarm: PeerSwarm | PlainHost,
        peerstore: Peerstore,
        peerstore_file: Path,
        *,
        dial_timeout_s: float = DIAL_TIMEOUT_S,
    ) -> None:
        """Add ``peerstore`` to the address book of ``swarm``, and write changes to the file.

        If ``peerstore`` has an address of this peer, it is the last one in the log.
        """
        self.own: tuple[str, ...] = ()
        """This peer's addresses, best first, without its ID. The daemon sets them."""
        self.dial_timeout_s = dial_timeout_s
        self._swarm = swarm
        self._file = peerstore_file
        self._own_id = str(swarm.peer_id)
        self.logged_own = next(iter(peerstore.addresses.get(self._own_id, ())), None)
        """This peer's address in the log, without its ID; None if the log has none."""
        self._peerstore = self._saved = peerstore
        self._is_saving = threading.Lock()
        self._is_changed: trio.Event | None = None
        """Wakes :meth:`keep_saving` after a change. None while that method is not running."""
        if peerstore.cluster_names:
            swarm.book.cluster_names = tuple(map(Multiaddr, peerstore.cluster_names))
        for peer in peerstore.addresses:
            self._update_swarm(peer)

    def lines(self) -> tuple[str, ...]:
        """Return the full multiaddrs of the other peers, and the cluster names."""
        return self._peerstore.without(self._own_id).lines()

    def own_lines(self) -> tuple[str, ...]:
        """Return the full multiaddrs of this peer, best first."""
        return tuple(f"{address}/p2p/{self._own_id}" for address in self.own)

    def listening(self) -> tuple[str, ...]:
        """Return the addresses that the swarm listens on, with one for each network interface."""
        return own_addresses((), map(str, cast("PeerSwarm", self._swarm).listen_addrs))

    async def listen(
        self, multiaddrs: Sequence[str], *, announced: Sequence[str], hidden: Sequence[str]
    ) -> None:
        """Make the swarm listen on ``multiaddrs``, too, and update ``own`` (:func:`own_addresses`).

        Raises:
            ListenFailed: one address failed, and nothing was changed.

        """
        swarm = cast("PeerSwarm", self._swarm)  # The owner of a plain host makes it listen.
        await swarm.listen([Multiaddr(address) for address in multiaddrs])
        self.own = own_addresses(announced, map(str, swarm.listen_addrs), hidden)
        swarm.advertise(map(Multiaddr, self.own))

    async def reach(
        self, peer: PeerID, multiaddr: bytes | None, *, timeout_s: float = math.inf
    ) -> None:
        """Connect to ``peer`` at ``multiaddr``, or at a known address; store nothing.

        The dial ends after ``dial_timeout_s``, or after ``timeout_s`` if that is less.

        Raises:
            DialFailed: no peer, or another one, answers there.

        """
        timeout_s = min(timeout_s, self.dial_timeout_s)
        if multiaddr is None:
            await self._swarm.connect(peer, timeout_s=timeout_s)
        else:
            _, address = split_peer_address(str(Multiaddr(multiaddr)))
            await self._swarm.check_address(peer, Multiaddr(address), timeout_s=timeout_s)

    def is_relayed(self, peer: PeerID) -> bool:
        """Tell whether ``peer`` is connected only through a relay."""
        return str(peer) in cast("PeerSwarm", self._swarm).circuits.relays()

    async def first_reachable(self, peer: PeerID, addresses: Iterable[str]) -> bytes | None:
        """Return the first one of ``addresses`` at which ``peer`` proves its identity.

        Args:
            peer: the wanted peer.
            addresses: multiaddrs without its ID. Public ones are tried first, and loopback last.

        """
        found: list[bytes] = []

        async def check(address: str) -> None:
            try:
                multiaddr = parse_multiaddr(f"{address}/p2p/{peer}").to_bytes()
                await self.reach(peer, multiaddr)
            except (DialFailed, ValueError) as error:  # other peers name any addresses
                logger.debug("%s is not at %s: %s", peer, address, error)
            else:
                found.append(multiaddr)
                nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for address in sorted(dict.fromkeys(addresses), key=reach_rank):
                nursery.start_soon(check, address)
                await trio.sleep(limits.CHECK_STAGGER_S)
        return found[0] if found else None

    def remember(self, peer: PeerID, multiaddr: bytes) -> None:
        """Store ``multiaddr`` as the first address of ``peer``, and keep the older ones.

        It is durable on return, unless :meth:`keep_saving` runs. On a full disk, the next change writes it.
        """
        try:
            name, address = split_peer_address(str(Multiaddr(multiaddr)))
        except ValueError as error:
            logger.warning("ignoring a malformed address in the log: %s", error)
            return
        if name == self._own_id:
            self.logged_own = address
        self._replace(self._peerstore.with_first(str(peer), address))
        self._update_swarm(str(peer))

    def forget(self, peer: PeerID) -> None:
        """Delete the addresses of ``peer``; durability is that of :meth:`remember`."""
        if str(peer) == self._own_id:
            self.logged_own = None
        self._replace(self._peerstore.without(str(peer)))
        self._update_swarm(str(peer))

    def known(self, peer: PeerID) -> bytes | None:
        """Return the first address of ``peer``."""
        addresses = self._peerstore.addresses.get(str(peer), ())
        if str(peer) == self._own_id:
            addresses = self.own
        return Multiaddr(f"{addresses[0]}/p2p/{peer}").to_bytes() if addresses else None

    def _replace(self, peerstore: Peerstore) -> None:
        if peerstore.lines() == self._peerstore.lines():
            return
        self._peerstore = peerstore
        if self._is_changed is None:
            self.save()
        else:
            self._is_changed.set()

    def save(self) -> None:
        """Block until all earlier changes are durable, or their write has failed. Any thread may call it."""
        with self._is_saving:
            if (peerstore := self._peerstore) is self._saved:
                return
            self._saved = peerstore
            try:
                peerstore.write(self._file)
            except OSError as error:
                logger.error("cannot write %s: %s", self._file, error)  # noqa: TRY400

    async def keep_saving(self, task_status: trio.TaskStatus[None]) -> None:
        """Write the changes in a thread until cancelled, so that the event loop waits for no disk.

        A restart applies no entry again that a database or a snapshot covers. So their writer must
        call :meth:`save` first.
        """
        self._is_changed = trio.Event()
        task_status.started()
        try:
            while True:
                await self._is_changed.wait()
                self._is_changed = trio.Event()
                await run_in_thread(self.save)
        finally:
            self._is_changed = None
            with trio.CancelScope(shield=True):
                await run_in_thread(self.save)

    def _update_swarm(self, peer: str) -> None:
        if peer != self._own_id:
            addresses = [Multiaddr(text) for text in self._peerstore.addresses.get(peer, ())]
            self._swarm.set_addresses(PeerID.parse(peer), addresses)


class NoAddresses:
    """Stores no addresses, for a transport that needs none. Every peer counts as reachable."""

    async def reach(self, peer: PeerID, multiaddr: bytes | None, *, timeout_s: float) -> None:
        pass

    def remember(self, peer: PeerID, multiaddr: bytes) -> None:
        pass

    def forget(self, peer: PeerID) -> None:
        pass

    def known(self, _peer: PeerID) -> bytes | None:
        return None
