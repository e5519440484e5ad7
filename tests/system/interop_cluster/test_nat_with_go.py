"""Go and Python members behind NAT routers, with public Python members as their relays."""

from collections.abc import Iterator
from itertools import combinations, permutations
from pathlib import Path

import pytest

from tests.support.processes.cluster import pinning
from tests.system.interop_cluster.nat import NatCluster, answers, open_nat_cluster, pair_of, relays
from tests.system.interop_cluster.nat_content import check_calls

pytestmark = pytest.mark.ipfs_cluster

_PLACES = "python python go:cone go:symmetric python:symmetric"
_WRITES = 10


@pytest.fixture
def cluster(nftables: None, tmp_path: Path) -> Iterator[NatCluster]:
    with open_nat_cluster(tmp_path, _PLACES) as made:
        yield made


@pytest.mark.timeout(240, func_only=True)
@pytest.mark.long
def test_all_pairs_are_relayed_and_go_on_when_their_relay_dies_under_writes(
    cluster: NatCluster,
) -> None:
    first, second, *hidden = cluster.members
    pairs = list(combinations(hidden, 2))
    cluster.join(*hidden)  # The first member is the only relay so far, so it carries every circuit.
    cluster.wait_until_ready(first, *hidden)
    cluster.join(second)
    cluster.wait_until_ready()
    for member in hidden:
        # Go connects its IPFS daemon only to the members that it knows shortly after its start.
        member.kubo.post("swarm/connect", arg=second.kubo.post("id")["Addresses"])
    for one, two in pairs:
        check_calls(cluster, one, two)
    through_first = {pair_of(*pair): first.peer_id for pair in pairs}
    cluster.wait_until(lambda: relays(first) == through_first, "the first member relays all pairs")

    with pinning(lambda: hidden[-1], clients=1, pause_s=0.1) as acknowledged:
        cluster.wait_until(lambda: len(acknowledged) >= _WRITES, "writes succeed")
        first.process.kill()
        first.wait()
        before = len(acknowledged)
        cluster.wait_until(lambda: len(acknowledged) >= before + _WRITES, "writes go on")
        cluster.wait_until(
            lambda: all(answers(*pair) for pair in permutations(hidden, 2)), "all pairs answer"
        )

    for member in (second, *hidden):
        cluster.wait_until(lambda m=member: m.pins() >= acknowledged, f"{member.name} has all pins")
    for one, two in pairs:
        check_calls(cluster, one, two)
    through_second = dict.fromkeys(through_first, second.peer_id)
    cluster.wait_until(lambda: relays(second) == through_second, "the second member relays them")


@pytest.fixture
def distant(nftables: None, tmp_path: Path) -> Iterator[NatCluster]:
    with open_nat_cluster(tmp_path, "python go:cone go:symmetric", delay_s=0.1) as made:
        yield made


def test_first_call_between_distant_go_members_gets_a_circuit_within_the_dial_timeout(
    distant: NatCluster,
) -> None:
    _, one, two = distant.members
    for number, member in enumerate((one, two), 1):
        # Go asks for a circuit 0.5 s later if an address is not private. The router drops this one.
        with member.settings() as service:
            service["cluster"]["announce_multiaddress"] = [f"/ip4/198.51.100.{number}/tcp/9096"]
    distant.join(one, two)
    distant.wait_until(lambda: len(one.get("/id")[0]["cluster_peers"]) == 3, "it knows all members")

    assert answers(one, two)
