"""``/pins`` and ``/allocations``: add, remove and read pins.

Reads use this peer's own copy of the pinset, as in IPFS Cluster, and need no quorum. Their headers
tell how fresh that copy is. With ``?consistency=linearizable`` a read includes every write that was
acknowledged before it, and fails if no leader answers.
"""

import re
from collections.abc import AsyncGenerator
from typing import Final

import msgspec
import trio
from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route
from starlette.types import ASGIApp, Receive, Scope, Send

from node.api.pin_names import seen_as
from node.api.pin_query import KEEP_NAMES_PATH, KEEP_OPTIONS, KEEP_OPTIONS_PATH, SHOW_REPLACED
from node.config import users
from node.consensus.interface import pinset_of
from node.consensus.loading import until_loaded
from node.content.cluster_pins import Amend
from node.http.backend import Backend
from node.http.errors import EXPECTED_ERRORS, APIError, Failure
from node.http.json_objects import StreamResponse, json_response, marked_if_broken, other_names_json
from node.http.option_changes import OptionChanges, query_at
from node.http.pin_options import amend_of, cid_of, flag, wanted_types
from node.http.roles import REST_ROLES, require_role, role_of
from node.pinset.stored_state import look_up, pages_of
from pinstate.pin import Pin
from pinstate.pin_json import pin_to_json
from pinstate.pin_lines import json_lines
from pinstate.state import PinState
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.core.status import CoreStatus
from raft_over_libp2p.deadlines import time_left_s

_NOT_PINNED: Final = "pin is not part of the pinset"
_PIN_PATH: Final = re.compile(rf"({KEEP_NAMES_PATH}|)/pins/((?:Qm|b)\w+)")
_NOT_PLAIN: Final = re.compile(f"{SHOW_REPLACED}|{KEEP_OPTIONS}".encode())


