"""The flags, variables and folders with which containers and Ansible roles start ipfs-cluster-service."""

import json
import logging
from importlib.metadata import version
from pathlib import Path

import pytest

from keys.identity import Identity
from node.config import Folder, ServiceJSON, load_config
from node.daemon.bootstrap import why_not_joined
from node.daemon.run import Daemon
from node.embedding.stored_peer import StoredPeer
from node.errors import FolderError
from node.monitoring.log_levels import LogLevels
from node.monitoring.log_output import LogOutput
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.types import ServerID
from tests.support.node.cli_runner import Run

pytestmark = pytest.mark.slow

GIVEN, OTHER = Identity(b"\1" * 32), Identity(b"\2" * 32)
KEY = json.loads(GIVEN.to_json())["private_key"]


def address(identity: Identity, transport: str = "tcp/9096") -> str:
    return f"/ip4/127.0.0.1/{transport}/p2p/{identity.peer_id}"


@pytest.fixture
def folder(tmp_path: Path) -> Folder:
    return Folder(tmp_path / "peer")


@pytest.fixture
def started(run: Run, monkeypatch: pytest.MonkeyPatch) -> list[Daemon]:
    """The arguments of the daemons that a test starts. None of them runs."""
    daemons: list[Daemon] = []
    monkeypatch.setattr("node.daemon.run.run_daemon", daemons.append)
    assert 0 == run("init").code
    return daemons


def set_all(monkeypatch: pytest.MonkeyPatch, **variables: str) -> None:
    for name, value in variables.items():
        monkeypatch.setenv(name, value)


