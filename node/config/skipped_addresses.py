"""The addresses in the files of Go peers that this program skips with a warning.

These are the valid addresses of other transports, such as QUIC, and those that Go skips too.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from node.config.peer_multiaddr import dialable_peer_address, is_cluster_name
from pinstate.multiaddr_check import parse_multiaddr
from raft_over_libp2p.host.endpoint import why_cannot_dial, why_cannot_listen

_MAX_ADDRESS_CHARS: Final = 1024
_WILDCARDS: Final = {"ip4": "0.0.0.0", "ip6": "::"}  # noqa: S104 - only compared


def is_peer_address(text: str) -> bool:
    """Tell whether ``text`` says where this peer can dial another one, and which one."""
    if not text.startswith("/") or len(text) > _MAX_ADDRESS_CHARS:
        return False
    try:
        return is_cluster_name(text) or bool(dialable_peer_address(text))
    except ValueError:
        return False


def without_covered(addresses: tuple[str, ...]) -> tuple[str, ...]:
    """Leave out each address to listen on for which a wildcard, such as 0.0.0.0, has the same port.

    Go listens on both with SO_REUSEPORT. Here the second one would find the port taken.
    """

    def is_covered(address: str) -> bool:
        _, kind, _, *rest = address.split("/")
        wildcard = "/".join(("", kind, _WILDCARDS.get(kind, ""), *rest))
        return wildcard != address and wildcard in addresses and rest[:2] != ["tcp", "0"]

    return tuple(address for address in addresses if not is_covered(address))


def _is_valid_in_go(text: str) -> bool:
    if text.startswith("/") and "/udp/" in text:  # The package multiaddr lacks some later parts.
        return True
    try:
        parse_multiaddr(text)
    except ValueError:
        return False
    return True


def _cannot_listen(text: str) -> bool:
    return bool(why_cannot_listen(text)) and _is_valid_in_go(text)


SKIPPED_IN: Final[Mapping[str, Callable[[str], bool]]] = {
    "cluster.listen_multiaddress": _cannot_listen,
    "--listen": _cannot_listen,
    "cluster.announce_multiaddress": lambda t: bool(why_cannot_dial(t)) and _is_valid_in_go(t),
    "cluster.peer_addresses": lambda text: not is_peer_address(text) and _is_valid_in_go(text),
}
"""For each setting or option with addresses of the swarm, the test whether one is skipped."""
