"""``GET /raft/snapshot``: the pinset and the members as one file (``node.maintenance.snapshot_file``)."""

from contextlib import closing
from functools import partial

from starlette.requests import Request
from starlette.routing import Route
from starlette.types import Receive, Scope, Send

from node import limits
from node.http.backend import Backend
from node.maintenance.snapshot_file import archive_parts
from raft_over_libp2p.storage.interface import SnapshotReader
from raft_over_libp2p.threads import run_in_thread


class SnapshotHandlers:
    """Saves snapshots.

    With ``?consistency=local`` the snapshot may lack the latest writes, and needs no quorum. By
    default it contains every write that was acknowledged before the request.
    """

    def __init__(self, backend: Backend) -> None:
        self._backend = backend

    def routes(self) -> list[Route]:
        return [Route("/raft/snapshot", self._save, methods=["GET"])]

    async def _save(self, request: Request) -> _SnapshotResponse:
        await self._backend.reach_consistency(request.query_params, default="linearizable")
        reader = await self._backend.consensus.open_snapshot(timeout_s=limits.SNAPSHOT_S)
        return _SnapshotResponse(reader, str(self._backend.consensus.peer_id))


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
