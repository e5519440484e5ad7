"""The IPFS Pinning Service API, which ``ipfs pin remote`` uses. It listens on port 9097.

A pin's request ID is its CID, as in IPFS Cluster. In these points this API follows the standard, and
IPFS Cluster does not: added pins are answered with 202, lists are sorted by time, so that clients can
read them page by page, and contain only stored pins unless the client asks for others. Content that
one allocated peer fails to store while others hold it counts as stored. A replaced pin is hidden at once, but
stays in the pinset until its successor is stored.

Source: https://ipfs.github.io/pinning-services-api-spec (version 1.0.0).
"""

from __future__ import annotations

import heapq
import time
from collections.abc import AsyncGenerator, Callable, Collection, Mapping
from contextlib import aclosing
from dataclasses import dataclass, replace
from http import HTTPStatus
from typing import Final, Self

from starlette.applications import Starlette
from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from node import limits
from node.config.settings import APIConfig
from node.content.cluster_pins import ClusterPins, wait_for_change
from node.content.member_trackers import FAILED, FETCHING
from node.content.pin_survey import GlobalPinInfo
from node.content.replacing import successor_of
from node.http.application import build_application
from node.http.body import read_body
from node.http.concurrent import call_each
from node.http.errors import APIError, Failure, bad_request
from node.http.json_objects import JSONObject, json_response, parse_object
from node.http.pin_options import cid_of, pin_of_json, pin_options
from node.rpc.iteration import closing
from node.tracker.interface import TrackerStatus
from pinstate.cid import cid_text
from pinstate.pin import NANOSECONDS_PER_S, Pin, PinType
from pinstate.pin_json import parse_time, pin_to_json, time_text

_STATUSES: Final = frozenset({"queued", "pinning", "pinned", "failed"})
_ALLOCATED: Final = FETCHING | TrackerStatus.PINNED | TrackerStatus.SHARDED | FAILED
"""What peers say about pins that are allocated to them."""
_MATCHES: Final[dict[str, Callable[[str, str], bool]]] = {
    "exact": lambda wanted, name: wanted == name,
    "iexact": lambda wanted, name: wanted.casefold() == name.casefold(),
    "partial": lambda wanted, name: wanted in name,
    "ipartial": lambda wanted, name: wanted.casefold() in name.casefold(),
}


def build_pinning_service(pins: ClusterPins, config: APIConfig) -> Starlette:
    """Return the ASGI application."""
    return build_application(
        _Handlers(pins, config).routes(), config, error_response=_error_response
    )


def _error_response(failure: Failure) -> Response:
    error = {"reason": HTTPStatus(failure.status).name, "details": failure.message}
    return JSONResponse({"error": error}, status_code=failure.status, headers=failure.headers)


class _Handlers:
    """Handlers of all requests."""

    def __init__(self, pins: ClusterPins, config: APIConfig) -> None:
        self._pins = pins
        self._replication = config.replication
        self._timeout_s = config.operation_timeout_s

    def routes(self) -> list[Route]:
        return [
            Route("/pins", self._list, methods=["GET"]),
            Route("/pins", self._add, methods=["POST"]),
            Route("/pins/{request_id}", self._get, methods=["GET"]),
            Route("/pins/{request_id}", self._replace, methods=["POST"]),
            Route("/pins/{request_id}", self._remove, methods=["DELETE"]),
        ]

    async def _add(self, request: Request) -> Response:
        pin = await self._read_pin(request)
        return await self._accepted(await self._pins.pin(pin, timeout_s=self._timeout_s))

    async def _replace(self, request: Request) -> Response:
        old = cid_of(request.path_params["request_id"])
        pin = await self._read_pin(request)
        if pin.cid == old:
            pin = await self._pins.pin(pin, timeout_s=self._timeout_s)
        else:
            pin = await self._pins.replace(old, pin, timeout_s=self._timeout_s)
        return await self._accepted(pin)

    async def _read_pin(self, request: Request) -> Pin:
        now_ns = time.time_ns()
        options = pin_options(QueryParams(), defaults=self._replication, now_ns=now_ns)
        with bad_request("error decoding request body"):
            fields = parse_object(await read_body(request))
        names = {"cid": "cid", "name": "name", "origins": "origins", "meta": "metadata"}
        given = {names[name]: value for name, value in fields.items() if name in names}
        return pin_of_json(given, options, now_ns=now_ns)

    async def _accepted(self, pin: Pin) -> Response:
        await wait_for_change(self._pins.find, pin.cid, None)  # Clients ask for the pin at once.
        info = await self._pins.status(pin.cid)
        response = json_response(_to_json(replace(info, pin=pin)))
        response.status_code = HTTPStatus.ACCEPTED
        return response

    async def _get(self, request: Request) -> Response:
        cid = cid_of(request.path_params["request_id"])
        await self._sync_unless_pinned([cid])
        pin = self._pins.find(cid)
        if pin is None or successor_of(pin):
            raise APIError(404, "pin is not part of the pinset")
        return json_response(_to_json(await self._pins.status(cid)))

    async def _sync_unless_pinned(self, cids: Collection[bytes]) -> None:
        """Get in sync before an answer says that a pin is absent. No ``cids`` stand for all pins."""
        if not cids or not all(map(self._pins.find, cids)):
            await self._pins.latest_state(timeout_s=self._timeout_s)

    async def _remove(self, request: Request) -> Response:
        cid = cid_of(request.path_params["request_id"])
        await self._pins.unpin(cid, timeout_s=self._timeout_s)
        return Response(status_code=HTTPStatus.ACCEPTED, media_type="application/json")

    async def _list(self, request: Request) -> Response:
        """Return the newest pins that match, and the number of all that match."""
        wanted = _Filter.of_query(request.query_params)
        await self._sync_unless_pinned(wanted.cids)
        count = 0
        newest: list[tuple[int, bytes, GlobalPinInfo]] = []
        async with aclosing(self._candidates(wanted)) as candidates:
            async for info in candidates:
                if not info.pin.cid or successor_of(info.pin) or not wanted.matches(info):
                    continue
                count += 1
                heapq.heappush(newest, (_created(info), info.cid, info))
                if len(newest) > wanted.limit:
                    heapq.heappop(newest)
        results = [_to_json(info) for _, _, info in sorted(newest, reverse=True)]
        return json_response({"count": count, "results": results})

    async def _candidates(self, wanted: _Filter) -> AsyncGenerator[GlobalPinInfo]:
        if not wanted.cids:
            found = self._pins.status_all(_ALLOCATED)
            async with closing(found):
                async for info in found:  # Only ``status`` checks the parts of a sharded file.
                    is_sharded = info.pin.type == PinType.META
                    yield await self._pins.status(info.cid) if is_sharded else info
            return
        cids = [cid for cid in wanted.cids if self._pins.find(cid)]
        for info in await call_each(self._pins.status, cids):
            yield info


