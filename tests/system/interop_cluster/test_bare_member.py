"""A program that runs only ``Consensus`` is a member beside Go and Python daemons."""

import json
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
from multiaddr import Multiaddr
from trio.to_thread import run_sync

from keys import ClusterSecret, Identity
from node import Consensus, open_swarm
from pinstate.cid import parse_cid
from pinstate.pin import Pin
from tests.support.processes.cluster import ADDRESS, PATIENCE_S, Cluster, open_cluster
from tests.support.processes.daemons import Daemon, let_go_lead

pytestmark = pytest.mark.ipfs_cluster


@pytest.fixture
def cluster(network: None, tmp_path: Path) -> Iterator[Cluster]:
    """A Go leader, a Python member, and a Go daemon that is not started."""
    with open_cluster(tmp_path, "go python go", founders=1) as cluster:
        go, python, _ = cluster.members
        let_go_lead(python)
        python.set_join(go)
        python.start()
        cluster.wait_until_ready(go, python)
        yield cluster


@asynccontextmanager
async def bare_member(member: Daemon, folder: Path) -> AsyncIterator[tuple[Consensus, str]]:
    """Yield a peer with the secret of ``member`` that waits to be added, and its address."""
    service = json.loads((member.folder / "service.json").read_text())
    secret = ClusterSecret.from_hex(service["cluster"]["secret"])
    async with (
        open_swarm(Identity.generate(), secret, [Multiaddr(f"/ip4/{ADDRESS}/tcp/0")]) as swarm,
        Consensus.open(None, swarm.host, folder, dial=swarm.dial) as consensus,
    ):
        yield consensus, f"{swarm.listen_addrs[0]}/p2p/{swarm.peer_id}"


def succeeds(member: Daemon, *arguments: str) -> str:
    """Run the command line of ``member``'s own language, and return its output."""
    ran = member.ctl(*arguments) if member.is_go else member.command(*arguments)
    assert 0 == ran.returncode, (arguments, ran.stdout, ran.stderr)
    return ran.stdout


def check_daemons_see_a_member_without_content(cluster: Cluster, bare: str, text: str) -> None:
    go, python, _ = cluster.members
    for member in (go, python):
        cid = member.kubo.add(f"{text} at {member.name}")
        succeeds(member, "pin", "add", "--wait", cid)
        cluster.wait_until(lambda: go.holds(cid) and python.holds(cid), "both store it")  # noqa: B023

        def statuses() -> set[str]:
            infos = [*member.get(f"/pins/{cid}"), *member.get("/pins")]  # noqa: B023
            return {info["peer_map"].get(bare, {}).get("status") for info in infos}

        cluster.wait_until(lambda: statuses() == {"remote"}, "the bare member stores nothing")
        [described] = [peer for peer in member.get("/peers") if peer["id"] == bare]
        assert "" == described["error"]
        assert "no IPFS daemon" in described["ipfs"]["error"]

    def is_counted() -> bool:
        [overview] = python.get("/raft/overview")
        [seen] = [member for member in overview["members"] if member["id"] == bare]
        is_complete = (overview["copies"] or {}).get("complete") == len(python.pins())
        return is_complete and seen["ipfs"] == "none" and not overview["problems"]

    cluster.wait_until(is_counted, "all copies are counted, and there is no problem")


async def test_bare_member_follows_a_go_leader_and_then_leads_go_members(
    cluster: Cluster, tmp_path: Path
) -> None:
    go, python, late = cluster.members
    async with bare_member(go, tmp_path / "bare") as (bare, address):
        await run_sync(succeeds, python, "peers", "add", address)
        await bare.ready(timeout_s=PATIENCE_S)
        assert go.peer_id == str(bare.leader())
        cid = await run_sync(go.kubo.add, "pinned by the bare member")
        await bare.log_pin(Pin.of(parse_cid(cid)))
        await run_sync(cluster.wait_until, lambda: go.holds(cid), "the Go leader stores the pin")
        check = check_daemons_see_a_member_without_content
        await run_sync(check, cluster, str(bare.peer_id), "under a Go leader")
        peerstore = tmp_path / "bare/peerstore"
        await run_sync(
            cluster.wait_until,
            lambda: peerstore.exists() and python.peer_id in peerstore.read_text(),
            "the bare member learns the addresses that a Go leader does not log",
        )

        # A Go leader gives up its leadership only when it stops.
        await run_sync(go.stop)
        with trio.fail_after(PATIENCE_S):
            while bare.raft.leader() in {None, go.peer_id}:
                await bare.raft.changed()
        await run_sync(python.wait_until, lambda status: status["leader"] == bare.raft.leader())
        await run_sync(succeeds, python, "leader", "transfer", str(bare.peer_id))
        go.start()
        await run_sync(cluster.wait_until, lambda: go.said().count("READY") == 2, "Go starts")
        await run_sync(check, cluster, str(bare.peer_id), "under the bare leader")
        assert str(bare.peer_id) in await run_sync(succeeds, python, "check", "--json")

        late.arguments = ("--bootstrap", address)
        late.start()
        await run_sync(cluster.wait_until, lambda: late.holds(cid), "the new Go member stores pins")
        await run_sync(succeeds, go, "peers", "rm", late.peer_id)
        assert late.peer_id not in map(str, bare.peers())
        assert bare.peer_id == bare.leader()

        await run_sync(succeeds, python, "leader", "transfer", python.peer_id)
        await run_sync(succeeds, go, "peers", "rm", str(bare.peer_id))
