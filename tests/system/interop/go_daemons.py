"""Runs Go's daemon in the folder of a Python peer, and writes to it."""

from pathlib import Path
from typing import Final

from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.processes.daemons import Daemon, pins_of
from tests.support.waiting import until

STARTED: Final = "Waiting for IPFS to be ready"
"""A Go daemon logs this when its Raft is in sync. These tests run no IPFS daemon."""


def run_by_go(daemon: Daemon, binary: Path) -> None:
    """Configure ``daemon`` to run ``ipfs-cluster-service``."""
    with daemon.settings() as service:
        service["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = "/ip4/127.0.0.1/tcp/1"
    daemon.program = (str(binary),)


def pin_until_go_has_it(at: Daemon, go: Daemon, name: str) -> None:
    """Pin at ``at``, and wait until ``go`` has applied the pin."""
    cid = cid_text(raw_sha256_cid(name.encode()))
    with at.http() as http:
        http.post(f"/pins/{cid}").raise_for_status()
    until(lambda: cid in pins_of(go))
