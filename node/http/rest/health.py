"""``/health/...``, ``/monitor/...`` and ``/ipfs/gc``: the condition of the cluster and its IPFS daemons.

IPFS Cluster has no ``/health/live`` and ``/health/ready``. Its ``/health`` is in ``application``.
"""

from collections.abc import Sequence

from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from keys.peer_id import PeerID
from node import limits
from node.content.placement.metric_store import Metric
from node.http.backend import Backend
from node.http.json_objects import JSONObject, json_response
from node.http.pin_options import strict_flag
from node.http.rest.pin_status import asks_only_this_peer
from node.http.rest.ready import content_obstacle, find_obstacle, kubo_obstacle
from node.ipfs.repo_info import PeerGarbage, Refusal
from node.rpc.asking import ask_all, ask_peers
from node.rpc.methods import SWARM_PEERS
from node.rpc.peer_description import PeerDescription
from pinstate.cid import cid_text
from pinstate.pin_json import time_text


class HealthHandlers:
    """Handlers of requests about the health of the cluster."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend

    def routes(self) -> list[Route]:
        return [
            Route("/health/live", self._live, methods=["GET"]),
            Route("/health/ready", self._ready, methods=["GET"]),
            Route("/health/graph", self._graph, methods=["GET"]),
            Route("/health/alerts", self._alerts, methods=["GET"]),
            Route("/health/bandwidth", self._bandwidth, methods=["GET"]),
            Route("/ipfs/gc", self._collect_garbage, methods=["POST"]),
            Route("/monitor/metrics", self._metric_names, methods=["GET"]),
            Route("/monitor/metrics/{name}", self._metrics, methods=["GET"]),
        ]

    async def _live(self, _: Request) -> Response:
        return Response(status_code=204)

    async def _ready(self, request: Request) -> Response:
        with_content = strict_flag(request.query_params, "content")
        obstacle = await find_obstacle(
            self._backend.consensus,
            is_removed=self._backend.raft_monitor.is_removed,
            is_disk_full=self._backend.overview.disk().is_full,
        )
        obstacle = obstacle or kubo_obstacle(self._backend)
        if obstacle is None and with_content:
            obstacle = content_obstacle(self._backend)
        if obstacle is None:
            return JSONResponse({"ready": True})
        return JSONResponse({"ready": False, **obstacle._asdict()}, status_code=503)

    async def _graph(self, _: Request) -> Response:
        return json_response(await _connection_graph(self._backend))

    async def _alerts(self, _: Request) -> Response:
        return json_response(
            [
                _metric_to_json(alert.metric) | {"triggered_at": time_text(alert.triggered)}
                for alert in self._backend.monitor.alerts()
            ]
        )

    async def _bandwidth(self, _: Request) -> Response:
        # Like an IPFS Cluster peer that does not count the bytes of each protocol.
        return json_response(None)

    async def _collect_garbage(self, request: Request) -> Response:
        query = request.query_params
        found = await self._backend.content.garbage.collect(
            is_local=asks_only_this_peer(query), force=strict_flag(query, "force")
        )
        return json_response(
            {"peer_map": {str(each.peer): _garbage_to_json(each) for each in found}}
        )

    async def _metric_names(self, _: Request) -> Response:
        return json_response(self._backend.monitor.names())

    async def _metrics(self, request: Request) -> Response:
        latest = self._backend.monitor.latest(request.path_params["name"])
        return json_response([_metric_to_json(latest[peer]) for peer in sorted(latest)])


async def _connection_graph(backend: Backend) -> JSONObject:
    """Return ``api.ConnectGraph`` of IPFS Cluster. A member that does not answer has no links."""
    own, members = backend.consensus.peer_id, backend.consensus.peers()
    peernames: dict[str, str] = {}
    cluster_links: dict[str, list[str]] = {}
    ipfs_ids: dict[str, str] = {}
    ipfs_links: dict[str, list[str]] = {}

    async def peers_of(member: PeerID) -> Sequence[PeerDescription]:
        if member == own:
            return await backend.directory.describe_peers()
        return await ask_peers(backend.rpc, member, timeout_s=limits.GRAPH_CALL_S)

    async def ipfs_peers_of(member: PeerID) -> Sequence[PeerID]:
        if member == own:
            return await backend.ipfs.swarm_peers()
        return await SWARM_PEERS.call(backend.rpc, member, None, timeout_s=limits.GRAPH_CALL_S)

    async def add(member: PeerID) -> None:
        """Ask ``member`` for the peers that it and its IPFS daemon reach."""
        name = str(member)
        cluster_links[name] = []
        reached = [peer for peer in await peers_of(member) if not peer.error]
        cluster_links[name] = [peer.id for peer in reached if peer.id != name]
        for itself in (peer for peer in reached if peer.id == name):
            peernames[name] = itself.peername
            if ipfs_id := itself.ipfs.id:
                ipfs_ids[name] = ipfs_id
                ipfs_links[ipfs_id] = []
                ipfs_links[ipfs_id] = [str(peer) for peer in await ipfs_peers_of(member)]

    await ask_all(members, add)
    return {
        "cluster_id": str(own),
        "id_to_peername": peernames,
        "ipfs_links": ipfs_links,
        "cluster_links": cluster_links,
        "cluster_trust_links": {str(peer): True for peer in members},
        "cluster_to_ipfs": ipfs_ids,
    }


def _metric_to_json(metric: Metric) -> JSONObject:
    """Return ``api.Metric`` of IPFS Cluster."""
    return {
        "name": metric.name,
        "peer": str(metric.peer),
        "value": metric.value,
        "expire": metric.expires,
        "valid": True,
        "weight": metric.weight,
        "partitionable": metric.is_partitionable,
        "received_at": metric.received,
    }


def _garbage_to_json(garbage: PeerGarbage) -> JSONObject:
    """Return ``api.RepoGC`` of IPFS Cluster. Only a refusal has the field ``pins``."""
    removed = [
        {"key": cid_text(block.cid)} if block.cid else {"error": block.error}
        for block in garbage.removed
    ]
    fields: JSONObject = {
        "peer": str(garbage.peer),
        "peername": garbage.peername,
        "keys": removed,
    }
    if isinstance(garbage, Refusal):
        fields["pins"] = [
            {"cid": cid_text(cid), "reason": reason} for cid, reason in garbage.pins.items()
        ]
    return fields | {"error": garbage.error} if garbage.error else fields
