"""Members that nobody can dial, here because they announce a closed port."""

import pytest

from tests.interop_cluster.cluster import ADDRESS, open_cluster
from tests.interop_cluster.manual import Files, follows, init, run, secret_of, start

pytestmark = pytest.mark.ipfs_cluster


@pytest.fixture
def cluster(network, tmp_path):
    environment = {"CLUSTER_MDNSINTERVAL": "0s"}
    with open_cluster(
        tmp_path, "python python python", founders=1, environment=environment
    ) as made:
        yield made


@follows("Behind NAT")
def test_members_behind_nat_join_and_leadership_returns_to_the_one_that_reaches_all(cluster):
    hub, one, two = cluster.members
    for member in (one, two):
        init(member, "--join", hub.daemon.multiaddr, secret=secret_of(hub))
        with member.daemon.settings() as service:
            service["cluster"]["announce_multiaddress"] = [f"/ip4/{ADDRESS}/tcp/1"]
        start(member)

    def unconnected():
        return hub.get("/raft/overview")[0]["unconnected"]

    cluster.wait_until(unconnected, "the status names a pair")
    run(hub, "leader", "transfer", one.peer_id)
    one.daemon.wait_for(f"asking {hub.name} to lead")
    two.daemon.wait_until(lambda status: status["leader"] == hub.peer_id)

    cid = Files(cluster).create(two)
    run(two, "pin", "add", cid)
    cluster.wait_until(lambda: all(each.holds(cid) for each in cluster.members), "all hold the pin")
    assert unconnected() == [sorted((one.peer_id, two.peer_id))]
    assert "cannot connect to each other" in run(two, "status")
