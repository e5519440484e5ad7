"""``/raft/overview`` and ``/raft/usage`` describe the cluster, and ``/raft/status`` describes this peer.

IPFS Cluster has no such paths.
"""

from dataclasses import replace

import trio
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from node.consensus.interface import pinset_of
from node.consensus.loading import NOT_LOADED
from node.http.backend import Backend
from node.http.json_objects import json_response
from node.http.rest.pins import freshness_headers
from node.monitoring.status_body import StatusBody, raft_fields
from node.monitoring.task_status import task_status
from node.monitoring.usage import gather_usage
from node.pinset.completion import IndexesUnfinished
from node.pinset.stored_state import reading
from raft_over_libp2p.errors import InconsistentState


class RaftHandlers:
    """Handlers of requests about this peer's Raft server."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend

    def routes(self) -> list[Route]:
        return [
            Route("/raft/overview", self._get_overview, methods=["GET"]),
            Route("/raft/status", self._status, methods=["GET"]),
            Route("/raft/usage", self._get_usage, methods=["GET"]),
        ]

    async def _get_overview(self, _: Request) -> Response:
        return JSONResponse(await self._backend.overview.gather())

    async def _get_usage(self, _: Request) -> Response:
        peer = self._backend
        usage = await gather_usage(peer.overview, peer.content.stored_sizes, peer.consensus)
        return json_response(usage.to_json())

    async def _status(self, request: Request) -> Response:
        backend = self._backend
        pins, digest, problem, search_error = None, None, "", ""
        own = await backend.directory.describe_self()
        is_loading = backend.consensus.status().core.is_loading
        try:
            state = pinset_of(backend.consensus)
            pins = len(state)
            if request.query_params.get("digest") == "true" and not is_loading:
                async for _ in reading(state, state.digest_steps()):
                    await trio.lowlevel.checkpoint()
                digest = state.digest()
        except InconsistentState as error:
            problem = str(error)
        if is_loading:
            pins, problem = None, NOT_LOADED
        try:
            backend.consensus.index.check_complete()
        except IndexesUnfinished as error:
            search_error = str(error)
        status = replace(backend.consensus.status(), is_disk_full=backend.overview.disk().is_full)
        ipfs_peers = backend.directory.ipfs_peers()
        failed_pins, pin_error = backend.tracker.failures
        body = StatusBody(
            **raft_fields(
                status, peername=own.peername, is_removed=backend.raft_monitor.is_removed
            ),
            pins=pins,
            digest=digest,
            state_error=problem,
            ipfs_peers=None if ipfs_peers is None else list(map(str, ipfs_peers)),
            ipfs_error=own.ipfs.error or backend.tracker.outage,
            queued_pins=backend.tracker.queue_length,
            failed_pins=failed_pins,
            pin_error=pin_error,
            search_error=search_error,
            tasks=list(map(task_status, backend.overview.member_tasks())),
        )
        return JSONResponse(body, headers=freshness_headers(backend.consensus.status().core))
