"""The IPFS Pinning Service API, which ``ipfs pin remote`` uses. It listens on port 9097.

Each name of a pin is a request with an ID of its own, so that no client removes what another has pinned.
A CID, which is IPFS Cluster's ID, stands for the only name of its pin.

In these points this API follows the standard, and IPFS Cluster does not: added pins are answered with 202,
lists are sorted by time, so that clients can read them page by page, and contain only stored pins unless the
client asks for others. Content that one allocated peer fails to store while others hold it counts as stored.
A replaced pin is hidden at once, but stays in the pinset until its successor is stored.

Source: https://ipfs.github.io/pinning-services-api-spec (version 1.0.0).
"""

import time
from collections.abc import Collection
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from typing import Final

from starlette.applications import Starlette
from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from node.api.pin_merging import as_given
from node.api.pin_names import names_of, seen_as, without_record
from node.config.settings import APIConfig
from node.content.cluster_pins import NotPinned
from node.content.placement.copy_rules import FAILED, FETCHING
from node.content.placement.replaced_pins import predecessor_of, successor_of
from node.content.status.pinning_service_status import outcome_of
from node.http.application import build_application
from node.http.backend import Backend
from node.http.body import read_body
from node.http.errors import APIError, Failure, bad_request
from node.http.json_objects import JSONObject, json_response, parse_object
from node.http.pin_options import cid_of, pin_of_json, pin_options
from node.http.pinning_list import NANOSECONDS_PER_MS, Listed, ListFilter, PinLister, request_id
from node.http.request_notes import note_subject
from node.http.roles import PINNING_SERVICE_ROLES
from node.tracker.interface import TrackerStatus
from pinstate.cid import cid_text
from pinstate.pin import Pin, PinType
from pinstate.pin_json import pin_to_json, time_text
from raft_over_libp2p.errors import OutcomeUnknown, RaftError

_ALLOCATED: Final = FETCHING | TrackerStatus.PINNED | TrackerStatus.SHARDED | FAILED
"""What peers say about pins that are allocated to them."""
_AS_JOB: Final = partial(as_given, is_job=True)
"""This API has its own request for an edit."""


def build_pinning_service(backend: Backend, config: APIConfig) -> Starlette:
    """Return the ASGI application."""
    return build_application(
        _Handlers(backend, config).routes(), config, _error_response, roles=PINNING_SERVICE_ROLES
    )


def _error_response(failure: Failure) -> Response:
    error = {"reason": HTTPStatus(failure.status).name, "details": failure.message}
    return JSONResponse({"error": error}, status_code=failure.status, headers=failure.headers)


