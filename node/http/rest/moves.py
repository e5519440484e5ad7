"""``/raft/drain/{peer}``, ``/raft/repair`` and ``/raft/rebalance``: change the holders of many pins.

- ``POST /raft/drain/{peer}`` runs one round of a drain, and ``DELETE`` lets the member take new pins again.
- ``GET /raft/drain/{peer}`` only counts the pins that no other member stores, as ``without_copy``.
- ``POST /raft/repair`` runs one round of a repair, and ``GET`` a dry run. ``/raft/rebalance`` does the
  same for a rebalance.

Each line of a round is a :class:`node.content.replication.progress.Progress` with the counts so far. The
last one has ``is_complete``, or is an ``error`` with its ``outcome``. Repeat a round until ``is_done``.
Repeat a drain or a repair with ``?retry=false``, so that holders do not begin their fetches again.
IPFS Cluster has no such paths.
"""

from collections.abc import AsyncGenerator, Callable, Mapping
from contextlib import aclosing
from functools import partial
from typing import Literal, TypeAlias

import msgspec
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from keys.peer_id import PeerID
from node.content.replication.progress import Progress
from node.http.backend import Backend
from node.http.errors import EXPECTED_ERRORS, Failure
from node.http.json_objects import JSONObject, StreamResponse
from node.http.rest.peers import parse_peer_id

_Kind: TypeAlias = Literal["repair", "rebalance"]


class MoveHandlers:
    """Handlers of requests that change the holders of many pins."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend

    def routes(self) -> list[Route]:
        return [
            Route("/raft/drain/{peer}", self._drain_round, methods=["GET", "POST"]),
            Route("/raft/drain/{peer}", self._cancel_drain, methods=["DELETE"]),
            Route("/raft/repair", partial(self._round, "repair"), methods=["GET", "POST"]),
            Route("/raft/rebalance", partial(self._round, "rebalance"), methods=["GET", "POST"]),
        ]

    async def _drain_round(self, request: Request) -> StreamResponse:
        peer = parse_peer_id(request.path_params["peer"])
        timeout_s = self._backend.timeout_of(request.query_params)
        if request.method != "POST":
            steps = self._backend.content.drain.count(peer, timeout_s=timeout_s)
            return StreamResponse(_lines(steps, _count_to_json))
        return StreamResponse(self.drain(peer, request.query_params, timeout_s))

    async def _cancel_drain(self, request: Request) -> Response:
        await self._backend.content.drain.cancel(parse_peer_id(request.path_params["peer"]))
        return Response(status_code=204, media_type="application/json")

    async def _round(self, kind: _Kind, request: Request) -> StreamResponse:
        query, is_dry_run = request.query_params, request.method != "POST"
        timeout_s = self._backend.timeout_of(query)
        return StreamResponse(self.round_of(kind, query, timeout_s, is_dry_run=is_dry_run))

    def drain(
        self, peer: PeerID, query: Mapping[str, str], timeout_s: float
    ) -> AsyncGenerator[list[JSONObject]]:
        """Return the lines of one round of a drain."""
        steps = self._backend.content.drain.run_round(
            peer, retries=_retries(query), timeout_s=timeout_s
        )
        return _lines(steps, _to_json)

    def round_of(
        self, kind: _Kind, query: Mapping[str, str], timeout_s: float, *, is_dry_run: bool
    ) -> AsyncGenerator[list[JSONObject]]:
        """Return the lines of one round of a repair or a rebalance."""
        content = self._backend.content
        if kind == "repair":
            steps = content.repair.run_round(
                is_dry_run=is_dry_run, retries=_retries(query), timeout_s=timeout_s
            )
        else:
            steps = content.rebalance.run_round(is_dry_run=is_dry_run, timeout_s=timeout_s)
        return _lines(steps, _to_json)


def _retries(query: Mapping[str, str]) -> bool:
    return query.get("retry") != "false"


async def _lines(
    steps: AsyncGenerator[Progress], to_json: Callable[[Progress], JSONObject]
) -> AsyncGenerator[list[JSONObject]]:
    async with aclosing(steps):
        yield [to_json(await anext(steps))]  # An error up to here gets an HTTP status.
        try:
            async for progress in steps:
                yield [to_json(progress)]
        except EXPECTED_ERRORS as error:
            failure = Failure.of(error)
            yield [{"error": failure.message, "outcome": failure.outcome}]


def _count_to_json(progress: Progress) -> JSONObject:
    names = ("total", "checked", "without_copy", "allocated_elsewhere", "is_complete")
    return {name: getattr(progress, name) for name in names}


def _to_json(progress: Progress) -> JSONObject:
    fields: JSONObject = msgspec.to_builtins(progress)
    return fields | {"is_done": progress.is_done}