@pytest.mark.parametrize(
    ("files", "environ", "expected"),
    [
        ("", {}, ".raft-node"),
        ("", {"IPFS_CLUSTER_PATH": "~/volume"}, "volume"),
        ("", {"IPFS_CLUSTER_PATH": "~/volume", "RAFT_NODE_PATH": "~/own"}, "own"),
        (".raft-node/service.json", {"IPFS_CLUSTER_PATH": "~/volume"}, ".raft-node"),
        (".raft-node/notes", {"IPFS_CLUSTER_PATH": "~/volume"}, "volume"),
        (".ipfs-cluster/service.json", {"IPFS_CLUSTER_PATH": ""}, ".ipfs-cluster"),
        (".ipfs-cluster/service.json .raft-node/identity.json", {}, ".raft-node"),
        (".ipfs-cluster/service.json .ipfs-cluster/raft/raft.db", {}, ".raft-node"),
        (".ipfs-cluster/service.json .ipfs-cluster/pebble/LOCK", {}, ".raft-node"),
        (".ipfs-cluster/service.json .ipfs-cluster/raft/raft.db/README", {}, ".ipfs-cluster"),
        (
            ".ipfs-cluster/service.json .ipfs-cluster/pebble/LOCK .ipfs-cluster/raft/FORMAT",
            {},
            ".ipfs-cluster",
        ),
    ],
)
def test_the_order_of_the_folders(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    files: str,
    environ: dict[str, str],
    expected: str,
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    for file in (tmp_path / name for name in files.split()):
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()

    assert tmp_path / expected == Folder.find(None, environ).path


@pytest.mark.parametrize("is_relative", [True, False])
def test_a_go_peer_with_its_log_elsewhere_is_neither_chosen_nor_started_empty(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, is_relative: bool
) -> None:
    go, log = tmp_path / ".ipfs-cluster", tmp_path / "log"
    set_all(
        monkeypatch, HOME=str(tmp_path), CLUSTER_RAFT_DATAFOLDER="log" if is_relative else str(log)
    )
    monkeypatch.chdir(tmp_path)
    run("init", "-c", str(go))
    log.mkdir()
    (log / "raft.db").touch()

    assert tmp_path / ".raft-node" == Folder.find(None, {}).path
    with pytest.raises(FolderError, match="the Raft log of a Go peer"):
        StoredPeer.read(load_config(Folder(go), {}), {})


def test_a_daemon_without_a_folder_points_to_that_of_a_go_peer(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_all(monkeypatch, HOME=str(tmp_path), RAFT_NODE_PATH="", IPFS_CLUSTER_PATH="")
    (tmp_path / ".ipfs-cluster/raft").mkdir(parents=True)
    (tmp_path / ".ipfs-cluster/raft/raft.db").touch()

    assert f"raft-node migrate from-go {tmp_path}/.ipfs-cluster" in run("daemon").err


def test_init_saves_the_variables_and_its_flags_take_precedence(
    run: Run, folder: Folder, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_all(
        monkeypatch,
        CLUSTER_RESTAPI_BASICAUTHCREDENTIALS="admin:word",
        CLUSTER_REPLICATIONFACTORMIN="2",
        CLUSTER_REPLICATIONFACTORMAX="3",
        CLUSTER_LEAVEONSHUTDOWN="true",
        CLUSTER_RAFTNODE_BOOTSTRAP="false",
        CLUSTER_PEERNAME="variable",
        CLUSTER_CRDT_TRUSTEDPEERS="*",
    )

    ran = run("init", "--peername", "flag", "--json")

    config = load_config(folder, {})
    assert {"admin": "word"} == config.api.basic_auth
    assert (2, 3) == (config.api.replication.minimum, config.api.replication.maximum)
    assert ("flag", True) == (config.cluster.peername, config.cluster.leave_on_shutdown)
    assert [] == json.loads(ran.out)["cluster_peers"]
    assert "not saved in service.json: CLUSTER_CRDT_TRUSTEDPEERS\n" in ran.err


@pytest.mark.parametrize(
    "variables",
    [
        {"CLUSTER_REPLICATIONFACTORMIN": "two", "CLUSTER_DIALPEERTIMEOUT": "3 days"},
        {"CLUSTER_RESTAPI_BASICAUTHCREDENTIAL": "admin:hidden"},
        {"CLUSTER_ID": str(OTHER.peer_id), "CLUSTER_PRIVATEKEY": KEY},
        {"CLUSTER_ID": str(GIVEN.peer_id)},
        {"CLUSTER_PRIVATEKEY": KEY},
    ],
)
def test_init_names_malformed_variables_and_creates_no_file(
    run: Run, folder: Folder, monkeypatch: pytest.MonkeyPatch, variables: dict[str, str]
) -> None:
    set_all(monkeypatch, **variables)

    ran = run("init")

    assert 2 == ran.code
    assert all(name in ran.err for name in variables)
    assert not any(secret in ran.err for secret in (KEY, "hidden", ".init-"))
    assert [] == list(folder.path.glob("*"))


def test_a_variable_does_not_switch_an_api_on_again(
    run: Run, folder: Folder, monkeypatch: pytest.MonkeyPatch
) -> None:
    run("init")
    service = json.loads(folder.service_json.read_text())
    del service["api"]["pinsvcapi"]
    folder.service_json.write_text(json.dumps(service))
    set_all(monkeypatch, CLUSTER_PINSVCAPI_READTIMEOUT="5s")

    assert 0 == run("-f", "init").code
    assert not load_config(folder, {}).pinning_service.is_enabled


@pytest.mark.parametrize("name", ["LISTENMULTIADDRESS", "NODEMULTIADDRESS"])
def test_only_the_variable_of_its_address_switches_the_proxy_on(
    run: Run, folder: Folder, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    monkeypatch.setenv(f"CLUSTER_IPFSPROXY_{name}", "/ip4/127.0.0.1/tcp/9095")

    assert 0 == run("init").code
    assert (name == "LISTENMULTIADDRESS") == load_config(folder, {}).proxy.is_enabled


def test_init_writes_the_peerstore_that_a_variable_names(
    run: Run, folder: Folder, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CLUSTER_PEERSTOREFILE", "addresses")

    run("init", "--peers", address(OTHER))

    assert f"{address(OTHER)}\n" == load_config(folder, {}).cluster.peerstore.read_text()


def test_init_saves_the_given_identity_but_never_replaces_a_key(
    run: Run, folder: Folder, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run("init")
    first = folder.load_identity({})
    set_all(
        monkeypatch, CLUSTER_ID=f"{GIVEN.peer_id}\n", CLUSTER_PRIVATEKEY=f"{KEY[:76]}\n{KEY[76:]}\n"
    )

    assert 0 == run("init", "-c", str(tmp_path / "new")).code
    forced = run("init", "-f")
    assert str(GIVEN.peer_id) in forced.out
    assert "not saved in service.json: CLUSTER_ID, CLUSTER_PRIVATEKEY" in forced.err

    assert GIVEN == Folder(tmp_path / "new").load_identity({})
    assert (first, GIVEN) == (folder.load_identity({}), folder.load_identity())


def test_init_with_force_keeps_the_identity_in_an_old_service_json(
    run: Run, folder: Folder
) -> None:
    folder.path.mkdir()
    ServiceJSON(folder.service_json, {"cluster": json.loads(GIVEN.to_json())}).write()

    assert 0 == run("init", "-f").code

    assert GIVEN == folder.load_identity({})


@pytest.mark.parametrize(
    "variables", [{"CLUSTER_FOLLOWERMODE": "yes"}, {"CLUSTER_RAFT_DATAFOLDER": "other"}, {}]
)
def test_init_with_force_finds_the_log_in_spite_of_other_faults(
    run: Run, folder: Folder, monkeypatch: pytest.MonkeyPatch, variables: dict[str, str]
) -> None:
    run("init")
    service = ServiceJSON.read(folder.service_json)
    service.set(("consensus", "raft"), "data_folder", "log")
    service.set(("cluster",), "dial_peer_timeout", "3s" if variables else "soon")
    service.write()
    DataFolder.open(folder.path / "log", ServerID(str(OTHER.peer_id))).close()
    set_all(monkeypatch, CLUSTER_SECRET="ab" * 32, **variables)

    assert f"belongs to peer {OTHER.peer_id}" in run("init", "-f").err

    assert service == ServiceJSON.read(folder.service_json)


def test_custom_secret_asks_if_the_variable_is_empty(
    run: Run, folder: Folder, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CLUSTER_SECRET", "")
    monkeypatch.setattr("click.prompt", lambda *_, **__: "ab" * 32)

    ran = run("init", "-s")

    assert (0, "ab" * 32) == (ran.code, load_config(folder, {}).cluster.secret_hex)
    assert "ab" * 32 == load_config(folder).cluster.secret_hex


def test_init_names_the_variables_whose_secrets_it_saves(
    run: Run, folder: Folder, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_all(monkeypatch, CLUSTER_SECRET="ab" * 32, CLUSTER_RAFTNODE_PREVIOUSSECRET="cd" * 32)

    ran = run("init", "--custom-secret")

    assert "cd" * 32 == load_config(folder, {}).cluster.previous_secret_hex
    assert "as given in CLUSTER_SECRET" in ran.out
    assert "removing the variable does not revoke that secret" in ran.err


@pytest.mark.parametrize("command", ["daemon", "init -f"])
def test_a_given_identity_cannot_use_the_log_of_another_peer(
    run: Run, folder: Folder, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    run("init", "--randomports", "--ipfs", "none", "--listen", "/ip4/127.0.0.1/tcp/0")
    owner = ServerID(str(folder.load_identity().peer_id))
    DataFolder.open(folder.raft, owner).close()
    set_all(monkeypatch, CLUSTER_ID=str(GIVEN.peer_id), CLUSTER_PRIVATEKEY=KEY)

    ran = run(*command.split())

    assert 2 == ran.code
    assert f"belongs to peer {owner}, not to {GIVEN.peer_id}" in ran.err


def test_an_empty_secret_means_none_and_is_kept(
    run: Run, folder: Folder, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CLUSTER_SECRET", "")
    first = run("init", "--ipfs", "none", "--join", address(OTHER))
    monkeypatch.delenv("CLUSTER_SECRET")
    second = run("init", "--force", "--wait")

    assert "" == load_config(folder).cluster.secret_hex
    assert all("can become a member" in ran.err for ran in (first, second))


def test_init_takes_the_flags_of_go(run: Run, folder: Folder) -> None:
    flags = "-d -l debug init -f --consensus raft --datastore badger3 --randomports"

    assert 0 == run(*flags.split()).code

    config = load_config(folder)
    listeners = (config.cluster, config.api, config.pinning_service)
    ports = {each.listen_multiaddrs[0].rpartition("/")[2] for each in listeners}
    assert 3 == len(ports - {"0", "9094", "9096", "9097"})


@pytest.mark.parametrize(
    ("arguments", "advice"),
    [("--consensus crdt", "from-crdt"), ("http://u:hidden@localhost/", "a copy of that file")],
)
def test_init_refuses_crdt_and_a_url_with_advice(
    run: Run, folder: Folder, arguments: str, advice: str
) -> None:
    ran = run("init", *arguments.split())

    assert (2, False) == (ran.code, folder.path.exists())
    assert advice in ran.err
    assert "hidden" not in ran.err


def test_the_version_flag_and_help_need_no_daemon(run: Run) -> None:
    run("init", "--randomports")
    own = version("raft-over-libp2p")

    assert own in run("-v").out
    assert 5 == run("version").code  # Scripts use this command to see whether the daemon runs.
    assert run("--help") == run("help")
    assert run("pin", "add", "--help") == run("help", "pin", "add")
    assert 2 == run("help", "init", "more").code


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("daemon", LogLevels("warning")),
        ("-l debug daemon", LogLevels("debug")),
        ("-l /ip4/127.0.0.1/tcp/9094 daemon", LogLevels("warning")),
        ("-d --loglevel error daemon", LogLevels("debug")),
        ("daemon --loglevel info", LogLevels("info")),
        (
            "--loglevel FATAL,raftlib:Info,,badger:debug daemon",
            LogLevels("error", {"raft_over_libp2p": "info"}, ("badger",)),
        ),
    ],
)
def test_log_levels(
    run: Run,
    started: list[Daemon],
    monkeypatch: pytest.MonkeyPatch,
    arguments: str,
    expected: LogLevels,
) -> None:
    monkeypatch.setenv("IPFS_CLUSTER_LOG_LEVEL", "WARN")

    assert 0 == run(*arguments.split()).code
    assert expected == started[0].log_levels


def test_the_level_of_a_component_outlasts_a_reload(
    run: Run, started: list[Daemon], caplog: pytest.LogCaptureFixture
) -> None:
    for name in ("node", "node.tracker", "node.blocks", "raft_over_libp2p"):
        caplog.set_level(logging.NOTSET, name)  # Restores the level after the test.
    run("daemon")
    log: LogOutput = started[0].log

    log.set_levels(LogLevels.parse("pintracker:debug,raft:error"), "warning")
    log.set_level("info")

    names = ("node.tracker.pinning.scheduler", "raft_over_libp2p.core", "node.http")
    levels = [logging.getLogger(name).getEffectiveLevel() for name in names]
    assert [logging.DEBUG, logging.ERROR, logging.INFO] == levels
    assert logging.getLogger("node.blocks.sources").getEffectiveLevel() == logging.DEBUG
    assert LogLevels.parse("blocks:error,tracker:debug").by_logger["node.blocks"] == "error"
    assert 2 == run("daemon", "--loglevel", "a:b:debug").code


def test_bootstrap_joins_through_the_other_peers_that_it_names(
    run: Run, started: list[Daemon], folder: Folder, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_all(monkeypatch, CLUSTER_ID=str(GIVEN.peer_id), CLUSTER_PRIVATEKEY=KEY)
    several = f"{address(GIVEN)}, {address(OTHER, 'udp/9096/quic-v1')},{address(OTHER)},"
    for named in (address(GIVEN), "", several):
        assert 0 == run("daemon", "-u", "--no-trust", "-x", "-j", named).code

    only_itself, empty, joining = (daemon.read_config() for daemon in started)

    assert (True, True) == (only_itself.is_bootstrapped, empty.is_bootstrapped)
    assert (False, (address(OTHER),)) == (joining.is_bootstrapped, joining.join_multiaddrs)
    assert (True, ()) == (joining.cluster.leave_on_shutdown, joining.without_effect)


@pytest.mark.parametrize("named", ["/ip4/127.0.0.1/tcp/9096", address(OTHER, "udp/1/quic-v1")])
def test_an_unusable_bootstrap_address_founds_no_cluster(
    run: Run, folder: Folder, named: str
) -> None:
    run("init")

    ran = run("daemon", "--bootstrap", named)

    assert (2, False) == (ran.code, folder.raft.exists())
    assert "--bootstrap" in ran.err


def test_a_peer_says_why_bootstrap_does_not_join() -> None:
    named, own, other = [address(OTHER)], GIVEN.peer_id, OTHER.peer_id

    assert "state cleanup" in why_not_joined(named, own, [own])
    assert "peers add" in why_not_joined(named, own, [other])
    assert "" == why_not_joined(named, own, [own, other]) == why_not_joined(named, own, [])
