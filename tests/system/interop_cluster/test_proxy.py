"""Kubo's own command line against the IPFS proxy of a Python peer, in a cluster with a Go peer."""

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.processes.cluster import PATIENCE_S, Cluster, open_cluster
from tests.support.processes.daemons import free_ports
from tests.support.processes.go_build import build_ipfs

pytestmark = pytest.mark.ipfs_cluster


@dataclass(frozen=True, slots=True)
class CommandLine:
    """``ipfs --api``, on a machine without a repository."""

    api: str
    folder: Path

    def run(self, *arguments: str, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        return subprocess.run(
            [str(build_ipfs()), "--api", self.api, *arguments],
            env=os.environ | {"IPFS_PATH": str(self.folder), "IPFS_TELEMETRY": "off"},
            input=stdin,
            capture_output=True,
            timeout=PATIENCE_S,
        )

    def __call__(self, *arguments: str, stdin: bytes = b"") -> str:
        done = self.run(*arguments, stdin=stdin)
        assert 0 == done.returncode, done.stderr.decode()
        return done.stdout.decode().strip()

    def error(self, *arguments: str, stdin: bytes = b"") -> str:
        done = self.run(*arguments, stdin=stdin)
        assert (1, b"") == (done.returncode, done.stdout)
        return done.stderr.decode()


@pytest.fixture(scope="module")
def cluster(network: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with open_cluster(tmp_path_factory.mktemp("proxy"), "python go", leader="python") as cluster:
        yield cluster


@pytest.fixture(scope="module")
def ipfs(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> CommandLine:
    daemon, address = cluster.members[0], f"/ip4/127.0.0.1/tcp/{free_ports(1)[0]}"
    daemon.stop()
    with daemon.settings() as service:
        service["api"]["ipfsproxy"] = {"listen_multiaddress": address}
    daemon.start()
    daemon.wait_for(f"proxy      http://127.0.0.1:{address.rpartition('/')[2]}")
    cluster.wait_until_ready()
    return CommandLine(address, tmp_path_factory.mktemp("client"))


def test_added_folder_is_stored_everywhere_and_can_be_read(
    cluster: Cluster, ipfs: CommandLine, tmp_path: Path
) -> None:
    own, other = cluster.members
    content = os.urandom(3_000_000)
    (tmp_path / "large").write_bytes(content)
    (tmp_path / "empty").touch()
    before = own.pins()

    hashed = ipfs("add", "-rQ", "--only-hash", str(tmp_path))
    assert (before, False) == (
        own.pins(),
        "Key" in own.kubo.post("block/stat", arg=hashed, offline="true"),
    )
    cid = ipfs("add", "-rQ", "--progress", "--pin-name=site", str(tmp_path))

    assert (hashed, True, True) == (cid, own.holds(cid), other.holds(cid))
    assert f"{cid} recursive site" == ipfs("pin", "ls", "--name=sit")
    assert content == ipfs.run("cat", f"{cid}/large").stdout
    assert own.kubo.peer_id == json.loads(ipfs("id"))["ID"]
    assert "no link named" in ipfs.error("cat", f"{cid}/absent")
    assert "does not support to-files" in ipfs.error("add", "--to-files=/a", stdin=content)
    assert "unrecognized chunker" in ipfs.error("add", "--chunker=none", stdin=b"a")


def test_pins_change_the_cluster_and_spare_those_of_the_user(
    cluster: Cluster, ipfs: CommandLine
) -> None:
    own, other = cluster.members
    old, new, direct = (own.kubo.add(text) for text in ("old", "new", "direct"))
    users = own.kubo.add("of the user", pin="true")

    assert "not pinned" in ipfs.error("pin", "rm", users)
    ipfs("pin", "add", stdin=f"{old}\n/ipfs/{users}\n".encode())
    ipfs("pin", "add", "--recursive=false", direct)
    assert f"{direct} direct" == ipfs("pin", "ls", "--stream", "--type=direct")
    cluster.wait_until(lambda: other.holds(old, users), "the Go peer holds both")
    assert f"updated {old} to {new}" == ipfs("pin", "update", old, new)
    assert f"unpinned {users}\nunpinned {direct}" == ipfs("pin", "rm", users, direct)

    cluster.wait_until(lambda: not other.pins() & {old, users, direct}, "the pins are removed")
    cluster.wait_until_settled()
    assert (True, True) == (own.holds(users, new), other.holds(new))
    assert "is not pinned" in ipfs.error("pin", "ls", users)


def test_pinned_blocks_belong_to_the_cluster_alone(cluster: Cluster, ipfs: CommandLine) -> None:
    own, other = cluster.members
    linked = other.kubo.add("only on the other daemon")
    unpinned = ipfs("block", "put", stdin=b"without a pin")

    block = ipfs("block", "put", "--pin", stdin=b"with a pin")
    node = ipfs("dag", "put", "--pin", stdin=json.dumps({"link": {"/": linked}}).encode())

    assert (True, True, False) == (
        own.holds(block, node),
        other.holds(block, node),
        own.holds(unpinned),
    )
    assert {block, node} == own.pins() & {block, node, unpinned}
    ipfs.error("dag", "put", "--pin", stdin=b'{"cut')
    ipfs("pin", "rm", block, node)
    cluster.wait_until(
        lambda: not any(m.holds(cid) for m in cluster.members for cid in (block, node)),
        "no daemon keeps a pin",
    )
    assert 2 == ipfs("repo", "gc").count(f"removed {block}")
    assert "2 of 2 members answered" in ipfs("repo", "stat")


def test_reload_sets_a_password_and_a_stopped_daemon_is_named(
    cluster: Cluster, ipfs: CommandLine
) -> None:
    own = cluster.members[0]
    with own.settings() as service:
        service["api"]["ipfsproxy"]["basic_auth_credentials"] = {"admin": "sesame"}
        service["api"]["ipfsproxy"]["node_multiaddress"] = cluster.members[1].kubo.api_multiaddr
    assert own.process is not None
    password = ("--api-auth", "basic:admin:sesame")

    own.process.send_signal(signal.SIGHUP)
    own.wait_for("changed settings: api.ipfsproxy.basic_auth_credentials")
    own.wait_for("restart the daemon to change api.ipfsproxy.node_multiaddress")
    try:
        assert "unauthorized" in ipfs.error("pin", "ls")
        assert own.kubo.peer_id == json.loads(ipfs(*password, "id"))["ID"]
        own.kubo.stop()
        assert "no IPFS daemon answers at" in ipfs.error(*password, "id")
    finally:
        own.kubo.stop()
        own.kubo.start()
        with own.settings() as service:
            del service["api"]["ipfsproxy"]["basic_auth_credentials"]
        own.process.send_signal(signal.SIGHUP)
        cluster.wait_until(lambda: not ipfs.run("id").returncode, "the proxy needs no password")
