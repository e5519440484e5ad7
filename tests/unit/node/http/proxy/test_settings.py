"""The section ``api.ipfsproxy``: when the proxy runs, who may reach it, and what Go makes of it."""

import json
from pathlib import Path
from typing import Any

import httpx
import pytest
import trio

from node.config import Folder, NodeConfig, ServiceJSON, load_config
from node.embedding.cluster_peer import ClusterPeer
from node.errors import ConfigError
from node.http.server.server import APIServer
from node.migration.go_settings import files_for_go
from tests.support.cluster_vectors import FIXTURES
from tests.support.node.cli_runner import Run
from tests.support.node.fakes import CID_V0

_KUBO = "/dns4/kubo/tcp/5001"
_PASSWORD = {"basic_auth_credentials": {"admin": "sesame"}}


def configured(folder: Path, section: object, **environ: str) -> NodeConfig:
    service = ServiceJSON.default(folder / "service.json")
    service.set(("ipfs_connector", "ipfshttp"), "node_multiaddress", _KUBO)
    service.set(("api",), "ipfsproxy", section)
    service.write()
    return load_config(Folder(folder), environ)


def test_proxy_is_off_without_its_section(tmp_path: Path) -> None:
    variable = {"CLUSTER_IPFSPROXY_LISTENMULTIADDRESS": "/ip4/127.0.0.1/tcp/9095"}

    config = configured(tmp_path, None, **variable)

    assert not ServiceJSON.default(tmp_path).has_api("ipfsproxy")
    assert ((), tuple(variable)) == (config.proxy.listen_multiaddrs, config.without_effect)


def test_section_of_go_works_and_a_password_of_the_rest_api_causes_a_warning(
    tmp_path: Path,
) -> None:
    of_go = json.loads((FIXTURES / "service" / "service.json").read_text())["api"]["ipfsproxy"]

    config = configured(tmp_path, of_go, CLUSTER_RESTAPI_BASICAUTHCREDENTIALS="admin:sesame")

    assert ((of_go["listen_multiaddress"],), ()) == (
        config.proxy.listen_multiaddrs,
        config.without_effect,
    )
    assert of_go["node_multiaddress"] == config.proxy_target.node_multiaddr
    assert "api.ipfsproxy changes pins without one" in config.password_warning()


@pytest.mark.parametrize(
    ("section", "environ", "target"),
    [
        ({}, {}, _KUBO),
        ({"node_https": True}, {}, f"{_KUBO}/https"),
        (
            {"node_multiaddress": _KUBO},
            {"CLUSTER_IPFSPROXY_NODEMULTIADDRESS": "/unix/a"},
            "/unix/a",
        ),
    ],
)
def test_daemon_behind_the_proxy(
    tmp_path: Path, section: dict[str, Any], environ: dict[str, str], target: str
) -> None:
    assert target == configured(tmp_path, section, **environ).proxy_target.node_multiaddr


@pytest.mark.parametrize(
    ("section", "environ", "problem"),
    [
        ({"node_multiaddress": "/dns4/localhost/tcp/9095"}, {}, "is the IPFS proxy of this peer"),
        ({}, {"CLUSTER_IPFSHTTP_NODEMULTIADDRESS": "/ip4/127.0.0.1/tcp/9095"}, "is the IPFS proxy"),
        ({"node_multiaddress": "/ip4/127.0.0.1/udp/5001"}, {}, "node_multiaddress"),
        ({"ssl_key_file": "key.pem"}, {}, "ssl_key_file must be set, too"),
        ({"extract_headers_path": "version"}, {}, "must begin with /"),
        ({"basic_auth_credential": {"a": "b"}}, {}, "did you mean basic_auth_credentials"),
    ],
)
def test_refused_settings(
    tmp_path: Path, section: dict[str, Any], environ: dict[str, str], problem: str
) -> None:
    with pytest.raises(ConfigError, match=problem):
        configured(tmp_path, section, **environ)


def test_other_machines_need_a_password_or_the_consent_of_the_operator(tmp_path: Path) -> None:
    section = {"listen_multiaddress": "/ip4/0.0.0.0/tcp/0"}

    with pytest.raises(ConfigError, match=r"api\.ipfsproxy\.basic_auth_credentials"):
        APIServer.bind(configured(tmp_path, section).proxy)
    for environ in (
        {"CLUSTER_IPFSPROXY_BASICAUTHCREDENTIALS": "admin:sesame"},
        {"CLUSTER_RAFTNODE_APIWITHOUTPASSWORD": "true"},
    ):
        APIServer.bind(configured(tmp_path, section, **environ).proxy).close()


@pytest.mark.parametrize(
    ("section", "for_go"),
    [
        (_PASSWORD, None),
        ({"listen_multiaddress": []}, None),
        ({}, {"node_multiaddress": _KUBO}),
        ({"node_multiaddress": "/unix/a"}, {"node_multiaddress": "/unix/a"}),
    ],
)
def test_go_gets_no_proxy_that_is_more_open_or_has_another_daemon(
    tmp_path: Path, section: dict[str, Any], for_go: object
) -> None:
    path = configured(tmp_path, section).folder.service_json

    files, notes = files_for_go({"service.json": path.read_bytes()})

    assert for_go == json.loads(files["service.json"])["api"].get("ipfsproxy")
    assert (section != for_go) == bool(notes)


@pytest.mark.slow
def test_init_writes_the_section_only_on_request(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    address, found = "/ip4/127.0.0.1/tcp/9195", []

    def init(*arguments: str) -> None:
        ran = run("init", "--force", "--ipfs", _KUBO, *arguments)
        config = load_config(Folder(tmp_path / "peer"), {})
        assert _KUBO == config.proxy_target.node_multiaddr, ran
        found.append((config.proxy.listen_multiaddrs, config.proxy.basic_auth))

    init()
    init("--proxy-listen", address)
    with monkeypatch.context() as environment:
        environment.setenv("CLUSTER_IPFSPROXY_BASICAUTHCREDENTIALS", "admin:sesame")
        init()
        init("--proxy-listen", "/ip4/127.0.0.1/tcp/9095")
    init("--proxy-listen", address)

    password = {"admin": "sesame"}
    assert [
        ((), None),
        ((address,), None),
        ((), None),
        (("/ip4/127.0.0.1/tcp/9095",), password),
        ((address,), password),
    ] == found


@pytest.mark.slow
async def test_embedded_peer_serves_the_proxy_only_with_its_argument(
    tmp_path: Path, short_folder: Path
) -> None:
    socket = short_folder / "proxy"
    usual = {"listen": "/ip4/127.0.0.1/tcp/0", "ipfs": "none"}
    usual["settings"] = {"cluster.mdns_interval": "0s"}

    async with (
        ClusterPeer.open(tmp_path, proxy=f"/unix{socket}", **usual) as peer,
        httpx.AsyncClient(transport=httpx.AsyncHTTPTransport(uds=str(socket))) as client,
    ):
        await peer.consensus.ready(timeout_s=30)
        pinned = await client.post(f"http://ipfs/api/v0/pin/add?arg={CID_V0}")
        passed_on = await client.post("http://ipfs/api/v0/id")
        assert ({"Pins": [CID_V0]}, 1) == (pinned.json(), len(peer.consensus.state()))
        assert (502, True) == (passed_on.status_code, "has no IPFS daemon" in passed_on.text)
    async with ClusterPeer.open(tmp_path, **usual):
        assert not await trio.Path(socket).exists()
