"""``POST /add``: add files to IPFS and pin them.

Many clients cannot read trailers, and take the last CID of a response for the stored root. So a
response contains no CID at all until the whole upload has succeeded. Only progress is sent earlier.
"""

from __future__ import annotations

import re
import time
from collections.abc import AsyncGenerator, AsyncIterable
from contextlib import aclosing
from typing import Final

import trio
from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.routing import Route

from node.content.uploads import Uploads
from node.errors import IPFSError
from node.http.backend import Backend
from node.http.body import BodyStream
from node.http.errors import EXPECTED_ERRORS, APIError, Failure
from node.http.json_objects import ArrayResponse, JSONObject, StreamResponse
from node.http.pin_options import pin_options, timeout_of
from node.http.rest.held_lines import HeldLines
from node.ipfs.daemon import short_question
from node.ipfs.importer import Imported, ImportOptions, Progress, import_files
from pinstate.cid import cid_text
from raft_over_libp2p.raft.single_error import single_error

_FLAGS: Final = {
    **dict.fromkeys(("1", "t", "T", "true", "TRUE", "True"), True),
    **dict.fromkeys(("0", "f", "F", "false", "FALSE", "False"), False),
}
"""Go's ``strconv.ParseBool``."""
_IGNORED: Final = frozenset({"mode", "pin-update"})
"""Options of a pin that IPFS Cluster ignores in an upload."""
_STREAM_HEADERS: Final = {"X-Chunked-Output": "1", "Cache-Control": "no-cache"}
_BAD_OPTIONS: Final = ("unrecognized chunker option", "unrecognized hash function")
"""Errors of Kubo that the client caused."""
_CHECK_AFTER_S: Final = 0.1
"""The IPFS daemon adds a small file in less time, and then needs no other check."""
_CID: Final = re.compile(r"\b(Qm\w{44}|baf[a-z2-7]{30,})\b")


class AddHandlers:
    """Handler of uploads."""

    def __init__(self, backend: Backend) -> None:
        self._uploads = Uploads(
            backend.consensus,
            backend.pins,
            backend.custody,
            backend.ipfs,
            backend.rpc,
            backend.directory,
        )
        self._ipfs = backend.ipfs
        self._timeout_s = backend.config.operation_timeout_s
        self._replication = backend.config.replication

    def routes(self) -> list[Route]:
        return [Route("/add", self._add, methods=["POST"])]

    async def _add(self, request: Request) -> ArrayResponse | StreamResponse:
        is_streamed = _flag(request.query_params, "stream-channels", default=True)
        content_type = request.headers.get("content-type", "")
        results = self.store(
            request.query_params, content_type, BodyStream(request), is_streamed=is_streamed
        )
        lines = _with_failure(results)
        return StreamResponse(lines, _STREAM_HEADERS) if is_streamed else ArrayResponse(lines)

    async def store(
        self,
        query: QueryParams,
        content_type: str,
        body: AsyncIterable[bytes],
        *,
        is_streamed: bool,
    ) -> AsyncGenerator[list[JSONObject]]:
        """Store the files in the multipart ``body``, then yield a line for each file and folder."""
        query = QueryParams([p for p in query.multi_items() if p[0] not in _IGNORED])
        options = pin_options(query, defaults=self._replication, now_ns=time.time_ns())
        timeout_s = timeout_of(query, self._timeout_s)
        is_local, is_pinned = _flag(query, "local"), not _flag(query, "no-pin")
        items = import_files(self._ipfs, body, content_type, _import_options(query))
        roots: list[bytes] = []
        async with aclosing(HeldLines()) as held, aclosing(items):
            item = await self._first_of(items)
            while item is not None:
                if isinstance(item, Progress) and is_streamed:
                    yield [_to_json(item)]
                else:
                    await held.add(len(roots), _to_json(item))
                if isinstance(item, Imported) and item.is_root:
                    roots.append(item.cid)
                item = await anext(items, None)
            holders = await self._uploads.store(
                roots, options, is_local=is_local, is_pinned=is_pinned, timeout_s=timeout_s
            )
            while batch := await held.take():
                for root, line in batch:
                    if line["cid"]:
                        line["allocations"] = list(map(str, holders[root]))
                yield [line for _, line in batch]

    async def _first_of(
        self, items: AsyncGenerator[Imported | Progress]
    ) -> Imported | Progress | None:
        """Return the first item. If it is late, check the daemon: one that hangs would take minutes."""
        item, failure = None, None

        async def check_daemon() -> None:
            nonlocal failure
            await trio.sleep(_CHECK_AFTER_S)
            try:
                with short_question():
                    await self._ipfs.identity()
            except IPFSError as error:  # If the upload fails too, only its error is raised.
                failure = error
                nursery.cancel_scope.cancel()

        with single_error():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(check_daemon)
                item = await anext(items, None)
                nursery.cancel_scope.cancel()
        if failure is not None:
            raise failure
        return item


async def _with_failure(
    batches: AsyncGenerator[list[JSONObject]],
) -> AsyncGenerator[list[JSONObject]]:
    """Yield ``batches``, and raise their error without CIDs. After progress, it is a line, too."""
    has_begun = False
    try:
        async with aclosing(batches):
            async for batch in batches:
                has_begun = True
                yield batch
    except EXPECTED_ERRORS as cause:
        failure = Failure.of(cause)
        message = _CID.sub(lambda cid: f"...{cid[0][-6:]}", failure.message)
        status = 400 if message.startswith(_BAD_OPTIONS) else failure.status
        error = APIError(status, message, headers=failure.headers, outcome=failure.outcome)
        if has_begun:
            yield [{"name": "", "cid": None, **Failure.of(error).to_json()}]
        raise error from cause


def _import_options(query: QueryParams) -> ImportOptions:
    if _flag(query, "shard"):
        raise APIError(400, "shard=true is not supported: the content is stored as a whole")
    if _choice(query, "format", "unixfs", "car") == "car":
        raise APIError(400, "format=car is not supported: use `ipfs dag import`, then pin")
    usual = ImportOptions()
    cid_version = int(_choice(query, "cid-version", "0", "1"))
    return ImportOptions(
        chunker=query.get("chunker") or usual.chunker,
        cid_version=cid_version,
        hash=query.get("hash") or usual.hash,
        has_raw_leaves=_flag(query, "raw-leaves", default=cid_version > 0),
        is_trickle=_choice(query, "layout", "balanced", "trickle") == "trickle",
        is_wrapped=_flag(query, "wrap-with-directory"),
        is_nocopy=_flag(query, "nocopy"),
        reports_progress=_flag(query, "progress"),
    )


def _choice(query: QueryParams, name: str, default: str, other: str) -> str:
    text = query.get(name) or default
    if text not in {default, other}:
        raise APIError(400, f"{name} parameter is invalid: it is {default} or {other}")
    return text


def _flag(query: QueryParams, name: str, *, default: bool = False) -> bool:
    text = query.get(name)
    if not text:
        return default
    if text not in _FLAGS:
        raise APIError(400, f"parameter {name} invalid: it is true or false, not {text[:40]!r}")
    return _FLAGS[text]


def _to_json(item: Imported | Progress) -> JSONObject:
    """Return ``api.AddedOutput`` of IPFS Cluster, which omits a number that is zero."""
    if isinstance(item, Progress):
        line: JSONObject = {"name": item.name, "cid": None, "bytes": item.read_bytes}
    else:
        line = {"name": item.name, "cid": cid_text(item.cid), "size": item.size_bytes}
    return {key: value for key, value in line.items() if value != 0}
