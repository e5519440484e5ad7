"""``GET /raft/snapshot``: the pinset and the members as one file (``node.maintenance.snapshot_file``)."""

from __future__ import annotations

from contextlib import closing, suppress
from functools import partial

from starlette.requests import Request
from starlette.routing import Route
from starlette.types import Receive, Scope, Send

from node import limits
from node.http.backend import Backend
from node.http.errors import APIError
from node.http.pin_options import timeout_of
from node.maintenance.snapshot_file import archive_parts
from raft_over_libp2p.errors import NoState
from raft_over_libp2p.storage.interface import SnapshotReader
from raft_over_libp2p.threads import run_in_thread


class SnapshotHandlers:
    """Saves snapshots.

    With ``?consistency=local`` the snapshot may lack the latest writes, and needs no quorum. By
    default it contains every write that was acknowledged before the request.
    """

    def __init__(self, backend: Backend) -> None:
        self._consensus = backend.consensus
        self._timeout_s = backend.config.operation_timeout_s

    def routes(self) -> list[Route]:
        return [Route("/raft/snapshot", self._save, methods=["GET"])]

    async def _save(self, request: Request) -> _SnapshotResponse:
        consistency = request.query_params.get("consistency", "linearizable")
        if consistency not in {"local", "linearizable"}:
            raise APIError(400, f"consistency is local or linearizable, not {consistency[:40]!r}")
        if consistency == "linearizable":
            timeout_s = timeout_of(request.query_params, self._timeout_s)
            with suppress(NoState):  # A cluster without pins has a snapshot, too.
                await self._consensus.linearizable_state(timeout_s=timeout_s)
        reader = await self._consensus.open_snapshot(timeout_s=limits.SNAPSHOT_S)
        return _SnapshotResponse(reader, str(self._consensus.peer_id))


class _SnapshotResponse:
    """Sends a snapshot in pieces, and closes it."""

    def __init__(self, reader: SnapshotReader, saved_by: str) -> None:
        self._reader = reader
        self._head, self._tail = archive_parts(reader.info, saved_by)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:  # noqa: ARG002 - ASGI
        """Send the response (ASGI)."""
        reader = self._reader
        size = len(self._head) + reader.size_bytes + len(self._tail)
        headers = [(b"content-type", b"application/x-tar"), (b"content-length", b"%d" % size)]
        with closing(reader):
            await send({"type": "http.response.start", "status": 200, "headers": headers})
            await send({"type": "http.response.body", "body": self._head, "more_body": True})
            read = partial(reader.read, limits.SNAPSHOT_CHUNK_BYTES)
            while chunk := await run_in_thread(read):
                await send({"type": "http.response.body", "body": chunk, "more_body": True})
            await send({"type": "http.response.body", "body": self._tail})
