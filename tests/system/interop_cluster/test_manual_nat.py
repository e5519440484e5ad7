"""Two Python members behind NAT routers of different kinds, and one public member."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from secrets import token_hex

import pytest

from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.processes.daemons import Daemon
from tests.system.interop.kubo_blocks import file_of
from tests.system.interop_cluster.manual import Files, follows, run, secret_of, start, stop
from tests.system.interop_cluster.nat import NatCluster, answers, open_nat_cluster, pair_of, relays
from tests.system.interop_cluster.nat_content import check_calls, upload

pytestmark = pytest.mark.ipfs_cluster

_SNAPSHOT_BYTES = 5 << 20
"""Many times the window of a stream."""
_METADATA_BYTES = 7 << 10
_SHORT_LOG = {
    "CLUSTER_RAFT_TRAILINGLOGS": "1",
    "CLUSTER_RAFT_SNAPSHOTTHRESHOLD": "1",
    "CLUSTER_RAFT_SNAPSHOTINTERVAL": "1s",
}


@pytest.fixture
def cluster(nftables: None, tmp_path: Path) -> Iterator[NatCluster]:
    places = "python python:cone python:symmetric"
    with open_nat_cluster(tmp_path, places, environment=_SHORT_LOG) as made:
        yield made


def overview(member: Daemon) -> dict:
    return next(iter(member.get("/raft/overview")), {})


def fill_snapshot(leader: Daemon, holder: Daemon) -> None:
    """Add pins with large metadata and no content, and wait until a snapshot of ``leader`` has them all."""

    def pin(number: int) -> None:
        query = {"meta-filler": token_hex(_METADATA_BYTES // 2), "replication": 1}
        query["user-allocations"] = holder.peer_id
        cid = cid_text(raw_sha256_cid(b"%d" % number))
        http.post(f"/pins/{cid}", params=query).raise_for_status()

    with leader.http() as http, ThreadPoolExecutor(16) as threads:
        list(threads.map(pin, range(_SNAPSHOT_BYTES // _METADATA_BYTES)))
    filled = leader.status()["applied_index"]
    leader.wait_until(lambda status: status["snapshot_index"] >= filled)


def check_read_and_healing(cluster: NatCluster, one: Daemon, two: Daemon) -> None:
    """Read at ``one`` what only ``two`` holds. Heal a block of ``one`` that only ``two`` has."""
    cid, text = upload(cluster, two, two)
    assert one.kubo.read(cid) is None
    with one.http() as http:
        assert text == http.get(f"/ipfs/{cid}").raise_for_status().text

    cid, text = upload(cluster, one, one, two)
    leaf = file_of(one.kubo, one.kubo.run("refs", cid).split()[1])
    good = leaf.read_bytes()
    leaf.write_bytes(good[:99] + bytes([good[99] ^ 1]) + good[100:])
    run(one, "pin", "verify", "--dry-run", cid, code=1)
    run(one, "pin", "verify", cid)
    assert text == one.kubo.read(cid)


def check_new_holder(cluster: NatCluster, one: Daemon, two: Daemon) -> None:
    """Make ``one`` a further holder of a file that only ``two`` has."""
    cid, text = upload(cluster, two, two)
    assert one.kubo.read(cid) is None
    query = {"replication": 2, "user-allocations": f"{one.peer_id},{two.peer_id}"}
    with two.http() as http:
        http.post(f"/pins/{cid}", params=query).raise_for_status()
    cluster.wait_until(lambda: one.holds(cid), "the new holder has the file")
    assert text == one.kubo.read(cid)


def restart(member: Daemon, secret: str, previous: str = "") -> None:
    stop(member)
    member.set_secrets(secret, previous)
    start(member)


@follows("Behind NAT")
@pytest.mark.timeout(240, func_only=True)
def test_a_member_joins_a_leader_behind_nat_and_all_calls_pass_through_the_relay(
    cluster: NatCluster,
) -> None:
    hub, one, two = cluster.members
    cluster.join(one)
    cluster.wait_until_ready(hub, one)
    run(hub, "leader", "transfer", one.peer_id)
    with one.http() as http:  # The hub cannot lead, so the snapshot must take the circuit.
        http.delete(f"/raft/voters/{hub.peer_id}").raise_for_status()
    fill_snapshot(one, hub)

    cluster.join(two)
    two.wait_until(lambda status: status["standing"] == "voter")
    assert one.peer_id == two.status()["leader"]
    assert one.get("/allocations") == two.get("/allocations")
    assert _SNAPSHOT_BYTES // _METADATA_BYTES == len(two.pins())

    with one.http() as http:
        http.post(f"/raft/voters/{hub.peer_id}").raise_for_status()
    cluster.wait_until_ready()
    check_calls(cluster, one, two)
    check_read_and_healing(cluster, one, two)

    two.wait_until(lambda status: status["leader"] == hub.peer_id)
    for member in cluster.members:
        cluster.wait_until(
            lambda m=member: relays(m) == {pair_of(one, two): hub.peer_id}, "the pair is relayed"
        )
    assert (0, []) == (overview(hub)["may_fail"], overview(hub)["unconnected"])
    note = f"{one.name} and {two.name} reach each other only through {hub.name}"
    assert note in run(two, "status")
    assert "cannot connect to each other without it" in run(one, "peers", "rm", hub.name, code=1)
    cluster.wait_until_ready()

    cluster.let_through(two)
    cluster.wait_until(lambda: overview(hub).get("may_fail") == 1, "the pair needs no relay")
    assert {} == relays(hub)
    hub.process.kill()
    one.wait_until(lambda status: status["leader"] in pair_of(one, two))
    check_calls(cluster, one, two)


@follows("Behind NAT", "Kubos that cannot reach each other")
@pytest.mark.timeout(240, func_only=True)
@pytest.mark.long
def test_a_pair_is_unconnected_without_a_relay_and_relayed_while_the_secret_changes(
    cluster: NatCluster,
) -> None:
    hub, one, two = cluster.members
    stop(hub)
    with hub.settings() as service:
        service["cluster"]["enable_relay_hop"] = False
    start(hub)
    cluster.join(one, two)
    unconnected = [sorted(pair_of(one, two))]
    cluster.wait_until(lambda: overview(hub).get("unconnected") == unconnected, "a pair is named")
    run(hub, "leader", "transfer", one.peer_id)
    one.wait_for(f"asking {hub.name} to lead")
    two.wait_until(lambda status: status["leader"] == hub.peer_id)
    cid = Files(cluster).create(two)
    run(two, "pin", "add", cid)
    cluster.wait_until(lambda: all(each.holds(cid) for each in cluster.members), "all hold the pin")
    assert "cannot connect to each other" in run(two, "status")
    assert not answers(one, two)
    assert {} == relays(hub)

    old, new = secret_of(hub), token_hex(32)
    with hub.settings() as service:
        service["cluster"]["enable_relay_hop"] = True
    restart(hub, new, old)
    restart(one, new, old)
    cluster.wait_until_ready()
    check_calls(cluster, one, two)  # The second member knows only the old secret.
    restart(two, new)
    cluster.wait_until_ready()
    check_calls(cluster, one, two)  # The second member knows only the new secret.
    check_new_holder(cluster, one, two)
