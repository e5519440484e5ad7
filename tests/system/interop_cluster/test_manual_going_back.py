"""Members with a managed Kubo go back to Go by the steps that ``migrate to-go`` prints."""

import json
import os
import re
import signal
import subprocess
from contextlib import ExitStack, suppress
from functools import partial

import httpx
import pytest

from node.ipfs.blocks import codec_and_multihash
from node.kubo.block_files import MARK_NAME, block_path
from pinstate.cid import parse_cid
from tests.support.documents import blocks
from tests.support.paths import PROJECT
from tests.support.processes.daemons import made_peers
from tests.support.processes.go_build import build_cluster_daemon, build_ipfs
from tests.support.waiting import PATIENCE_S, until
from tests.system.interop_cluster.manual import follows, run, start

pytestmark = pytest.mark.ipfs_cluster


@pytest.fixture
def stack(network, monkeypatch):
    tools = f"{build_ipfs().parent}:{build_cluster_daemon().parent}"
    monkeypatch.setenv("PATH", f"{tools}:{os.environ['PATH']}")
    with ExitStack() as opened:
        yield opened


class Moved:
    """A member after ``migrate to-go``. Its commands run as printed, in another working directory."""

    def __init__(self, stack, member, *target):
        self._stack, self._member = stack, member
        self.told = run(member, "migrate", "to-go", *map(str, target))
        self.steps = dict(re.findall(r"(?m)^(\w+(?: \w+)*)  +(.+)$", self.told))
        self.repository = member.folder / "kubo/repo"
        port = re.search(r"Its API is /ip4/127.0.0.1/tcp/(\d+)", self.told)[1]
        self._api = f"http://127.0.0.1:{port}/api/v0"

    def spawn(self, step):
        with self._member.log.open("ab") as log:
            options = {"stdout": log, "stderr": log, "cwd": "/", "start_new_session": True}
            shell = subprocess.Popen(["sh", "-c", self.steps[step]], **options)
        self._stack.callback(_stop, shell, signal.SIGKILL)
        return shell

    def start_kubo(self):
        ready = self._member.said().count("Daemon is ready")
        self._kubo = self.spawn("start Kubo")
        until(
            lambda: self._member.said().count("Daemon is ready") > ready, explain=self._member.said
        )

    def stop_kubo(self):
        _stop(self._kubo, signal.SIGTERM)
        until(lambda: not (self.repository / "repo.lock").exists())

    def ask(self, command, **query):
        url = f"{self._api}/{command}"
        return httpx.post(url, params=query, timeout=PATIENCE_S).raise_for_status()


def _stop(shell, number):
    if shell.poll() is None:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, number)
        shell.wait(PATIENCE_S)


def _upload(member, **query):
    data = os.urandom(600_000)
    with member.http() as http:
        answer = http.post("/add", params=query, files={"file": data}).raise_for_status()
    return json.loads(answer.text.splitlines()[-1])["cid"], data


def _has_metrics(member, count):
    names = ("ping", "freespace", "tag:group")
    return all(count == len(member.get(f"/monitor/metrics/{name}")) for name in names)


@follows("Managed Kubos")
def test_three_managed_members_read_all_files_under_go_after_each_kubo_restarts(stack, tmp_path):
    members = stack.enter_context(made_peers(tmp_path / "it's old", 3, ipfs=("managed",) * 3))
    for member in members:
        with member.settings() as service:
            # Otherwise Go would connect the Kubos once, which could hide a fault of the steps.
            service["ipfs_connector"]["ipfshttp"]["connect_swarms_delay"] = "0s"
    start(*members)
    until(lambda: all(_has_metrics(member, 3) for member in members))
    files = dict(_upload(m, **{"replication": 1, "user-allocations": m.peer_id}) for m in members)

    moved = []
    for member, target in zip(members, ([], [tmp_path / "new $folder"], []), strict=True):
        assert 0 == member.stop()
        moved.append(Moved(stack, member, *target))
        moved[-1].start_kubo()
        moved[-1].spawn("next")
        until(lambda member=member: "IPFS Cluster is READY" in member.said(), explain=member.said)
    entries = {"ENTRIES": ",".join(each.steps["Kubo entry"] for each in moved)}
    for each in moved:
        subprocess.run(each.steps["connect"], shell=True, check=True, env=os.environ | entries)  # noqa: S602
    for each in moved * 2:  # The first restart is a printed step.
        each.stop_kubo()
        each.start_kubo()

    for each in moved:
        assert files == {cid: each.ask("cat", arg=cid).content for cid in files}
        config = json.loads((each.repository / "config").read_text())
        assert config["Datastore"]["Spec"]["mounts"][0]["sync"]
    for member in members:
        assert 3 == member.said().count("Swarm is limited to private network")
    cid, data = _upload(members[1])
    for each in moved:
        until(lambda each=each: cid in each.ask("pin/ls", type="recursive").text)
        assert data == each.ask("cat", arg=cid, offline=True).content


