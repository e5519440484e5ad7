"""The manual's procedures after a loss keep the remaining content. Each test leaves three members."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.processes.cluster import Cluster, open_cluster
from tests.support.processes.daemons import Daemon
from tests.system.interop_cluster.manual import (
    PATIENT,
    empty_ipfs,
    follows,
    init,
    join,
    repair,
    run,
    secret_of,
    sole_copies,
    start,
    stop,
    stored_pin,
)

pytestmark = pytest.mark.ipfs_cluster


@pytest.fixture(scope="module")
def cluster(network: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with open_cluster(tmp_path_factory.mktemp("recovery"), "python python python") as cluster:
        yield cluster


def lose_raft(*members: Daemon) -> None:
    stop(*members)
    for member in members:
        shutil.rmtree(member.folder / "raft")


def add(waiting: Daemon, member: Daemon) -> None:
    waiting.start()
    waiting.wait_until(lambda status: status["standing"] == "waiting")
    run(member, "peers", "add", waiting.multiaddr)


@follows("Returning to the cluster")
def test_peer_returns_with_its_content_after_it_lost_its_raft_folder(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    lost, member, _ = cluster.members
    with sole_copies(cluster):
        lose_raft(lost)
        run(member, "peers", "rm", lost.peer_id)
        monkeypatch.setitem(lost.environment, "CLUSTER_RAFTNODE_BOOTSTRAP", "false")
        monkeypatch.setitem(lost.environment, "CLUSTER_RAFT_INITPEERSET", "")

        add(lost, member)

        repair(member)


@follows("Starting again without a backup", "Leftovers")
def test_empty_cluster_adopts_what_its_peers_held(cluster: Cluster) -> None:
    first, *others = cluster.members
    with sole_copies(cluster) as files:
        unwanted = files.add(first)
        lose_raft(*cluster.members)
        init(first, "--force")
        start(first)
        join(others, first, "--force")
        cluster.wait_until_ready()
        files.collect_garbage(cluster.members)

        assert unwanted in run(first, "pin", "leftovers")
        run(first, "pin", "leftovers", "--remove", "--force", unwanted)
        del files.texts[unwanted]
        for member in cluster.members:
            assert "1 leftover adopted" in run(member, "pin", "leftovers", "--adopt", "-r", "1")

    assert first.kubo.read(unwanted) is None


@follows("A majority is lost for good")
def test_last_of_three_peers_continues_alone_after_recover_cluster(
    cluster: Cluster, tmp_path: Path
) -> None:
    """The IPFS daemons of the lost peers run until the repair is done."""
    last, *lost = cluster.members
    with sole_copies(cluster) as files:
        files.add(*lost)
        cluster.wait_until_settled()
        stop(*cluster.members)
        peers = tmp_path / "peers.json"
        peers.write_text(json.dumps([{"id": last.peer_id, "address": last.peer_id}]))

        run(last, "recover-cluster", str(peers), "--dry-run")
        assert "pin repair" in run(last, "recover-cluster", str(peers))
        start(last)
        cluster.wait_until_ready(last)
        files.add(last)
        last.wait_until(lambda status: status["pins"] == len(files.texts))
        assert "1 pin: too few members" in run(last, "pin", "repair", "--wait", *PATIENT, code=1)
        for member in lost:
            empty_ipfs(member)
        files.read_back(last)

        join(lost, last)
        cluster.wait_until_ready()
        repair(last)


@follows("Backup", "All data is lost, except a backup", "Moving a cluster")
def test_pins_of_a_lost_cluster_are_on_every_peer_of_the_restored_one(
    cluster: Cluster, tmp_path: Path
) -> None:
    """The second peer keeps its key and its record of pins. The others get new folders."""
    first, second, third = cluster.members
    backup = str(tmp_path / "backup.tar")
    with sole_copies(cluster) as files:
        saved = list(files.texts)
        run(first, "snapshot", "save", backup)
        later = files.add(second)
        lose_raft(*cluster.members)

        init(first)
        assert "pin repair" in run(first, "snapshot", "restore", backup)
        start(first)
        init(second, "--force", "--wait", secret=secret_of(first))
        add(second, first)
        join([third], first)
        cluster.wait_until_ready()
        files.add(second)
        files.collect_garbage(cluster.members)

        assert "no confirmed copy  2 pins" in run(first, "pin", "repair", "--dry-run")
        repair(first)
        assert later in run(second, "pin", "leftovers", "--adopt", "-r", "1")
        assert {"kept"} == {stored_pin(m, cid)["name"] for m in cluster.members for cid in saved}
