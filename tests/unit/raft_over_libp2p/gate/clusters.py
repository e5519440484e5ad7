"""Clusters in memory whose servers lose their stores."""

from contextlib import asynccontextmanager

import trio

from raft_over_libp2p import MemoryStores, RaftConfig
from raft_over_libp2p.replicated import Dictionary, Put
from raft_over_libp2p.storage.cluster_store import ClusterRecord
from raft_over_libp2p.testing import memory_cluster


@asynccontextmanager
async def grown(size=3, *, founders=1, config: RaftConfig | None = None):
    """Yield a cluster that has grown to ``size`` voters, and then its servers, the leader first."""
    async with memory_cluster(founders, state_machine=Dictionary, config=config) as cluster:
        leader = await cluster.leader()
        await leader.raft.propose(Put("first", 1))
        for _ in range(size - founders):
            await leader.raft.join((await cluster.add_server()).server_id)
        await trio.sleep(3)
        yield cluster, leader, *cluster.others(leader)


async def wipe(cluster, server, *, keeps_member_file: bool) -> None:
    """Stop ``server``, and give it empty stores."""
    await cluster.stop(server)
    server.stores = MemoryStores(server.server_id)
    server.stores.cluster.member_of = "" if keeps_member_file else None


async def downgrade(cluster) -> None:
    """Stop all servers, and make their stores those of a release without cluster IDs."""
    for server in cluster.running:
        await cluster.stop(server)
        server.stores.cluster.save(ClusterRecord())


async def read(server) -> dict:
    return await server.raft.read(lambda: dict(server.state_machine.data), timeout_s=30)


def ids(servers) -> set[str]:
    return {server.raft.status().cluster_id for server in servers}
