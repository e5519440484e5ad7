"""The routine of a healthy cluster causes no warning about content, and no failed check."""

import os
import re
from pathlib import Path

import pytest

from tests.support.processes.cluster import Cluster, open_cluster
from tests.support.processes.daemons import Daemon

pytestmark = pytest.mark.ipfs_cluster

# While a member is stopped, the warnings about it and about the leader are true.
WARNING = re.compile(r"^\S+Z +(?:warning|error) +(?!member |raft )\S.*", re.MULTILINE)
FAILED_CHECK = re.compile(
    r'^ipfscluster_task_failures_total\{task="[^"]*(?:scrub|verif|heal|suspect|damage).*\} [1-9].*',
    re.MULTILINE,
)


def upload(member: Daemon, query: str = "") -> None:
    with member.http() as http:
        http.post(f"/add?{query}", files={"file": os.urandom(700_000)}).raise_for_status()


def complaints_of(cluster: Cluster) -> list[str]:
    """Wait until the content is safe, and return the members' warnings and failed checks."""

    def is_safe() -> bool:
        overviews = cluster.members[0].get("/raft/overview")
        return ["safe"] == [overview.get("copies", {}).get("verdict") for overview in overviews]

    cluster.wait_until_ready()
    cluster.wait_until(is_safe, "the content is safe")
    found = []
    for member in cluster.members:
        with member.http() as http:
            metrics = http.get("/metrics").text
        assert 'ipfscluster_task_failures_total{task="scrub"}' in metrics
        found += WARNING.findall(member.said()) + FAILED_CHECK.findall(metrics)
    return found


def test_founding_joining_uploading_and_restarting(network: None, tmp_path: Path) -> None:
    with open_cluster(tmp_path, "python python", founders=1) as cluster:
        founder, joining = cluster.members
        upload(founder)
        joining.arguments = ("--bootstrap", founder.multiaddr)
        joining.start()
        cluster.wait_until_ready()
        for query in "", f"replication=1&user-allocations={founder.peer_id}", "local=true":
            upload(joining, query)
        assert [] == complaints_of(cluster)

        assert [0, 0] == [member.stop() for member in cluster.members]
        for member in cluster.members:
            member.start()
        assert [] == complaints_of(cluster)
