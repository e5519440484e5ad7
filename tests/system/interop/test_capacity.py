"""The story of docs/capacity.md, with real daemons and real Kubo."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import httpx
import pytest

from tests.support import waiting
from tests.support.processes.daemons import Daemon, made_peers
from tests.support.processes.go_build import build_ipfs
from tests.support.processes.kubo import Kubo

pytestmark = [pytest.mark.go, pytest.mark.timeout(480)]

LIMIT_BYTES, FILE_BYTES = 8_000_000, 200_000
until = partial(waiting.until, within_s=60, every_s=0.5)


@pytest.fixture
def kubos(go_binaries: Callable[[str], Path], tmp_path: Path) -> Iterator[list[Kubo]]:
    with ExitStack() as stack:
        kubos = [Kubo(build_ipfs(), tmp_path / f"kubo-{number}") for number in range(4)]
        for kubo in kubos:
            kubo.run("config", "Datastore.StorageMax", f"{LIMIT_BYTES}B")
            stack.enter_context(kubo)
        yield kubos


def output_of(daemon: Daemon, *arguments: str) -> dict:
    done = daemon.command(*arguments, "--json")
    assert 0 == done.returncode, done.stderr
    return json.loads(done.stdout if "usage" in arguments else done.stdout.splitlines()[-1])


def used_bytes(kubo: Kubo) -> int:
    return kubo.post("repo/stat")["RepoSize"]


@dataclass
class User:
    """Uploads through the first three members in turn."""

    daemons: list[Daemon]
    kubos: list[Kubo]
    http: httpx.Client
    files: dict[str, bytes] = field(default_factory=dict)

    @property
    def url(self) -> str:
        return self.daemons[len(self.files) % 3].url

    def upload(self) -> bool:
        content = os.urandom(FILE_BYTES)
        request = f"{self.url}/add?replication=2&stream-channels=false"
        if (answer := self.http.post(request, files={"file": content})).is_success:
            self.files[answer.json()[0]["cid"]] = content
        return answer.is_success

    def overview(self) -> dict:
        return self.http.get("/raft/overview").json()

    def fill(self) -> None:
        """Upload until fewer than two members have room.

        Members measure their repositories only every few seconds. Each upload waits until the full members are
        known, because a fast machine would otherwise fill them far beyond their limits.
        """
        while not self.is_cluster_full():
            assert len(self.files) < 2 * LIMIT_BYTES / FILE_BYTES
            until(lambda: self.is_cluster_full() or (self.knows_full_members() and self.upload()))
        until(lambda: self.count_copies() == 2 * len(self.files))  # The temporary pins are gone.
        until(self.knows_full_members)

    def count_copies(self) -> int:
        pinned = (kubo.post("pin/ls").get("Keys", {}) for kubo in self.kubos)
        return sum(cid in self.files for cids in pinned for cid in cids)

    def is_cluster_full(self) -> bool:
        return len(self.members_with_room()) < 2

    def members_with_room(self) -> set[str]:
        members = zip(self.daemons[:3], self.kubos, strict=False)
        return {daemon.peer_id for daemon, kubo in members if used_bytes(kubo) < LIMIT_BYTES}

    def knows_full_members(self) -> bool:
        """Tell whether the member that takes the next upload knows which members have room."""
        metrics = self.http.get(f"{self.url}/monitor/metrics/freespace").json()
        return self.members_with_room() == {metric["peer"] for metric in metrics}


@pytest.mark.long
def test_full_cluster_takes_uploads_again_after_it_has_grown(kubos, tmp_path: Path) -> None:
    ipfs = tuple(kubo.api_multiaddr for kubo in kubos)
    with made_peers(tmp_path, 4, founders=3, ipfs=ipfs) as daemons, daemons[0].http() as http:
        first, new, user = daemons[0], daemons[3], User(daemons, kubos, http)
        upload, overview, files = user.upload, user.overview, user.files
        for daemon in daemons:
            with daemon.settings() as service:
                service["informer"]["disk"]["metric_ttl"] = "4s"
            daemon.start()
        for daemon in daemons[:3]:
            daemon.wait_until(lambda status: status["leader"])

        # Three members fill up.
        for _ in range(2):  # The first time, the temporary copies of the uploads take much space.
            assert 0 == first.command("ipfs", "gc").returncode
            user.fill()
        until(lambda: sum(member["ipfs"] == "full" for member in overview()["members"]) >= 2)
        before_bytes = sum(map(used_bytes, kubos))
        assert not any(upload() for _ in range(5))
        assert sum(map(used_bytes, kubos)) - before_bytes < FILE_BYTES
        until(lambda: output_of(first, "usage")["total"]["unsized_pins"] == 0)
        usage = output_of(first, "usage")
        assert 1 <= usage["total"]["pinned_bytes"] / (2 * FILE_BYTES * len(files)) < 1.05
        assert {pin["cid"] for pin in usage["largest"]} <= files.keys()

        # The operator turns the collection on, and adds a member.
        for daemon in daemons[:3]:
            with daemon.settings() as service:
                service["consensus"]["raft_node"]["gc_watermark"] = 85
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

        # The space returns without a command.
        until(lambda: max(map(used_bytes, kubos)) < 0.95 * LIMIT_BYTES, within_s=180)
        until(lambda: all(member["ipfs"] == "ok" for member in overview()["members"]))
        until(upload)
        assert "pin rebalance" not in " ".join(overview()["notes"])

        for kubo in kubos:
            kubo.collect_garbage()
        for cid, content in files.items():
            assert content == http.get(f"/ipfs/{cid}").content
            reads = [kubo._request("cat", {"arg": cid, "offline": "true"}) for kubo in kubos]
            assert sum(read.content == content for read in reads) >= 2
