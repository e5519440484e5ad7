"""Reads the bodies of requests: whole if they are small, or in pieces."""

import math
import re
from collections.abc import AsyncIterator
from typing import Final

from starlette.requests import ClientDisconnect, Request

from node.api.upload import EXPECTED_LENGTH
from node.http.errors import APIError

_INCOMPLETE: Final = "the body is incomplete"


async def read_body(request: Request) -> bytes:
    """Return the whole body.

    Raises:
        APIError: the body is incomplete, or larger than ``MAX_REQUEST_BODY_BYTES``.

    """
    try:
        return await request.body()
    except ClientDisconnect as error:
        raise APIError(400, _INCOMPLETE) from error


class BodyStream(AsyncIterator[bytes]):
    """The pieces of a body of any size, for uploads.

    The client waits while the application does not ask for the next piece, so the server never holds
    more than a few of them.

    This is not an async generator, because nothing would close that when an upload fails.
    """

    def __init__(self, request: Request) -> None:
        """Remove the limit from the body of ``request``."""
        # The server reads this value. All other requests keep the limit.
        request.state.max_body_bytes = math.inf
        length = request.headers.get("content-length") or request.headers.get(EXPECTED_LENGTH, "")
        self.expected_bytes = int(length) if re.fullmatch("[0-9]{1,18}", length) else 0
        """The size that the client has announced, or 0. It is only a hint."""
        self._receive = request.receive
        self._is_complete = False

    async def __anext__(self) -> bytes:
        while not self._is_complete:
            message = await self._receive()
            if message["type"] == "http.disconnect":
                raise APIError(400, _INCOMPLETE)
            self._is_complete = not message.get("more_body", False)
            if piece := message.get("body", b""):
                return bytes(piece)
        raise StopAsyncIteration
