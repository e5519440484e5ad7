"""Responses in the form of Kubo's API."""

from collections.abc import AsyncGenerator
from typing import Final

from starlette.responses import JSONResponse, Response

from node.http.errors import APIError, Failure
from node.http.json_objects import JSONObject, Lines, StreamResponse, with_error_line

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
    lines = with_error_line(batches, _report)
    return StreamResponse(lines, {"X-Chunked-Output": "1"}, empty_status=200)


def _report(error: Exception) -> tuple[Lines, Exception]:
    line = _error_object(Failure.of(error))
    return [line], APIError(500, str(line["Message"]))


def _error_object(failure: Failure) -> JSONObject:
    """Return Kubo's error object, with our outcome. Kubo's clients show only the message."""
    message = failure.message
    if failure.outcome == "unknown":
        message = f"the outcome is unknown: {message}"
    return {"Message": message, "Code": 0, "Type": "error", "Outcome": failure.outcome}
