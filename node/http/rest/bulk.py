"""``POST /pins`` and ``DELETE /pins``: add or remove many pins in one request.

The body has one JSON object per line: a pin as in ``/allocations`` and in ``state export``, or only
``{"cid": "..."}``. The options in the URL apply to all pins without own ones. The response has one
line for each object, in the same order::

    {"line": 1, "cid": "Qm...", "outcome": "done", "error": ""}

``outcome`` is also one of those in :mod:`node.http.errors`. An error concerns only its own line, and
adding or removing a pin again is harmless. IPFS Cluster has no such requests.

:mod:`node.http.rest.pin_import` describes what happens to a CID that is pinned already.
``DELETE /raft/unchanged-pins`` takes whole pins, and removes each only if it is still stored like that.

Read the response while you send the body, or send a few thousand lines at a time: the server reads
no more lines while the client reads no results.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from functools import partial
from typing import Final, NamedTuple, TypeAlias

import trio
from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.routing import Route

from node import limits
from node.api.pin_lists import ONLY_NAME, UNCHANGED_PATH
from node.api.pin_query import KEEP_NAMES_PATH
from node.config.users import Role
from node.http.backend import Backend
from node.http.body import BodyStream
from node.http.errors import EXPECTED_ERRORS, APIError, Failure, bad_request
from node.http.json_objects import JSONObject, StreamResponse, other_names_json, parse_object
from node.http.option_changes import query_at
from node.http.paths import had_last_slash
from node.http.pin_options import cid_of
from node.http.request_notes import note_failed_lines, note_subject
from node.http.rest.pin_import import PinImport
from node.http.roles import require_role
from node.rpc.asking import call_each
from node.work.batches import batched
from pinstate.pin_json import pin_from_json
from raft_over_libp2p.deadlines import time_left_s

_RETRY_EVERY_S: Final = 0.5
"""An election takes about a second."""

_Change: TypeAlias = Callable[[JSONObject, float], Awaitable[JSONObject | None]]
"""Changes the pin in a JSON object within a number of seconds. It may return further fields of the result."""


class _Line(NamedTuple):
    number: int
    text: bytes


class BulkHandlers:
    """Handlers of requests that change many pins."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend

    def routes(self) -> list[Route]:
        return [
            *(Route("/pins", self._change, methods=[method]) for method in ("POST", "DELETE")),
            Route(f"{KEEP_NAMES_PATH}/pins", self._change, methods=["POST"]),
            Route(UNCHANGED_PATH, self._remove_unchanged, methods=["DELETE"]),
        ]

    async def _remove_unchanged(self, request: Request) -> StreamResponse:
        async def remove(fields: JSONObject, timeout_s: float) -> JSONObject:
            with bad_request("error decoding the pin"):
                listed = pin_from_json(fields)
            if not (listed.cid and listed.type):
                raise APIError(400, "the line must be a whole pin, as GET /allocations returns it")
            removed = await self._backend.pins.unpin_unchanged(listed, timeout_s=timeout_s)
            return other_names_json(removed.other_names)

        timeout_s = self._backend.timeout_of(request.query_params)
        return StreamResponse(_noted(request, _results(BodyStream(request), remove, timeout_s)))

    async def _change(self, request: Request) -> StreamResponse:
        if had_last_slash(request.scope):  # An empty list would succeed, although no pin changes.
            raise APIError(400, "the CID after /pins/ is missing; send a list of pins to /pins")
        query, body = query_at(request.scope["path"], request.query_params), BodyStream(request)
        require_admin = partial(require_role, request.scope, Role.ADMIN)
        results = await self.change(request.method, query, body, require_admin)
        return StreamResponse(_noted(request, results))

    async def change(
        self,
        method: str,
        query: QueryParams,
        body: AsyncIterator[bytes],
        require_admin: Callable[[str], None],
    ) -> AsyncGenerator[list[JSONObject]]:
        """Return the lines of the response. Raises ``APIError`` if an option in ``query`` is malformed.

        ``require_admin`` takes the name of an action, and raises ``APIError`` unless the sender is an admin.
        """
        change: _Change = self._remove
        if method == "POST":
            options = await self._backend.pin_options(query)
            change = PinImport(self._backend, query, options, require_admin).add
        return _results(body, change, self._backend.timeout_of(query))

    async def _remove(self, fields: JSONObject, timeout_s: float) -> JSONObject:
        pins, cid = self._backend.pins, cid_of(str(fields.get("cid")))
        if ONLY_NAME not in fields:
            await pins.unpin(cid, timeout_s=timeout_s)
            return {}
        if not isinstance(name := fields[ONLY_NAME], str):
            raise APIError(400, f"{ONLY_NAME} must be a string")
        return other_names_json((await pins.unpin_name(cid, name, timeout_s=timeout_s)).other_names)


async def _noted(
    request: Request, results: AsyncGenerator[list[JSONObject]]
) -> AsyncGenerator[list[JSONObject]]:
    """Yield ``results``, and note them for the line that the log gets about ``request``."""
    async with aclosing(results):
        async for batch in results:
            done = [str(result["cid"]) for result in batch if result["outcome"] == "done"]
            note_subject(request.scope, *done)
            note_failed_lines(request.scope, len(batch) - len(done))
            yield batch


async def _results(
    body: AsyncIterator[bytes], change: _Change, timeout_s: float
) -> AsyncGenerator[list[JSONObject]]:
    """Run ``change`` for each line of ``body``, many at a time, so that proposals share batches."""
    run = partial(_result, change=change, timeout_s=timeout_s)
    async with aclosing(_read_lines(body)) as pieces:
        async for lines in pieces:
            for batch in batched(lines, limits.MAX_CONCURRENT_CHANGES):
                yield await call_each(run, batch)


async def _read_lines(body: AsyncIterator[bytes]) -> AsyncGenerator[list[_Line]]:
    """Yield the lines of each piece of ``body``, without empty ones."""
    number, rest = 0, b""
    async for piece in body:
        # The end of a line that is too long is not kept.
        *texts, rest = (rest[: limits.MAX_PIN_LINE_BYTES + 1] + piece).split(b"\n")
        yield [_Line(number + i, text) for i, text in enumerate(texts, 1) if text.strip()]
        number += len(texts)
    if rest.strip():
        yield [_Line(number + 1, rest)]


async def _result(line: _Line, change: _Change, timeout_s: float) -> JSONObject:
    """Run ``change`` until it is done, may be done, or cannot be done within ``timeout_s``."""
    deadline = trio.current_time() + timeout_s
    result: JSONObject = {"line": line.number, "cid": None, "outcome": "done", "error": ""}
    while True:
        try:
            fields = _parse(line.text)
            result["cid"] = fields.get("cid")
            details = await change(fields, time_left_s(deadline))
        except EXPECTED_ERRORS as error:
            failure = Failure.of(error)
        else:
            return result | (details or {})
        if not failure.may_be_repeated or trio.current_time() + _RETRY_EVERY_S >= deadline:
            return result | {"outcome": failure.outcome, "error": failure.message}
        await trio.sleep(_RETRY_EVERY_S)


def _parse(line: bytes) -> JSONObject:
    if len(line) > limits.MAX_PIN_LINE_BYTES:
        raise APIError(413, f"the line is longer than {limits.MAX_PIN_LINE_BYTES} bytes")
    with bad_request("error decoding the line"):
        return parse_object(line)
