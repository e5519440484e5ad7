"""The addresses of this peer and of the other peers.

``Peerstore`` is IPFS Cluster's file of peer addresses. ``SwarmAddresses`` keeps this file, the
swarm's address book and the addresses in the log consistent. ``own_addresses`` finds the addresses
at which other peers can reach this one.
"""

from __future__ import annotations

import ipaddress
import logging
import math
import socket
import threading
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final, cast

import trio
from multiaddr import Multiaddr
from multiaddr.utils import get_network_addrs

from keys.peer_id import PeerID
from keys.private_file import replace_private_file
from node import limits
from node.config.document import decode_text
from node.config.folder import read_limited
from node.config.peer_multiaddr import is_cluster_name, split_peer_address
from node.config.skipped_addresses import is_peer_address
from node.consensus_config import DIAL_TIMEOUT_S
from node.errors import ConfigError
from pinstate.multiaddr_check import parse_multiaddr
from raft_over_libp2p.host.endpoint import without_peer_id
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.threads import run_in_thread

if TYPE_CHECKING:
    from node.swarm.plain_host import PlainHost
    from raft_over_libp2p.host.host import PeerSwarm


logger = logging.getLogger(__name__)

LAST_ADDRESSES: Final = "last-addresses"
"""The file in a peer's folder that records the addresses of its last start."""
_MAX_NAMED_LINES: Final = 10
_EVERY_INTERFACE: Final = {"0.0.0.0": 4, "::": 6}  # noqa: S104 - compared, not bound
_FAMILIES: Final = {4: socket.AF_INET, 6: socket.AF_INET6}
_LOOPBACKS: Final = {4: "127.0.0.1", 6: "::1"}
_REMOTE_HOSTS: Final = {4: "192.0.2.1", 6: "2001:db8::1"}
"""Addresses reserved for documentation. The route to them is the default route. Nothing is sent."""


@dataclass(frozen=True, slots=True)
class Peerstore:
    """The content of IPFS Cluster's ``peerstore`` file.

    The file has one multiaddr with ``/p2p/<peer ID>`` per line, in order of priority.
    """

    addresses: Mapping[str, tuple[str, ...]]
    """For each peer ID the multiaddrs without ``/p2p``, in order of priority."""
    cluster_names: tuple[str, ...] = ()
    """The lines of the form ``/dnsaddr/NAME``. Their records may name any peer."""
    skipped: tuple[str, ...] = field(default=(), compare=False)
    """Describes the lines of the file that this peer cannot use."""

    @staticmethod
    def of(lines: Iterable[str], *, source: Path | str) -> Peerstore:
        """Create a peerstore from full multiaddrs.

        Raises:
            ConfigError: a line is not a multiaddr that ends in ``/p2p/<peer ID>``.

        """
        found: dict[str, tuple[str, ...]] = {}
        names: dict[str, None] = {}
        for number, line in enumerate(lines, 1):
            if number > limits.MAX_PEER_ADDRESSES:
                raise ConfigError(source, "", f"has over {limits.MAX_PEER_ADDRESSES} addresses")
            if is_cluster_name(line):
                names[line] = None
                continue
            try:
                peer, address = split_peer_address(line)
            except ValueError as error:
                raise ConfigError(source, f"address {number}", str(error)) from error
            if address not in found.get(peer, ()):
                found[peer] = (*found.get(peer, ()), address)
        return Peerstore(found, tuple(names))

    @staticmethod
    def read(path: Path) -> Peerstore:
        """Read the file at ``path``; a missing file is an empty peerstore.

        As in Go, a line that is no address of a peer is skipped. The file may have a BOM, any line
        ending, and comments that begin with ``#``.

        Raises:
            ConfigError: the file cannot be read, or has too many addresses.

        """
        try:
            text = decode_text(read_limited(path))
        except FileNotFoundError:
            return Peerstore({})
        except OSError as error:
            raise ConfigError(path, "", f"cannot be read: {error.strerror}") from error
        usable, skipped = [], []
        for number, line in enumerate(text.splitlines(), 1):
            address = line.partition("#")[0].strip().removeprefix("\ufeff")
            if is_peer_address(address):
                usable.append(address)
            elif address:
                skipped.append(number)
        described = [f"line {number} of {path.name}" for number in skipped[:_MAX_NAMED_LINES]]
        if len(skipped) > _MAX_NAMED_LINES:
            described.append(f"{len(skipped) - _MAX_NAMED_LINES} more lines of {path.name}")
        return replace(Peerstore.of(usable, source=path), skipped=tuple(described))

    def write(self, path: Path) -> None:
        """Replace the file at ``path`` atomically, with mode 0600; it is durable on return.

        A snapshot may then cover the log entries that the addresses came from.
        """
        replace_private_file(path, "".join(f"{line}\n" for line in self.lines()))

    def lines(self) -> tuple[str, ...]:
        """Return the full multiaddrs, and then the cluster names."""
        full = (f"{one}/p2p/{peer}" for peer, known in self.addresses.items() for one in known)
        return (*full, *self.cluster_names)

    def merged(self, other: Peerstore) -> Peerstore:
        """Return the addresses of both, with those of this peerstore first."""
        return Peerstore.of((*self.lines(), *other.lines()), source="peerstore")

    def with_first(self, peer: str, address: str) -> Peerstore:
        """Return a copy in which ``address`` is the first one of ``peer``."""
        known = (address, *(a for a in self.addresses.get(peer, ()) if a != address))
        return replace(
            self, addresses={**self.addresses, peer: known[: limits.MAX_STORED_ADDRESSES]}
        )

    def without(self, peer: str) -> Peerstore:
        """Return a copy without ``peer``."""
        return replace(self, addresses={p: a for p, a in self.addresses.items() if p != peer})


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
            for address in sorted(dict.fromkeys(addresses), key=_rank):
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


