"""``migrate to-go`` and a change of the setting leave a Kubo that needs no peer."""

import errno
import json
import socket
import subprocess
import sys
from contextlib import contextmanager
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from keys.identity import Identity
from node.config import Folder, load_config
from node.errors import NodeError
from node.kubo import handover
from node.kubo.block_files import MARK_NAME
from node.kubo.repository import edit_config, prepare_start
from node.maintenance.folder_setup import NewPeer, create_folder
from raft_over_libp2p.errors import StorageError
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.types import Configuration, Server
from tests.support.kubo.stand_in import write_ipfs
from tests.support.node.go_service import patched
from tests.unit.node.kubo.flatfs import write_block
from tests.unit.node.migration.go_folder import look

pytestmark = pytest.mark.slow

_PUBSUB = {"d_factor": 4, "history_gossip": 2, "history_length": 6}
_HOLD = """import fcntl, sys
fcntl.lockf(lock := open(sys.argv[1], "a"), fcntl.LOCK_EX | fcntl.LOCK_NB)
print(flush=True)
input()"""


class Peer:
    """A peer that was killed while it synced for its Kubo."""

    def __init__(self, path, run, **options):
        self.folder, self.repository, self._run = Folder(path), path / "kubo/repo", run
        create_folder(self.folder, NewPeer(ipfs_multiaddr="managed", **options))
        DataFolder.open(path / "raft", str(Identity.load(path / "identity.json").peer_id)).close()
        self.whole = write_block(self.repository, b"whole")
        self.torn = write_block(self.repository, b"torn", stored=b"")
        for name in ("blocks/SHARDING", MARK_NAME):
            (self.repository / name).touch()
        known = {"Identity": {"PeerID": path.name}}
        edit_config(self.repository, lambda config: config.update(known))
        edit_config(self.repository, lambda c: _store(c).update(path="blocks"))
        prepare_start(load_config(self.folder, {}).ipfs.managed)
        for name in ("api", "raft-node.reserve", "repo.lock"):
            (self.repository / name).touch()
        assert not self.syncs

    @property
    def kubo(self):
        return json.loads((self.repository / "config").read_text())

    @property
    def syncs(self):
        return _store(self.kubo)["sync"]

    def change(self, patch):
        path = self.folder.service_json
        path.write_text(json.dumps(patched(json.loads(path.read_text()), patch)))

    def to_go(self, *arguments):
        return self._run("migrate", "to-go", "-c", str(self.folder.path), *arguments)

    def contents(self):
        return {path: found[2] for path, found in look(self.folder.path).items()}

    @contextmanager
    def running_kubo(self):
        command = [sys.executable, "-c", _HOLD, self.repository / "repo.lock"]
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        with subprocess.Popen(command, **pipes) as kubo:
            yield bool(kubo.stdout.readline())
            kubo.kill()


def _store(config):
    return config["Datastore"]["Spec"]["mounts"][0]


def _kubo_at(address):
    return {"ipfs_connector": {"ipfshttp": {"node_multiaddress": address}}}


@pytest.fixture
def peer(tmp_path, run, monkeypatch):
    monkeypatch.setenv("PATH", str(write_ipfs(tmp_path / "tools").parent))
    monkeypatch.setattr("node.kubo.repository.LOCK_WAIT_S", 0.05)
    return Peer(tmp_path / "my peer", run)


def test_kubo_syncs_has_fixed_addresses_and_stays_private_after_to_go(peer):
    before, key = peer.kubo, (peer.repository / "swarm.key").read_text()

    ran = peer.to_go("--json")

    after, steps = peer.kubo, json.loads(ran.out)["next_steps"]
    assert peer.syncs
    assert ({}, False) == (after["Import"], "WriteThrough" in after["Datastore"])
    assert (True, False) == (peer.whole.exists(), peer.torn.exists())
    assert {"blocks", "config", "repo.lock", "swarm.key"} == {
        path.name for path in peer.repository.iterdir()
    }
    assert [load_config(peer.folder, {}).ipfs.node_multiaddr] == after["Addresses"]["API"]
    [swarm] = after["Addresses"]["Swarm"]
    assert swarm.replace("0.0.0.0", "127.0.0.1") in json.loads(steps["Kubo entry"])["Addrs"]  # noqa: S104
    assert not swarm.endswith("/0")
    assert key == (peer.repository / "swarm.key").read_text()
    assert {"Addresses", "Datastore", "Import"} == {n for n in before if before[n] != after[n]}
    assert "LIBP2P_FORCE_PNET=1" in steps["start Kubo"]
    assert "may lack blocks" in ran.err


def test_kubo_entry_has_the_announced_host_and_the_operators_port(peer):
    own = {"raft_node": {"ipfs_listen_multiaddress": "/ip4/127.0.0.1/tcp/4001"}}
    peer.change({"cluster": {"announce_multiaddress": ["/dns4/a/tcp/1/ws"]}, "consensus": own})

    entry = json.loads(peer.to_go("--json").out)["next_steps"]["Kubo entry"]

    assert ["/dns4/a/tcp/4001", "/ip4/127.0.0.1/tcp/4001"] == json.loads(entry)["Addrs"]


