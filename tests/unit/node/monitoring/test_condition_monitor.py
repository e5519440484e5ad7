"""Lost members, a full disk, no leader and no IPFS daemon, as events."""

import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from types import SimpleNamespace

import pytest
import trio

from node.consensus import Consensus
from node.monitoring.condition_monitor import ConditionMonitor
from node.rpc.peer_report import DiskReport
from node.work.task import run_all
from raft_over_libp2p.raft.status import RaftStatus
from tests.support.node.world import PEERS, a_world, three_peers
from tests.unit.node.monitoring.named_events import named_events

NAMES = dict(zip(PEERS, ("ann", "bob", "eve"), strict=True))


@dataclass
class Peer:
    """A peer whose disk and IPFS daemon can fail."""

    consensus: Consensus
    is_disk_full: bool = False
    outage: str = ""

    def status(self) -> RaftStatus:
        return replace(self.consensus.status(), is_disk_full=self.is_disk_full)

    def own_lines(self) -> list[str]:
        return ["/ip4/10.0.0.5/tcp/9096/p2p/" + str(self.consensus.peer_id)]


@asynccontextmanager
async def a_monitor(peer: Peer) -> AsyncIterator[list[tuple[str, str, str]]]:
    """Run the monitor of ``peer``; yields its events, which are complete after the block."""
    events, told = named_events(NAMES), []
    monitor = ConditionMonitor(
        peer,  # type: ignore[arg-type]
        peer,  # type: ignore[arg-type]
        events,
        SimpleNamespace(is_removed=False),
        peer,
        SimpleNamespace(exists=False),
        SimpleNamespace(report=lambda: DiskReport(is_full=False)),
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_all, monitor.tasks)
        await trio.sleep(10)
        yield told
        nursery.cancel_scope.cancel()
    told.extend((event.level, event.component, event.text) for event in events.latest())


@pytest.mark.slow
async def test_a_healthy_cluster_has_no_events(autojump_clock) -> None:
    async with three_peers() as world, a_monitor(Peer(world.leader)) as told:
        await trio.sleep(20)

    assert [] == told


@pytest.mark.slow
async def test_a_full_disk_is_reported_until_it_has_space(autojump_clock) -> None:
    async with three_peers() as world, a_monitor(peer := Peer(world.leader)) as told:
        peer.is_disk_full = True
        await trio.sleep(5)
        peer.is_disk_full = False
        await trio.sleep(5)

    assert [("error", "disk"), ("info", "disk")] == [event[:2] for event in told]
    assert told[0][2].startswith("the disk is full")


@pytest.mark.slow
async def test_an_outage_of_the_ipfs_daemon_is_reported_with_its_reason(autojump_clock) -> None:
    async with three_peers() as world, a_monitor(peer := Peer(world.leader)) as told:
        for peer.outage in ("connection refused", "no answer", ""):
            await trio.sleep(5)

    assert [
        ("warning", "ipfs", "no content is pinned at the moment: connection refused"),
        ("info", "ipfs", "the IPFS daemon answers again"),
    ] == told


@pytest.mark.slow
async def test_leader_and_follower_report_a_lost_member_and_its_return(autojump_clock) -> None:
    async with (
        three_peers() as world,
        a_monitor(Peer(world.leader)) as of_leader,
        a_monitor(Peer(world.followers[0])) as of_follower,
    ):
        lost = world.followers[1].peer_id
        world.cut_off(lost)
        await trio.sleep(20)
        world.network.heal()
        await trio.sleep(20)

    for told in (of_leader, of_follower):
        [(first, _, gone), (second, _, back)] = told
        assert ("warning", "info") == (first, second)
        assert gone.startswith(f"{NAMES[lost]} does not respond: ")
        assert re.fullmatch(rf"{NAMES[lost]} responds again after \d+ s", back)


@pytest.mark.slow
async def test_a_lost_majority_is_reported_once_with_the_missing_voters(autojump_clock) -> None:
    async with three_peers() as world, a_monitor(Peer(world.leader)) as told:
        silent = [peer.peer_id for peer in world.followers]
        world.cut_off(world.leader.peer_id)
        await trio.sleep(60)

    names = ", ".join(NAMES[peer] for peer in PEERS if peer in silent)
    expected = f"no leader; 2 of 3 voters must respond. Not connected: {names}"
    assert [expected] == [text for _, component, text in told if component == "raft"]


@pytest.mark.slow
async def test_a_peer_without_a_cluster_tells_how_to_add_it(autojump_clock) -> None:
    async with (
        a_world() as world,
        world.peer(PEERS[0], None) as consensus,
        a_monitor(Peer(consensus)) as told,
    ):
        pass

    command = f"raft-node peers add {Peer(consensus).own_lines()[0]}"
    assert [
        (
            "warning",
            "raft",
            f"no leader; this peer has no cluster yet. On a member, run `{command}`",
        )
    ] == told
