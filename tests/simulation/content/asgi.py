"""Sends one request to an HTTP API without a socket."""

import json
import sys
from dataclasses import dataclass
from typing import Any

import trio
from starlette.types import ASGIApp, Message

from tests.support.kubo.blocks import MULTIPART


@dataclass(slots=True)
class Reply:
    status: int = 0
    """0 if the member was down, or ended before its response."""
    body: bytes = b""
    stream_error: str = ""

    @property
    def is_success(self) -> bool:
        return 200 <= self.status < 300 and not self.stream_error

    @property
    def is_unknown(self) -> bool:
        """Whether the request may still have an effect."""
        outcomes = [line.get("outcome") for line in self.objects]
        return self.status in {0, 504} or bool(self.stream_error) or "unknown" in outcomes

    @property
    def objects(self) -> list[Any]:
        return [json.loads(line) for line in self.body.splitlines()]

    def __str__(self) -> str:
        problem = "" if self.is_success else self.stream_error or self.body.decode().strip()
        return f"{self.status} {problem}" if self.status else "no response"


async def send_request(
    app: ASGIApp,
    line: str,
    body: bytes,
    piece_bytes: int = sys.maxsize,
    *,
    has_length: bool = False,
) -> Reply:
    """Return the response to ``line``, such as ``GET /pins?local=true``."""
    method, target = line.split()
    path, _, query = target.partition("?")
    content_type = MULTIPART if path.endswith("/add") else "application/json"
    reply, unread = (
        Reply(),
        [body[n : n + piece_bytes] for n in range(0, len(body) or 1, piece_bytes)],
    )

    async def receive() -> Message:
        if not unread:
            await trio.sleep_forever()
        return {"type": "http.request", "body": unread.pop(0), "more_body": bool(unread)}

    async def send(message: Message) -> None:
        reply.status = message.get("status", reply.status)
        reply.body += message.get("body", b"")
        if message["type"] == "http.response.trailers":
            reply.stream_error = message["headers"][0][1].decode()

    scope = {
        "type": "http",
        "scheme": "http",
        "method": method,
        "path": path,
        "raw_path": path.encode(),
        "query_string": query.encode(),
        "headers": [(b"host", b"localhost"), (b"content-type", content_type.encode())],
    }
    if has_length:
        scope["headers"].append((b"content-length", b"%d" % len(body)))
    await app(scope, receive, send)
    return reply
