"""Adding a peer while a Go peer leads: it has fewer methods, and gives a new peer a vote at once."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field

import pytest
import trio
from multiaddr import Multiaddr

from keys.peer_id import PeerID
from node.consensus import Consensus
from node.consensus.policy import policy_of
from node.consensus.services import joining_methods
from node.rpc.peer_description import PeerDescription, encode_description
from node.rpc.remote_method import Method
from node.rpc.server import RpcServer
from node.rpc.wire import EMPTY_STRUCT, PROTOCOL_ID, decode_bytes
from raft_over_libp2p.errors import NotAMember, OutcomeUnknown, ProposalRefused
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.types import ServerID
from tests.support.node.world import PEERS, World, a_world, pin

A, B, NEW = PEERS


def address_of(peer: PeerID) -> str:
    return f"/ip4/127.0.0.1/tcp/9096/p2p/{peer}"


@dataclass
class Cluster:
    world: World
    leader: Consensus
    """Serves what a Go peer serves."""
    asked: Consensus
    """The other member, a Python peer."""
    new: Consensus
    connected: list[tuple[PeerID, tuple[str, ...]]] = field(default_factory=list)
    """To whom the new peer was told to connect, and where."""
    is_reached: bool = True
    """Whether the new peer can connect to the leader."""

    async def connect(
        self, peer: PeerID, addresses: list[Multiaddr], *, timeout_s: float, is_remembered: bool
    ) -> None:
        """Be the swarm of the new peer."""
        assert not is_remembered
        if not self.is_reached:
            raise DialFailed("connection refused")
        self.connected.append((peer, tuple(map(str, addresses))))

    def serve(self, peer: Consensus, methods: dict[str, Method]) -> None:
        server = RpcServer(methods, None if peer is self.leader else policy_of(peer))
        self.world.swarm.host(peer.peer_id).serve(PROTOCOL_ID, server.handle)

    def go_methods(self) -> dict[str, Method]:
        raft = self.leader.raft

        async def cluster_id(_caller: PeerID, _argument: bytes) -> bytes:
            own = self.leader.peer_id
            return encode_description(
                PeerDescription(
                    id=str(own),
                    addresses=(address_of(own),),
                    cluster_peers=tuple(map(str, self.leader.peers())),
                )
            )

        async def add_peer(_caller: PeerID, argument: bytes) -> bytes:
            await raft.add_voter(_server_id(argument), timeout_s=30)
            return EMPTY_STRUCT

        async def rm_peer(_caller: PeerID, argument: bytes) -> bytes:
            await raft.remove_server(_server_id(argument), timeout_s=30)
            return EMPTY_STRUCT

        return {
            "Cluster.ID": cluster_id,
            "Consensus.AddPeer": add_peer,
            "Consensus.RmPeer": rm_peer,
        }


def _server_id(argument: bytes) -> ServerID:
    return ServerID(str(PeerID.from_bytes(decode_bytes(argument))))


@pytest.fixture
async def cluster() -> AsyncIterator[Cluster]:
    async with _a_cluster() as cluster:
        yield cluster


@asynccontextmanager
async def _a_cluster() -> AsyncIterator[Cluster]:
    async with a_world() as world, AsyncExitStack() as stack:
        members = [await stack.enter_async_context(world.peer(peer, [A, B])) for peer in (A, B)]
        new = await stack.enter_async_context(world.peer(NEW, None))
        for member in members:
            await member.ready(timeout_s=30)
        leader, asked = sorted(members, key=lambda member: not member.raft.is_leader)
        cluster = Cluster(world, leader, asked, new)
        cluster.serve(leader, cluster.go_methods())
        cluster.serve(new, joining_methods(cluster, new))  # type: ignore[arg-type]
        yield cluster


@pytest.mark.slow
async def test_new_peer_connects_to_the_go_leader_and_is_added(
    cluster: Cluster, autojump_clock
) -> None:
    leader = cluster.leader.peer_id

    await cluster.asked.log_add_peer(address_of(NEW), timeout_s=20)

    assert [(leader, (address_of(leader),))] == cluster.connected
    assert sorted(PEERS) == cluster.new.peers()


async def test_go_leader_gives_no_vote_to_an_unreachable_peer(
    cluster: Cluster, autojump_clock
) -> None:
    cluster.world.swarm.down.add(NEW)

    with pytest.raises(ProposalRefused, match=r"was not added: .* does not answer"):
        await cluster.asked.log_add_peer(address_of(NEW), timeout_s=20)

    assert 1 == cluster.leader.status().core.configuration_index


@pytest.mark.slow
async def test_go_leader_gives_no_vote_to_a_peer_that_cannot_connect_to_it(
    cluster: Cluster,
    autojump_clock,
) -> None:
    cluster.is_reached = False

    with pytest.raises(ProposalRefused, match=r"was not added: .*connection refused"):
        await cluster.asked.log_add_peer(address_of(NEW), timeout_s=20)

    assert 1 == cluster.leader.status().core.configuration_index


@pytest.mark.slow
async def test_new_peer_is_removed_again_if_the_caller_leaves(
    cluster: Cluster, autojump_clock
) -> None:
    is_over = trio.Event()

    async def hang(_caller: PeerID, _argument: bytes) -> bytes:
        await is_over.wait()
        return EMPTY_STRUCT

    methods = joining_methods(cluster, cluster.new)  # type: ignore[arg-type]
    cluster.serve(cluster.new, methods | {"Consensus.WaitForSync": hang})

    with trio.move_on_after(3) as caller:
        await cluster.asked.log_add_peer(address_of(NEW), timeout_s=30)
    is_over.set()

    assert caller.cancelled_caught
    assert NEW not in cluster.leader.peers()


@pytest.mark.slow
async def test_new_peer_that_still_installs_a_snapshot_stays_a_member(
    cluster: Cluster, autojump_clock
) -> None:
    async def lag(_caller: PeerID, _argument: bytes) -> bytes:
        await trio.sleep(5)
        raise ProposalRefused("this server was not in sync within 5 s")

    methods = joining_methods(cluster, cluster.new)  # type: ignore[arg-type]
    cluster.serve(cluster.new, methods | {"Consensus.WaitForSync": lag})

    with pytest.raises(OutcomeUnknown, match="is a member, and has not caught up yet"):
        await cluster.asked.log_add_peer(address_of(NEW), timeout_s=30)

    assert NEW in cluster.leader.peers()


@pytest.mark.slow
async def test_new_peer_that_does_not_follow_the_go_leader_is_removed_again(
    cluster: Cluster,
    autojump_clock,
) -> None:
    cluster.world.network.isolate(ServerID(str(NEW)))

    with pytest.raises(ProposalRefused, match="was removed again"):
        await cluster.asked.log_add_peer(address_of(NEW), timeout_s=20)

    assert sorted([A, B]) == cluster.leader.peers()
    await cluster.leader.log_pin(pin("two are enough"))


@pytest.mark.slow
async def test_outcome_is_unknown_if_a_new_peer_cannot_be_removed_again(
    cluster: Cluster, autojump_clock
) -> None:
    cluster.world.network.isolate(ServerID(str(NEW)))
    methods = cluster.go_methods()
    del methods["Consensus.RmPeer"]
    cluster.serve(cluster.leader, methods)

    with pytest.raises(OutcomeUnknown, match=f"raft-node peers rm {NEW}"):
        await cluster.asked.log_add_peer(address_of(NEW), timeout_s=20)


@pytest.mark.slow
async def test_adding_a_go_peer_is_refused_with_the_way_to_join(
    cluster: Cluster, autojump_clock
) -> None:
    cluster.serve(cluster.new, {})

    with pytest.raises(ProposalRefused, match="it is a Go peer; start it with `--bootstrap`"):
        await cluster.asked.log_add_peer(address_of(NEW), timeout_s=20)


def serve_as_new_go_peer(cluster: Cluster) -> None:
    """Have the new peer tell its members, as a Go peer does that starts with ``--bootstrap``."""

    async def cluster_id(_caller: PeerID, _argument: bytes) -> bytes:
        members = tuple(map(str, cluster.new.peers()))
        return encode_description(PeerDescription(id=str(NEW), cluster_peers=members))

    cluster.serve(cluster.new, {"Cluster.ID": cluster_id})


@pytest.mark.slow
async def test_new_go_peer_is_added_without_being_told_to_connect(
    cluster: Cluster, autojump_clock
) -> None:
    serve_as_new_go_peer(cluster)

    await cluster.asked.log_add_peer(address_of(NEW), timeout_s=20)

    assert [] == cluster.connected
    assert sorted(PEERS) == cluster.new.peers()


@pytest.mark.slow
async def test_new_go_peer_that_gets_no_entries_is_removed_again(
    cluster: Cluster, autojump_clock
) -> None:
    serve_as_new_go_peer(cluster)
    cluster.world.network.isolate(ServerID(str(NEW)))

    with pytest.raises(ProposalRefused, match="it got no entries of the log"):
        await cluster.asked.log_add_peer(address_of(NEW), timeout_s=4)

    assert sorted([A, B]) == cluster.leader.peers()


@pytest.mark.slow
async def test_go_leader_adds_a_peer_by_its_id(cluster: Cluster, autojump_clock) -> None:
    await cluster.asked.add_peer(NEW, timeout_s=20)

    assert sorted(PEERS) == cluster.new.peers()


async def test_go_leader_is_not_asked_to_add_a_member(cluster: Cluster, autojump_clock) -> None:
    await cluster.asked.log_add_peer(address_of(cluster.asked.peer_id), timeout_s=20)

    assert [] == cluster.connected
    assert 1 == cluster.leader.status().core.configuration_index


@pytest.mark.slow
async def test_go_leader_removes_a_peer(cluster: Cluster, autojump_clock) -> None:
    await cluster.asked.log_add_peer(address_of(NEW), timeout_s=20)

    await cluster.asked.log_rm_peer(NEW, timeout_s=20)

    assert sorted([A, B]) == cluster.leader.peers()


async def test_removing_a_stranger_is_refused_although_a_go_leader_accepts_it(
    cluster: Cluster,
    autojump_clock,
) -> None:
    with pytest.raises(NotAMember):
        await cluster.asked.log_rm_peer(NEW, timeout_s=20)
