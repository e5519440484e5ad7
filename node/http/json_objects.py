"""Objects in JSON: parses requests, and creates responses with one object or with one on each line."""

import json
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from typing import Final, TypeAlias

from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from node.api.errors import BROKEN_LIST
from node.http.errors import EXPECTED_ERRORS
from raft_over_libp2p.json_nesting import check_nesting

JSONObject: TypeAlias = dict[str, object]
Lines: TypeAlias = Sequence[JSONObject] | bytes
"""Objects, or their encoded lines."""

_MEDIA_TYPE: Final = "application/json"
_STREAM_ERROR: Final = "X-Stream-Error"


def other_names_json(names: list[str]) -> JSONObject:
    """Return the field ``other_names``. An answer has it only if the pin has other names."""
    return {"other_names": names} if names else {}


def parse_object(data: bytes) -> JSONObject:
    """Parse one JSON object.

    Raises:
        ValueError: ``data`` is something else.

    """
    text = data.decode(json.detect_encoding(data), "surrogatepass")  # As json.loads does.
    check_nesting(text)
    found = json.loads(text)
    if not isinstance(found, dict):
        raise ValueError("expected a JSON object")  # noqa: TRY004 - a bad value, not a bad call
    return found


def json_response(body: object, headers: dict[str, str] | None = None) -> Response:
    """Return a response with ``body``, encoded as Go does."""
    return Response(json_line(body), media_type=_MEDIA_TYPE, headers=headers)


class StreamResponse:
    """A response that streams objects as IPFS Cluster does, one per line. An empty one has ``empty_status``.

    An error before the first object is answered as usual. A later one is in the trailer
    ``X-Stream-Error``, which IPFS Cluster's client reads.
    """

    def __init__(
        self,
        batches: AsyncGenerator[Lines],
        headers: dict[str, str] | None = None,
        *,
        empty_status: int = 204,
    ) -> None:
        """Send each of ``batches`` at once, so that the client gets it without delay."""
        self._batches = batches
        self._headers = headers
        self._empty_status = empty_status

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Send the response (ASGI)."""
        async with aclosing(self._batches) as batches:
            first = await anext(batches, None)
            if first is None:
                empty = Response(
                    status_code=self._empty_status, media_type=_MEDIA_TYPE, headers=self._headers
                )
                await empty(scope, receive, send)
                return
            head = Response(media_type=_MEDIA_TYPE, headers=self._headers)
            del head.headers["content-length"]
            head.headers["trailer"] = _STREAM_ERROR
            await send(
                {
                    "type": "http.response.start",
                    "status": 200,
                    "headers": head.raw_headers,
                    "trailers": True,
                }
            )
            error = await _send_lines(first, batches, send)
        await send({"type": "http.response.body"})
        trailer = (_STREAM_ERROR.encode(), " ".join(error.split()).encode(errors="replace"))
        await send({"type": "http.response.trailers", "headers": [trailer]})


async def _send_lines(first: Lines, others: AsyncGenerator[Lines], send: Send) -> str:
    """Send all objects. Return the message of the error that ended them, or an empty text."""
    batch: Lines | None = first
    try:
        while batch is not None:
            body = batch if isinstance(batch, bytes) else b"".join(map(json_line, batch))
            await send({"type": "http.response.body", "body": body, "more_body": True})
            batch = await anext(others, None)
    except EXPECTED_ERRORS as error:
        return str(error)
    return ""


async def with_error_line[ItemT](
    batches: AsyncGenerator[ItemT], report: Callable[[Exception], tuple[ItemT, Exception]]
) -> AsyncGenerator[ItemT]:
    """Yield ``batches``. If they fail after the first one, yield a line about the error before raising.

    The status 200 has been sent by then, and most clients drop the trailer that holds the error.
    ``report`` returns that line, and the error to raise.
    """
    has_begun = False
    try:
        async with aclosing(batches):
            async for batch in batches:
                has_begun = True
                yield batch
    except EXPECTED_ERRORS as cause:
        if not has_begun:
            raise
        line, error = report(cause)
    else:
        return
    yield line
    raise error


def marked_if_broken(pieces: AsyncGenerator[bytes]) -> AsyncGenerator[bytes]:
    """Return ``pieces`` of a list. After an error, the last line is not JSON, so no client overlooks it."""

    def report(error: Exception) -> tuple[bytes, Exception]:
        return BROKEN_LIST + " ".join(str(error).split()).encode(errors="replace") + b"\n", error

    return with_error_line(pieces, report)


class ArrayResponse:
    """A response with one JSON array of any length. Only the first batch may fail."""

    def __init__(self, batches: AsyncGenerator[Sequence[JSONObject]]) -> None:
        """None of ``batches`` is empty."""
        self._batches = batches

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Send the response (ASGI)."""
        async with aclosing(self._batches) as batches:
            first: Sequence[JSONObject] = await anext(batches, [])
            batch = await anext(batches, None)
            if batch is None:
                await json_response(first)(scope, receive, send)
                return
            headers = [(b"content-type", _MEDIA_TYPE.encode())]
            await send({"type": "http.response.start", "status": 200, "headers": headers})
            body = json_line(first)
            while batch is not None:
                body = body.removesuffix(b"]\n")
                await send({"type": "http.response.body", "body": body, "more_body": True})
                body = b"," + json_line(batch).removeprefix(b"[")
                batch = await anext(batches, None)
        await send({"type": "http.response.body", "body": body})


def json_line(item: object) -> bytes:
    """Return ``item`` in compact JSON, with a line break."""
    return (
        json.dumps(item, separators=(",", ":"), ensure_ascii=False).encode(errors="replace") + b"\n"
    )
