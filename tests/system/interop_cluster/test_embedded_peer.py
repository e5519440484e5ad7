"""The FastAPI example, a member with a store of its own, and an embedded peer beside Go daemons."""

import os
import socket
import subprocess
import sys
from collections.abc import Generator, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import httpx
import pytest

from node import BlockingClusterPeer, StatusChanged
from tests.support.documents import PAGES, programs, run
from tests.support.paths import PROJECT
from tests.support.processes.cluster import ADDRESS, PATIENCE_S, Cluster, open_cluster, running_kubo

pytestmark = pytest.mark.ipfs_cluster

_EXAMPLES = PROJECT / "examples"
_ANY_PORT = f"/ip4/{ADDRESS}/tcp/0"


@pytest.fixture
def cluster(network: None, tmp_path: Path) -> Iterator[Cluster]:
    """Two Go daemons, and the Kubo of a third member that does not run."""
    with open_cluster(tmp_path, "go go python", founders=2) as cluster:
        yield cluster


def secret_of(cluster: Cluster) -> str:
    with cluster.members[0].settings() as service:
        return service["cluster"]["secret"]


@contextmanager
def archive_service(cluster: Cluster, folder: Path) -> Iterator[httpx.Client]:
    go = cluster.members[0]
    environment = os.environ | {
        "JOIN": go.multiaddr,
        "CLUSTER_SECRET": secret_of(cluster),
        "LISTEN": _ANY_PORT,
        "IPFS": go.kubo.api_multiaddr,
    }
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url, number = f"http://127.0.0.1:{listener.getsockname()[1]}", listener.fileno()
        uvicorn = [sys.executable, "-m", "uvicorn", "--app-dir", _EXAMPLES, "--fd", str(number)]
        service = subprocess.Popen(
            [*uvicorn, "archive:app"], cwd=folder, env=environment, pass_fds=[number]
        )
    try:
        with httpx.Client(base_url=url, timeout=PATIENCE_S, trust_env=False) as http:
            yield http
    finally:
        service.terminate()
        service.wait(PATIENCE_S)


def watch_under_go(cluster: Cluster, peer: BlockingClusterPeer) -> Generator[object]:
    """Wait until a program's member has taken the lead, give it to the first Go daemon, and watch."""

    def leader() -> str:
        with closing(peer.watch()) as events:
            return next(events).peer_id

    go, other_go, _ = (member.peer_id for member in cluster.members)
    cluster.wait_until(lambda: leader() not in {None, go, other_go}, "a program takes the lead")
    peer.transfer_leadership(go)
    cluster.wait_until(lambda: leader() == go, "the embedded peer follows Go")
    return peer.watch()


def test_service_with_its_own_store_and_an_embedded_peer_are_members_beside_go(
    cluster: Cluster, tmp_path: Path
) -> None:
    go, other_go, spare = cluster.members
    cars = tmp_path / "cars"
    with archive_service(cluster, tmp_path) as service:
        through_service = go.kubo.add("pinned through the service")
        assert 3 == service.post(f"/pins/{through_service}?copies=3").text.count(" pinned")
        assert go.holds(through_service)
        assert other_go.holds(through_service)
        assert b"through the service" in (cars / f"{through_service}.car").read_bytes()

        through_go = go.kubo.add("allocated by a Go daemon")
        cluster.wait_until(
            lambda: not other_go.ctl("pin", "add", "-r", "3", "--wait", through_go).returncode,
            "a Go daemon allocates to the store",
        )
        assert (cars / f"{through_go}.car").exists()
        assert 0 == go.ctl("pin", "rm", through_go).returncode
        cluster.wait_until(lambda: not (cars / f"{through_go}.car").exists(), "the store unpins")

        with (
            BlockingClusterPeer.open(
                tmp_path / "embedded",
                listen=_ANY_PORT,
                join=[go.multiaddr],
                secret=secret_of(cluster),
                ipfs=spare.kubo.api_multiaddr,
                settings={"cluster.mdns_interval": "0s"},
            ) as peer,
            closing(watch_under_go(cluster, peer)) as events,
        ):
            assert go.peer_id == next(events).peer_id
            uploaded = peer.add(b"uploaded in a program", replication=4).cid_text
            assert b"in a program" in (cars / f"{uploaded}.car").read_bytes()
            assert all(member.holds(uploaded) for member in cluster.members)
            changes = (event.status for event in events if isinstance(event, StatusChanged))
            assert uploaded == next(status for status in changes if status.copies == 4).cid
            assert {through_service, uploaded} == {pin.cid_text for pin in peer.pins()}

            assert 0 == go.ctl("pin", "rm", uploaded).returncode
            assert peer.get(uploaded) is None


def test_program_of_the_page_about_cluster_peer_prints_what_the_page_shows(
    network: None, tmp_path: Path
) -> None:
    example = programs(PAGES["cluster-peer"])[0]
    program = example.save(tmp_path / "program.py")
    with running_kubo(tmp_path / "ipfs") as kubo:
        printed = run("python", program, kubo.api_multiaddr, cwd=tmp_path, is_silent=True)

    assert example.output == printed


def test_example_has_at_most_60_lines() -> None:
    assert (_EXAMPLES / "archive.py").read_text().count("\n") <= 60
