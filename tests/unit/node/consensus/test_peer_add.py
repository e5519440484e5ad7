"""Go daemons that start with ``--bootstrap`` and the address of a Python member."""

from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack

import pytest
import trio
from multiaddr import Multiaddr

from keys.peer_id import PeerID
from node.consensus.policy import policy_of
from node.consensus.services import peer_add_method
from node.peers.directory import Directory
from node.rpc.client import RpcClient
from node.rpc.errors import RemoteError
from node.rpc.methods import CLUSTER_ID, CLUSTER_PEER_ADD
from node.rpc.peer_description import PeerDescription, encode_description
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID, encode_bytes
from tests.support.node.fakes import FakeIPFS
from tests.support.node.world import PEERS, Addresses, World, a_world

MEMBER, ONE, TWO = PEERS


def address_of(peer: PeerID) -> str:
    return f"/ip4/10.0.0.{1 + PEERS.index(peer)}/tcp/9096"


class Checked(Addresses):
    """An address book that checks addresses: each peer answers at one only."""

    async def first_reachable(self, peer: PeerID, addresses: Iterable[str]) -> bytes | None:
        await trio.lowlevel.checkpoint()
        if address_of(peer) not in addresses:
            return None
        return Multiaddr(f"{address_of(peer)}/p2p/{peer}").to_bytes()


def serve_as_go_peer(world: World, peer: PeerID, *addresses: str) -> None:
    """Have ``peer`` serve ``Cluster.ID``, and say that it is at ``addresses``."""

    async def cluster_id(_caller: PeerID, _argument: bytes) -> bytes:
        members = tuple(map(str, world.peers[peer].peers()))
        lines = tuple(f"{address}/p2p/{peer}" for address in addresses)
        return encode_description(
            PeerDescription(id=str(peer), addresses=lines, cluster_peers=members)
        )

    server = RpcServer({"Cluster.ID": cluster_id})
    world.swarm.host(peer).serve(PROTOCOL_ID, server.handle)


@pytest.fixture
async def world() -> AsyncIterator[World]:
    """A cluster with one member, and two new Go peers."""
    async with a_world() as world, AsyncExitStack() as stack:
        member = await stack.enter_async_context(world.peer(MEMBER, [MEMBER]))
        for peer in (ONE, TWO):
            await stack.enter_async_context(world.peer(peer, None))
            serve_as_go_peer(world, peer, "/ip4/10.9.9.9/tcp/1", address_of(peer))
        addresses = Checked(world)
        directory = Directory(
            member,
            addresses,  # type: ignore[arg-type]
            RpcClient(world.swarm.host(MEMBER)),
            FakeIPFS(),  # type: ignore[arg-type]
            peername="",
            version="",
        )
        methods = peer_add_method(member, addresses, directory.describe_peer)  # type: ignore[arg-type]
        server = RpcServer(methods, policy_of(member))
        world.swarm.host(MEMBER).serve(PROTOCOL_ID, server.handle)
        await member.ready(timeout_s=30)
        yield world


async def bootstrap(world: World, peer: PeerID, added: PeerID | None = None) -> PeerDescription:
    """Call the member as ``peer`` does, and return its answer."""
    argument = encode_bytes((added or peer).multihash)
    client = RpcClient(world.swarm.host(peer))
    return CLUSTER_ID.reply.decode(
        await client.call(MEMBER, CLUSTER_PEER_ADD, argument, timeout_s=30)
    )


async def test_go_peer_is_added_with_the_address_at_which_it_answers(
    autojump_clock, world: World
) -> None:
    described = await bootstrap(world, ONE)

    assert str(ONE) == described.id
    assert {MEMBER, ONE} == set(world.peers[MEMBER].peers())
    expected = Multiaddr(f"{address_of(ONE)}/p2p/{ONE}").to_bytes()
    assert expected == world.addresses[MEMBER].known(ONE)


async def test_go_peer_without_a_reachable_address_is_added_by_its_open_connection(
    autojump_clock, world: World
) -> None:
    serve_as_go_peer(world, ONE, "/ip4/10.9.9.9/tcp/1")

    await bootstrap(world, ONE)

    assert {MEMBER, ONE} == set(world.peers[MEMBER].peers())
    assert None is world.addresses[MEMBER].known(ONE)


@pytest.mark.slow
async def test_two_go_peers_that_start_together_are_both_added(
    autojump_clock, world: World
) -> None:
    async with trio.open_nursery() as nursery:
        for peer in (ONE, TWO):
            nursery.start_soon(bootstrap, world, peer)

    assert sorted(PEERS) == world.peers[MEMBER].peers()


async def test_new_peer_may_not_have_another_one_added(autojump_clock, world: World) -> None:
    with pytest.raises(RemoteError, match=r"permissions to call Cluster\.PeerAdd"):
        await bootstrap(world, ONE, TWO)

    assert [MEMBER] == world.peers[MEMBER].peers()
