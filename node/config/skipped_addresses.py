"""The addresses in the files of Go peers that this program skips with a warning.

These are the valid addresses of other transports, such as QUIC, and those that Go skips too.
"""

from collections.abc import Callable, Mapping
from typing import Final

from node.config.peer_multiaddr import dialable_peer_address, is_cluster_name, is_valid_in_go
from raft_over_libp2p.host.endpoint import why_cannot_dial, why_cannot_listen

_MAX_ADDRESS_CHARS: Final = 1024
_WILDCARDS: Final = {"ip4": "0.0.0.0", "ip6": "::"}  # noqa: S104 - only compared


def is_peer_address(text: str) -> bool:
    """Tell whether ``text`` is a cluster name, or a dialable multiaddr with a peer ID."""
    if not text.startswith("/") or len(text) > _MAX_ADDRESS_CHARS:
        return False
    try:
        return is_cluster_name(text) or bool(dialable_peer_address(text))
    except ValueError:
        return False


def without_covered(addresses: tuple[str, ...]) -> tuple[str, ...]:
    """Drop each listen address whose port is also bound by a wildcard address such as 0.0.0.0.

    Go listens on both with SO_REUSEPORT. Here the second one would find the port taken.
    """

    def is_covered(address: str) -> bool:
        _, kind, _, *rest = address.split("/")
        wildcard = "/".join(("", kind, _WILDCARDS.get(kind, ""), *rest))
        return wildcard != address and wildcard in addresses and rest[:2] != ["tcp", "0"]

    return tuple(address for address in addresses if not is_covered(address))


def _cannot_listen(text: str) -> bool:
    return bool(why_cannot_listen(text)) and is_valid_in_go(text)


SKIPPED_IN: Final[Mapping[str, Callable[[str], bool]]] = {
    "cluster.listen_multiaddress": _cannot_listen,
    "--listen": _cannot_listen,
    "cluster.announce_multiaddress": lambda t: bool(why_cannot_dial(t)) and is_valid_in_go(t),
    "cluster.peer_addresses": lambda text: not is_peer_address(text) and is_valid_in_go(text),
}
"""Maps each setting or option with swarm addresses to a function that tells whether to skip an address."""
