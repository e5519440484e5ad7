"""Daemons that run a real Kubo themselves."""

import json
import os
import shlex
import shutil
import signal
import socket
import struct
import subprocess
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import httpx
import pytest

from pinstate import cid_text, raw_sha256_cid
from tests.support.documents import blocks
from tests.support.kubo.stand_in import is_running
from tests.support.paths import PROJECT
from tests.support.processes.daemons import free_ports, made_peers
from tests.support.processes.go_build import build_ipfs
from tests.support.processes.kubo import Kubo
from tests.support.processes.namespaces import missing_for_namespaces, open_namespace
from tests.support.waiting import until

pytestmark = [pytest.mark.go, pytest.mark.timeout(240, func_only=True)]

ALLOWING = {"CLUSTER_RAFTNODE_ALLOWPUBLICKUBOS": "true"}
_MANUAL = PROJECT / "docs/guide/storage.md"


@pytest.fixture(autouse=True)
def stack(monkeypatch):
    monkeypatch.setenv("PATH", f"{build_ipfs().parent}:{os.environ['PATH']}")
    with ExitStack() as opened:
        yield opened


@pytest.fixture
def ordinary(tmp_path):
    with Kubo(build_ipfs(), tmp_path / "ordinary", has_swarm_key=False) as kubo:
        yield kubo


def readiness(peer):
    with peer.http() as http:
        return http.get("/health/ready").json()


def start(*peers):
    for peer in peers:
        peer.start()
    for peer in peers:
        peer.wait_until(lambda _, peer=peer: readiness(peer)["ready"])


def run(peer, *arguments):
    ran = peer.command(*arguments)
    assert 0 == ran.returncode, ran.stdout + ran.stderr
    return ran.stdout.strip()


def ipfs(peer, *arguments, stdin=""):
    """Run ``ipfs`` on the peer's repository, as the manual shows."""
    options = {"cwd": peer.folder / "kubo", "env": os.environ | {"IPFS_PATH": "repo"}}
    return subprocess.check_output(["ipfs", *arguments], input=stdin, text=True, **options).strip()


def add(peer, text):
    with peer.http() as http:
        return http.post("/add", files={"file": text.encode()}).raise_for_status().json()["cid"]


def kubo_pid(peer):
    folder = os.open(peer.folder / "kubo", os.O_RDONLY)
    with socket.socket(socket.AF_UNIX) as api:
        api.connect(f"/proc/self/fd/{folder}/api.sock")
        os.close(folder)
        return struct.unpack("iII", api.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0]


def shows(peer, text):
    return text in peer.command("status").stdout


def test_kubo_without_the_key_gets_no_block(tmp_path, stack, ordinary):
    [peer] = stack.enter_context(made_peers(tmp_path, ipfs=("managed",)))
    peer.environment = {"CLUSTER_IPFSHTTP_PINTIMEOUT": "2s"}
    start(peer)
    cid, address = add(peer, "salaries"), ipfs(peer, "id", "-f", "<addrs>")

    assert "Message" in ordinary.post("swarm/connect", arg=address)
    assert "Message" in ordinary.post("block/stat", arg=cid, timeout="1s")
    ordinary.stop()
    shutil.copy(peer.folder / "kubo/repo/swarm.key", ordinary.folder)
    ordinary.start()
    ordinary.run("swarm", "connect", address)
    assert "salaries" == ordinary.run("cat", cid)

    stranger = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
    origin = f"/ip4/127.0.0.1/tcp/{stranger.getsockname()[1]}/p2p/{peer.peer_id}"
    dead = cid_text(raw_sha256_cid(b"dead"))
    with peer.http() as http:
        http.post(f"/pins/{dead}?origins={origin}").raise_for_status()
    assert "this peer's IPFS network is private" in peer.command("cat", dead).stderr
    until(lambda: shows(peer, "this peer's IPFS network is private"))
    stranger.settimeout(0)
    with pytest.raises(BlockingIOError):
        stranger.accept()


