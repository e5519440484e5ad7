"""Go acknowledges an upload that one holder took, however long the other holder needs to fail."""

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from node.space.automatic_collection import QUIET_S
from tests.support.processes.cluster import open_cluster
from tests.support.processes.daemons import Daemon

pytestmark = [pytest.mark.ipfs_cluster, pytest.mark.long, pytest.mark.timeout(300)]


def upload(go: Daemon, content: bytes, *holders: Daemon, options: str = "") -> str:
    allocations = ",".join(holder.peer_id for holder in holders)
    query = f"replication={len(holders)}&user-allocations={allocations}&{options}"
    with go.http() as http:
        answer = http.post(
            f"/add?stream-channels=false&{query}", files={"file": content}, timeout=200
        )
    return answer.raise_for_status().json()[-1]["cid"]


def new_text() -> str:
    return os.urandom(400_000).hex()


def test_collection_waits_for_the_pin_of_a_go_upload(network: None, tmp_path: Path) -> None:
    environment = {"CLUSTER_RAFTNODE_GCWATERMARK": "1"}
    with open_cluster(
        tmp_path, "python python go", leader="python", environment=environment
    ) as cluster:
        holder, hanging, go = cluster.members
        holder.kubo.run("config", "Datastore.StorageMax", "100MB")
        # The collection at the end runs only if the holder has recognized the root of each of these.
        car = go.kubo._request("dag/export", {"arg": go.kubo.add(new_text())}).content
        upload(go, car, holder, options="format=car")
        upload(go, new_text().encode(), holder, options="wrap-with-directory=true&cid-version=1")
        garbage = upload(go, new_text().encode(), holder)
        cluster.wait_until(lambda: holder.holds(garbage), "the holder has pinned the file")
        assert 0 == go.ctl("pin", "rm", "--no-status", garbage).returncode

        def has_collected() -> bool:
            return holder.kubo.read(garbage) is None

        def is_waiting() -> bool:
            return f"through {go.name} has no pin yet" in holder.command("status").stdout

        hanging.kubo.process.send_signal(signal.SIGSTOP)
        with ThreadPoolExecutor(1) as thread:
            uploading = thread.submit(upload, go, b"the only copy", holder, hanging)
            try:
                time.sleep(QUIET_S)  # A member does not collect so soon after its start.
                cluster.wait_until(lambda: has_collected() or is_waiting(), "a collection is due")
            finally:
                hanging.kubo.kill()
            cid = uploading.result()

        cluster.wait_until(has_collected, "the holder has collected its garbage")
        assert "the only copy" == holder.kubo.read(cid)