@dataclass(frozen=True, slots=True)
class _Filter:
    """The pins that a client wants. Times are in nanoseconds since 1970."""

    cids: frozenset[bytes]
    name: str
    match: str
    statuses: frozenset[str]
    before: int | None
    after: int | None
    limit: int
    meta: Mapping[str, object]

    @classmethod
    def of_query(cls, query: QueryParams) -> Self:
        """Parse the parameters of ``GET /pins``.

        Raises:
            APIError: a parameter is malformed.

        """
        cids = frozenset(map(cid_of, _items(query, "cid")))
        statuses = frozenset(_items(query, "status") or ["pinned"])
        match = query.get("match") or "exact"
        with bad_request("error parsing the query"):
            limit = int(query.get("limit") or 10)
            before, after = (
                parse_time(text) if (text := query.get(name)) else None
                for name in ("before", "after")
            )
            meta = parse_object((query.get("meta") or "{}").encode())
        for is_wrong, problem in (
            (len(cids) > limits.MAX_LISTED_CIDS, f"more than {limits.MAX_LISTED_CIDS} CIDs"),
            (not statuses <= _STATUSES, f"status is one of {', '.join(sorted(_STATUSES))}"),
            (match not in _MATCHES, f"match is one of {', '.join(_MATCHES)}"),
            (not 1 <= limit <= limits.MAX_LISTED_PINS, f"limit is 1 to {limits.MAX_LISTED_PINS}"),
        ):
            if is_wrong:
                raise APIError(400, f"error parsing the query: {problem}")
        return cls(cids, query.get("name", ""), match, statuses, before, after, limit, meta)

    def matches(self, info: GlobalPinInfo) -> bool:
        """Tell whether the client wants ``info``."""
        created = _created(info)
        metadata = info.pin.metadata or {}
        return (
            _status(info) in self.statuses
            and (not self.name or _MATCHES[self.match](self.name, info.pin.name))
            and (self.before is None or created < self.before)
            and (self.after is None or created > self.after)
            and all(metadata.get(key) == value for key, value in self.meta.items())
        )


def _items(query: QueryParams, name: str) -> list[str]:
    """Return the values of a parameter, which are separated by commas or given one by one."""
    return [item for text in query.getlist(name) for item in text.split(",") if item]


def _to_json(info: GlobalPinInfo) -> JSONObject:
    """Return a ``PinStatus``."""
    pin = pin_to_json(info.pin)
    peers = info.peers.values()
    errors = "; ".join(
        f"{peer.peername or peer.peer}: {peer.error}" for peer in peers if peer.error
    )
    named = {"name": pin["name"], "origins": pin["origins"], "meta": pin["metadata"]}
    return {
        "requestid": cid_text(info.cid),
        "status": _status(info),
        "created": time_text(_created(info)),
        "pin": {"cid": cid_text(info.cid)} | {key: value for key, value in named.items() if value},
        "delegates": [
            address for peer in peers if peer.status & _ALLOCATED for address in peer.ipfs_addresses
        ],
        "info": {"status_details": errors} if errors else {},
    }


def _status(info: GlobalPinInfo) -> str:
    """Return the state of a pin, which is stored if enough peers hold it, or one and no other will soon."""
    copies = {p.ipfs_id or p.peer for p in info.peers.values() if p.status is TrackerStatus.PINNED}
    if 0 < info.pin.replication_factor_min <= len(copies):
        return "pinned"
    found = TrackerStatus(0)
    for peer in info.peers.values():
        found |= peer.status
    for status, name in (
        (TrackerStatus.PINNING, "pinning"),
        # A peer that says "unpinned" has not applied the new pin yet.
        (TrackerStatus.PIN_QUEUED | TrackerStatus.UNPINNED, "queued"),
        (TrackerStatus.PINNED, "pinned"),
        (FAILED, "failed"),
        (TrackerStatus.SHARDED, "pinned"),
    ):
        if found & status:
            return name
    return "queued"


def _created(info: GlobalPinInfo) -> int:
    """Return the time of pinning, with a fraction of a second that depends on the CID.

    The pinset has whole seconds. Clients read a long list page by page, and ask for pins that are
    older than the last one, so each pin needs its own time.
    """
    second = (info.pin.timestamp or 0) // NANOSECONDS_PER_S
    return second * NANOSECONDS_PER_S + int.from_bytes(info.cid[-8:]) % NANOSECONDS_PER_S
