"""The settings of a managed Kubo, and the files of its repository."""

import json
import os
import subprocess
import sys
from types import SimpleNamespace
from unittest.mock import Mock, patch

import pytest

from node.config import Folder, load_config
from node.errors import ConfigError, FolderError
from node.kubo.block_files import MARK_NAME
from node.kubo.repository import _is_destroyed, edit_config, prepare_start, renew_config, set_up
from node.kubo.reserve import fill_reserve, has_room_for_start, release_reserve
from node.kubo.settings import swarm_key
from node.kubo.storage_limit import remember_limit
from node.maintenance.folder_setup import NewPeer, create_folder
from tests.support.kubo.stand_in import config_of, write_ipfs


@pytest.fixture
def config(tmp_path, tools):
    write_ipfs(tools)
    create_folder(Folder(tmp_path / "peer"), NewPeer(ipfs_multiaddr="managed"))
    return load_config(Folder(tmp_path / "peer"), {}).ipfs.managed


def document(config):
    return json.loads((config.repository / "config").read_text())


def test_swarm_key_is_the_same_in_every_release(tmp_path):
    assert (
        "bfe2d944066a5140277c360dfeaeec9ffbf92b4acd6c20b1a6f7a578738e47c4"
        == swarm_key(config_of(tmp_path)).split()[2]
    )


def test_new_repository_syncs_and_has_a_limit_that_fits_the_disk(tmp_path, tools, monkeypatch):
    write_ipfs(tools)
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(free=500_000_000))
    set_up(config := config_of(tmp_path), str)

    mounts = [{"type": "flatfs", "sync": True}]
    assert {"Spec": {"mounts": mounts}, "StorageMax": "400MB"} == document(config)["Datastore"]
    assert {"BatchMaxSize": 4 << 20} == document(config)["Import"]


def test_folder_of_the_socket_becomes_private_again(config):
    config.folder.kubo.chmod(0o777)
    set_up(config, str)

    assert 0o700 == config.socket.parent.stat().st_mode & 0o777


def test_failed_ipfs_init_leaves_no_peer(tmp_path, tools):
    write_ipfs(tools, init='mkdir "$IPFS_PATH"; echo no space left; exit 1')

    with pytest.raises(FolderError, match="no space left"):
        create_folder(Folder(tmp_path / "peer"), NewPeer(ipfs_multiaddr="managed"))
    assert not (tmp_path / "peer").exists()


def test_network_can_change_and_only_a_public_kubo_keeps_its_operators_routing(config):
    private, public = document(config), config_of(config.folder.path, is_private=False)
    prepare_start(public)
    assert ["auto"] == document(config)["Bootstrap"]
    assert not (config.repository / "swarm.key").exists()

    edited = document(config) | {"Routing": {"Type": "dht"}}
    (config.repository / "config").write_text(json.dumps(edited), encoding="utf-16")
    prepare_start(public)
    assert edited == document(config)

    prepare_start(config)
    assert private == document(config)
    assert swarm_key(config) == (config.repository / "swarm.key").read_text()


def test_new_secret_replaces_the_swarm_key(config):
    changed = config_of(config.folder.path, secret_hex="cd" * 32)
    prepare_start(changed)

    assert swarm_key(config) != (config.repository / "swarm.key").read_text() == swarm_key(changed)


@pytest.mark.parametrize("is_private", [True, False])
def test_new_repository_is_private_before_its_first_start(tmp_path, tools, is_private):
    write_ipfs(tools)
    set_up(config := config_of(tmp_path, is_private=is_private), str)
    found = document(config)

    assert is_private == (config.repository / "swarm.key").exists()
    assert is_private == ({"Type": "none"} == found["Routing"]) == ("Bootstrap" not in found)
    assert is_private != found["Discovery"]["MDNS"]["Enabled"]
    assert [] == found["Addresses"]["API"] == found["Addresses"]["Gateway"]


def test_private_kubo_uses_no_relay_and_opens_no_port_of_the_router(config):
    network = {"Relay": False, "Websocket": False}
    swarm = {name: value for name, value in document(config)["Swarm"].items() if value != {}}

    assert {"DisableNatPortMap": True, "Transports": {"Network": network}} == swarm
    assert list(config.listen_multiaddrs) == document(config)["Addresses"]["Swarm"]


