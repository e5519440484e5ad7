"""The story of docs/guide/space.md, with real daemons and their managed Kubos."""

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import httpx
import pytest

from tests.support import waiting
from tests.support.processes.daemons import Daemon, made_peers
from tests.support.processes.go_build import build_ipfs

pytestmark = [pytest.mark.go, pytest.mark.timeout(900)]

LIMIT_BYTES, FILE_BYTES = 8_000_000, 200_000
MOST_BYTES = 1.1 * LIMIT_BYTES
"""An upload that has begun may pass the limit by a tenth."""
until = partial(waiting.until, within_s=60, every_s=0.5)


@pytest.fixture
def daemons(tmp_path: Path, monkeypatch) -> Iterator[list[Daemon]]:
    monkeypatch.setenv("PATH", f"{build_ipfs().parent}:{os.environ['PATH']}")
    with made_peers(tmp_path, 4, founders=3, ipfs=("managed",) * 4) as daemons:
        for daemon in daemons:
            subprocess.check_call(
                ["ipfs", "config", "Datastore.StorageMax", f"{LIMIT_BYTES}B"],
                env=os.environ | {"IPFS_PATH": str(daemon.folder / "kubo/repo")},
            )
            daemon.start()
        for daemon in daemons[:3]:
            daemon.wait_until(lambda status: status["leader"])
        yield daemons


@pytest.fixture
def kubos(daemons: list[Daemon]) -> Iterator[list[httpx.Client]]:
    with ExitStack() as stack:
        kubos = []
        for daemon in daemons:
            # The whole path may be too long for the address of a socket.
            stack.callback(os.close, folder := os.open(daemon.folder / "kubo", os.O_RDONLY))
            socket = httpx.HTTPTransport(uds=f"/proc/self/fd/{folder}/api.sock")
            client = httpx.Client(transport=socket, base_url="http://localhost/api/v0", timeout=60)
            kubos.append(stack.enter_context(client))
        until((daemons[3].folder / "kubo/api.sock").exists)
        yield kubos


def output_of(daemon: Daemon, *arguments: str) -> dict:
    done = daemon.command(*arguments, "--json")
    assert 0 == done.returncode, done.stderr
    return json.loads(done.stdout if "usage" in arguments else done.stdout.splitlines()[-1])


def used_bytes(kubo: httpx.Client) -> int:
    return kubo.post("repo/stat?size-only=true").json()["RepoSize"]


@dataclass
class User:
    """Uploads through the first three members in turn, and checks the limits after each upload."""

    daemons: list[Daemon]
    kubos: list[httpx.Client]
    http: httpx.Client
    files: dict[str, bytes] = field(default_factory=dict)
    attempts: int = 0

    def upload(self) -> bool:
        self.attempts += 1
        url, content = self.daemons[self.attempts % 3].url, os.urandom(FILE_BYTES)
        request = f"{url}/add?replication=2&stream-channels=false"
        if (answer := self.http.post(request, files={"file": content}, timeout=180)).is_success:
            self.files[answer.json()[0]["cid"]] = content
        assert max(map(used_bytes, self.kubos)) <= MOST_BYTES
        return answer.is_success

    def overview(self) -> dict:
        return self.http.get("/raft/overview").json()

    def fill(self) -> None:
        """Upload without a pause until each member has refused."""
        while any(self.upload() for _ in range(3)):
            pass
        until(lambda: self.count_copies() == 2 * len(self.files))  # The temporary pins are gone.

    def count_copies(self) -> int:
        pinned = (kubo.post("pin/ls").json().get("Keys", {}) for kubo in self.kubos)
        return sum(cid in self.files for cids in pinned for cid in cids)


@pytest.mark.long
@pytest.mark.parametrize("watermark", [None, 85])
def test_full_cluster_takes_uploads_again_after_it_has_grown(daemons, kubos, watermark) -> None:
    with daemons[0].http() as http:
        first, new, user = daemons[0], daemons[3], User(daemons, kubos, http)
        upload, overview, files = user.upload, user.overview, user.files

        # Three members fill up. They collect the temporary copies of the uploads when they need the room.
        until(upload)
        user.fill()
        assert 2 * FILE_BYTES * len(files) > 0.9 * 3 * LIMIT_BYTES
        until(lambda: sum(member["ipfs"] == "full" for member in overview()["members"]) >= 2)
        before_bytes = sum(map(used_bytes, kubos))
        assert not any(upload() for _ in range(5))
        assert sum(map(used_bytes, kubos)) - before_bytes < FILE_BYTES
        until(lambda: output_of(first, "usage")["total"]["unsized_pins"] == 0)
        usage = output_of(first, "usage")
        assert 1 <= usage["total"]["pinned_bytes"] / (2 * FILE_BYTES * len(files)) < 1.05
        assert {pin["cid"] for pin in usage["largest"]} <= files.keys()

        # The operator may set a watermark, and adds a member.
        for daemon in daemons[:3] if watermark else ():
            with daemon.settings() as service:
                service["consensus"]["raft_node"]["gc_watermark"] = watermark
            daemon.stop()
            daemon.start()
            daemon.wait_until(lambda status: status["leader"])
        assert 0 == first.command("peers", "add", new.multiaddr).returncode
        until(lambda: "pin rebalance" in " ".join(overview()["notes"]))
        until(lambda: not output_of(first, "pin", "rebalance", "--dry-run")["warning"])

        shares = output_of(first, "pin", "rebalance")["shares"]

        mean = sum(share["after_bytes"] for share in shares) / 4
        assert all(abs(share["after_bytes"] - mean) <= mean / 10 for share in shares), shares
        assert 0 == output_of(new, "pin", "rebalance")["changed"]

        # The space returns without a command: above the watermark, or else when uploads need it.
        if watermark:
            until(lambda: max(map(used_bytes, kubos)) < 0.95 * LIMIT_BYTES, within_s=180)
            until(lambda: all(member["ipfs"] == "ok" for member in overview()["members"]))
        until(upload)
        assert "pin rebalance" not in " ".join(overview()["notes"])
        assert all(upload() for _ in range(5))

        for kubo in kubos:
            kubo.post("repo/gc").raise_for_status()
        for cid, content in files.items():
            assert content == http.get(f"/ipfs/{cid}").content
            reads = [kubo.post("cat", params={"arg": cid, "offline": "true"}) for kubo in kubos]
            assert sum(read.content == content for read in reads) >= 2
