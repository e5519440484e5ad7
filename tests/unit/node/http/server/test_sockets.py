"""Where the API listens, and where it refuses to."""

import socket
from dataclasses import replace
from pathlib import Path

import pytest

from node.config import Folder, load_config
from node.config.users import Role, User
from node.errors import ConfigError, NodeError
from node.http.server.server import APIServer
from tests.support.node.fakes import api_config


def test_a_busy_port_is_refused_saying_what_to_do(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        config = api_config(tmp_path, listen_multiaddrs=(f"/ip4/127.0.0.1/tcp/{port}",))

        with pytest.raises(NodeError, match=r"Address already in use.*--api-listen"):
            APIServer.bind(config)


def test_errors_name_the_section_of_the_pinning_service(tmp_path: Path) -> None:
    api_config(tmp_path)
    config = load_config(Folder(tmp_path), {}).pinning_service
    with socket.create_server(("127.0.0.1", 0)) as other:
        busy = f"/ip4/127.0.0.1/tcp/{other.getsockname()[1]}"
        for address, setting in (
            (busy, "another address with api.pinsvcapi.http_listen_multiaddress"),
            ("9097", "api.pinsvcapi: http_listen_multiaddress"),
            ("/ip4/0.0.0.0/tcp/0", "api.pinsvcapi.basic_auth_credentials"),
        ):
            with pytest.raises(NodeError, match=setting):
                APIServer.bind(replace(config, listen_multiaddrs=(address,)))


def test_errors_name_the_setting_of_the_proxy(tmp_path: Path) -> None:
    api_config(tmp_path)
    settings = {"api.ipfsproxy.listen_multiaddress": "/unix/missing/proxy.sock"}

    with pytest.raises(NodeError, match=r"with api\.ipfsproxy\.listen_multiaddress in"):
        APIServer.bind(load_config(Folder(tmp_path), {}, settings=settings).proxy)


def test_a_failed_bind_releases_the_ports_bound_before_it(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as free:
        first = free.getsockname()[1]
    with socket.create_server(("127.0.0.1", 0)) as other:
        busy = other.getsockname()[1]
        addresses = tuple(f"/ip4/127.0.0.1/tcp/{port}" for port in (first, busy))
        with pytest.raises(NodeError):
            APIServer.bind(api_config(tmp_path, listen_multiaddrs=addresses))

    socket.create_server(("127.0.0.1", first)).close()


@pytest.mark.parametrize("address", ["/ip4/127.0.0.1/udp/9094", "/ip4/127.0.0.1", "9094"])
def test_an_address_that_is_not_tcp_is_refused(tmp_path: Path, address: str) -> None:
    with pytest.raises(ConfigError, match="is not a multiaddr of a TCP port"):
        APIServer.bind(api_config(tmp_path, listen_multiaddrs=(address,)))


@pytest.mark.parametrize("address", ["/ip4/0.0.0.0/tcp/0", "/ip6/::/tcp/0"])
def test_an_api_without_a_password_does_not_listen_for_other_machines(
    tmp_path: Path, address: str
) -> None:
    config = api_config(tmp_path, listen_multiaddrs=("/ip4/127.0.0.1/tcp/0", address))

    with pytest.raises(ConfigError, match=r"basic_auth_credentials.*api_without_password"):
        APIServer.bind(config)


@pytest.mark.parametrize(
    "allowed",
    [
        {"basic_auth": {"ann": "hunter2"}},
        {"api_users": {"ann": User("hunter2", Role.READ)}},
        {"is_open": True},
    ],
)
def test_api_listens_for_other_machines_with_a_password_or_explicit_permission(
    tmp_path: Path, allowed: dict[str, object]
) -> None:
    config = api_config(tmp_path, listen_multiaddrs=("/ip4/0.0.0.0/tcp/0",), **allowed)

    APIServer.bind(config).close()


@pytest.mark.parametrize(
    "address",
    [
        # The loopback interface of macOS has no IPv4 address except 127.0.0.1.
        pytest.param("/ip4/127.0.0.2/tcp/0", marks=pytest.mark.linux),
        "/ip6/::1/tcp/0",
        "/dns4/localhost/tcp/0",
    ],
)
def test_an_api_without_a_password_listens_on_loopback(tmp_path: Path, address: str) -> None:
    APIServer.bind(api_config(tmp_path, listen_multiaddrs=(address,))).close()
