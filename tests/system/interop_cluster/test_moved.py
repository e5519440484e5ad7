"""Members find each other again after all of them got new addresses."""

from __future__ import annotations

import json
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import httpx
import pytest

from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.processes.cluster import ADDRESS, PATIENCE_S
from tests.support.processes.daemons import Daemon, free_ports, made_peers, start_together
from tests.support.processes.go_build import build_cluster_daemon

pytestmark = pytest.mark.ipfs_cluster

_NO_IPFS = "/ip4/127.0.0.1/tcp/1"


def move(daemon: Daemon, port: int) -> None:
    """Change the port where the stopped ``daemon`` listens for other members."""
    file = daemon.folder / "service.json"
    service = json.loads(file.read_text())
    service["cluster"]["listen_multiaddress"] = f"/ip4/{ADDRESS}/tcp/{port}"
    file.write_text(json.dumps(service))


def wait_until_all_have_a_new_pin(daemons: Sequence[Daemon], name: str) -> None:
    """Pin something at the first of ``daemons``, and wait until all of them have that pin."""
    cid = cid_text(raw_sha256_cid(name.encode()))
    first = daemons[0]
    deadline = time.monotonic() + PATIENCE_S

    def have_it() -> bool:
        with suppress(httpx.TransportError), first.http() as http:
            http.post(f"/pins/{cid}")
            for daemon in daemons:
                with daemon.http() as asked:
                    if asked.get(f"/allocations/{cid}").is_error:
                        return False
            return True
        return False

    while not have_it():
        if time.monotonic() > deadline:
            pytest.fail(f"not within {PATIENCE_S} s: {name}")
        time.sleep(0.1)


def test_members_find_each_other_after_all_of_them_moved(network: None, tmp_path: Path) -> None:
    """Nobody knows a valid address of another member, so only multicast DNS can help."""
    with made_peers(tmp_path, 3, address=ADDRESS, ipfs=3 * (_NO_IPFS,)) as daemons:
        daemons[-1].program = (str(build_cluster_daemon()),)
        for daemon in daemons:
            daemon.environment = {"CLUSTER_MDNSINTERVAL": "10s"}
        start_together(*daemons)
        wait_until_all_have_a_new_pin(daemons, "before the move")

        for daemon in daemons:
            daemon.stop()
        for daemon, port in zip(daemons, free_ports(3), strict=True):
            move(daemon, port)
        start_together(*daemons)
        wait_until_all_have_a_new_pin(daemons, "after the move")
