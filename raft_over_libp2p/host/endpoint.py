"""Knows which multiaddrs the host can dial, and on which it can listen. No other module decides that.

| Address | Dial | Listen |
| --- | --- | --- |
| ``/ip4|ip6|dns|dns4|dns6/HOST/tcp/PORT`` | yes | yes |
| the same with ``/ws`` | yes | yes |
| the same with ``/wss``, ``/tls/ws`` or ``/tls/sni/NAME/ws`` | yes | no |
| ``/dnsaddr/NAME`` | yes | no |

These are the addresses of IPFS Cluster. The functions take the text of a valid multiaddr, with or
without a peer ID. This module does not import libp2p, so fast commands can use it.
"""

import re
from dataclasses import dataclass
from typing import Final

_PEER_ID: Final = re.compile(r"/(p2p|ipfs)/[0-9A-Za-z]{32,}$")
_DNSADDR: Final = re.compile(r"/dnsaddr/([^/]+)")
_ENDPOINT: Final = re.compile(
    r"/(?:ip4|ip6|dns|dns4|dns6)/(?P<host>[^/]+)/tcp/(?P<port>[0-9]{1,5})"
    r"(?P<websocket>/ws|(?P<tls>/wss|/tls/ws|/tls/sni/(?P<sni>[^/]+)/ws))?"
)
_UNSUPPORTED: Final = {
    "p2p-circuit": "a relay",
    "webtransport": "WebTransport",
    "webrtc": "WebRTC",
    "webrtc-direct": "WebRTC",
    "p2p-webrtc-direct": "WebRTC",
    "quic": "QUIC",
    "quic-v1": "QUIC",
}
"""Maps an unsupported protocol to its name in messages. The first entry that matches an address is used."""


@dataclass(frozen=True, slots=True)
class SwarmEndpoint:
    """A host and TCP port, and the layers (TLS, WebSocket) between TCP and libp2p."""

    host: str
    port: int
    is_websocket: bool = False
    tls_name: str | None = None
    """The name that the server's certificate must have; None without TLS."""


def endpoint_of(address: str) -> SwarmEndpoint | None:
    """Return the TCP port that ``address`` names; None for ``/dnsaddr`` and unsupported addresses."""
    found = _ENDPOINT.fullmatch(without_peer_id(address))
    if found is None:
        return None
    tls_name = (found["sni"] or found["host"]) if found["tls"] else None
    return SwarmEndpoint(found["host"], int(found["port"]), bool(found["websocket"]), tls_name)


def dnsaddr_name(address: str) -> str | None:
    """Return the NAME of ``/dnsaddr/NAME``; None for any other address."""
    found = _DNSADDR.fullmatch(without_peer_id(address))
    return found[1] if found else None


def why_cannot_dial(address: str) -> str | None:
    """Return why the host cannot dial ``address``, with the name of its transport; None if it can."""
    if endpoint_of(address) or dnsaddr_name(address):
        return None
    return f"{_transport_name(address)} is not supported, only TCP, WebSocket and /dnsaddr"


def why_cannot_listen(address: str) -> str | None:
    """Return why the host cannot listen on ``address``; None if it can."""
    endpoint = endpoint_of(address)
    if endpoint is None:
        return f"{_transport_name(address)} is not supported for listening, only TCP and WebSocket"
    if endpoint.tls_name is not None:
        return (
            "WebSocket with TLS is not supported for listening; listen on /ws behind a proxy that "
            "has the certificate, and announce the proxy's address"
        )
    return None


def is_same_port(one: str, other: str) -> bool:
    """Tell whether the addresses name the same host and TCP port. Port 0 means any free port."""
    first, second = endpoint_of(one), endpoint_of(other)
    if first is None or second is None or first.port == 0:
        return False
    return (first.host, first.port) == (second.host, second.port)


def without_peer_id(address: str) -> str:
    """Return ``address`` without the ``/p2p/<ID>`` or ``/ipfs/<ID>`` at its end, even if repeated."""
    while found := _PEER_ID.search(address):
        address = address[: found.start()]
    return address


def _transport_name(address: str) -> str:
    if dnsaddr_name(address):
        return "/dnsaddr"
    parts = without_peer_id(address).split("/")[1:]
    if parts[:1] == ["unix"]:
        return "a Unix socket"
    for protocol, name in _UNSUPPORTED.items():
        if protocol in parts[:1] + parts[2:]:  # The second part is a host's name.
            return name
    if "tcp" in parts[2:-2]:
        return f"/{'/'.join(parts[parts.index('tcp', 2) + 2 :])} on TCP"
    return "UDP" if "udp" in parts[2:] else "an address other than /ip4|ip6|dns/HOST/tcp/PORT"
