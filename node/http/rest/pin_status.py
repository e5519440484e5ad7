"""``GET /pins`` and ``/pins/.../recover``: what the peers do about the pins that are allocated to them."""

from collections.abc import AsyncGenerator
from functools import partial
from typing import Final

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from node import limits
from node.content.placement.copy_rules import FAILED
from node.content.status.survey_result import GlobalPinInfo
from node.http.backend import Backend
from node.http.errors import APIError
from node.http.json_objects import JSONObject, StreamResponse, json_response
from node.http.pin_options import cid_of
from node.http.rest.status_json import pin_info_to_json, status_lines
from node.rpc.asking import call_each
from node.tracker.interface import QUEUED, TrackerStatus
from node.work.batches import batched
from raft_over_libp2p.errors import ProposalRefused, RaftError

_FILTERS: Final = {
    **{status.name.lower(): status for status in TrackerStatus if status.name},
    "error": FAILED,
    "queued": QUEUED,
}


class PinStatusHandlers:
    """Handlers of requests about the status of pins.

    With ``?local=true`` only this peer answers.
    """

    def __init__(self, backend: Backend) -> None:
        self._cluster = backend.content.status
        self._consensus = backend.consensus
        self._check_not_removed = backend.check_not_removed

    def routes(self) -> list[Route]:
        return [
            Route("/pins", self._list, methods=["GET"]),
            Route("/pins/recover", self._recover_all, methods=["POST"]),
            Route("/pins/{cid}", self._get, methods=["GET"]),
            Route("/pins/{cid}/recover", self._recover, methods=["POST"]),
        ]

    async def _sync_headers(self, query: QueryParams, *, is_list: bool = False) -> dict[str, str]:
        """Return a header that warns of an old pinset. Refuse a list if the peer has no pinset yet."""
        if not asks_only_this_peer(query):
            self._check_not_removed()
        if self._consensus.raft.is_in_sync:
            return {}
        try:
            has_leader = self._consensus.status().core.leader is not None
            await self._consensus.wait_for_sync(timeout_s=limits.READY_PROBE_S if has_leader else 0)
        except RaftError as error:
            core = self._consensus.status().core
            # The first entry is a configuration.
            if is_list and core.applied_index <= 1 < core.last_index:
                raise ProposalRefused(
                    "this peer is not in sync and does not know the pins yet; see `raft-node status`"
                ) from error
            return {"X-Raft-In-Sync": "false"}
        return {}

    async def _get(self, request: Request) -> Response:
        cid = cid_of(request.path_params["cid"])
        headers = await self._sync_headers(request.query_params)
        info = await self._status(request.query_params, cid)
        return json_response(pin_info_to_json(info), headers)

    async def _list(self, request: Request) -> StreamResponse:
        query = request.query_params
        headers = await self._sync_headers(query, is_list=not query.get("cids"))
        if cids := query.get("cids"):
            # As in IPFS Cluster, the filter has no effect then.
            each = self._get_each([cid_of(cid) for cid in cids.split(",")], query)
            return StreamResponse(each, headers)
        wanted = wanted_statuses(query.get("filter", ""))
        found = self._cluster.status_all(wanted, is_local=asks_only_this_peer(query))
        return StreamResponse(status_lines(found), headers)

    async def _status(self, query: QueryParams, cid: bytes) -> GlobalPinInfo:
        """Only ``?size=true`` asks for the size, so that clients that poll the status do not pay for it."""
        ask = self._cluster.sized_status if query.get("size") == "true" else self._cluster.status
        return await ask(cid, is_local=asks_only_this_peer(query))

    async def _get_each(
        self, cids: list[bytes], query: QueryParams
    ) -> AsyncGenerator[list[JSONObject]]:
        for batch in batched(cids, limits.MAX_CONCURRENT_STATUSES):
            found = await call_each(partial(self._status, query), batch)
            yield [pin_info_to_json(info) for info in found]

    async def _recover(self, request: Request) -> Response:
        cid = cid_of(request.path_params["cid"])
        headers = await self._sync_headers(request.query_params)
        info = await self._cluster.recover(cid, is_local=asks_only_this_peer(request.query_params))
        return json_response(pin_info_to_json(info), headers)

    async def _recover_all(self, request: Request) -> StreamResponse:
        headers = await self._sync_headers(request.query_params, is_list=True)
        found = self._cluster.recover_all(is_local=asks_only_this_peer(request.query_params))
        return StreamResponse(status_lines(found), headers)


def asks_only_this_peer(query: QueryParams) -> bool:
    """Tell whether only this peer is asked."""
    return query.get("local") == "true"


def wanted_statuses(text: str) -> TrackerStatus | None:
    """Return the statuses that ``text`` names, or None for all."""
    wanted = TrackerStatus(0)
    for name in text.replace(" ", "").split(","):
        if name in {"", "all"}:
            return None
        if name not in _FILTERS:
            known = ", ".join(["all", *_FILTERS])
            raise APIError(400, f"invalid filter value {name[:40]!r}; known: {known}")
        wanted |= _FILTERS[name]
    return wanted