class _Handlers:
    """Handlers of all requests."""

    def __init__(self, backend: Backend, config: APIConfig) -> None:
        self._pins = backend.pins
        self._check_not_removed = backend.check_not_removed
        self._status = backend.content.status
        self._moves = backend.content.moves
        self._lister = PinLister(backend.content.status, backend.content.outcomes)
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
        note_subject(request.scope, pin.cid_text)
        new = await self._pins.pin(pin, timeout_s=self._timeout_s, amend=_AS_JOB)
        return await self._accepted(seen_as(new, pin.name))

    async def _replace(self, request: Request) -> Response:
        old, name = await self._subject(request)
        pin = await self._read_pin(request)
        note_subject(request.scope, pin.cid_text)
        self._check_not_replaced(old, name, but_by=pin.cid)  # A client may repeat its request.
        if pin.cid != old:
            new = await self._pins.replace(old, pin, timeout_s=self._timeout_s, name=name)
            return await self._accepted(new)
        if name is None:
            state = await self._pins.latest_state(timeout_s=self._timeout_s)
            self._pins.check_one_name(stored := state.get(old))
            name = (stored or pin).name
        pin = pin.replace(name=pin.name or name)
        new = await self._pins.pin(pin, timeout_s=self._timeout_s, amend=_AS_JOB)
        if name != pin.name and name in names_of(new):
            try:
                await self._pins.unpin_name(old, name, timeout_s=self._timeout_s)
            except RaftError as error:
                raise OutcomeUnknown(
                    f"the new name was added, but the old may stay: {error}"
                ) from error
        return await self._accepted(seen_as(new, pin.name))

    async def _subject(self, request: Request) -> tuple[bytes, str | None]:
        """Return the CID and the name for which a request ID stands. A bare CID has the name None."""
        text = request.path_params["request_id"]
        cid = cid_of(text.partition(".")[0])
        if "." not in text:
            return cid, None

        def find() -> str | None:
            pin = self._pins.find(cid)
            names = names_of(pin) if pin else ()
            return next((name for name in names if request_id(cid, name) == text), None)

        if find() is None:
            await self._pins.latest_state(timeout_s=self._timeout_s)
        if (name := find()) is None:
            raise NotPinned
        return cid, name

    def _check_not_replaced(
        self, cid: bytes, name: str | None, *, but_by: bytes | None = None
    ) -> None:
        """Treat a replaced pin as deleted. It must stay in the pinset until its successor is stored."""
        if (stored := self._pins.find(cid)) and successor_of(_view(stored, name)) not in {
            None,
            but_by,
        }:
            raise NotPinned

    async def _read_pin(self, request: Request) -> Pin:
        options = pin_options(QueryParams(), defaults=self._replication, now_ns=time.time_ns())
        with bad_request("error decoding request body"):
            fields = parse_object(await read_body(request))
        names = {"cid": "cid", "name": "name", "origins": "origins", "meta": "metadata"}
        given = {names[name]: value for name, value in fields.items() if name in names}
        return without_record(pin_of_json(given, options))

    async def _accepted(self, pin: Pin) -> Response:
        hit = await self._status.index.get(pin.cid)
        created_ms = hit.created_ms if hit else (pin.timestamp or 0) // NANOSECONDS_PER_MS
        info = await self._status.status(pin.cid)
        response = json_response(_to_json(Listed(replace(info, pin=pin), created_ms)))
        response.status_code = HTTPStatus.ACCEPTED
        return response

    async def _get(self, request: Request) -> Response:
        self._check_not_removed()
        cid, name = await self._subject(request)
        await self._sync_unless_pinned([cid])
        hit = await self._status.index.get(cid)
        if hit is None or successor_of(shown := _view(hit.pin, name)):
            raise APIError(404, "pin is not part of the pinset")
        info = await self._status.status(cid)
        return json_response(_to_json(Listed(replace(info, pin=shown), hit.created_ms)))

    async def _sync_unless_pinned(self, cids: Collection[bytes]) -> None:
        """Get in sync before an answer says that a pin is absent. No ``cids`` stand for all pins."""
        if not cids or not all(map(self._pins.find, cids)):
            await self._pins.latest_state(timeout_s=self._timeout_s)

    async def _remove(self, request: Request) -> Response:
        cid, name = await self._subject(request)
        self._check_not_replaced(cid, name)
        if (pin := self._pins.find(cid)) is None or pin.pin_update:
            await self._remove_replaced_by(cid)
        if name is None:
            await self._pins.unpin(cid, timeout_s=self._timeout_s)
        else:
            await self._pins.unpin_name(cid, name, timeout_s=self._timeout_s)
        return Response(status_code=HTTPStatus.ACCEPTED, media_type="application/json")

    async def _remove_replaced_by(self, cid: bytes) -> None:
        """Remove the pins that wait for ``cid``. This API's clients have seen them as deleted."""
        self._pins.check_may_write()
        state = await self._pins.latest_state(timeout_s=self._timeout_s)
        replaced: dict[bytes, Pin] = {}
        if (pin := state.get(cid)) and len(names_of(pin)) > 1:
            return  # The pin stays, so it still replaces them.
        while pin and (pin := predecessor_of(pin, state.get)) and pin.cid not in {cid, *replaced}:
            replaced[pin.cid] = pin
        if replaced:
            await self._moves.commit([(old, None) for old in reversed(replaced.values())])

    async def _list(self, request: Request) -> Response:
        """Return the newest pins that match, and the number of all that match."""
        self._check_not_removed()
        # Only a list by name waits for a comparison of the clocks. Any other may show an expired name.
        is_by_name = "name" in request.query_params
        now_ns = await self._pins.time_for_date() if is_by_name else self._pins.reached_ns
        wanted = ListFilter.of_query(request.query_params, now_ns)
        await self._sync_unless_pinned(wanted.cids)
        count, newest = await self._lister.newest(wanted)
        return json_response({"count": count, "results": [_to_json(each) for each in newest]})


def _view(pin: Pin, name: str | None) -> Pin:
    """Return the view for a request ID. A bare CID stands for the name that the pin shows."""
    return seen_as(pin, pin.name if name is None else name)


def _to_json(listed: Listed) -> JSONObject:
    """Return a ``PinStatus``."""
    info = listed.info
    pin = pin_to_json(without_record(info.pin))
    peers = info.peers.values()
    errors = "; ".join(
        f"{peer.peername or peer.peer}: {peer.error}" for peer in peers if peer.error
    )
    is_ordinary = info.pin.type == PinType.DATA  # A sharded file has no name that could go alone.
    named = {"name": pin["name"], "origins": pin["origins"], "meta": pin["metadata"]}
    return {
        "requestid": request_id(info.cid, info.pin.name) if is_ordinary else cid_text(info.cid),
        "status": outcome_of(info),
        "created": time_text(listed.created_ns),
        "pin": {"cid": cid_text(info.cid)} | {key: value for key, value in named.items() if value},
        "delegates": [
            address for peer in peers if peer.status & _ALLOCATED for address in peer.ipfs_addresses
        ],
        "info": {"status_details": errors} if errors else {},
    }
