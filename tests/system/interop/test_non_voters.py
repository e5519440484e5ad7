"""A non-voter in one cluster with IPFS Cluster's daemon."""

from pathlib import Path

import pytest

from tests.support.processes.daemons import made_peers, start_together
from tests.system.interop.go_daemons import STARTED, pin_until_go_has_it, run_by_go

pytestmark = pytest.mark.go


def test_non_voter_works_beside_a_go_member_and_under_a_go_leader(
    tmp_path: Path, cluster_daemon: Path
) -> None:
    with made_peers(tmp_path, 3, founders=2) as [voter, go, holder]:
        run_by_go(go, cluster_daemon)
        start_together(voter, go, leader="go")
        go.wait_for(STARTED)
        with holder.settings() as service:
            service["consensus"]["raft_node"] |= {
                "join_multiaddresses": [go.multiaddr],
                "non_voter": True,
            }

        holder.start()
        holder.wait_for("is a Go peer or runs an earlier release")
        assert 2 == len(voter.status()["members"])

        # With these timeouts, the Python voter wins the next election.
        go.stop()
        go.log.unlink()
        with go.settings() as service:
            service["consensus"]["raft"] |= {"heartbeat_timeout": "30s", "election_timeout": "30s"}
        go.start()
        holder.wait_until(lambda status: status["standing"] == "nonvoter")
        go.wait_for(STARTED)
        pin_until_go_has_it(holder, go, "under a Python leader")
        with holder.http() as http:
            refused = http.delete(f"/raft/voters/{go.peer_id}")
        assert 409 == refused.status_code
        assert "it is a Go peer" in refused.text

        go.stop()
        go.log.unlink()
        with go.settings() as service:
            service["consensus"]["raft"] |= {"heartbeat_timeout": "1s", "election_timeout": "1s"}
        go.start()
        go.wait_for(STARTED)
        # A transfer is refused until the leader has heard from its target. This write needs that, too.
        pin_until_go_has_it(holder, go, "after the restart")
        with holder.http() as http:
            http.post("/raft/leader/transfer", params={"to": go.peer_id}).raise_for_status()
            holder.wait_until(lambda status: status["leader"] == go.peer_id)
            refused = http.post(f"/raft/voters/{holder.peer_id}")
        with go.http() as http:
            http.post("/peers", json={"peer_id": holder.peer_id}).raise_for_status()
        pin_until_go_has_it(holder, go, "under a Go leader")

        assert 409 == refused.status_code
        assert f"the leader {go.peer_id} is a Go peer" in refused.text
        assert "nonvoter" == holder.wait_until(lambda status: status["pins"] == 3)["standing"]
