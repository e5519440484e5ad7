"""Unusual origins and a false holder, to test which pins a Go peer can still list."""

PEER = "12D3KooWQVHH5M6nE71dHvAqcBFRb9VK3nFQBSVbYFaJpzGmzUwb"
ORIGINS = [
    f"/ip4/192.0.2.1/tcp/4001/p2p/{PEER}", f"/dnsaddr/東京.example/p2p/{PEER}", f"/ipfs/{PEER}",
    f"/ip6zone/eth0/ip6/fe80::1/udp/1/quic-v1/webtransport/p2p/{PEER}", "/unix/a b/c",
    f"/dns/a.example/tcp/443/tls/sni/b.example/ws/p2p/{PEER}/p2p-circuit/p2p/{PEER}",
    "/dns/a.example/tcp/80/http/http-path/a%2Fb%25", "/ip6/::ffff:192.0.2.1/tcp/0",
    "/onion3/vww6ybal4bd7szmgncyruucpgfkqahzddi37ktceo3ah7ngmcopnpyyd:1234", "/memory/4",
    f"/dns4/ipfs_1/tcp/4001/p2p/{PEER}", "/dns/a..b \n/plaintextv2",
]  # fmt: skip
FALSE_HOLDER = b"\x11\x14" + bytes(20)
