"""Peers' components in one process: a network, streams, disks and address books in memory."""

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

import trio

from keys.identity import Identity
from keys.peer_id import PeerID
from node.consensus import Consensus
from node.consensus.policy import policy_of
from node.consensus.services import consensus_methods
from node.consensus_config import ConsensusConfig
from node.rpc.client import RpcClient
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.storage.cluster_store import MemberFile
from raft_over_libp2p.transport.memory import MemoryNetwork
from raft_over_libp2p.types import ServerID
from tests.support.node.memory_streams import MemorySwarm
from tests.support.raft.fake_filesystem import FakeFileSystem

FIVE_PEERS = [Identity(bytes([n]) * 32).peer_id for n in range(1, 6)]
PEERS = FIVE_PEERS[:3]


def pin(text: str) -> Pin:
    return Pin(cid=raw_sha256_cid(text.encode()))


class Addresses:
    """One peer's address book; a peer answers at any address while it runs and is not cut off."""

    dial_timeout_s = 3.0

    def __init__(self, world: World) -> None:
        self.world = world
        self.book: dict[PeerID, bytes] = {}

    async def reach(self, peer: PeerID, multiaddr: bytes | None, *, timeout_s: float) -> None:
        await trio.lowlevel.checkpoint()
        if peer not in self.world.peers or peer in self.world.swarm.down:
            raise DialFailed(f"{peer} does not answer")

    def remember(self, peer: PeerID, multiaddr: bytes) -> None:
        self.book[peer] = multiaddr

    def forget(self, peer: PeerID) -> None:
        self.book.pop(peer, None)

    def known(self, peer: PeerID) -> bytes | None:
        return self.book.get(peer)


@dataclass
class World:
    network: MemoryNetwork
    swarm: MemorySwarm
    disks: dict[PeerID, FakeFileSystem]
    peers: dict[PeerID, Consensus]
    addresses: dict[PeerID, Addresses]

    @asynccontextmanager
    async def peer(
        self,
        peer: PeerID,
        first: Sequence[PeerID] | None = PEERS,
        database: Path | None = None,
        member_file: MemberFile | None = None,
        state: PinState | None = None,
        *,
        has_secret: bool = True,
        **knobs: object,
    ) -> AsyncIterator[Consensus]:
        """Run ``peer``; ``first`` are the first voters if its disk is empty, None to wait."""
        async with Consensus.open_on(
            self.network.transport(ServerID(str(peer))),
            first,
            peer,
            PurePosixPath("/peer/raft"),
            state,
            config=ConsensusConfig(**knobs),
            addresses=self.addresses[peer],
            fs=self.disks[peer],
            sync_inline=True,
            database=database,
            member_file=member_file,
            has_secret=has_secret,
        ) as consensus:
            host = self.swarm.host(peer)
            consensus.set_client(RpcClient(host))
            server = RpcServer(consensus_methods(consensus), policy_of(consensus))
            host.serve(PROTOCOL_ID, server.handle)
            self.peers[peer] = consensus
            yield consensus

    def wipe(self, peer: PeerID) -> None:
        """Give ``peer``, which does not run, an empty disk."""
        self.disks[peer] = FakeFileSystem()
        self.disks[peer].mkdir("/peer")

    def cut_off(self, peer: PeerID) -> None:
        self.network.isolate(ServerID(str(peer)))
        self.swarm.down.add(peer)

    @property
    def leader(self) -> Consensus:
        """The running peer that leads, in the newest term if one does not know better yet."""
        running = [peer for peer in self.peers.values() if not peer._stop.is_set()]
        leading = [peer for peer in running if peer.raft.is_leader]
        return max(leading, key=lambda peer: peer.status().core.term)

    @property
    def followers(self) -> list[Consensus]:
        return [peer for peer in self.peers.values() if peer is not self.leader]


@asynccontextmanager
async def a_world(peers: Sequence[PeerID] = PEERS) -> AsyncIterator[World]:
    disks = {peer: FakeFileSystem() for peer in peers}
    for disk in disks.values():
        disk.mkdir("/peer")
    async with trio.open_nursery() as nursery:
        world = World(MemoryNetwork(delay_s=0.001), MemorySwarm(nursery), disks, {}, {})
        world.addresses.update((peer, Addresses(world)) for peer in peers)
        yield world


@asynccontextmanager
async def three_peers() -> AsyncIterator[World]:
    """Three peers that are ready."""
    async with a_world() as world, AsyncExitStack() as stack:
        for peer in PEERS:
            await stack.enter_async_context(world.peer(peer))
        for consensus in world.peers.values():
            await consensus.ready(timeout_s=30)
        yield world


def serve(world: World, peer: Consensus, replaced: dict) -> None:
    """Replace RPC methods of ``peer``. None removes a method."""
    methods = consensus_methods(peer) | {str(name): method for name, method in replaced.items()}
    server = RpcServer({name: method for name, method in methods.items() if method})
    world.swarm.host(peer.peer_id).serve(PROTOCOL_ID, server.handle)