def test_private_kubo_loses_the_settings_that_reach_outsiders(config):
    service = {"API": {"Key": "kept"}, "Policies": {"MFS": {"Enable": True}}}
    public = {
        "Addresses": {"API": "/ip4/0.0.0.0/tcp/5001", "Gateway": "/ip4/0.0.0.0/tcp/8080"},
        "Peering": {"Peers": [{"ID": "outsider"}]},
        "Pinning": {"RemoteServices": {"one": service}},
        "Swarm": {"EnableHolePunching": True, "RelayClient": {"Enabled": True}},
    }
    expected = document(config)
    edit_config(config.repository, lambda found: found.update(public))

    prepare_start(config)

    service["Policies"]["MFS"]["Enable"] = False
    assert expected | {"Pinning": {"RemoteServices": {"one": service}}} == document(config)


@pytest.fixture
def database(config):
    """A LevelDB whose highest file number is 9."""
    (folder := config.repository / "datastore").mkdir()
    for name in ("000007.log", "000009.ldb", "MANIFEST-000008", "CURRENT", "LOG"):
        (folder / name).write_text(name)
    mount = {"mountpoint": "/", "child": {"type": "levelds", "path": "datastore"}}
    edit_config(config.repository, lambda found: found["Datastore"]["Spec"]["mounts"].append(mount))
    return folder


def new_files(database):
    return {e.name: e.read_bytes() for e in database.iterdir() if e.read_bytes() != e.name.encode()}


@pytest.mark.parametrize("history", ["public", "private under 0.8", "without its key"])
def test_backup_peers_are_deleted_once_when_kubo_is_private(config, database, history):
    prepare_start(config)
    if history == "public":
        prepare_start(config_of(config.folder.path, is_private=False))
    elif history == "without its key":
        (config.repository / "swarm.key").unlink()
    else:
        edit_config(config.repository, lambda found: found.pop("Internal"))
    assert not new_files(database)

    prepare_start(config)
    prepare_start(config)

    record = bytes.fromhex("ba22613c 2900 01 0000000a00000000 01000000 00 1b")
    assert {"000010.log": record + b"/local/temp_bootstrap_peers"} == new_files(database)


def test_failed_deletion_of_backup_peers_is_repeated_by_the_next_start(config, database):
    prepare_start(config_of(config.folder.path, is_private=False))
    failing = patch("node.kubo.backup_peers.publish", side_effect=OSError("no space"))
    with failing, pytest.raises(FolderError, match="no space"):
        prepare_start(config)

    prepare_start(config)

    assert ["000010.log"] == list(new_files(database))


def test_locked_repository_keeps_its_swarm_key(config, monkeypatch):
    monkeypatch.setattr("node.kubo.repository.LOCK_WAIT_S", 0.01)
    monkeypatch.setattr("fcntl.lockf", Mock(side_effect=BlockingIOError))
    (config.repository / "repo.lock").touch()

    with pytest.raises(FolderError, match="another `ipfs` process"):
        prepare_start(config_of(config.folder.path, is_private=False))
    assert (config.repository / "swarm.key").exists()


def test_ordinary_start_writes_no_file(config, monkeypatch):
    monkeypatch.setattr(
        "node.kubo.repository.replace_private_file", lambda *_: pytest.fail("write")
    )
    config.socket.touch()
    prepare_start(config)

    assert not config.socket.exists()


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"Addresses": 1}'])
def test_damaged_configuration_is_named_and_kept(config, text):
    (config.repository / "config").write_text(text)
    set_up(config, str)

    with pytest.raises(FolderError, match=r"config is damaged.*move it away"):
        prepare_start(config)
    assert text == (config.repository / "config").read_text()


@pytest.fixture
def path(config, monkeypatch):
    """The configuration of a repository with 100 MB of blocks, on a disk with 50 MB of free space."""
    (config.repository / "blocks/AB").mkdir(parents=True)
    (config.repository / "blocks/SHARDING").touch()
    with (config.repository / "blocks/AB/one.data").open("wb") as block:
        block.truncate(100_000_000)
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(free=50_000_000))
    return config.repository / "config"


def kept_files(config):
    return {each.read_bytes() for each in config.repository.glob("config.damaged-*")}


@pytest.mark.parametrize("data", [None, b"", b'{\n  "Iden', bytes(99), b"{" + bytes(99) + b"\n}"])
def test_destroyed_configuration_is_made_anew_around_its_blocks(config, path, tools, data):
    expected = document(config)
    expected["Datastore"]["StorageMax"] = "120MB"
    path.unlink() if data is None else path.write_bytes(data)

    assert "made a new one" in renew_config(tools / "ipfs", config)

    assert expected == document(config)
    assert {data} - {None} == kept_files(config)
    assert (config.repository / "blocks/AB/one.data").exists()
    assert not renew_config(tools / "ipfs", config)


