"""A Python follower shows each write that it has answered, although a Go leader reports commits late."""

from __future__ import annotations

from pathlib import Path

import pytest

from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.processes.cluster import open_cluster

pytestmark = pytest.mark.ipfs_cluster


def test_follower_of_a_go_leader_shows_a_write_as_soon_as_it_has_answered(
    network: None, tmp_path: Path
) -> None:
    with open_cluster(tmp_path, "go python", founders=1) as cluster:
        go, python = cluster.members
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
