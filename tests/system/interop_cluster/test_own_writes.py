"""A Python follower shows each write that it has answered, although a Go leader reports commits late."""

from pathlib import Path

import pytest

from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.processes.cluster import open_cluster
from tests.support.processes.daemons import let_go_lead

pytestmark = pytest.mark.ipfs_cluster


def test_follower_of_a_go_leader_shows_a_write_as_soon_as_it_has_answered(
    network: None, tmp_path: Path
) -> None:
    with open_cluster(tmp_path, "go python", founders=1) as cluster:
        go, python = cluster.members
        let_go_lead(python)
        python.set_join(go)
        python.start()
        cluster.wait_until_ready(go, python)
        for number in range(10):
            cid = cid_text(raw_sha256_cid(b"%d" % number))
            with python.http() as http:
                answers = [
                    http.request(method, f"/{route}/{cid}").status_code
                    for write in ("POST", "DELETE")
                    for method, route in ((write, "pins"), ("GET", "allocations"))
                ]

            assert [200, 200, 200, 404] == answers

            # Kubo asks its pinning service for a new pin at once.
            service = f"http://127.0.0.1:{python.pinning_port}/pins"
            with python.http() as http:
                added = http.post(service, json={"cid": cid, "name": "n"})
                # The service's own GET syncs before a 404, so it would hide a missing wait.
                assert 200 == http.get(f"/allocations/{cid}").status_code
                found = http.get(f"{service}/{cid}")
                removed, gone = http.delete(f"{service}/{cid}"), http.get(f"{service}/{cid}")

            codes = [answer.status_code for answer in (added, found, removed, gone)]
            assert [202, 200, 202, 404] == codes
            # A real peer's status of the pin may advance between two answers.
            for key in ("requestid", "created", "pin"):
                assert added.json()[key] == found.json()[key]
