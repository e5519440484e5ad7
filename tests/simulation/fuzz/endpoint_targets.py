"""The fuzz target of the addresses of HTTP servers."""

import os

from node.client.addresses import base_url
from node.config.endpoint import MAX_SOCKET_PATH_BYTES, UnixEndpoint, parse_endpoint
from tests.simulation.fuzz.target import Target


def _endpoint(data: bytes) -> None:
    text = data.decode(errors="surrogateescape")
    endpoint = parse_endpoint(text)
    assert endpoint.authority.isascii()
    assert endpoint.authority.isprintable()
    if isinstance(endpoint, UnixEndpoint):
        assert 1 < len(os.fsencode(endpoint.path)) <= MAX_SOCKET_PATH_BYTES
        assert base_url(base_url(text)) == f"unix://{endpoint.path}"
    else:
        assert 0 <= endpoint.port < 2**16


_SEEDS = (
    b"/ip4/127.0.0.1/tcp/5001/http",
    b"/ip6zone/eth0/ip6/fe80::1/tcp/5001/https",
    b"/dns4/ipfs_0/tcp/443/tls/sni/example.test/http",
    b"/unix/run/ipfs.sock",
)

TARGETS = (Target("endpoint", _endpoint, lambda: _SEEDS, (ValueError,)),)