def test_configuration_is_destroyed_wherever_it_is_cut_off(tmp_path):
    text = json.dumps({"A": {"B": [{}, True], "C": {}}, "D": "e"}, indent=2)
    for length in range(len(text) + 1):
        (tmp_path / "config").write_text(text[:length])
        assert (length < len(text)) == _is_destroyed(tmp_path / "config")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
@pytest.mark.parametrize(
    "typo", [(",", ""), ("},", ","), ('MB"', "MB"), ("\n}", "\n}:wq"), ("\n}", ",\n }")]
)
def test_typing_error_costs_no_settings(config, path, tools, typo, encoding):
    path.write_bytes(data := path.read_text().replace(*typo, 1).encode(encoding))

    assert not renew_config(tools / "ipfs", config)
    with pytest.raises(FolderError, match=r"line \d+ column"):
        prepare_start(config)
    assert data == path.read_bytes()


@pytest.mark.parametrize(
    "step", ["_wait_until_unlocked", "run_command", "replace_private_file", "publish"]
)
def test_interrupted_renewal_is_finished_by_the_next_start(config, path, tools, step):
    path.write_bytes(b"{")
    failing = patch(f"node.kubo.repository.{step}", side_effect=OSError("no space"))
    with failing, pytest.raises(FolderError, match="no space"):
        renew_config(tools / "ipfs", config)

    assert renew_config(tools / "ipfs", config)
    assert ({b"{"}, {"Type": "none"}) == (kept_files(config), document(config)["Routing"])


def test_second_damage_keeps_the_first_damaged_file(config, path, tools):
    for data in (b"{", b""):
        path.write_bytes(data)
        renew_config(tools / "ipfs", config)

    assert {b"{", b""} == kept_files(config)


def test_disk_that_is_not_mounted_is_not_taken_for_damage(config, path, tools, tmp_path):
    path.unlink()
    path.symlink_to(tmp_path / "volume/config")
    with pytest.raises(FolderError):
        renew_config(tools / "ipfs", config)
    assert path.is_symlink()

    config.repository.rename(tmp_path / "unmounted")
    config.repository.mkdir()
    assert not renew_config(tools / "ipfs", config)
    with pytest.raises(FolderError, match="is its disk mounted"):
        prepare_start(config)


@pytest.mark.parametrize(
    ("limit", "place", "expected"),
    [("1.5 TiB", "../old", "1.5 TiB"), ("much", "repo.old", "120MB"), (7, "repo.old", "120MB")],
)
def test_repository_that_was_moved_away_does_not_shrink_the_limit(
    config, path, limit, place, expected
):
    path.write_text(json.dumps({"Datastore": {"StorageMax": limit}}))
    remember_limit(config)
    config.repository.rename(config.folder.kubo / place)
    set_up(config, str)

    assert expected == document(config)["Datastore"]["StorageMax"]


def test_link_to_a_missing_volume_is_not_replaced(config, tmp_path):
    config.repository.rename(tmp_path / "unmounted")
    config.repository.symlink_to(tmp_path / "volume")
    set_up(config, str)

    with pytest.raises(FolderError):
        prepare_start(config)
    assert config.repository.is_symlink()

    config.folder.kubo.rename(tmp_path / "whole")
    config.folder.kubo.symlink_to(tmp_path / "volume")
    with pytest.raises(FolderError, match="is its disk mounted"):
        set_up(config, str)


@pytest.mark.slow
def test_files_of_a_running_kubo_are_left_alone(config, monkeypatch):
    monkeypatch.setattr("node.kubo.repository.LOCK_WAIT_S", 0.2)
    hold = "import fcntl; fcntl.lockf(f := open('repo.lock', 'w'), 2); print(); open(0).read()"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    config.socket.touch()
    with subprocess.Popen([sys.executable, "-uc", hold], cwd=config.repository, **pipes) as other:
        other.stdout.readline()
        with pytest.raises(FolderError, match="another `ipfs` process"):
            prepare_start(config)
        assert config.socket.exists()

    prepare_start(config)
    assert (config.repository / "repo.lock").exists()


