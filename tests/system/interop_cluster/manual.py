"""What an operator does in the tests of the manual, and the files that must survive it."""

import json
import os
import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any
from uuid import uuid4

from tests.support.processes.cluster import PATIENCE_S, Cluster
from tests.support.processes.daemons import Daemon, start_together

PATIENT = ("--stall-timeout", f"{PATIENCE_S}s")


def follows[Test: Callable[..., None]](*headings: str) -> Callable[[Test], Test]:
    """Name the sections of the manual that a test runs. ``test_manual_is_covered`` reads them."""

    def mark(test: Test) -> Test:
        test.procedures = (*getattr(test, "procedures", ()), *headings)
        return test

    return mark


def run(member: Daemon, *arguments: str, stdin: str = "", code: int = 0) -> str:
    """Run ``raft-node`` in the folder of ``member``, and return its output with its messages."""
    environment = {name: value for name, value in os.environ.items() if name != "CLUSTER_SECRET"}
    done = member.command(*arguments, stdin=stdin, joins_output=True, environment=environment)
    assert code == done.returncode, done.stdout
    return done.stdout


def repair(member: Daemon) -> None:
    run(member, "pin", "repair", "--wait", *PATIENT)


def start(*members: Daemon, leader: str = "") -> None:
    """Start the daemons, and wait until they are ready."""
    start_together(*members, leader=leader)
    for member in members:
        if not member.is_go:
            member.wait_until(lambda now: now["standing"] == "voter" and now["leader"])


def replace(member: Daemon, language: str) -> None:
    """Stop ``member``, migrate its folder, and restart it as a "go" or a "python" peer."""
    member.stop()
    folder = str(member.folder)
    arguments = ("from-go", folder) if language == "python" else ("to-go",)
    run(member, "migrate", *arguments)
    member.set_language(language)
    member.start()


def stop(*members: Daemon) -> None:
    for member in members:
        member.process.terminate()
    for member in members:
        member.wait()


def secret_of(member: Daemon) -> str:
    with member.settings() as service:
        return service["cluster"]["secret"]


def init(member: Daemon, *options: str, secret: str = "") -> None:
    """Run ``raft-node init`` with the addresses of ``member``. Without ``--force``, its folder is new."""
    if "--force" not in options:
        shutil.rmtree(member.folder, ignore_errors=True)
    listen = member.multiaddr.partition("/p2p/")[0]
    options += ("--peername", member.name, "--ipfs", member.kubo.api_multiaddr, "--listen", listen)
    options += ("--api-listen", f"/ip4/127.0.0.1/tcp/{member.url.rpartition(':')[2]}")
    run(member, "init", *options, *(["--custom-secret"] if secret else []), stdin=f"{secret}\n")
    member.peer_id = json.loads((member.folder / "identity.json").read_text())["id"]
    member.multiaddr = f"{listen}/p2p/{member.peer_id}"


def join(peers: Sequence[Daemon], member: Daemon, *options: str) -> None:
    for new in peers:
        init(new, "--join", member.multiaddr, *options, secret=secret_of(member))
    start(*peers)


def empty_ipfs(member: Daemon) -> None:
    """Remove all pins and blocks from the IPFS daemon of ``member``."""
    for cid in member.kubo.post("pin/ls", type="recursive").get("Keys") or ():
        member.kubo.post("pin/rm", arg=cid)
    member.kubo.collect_garbage()


def stored_pin(member: Daemon, cid: str) -> dict[str, Any]:
    [pin] = member.get(f"/allocations/{cid}")
    return pin


class Files:
    """Files of several blocks that a cluster must keep."""

    def __init__(self, cluster: Cluster) -> None:
        self.texts: dict[str, str] = {}
        self._cluster = cluster

    def create(self, member: Daemon) -> str:
        """Put a new file on the IPFS daemon of ``member`` without a pin, and return its CID."""
        text = uuid4().hex
        cid = member.kubo.add(text, chunker="size-16")
        self.texts[cid] = text
        return cid

    def add(self, *holders: Daemon, **options: str) -> str:
        """Pin a new file, and return its CID when ``holders`` have its only copies."""
        cid = self.create(holders[0])
        allocations = ",".join(holder.peer_id for holder in holders)
        query = {"replication": len(holders), "user-allocations": allocations, "name": "kept"}
        with holders[0].http() as http:
            pin = http.post(f"/pins/{cid}", params=query | options).raise_for_status().json()
        assert set(allocations.split(",")) == set(pin["allocations"])
        self._cluster.wait_until(lambda: all(h.holds(cid) for h in holders), "the file is stored")
        assert {holder.name for holder in holders} == self.readers(cid)
        return cid

    def readers(self, cid: str) -> set[str]:
        """Return the names of the members that have all blocks of the file."""
        return {m.name for m in self._cluster.members if m.kubo.read(cid) == self.texts[cid]}

    def collect_garbage(self, members: Sequence[Daemon]) -> None:
        """Collect garbage after each of ``members`` has shown that it pins and unpins by now."""
        wait_until = self._cluster.wait_until
        marker = members[0].kubo.add(uuid4().hex)
        with members[0].http() as http:
            http.post(f"/pins/{marker}").raise_for_status()
            wait_until(lambda: all(m.holds(marker) for m in members), "all members pin")
            http.delete(f"/pins/{marker}").raise_for_status()
            wait_until(lambda: not any(m.holds(marker) for m in members), "all members unpin")
        for member in self._cluster.members:
            member.kubo.collect_garbage()

    def read_back(self, *members: Daemon) -> None:
        """Collect garbage, and read each file from enough of its holders among ``members`` (all)."""
        members = members or tuple(self._cluster.members)
        self.collect_garbage(members)
        for cid in self.texts:
            pin = stored_pin(members[0], cid)
            factor = pin["replication_factor_min"]
            holders = {m.name for m in members if factor < 0 or m.peer_id in pin["allocations"]}
            needed = len(members) if factor < 0 else min(factor, len(members))
            assert len(holders & self.readers(cid)) >= needed, (pin, self.readers(cid))


@contextmanager
def sole_copies(cluster: Cluster) -> Iterator[Files]:
    """Give each member the only copy of a file. After the block, read all files back and unpin them."""
    cluster.wait_until_ready()
    files = Files(cluster)
    for member in cluster.members:
        files.add(member)
    yield files
    cluster.wait_until_ready()
    files.read_back()
    cluster.remove_all_pins()
