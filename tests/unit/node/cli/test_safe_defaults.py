"""No default, variable or leftover address opens or hits a cluster by accident."""

import socket
import sys
from functools import partial

import pytest

from node.config import Folder, ServiceJSON, load_config
from node.config.users import Role, User
from node.daemon.preflight import check_files
from node.errors import ConfigError
from node.http.server.server import APIServer
from pinstate.pin import Pin
from pinstate.state import PinState
from tests.support.node.cli_runner import make_folder_of, serving
from tests.support.node.embedded_peers import cid

GO_KUBO, OWN_KUBO = "/ip4/127.0.0.1/tcp/5001", "/ip4/127.0.0.1/tcp/5002"
MEMBER = "/ip4/10.0.0.1/tcp/9096/p2p/12D3KooWD8jrNbCMLnQJhPrHWqKdDb8JKqGEaJg3NS3rndxmmDrg"
CID = cid("payroll")


@pytest.fixture
def folder(tmp_path):
    return Folder(tmp_path / "peer")


@pytest.mark.parametrize(
    ("commands", "kubo", "is_chosen"),
    [
        ([()], "private", False),
        ([("--join", MEMBER)], "private", False),
        ([("--ipfs", "managed")], "private", True),
        ([("--ipfs-network", "public")], "public", True),
        ([("--ipfs", OWN_KUBO)], OWN_KUBO, None),
        ([("--consensus", "raft")], GO_KUBO, None),
        ([("--consensus", "raft", "--join", MEMBER)], GO_KUBO, None),
        ([("--ipfs", OWN_KUBO), ("--force",)], OWN_KUBO, None),
        ([("--ipfs", "none"), ("--force",)], "", None),
        ([("--consensus", "raft"), ("--force", "--join", MEMBER)], GO_KUBO, None),
        ([(), ("--force", "--consensus", "raft")], "private", False),
        ([(), ("--force", "--ipfs-network", "public")], "public", True),
        ([("--ipfs-network", "public"), ("--force",)], "public", True),
    ],
)
def test_kubo_of_a_folder(run, folder, monkeypatch, commands, kubo, is_chosen):
    monkeypatch.setenv("CLUSTER_SECRET", "ab" * 32)
    for flags in commands:
        assert 0 == run("init", *flags).code
    ipfs = load_config(folder, {}).ipfs
    if managed := ipfs.managed:
        assert (kubo, is_chosen) == (
            "private" if managed.is_private else "public",
            managed.is_chosen,
        )
    else:
        assert kubo == ipfs.node_multiaddr


def test_secret_of_a_kubo_is_kept_only_for_that_kubo(run, folder, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("CLUSTER_IPFSHTTP_AUTHSECRET", "bearer:token")
        run("init")
    run("init", "--force")
    ipfs = load_config(folder, {}).ipfs
    assert (GO_KUBO, "bearer:token") == (ipfs.node_multiaddr, ipfs.auth_secret)
    monkeypatch.setenv("CLUSTER_IPFSHTTP_NODEMULTIADDRESS", OWN_KUBO)
    run("init", "--force")
    assert "" == load_config(folder, {}).ipfs.auth_secret


def test_program_with_the_name_of_go_keeps_the_kubo_of_go(run, folder, monkeypatch):
    monkeypatch.setattr(sys, "argv", ["/usr/local/bin/ipfs-cluster-service", "init"])
    assert 0 == run("init").code
    assert GO_KUBO == load_config(folder, {}).ipfs.node_multiaddr


def test_init_without_a_secret_needs_a_choice_of_kubo(run, folder, monkeypatch):
    monkeypatch.setenv("CLUSTER_SECRET", "")
    ran = run("init")
    assert 2 == ran.code
    assert "--ipfs ADDRESS" in ran.err
    assert "--ipfs-network public" in ran.err
    assert not folder.path.exists()
    assert 0 == run("init", "--ipfs", "managed", "--ipfs-network", "public").code


def test_empty_variable_leaves_the_secret_of_the_file(run, folder, monkeypatch):
    run("init", "--ipfs", "none")
    secret = load_config(folder, {}).cluster.secret_hex
    config = load_config(folder, {"CLUSTER_SECRET": ""})
    assert secret == config.cluster.secret_hex != ""
    assert ("the empty CLUSTER_SECRET",) == config.without_effect
    monkeypatch.setenv("CLUSTER_SECRET", "")
    assert 0 == run("init", "--force").code
    assert secret == load_config(folder, {}).cluster.secret_hex


def test_refusal_names_the_address_that_was_set(run, folder):
    run("init", "--api-listen", "/ip4/0.0.0.0/tcp/19094")
    with pytest.raises(ConfigError, match=r"/ip4/0\.0\.0\.0/tcp/19094: other machines"):
        check_files(folder, {}, partial(load_config, folder, {}))


def point_at(folder, url):
    service = ServiceJSON.read(folder.service_json)
    address = f"/ip4/127.0.0.1/tcp/{url.rpartition(':')[2]}"
    service.update({"api.restapi.http_listen_multiaddress": [address]})
    service.write()


@pytest.mark.parametrize("checks_header", [True, False], ids=["this release", "Go or 0.8"])
@pytest.mark.parametrize("is_own", [True, False])
def test_command_reaches_only_the_peer_of_its_folder(
    run, folder, consensus, tmp_path, monkeypatch, checks_header, is_own
):
    run("init")
    if is_own:
        make_folder_of(consensus, folder.path)
    consensus.pins = PinState([Pin.of(CID)])
    bind = APIServer.bind

    def bind_with_id(config):
        server = bind(config)
        server.peer_id = str(consensus.peer_id) * checks_header
        return server

    monkeypatch.setattr(APIServer, "bind", bind_with_id)
    with serving(consensus, tmp_path) as url:
        point_at(folder, url)
        listed, removed = (run("-c", str(folder.path), "pin", *w) for w in (["ls"], ["rm", CID]))
    assert is_own == (CID in listed.out) == (removed.code == 0) == (not consensus.pins)
    assert is_own or "another peer answers" in removed.err


@pytest.mark.parametrize("name", ["misspelled", ""])
def test_folder_without_a_peer_does_not_mean_the_default_port(run, tmp_path, monkeypatch, name):
    monkeypatch.setattr(socket.socket, "connect", lambda *_: pytest.fail("a peer was contacted"))
    monkeypatch.delenv("RAFT_NODE_PATH")
    ran = run("-c", name and str(tmp_path / name), "pin", "rm", CID)
    assert 2 == ran.code
    assert (f"{name}/service.json does not exist" if name else "--config is empty") in ran.err


def test_password_comes_from_the_variable_of_go(run, folder, consensus, tmp_path, monkeypatch):
    with serving(consensus, tmp_path, api_users={"ann": User("open:sesame", Role.READ)}) as url:
        monkeypatch.setenv("CLUSTER_CREDENTIALS", "ann:open:sesame")
        assert 0 == run("--host", url, "pin", "ls").code
        assert 0 != run("--host", url, "--basic-auth", "ann:wrong", "pin", "ls").code
        monkeypatch.setenv("CLUSTER_CREDENTIALS", "opensesame")
        ran = run("--host", url, "pin", "ls")
    assert "CLUSTER_CREDENTIALS must have the form USER:PASS" in ran.err
    assert "opensesame" not in ran.err
    run("init")
    assert () == load_config(folder, {"CLUSTER_CREDENTIALS": "ann:opensesame"}).without_effect
