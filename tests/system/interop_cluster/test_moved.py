"""Members find each other again after all of them got new addresses."""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import httpx
import pytest

from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.processes.cluster import ADDRESS, PATIENCE_S
from tests.support.processes.daemons import Daemon, free_ports, made_peers, start_together
from tests.support.waiting import until

pytestmark = pytest.mark.ipfs_cluster

_NO_IPFS = "/ip4/127.0.0.1/tcp/1"


def move(daemon: Daemon, port: int) -> None:
    """Change the port where the stopped ``daemon`` listens for other members."""
    with daemon.settings() as service:
        service["cluster"]["listen_multiaddress"] = f"/ip4/{ADDRESS}/tcp/{port}"


def wait_until_all_have_a_new_pin(daemons: Sequence[Daemon], name: str) -> None:
    """Pin something at the first of ``daemons``, and wait until all of them have that pin."""
    cid = cid_text(raw_sha256_cid(name.encode()))
    first = daemons[0]

    def have_it() -> bool:
        with suppress(httpx.TransportError), first.http() as http:
            http.post(f"/pins/{cid}")
            for daemon in daemons:
                with daemon.http() as asked:
                    if asked.get(f"/allocations/{cid}").is_error:
                        return False
            return True
        return False

    until(have_it, within_s=PATIENCE_S, every_s=0.1, explain=lambda: name)


def test_members_find_each_other_after_all_of_them_moved(network: None, tmp_path: Path) -> None:
    """Nobody knows a valid address of another member, so only multicast DNS can help."""
    with made_peers(tmp_path, 3, address=ADDRESS, ipfs=3 * (_NO_IPFS,)) as daemons:
        daemons[-1].set_language("go")
        for daemon in daemons:
            daemon.environment = {"CLUSTER_MDNSINTERVAL": "10s"}
        start_together(*daemons, leader="python")
        wait_until_all_have_a_new_pin(daemons, "before the move")

        for daemon in daemons:
            daemon.stop()
        for daemon, port in zip(daemons, free_ports(3), strict=True):
            move(daemon, port)
        start_together(*daemons, leader="python")
        wait_until_all_have_a_new_pin(daemons, "after the move")
