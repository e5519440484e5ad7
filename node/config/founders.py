"""Checks the addresses in ``consensus.raft_node.founders``, and gives them a form in which they compare."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from raft_over_libp2p.host.endpoint import endpoint_of, why_cannot_dial, without_peer_id

FOUNDERS: Final = "consensus.raft_node.founders"
MAX_FOUNDERS: Final = 32
MAX_ADDRESS_CHARS: Final = 300
_EVERY_INTERFACE: Final = {"0.0.0.0", "::"}  # noqa: S104 - only compared


def place_of(multiaddr: str) -> str:
    """Return ``multiaddr`` without a peer ID, and with its host's name in lower case."""
    return without_peer_id(multiaddr).lower()


def is_dns_name(address: str) -> bool:
    """Tell whether ``address`` is a port of a host that DNS finds."""
    return address.startswith("/dns") and endpoint_of(address) is not None


def dns_names_of(multiaddrs: Iterable[str]) -> list[str]:
    """Return the DNS names among the announced ``multiaddrs`` of a peer, in their order."""
    return list(dict.fromkeys(filter(is_dns_name, map(place_of, multiaddrs))))


def entries_of(multiaddrs: Iterable[str]) -> tuple[str, ...]:
    """Return the list in a form that does not depend on its order."""
    return tuple(sorted(map(place_of, multiaddrs)))


def founder_problems(multiaddrs: Sequence[str]) -> Iterator[str]:
    """Yield each reason why ``multiaddrs``, which are well-formed, cannot be a list of founders."""
    entries = entries_of(multiaddrs)
    if len(entries) == 1 or len(entries) > MAX_FOUNDERS:
        yield f"needs from 2 to {MAX_FOUNDERS} addresses, and every peer gets the same ones"
        return
    for entry in dict.fromkeys(entries):
        endpoint = endpoint_of(entry)
        if len(entry) > MAX_ADDRESS_CHARS:
            yield f"an address has more than {MAX_ADDRESS_CHARS} characters"
        elif endpoint is None:
            why = why_cannot_dial(entry) or "an entry must lead to one peer, so write its port"
            yield f"{entry}: {why}"
        elif endpoint.host in _EVERY_INTERFACE or endpoint.port == 0:
            yield f"{entry} can only be listened on; write the address at which others reach the peer"
        elif entries.count(entry) > 1:
            yield f"{entry} is named twice"
