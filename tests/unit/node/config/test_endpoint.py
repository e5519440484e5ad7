"""The addresses of HTTP servers in service.json."""

from pathlib import Path

import pytest

from node.config import Folder, NodeConfig, ServiceJSON, load_config
from node.config.endpoint import (
    MAX_SOCKET_PATH_BYTES,
    Endpoint,
    TCPEndpoint,
    UnixEndpoint,
    parse_endpoint,
)
from node.errors import ConfigError

KUBO = "ipfs_connector.ipfshttp.node_multiaddress"
API = "api.restapi.http_listen_multiaddress"
METRICS = "observations.metrics.prometheus_endpoint"
LONGEST = "/" + "a" * (MAX_SOCKET_PATH_BYTES - 1)


def read(folder: Path, settings: dict[str, object], **environ: str) -> NodeConfig:
    ServiceJSON.default(folder / "service.json").write()
    return load_config(Folder(folder), environ, settings=settings)


@pytest.mark.parametrize(
    ("text", "endpoint", "authority"),
    [
        ("/ip4/10.0.0.1/tcp/5001", TCPEndpoint("10.0.0.1", 5001), "10.0.0.1:5001"),
        ("/ip4/10.0.0.1/tcp/5001/http/", TCPEndpoint("10.0.0.1", 5001), "10.0.0.1:5001"),
        ("/ip6/0::1/tcp/1", TCPEndpoint("::1", 1, is_ipv6=True), "[::1]:1"),
        ("/ip6zone/e0/ip6/fe80::1/tcp/1", TCPEndpoint("fe80::1%e0", 1, is_ipv6=True), "[fe80::1]:1"),
        ("/dns4/stack_ipfs_1/tcp/1", TCPEndpoint("stack_ipfs_1", 1), "stack_ipfs_1:1"),
        ("/dns/bü.test/tcp/1", TCPEndpoint("xn--b-eha.test", 1), "xn--b-eha.test:1"),
        ("/dns/a.test/tcp/1/https", TCPEndpoint("a.test", 1, tls_name="a.test"), "a.test:1"),
        ("/dns/a.test/tcp/1/tls/http", TCPEndpoint("a.test", 1, tls_name="a.test"), "a.test:1"),
        ("/dns/a/tcp/1/tls/sni/b.test/http", TCPEndpoint("a", 1, tls_name="b.test"), "b.test:1"),
        ("/unix/run/a b%20é/https", UnixEndpoint("/run/a b%20é/https"), "localhost"),
        (f"/unix{LONGEST}", UnixEndpoint(LONGEST), "localhost"),
    ],
)  # fmt: skip
def test_address_names_its_place(text: str, endpoint: Endpoint, authority: str) -> None:
    assert (endpoint, authority) == (parse_endpoint(text), endpoint.authority)


@pytest.mark.parametrize("setting", [KUBO, API, METRICS])
@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("/ip4/127.0.0.1/udp/5001", "not a multiaddr of a TCP port or a Unix socket"),
        ("/dnsaddr/example.test", "not a multiaddr of a TCP port or a Unix socket"),
        ("http://127.0.0.1:5001", "write, for example, /ip4/"),
        ("/ip4/127.0.0.1/tcp/65536", "not a TCP port"),
        ("/ip4/ipfs/tcp/5001", "Expected 4 octets"),
        ("/ip4/127.0.0.1/tcp/5001/htps", "not a multiaddr"),
        ("/dns/a\r\nb/tcp/5001", "not the name of a host"),
        ("/unix/", "not the path of a socket"),
        ("/unix/a\0b", "not the path of a socket"),
        (f"/unix{LONGEST[:-1]}é", f"has {MAX_SOCKET_PATH_BYTES + 1} bytes"),
    ],
)
def test_address_that_cannot_work_is_refused_when_it_is_read(
    tmp_path: Path, setting: str, text: str, problem: str
) -> None:
    with pytest.raises(ConfigError, match=f"{setting}: .*{problem}"):
        read(tmp_path, {setting: text})


def test_only_a_server_can_have_port_zero(tmp_path: Path) -> None:
    address = "/ip4/127.0.0.1/tcp/0"

    assert (address,) == read(tmp_path, {API: address}).api.listen_multiaddrs
    with pytest.raises(ConfigError, match="port 0"):
        read(tmp_path, {KUBO: address})


@pytest.mark.parametrize("address", ["/unix/run/my kubo.sock", "/ip4/127.0.0.1/tcp/5001/http"])
def test_sockets_and_suffixes_are_kept_as_written(tmp_path: Path, address: str) -> None:
    config = read(tmp_path, {KUBO: address, API: address})

    assert (address, (address,)) == (config.ipfs.node_multiaddr, config.api.listen_multiaddrs)


def test_metrics_port_is_closed_unless_the_file_or_a_variable_opens_it(tmp_path: Path) -> None:
    other = "/ip4/0.0.0.0/tcp/1"
    variables = {"CLUSTER_METRICS_ENABLESTATS": "true", "CLUSTER_METRICS_PROMETHEUSENDPOINT": other}

    assert "" == read(tmp_path, {METRICS: other}).metrics_multiaddr
    opened = read(tmp_path, {"observations.metrics.enable_stats": True})
    assert "/ip4/127.0.0.1/tcp/8888" == opened.metrics_multiaddr
    by_variables = read(tmp_path, {}, **variables)
    assert (other, ()) == (by_variables.metrics_multiaddr, by_variables.without_effect)
