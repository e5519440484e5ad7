"""Multiaddrs of peers. Each ends in a peer ID, except a cluster name.

A cluster name is ``/dnsaddr/NAME`` without an ID. It stands for every peer in its TXT records.
"""

from collections.abc import Iterable

from pinstate.multiaddr_check import parse_multiaddr
from raft_over_libp2p.host.endpoint import dnsaddr_name, why_cannot_dial, without_peer_id


def split_peer_address(text: str) -> tuple[str, str]:
    """Split ``/ip4/.../tcp/.../p2p/<ID>`` into the peer ID and the address, which has no ID at its end.

    Raises:
        ValueError: ``text`` is not such a multiaddr.

    """
    expected = "expected a multiaddr such as /ip4/10.0.0.1/tcp/9096/p2p/12D3Koo..."
    try:
        normal = str(parse_multiaddr(text))
    except ValueError as error:
        raise ValueError(f"{error}; {expected}") from error
    address = without_peer_id(normal)
    if address in {"", normal}:
        raise ValueError(f"{text!r} does not end in a peer's ID; {expected}")
    return normal.rpartition("/")[2], address


def split_peer_addresses(texts: Iterable[str]) -> list[tuple[str, str]]:
    """Split each of ``texts`` with :func:`split_peer_address`, and leave out cluster names."""
    return [split_peer_address(text) for text in texts if not is_cluster_name(text)]


def is_cluster_name(text: str) -> bool:
    """Tell whether ``text`` is a valid ``/dnsaddr/NAME`` without a peer ID."""
    return text == f"/dnsaddr/{dnsaddr_name(text)}" and is_valid_in_go(text)


def is_valid_in_go(text: str) -> bool:
    """Tell whether Go peers accept ``text`` as a multiaddr."""
    # The multiaddr package does not know some of the protocols that follow /udp.
    if text.startswith("/") and "/udp/" in text:
        return True
    try:
        parse_multiaddr(text)
    except ValueError:
        return False
    return True


def dialable_peer_address(text: str) -> str:
    """Check a peer's multiaddr that a user gave, and return it with a single peer ID at its end.

    Raises:
        ValueError: it is malformed, has no peer ID, or has a transport that is not supported.

    """
    peer, address = split_peer_address(text)
    if unsupported := why_cannot_dial(address):
        raise ValueError(f"{text}: {unsupported}")
    return f"{address}/p2p/{peer}"


def with_one_peer_id(normal: str) -> str:
    """Return the multiaddr ``normal`` with only the last of the peer IDs at its end.

    Other programs may append their ID to an announced address that already ends in it.
    """
    address = without_peer_id(normal)
    return normal if address == normal else f"{address}/p2p/{normal.rpartition('/')[2]}"