def test_public_kubo_gets_no_steps_of_a_private_one(peer):
    peer.change({"consensus": {"raft_node": {"ipfs_network": "public"}}})
    prepare_start(load_config(peer.folder, {}).ipfs.managed)

    steps = json.loads(peer.to_go("--json").out)["next_steps"]

    assert ["start Kubo", "wait", "next"] == list(steps)
    assert "PNET" not in steps["start Kubo"]


@pytest.mark.parametrize(
    "addresses",
    [
        ("0.0.0.0/tcp/9096", "0.0.0.0/tcp/10096"),
        ("0.0.0.0/tcp/19096", "0.0.0.0/tcp/29096"),
        ("127.0.0.1/tcp/9096", "127.0.0.2/tcp/9096"),
    ],
)
def test_stopped_members_of_one_machine_get_different_free_ports(peer, tmp_path, run, addresses):
    peer.change({"cluster": {"listen_multiaddress": [f"/ip4/{addresses[0]}"]}})
    other = Peer(tmp_path / "other", run, listen_multiaddrs=(f"/ip4/{addresses[1]}",))
    plans = [handover.plan_handover(load_config(each.folder, {})) for each in (peer, other)]
    assert plans[0].api_multiaddr != plans[1].api_multiaddr
    assert plans[0].listen_multiaddrs != plans[1].listen_multiaddrs

    with socket.create_server(("127.0.0.1", int(plans[1].api_multiaddr.rpartition("/")[2]))):
        assert 0 == other.to_go().code
    assert [plans[1].api_multiaddr] != other.kubo["Addresses"]["API"]


@pytest.mark.parametrize("has_target", [False, True])
def test_repeated_to_go_prints_the_steps_again_and_changes_nothing(peer, tmp_path, has_target):
    arguments = [str(tmp_path / "new")] * has_target
    steps, before = json.loads(peer.to_go("--json", *arguments).out)["next_steps"], peer.contents()

    assert steps == json.loads(peer.to_go("--json", *arguments).out)["next_steps"]
    assert steps["connect"] in peer.to_go(*arguments).out
    assert before == peer.contents()


def test_old_folder_tells_that_it_still_has_the_content(peer, tmp_path):
    peer.to_go(str(tmp_path / "new"))

    with pytest.raises(NodeError, match=r"migrated to another folder.*holds the content"):
        peer.folder.check_initialised()


def test_unorderly_stop_is_told_before_its_mark_is_removed(peer, monkeypatch, caplog):
    monkeypatch.setattr("node.migration.to_go.begin", Mock(side_effect=StorageError("bad")))

    assert "may lack blocks" in peer.to_go().err + caplog.text


def test_root_is_told_whose_commands_the_steps_are(peer, monkeypatch):
    monkeypatch.setattr("os.geteuid", lambda: 0)
    monkeypatch.setattr(Folder, "owner", lambda _: SimpleNamespace(st_uid=1, st_gid=1))
    monkeypatch.setattr("node.cli.folder_owner._create_files_as", lambda *_: True)

    ran = peer.to_go("--json")

    assert ["user", "start Kubo"] == list(json.loads(ran.out)["next_steps"])[:2]
    assert "files chroot --confirm" in ran.err  # Root must not run the user's program.


def test_unmounted_disk_of_kubo_is_named(peer):
    peer.folder.kubo.rename(peer.folder.path / "away")
    peer.folder.kubo.symlink_to("unmounted")

    assert "is its disk mounted" in peer.to_go().err


def test_dry_run_of_to_go_leaves_the_repository(peer):
    before = peer.contents()

    assert 0 == peer.to_go("--dry-run").code
    assert before == peer.contents()


@pytest.mark.parametrize("flags", [[], ["--dry-run"]])
@pytest.mark.parametrize(
    ("lost", "reason"),
    [("swarm.key", "would be public"), ("blocks/SHARDING", "mounted"), ("config", "config")],
)
def test_incomplete_repository_is_not_handed_over(peer, flags, lost, reason):
    (peer.repository / lost).unlink()
    before = peer.contents()

    ran = peer.to_go(*flags)

    assert (2, True, before) == (ran.code, reason in ran.err, peer.contents())


@pytest.mark.parametrize("flags", [[], ["--dry-run"]])
def test_repository_of_a_running_kubo_is_not_handed_over(peer, flags):
    before = look(peer.repository)
    with peer.running_kubo():
        ran = peer.to_go(*flags)

    assert (2, before) == (ran.code, look(peer.repository))
    assert "another `ipfs` process" in ran.err
    assert [] == list(peer.folder.path.glob("raft.*"))


def test_no_kubo_can_start_while_torn_files_are_removed(peer, monkeypatch):
    def settle(_):
        with peer.running_kubo() as has_started:
            assert not has_started

    monkeypatch.setattr(handover, "settle_blocks", called := Mock(side_effect=settle))

    assert (0, 1) == (peer.to_go().code, called.call_count)