def own_addresses(
    announced: Sequence[str], listening: Iterable[str], hidden: Sequence[str] = ()
) -> tuple[str, ...]:
    """Return this peer's addresses for other peers, best first, without the peer ID.

    Announced addresses keep their order. Without them, the result is the addresses that this
    peer listens on: public ones, then private ones, then loopback. An address that stands for
    every interface is replaced by those of the default route, of the other interfaces, and loopback.

    The ``hidden`` addresses and networks are left out. A peer needs an address to join and to report. So
    if all are hidden, the result is the first port on loopback, which tells nothing about this machine.
    """
    found = list(dict.fromkeys(one for address in listening for one in _concrete(address)))
    own = list(dict.fromkeys(map(without_peer_id, announced))) or sorted(found, key=_rank)
    shown = [address for address in own if not any(_hides(each, address) for each in hidden)]
    return tuple(shown or (f"/ip4/127.0.0.1/tcp/{one.partition('/tcp/')[2]}" for one in found[:1]))


def _hides(hidden: str, address: str) -> bool:
    """Tell whether ``hidden`` is ``address``, or a network (``/ip4/10.0.0.0/ipcidr/8``) that contains it."""
    network, bits = _ip_of(hidden), hidden.partition("/ipcidr/")[2]
    if network is None or not bits.isdigit() or int(bits) > network.max_prefixlen:
        return hidden == address
    ip = _ip_of(address)
    return ip is not None and ip in ipaddress.ip_network((network, int(bits)), strict=False)


def best_address(addresses: Sequence[str], *, towards: str = "") -> str | None:
    """Return the one of ``addresses`` that the peer at the address ``towards`` can reach.

    It is the source address of packets to that peer, so it is loopback for a peer on this machine.
    If ``addresses`` does not contain it, the first one is returned.
    """
    peer_ip = _ip_of(towards)
    source = _source_host(str(peer_ip), peer_ip.version) if peer_ip else None
    for address in addresses:
        if source is not None and str(_ip_of(address)) == source:
            return address
    return addresses[0] if addresses else None


def is_loopback(address: str) -> bool:
    """Tell whether only this machine can connect to ``address``."""
    ip = _ip_of(address)
    return ip.is_loopback if ip is not None else address.startswith("/dns4/localhost/")


def _concrete(address: str) -> list[str]:
    """Return ``address``, or one address per interface if it stands for every interface."""
    parts = address.split("/")
    version = _EVERY_INTERFACE.get(parts[2]) if len(parts) > 2 else None  # noqa: PLR2004 - "", ip4, host
    if version is None:
        return [address]
    default = _source_host(_REMOTE_HOSTS[version], version)
    hosts = (default, *get_network_addrs(version), _LOOPBACKS[version])
    return ["/".join((*parts[:2], host, *parts[3:])) for host in hosts if host is not None]


def _source_host(target: str, version: int) -> str | None:
    """Return the source address of packets to ``target``; None without a route."""
    try:
        with socket.socket(_FAMILIES[version], socket.SOCK_DGRAM) as probe:
            probe.connect((target, 9))  # for UDP this only looks up the route
            return str(probe.getsockname()[0])
    except OSError:
        return None


def _rank(address: str) -> int:
    ip = _ip_of(address)
    if ip is None or ip.is_global:
        return 0
    return 3 if ip.is_link_local else 2 if ip.is_loopback else 1


def _ip_of(address: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    parts = address.split("/")
    if len(parts) < 3 or parts[1] not in {"ip4", "ip6"}:  # noqa: PLR2004
        return None
    return ipaddress.ip_address(parts[2])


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
