"""``GET /ipfs/CID[/path]``: content that lies below a root in the pinset.

Raw blocks and CARs follow https://specs.ipfs.tech/http-gateways/trustless-gateway/.

Invariants:

1. The status is sent with the first chunk, so an earlier failure is an error response with its reason.
2. After a later failure the response is not completed, and the server breaks the connection.
3. A client cannot tell why a response broke, and goes on with a range. So a DAG that was refused after the
   first chunk is then refused before it, for a while. Otherwise an endless file would be read for ever.
4. No browser runs or renders content: it would have the origin, and so the password, of the API.
5. Socket buffers hide how much a client has read. So a write times out only ``STALLED_S`` after a client
   at ``_MIN_BYTES_PER_S`` would have read all bytes sent so far.
"""

import logging
import math
import re
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import aclosing, asynccontextmanager, contextmanager
from dataclasses import replace
from typing import Final, NamedTuple
from urllib.parse import quote, unquote_to_bytes

import trio
from starlette.datastructures import Headers
from starlette.requests import Request
from starlette.routing import Route
from starlette.types import Receive, Scope, Send

from node import limits
from node.api.content_request import TOO_MANY_READS
from node.content.cluster_pins import NotPinned
from node.errors import IPFSError
from node.escaping import escape_controls
from node.http.backend import Backend
from node.http.content_formats import media_type, negotiate, page_of
from node.http.errors import EXPECTED_ERRORS, RETRY_SOON, APIError, Failure, bad_request
from node.http.read_places import STALLED_S, Read, ReadPlaces
from node.unixfs.content import WHOLE_DAG, Content, Form, open_content
from node.unixfs.errors import BadDag, NoMemory, NoSuchPath
from node.unixfs.export import Selection
from node.unixfs.recent import fingerprint
from pinstate.cid import cid_text, parse_cid
from raft_over_libp2p.raft.single_error import single_error

_log = logging.getLogger(__name__)

_SECURITY_HEADERS: Final = {
    "x-content-type-options": "nosniff",
    "content-security-policy": "sandbox",
    "cross-origin-resource-policy": "same-origin",
    # A cache must ask each time, because a password or a pin can be removed.
    "cache-control": "private, no-cache",
}
_SUFFIXES: Final = {"bytes": "", "json": ".json", "tar": ".tar", "car": ".car", "raw": ".bin"}
_AS_CAR: Final = (
    ". `raft-node get --car CID` saves any DAG (car=True in Python, format=car over HTTP)"
)
_MIN_SEND_BYTES, _MAX_SEND_BYTES = 32 * 1024, 512 * 1024
"""The sizes of socket writes. Each write has a deadline, which must not depend on the size of a block.

Writes are small at the start and after a pause, so that a slow client does not look like a stalled one.
"""
_MIN_BYTES_PER_S: Final = 16 * 1024
_MAX_WRITE_S: Final = 300.0
"""Linux reopens the window of a full 32 MiB receive buffer only after the client has read megabytes.
That takes minutes at ``_MIN_BYTES_PER_S``."""
_MAX_ROOTS_BYTES: Final = 4096
"""``X-Ipfs-Roots`` is omitted if its binary CIDs exceed this size, because clients refuse long headers."""
_RANGE: Final = re.compile(r"bytes=[ \t]*([0-9]{0,30})-([0-9]{0,30})", re.IGNORECASE)
_UNSAFE_IN_NAME: Final = re.compile(r'[/\\:*?"<>|%]')
_MAX_NAME_CHARS: Final = 200
_MAX_REFUSALS: Final = 256
_REFUSAL_S: Final = 120.0


class _Head(NamedTuple):
    status: int
    headers: dict[str, str]
    span: tuple[int, int | None] = (0, None)


