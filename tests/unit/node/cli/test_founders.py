"""``init --founders`` and its setting, and a peerstore that a configuration tool wrote."""

from pathlib import Path

import pytest

from node.config import Folder, load_config
from node.embedding.stored_peer import StoredPeer
from node.errors import ConfigError, FolderError
from tests.support.node.cli_runner import Run
from tests.support.node.fakes import C

ONE, TWO = "/dns4/one.cluster/tcp/9096", "/ip4/10.0.0.2/tcp/9096"
VARIABLE = "CLUSTER_RAFTNODE_FOUNDERS"


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Folder:
    monkeypatch.setenv("CLUSTER_SECRET", "ab" * 32)
    return Folder(tmp_path / "peer")


@pytest.mark.parametrize(
    "text", [f"{ONE},{TWO}", f" {TWO}/p2p/{C} ,\r\n/dns4/One.Cluster/tcp/9096,\n"]
)
def test_list_is_the_same_in_any_order_and_spelling(run: Run, folder: Folder, text: str) -> None:
    ran = run("init", "--founders", text, "--non-voter")

    config = load_config(folder, {})
    assert (0, (ONE, TWO), False) == (ran.code, config.founders, config.is_bootstrapped)
    assert f"{ONE}, {TWO}" in ran.out


def test_variable_keeps_a_new_peer_from_founding_alone(run: Run, folder: Folder) -> None:
    run("init")

    stored = StoredPeer.read(load_config(folder, {VARIABLE: f"{ONE},{TWO}"}), {})

    assert (None, (ONE, TWO)) == (stored.first_voters, stored.config.founders)
    with pytest.raises(ConfigError, match=r"founders: needs cluster\.secret"):
        load_config(folder, {VARIABLE: f"{ONE},{TWO}"}, settings={"cluster.secret": ""})


@pytest.mark.parametrize("name", ["CLUSTER_FOUNDERS", "CLUSTER_RAFT_FOUNDERS", VARIABLE[:-1]])
def test_misspelled_variable_does_not_found_a_cluster_of_one(run: Run, folder, name) -> None:
    run("init")

    with pytest.raises(ConfigError, match=f"did you mean {VARIABLE}"):
        load_config(folder, {name: f"{ONE},{TWO}"})


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        (("",), "names no address"),
        ((ONE,), "needs from 2 to 32 addresses"),
        ((f"{ONE},{ONE}/p2p/{C}",), "is named twice"),
        ((f"{ONE},two:9096",), "write, for example"),
        ((f"{ONE} {TWO}",), "founders"),
        ((f"{ONE},/ip4/0.0.0.0/tcp/9096",), "can only be listened on"),
        ((f"{ONE},/dnsaddr/cluster.example",), "must lead to one peer"),
        ((f"{ONE},/ip4/10.0.0.2/udp/9096/quic-v1",), "QUIC is not supported"),
        ((f"{ONE},{TWO}", "--join", f"{TWO}/p2p/{C}"), "replaces --peers, --join and --wait"),
    ],
)
def test_bad_list_is_refused_with_the_cause(run: Run, folder: Folder, arguments, problem) -> None:
    ran = run("init", "--founders", *arguments)

    assert (2, False) == (ran.code, folder.service_json.exists())
    assert problem in " ".join(ran.err.split())


@pytest.mark.parametrize("is_variable", [False, True])
def test_init_invents_no_secret_for_founders(
    run: Run, folder: Folder, monkeypatch: pytest.MonkeyPatch, is_variable: bool
) -> None:
    monkeypatch.delenv("CLUSTER_SECRET")
    monkeypatch.setenv(VARIABLE, f"{ONE},{TWO}" * is_variable)

    ran = run("init", *(() if is_variable else ("--founders", f"{ONE},{TWO}")))

    assert (2, False) == (ran.code, folder.service_json.exists())
    assert "set CLUSTER_SECRET" in ran.err


def test_own_address_in_the_peerstore_shows_a_loss_only_after_a_run(run: Run, folder) -> None:
    run("init")
    folder.peerstore.write_text(f"{TWO}/p2p/{folder.load_identity().peer_id}\n{ONE}/p2p/{C}\n")

    assert 0 == run("state", "cleanup", "--force").code
    assert [] == StoredPeer.read(load_config(folder, {}), {}).first_voters
    assert not folder.member_file.exists()

    folder.peerstore.write_text(f"{TWO}/p2p/{folder.load_identity().peer_id}\n")
    folder.ipfs_pins.touch()
    with pytest.raises(FolderError, match="has lost its Raft state"):
        StoredPeer.read(load_config(folder, {}), {})
