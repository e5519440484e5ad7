"""The manual's two ways to found a cluster, with real daemons."""

import json
import shutil
from pathlib import Path

import pytest

from tests.support.processes.cluster import open_cluster
from tests.support.processes.daemons import Daemon
from tests.system.interop_cluster.manual import follows, repair, run, secret_of, start, stop

pytestmark = pytest.mark.ipfs_cluster


def address_of(member: Daemon) -> str:
    return member.multiaddr.partition("/p2p/")[0]


def create(member: Daemon, founders: str, secret: str) -> None:
    """Give ``member`` a new folder, with a new key."""
    shutil.rmtree(member.folder)
    run(
        member, "init", "--founders", founders, "--custom-secret", "--peername", member.name,
        "--listen", address_of(member), "--ipfs", member.kubo.api_multiaddr,
        "--api-listen", f"/ip4/127.0.0.1/tcp/{member.url.rpartition(':')[2]}",
        stdin=f"{secret}\n",
    )  # fmt: skip
    member.peer_id = json.loads((member.folder / "identity.json").read_text())["id"]


def give_list(member: Daemon, *founders: Daemon) -> None:
    """Write the files as a configuration tool does: both name the peer itself, too."""
    with member.settings() as service:
        service["consensus"]["raft"]["init_peerset"] = [each.peer_id for each in founders]
        service["consensus"]["raft_node"]["bootstrap"] = True
    lines = "".join(f"{each.multiaddr}\n" for each in founders)
    (member.folder / "peerstore").write_text(lines)


@follows("With a list of addresses", "Replacing a peer that lost its folder")
def test_founders_wait_for_each_other_and_the_first_takes_its_place_after_a_loss(
    network: None, tmp_path: Path
) -> None:
    with open_cluster(tmp_path, "python python python", founders=0) as cluster:
        first, second, third = cluster.members
        founders, secret = ",".join(map(address_of, cluster.members)), secret_of(first)
        for member in cluster.members:
            create(member, founders, secret)
        first.start()
        second.start()
        first.wait_for(f"waiting for {address_of(third)} (")
        assert f"waiting for {address_of(third)}" in " ".join(run(first, "status", code=4).split())
        start(third)
        cluster.wait_until_ready()
        cid = first.kubo.add("older than the loss")
        run(first, "pin", "add", "--wait", "--replication-min=3", "--replication-max=3", cid)

        stop(first)
        first.kubo.post("pin/rm", arg=cid)
        create(first, founders, secret)
        start(first)
        cluster.wait_until_ready()  # All know the new ID, and none knows the old one.
        repair(first)

        assert {cid} == first.pins()
        assert first.holds(cid)


@follows("With peer IDs")
@pytest.mark.long
def test_founder_with_another_list_stays_out_beside_go_until_it_is_corrected(
    network: None, tmp_path: Path
) -> None:
    with open_cluster(tmp_path, "go go python", founders=0) as cluster:
        go, other_go, odd = cluster.members
        for member in cluster.members:
            give_list(member, *((go, odd) if member is odd else cluster.members))
            member.start()
        cluster.wait_until(lambda: "READY" in go.said(), "the Go peers have a leader")
        cid = go.kubo.add("written by the majority")
        cluster.wait_until(
            lambda: go.ctl("pin", "add", "--no-status", cid).returncode == 0, "a pin"
        )
        odd.wait_for("was founded with another list of members")
        assert 1 == odd.status()["last_index"]

        stop(odd)
        give_list(odd, go, other_go, odd)
        run(odd, "state", "cleanup", "--force", "--forget-cluster")
        start(odd)

        cluster.wait_until(lambda: odd.holds(cid), "the corrected founder has the content")