class ContentHandlers:
    """Handler of reads of content."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._refusals = _Refusals()

    def routes(self) -> list[Route]:
        route = Route("/ipfs/{path:path}", self, methods=["GET"])
        # A file's name may contain a line break.
        route.path_regex = re.compile(route.path_regex.pattern, re.DOTALL)
        return [route]

    @asynccontextmanager
    async def open(
        self,
        root: bytes,
        names: Sequence[bytes] = (),
        form: Form = "bytes",
        selection: Selection = WHOLE_DAG,
    ) -> AsyncIterator[Content]:
        """Open what ``names`` lead to from the pinned ``root``, as ``open_content`` does.

        This method and the chunks raise ``EXPECTED_ERRORS`` at the end of the block.
        """
        try:
            with single_error():
                async with (
                    self._backend.held_blocks.below(root) as blocks,
                    open_content(blocks, root, names, form, selection) as content,
                ):
                    yield content
        except NoSuchPath as error:
            raise APIError(404, str(error)) from error
        except BadDag as error:
            raise APIError(422, f"{error}{'' if form in {'car', 'raw'} else _AS_CAR}") from error
        except NoMemory as error:
            raise APIError(503, f"{TOO_MANY_READS} ({error})", headers=RETRY_SOON) from error

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer a request (ASGI)."""
        state = scope.get("state", {})
        state["is_read"] = True
        places = state.get("read_places") or ReadPlaces(limits.MAX_API_CONNECTIONS)
        request, reply = Request(scope), _Reply(send, places)
        try:
            root, names = _parse_path(scope["raw_path"])
            wanted = negotiate(request)
            async with places.admit() as read:
                while True:
                    async with self.open(root, names, *wanted) as opened:
                        if await self._try_reply(request, reply, read, opened):
                            return
                    del opened  # Each waiting read would keep its root block.
                    await places.defer(read)
        except EXPECTED_ERRORS as error:
            if reply.is_started:
                path, reason = escape_controls(scope["path"][:200]), escape_controls(str(error))
                _log.warning("the read of %s broke off: %s", path, reason)
                return
            needs_cache = "only-if-cached" in request.headers.get("cache-control", "").lower()
            is_miss = needs_cache and isinstance(error, NotPinned | IPFSError)
            response = Failure.of(APIError(412, str(error)) if is_miss else error).response()
            response.headers.update(_SECURITY_HEADERS)
            await response(scope, receive, send)

    async def _try_reply(
        self, request: Request, reply: _Reply, read: Read, opened: Content
    ) -> bool:
        """Send the response. Return False instead if it must wait for memory."""
        has_entries = request.query_params.get("entries") != "false"
        page = page_of(request) if opened.form == "json" else None
        content = replace(opened, has_entries=has_entries, page=page)
        head = _head(request, content)
        has_body = request.method == "GET" and head.status != 304  # noqa: PLR2004 - Not Modified
        guessed_bytes = 0 if content.form == "json" else content.stated_bytes
        size_bytes = int(head.headers.get("content-length", guessed_bytes)) if has_body else 0
        if not await reply.places.may_begin(read, size_bytes):
            return False
        read.memory = content.memory
        with self._refusals.remembering(content, head):
            await reply.send(read, content, head, has_body=has_body)
        return True


class _Refusals:
    """The latest reads that have met a bad DAG, by their item, their form and their range or page."""

    def __init__(self) -> None:
        self._known: dict[object, tuple[float, tuple[bytes, str]]] = {}

    @contextmanager
    def remembering(self, content: Content, head: _Head) -> Iterator[None]:
        """Repeat the refusal of such a read. Otherwise run the block, and note its ``BadDag``."""
        end = head.span[1] or content.length_bytes
        key = fingerprint(content.cid), content.form, content.selection, content.page, end
        if (known := self._known.get(key)) and trio.current_time() < known[0]:
            raise BadDag(*known[1])
        try:
            yield
        except BadDag as error:
            self._known[key] = trio.current_time() + _REFUSAL_S, error.args
            if len(self._known) > _MAX_REFUSALS:
                del self._known[next(iter(self._known))]
            raise


class _Reply:
    """Sends one successful response."""

    def __init__(self, send: Send, places: ReadPlaces) -> None:
        self._send = send
        self.places = places
        self._due_at = -math.inf
        self._piece_bytes = _MIN_SEND_BYTES
        self.is_started = False

    async def send(self, read: Read, content: Content, head: _Head, *, has_body: bool) -> None:
        if has_body:
            left_bytes = float(head.headers.get("content-length", math.inf))
            async with aclosing(content.chunks(*head.span)) as chunks:
                async for chunk in chunks:
                    start, read.buffered_bytes = 0, 2 * min(len(chunk), _MAX_SEND_BYTES)
                    while piece := chunk[start : start + self._piece_bytes]:
                        await self._send_part(read, head, piece, is_block=content.form == "raw")
                        start += len(piece)
                        self._piece_bytes = min(
                            self._piece_bytes + len(piece) // 8, _MAX_SEND_BYTES
                        )
                        if read.memory.is_paused:
                            self._piece_bytes = _MIN_SEND_BYTES
                    left_bytes -= len(chunk)
                    if left_bytes:
                        await self.places.next_turn(read)
        await self._send_part(read, head, b"")

    async def _send_part(
        self, read: Read, head: _Head, chunk: bytes, *, is_block: bool = False
    ) -> None:
        """Send ``chunk``, after the head if it is the first. An empty chunk ends the response."""
        if not self.is_started:
            self.is_started = True
            headers = Headers(head.headers | _SECURITY_HEADERS).raw
            await self._send(
                {"type": "http.response.start", "status": head.status, "headers": headers}
            )
        now = trio.current_time()
        due_at = max(self._due_at, now) + len(chunk) / _MIN_BYTES_PER_S
        self._due_at = min(due_at, now + _MAX_WRITE_S)
        body = {"type": "http.response.body", "body": chunk, "more_body": bool(chunk)}
        # The many blocks that one client asks for share its link, so each of them arrives slowly.
        with self.places.sending(read, self._due_at if is_block else now):
            await self._send(body | {"due_at": self._due_at + STALLED_S})


