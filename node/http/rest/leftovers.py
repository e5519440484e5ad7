"""``/raft/leftovers``: list (GET), adopt (POST) or remove (DELETE) the leftovers of this peer.

The body is ``{"cids": ["Qm...", ...]}`` or ``{"all": true}``; GET needs none. POST takes the options of a pin
in the URL. The response has a line for each CID, and a last one::

    {"cid": "Qm...", "mode": "recursive", "outcome": "done", "error": ""}
    {"is_complete": true}

IPFS Cluster has no such path.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import TYPE_CHECKING, Final, TypeAlias

from starlette.requests import Request
from starlette.routing import Route

from node.http.backend import Backend
from node.http.body import read_body
from node.http.errors import EXPECTED_ERRORS, APIError, Failure, bad_request
from node.http.json_objects import JSONObject, StreamResponse, parse_object
from node.http.pin_options import cid_of
from node.rpc.asking import call_each
from node.rpc.iteration import closing
from node.work.batches import batched
from pinstate.cid import cid_text
from pinstate.pin import DEPTH_OF_MODE, PinMode

if TYPE_CHECKING:
    from node.tracker.ownership.owned_pins import OwnedPins

MAX_CONCURRENT_LEFTOVERS: Final = 32
"""Leftovers of one request that are adopted or removed at the same time."""

_EXPECTED_BODY: Final = 'the body must be {"cids": ["Qm...", ...]} or {"all": true}'
_Action: TypeAlias = Callable[[bytes, PinMode], Awaitable[object]]


class LeftoverHandlers:
    """Handlers of requests about leftovers."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend

    def routes(self) -> list[Route]:
        return [
            Route("/raft/leftovers", self._list, methods=["GET"]),
            Route("/raft/leftovers", self._adopt, methods=["POST"]),
            Route("/raft/leftovers", self._remove, methods=["DELETE"]),
        ]

    async def _list(self, request: Request) -> StreamResponse:
        body = await read_body(request)
        return self._respond(_named(body) if body else None, None)

    async def _adopt(self, request: Request) -> StreamResponse:
        backend, query = self._backend, request.query_params
        timeout_s = backend.timeout_of(query)
        options = await backend.pin_options(query)
        wanted = (backend.consensus.peer_id.multihash, *(options.user_allocations or ()))

        async def adopt(cid: bytes, mode: PinMode) -> None:
            pin = options.replace(
                cid=cid, mode=mode, max_depth=DEPTH_OF_MODE[mode], user_allocations=wanted
            )
            await backend.pins.ensure(pin, timeout_s=timeout_s)

        return self._respond(_named(await read_body(request)), adopt)

    async def _remove(self, request: Request) -> StreamResponse:
        owned_pins, named = self._owned_pins(), _named(await read_body(request))
        return self._respond(named, lambda cid, _: owned_pins.remove_leftover(cid))

    def _respond(self, named: set[bytes] | None, action: _Action | None) -> StreamResponse:
        owned_pins = self._owned_pins() if self._backend.ipfs.is_configured else None
        return StreamResponse(_results(owned_pins, named, action))

    def _owned_pins(self) -> OwnedPins:
        owned_pins = self._backend.owned_pins
        if owned_pins is None:
            raise APIError(501, "this peer has a tracker of its own, which records no leftovers")
        return owned_pins


def _named(body: bytes) -> set[bytes] | None:
    """Return the CIDs in ``body``, or None for all."""
    with bad_request(_EXPECTED_BODY):
        given = parse_object(body)
    match given:
        case {"cids": list(cids)} if len(given) == 1:
            return {cid_of(str(cid)) for cid in cids}
        case {"all": True} if len(given) == 1:
            return None
    raise APIError(400, _EXPECTED_BODY)


async def _results(
    owned_pins: OwnedPins | None, named: set[bytes] | None, action: _Action | None
) -> AsyncGenerator[list[JSONObject]]:
    missing = set(named or ())

    async def run(leftover: tuple[bytes, PinMode]) -> JSONObject:
        cid, mode = leftover
        missing.discard(cid)
        line: JSONObject = {"cid": cid_text(cid), "mode": mode.name.lower()}
        try:
            if action is not None:
                await action(cid, mode)
        except EXPECTED_ERRORS as error:
            failure = Failure.of(error)
            return line | {"outcome": failure.outcome, "error": failure.message}
        return line | {"outcome": "done", "error": ""}

    if owned_pins is not None:  # A peer without an IPFS daemon has no leftovers.
        async with closing(owned_pins.leftovers()) as leftovers:
            async for found in leftovers:
                chosen = (each for each in found if named is None or each[0] in named)
                for batch in batched(chosen, MAX_CONCURRENT_LEFTOVERS):
                    yield await call_each(run, batch)
                if named is not None and not missing:
                    break  # The IPFS daemon need not be asked about the other leftovers.
    refusal: JSONObject = {"outcome": "not-done", "error": "it is not a leftover of this peer"}
    yield [*({"cid": cid_text(cid), **refusal} for cid in sorted(missing)), {"is_complete": True}]
