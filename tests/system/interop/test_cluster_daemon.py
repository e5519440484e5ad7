"""IPFS Cluster's daemon, ``ipfs-cluster-service``, in one cluster with Python daemons."""

import os
import signal
from pathlib import Path
from typing import Final

import pytest
import trio
from multiaddr import Multiaddr

from keys.cluster_secret import ClusterSecret
from keys.identity import Identity
from keys.peer_id import PeerID
from raft_over_libp2p.host.host import open_swarm
from tests.support.processes.daemons import (
    PATIENCE_S,
    Daemon,
    let_go_lead,
    made_peers,
    pins_of,
    writing,
)
from tests.support.waiting import until
from tests.system.interop.go_daemons import STARTED, run_by_go

pytestmark = pytest.mark.go

_RESTARTS: Final = 50 if os.environ.get("INTEROP_FULL") else 5


@pytest.mark.timeout(60 + 20 * _RESTARTS, func_only=True)
def test_a_go_daemon_restarted_under_a_python_leader_does_not_panic(
    tmp_path: Path, cluster_daemon: Path
) -> None:
    """Without ``node.consensus.readiness``, about every third start of the Go daemon ends in a panic."""
    with made_peers(tmp_path, 3) as [one, two, go]:
        run_by_go(go, cluster_daemon)
        one.start()
        two.start()
        before = one.wait_until(lambda status: status["leader"])
        leader = one if before["role"] == "Leader" else two

        with writing(leader) as acknowledged:
            for number in range(_RESTARTS):
                go.start()
                go.wait_for(STARTED)
                go.stop(signal.SIGTERM if number % 2 else signal.SIGKILL)
                go.log.unlink()
            go.start()
            go.wait_for(STARTED)
        held = until(lambda: pins_of(go), acknowledged.issubset, within_s=20, every_s=0.1)
        after = leader.status()

    assert acknowledged <= held
    assert ("Leader", before["term"]) == (after["role"], after["term"])


def test_a_python_member_adds_peers_under_a_go_leader(tmp_path: Path, cluster_daemon: Path) -> None:
    with made_peers(tmp_path, 5, founders=3) as [*go, asked, new, absent]:
        for daemon in go:
            run_by_go(daemon, cluster_daemon)
            daemon.start()
        for daemon in go:
            daemon.wait_for(STARTED)
        let_go_lead(asked, new)
        asked.start()
        asked.wait_until(lambda status: status["standing"] == "voter" and status["leader"])
        new.start()
        new.wait_until(lambda status: status["standing"] == "waiting")

        refused = asked.command("peers", "add", absent.multiaddr)
        members = [member["id"] for member in asked.status()["members"]]
        added = asked.command("peers", "add", new.multiaddr)
        follows = new.status()

    assert 1 == refused.returncode
    assert f"{absent.peer_id} was not added" in refused.stderr
    assert {asked.peer_id, *(daemon.peer_id for daemon in go)} == set(members)
    assert (0, f"{new.peer_id} {new.folder.name} is a voter\n") == (
        added.returncode,
        added.stdout,
    ), added
    assert "voter" == follows["standing"]
    assert follows["leader"] in {daemon.peer_id for daemon in go}


def test_python_peers_with_two_secrets_reach_a_go_peer_with_either(
    tmp_path: Path, cluster_daemon: Path
) -> None:
    old, new = (ClusterSecret.generate().reveal_hex() for _ in range(2))
    with made_peers(tmp_path, 3, secrets=(old,) * 3) as [one, two, go]:
        run_by_go(go, cluster_daemon)
        # A Go founder never becomes ready if a leader reaches it while it writes its first state.
        go.start()
        go.wait_for("initializing raft cluster")
        for python in (one, two):
            python.set_secrets(new, previous=old)
            python.start()
        go.wait_for(STARTED)
        go.stop()
        go.log.unlink()
        one.wait_until(lambda status: status["leader"])
        for secret in (old, new):
            go.set_secrets(secret)
            go.start()
            go.wait_for(STARTED)
            trio.run(_dial_from_outside, go, new, old)
            go.stop()
            go.log.unlink()


async def _dial_from_outside(go: Daemon, secret: str, previous: str) -> None:
    """Connect to ``go`` as a new peer. ``go`` itself may have opened its connections to members."""
    secrets = map(ClusterSecret.from_hex, (secret, previous))
    async with open_swarm(
        Identity.generate(), next(secrets), previous_secret=next(secrets)
    ) as swarm:
        address = Multiaddr(go.multiaddr.partition("/p2p/")[0])
        await swarm.connect(PeerID.parse(go.peer_id), [address], timeout_s=PATIENCE_S)
