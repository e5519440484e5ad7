"""Which multiaddrs can be dialled and listened on, and how the others are named."""

import pytest

from raft_over_libp2p.host.endpoint import (
    SwarmEndpoint,
    endpoint_of,
    why_cannot_dial,
    why_cannot_listen,
    without_peer_id,
)

A = "12D3KooWMouSYH5NswSHYzd2CaDBS7XPvHCyHswANCS2W24r74E6"


@pytest.mark.parametrize("suffix", ["", f"/p2p/{A}"])
@pytest.mark.parametrize(
    ("address", "expected", "can_listen"),
    [
        ("/ip4/10.0.0.1/tcp/1", SwarmEndpoint("10.0.0.1", 1), True),
        ("/dns/quic/tcp/1", SwarmEndpoint("quic", 1), True),
        ("/ip6/::1/tcp/1/ws", SwarmEndpoint("::1", 1, True), True),
        ("/dns4/a.test/tcp/443/wss", SwarmEndpoint("a.test", 443, True, "a.test"), False),
        ("/dns6/a.test/tcp/443/tls/ws", SwarmEndpoint("a.test", 443, True, "a.test"), False),
        (
            "/ip4/10.0.0.1/tcp/1/tls/sni/b.test/ws",
            SwarmEndpoint("10.0.0.1", 1, True, "b.test"),
            False,
        ),
        ("/dnsaddr/a.test", None, False),
    ],
)
def test_supported_address(address: str, expected, can_listen: bool, suffix: str) -> None:
    assert expected == endpoint_of(address + suffix)
    assert why_cannot_dial(address + suffix) is None
    assert can_listen == (why_cannot_listen(address + suffix) is None)


@pytest.mark.parametrize(
    ("address", "name"),
    [
        ("/ip4/10.0.0.1/udp/1/quic", "QUIC"),
        (f"/ip4/10.0.0.1/udp/1/quic-v1/p2p/{A}", "QUIC"),
        ("/ip4/10.0.0.1/udp/1/quic-v1/webtransport", "WebTransport"),
        ("/ip4/10.0.0.1/udp/1/webrtc-direct", "WebRTC"),
        (f"/ip4/10.0.0.1/tcp/1/p2p/{A}/p2p-circuit/p2p/{A}", "a relay"),
        (f"/p2p/{A}/p2p-circuit", "a relay"),
        ("/p2p-circuit", "a relay"),
        ("/ip4/10.0.0.1/udp/1/utp", "UDP"),
        ("/unix/run/quic", "a Unix socket"),
        ("/ip4/10.0.0.1/tcp/1/tls/http", "/tls/http on TCP"),
        ("/ip4/10.0.0.1", "an address other than /ip4|ip6|dns/HOST/tcp/PORT"),
    ],
)
def test_unsupported_address_is_named(address: str, name: str) -> None:
    assert str(why_cannot_dial(address)).startswith(f"{name} is not supported")
    assert str(why_cannot_listen(address)).startswith(f"{name} is not supported")


@pytest.mark.parametrize("suffix", ["", f"/p2p/{A}", f"/ipfs/{A}", f"/ipfs/{A}/p2p/{A}"])
def test_all_peer_ids_at_the_end_are_removed(suffix: str) -> None:
    assert "/dns/ipfs/tcp/1" == without_peer_id(f"/dns/ipfs/tcp/1{suffix}")
