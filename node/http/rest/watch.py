"""``GET /raft/watch``: the events of this peer as server-sent events."""

from contextlib import closing
from dataclasses import dataclass
from typing import Final

import trio
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route
from starlette.types import Receive, Scope, Send

from node.api.events import Event, EventsMissed, event_to_json
from node.http.backend import Backend
from node.http.json_objects import json_line
from node.monitoring.watches import NOT_A_MEMBER, Watch
from raft_over_libp2p.errors import ProposalRefused

KEEP_ALIVE_S: Final = 10.0
"""After this time without an event, a comment shows the client that the peer still runs."""
_HEADERS: Final = [
    (b"content-type", b"text/event-stream"),
    (b"cache-control", b"no-cache"),
    (b"x-accel-buffering", b"no"),  # nginx would hold the events back.
]


class WatchHandlers:
    """Handler of watches."""

    def __init__(self, backend: Backend) -> None:
        self._watches = backend.watches

    def routes(self) -> list[Route]:
        return [Route("/raft/watch", self._watch, methods=["GET"])]

    async def _watch(self, request: Request) -> Response | _EventStream:
        if not self._watches.is_member:
            raise ProposalRefused(NOT_A_MEMBER.reason)
        if request.method == "HEAD":
            return Response(media_type="text/event-stream")
        return _EventStream(self._watches.open())


@dataclass(frozen=True, slots=True)
class _EventStream:
    watch: Watch

    async def __call__(self, _scope: Scope, _receive: Receive, send: Send) -> None:
        with closing(self.watch):
            await send({"type": "http.response.start", "status": 200, "headers": _HEADERS})
            while body := await self._next_text():
                await send({"type": "http.response.body", "body": body, "more_body": True})
        await send({"type": "http.response.body"})

    async def _next_text(self) -> bytes:
        """Return the next event or a comment, or nothing at the end of the watch."""
        with trio.move_on_after(KEEP_ALIVE_S):
            event = await anext(self.watch, None)
            if event == NOT_A_MEMBER:  # The end of the stream makes a client go to another daemon.
                self.watch.close()
            return b"" if event is None else _encode(event)
        return b":\n\n"


def _encode(event: Event) -> bytes:
    try:
        name, data = event_to_json(event)
    except ValueError as error:  # The origins in a snapshot are not checked.
        name, data = event_to_json(EventsMissed(f"a pin cannot be sent: {error}"))
    return b"event: %s\ndata: %s\n" % (name.encode(), json_line(data))
