"""Two swarms on loopback."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

from multiaddr import Multiaddr

from keys.identity import Identity
from node.consensus_config import ConsensusConfig
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.host.host import PeerSwarm, open_swarm

ANY = Multiaddr("/ip4/127.0.0.1/tcp/0")
FAST = ConsensusConfig(
    raft=RaftConfig(heartbeat_timeout_s=0.3, election_timeout_s=0.3, leader_lease_timeout_s=0.3)
)


def trusting(*peers: object, config: ConsensusConfig = FAST) -> ConsensusConfig:
    """Return ``config`` for a peer without a secret that waits until one of ``peers`` adds it."""
    return replace(config, raft=replace(config.raft, trusted_peers=peers))


@asynccontextmanager
async def two_swarms() -> AsyncIterator[tuple[PeerSwarm, PeerSwarm]]:
    async with (
        open_swarm(Identity(bytes([1]) * 32), None, [ANY]) as one,
        open_swarm(Identity(bytes([2]) * 32), None, [ANY]) as two,
    ):
        yield one, two
