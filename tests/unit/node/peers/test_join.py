"""A new peer that asks its way into a cluster, and the addresses that are told on the way."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio
from multiaddr import Multiaddr

from keys.peer_id import PeerID
from node import limits
from node.consensus.member_addresses import address_method
from node.consensus_config import ConsensusConfig
from node.errors import NodeError
from node.monitoring.events import Events
from node.monitoring.raft_monitor import RaftMonitor
from node.peers.address_sync import AddressSync
from node.peers.join import AttemptFailed, Joiner
from node.rpc.client import RpcClient
from node.rpc.errors import CallNotSent, CallOutcomeUnknown, RemoteError
from node.rpc.peer_description import PeerDescription
from node.rpc.wire import PROTOCOL_ID, ErrorType, ServiceID, encode_bytes
from node.work.task import run_all
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.raft.single_error import single_error
from raft_over_libp2p.raft.spool import SnapshotProgress
from tests.support.long_cases import first_in_ci
from tests.support.node.world import PEERS, Addresses, World, a_world, pin
from tests.unit.node.peers.join_rig import A, B, C, FakeSwarm, line, serve


class OwnAddresses(Addresses):
    """An address book that also knows where its peer is, and is said to be."""

    def __init__(self, world: World, peer: PeerID, own: str) -> None:
        super().__init__(world)
        self.peer = peer
        self.own = (own.partition("/p2p/")[0],)

    @property
    def logged_own(self) -> str | None:
        found = self.book.get(self.peer)
        return None if found is None else str(Multiaddr(found)).partition("/p2p/")[0]


@asynccontextmanager
async def a_cluster_and_a_newcomer(
    told: list[str], *, is_non_voter: bool = False
) -> AsyncIterator[tuple[World, Joiner]]:
    """A leads A and B; C runs, belongs to no cluster, and is to ask B first and then A."""
    async with a_world() as world, AsyncExitStack() as stack:
        for peer in (A, B):
            await stack.enter_async_context(world.peer(peer, [A, B]))
            serve(world, peer)
        newcomer = await stack.enter_async_context(world.peer(C, None))
        for peer in (A, B):
            await world.peers[peer].ready(timeout_s=30)
        swarm = FakeSwarm(world, C)
        client = RpcClient(world.swarm.host(C))
        yield (
            world,
            Joiner(
                swarm,  # type: ignore[arg-type]
                client,
                [line(B), line(A)],
                [line(C).partition("/p2p/")[0]],
                newcomer.status,
                told.append,
                is_non_voter=is_non_voter,
            ),
        )


@pytest.mark.slow
async def test_joining_peer_does_not_give_up_while_it_installs_a_snapshot(autojump_clock) -> None:
    told: list[str] = []
    async with a_world() as world, world.peer(C, None) as newcomer:
        blank = newcomer.status()
    installing = replace(blank, incoming_snapshot=SnapshotProgress(10, 10))
    joiner = Joiner(
        FakeSwarm(world, C),  # type: ignore[arg-type]
        RpcClient(world.swarm.host(C)),
        [],
        [],
        lambda: installing if trio.current_time() < 1000 else blank,
        told.append,
    )
    with pytest.raises(NodeError, match="no member added this peer"):
        await joiner._ask_until_member(trio.current_time())

    assert trio.current_time() > 1000 + limits.JOIN_GIVE_UP_S


@pytest.mark.slow
async def test_joining_peer_does_not_give_up_before_its_caller(autojump_clock) -> None:
    async with a_world() as world, world.peer(C, None) as newcomer:
        blank = newcomer.status()
    swarm, client = FakeSwarm(world, C), RpcClient(world.swarm.host(C))
    joiner = Joiner(swarm, client, [], [], lambda: blank, [].append, patience_s=3600)

    with pytest.raises(NodeError, match="within 3600 s"):
        await joiner._ask_until_member(trio.current_time())

    assert trio.current_time() > 3600


async def test_joining_peer_waits_for_a_member_as_long_as_the_network_timeout(
    autojump_clock,
) -> None:
    async def call(*_, timeout_s, **_options):
        await trio.sleep(timeout_s)
        raise CallOutcomeUnknown

    config = ConsensusConfig(network_timeout_s=60)
    swarm, client = SimpleNamespace(peer_id=C), SimpleNamespace(call=call)
    joiner = Joiner(swarm, client, [], [], None, [].append, config=config)

    with pytest.raises(AttemptFailed):
        await joiner._ask_go_member(A)

    assert trio.current_time() > 60


@pytest.mark.slow
async def test_joining_peer_becomes_a_voter_and_its_address_is_logged(
    autojump_clock,
) -> None:
    told: list[str] = []
    async with a_cluster_and_a_newcomer(told) as (world, joiner):
        await world.peers[A].log_pin(pin("before"))

        await joiner.join()

        assert C in world.peers[A].peers()
        assert Multiaddr(line(C)).to_bytes() == world.addresses[A].known(C)
        assert told[0] == f"asking node-b to add {line(C)}"
        assert told[-1].startswith("votes after ")


@pytest.mark.slow
@pytest.mark.parametrize("is_non_voter", [False, True])
async def test_peer_that_nobody_can_dial_joins_over_its_own_connections(
    autojump_clock, is_non_voter
) -> None:
    told: list[str] = []
    async with a_cluster_and_a_newcomer(told, is_non_voter=is_non_voter) as (world, joiner):
        leader = world.leader

        async def reach(peer, multiaddr, *, timeout_s):
            if multiaddr is not None or leader.peer_id not in joiner._swarm.connected:
                raise DialFailed("no route to host")

        world.addresses[leader.peer_id].reach = reach
        joiner._members = [line(B if leader.peer_id == A else A)]

        await joiner.join()

        assert leader.raft.configuration().is_voter(str(C)) != is_non_voter
        assert C in leader.peers()
        assert world.addresses[leader.peer_id].known(C) is None
        assert "no route to host; trying over the connections that this peer opens" in told[1]


@pytest.mark.slow
async def test_peer_behind_nat_names_the_remedy_if_it_cannot_dial_the_leader(
    autojump_clock,
) -> None:
    told: list[str] = []
    async with a_cluster_and_a_newcomer(told) as (world, joiner):

        async def reach(peer, multiaddr, *, timeout_s):
            raise DialFailed("no route to host")

        world.addresses[world.leader.peer_id].reach = reach
        with trio.move_on_after(3):
            await joiner.join()

        assert "run `raft-node leader transfer NAME`" in told[-1]


@pytest.mark.slow
async def test_non_voter_joins_through_the_member_that_knows_non_voters(autojump_clock) -> None:
    told: list[str] = []
    async with a_cluster_and_a_newcomer(told, is_non_voter=True) as (world, joiner):
        [follower] = {A, B} - {world.leader.peer_id}
        serve(world, follower, lacks="Consensus.NonVoters")
        joiner._members = [line(follower)]

        await joiner.join()

        assert C in world.leader.peers()
        assert {str(A), str(B)} == set(world.leader.raft.configuration().voters)
        assert told[-1].startswith("is a non-voter after ")


@pytest.mark.slow
async def test_non_voter_does_not_join_members_that_would_give_it_a_vote(autojump_clock) -> None:
    async with a_cluster_and_a_newcomer([], is_non_voter=True) as (world, joiner):
        for peer in (A, B):
            serve(world, peer, lacks="Consensus.AddNonVoter")

        with pytest.raises(NodeError, match="no member can add a non-voter"), single_error():
            await joiner.join()

        assert C not in world.leader.peers()


@pytest.mark.slow
async def test_only_voters_confirm_the_removal_of_a_peer(autojump_clock) -> None:
    async with a_cluster_and_a_newcomer([]) as (world, joiner):
        [non_voter] = {A, B} - {world.leader.peer_id}
        await world.leader.demote_peer(non_voter)
        members = PeerDescription(id=str(A), cluster_peers=(str(A), str(B)))

        world.swarm.down = {world.leader.peer_id}
        assert not await joiner.is_removed(members)
        world.swarm.down = {non_voter}
        assert await joiner.is_removed(members)


@pytest.mark.slow
async def test_joining_peer_skips_a_member_that_is_down(autojump_clock) -> None:
    told: list[str] = []
    async with a_cluster_and_a_newcomer(told) as (world, joiner):
        follower = B if world.peers[A].leader() == A else A
        world.swarm.handlers.pop((follower, PROTOCOL_ID))

        await joiner.join()

        assert C in world.peers[A].peers()


@pytest.mark.long
@pytest.mark.slow
async def test_joining_peer_reports_why_no_member_answers_and_gives_up(
    autojump_clock,
) -> None:
    told: list[str] = []
    async with a_cluster_and_a_newcomer(told) as (world, joiner):
        world.swarm.down.update({A, B})
        started = trio.current_time()

        with pytest.raises(NodeError, match="connection refused"), single_error():
            await joiner.join()

        assert 600 < trio.current_time() - started < 700
        assert f"not added yet: cannot connect to {line(B)}: connection refused" in told[0]
        assert len(told) < 60


@pytest.mark.slow
async def test_joining_peer_connects_to_all_members_before_it_asks_a_go_member(
    autojump_clock,
) -> None:
    told: list[str] = []
    async with a_cluster_and_a_newcomer(told) as (world, joiner):

        async def peer_add(_caller: PeerID, argument: bytes) -> bytes:
            assert argument == encode_bytes(C.multihash)
            assert {A, B} <= set(joiner._swarm.connected)  # type: ignore[attr-defined]
            await world.leader.add_peer(C, timeout_s=10)
            return b"\x80"

        for peer in (A, B):
            serve(world, peer, {"Cluster.PeerAdd": peer_add}, lacks="Consensus.LogAddPeer")

        await joiner.join()

        assert C in world.peers[A].peers()


@pytest.mark.slow
async def test_removed_peer_reports_its_removal_and_its_return(autojump_clock) -> None:
    told: list[str] = []
    events = Events()
    async with a_cluster_and_a_newcomer(told) as (world, joiner), trio.open_nursery() as nursery:
        await joiner.join()
        monitor = RaftMonitor(events, heartbeat_timeout_s=1)
        nursery.start_soon(monitor.run, world.peers[C].raft)
        await trio.sleep(1)

        await world.peers[A].log_rm_peer(C)
        await trio.sleep(10)
        was_removed = monitor.is_removed
        await world.peers[A].log_add_peer(line(C))
        await trio.sleep(10)
        nursery.cancel_scope.cancel()

    assert was_removed
    assert not monitor.is_removed
    levels = [event.level for event in events.latest() if event.component == "member"]
    assert ["warning", "info"] == levels


@asynccontextmanager
async def an_announcer(world: World, peer: PeerID, own: str) -> AsyncIterator[list[str]]:
    """Run the announcer of ``peer``; its leader takes announcements."""
    book = OwnAddresses(world, peer, own)
    book.book = world.addresses[peer].book
    client = RpcClient(world.swarm.host(peer))
    told: list[str] = []
    async with trio.open_nursery() as nursery:
        announcer = AddressSync(
            world.peers[peer], book, client, is_explicit=False, report=told.append
        )
        nursery.start_soon(run_all, announcer.tasks)
        yield told
        nursery.cancel_scope.cancel()


def take_announcements(world: World, peer: PeerID) -> None:
    serve(world, peer, address_method(world.peers[peer], world.addresses[peer]))


@pytest.mark.slow
async def test_peer_with_a_new_address_has_it_logged(autojump_clock) -> None:
    async with a_cluster_and_a_newcomer([]) as (world, joiner):
        await joiner.join()
        take_announcements(world, A)
        take_announcements(world, B)

        async with an_announcer(world, C, line(C, 1234)) as told:
            await trio.sleep(10)

        expected = Multiaddr(line(C, 1234)).to_bytes()
        assert [f"the cluster knows this peer at {line(C, 1234)}"] == told
        assert {expected} == {world.addresses[peer].known(C) for peer in PEERS}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("error", "calls", "warning"),
    first_in_ci(
        1,
        [
            (CallNotSent("no stream"), 7, "address-sync keeps failing: no stream"),
            (RemoteError("[refused] no route", ErrorType(0)), 1, "not logged: [refused] no route"),
            (RemoteError("rpc: can't find method X", ErrorType.SERVER), 1, "is a Go peer"),
        ],
    ),
    ids=["lost", "refused", "go"],
)
async def test_announcement_is_repeated_until_the_leader_answers_with_one_warning(
    autojump_clock, monkeypatch, caplog, error: Exception, calls: int, warning: str
) -> None:
    async with a_cluster_and_a_newcomer([]) as (world, joiner):
        await joiner.join()
        monkeypatch.setattr("node.peers.address_sync.LOG_PEER_ADDRESS", method := AsyncMock())
        method.call.side_effect = error

        async with an_announcer(world, C, line(C, 1234)) as told:
            await trio.sleep(200)

    [logged] = [
        record.message
        for record in caplog.records
        if (record.name, record.levelname) == ("node.peers.address_sync", "WARNING")
    ]
    assert (calls, []) == (method.call.call_count, told)
    assert warning in logged


@pytest.mark.slow
async def test_removed_peer_that_announces_its_address_is_not_added_again(autojump_clock) -> None:
    async with a_cluster_and_a_newcomer([]) as (world, joiner):
        await joiner.join()
        leader = world.peers[A].leader()
        take_announcements(world, leader)
        await world.peers[A].log_rm_peer(C)

        with pytest.raises(RemoteError, match="does not have permissions"):
            await RpcClient(world.swarm.host(C)).call(
                leader,
                ServiceID("Consensus", "LogPeerAddress"),
                encode_bytes(Multiaddr(line(C, 1234)).to_bytes()),
                timeout_s=10,
            )

        assert C not in world.peers[A].peers()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("argument", "named"),
    [
        (encode_bytes(Multiaddr(line(C, 1234)).to_bytes()), "may announce only its own address"),
        (encode_bytes(b"\xff"), "^.refused. "),
        (encode_bytes(Multiaddr("/ip4/127.0.0.1/tcp/1").to_bytes()), "^.refused. "),
        (b"\x05", "^.refused. "),
    ],
)
async def test_malformed_address_announcement_is_refused(
    autojump_clock, argument: bytes, named: str
) -> None:
    async with a_cluster_and_a_newcomer([]) as (world, _):
        leader = world.peers[A].leader()
        take_announcements(world, leader)

        with pytest.raises(RemoteError, match=named):
            await RpcClient(world.swarm.host(B if leader == A else A)).call(
                leader, ServiceID("Consensus", "LogPeerAddress"), argument, timeout_s=10
            )


@pytest.mark.slow
async def test_a_peer_that_came_by_a_snapshot_learns_where_the_others_are(autojump_clock) -> None:
    async with a_cluster_and_a_newcomer([]) as (world, joiner):
        await joiner.join()
        world.addresses[C].book.clear()

        async with an_announcer(world, C, line(C)):
            await trio.sleep(10)

        assert Multiaddr(line(A)).to_bytes() == world.addresses[C].known(A)
        assert Multiaddr(line(B)).to_bytes() == world.addresses[C].known(B)
