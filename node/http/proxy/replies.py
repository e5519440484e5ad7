"""Responses in the form of Kubo's API."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Final

from starlette.responses import JSONResponse, Response

from node.http.errors import EXPECTED_ERRORS, APIError, Failure
from node.http.json_objects import JSONObject, Lines, StreamResponse

_AS_KUBO: Final = {404: 500, 409: 500}
"""Maps our status codes to Kubo's. For a 404, Kubo's command line would only print "Command not found"."""


def error_response(failure: Failure) -> Response:
    """Return the response to a failed request."""
    status = _AS_KUBO.get(failure.status, failure.status)
    return JSONResponse(_error_object(failure), status_code=status, headers=failure.headers)


def streamed(batches: AsyncGenerator[Lines]) -> StreamResponse:
    """Return a response with ``batches``.

    An error after the first batch is in the trailer, as in Kubo. It is also the last line, because most
    HTTP libraries drop trailers. Kubo's command line reads both.
    """
    return StreamResponse(_with_error_line(batches), {"X-Chunked-Output": "1"})


async def _with_error_line(batches: AsyncGenerator[Lines]) -> AsyncGenerator[Lines]:
    has_begun = False
    try:
        async with aclosing(batches):
            async for batch in batches:
                has_begun = True
                yield batch
    except EXPECTED_ERRORS as error:
        if not has_begun:
            raise
        line = _error_object(Failure.of(error))
        yield [line]
        raise APIError(500, str(line["Message"])) from error
    if not has_begun:
        yield b""  # Kubo answers 200, not 204.


def _error_object(failure: Failure) -> JSONObject:
    """Return Kubo's error object, with our outcome. Kubo's clients show only the message."""
    message = failure.message
    if failure.outcome == "unknown":
        message = f"the outcome is unknown: {message}"
    return {"Message": message, "Code": 0, "Type": "error", "Outcome": failure.outcome}
