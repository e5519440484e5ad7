"""A daemon with the command line of the Kubernetes guide joins, leaves and returns."""

import json
import signal
from functools import partial
from pathlib import Path

import pytest

from tests.support.processes.cluster import open_cluster
from tests.support.processes.daemons import let_go_lead
from tests.system.interop_cluster.manual import Files, follows, run, stored_pin

pytestmark = pytest.mark.ipfs_cluster


@follows("Joining with --bootstrap", "Leaving at each stop", "A cluster without a secret")
def test_a_pod_leaves_a_go_leader_and_returns_with_its_content(
    network: None, tmp_path: Path
) -> None:
    with open_cluster(
        tmp_path, "go python", founders=1, environment={"CLUSTER_SECRET": ""}
    ) as cluster:
        go, pod = cluster.members
        let_go_lead(pod)
        pod.set_secrets("")  # The empty variable removes only the Go peer's secret.
        pod.arguments = ("--upgrade", "--bootstrap", go.multiaddr, "--leave")
        pod.start()
        cluster.wait_until_ready()
        kept, removed = pod.kubo.add("kept"), pod.kubo.add("removed meanwhile")
        for cid in (kept, removed):
            assert 0 == go.ctl("pin", "add", "--no-status", cid).returncode
        cluster.wait_until(lambda: pod.holds(kept, removed), "the pod stores both pins")

        assert 0 == pod.stop()
        assert "this peer has left the cluster" in pod.said()
        assert "no cluster secret: whoever can connect" in pod.said()
        assert [go.peer_id] == [peer["id"] for peer in go.get("/peers")]
        assert 0 == go.ctl("pin", "rm", "--no-status", removed).returncode
        assert pod.holds(kept, removed)

        pod.start()
        # Only Go has led, so the cluster has no ID, and cannot prove that it removed the pin.
        pod.wait_for("this peer sets its log aside")
        cluster.wait_until_ready()
        Files(cluster).collect_garbage([pod])
        assert pod.holds(kept, removed)
        assert removed in run(pod, "pin", "leftovers")

        # After a crash the pod is still a member, and starts with its log while the leader is down.
        pod.stop(signal.SIGKILL)
        go.stop(signal.SIGKILL)
        pod.start()
        cluster.wait_until(lambda: pod.get("/id"), "it answers")
        assert 0 == pod.stop()
        assert "this peer did not leave the cluster" in pod.said()


@follows("Returning after a stop")
@pytest.mark.parametrize("founder", ["python", "go"])
@pytest.mark.long
def test_a_pod_keeps_its_content_when_its_cluster_has_begun_anew(
    network: None, tmp_path: Path, founder: str
) -> None:
    """The new cluster has the old founder, one of the two old pins, and a longer log."""
    with open_cluster(
        tmp_path, "go python", founders=1, environment={"CLUSTER_RAFT_TRAILINGLOGS": "1"}
    ) as cluster:
        first, pod = cluster.members
        let_go_lead(pod)
        pod.arguments = ("--bootstrap", first.multiaddr, "--leave")
        pod.start()
        cluster.wait_until_ready()
        imported, forgotten = pod.kubo.add("imported"), pod.kubo.add("forgotten")
        for cid in (imported, forgotten):
            assert 0 == first.ctl("pin", "add", "--no-status", cid).returncode
        cluster.wait_until(lambda: pod.holds(imported, forgotten), "the pod stores both pins")
        assert 0 == pod.stop()
        # On a slow machine the pod may have led, and given the cluster an ID.
        for name in ("raft/CLUSTER", "raft.member"):
            (pod.folder / name).unlink()
        export = tmp_path / "pins.json"
        export.write_text(json.dumps(stored_pin(first, imported)))
        first.stop()

        first.service("state", "cleanup", "--force")
        # Go's import makes a voter of each peer in this file, which may still have the pod.
        (first.folder / "peerstore").unlink(missing_ok=True)
        first.set_language(founder)
        command = first.service if first.is_go else partial(run, first)
        command("state", "import", "--force", str(export))
        first.start()
        cluster.wait_until_ready(first)
        for _ in range(8):
            assert 0 == first.ctl("pin", "add", "--no-status", "bafkqaaa").returncode
        first.stop()  # It takes a snapshot, which replaces the pinset of a peer that lags.
        first.start()
        pod.start()

        cluster.wait_until(lambda: pod.pins() == {imported, "bafkqaaa"}, "the pod has returned")
        Files(cluster).collect_garbage([pod])
        assert pod.holds(imported, forgotten)
        assert forgotten in run(pod, "pin", "leftovers")
        assert 1 == len(list(pod.folder.glob("raft.left-*")))