@pytest.mark.root
def test_public_kubo_listens_on_webtransport_only_if_asked_and_not_after_the_cure(tmp_path, stack):
    def listeners(*addresses):
        with peer.settings() as service:
            service["consensus"]["raft_node"]["ipfs_network"] = "public"
            service["consensus"]["raft_node"]["ipfs_listen_multiaddress"] = addresses
        api = peer.folder / "kubo/repo/api"
        api.unlink(missing_ok=True)
        peer.start()
        until(api.exists)
        found = ipfs(peer, "swarm", "addrs", "listen")
        peer.stop()
        assert "/tcp/" in found
        return found

    if missing := missing_for_namespaces():
        pytest.skip(missing)
    [peer] = stack.enter_context(made_peers(tmp_path, ipfs=("managed",)))
    # A public Kubo dials bootstrap peers, so it gets a network that has only loopback.
    peer.namespace = stack.enter_context(closing(open_namespace("10.0.0.1")))
    subprocess.run([*peer.namespace.command, "ip", "link", "delete", "chaos"], check=True)
    both = ("/ip4/127.0.0.1/tcp/4001", "/ip4/127.0.0.1/udp/4001/quic-v1/webtransport")

    assert "/udp/" not in listeners()
    assert "/webtransport" in listeners(*both)
    [cure] = (each for each in blocks(_MANUAL, "sh") if "WebTransport" in each)
    subprocess.run(["sh", "-ec", cure.replace("~/.raft-node", str(peer.folder))], check=True)
    assert "/udp/" not in listeners(*both)


def test_kubo_is_restarted_and_ends_with_its_peer_at_any_path(tmp_path, stack):
    [peer] = stack.enter_context(made_peers(tmp_path / ("long é " * 20), ipfs=("managed",)))
    [port] = free_ports(1)
    with peer.settings() as service:
        service["api"]["ipfsproxy"] = {"listen_multiaddress": f"/ip4/127.0.0.1/tcp/{port}"}
    start(peer)
    cid = add(peer, "content")
    assert "content" == httpx.post(f"http://127.0.0.1:{port}/api/v0/cat?arg={cid}").text

    version = peer.folder / "kubo/repo/version"
    good = version.read_text()
    version.write_text("999\n")
    os.kill(kubo_pid(peer), signal.SIGKILL)
    until(lambda: shows(peer, "is lower than your repos (999)"))
    assert "no-ipfs" == readiness(peer)["reason"]
    version.write_text(good)
    until(lambda: shows(peer, "its Kubo was restarted"))
    assert "content" == run(peer, "cat", cid)

    kubo = kubo_pid(peer)
    os.kill(kubo, signal.SIGSTOP)  # This Kubo still holds the lock when the next peer starts.
    peer.stop(signal.SIGKILL)
    start(peer)
    assert not is_running(kubo)
    assert "content" == run(peer, "cat", cid)
    kubo = kubo_pid(peer)
    assert 0 == peer.stop()
    assert not is_running(kubo)


def test_no_command_deletes_the_repository(tmp_path, stack):
    [peer] = stack.enter_context(made_peers(tmp_path, ipfs=("managed",)))
    start(peer)
    cid, backup = add(peer, "content"), str(tmp_path / "backup")
    run(peer, "snapshot", "save", backup)
    peer.stop()

    assert "cleanup --forget-cluster" in peer.command("snapshot", "restore", backup).stderr
    run(peer, "state", "cleanup", "--forget-cluster", "--force")
    assert "private IPFS network" in run(peer, "init", "--force")
    run(peer, "snapshot", "restore", backup)
    migrated = peer.command("migrate", "to-go", str(peer.folder))
    assert "ipfs daemon --migrate=true" in migrated.stdout
    assert (peer.folder / "raft/raft.db").is_file()
    assert "content" == ipfs(peer, "cat", cid)
    assert cid in ipfs(peer, "pin", "ls")

    (tmp_path / "new").mkdir()
    (peer.folder / "kubo").rename(tmp_path / "new/kubo")
    peer.folder = tmp_path / "new"
    assert "whoever knows a CID" not in run(peer, "init")
    assert "whoever knows a CID" in run(peer, "init", "--force", "--ipfs", "/ip4/127.0.0.1/tcp/1")
    assert "content" == ipfs(peer, "cat", cid)