@follows("Managed Kubos")
def test_kubo_of_a_crashed_member_starts_alone_and_can_be_managed_again(stack, tmp_path):
    [member] = stack.enter_context(made_peers(tmp_path, ipfs=("managed",)))
    repository = member.folder / "kubo/repo"
    variables = os.environ | {"IPFS_PATH": str(repository)}

    def ipfs(*arguments):
        return subprocess.check_output(["ipfs", *arguments], env=variables, text=True).strip()

    start(member)
    cid, data = _upload(member)
    until((repository / "raft-node.files-root").exists)
    member.stop()
    # A power failure has emptied the new root of `ipfs files`, and a block of a new pin.
    ipfs("files", "mkdir", "/lost")
    (file := tmp_path / "file").write_text("torn")
    torn = ipfs("add", "-Q", "--raw-leaves", str(file))
    for each in (ipfs("files", "stat", "--hash", "/"), torn):
        block_path(repository, codec_and_multihash(parse_cid(each))[1]).write_bytes(b"")
    (repository / MARK_NAME).touch()

    moved = Moved(stack, member)
    moved.start_kubo()
    assert "may lack blocks" in moved.told
    assert data == moved.ask("cat", arg=cid).content
    [recipe] = (e for e in blocks(PROJECT / "docs/guide/beside-go.md", "sh") if "ipfs refs" in e)
    fetch = recipe.replace("~/.raft-node", str(member.folder))
    check = subprocess.Popen(["sh", "-ec", fetch], start_new_session=True)
    stack.callback(_stop, check, signal.SIGKILL)
    until(lambda: torn in ipfs("bitswap", "wantlist"))
    ipfs("add", "--raw-leaves", str(file))
    assert 0 == check.wait(PATIENCE_S)
    assert "torn" == ipfs("cat", torn)

    moved.stop_kubo()
    run(member, "migrate", "from-go", str(member.folder))
    with member.settings() as service:
        service["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = "managed"
    start(member)
    with member.http() as http:
        assert data == http.get(f"/ipfs/{cid}").content
    assert [] == json.loads((repository / "config").read_text())["Addresses"]["API"]


def test_repository_syncs_again_when_its_peer_gets_a_kubo_of_the_operator(stack, tmp_path):
    [member] = stack.enter_context(made_peers(tmp_path, ipfs=("managed",)))
    repository = member.folder / "kubo/repo"
    start(member)
    member.stop()
    if "WriteThrough" not in (repository / "config").read_text():
        pytest.skip("Kubo syncs by itself on this file system")
    with member.settings() as service:
        service["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = "/ip4/127.0.0.1/tcp/1"

    member.start()

    until(lambda: '"sync": false' not in (repository / "config").read_text(), explain=member.said)


def test_operators_kubo_starts_although_a_crash_has_taken_the_root_of_its_files(stack, tmp_path):
    [member] = stack.enter_context(made_peers(tmp_path, ipfs=("managed",)))
    repository = member.folder / "kubo/repo"
    ipfs = partial(
        subprocess.check_output, env=os.environ | {"IPFS_PATH": str(repository)}, text=True
    )
    start(member)
    until((repository / "raft-node.files-root").exists)
    member.stop()
    ipfs(["ipfs", "files", "mkdir", "/lost"])
    root = parse_cid(ipfs(["ipfs", "files", "stat", "--hash", "/"]).strip())
    block_path(repository, codec_and_multihash(root)[1]).write_bytes(b"")
    (repository / MARK_NAME).touch()
    with member.settings() as service:
        service["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = "/ip4/127.0.0.1/tcp/1"

    member.start()

    until(lambda: "is back at its synced root" in member.said(), explain=member.said)
    assert "" == ipfs(["ipfs", "files", "ls", "/"])
