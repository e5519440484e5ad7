"""``/raft/verify``: have all holders verify their copies, and with POST heal them. GET is a dry run.

The body is ``{"cids": ["Qm...", ...]}``; without one, all pins are verified. The response has a line for
each pin of which some copy was not whole, and lines with the counts so far::

    {"cid": "Qm...", "name": "", "copies": [{"peer": "12D3...", "condition": "healed", ...}]}
    {"total": 2, "checked": 2, "whole": 3, "healed": 1, "damaged": 0, ..., "is_complete": true}

The last line has ``is_complete``, or is an ``error`` with its ``outcome``. IPFS Cluster has no such path.
"""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Final

from starlette.requests import Request
from starlette.routing import Route

from node.content.upkeep.verify_round import Condition, Copy, PinResult, VerifyRound
from node.http.backend import Backend
from node.http.body import read_body
from node.http.errors import APIError, Failure, bad_request
from node.http.json_objects import JSONObject, StreamResponse, parse_object, with_error_line
from node.http.pin_options import cid_of

_EXPECTED_BODY: Final = 'the body must be {"cids": ["Qm...", ...]}, or empty for all pins'


class VerifyHandlers:
    """Handler of requests to verify copies."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend

    def routes(self) -> list[Route]:
        return [Route("/raft/verify", self._verify, methods=["GET", "POST"])]

    async def _verify(self, request: Request) -> StreamResponse:
        backend, body = self._backend, await read_body(request)
        timeout_s = backend.timeout_of(request.query_params)
        lines = self.lines(
            _named(body) if body else None, timeout_s, heals=request.method == "POST"
        )
        return StreamResponse(with_error_line(lines, _failure_line))

    async def lines(
        self, cids: list[bytes] | None, timeout_s: float, *, heals: bool
    ) -> AsyncGenerator[list[JSONObject]]:
        """Verify ``cids``, or all pins, and yield the lines of the response."""
        backend = self._backend
        verifying = VerifyRound(
            backend.consensus, backend.pins, backend.trackers, backend.ipfs, heals=heals
        )
        async with aclosing(verifying.run(cids, timeout_s=timeout_s)) as steps:
            async for results in steps:
                yield [*map(self._pin_line, results), _counts(verifying, is_complete=False)]
        yield [_counts(verifying, is_complete=True)]

    def _pin_line(self, result: PinResult) -> JSONObject:
        copies = sorted(result.copies, key=lambda copy: str(copy.peer or ""))
        pin = result.pin
        return {"cid": pin.cid_text, "name": pin.name, "copies": list(map(self._copy, copies))}

    def _copy(self, copy: Copy) -> JSONObject:
        return {
            "peer": str(copy.peer or ""),
            "peername": self._backend.directory.latest(copy.peer).peername if copy.peer else "",
            "condition": copy.condition.value,
            "reason": copy.reason,
        }


def _named(body: bytes) -> list[bytes]:
    with bad_request(_EXPECTED_BODY):
        given = parse_object(body)
    match given:
        case {"cids": list(cids)} if len(given) == 1:
            return [cid_of(str(cid)) for cid in cids]
    raise APIError(400, _EXPECTED_BODY)


def _counts(verifying: VerifyRound, *, is_complete: bool) -> JSONObject:
    return {
        "total": verifying.total,
        "checked": verifying.checked,
        **{condition.value: verifying.copies[condition] for condition in Condition},
        "is_complete": is_complete,
    }


def _failure_line(error: Exception) -> tuple[list[JSONObject], Exception]:
    failure = Failure.of(error)
    return [{"error": failure.message, "outcome": failure.outcome}], error
