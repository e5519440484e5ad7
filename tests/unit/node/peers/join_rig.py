"""A swarm in memory for peers that join, leave and return."""

from collections.abc import Sequence
from dataclasses import dataclass, field

import trio
from multiaddr import Multiaddr

from keys.peer_id import PeerID
from node.consensus.policy import policy_of
from node.consensus.services import consensus_methods
from node.rpc.peer_description import PeerDescription, encode_description
from node.rpc.remote_method import Method
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID
from raft_over_libp2p.host.errors import DialFailed
from tests.support.node.world import PEERS, World

A, B, C = PEERS


def line(peer: PeerID, port: int = 9096) -> str:
    return f"/ip4/127.0.0.1/tcp/{port}/p2p/{peer}"


@dataclass
class FakeSwarm:
    """Connects to whoever runs; keeps what it is told to remember."""

    world: World
    peer_id: PeerID
    known: dict[PeerID, list[str]] = field(default_factory=dict)
    connected: list[PeerID] = field(default_factory=list)
    listen_addrs = ()

    async def connect(
        self, peer: PeerID, addresses: Sequence[Multiaddr] = (), *, timeout_s: float
    ) -> None:
        await trio.lowlevel.checkpoint()
        if peer not in self.world.peers or peer in self.world.swarm.down:
            raise DialFailed("connection refused")
        self.connected.append(peer)

    def remember(self, peer: PeerID, addresses: Sequence[Multiaddr]) -> None:
        self.known.setdefault(peer, []).extend(map(str, addresses))


def serve(world: World, peer: PeerID, *others: dict[str, Method], lacks: str = "") -> None:
    """Have ``peer`` say who it is, and offer its Consensus methods but ``lacks``."""
    consensus = world.peers[peer]

    async def cluster_id(_caller: PeerID, _argument: bytes) -> bytes:
        members = consensus.peers()
        return encode_description(
            PeerDescription(
                id=str(peer),
                peername="node-b" if peer == B else "",
                addresses=(line(peer),),
                cluster_peers=tuple(map(str, members)),
                cluster_peers_addresses=tuple(line(m) for m in members if m != peer),
            )
        )

    methods: dict[str, Method] = {"Cluster.ID": cluster_id}
    for more in (consensus_methods(consensus), *others):
        methods |= more
    methods.pop(lacks, None)
    # A Go peer trusts every holder of the secret.
    server = RpcServer(methods, None if lacks else policy_of(consensus))
    world.swarm.host(peer).serve(PROTOCOL_ID, server.handle)