class PinHandlers:
    """Handlers of requests about pins."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._last_query: dict[tuple[str, bytes], tuple[Pin, float, Amend]] = {}

    def routes(self) -> list[Route]:
        return [
            Route("/pins/{path:path}", self._add, methods=["POST"]),
            Route(KEEP_OPTIONS_PATH + "/pins/{path:path}", self._add, methods=["POST"]),
            Route(KEEP_NAMES_PATH + "/pins/{path:path}", self._add, methods=["POST"]),
            Route("/pins/{path:path}", self._remove, methods=["DELETE"]),
            Route(KEEP_NAMES_PATH + "/pins/{path:path}", self._remove_name, methods=["DELETE"]),
            Route("/allocations", self._list, methods=["GET"]),
            Route("/allocations/{cid}", self._get, methods=["GET"]),
        ]

    def shortcut(self, app: ASGIApp) -> ASGIApp:
        """Return middleware that answers ``POST /pins/<CID>`` itself.

        Starlette's routing would take a fifth of the time of this most frequent request.
        """
        role = role_of(REST_ROLES, "POST", "/pins/{path:path}")

        async def serve(scope: Scope, receive: Receive, send: Send) -> None:
            handler = app
            is_plain = scope["method"] == "POST" and not _NOT_PLAIN.search(scope["query_string"])
            if is_plain and (found := _PIN_PATH.fullmatch(scope["path"])):
                try:
                    require_role(scope, role)
                    handler = await self._pin(found[1], found[2], scope["query_string"])
                except EXPECTED_ERRORS as error:
                    handler = Failure.of(error).response()
            await handler(scope, receive, send)

        return serve

    async def _add(self, request: Request) -> Response:
        options, timeout_s, _ = await self._parse_query("", request.scope["query_string"])
        pin = options.replace(cid=await self._backend.resolve(request.path_params["path"]))
        changes = OptionChanges(
            self._backend, query_at(request.scope["path"], request.query_params)
        )
        return json_response(await changes.write(self._backend.pins.pin, pin, timeout_s))

    async def _pin(self, start: str, path: str, query: bytes) -> Response:
        options, timeout_s, amend = await self._parse_query(start, query)
        pin = options.replace(cid=await self._backend.resolve(path))
        written = await self._backend.pins.pin(pin, timeout_s=timeout_s, amend=amend)
        body = pin_to_json(seen_as(written, pin.name))
        return Response(msgspec.json.encode(body) + b"\n", media_type="application/json")

    async def _parse_query(self, start: str, text: bytes) -> tuple[Pin, float, Amend]:
        """Return the options, the timeout and the rule for a stored pin. ``start`` begins the path.

        A client usually sends the same query with each pin.
        """
        if (parsed := self._last_query.get((start, text))) is None:
            query, began = query_at(start, QueryParams(text)), trio.current_time()
            options = await self._backend.pin_options(query)
            timeout_s = self._backend.timeout_of(query)
            if options.expire_at:  # An expiry depends on the time of the request.
                return options, time_left_s(began + timeout_s), amend_of(query)
            parsed = options, timeout_s, amend_of(query)
            self._last_query = {(start, text): parsed}
        return parsed

    async def _remove(self, request: Request) -> Response:
        if force := flag(request.query_params, "force"):
            require_role(request.scope, users.Role.ADMIN, "an unpin with force")
        timeout_s = self._backend.timeout_of(request.query_params)
        cid = await self._backend.resolve(request.path_params["path"])
        pin = await self._backend.pins.unpin(cid, timeout_s=timeout_s, force=force)
        return json_response(pin_to_json(pin))

    async def _remove_name(self, request: Request) -> Response:
        if len(names := request.query_params.getlist("name")) != 1:
            raise APIError(400, "give the parameter name once; it may be empty")
        timeout_s = self._backend.timeout_of(request.query_params)
        cid = await self._backend.resolve(request.path_params["path"])
        view, others = await self._backend.pins.unpin_name(cid, names[0], timeout_s=timeout_s)
        return json_response(pin_to_json(view) | other_names_json(others))

    async def _list(self, request: Request) -> StreamResponse:
        types = wanted_types(request.query_params.get("filter") or "all")
        state, headers = await read_pinset(self._backend, request.query_params)
        return StreamResponse(marked_if_broken(_in_json(state, types)), headers)

    async def _get(self, request: Request) -> Response:
        cid = cid_of(request.path_params["cid"])
        state, headers = await read_pinset(self._backend, request.query_params, [cid])
        await look_up(state, [cid])
        pin = state.get(cid)
        if pin is None:
            raise APIError(404, _NOT_PINNED, headers=headers)
        return json_response(pin_to_json(pin), headers)


async def read_pinset(
    backend: Backend, query: QueryParams, cids: list[bytes] | None = None
) -> tuple[PinState, dict[str, str]]:
    """Return the pinset with the requested consistency, and headers that tell its freshness.

    ``cids`` are the pins that the caller reads; None stands for all.
    """
    consistency = await backend.reach_consistency(query, default="local")
    await until_loaded(backend.consensus, cids)
    state, core = pinset_of(backend.consensus), backend.consensus.status().core
    return state, freshness_headers(core) | {"X-Raft-Consistency": consistency}


def freshness_headers(core: CoreStatus) -> dict[str, str]:
    """Return headers with the applied index, the seconds since a leader's message, and the leader."""
    contact_s = 0.0 if core.role is Role.LEADER else core.last_leader_contact_s
    return {
        "X-Raft-Applied-Index": str(core.applied_index),
        "X-Raft-Last-Contact": "never" if contact_s is None else f"{contact_s:.3f}",
        "X-Raft-Leader": core.leader or "",
    }


async def _in_json(state: PinState, types: frozenset[int]) -> AsyncGenerator[bytes]:
    async for page in pages_of(state):
        if lines := json_lines(page, types):
            yield lines
        await trio.lowlevel.checkpoint()