@pytest.mark.parametrize(
    ("step", "error"),
    [
        ("node.kubo.repository.replace_private_file", OSError(errno.ENOSPC, "full")),
        ("node.kubo.durability.remove_torn_blocks", OSError(errno.EIO, "bad")),
        ("node.kubo.durability.sync_file_system", OSError(errno.EIO, "bad")),
        ("node.migration.to_go.adapt_in_place", StorageError("bad")),
        ("node.migration.to_go.begin", StorageError("bad")),
        ("node.migration.to_go.finish", NodeError("killed")),
    ],
)
def test_failed_to_go_is_safe_and_its_repetition_prints_the_steps(peer, monkeypatch, step, error):
    with monkeypatch.context() as failing:
        failing.setattr(step, Mock(side_effect=error))
        assert peer.to_go().code
    assert (peer.repository / MARK_NAME).exists() or (peer.syncs and not peer.torn.exists())

    ran = peer.to_go()

    assert (0, True, False) == (ran.code, peer.syncs, peer.torn.exists())
    assert "Peering.Peers" in ran.out


def test_repository_that_is_no_longer_managed_syncs_unless_a_kubo_holds_it(peer):
    before = look(peer.repository)
    with peer.running_kubo():
        assert "no longer syncs" in handover.release_unmanaged(peer.folder)
    assert before == look(peer.repository)

    assert "" == handover.release_unmanaged(peer.folder)
    assert (True, False) == (peer.syncs, peer.torn.exists())
    with peer.running_kubo():
        assert "" == handover.release_unmanaged(peer.folder)


def test_to_go_makes_a_formerly_managed_kubo_sync_after_an_orderly_stop(peer):
    (peer.repository / MARK_NAME).unlink()
    peer.change(_kubo_at("/ip4/127.0.0.1/tcp/1"))

    ran = peer.to_go()

    assert (0, True, False) == (ran.code, peer.syncs, "start Kubo" in ran.out)


def test_peer_that_is_no_member_is_not_migrated_to_go(peer, monkeypatch):
    members = Configuration((Server("other", "other"),))
    monkeypatch.setattr("node.migration.to_go.get_configuration", lambda _: members)

    assert "is no member" in peer.to_go("--dry-run").err
    assert (2, False) == (peer.to_go().code, peer.syncs)


def test_relative_data_folder_becomes_absolute_for_go(peer):
    peer.change({"consensus": {"raft": {"data_folder": "raft"}}})

    assert 0 == peer.to_go().code

    service = json.loads(peer.folder.service_json.read_text())
    assert str(peer.folder.raft) == service["consensus"]["raft"]["data_folder"]


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("ipfs_connector.ipfshttp.node_multiaddress", ""),
        ("ipfs_connector.ipfshttp.node_multiaddress", "/dns4/kubo/tcp/443/https"),
        ("consensus.crdt", {}),
        ("cluster.state_sync_interval", "0s"),
        ("cluster.pubsub", _PUBSUB | {"heartbeat_interval": "0s"}),
        ("cluster.resource_manager", {"memory_limit_bytes": -1}),
        ("consensus.raft.commit_timeout", "999us"),
        ("CLUSTER_RAFT_COMMITTIMEOUT", "1us"),
        ("consensus.raft.trailing_logs", 2**64),
        ("observations.tracing", {}),
        ("CLUSTER_PINRECOVERINTERVAL", "0s"),
        ("CLUSTER_IPFSHTTP_NODEMULTIADDRESS", "/ip4/127.0.0.1/tcp/1"),
        ("allocator.balanced.allocate_by", "freespace"),
        ("api.restapi.headers", {"Server": "cluster"}),
        ("observations.metrics", {"enable_stats": True, "prometheus_endpoint": "/unix/run/m"}),
        ("CLUSTER_IPFSHTTP_NODEMULTIADDRESS", "managed"),
        ("CLUSTER_RAFT_DATAFOLDER", "raft"),
        ("CLUSTER_RAFT_HEARTBEATTIMEOUT", "600ms"),
    ],
)
def test_setting_that_stops_go_is_refused_also_in_a_dry_run(peer, monkeypatch, name, value):
    if name.isupper():
        monkeypatch.setenv(name, value)
    else:
        for key in reversed(name.split(".")):
            value = {key: value}
        peer.change(value)
    before = peer.contents()

    for ran in (peer.to_go("--dry-run"), peer.to_go()):
        assert (2, True) == (ran.code, ": Go " in ran.err), ran.err
    assert before == peer.contents()


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("consensus.raft", None),
        ("informer.disk.metric_ttl", None),
        ("cluster.pubsub", {"d_factor": 0}),
    ],
)
def test_setting_that_go_needs_gets_its_default(peer, name, value):
    for key in reversed(name.split(".")):
        value = {key: value}
    peer.change(value)

    ran = peer.to_go()

    assert (0, True) == (ran.code, f"defaults are added: {name}" in ran.err + ran.out), ran.err
