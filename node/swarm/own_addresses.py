"""Finds the addresses at which other peers can reach this one."""

import ipaddress
import socket
from collections.abc import Iterable, Sequence
from typing import Final

from multiaddr.utils import get_network_addrs

from raft_over_libp2p.host.endpoint import without_peer_id

LAST_ADDRESSES: Final = "last-addresses"
"""The file in a peer's folder that records the addresses of its last start."""
_EVERY_INTERFACE: Final = {"0.0.0.0": 4, "::": 6}  # noqa: S104 - compared, not bound
_FAMILIES: Final = {4: socket.AF_INET, 6: socket.AF_INET6}
_LOOPBACKS: Final = {4: "127.0.0.1", 6: "::1"}
_REMOTE_HOSTS: Final = {4: "192.0.2.1", 6: "2001:db8::1"}
"""Addresses reserved for documentation. The route to them is the default route. Nothing is sent."""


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
    own = list(dict.fromkeys(map(without_peer_id, announced))) or sorted(found, key=reach_rank)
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


def reach_rank(address: str) -> int:
    """Return a sort key: names and public addresses come first, then private, loopback and link-local."""
    ip = _ip_of(address)
    if ip is None or ip.is_global:
        return 0
    return 3 if ip.is_link_local else 2 if ip.is_loopback else 1


def _ip_of(address: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    parts = address.split("/")
    if len(parts) < 3 or parts[1] not in {"ip4", "ip6"}:  # noqa: PLR2004
        return None
    return ipaddress.ip_address(parts[2])
