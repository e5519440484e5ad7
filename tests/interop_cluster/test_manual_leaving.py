"""A daemon with the command line of the Kubernetes guide joins, leaves and returns."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest

from tests.interop_cluster.cluster import open_cluster
from tests.interop_cluster.manual import follows

pytestmark = pytest.mark.ipfs_cluster


@follows("Joining with --bootstrap", "Leaving at each stop", "A cluster without a secret")
def test_a_pod_leaves_a_go_leader_and_returns_with_its_content(
    network: None, tmp_path: Path
) -> None:
    with open_cluster(
        tmp_path, "go python", founders=1, environment={"CLUSTER_SECRET": ""}
    ) as cluster:
        go, pod = cluster.members
        pod.daemon.arguments = ("--upgrade", "--bootstrap", go.daemon.multiaddr, "--leave")
        pod.daemon.start()
        cluster.wait_until_ready()
        kept, removed = pod.kubo.add("kept"), pod.kubo.add("removed meanwhile")
        for cid in (kept, removed):
            assert 0 == go.ctl("pin", "add", "--no-status", cid).returncode
        cluster.wait_until(lambda: pod.holds(kept, removed), "the pod stores both pins")

        assert 0 == pod.daemon.stop()
        assert "this peer has left the cluster" in pod.daemon.said()
        assert "no cluster secret: whoever can connect" in pod.daemon.said()
        assert [go.peer_id] == [peer["id"] for peer in go.get("/peers")]
        assert 0 == go.ctl("pin", "rm", "--no-status", removed).returncode
        assert pod.holds(kept, removed)

        pod.daemon.start()
        pod.daemon.wait_for("this peer is a member of its cluster")
        cluster.wait_until(lambda: not pod.holds(removed), "the pod releases the removed pin")
        assert pod.holds(kept)

        # After a crash the pod is still a member, and starts with its log while the leader is down.
        pod.daemon.stop(signal.SIGKILL)
        go.daemon.stop(signal.SIGKILL)
        pod.daemon.start()
        cluster.wait_until(lambda: pod.get("/id"), "it answers")
        assert 0 == pod.daemon.stop()
        assert "this peer did not leave the cluster" in pod.daemon.said()


@follows("Leaving at each stop")
def test_a_pod_keeps_its_content_when_the_last_go_peer_has_erased_its_log(
    network: None, tmp_path: Path
) -> None:
    with open_cluster(
        tmp_path, "go python", founders=1, environment={"CLUSTER_LEAVEONSHUTDOWN": "true"}
    ) as cluster:
        go, pod = cluster.members
        pod.daemon.arguments = ("--bootstrap", go.daemon.multiaddr)
        pod.daemon.start()
        cluster.wait_until_ready()
        kept = pod.kubo.add("kept")
        assert 0 == go.ctl("pin", "add", "--no-status", kept).returncode
        cluster.wait_until(lambda: pod.holds(kept), "the pod stores the pin")
        assert 0 == pod.daemon.stop()
        go.daemon.stop()

        go.daemon.start()
        cluster.wait_until_ready(go)
        for _ in range(8):  # The new log has the same term as the old one, and more entries.
            assert 0 == go.ctl("pin", "add", "--no-status", "bafkqaaa").returncode
        pod.daemon.start()

        pod.daemon.wait_for("has probably begun anew")
        assert [go.peer_id] == [peer["id"] for peer in go.get("/peers")]
        assert pod.holds(kept)
        assert "asks to be added" in pod.get("/raft/overview")[0]["problems"][0]