def _parse_path(raw_path: bytes) -> tuple[bytes, list[bytes]]:
    """Return the root and the names. An encoded slash is part of a name, and empty names are ignored."""
    segments = [unquote_to_bytes(segment) for segment in raw_path.split(b"/") if segment]
    if segments[0] != b"ipfs" or len(segments) == 1:
        raise APIError(400, "the path must be /ipfs/CID or /ipfs/CID/path")
    _, root, *names = segments
    if b"." in names or b".." in names:
        raise APIError(400, "a path must not contain . or ..")
    with bad_request("the path must begin with a CID"):
        return parse_cid(root.decode(errors="replace")), names


def _etag(content: Content) -> str:
    variant = ".bare" if content.form == "json" and not content.has_entries else ""
    if content.page:
        variant += f".{content.page.offset}-{content.page.limit}"
    proof = [block.cid for block in content.path.proof]
    if proof or replace(content.selection, is_trustless=False) != WHOLE_DAG:
        variant = "." + fingerprint(b"".join([*proof, repr(content.selection).encode()])).hex()
    suffix = "" if content.form == "bytes" else f".{content.form}"
    return f'"{cid_text(content.cid)}{variant}{suffix}"'


def _gateway_headers(request: Request, content: Content) -> dict[str, str]:
    """Return the Trustless Gateway headers of a response with a raw block or a CAR."""
    path = quote(request.scope["raw_path"], safe="/%")
    headers = {"x-ipfs-path": path, "accept-ranges": "none" if content.form == "car" else "bytes"}
    if sum(map(len, content.path.roots)) <= _MAX_ROOTS_BYTES:
        headers["x-ipfs-roots"] = ",".join(map(cid_text, content.path.roots))
    chosen: dict[str, str] = {"format": content.form}
    if content.selection.has_duplicates is not None:
        chosen["car-dups"] = "y" if content.selection.has_duplicates else "n"
    if added := [
        f"{key}={value}" for key, value in chosen.items() if key not in request.query_params
    ]:
        query = quote(request.scope["query_string"], safe="%&=+:*")
        headers["content-location"] = f"{path}?{'&'.join(filter(None, [query, *added]))}"
    return headers


def _head(request: Request, content: Content) -> _Head:
    etag = _etag(content)
    headers = {"etag": etag, "x-ipfs-kind": content.kind, "vary": "Accept"}
    if content.form in {"car", "raw"}:
        headers |= _gateway_headers(request, content)
    known = ",".join(request.headers.getlist("if-none-match")).split(",")
    if {etag, "*"} & {tag.strip().removeprefix("W/") for tag in known}:
        return _Head(304, headers)
    headers["content-type"] = media_type(content.form, content.selection)
    if content.form != "json":
        name = content.name.decode(errors="replace")[-_MAX_NAME_CHARS:] + _SUFFIXES[content.form]
        headers["content-disposition"] = _attachment(request.query_params.get("filename") or name)
    if (length_bytes := content.length_bytes) is None:
        if content.form == "tar":
            headers["x-ipfs-stated-size"] = str(content.stated_bytes)
        return _Head(200, headers)
    headers["content-length"] = str(length_bytes)
    if content.form == "tar":
        return _Head(200, headers)
    headers["accept-ranges"] = "bytes"
    is_current = request.headers.get("if-range", etag) == etag
    span = _parse_range(request.headers.get("range", ""), length_bytes) if is_current else None
    if span is None:
        return _Head(200, headers)
    start, stop = span
    headers["content-length"] = str(stop - start)
    headers["content-range"] = f"bytes {start}-{stop - 1}/{length_bytes}"
    return _Head(206, headers, span)


def _parse_range(header: str, size_bytes: int) -> tuple[int, int] | None:
    """Return the offsets of one range. Several ranges and malformed ones are ignored (RFC 9110, 14.2)."""
    found = _RANGE.fullmatch(header)
    first, last = found.groups() if found else ("", "")
    if first and not (last and int(last) < int(first)):
        start, stop = int(first), min(int(last) + 1, size_bytes) if last else size_bytes
    elif last and not first and (size_bytes or not int(last)):
        start, stop = max(size_bytes - int(last), 0), size_bytes
    else:
        return None
    if start >= stop:
        raise APIError(
            416,
            f"the range lies outside of the file, which has {size_bytes} bytes",
            headers={"content-range": f"bytes */{size_bytes}"},
        )
    return start, stop


def _attachment(name: str) -> str:
    """Return a ``Content-Disposition`` whose name is no path and no hidden file (RFC 6266)."""
    printable = "".join(char if char.isprintable() else "_" for char in name[-_MAX_NAME_CHARS:])
    safe = _UNSAFE_IN_NAME.sub("_", printable).strip(". ") or "download"
    in_ascii = re.sub(r"[^ -~]|;", "_", safe)
    exact = "" if in_ascii == safe else f"; filename*=UTF-8''{quote(safe, safe='')}"
    return f'attachment; filename="{in_ascii}"{exact}'
