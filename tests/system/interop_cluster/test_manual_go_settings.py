"""A Go daemon and the Python peer that replaces it do the same with an old service.json."""

from pathlib import Path
from typing import Final

import pytest

from tests.support.node.go_service import patched
from tests.support.processes.cluster import open_cluster
from tests.support.processes.daemons import Daemon, start_together
from tests.system.interop_cluster.manual import follows, replace

pytestmark = pytest.mark.ipfs_cluster

_OLD_FILE: Final = {
    "cluster": {"ipfs_sync_interval": "2m10s", "Follower_Mode": True},
    "api": {"restapi": {"libp2p_listen_multiaddress": ""}},
    "informer": {"tags": None, "pinqueue": None},
    "allocator": None,
}


def _refusal(member: Daemon, cid: str) -> tuple[int, str]:
    with member.http() as http:
        response = http.post(f"/pins/{cid}")
    return response.status_code, response.json()["message"].partition(". Nothing")[0]


@follows("Follower mode")
def test_follower_without_tags_refuses_writes_and_stores_content(
    network: None, tmp_path: Path
) -> None:
    with open_cluster(tmp_path, "python go", leader="go") as cluster:
        writer, follower = cluster.members
        for member, patch in ((follower, _OLD_FILE), (writer, {"allocator": None})):
            member.stop()
            with member.settings() as service:
                changed = patched(service, patch)
                service.clear()
                service.update(changed)
        start_together(writer, follower, leader="go")
        refusals = []
        for language in ("go", "python"):
            if language == "python":
                replace(follower, language)
            cid = writer.kubo.add(language)
            cluster.wait_until_ready(metrics=["freespace"])
            refusals.append(_refusal(follower, cid))
            added = writer.command("pin", "add", "--replication", "2", "--wait", cid)
            assert (0, True) == (added.returncode, follower.holds(cid)), added.stderr
            assert [writer.peer_id] == [
                m["peer"] for m in follower.get("/monitor/metrics/tag:group")
            ]

    assert refusals[0] == refusals[1]
    assert "follower mode" in refusals[0][1]
