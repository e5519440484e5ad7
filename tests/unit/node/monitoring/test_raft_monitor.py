"""Elections and faults as events, of three peers on a simulated network."""

import re
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from types import SimpleNamespace

import pytest
import trio

from node.consensus import Consensus
from node.monitoring.events import Events
from node.monitoring.raft_monitor import RaftMonitor
from raft_over_libp2p.core.ready import Alarm
from raft_over_libp2p.types import Configuration, ServerID
from tests.support.node.world import PEERS, World, three_peers
from tests.unit.node.monitoring.named_events import named_events

NAMES = dict(zip(PEERS, ("ann", "bob", "eve"), strict=True))


@asynccontextmanager
async def a_monitor(consensus: Consensus) -> AsyncIterator[Events]:
    """Run the monitor of ``consensus`` from now on."""
    events = named_events(NAMES)
    monitor = RaftMonitor(events, heartbeat_timeout_s=1)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(monitor.run, consensus.raft)
        await trio.sleep(0.1)
        yield events
        nursery.cancel_scope.cancel()


def _names(world: World) -> tuple[str, str]:
    """Return the names of the leader and of one follower."""
    return NAMES[world.leader.peer_id], NAMES[world.followers[0].peer_id]


@pytest.mark.slow
async def test_the_first_known_leader_has_no_other_reason(autojump_clock) -> None:
    async with three_peers() as world, a_monitor(world.followers[0]) as events:
        leader, own = _names(world)

        [event] = events.latest()

    assert ("info", "raft") == (event.level, event.component)
    assert re.fullmatch(
        rf"leader: {leader}, term \d+; first leader since {own} started", event.text
    )


@pytest.mark.slow
async def test_an_election_tells_how_long_the_last_leader_did_not_respond(autojump_clock) -> None:
    async with three_peers() as world, a_monitor(world.followers[0]) as events:
        lost = NAMES[world.leader.peer_id]

        world.cut_off(world.leader.peer_id)
        await trio.sleep(10)

    text = events.latest()[-1].text
    assert re.search(rf"; elected because {lost} did not respond for [1-9]\.\d s$", text), text


@pytest.mark.slow
async def test_a_transfer_of_leadership_is_told_as_one_by_all_peers(autojump_clock) -> None:
    async with (
        three_peers() as world,
        a_monitor(world.leader) as of_leader,
        a_monitor(world.followers[0]) as of_follower,
        a_monitor(world.followers[1]) as of_other,
    ):
        before = NAMES[world.leader.peer_id]

        await world.leader.transfer_leadership(None, timeout_s=5)
        await trio.sleep(2)

    for events in (of_leader, of_follower, of_other):
        assert events.latest()[-1].text.endswith(f"; {before} transferred its leadership")


@pytest.mark.slow
async def test_a_leader_without_a_majority_says_so(autojump_clock) -> None:
    async with three_peers() as world, a_monitor(world.leader) as events:
        before = NAMES[world.leader.peer_id]

        world.cut_off(world.leader.peer_id)
        await trio.sleep(10)
        world.network.heal()
        await trio.sleep(10)

    assert events.latest()[-1].text.endswith(
        f"; elected because {before} lost contact with the majority"
    )


@pytest.mark.slow
async def test_changes_of_other_members_are_reported(autojump_clock) -> None:
    async with three_peers() as world, a_monitor(world.followers[0]) as events:
        other = world.followers[1].peer_id

        await world.leader.raft.demote_voter(ServerID(str(other)), timeout_s=5)
        await world.leader.raft.add_voter(ServerID(str(other)), timeout_s=5)
        await world.leader.rm_peer(other)
        await trio.sleep(1)

    told = [event.text for event in events.latest() if event.component == "member"]
    assert [
        f"{NAMES[other]} is a member without a vote now",
        f"{NAMES[other]} is a voter now",
        f"{NAMES[other]} was removed from the cluster",
    ] == told


class RaftWithAlarm:
    """Reports one fault to its observer."""

    server_id = str(PEERS[0])

    def status(self) -> object:
        core = SimpleNamespace(
            leader=None, term=1, last_leader_contact_s=None, configuration=Configuration(())
        )
        return SimpleNamespace(core=core)

    @contextmanager
    def observe(self) -> Iterator[AsyncIterator[Alarm]]:
        async def alarms() -> AsyncIterator[Alarm]:
            yield Alarm(None, "two leaders in term 3")

        yield alarms()


async def test_faults_that_raft_finds_are_reported() -> None:
    events = named_events(NAMES)
    monitor = RaftMonitor(events, heartbeat_timeout_s=1)

    await monitor.run(RaftWithAlarm())  # type: ignore[arg-type]

    assert [("warning", "two leaders in term 3")] == [(e.level, e.text) for e in events.latest()]
