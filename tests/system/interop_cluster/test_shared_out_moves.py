"""Pins with one or two copies are shared out among Go and Python members, under each kind of leader.

In the log of a Go leader, a Go member can take the allocations of the next entry for a pin's own. It then
does not fetch the pin, or unpins the only copy.
"""

import os
from pathlib import Path
from typing import Final

import pytest

from tests.support.long_cases import first_in_ci
from tests.support.processes.cluster import Cluster, open_cluster

pytestmark = pytest.mark.ipfs_cluster

_PAIRS: Final = 75


def wait_until_held_as_allocated(cluster: Cluster) -> list[int]:
    """Return how many pins each member holds."""
    pins = {pin["cid"]: pin["allocations"] for pin in cluster.members[0].get("/allocations")}
    shares = [{cid for cid in pins if m.peer_id in pins[cid]} for m in cluster.members]

    def held() -> list[set[str]]:
        listed = [member.kubo.post("pin/ls", type="recursive") for member in cluster.members]
        return [pins.keys() & each.get("Keys", {}).keys() for each in listed]

    cluster.wait_until(lambda: shares == held(), "each Kubo pins what is allocated to it")
    return list(map(len, shares))


@pytest.mark.timeout(300)
@pytest.mark.parametrize("language", first_in_ci(1, ["go", "python"]))
def test_rebalance_and_drain_leave_each_copy_pinned(
    network: None, tmp_path: Path, language: str
) -> None:
    with open_cluster(tmp_path, "python python go", leader=language) as cluster:
        first, second, go = cluster.members
        leader = cluster.leader().peer_id
        assert (language == "go") == (leader == go.peer_id)
        one = f"replication=1&user-allocations={first.peer_id}"
        two = f"replication=2&user-allocations={first.peer_id},{second.peer_id}"
        with first.http() as http:
            for query in [one, two] * _PAIRS:
                cid = first.kubo.add(os.urandom(20_000).hex())
                http.post(f"/pins/{cid}?{query}").raise_for_status()
        cluster.wait_until(lambda: 2 * _PAIRS == len(first.pins()), "the member knows all pins")
        assert [2 * _PAIRS, _PAIRS, 0] == wait_until_held_as_allocated(cluster)

        done = first.command("pin", "rebalance")
        assert 0 == done.returncode, done.stderr
        assert pytest.approx([_PAIRS] * 3, rel=0.1) == wait_until_held_as_allocated(cluster)

        done = first.command("peers", "drain", first.peer_id)
        assert 0 == done.returncode, done.stderr
        shares = wait_until_held_as_allocated(cluster)
        assert (0, 3 * _PAIRS) == (shares[0], sum(shares))
        assert min(shares[1:]) > _PAIRS
        assert leader == first.status()["leader"]
