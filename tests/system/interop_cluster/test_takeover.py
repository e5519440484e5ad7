"""Concurrent writes through a Python member leave a Go member's only copies pinned, whoever leads."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final

import pytest

from tests.support.processes.cluster import Cluster, open_cluster
from tests.system.interop_cluster.manual import run

pytestmark = pytest.mark.ipfs_cluster

_PINS: Final = 40


def rename_all_and_check_the_copies(cluster: Cluster, cids: list[str], name: str) -> None:
    """Pin ``cids`` at once, alternately on the Go member and on the Python member."""
    go, ours = holders = cluster.members

    def write(name: str, number: int, cid: str) -> None:
        options = {"name": name, "replication": 1, "user-allocations": holders[number % 2].peer_id}
        http.post(f"/pins/{cid}", params=options).raise_for_status()

    with ours.http() as http, ThreadPoolExecutor(16) as clients:
        list(clients.map(partial(write, name), range(len(cids)), cids))
        # The Go member tracks the entries in order, so it has acted on the others once it holds this pin.
        write("last", 0, last := go.kubo.add(name))
    cluster.wait_until(lambda: go.holds(last), "the Go member has tracked all writes")
    cluster.wait_until_settled()
    assert set(cids[::2]) == go.kubo.post("pin/ls", type="recursive")["Keys"].keys() & set(cids)


def test_python_voter_takes_the_lead_and_go_keeps_its_only_copies_under_each_leader(
    network: None, tmp_path: Path
) -> None:
    with open_cluster(tmp_path, "go python", founders=1) as cluster:
        go, ours = cluster.members
        ours.set_join(go)
        ours.start()
        ours.wait_until(lambda status: status["role"] == "Leader")
        cluster.wait_until_ready()
        cids = [cluster.members[n % 2].kubo.add(str(n)) for n in range(_PINS)]
        rename_all_and_check_the_copies(cluster, cids, "first")

        run(ours, "leader", "transfer", go.name)
        term = ours.wait_until(lambda status: status["leader"] == go.peer_id)["term"]
        rename_all_and_check_the_copies(cluster, cids, "under Go")
        assert term == ours.status()["term"]

        run(ours, "leader", "transfer", ours.name)
        assert "Leader" == ours.status()["role"]
        rename_all_and_check_the_copies(cluster, cids, "under Python")