@pytest.mark.long
def test_content_and_limit_survive_a_lost_configuration_and_datastore(tmp_path, stack):
    [peer] = stack.enter_context(made_peers(tmp_path, ipfs=("managed",)))
    ipfs(peer, "config", "Datastore.StorageMax", "77MB")
    start(peer)
    cid, repository = add(peer, "content"), peer.folder / "kubo/repo"
    own = ipfs(peer, "add", "-Q", stdin="the operator's")
    peer.stop()

    os.truncate(repository / "config", 0)
    start(peer)
    assert shows(peer, "config was damaged")
    assert {cid, own} <= set(ipfs(peer, "pin", "ls", "-q").split())
    assert "77MB" == ipfs(peer, "config", "Datastore.StorageMax")
    assert "none" == ipfs(peer, "config", "Routing.Type")
    peer.stop()

    (repository / "datastore").rename(tmp_path / "datastore")
    start(peer)
    until(lambda: cid in ipfs(peer, "pin", "ls"))
    assert "content" == run(peer, "cat", cid)


@pytest.mark.long
def test_survivor_serves_its_content_after_recover_cluster(tmp_path, stack):
    survivor, lost = stack.enter_context(made_peers(tmp_path, 2, ipfs=("managed",) * 2))
    start(survivor, lost)
    cid = add(lost, "before the loss")
    until(lambda: cid in ipfs(survivor, "pin", "ls"))
    lost.stop(signal.SIGKILL)
    survivor.stop()
    peers = tmp_path / "peers.json"
    peers.write_text(json.dumps([{"id": survivor.peer_id, "address": survivor.peer_id}]))

    run(survivor, "recover-cluster", str(peers))
    start(survivor)

    assert "before the loss" == run(survivor, "cat", cid)
    assert "after it" == run(survivor, "cat", add(survivor, "after it"))


@pytest.mark.long
def test_content_moves_between_networks_and_into_a_new_repository(tmp_path, stack, ordinary):
    daemons = ("managed", "managed", ordinary.api_multiaddr)
    peers = stack.enter_context(made_peers(tmp_path, 3, ipfs=daemons, secrets=("ab" * 32,) * 3))
    first, second, third = peers
    first.environment = second.environment = ALLOWING
    start(*peers)
    until(lambda: ipfs(second, "id", "-f", "<id>") in ipfs(first, "swarm", "peers"))
    assert shows(third, "so their copies may be public: node-3\n")

    first.stop()
    until(lambda: shows(third, "is not known: node-1\n"))
    first.set_secrets("cd" * 32, "ab" * 32)
    start(first)
    until(lambda: shows(third, "the private IPFS network is split"))
    texts = [os.urandom(300_000).hex() for _ in peers]
    cids = [ipfs(peers[n], "add", "-Q", "--pin=false", stdin=texts[n]) for n in (0, 1)]
    cids.append(ordinary.add(texts[2]))
    for cid in cids:
        run(second, "pin", "add", "--wait", cid)
    assert texts == [ordinary.read(cid) for cid in cids]
    assert "".join(texts) == ipfs(first, "--offline", "cat", *cids)

    (second.folder / "kubo/repo").rename(tmp_path / "lost")
    until(lambda: shows(second, "restarted in the last hour: its repository"))
    assert "into a new repository" in second.said()
    until(lambda: set(cids) <= set(ipfs(second, "pin", "ls", "-q").split()))
    assert "".join(texts) == ipfs(second, "--offline", "cat", *cids)