def test_root_runs_no_program_from_the_folder_of_another_user(config, monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(Folder, "owner", lambda _: SimpleNamespace(st_uid=12345))

    with pytest.raises(FolderError, match="Run this command as that user"):
        set_up(config, str)


@pytest.mark.parametrize(
    ("peer", "problem"),
    [
        (NewPeer(secret_hex=""), "needs cluster.secret"),
        (NewPeer(ipfs_network="private", is_like_go=True), "only to a managed Kubo"),
        (NewPeer(ipfs_multiaddr="managed", ipfs_network="Public"), '"private" or "public"'),
    ],
)
def test_wrong_settings_are_refused_before_a_download(tmp_path, tools, peer, problem):
    with pytest.raises(ConfigError, match=problem):
        create_folder(Folder(tmp_path / "peer"), peer, tell=pytest.fail)


def test_forced_init_keeps_a_managed_kubo_unless_it_names_another_daemon(config):
    def rewrite(**fields):
        create_folder(config.folder, NewPeer(is_rewritten=True, **fields))
        return load_config(config.folder, {}).ipfs.managed

    (config.repository / "block").touch()
    assert rewrite().is_private
    assert not rewrite(ipfs_network="public").is_private
    assert not rewrite().is_private
    config.folder.service_json.unlink()
    assert rewrite().is_private
    assert rewrite(ipfs_multiaddr="") is None
    assert rewrite() is None
    assert (config.repository / "block").exists()


@pytest.mark.slow
def test_only_a_managed_kubo_collects_garbage_by_default(config):
    def watermark(environ, **options):
        return load_config(config.folder, environ, **options).cluster.gc_watermark

    assert watermark({}) is None
    assert 0 == watermark({"CLUSTER_IPFSHTTP_NODEMULTIADDRESS": "/ip4/127.0.0.1/tcp/5001"})
    assert 0 == watermark({"CLUSTER_RAFTNODE_GCWATERMARK": "0"})
    assert 0 == watermark({}, settings={"consensus.raft_node.gc_watermark": 0})


def test_private_network_for_an_ordinary_kubo_is_reported_as_without_effect(config):
    environ = {"CLUSTER_RAFTNODE_IPFSNETWORK": "private"}
    assert () == load_config(config.folder, environ).without_effect

    environ["CLUSTER_IPFSHTTP_NODEMULTIADDRESS"] = "/ip4/127.0.0.1/tcp/5001"
    assert ("consensus.raft_node.ipfs_network",) == load_config(
        config.folder, environ
    ).without_effect


@pytest.mark.slow
def test_restarts_on_a_disk_that_fills_again_never_use_the_reserve_up(tmp_path, monkeypatch):
    def reserved_bytes():
        return sum(path.stat().st_size for path in tmp_path.iterdir())

    room_bytes, restarts = 1 << 30, 0
    monkeypatch.setattr(
        "shutil.disk_usage", lambda _: SimpleNamespace(free=room_bytes - reserved_bytes())
    )
    while has_room_for_start(tmp_path):
        released_bytes = release_reserve(tmp_path)
        assert 0 == reserved_bytes()
        fill_reserve(tmp_path, released_bytes)
        room_bytes, restarts = reserved_bytes(), restarts + 1  # Another program takes the rest.

    assert (6, 6 << 20) == (restarts, reserved_bytes())


@pytest.mark.slow
def test_reserve_survives_restarts_and_leaves_raft_its_room(tmp_path, monkeypatch):
    def reserved_bytes():
        return sum(path.stat().st_size for path in tmp_path.iterdir())

    def restart(room_mib):
        monkeypatch.setattr(
            "shutil.disk_usage", lambda _: SimpleNamespace(free=(room_mib << 20) - reserved_bytes())
        )
        fill_reserve(tmp_path, release_reserve(tmp_path))
        return reserved_bytes() >> 20

    assert [0, 2, 16, 14, 14, 14, 14, 16] == list(map(restart, [18, 50, 64, 16, 16, 16, 20, 64]))


def test_kubo_leaves_its_syncs_to_the_peer_only_beside_the_mark(config):
    def settings():
        prepare_start(config)
        store = document(config)["Datastore"]
        return store.get("WriteThrough"), [
            m.get("child", m)["sync"] for m in store["Spec"]["mounts"]
        ]

    blocks = {"type": "flatfs", "path": "blocks", "sync": True}
    earlier = document(config)
    earlier["Datastore"]["Spec"]["mounts"] = [blocks, {"child": blocks}, blocks | {"path": "other"}]
    (config.repository / "config").write_text(json.dumps(earlier))

    (config.repository / MARK_NAME).touch()
    assert (False, [False, False, True]) == settings()
    (config.repository / MARK_NAME).unlink()
    assert (None, [True, True, True]) == settings()
