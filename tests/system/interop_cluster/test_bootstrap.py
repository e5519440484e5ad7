"""Go daemons join the cluster of a Python peer with ``--bootstrap``."""

from pathlib import Path

import pytest

from tests.support.processes.cluster import open_cluster

pytestmark = pytest.mark.ipfs_cluster


@pytest.mark.long
def test_go_daemons_join_through_a_python_peer_and_work_without_it(
    network: None, tmp_path: Path
) -> None:
    with open_cluster(tmp_path, "python go go", founders=1) as cluster:
        founder, *joining = cluster.members
        cid = founder.kubo.add("older than the Go members")
        pinned = founder.ctl("pin", "add", "--no-status", cid)
        for member in joining:
            member.arguments = ("--bootstrap", founder.multiaddr)
            member.start()
        cluster.wait_until_ready()
        cluster.wait_until_settled()
        held = [member.name for member in joining if member.holds(cid)]

        assert 0 == founder.ctl("peers", "rm", founder.peer_id).returncode
        founder.stop()
        later = joining[0].ctl("pin", "add", "--wait", joining[1].kubo.add("newer"))

    assert 0 == pinned.returncode, pinned
    assert [member.name for member in joining] == held
    assert 0 == later.returncode, later