def test_upload_for_all_members_is_refused_at_the_limit(tmp_path, stack):
    [peer] = stack.enter_context(made_peers(tmp_path, ipfs=("managed",)))
    ipfs(peer, "config", "Datastore.StorageMax", "1MB")
    start(peer)
    large = add(peer, os.urandom(1_000_000).hex())
    until(lambda: shows(peer, "IPFS is full"))
    (file := tmp_path / "file").write_text("one more")
    before = ipfs(peer, "refs", "local").split()

    assert "managed Kubo is full" in peer.command("add", str(file)).stderr
    assert set(before) >= set(ipfs(peer, "refs", "local").split())

    run(peer, "pin", "rm", "--wait", large)
    run(peer, "ipfs", "gc")
    assert "one more" == run(peer, "cat", run(peer, "add", "-Q", str(file)))


@pytest.mark.long
def test_only_copy_is_brought_over_from_an_ordinary_kubo_and_from_a_broken_repository(
    tmp_path, stack, ordinary
):
    [peer] = stack.enter_context(made_peers(tmp_path, ipfs=(ordinary.api_multiaddr,)))
    start(peer)
    cid = ordinary.add(text := os.urandom(300_000).hex())
    run(peer, "pin", "add", "--wait", "--name", "kept", cid)
    peer.stop()
    assert "change only the IPFS daemon" in peer.command("init", "--ipfs", "managed").stderr

    with peer.settings() as service:
        service["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = "managed"
    start(peer)
    [recipe] = (each for each in blocks(_MANUAL, "sh") if "dag export" in each)
    node = shlex.join([*peer.program, "-c", str(peer.folder)])
    variables = {"cid": cid, "IPFS_PATH": str(ordinary.folder)}
    subprocess.check_call(
        ["sh", "-c", recipe.replace("raft-node", node)], env=os.environ | variables
    )
    run(peer, "pin", "verify")
    assert "kept" in run(peer, "pin", "ls")
    assert text == ipfs(peer, "--offline", "cat", cid)

    peer.stop()
    old = (peer.folder / "kubo/repo").rename(peer.folder / "kubo/repo.old")
    (old / "blocks/SHARDING").write_text("")
    start(peer)
    assert peer.command("pin", "verify").returncode
    peer.stop()
    [recipe] = (each for each in blocks(_MANUAL, "sh") if "repo.old" in each)
    subprocess.check_call(["sh", "-c", recipe], cwd=peer.folder)
    start(peer)
    until(lambda: not peer.command("pin", "verify").returncode)
    assert text == ipfs(peer, "--offline", "cat", cid)
    assert json.loads(ipfs(peer, "repo", "stat", "--enc=json"))["RepoSize"] > len(text)


@pytest.mark.long
def test_go_member_gets_uploads_but_its_own_content_cannot_be_read(tmp_path, stack, ordinary):
    daemons = ("managed", ordinary.api_multiaddr)
    peer, go = stack.enter_context(made_peers(tmp_path, 2, ipfs=daemons))
    go.set_language("go")
    go.start()
    peer.environment = ALLOWING
    start(peer)
    until(lambda: shows(peer, "so their copies may be public: node-2\n"))
    until(lambda: go.peer_id in httpx.get(f"{peer.url}/monitor/metrics/freespace").text)
    assert "for both" == ordinary.read(add(peer, "for both"))

    cid = ordinary.add("only on Go")
    run(peer, "pin", "add", "--wait", "--rmin", "1", "--allocations", "node-2", cid)
    assert "nor from Go members" in peer.command("cat", cid).stderr


@pytest.mark.root
def test_pins_can_be_removed_and_collected_on_a_disk_without_a_free_byte(tmp_path, stack):
    if missing := missing_for_namespaces():
        pytest.skip(missing)
    [peer] = stack.enter_context(made_peers(tmp_path, ipfs=("managed",)))
    mount = 'mount -t tmpfs -o size=120m none "$0" && exec "$@"'
    peer.program = ("unshare", "-m", "sh", "-c", mount, str(peer.folder / "kubo"), *peer.program)
    start(peer)
    disk = Path(f"/proc/{peer.process.pid}/root{peer.folder}/kubo")
    kept, large = add(peer, "kept"), add(peer, os.urandom(5_000_000).hex())
    small = [add(peer, str(number)) for number in range(20)]
    run(peer, "ipfs", "gc")  # Otherwise the collection at the floor would make room for the unpins.
    with suppress(OSError):
        (disk / "filler").write_bytes(bytes(120 << 20))
    assert 0 == shutil.disk_usage(disk).free

    run(peer, "pin", "rm", *small, large)  # Kubo's journal needs a new page for that many.
    until(lambda: shows(peer, "it refused all pins after its disk was full"))
    until(lambda: peer.command("ipfs", "gc") and shutil.disk_usage(disk).free > 8_000_000)
    assert "kept" == run(peer, "cat", kept)
    until(lambda: shows(peer, "; free disk space, or remove pins"))  # It is still below its floor.
    assert not shows(peer, "StorageMax")

    (disk / "filler").unlink()
    until(lambda: not shows(peer, "is full"))
    assert "new" == run(peer, "cat", add(peer, "new"))


def blocks_in(kubo):
    return set(kubo.run("refs", "local").split())


@pytest.mark.parametrize("language", ["python", "go"])
def test_member_with_an_ordinary_kubo_gets_no_content(tmp_path, stack, ordinary, language):
    daemons = ("managed", "managed", ordinary.api_multiaddr)
    first, second, outsider = stack.enter_context(made_peers(tmp_path, 3, ipfs=daemons))
    outsider.set_language(language)
    outsider.start()
    start(first, second)
    until(lambda: outsider.peer_id in httpx.get(f"{first.url}/monitor/metrics/freespace").text)
    for each in (first, second):
        until(
            lambda each=each: (
                each.peer_id in httpx.get(f"{outsider.url}/monitor/metrics/freespace").text
            )
        )
    before = blocks_in(ordinary)

    texts = ["salaries", os.urandom(1_500_000).hex()]
    cids = [add(first, text) for text in texts]
    until(lambda: shows(first, "members with other Kubos get no content from node-1, node-2;"))
    for peer in (first, outsider) if language == "python" else (first,):
        refusal = peer.command("pin", "add", "--replication", "3", cid_text(raw_sha256_cid(b"new")))
        assert "Available candidates: 2." in refusal.stderr
    if language == "python":
        assert "salaries" not in outsider.command("cat", "--timeout", "5s", cids[0]).stdout
    # The holder pulls the blocks of a pin that has stalled, and the others push them to it.
    assert 0 != first.command("pin", "add", "--wait", "--wait-timeout", "20s", cids[0]).returncode
    assert before == blocks_in(ordinary)

    first.stop()
    first.environment = ALLOWING
    start(first)
    until(lambda: texts == [ordinary.read(cid) for cid in cids])


@pytest.mark.parametrize("is_member_private", [False, True])
def test_joiner_whose_kubo_does_not_match_is_refused(tmp_path, stack, ordinary, is_member_private):
    own = ("--ipfs", ordinary.api_multiaddr)
    kubo = "managed" if is_member_private else ordinary.api_multiaddr
    member, joiner = stack.enter_context(
        made_peers(tmp_path, 2, founders=1, ipfs=(kubo, ""), secrets=("ab" * 32,) * 2)
    )
    start(member)
    cid = add(member, "salaries")
    shutil.rmtree(joiner.folder)
    api = f"/ip4/127.0.0.1/tcp/{joiner.url.rpartition(':')[2]}"
    init = (
        "init",
        "--join",
        member.multiaddr,
        "--listen",
        "/ip4/127.0.0.1/tcp/0",
        "--api-listen",
        api,
    )
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("CLUSTER_SECRET", "ab" * 32)
        run(joiner, *init, *(own if is_member_private else ()))

    joiner.start()
    assert 2 == joiner.wait()
    assert "--ipfs " in joiner.said()
    assert "--ipfs-network" in joiner.said()
    assert 1 == len(member.get("/peers"))

    run(joiner, *init, "--force", "--ipfs", "managed")
    start(joiner)
    until(lambda: cid in ipfs(joiner, "pin", "ls", "-q"))
    assert "salaries" == ipfs(joiner, "--offline", "cat", cid)
