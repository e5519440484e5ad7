"""``GET /health/graph``: which members and which of their IPFS daemons are connected to each other."""

from __future__ import annotations

from collections.abc import Sequence

from keys.peer_id import PeerID
from node import limits
from node.http.backend import Backend
from node.http.json_objects import JSONObject
from node.rpc.asking import ask_all, ask_peers
from node.rpc.methods import SWARM_PEERS
from node.rpc.peer_description import PeerDescription


async def connection_graph(backend: Backend) -> JSONObject:
    """Return ``api.ConnectGraph`` of IPFS Cluster. A member that does not answer has no links."""
    graph = _Graph(backend)
    members = backend.consensus.peers()
    await ask_all(members, graph.add)
    return {
        "cluster_id": str(backend.consensus.peer_id),
        "id_to_peername": graph.peernames,
        "ipfs_links": graph.ipfs_links,
        "cluster_links": graph.cluster_links,
        "cluster_trust_links": {str(peer): True for peer in members},
        "cluster_to_ipfs": graph.ipfs_ids,
    }


class _Graph:
    """The graph while members are asked. All peer IDs are texts."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self.peernames: dict[str, str] = {}
        self.cluster_links: dict[str, list[str]] = {}
        self.ipfs_ids: dict[str, str] = {}
        self.ipfs_links: dict[str, list[str]] = {}

    async def add(self, member: PeerID) -> None:
        """Ask ``member`` for the peers that it reaches."""
        name = str(member)
        self.cluster_links[name] = []
        reached = [peer for peer in await self._peers_of(member) if not peer.error]
        self.cluster_links[name] = [peer.id for peer in reached if peer.id != name]
        for peer in reached:
            if peer.id == name:
                self.peernames[name] = peer.peername
                await self._add_ipfs(member, peer.ipfs.id)

    async def _add_ipfs(self, member: PeerID, ipfs_id: str) -> None:
        if ipfs_id:
            self.ipfs_ids[str(member)] = ipfs_id
            self.ipfs_links[ipfs_id] = []
            self.ipfs_links[ipfs_id] = [str(peer) for peer in await self._ipfs_peers_of(member)]

    async def _peers_of(self, member: PeerID) -> Sequence[PeerDescription]:
        if member == self._backend.consensus.peer_id:
            return await self._backend.directory.describe_peers()
        return await ask_peers(self._backend.rpc, member, timeout_s=limits.GRAPH_CALL_S)

    async def _ipfs_peers_of(self, member: PeerID) -> Sequence[PeerID]:
        if member == self._backend.consensus.peer_id:
            return await self._backend.ipfs.swarm_peers()
        return await SWARM_PEERS.call(
            self._backend.rpc, member, None, timeout_s=limits.GRAPH_CALL_S
        )
