"""A removal that would stop all writes is refused in a cluster with IPFS Cluster's daemon."""

from pathlib import Path

import pytest

from tests.support.long_cases import first_in_ci
from tests.support.processes.daemons import made_peers
from tests.system.interop.go_daemons import STARTED, pin_until_go_has_it, run_by_go

pytestmark = pytest.mark.go


@pytest.mark.parametrize("leading", first_in_ci(1, ["go", "python"]))
def test_running_voter_stays_and_dead_voter_is_removed(
    tmp_path: Path, cluster_daemon: Path, leading: str
) -> None:
    """The follower is asked, so each language forwards the removal to the other one."""
    with made_peers(tmp_path, 3, founders=3) as [python, go, dead]:
        run_by_go(go, cluster_daemon)
        leader, asked = (go, python) if leading == "go" else (python, go)
        with go.settings() as service:  # Go repeats a refused call after a pause.
            service["consensus"]["raft"]["commit_retries"] = 0
        for daemon in (python, dead):
            daemon.start()
        python.wait_until(lambda status: status["leader"])
        go.start()
        go.wait_for(STARTED)
        with python.http() as http:
            http.post("/raft/leader/transfer", params={"to": leader.peer_id}).raise_for_status()
        python.wait_until(lambda status: status["leader"] == leader.peer_id)
        pin_until_go_has_it(python, go, "before")
        dead.stop()

        with asked.http() as http:
            for running in (python, go):
                refused = http.delete(f"/peers/{running.peer_id}")
                assert (409 if asked is python else 500) == refused.status_code
                assert "writes would stop" in refused.text
                assert f"cannot store entries: {dead.peer_id}" in refused.text
            removed = http.delete(f"/peers/{dead.peer_id}")
            assert removed.is_success, removed.text

        pin_until_go_has_it(python, go, "after")
        assert 2 == len(python.status()["members"])
