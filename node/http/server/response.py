"""Encoder of one HTTP response."""

import time
from email.utils import formatdate
from functools import lru_cache
from http import HTTPStatus
from http.client import responses
from typing import Final

from starlette.types import Message

from node import limits
from node.http.server.request import IncomingRequest

_WITHOUT_BODY: Final = frozenset({HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED})


class ResponseWriter:
    """Encodes ASGI messages, and adds the date, the framing and ``Connection: close``.

    It supports ASGI's extension ``http.response.trailers``. Trailers need a chunked response, so other
    responses have none.
    """

    def __init__(self, request: IncomingRequest) -> None:
        """Answer ``request``. Sets its ``keeps_alive`` to False if the response requires that."""
        self._request = request
        self._head = b""
        self._is_chunked = self._has_trailers = False
        self.is_complete = False
        self.status = 0
        """The HTTP status. It is 0 until the application has begun its response."""
        self.body_bytes = 0
        self.has_error_trailer = False
        self.ends_with_connection = False
        """Whether only the end of the connection tells the client that the body is complete (HTTP/1.0)."""

    def encode(self, message: Message) -> bytes:
        """Return the bytes to send for ``message``. The head is sent with the first part of the body."""
        if message["type"] == "http.response.start":
            self.status = message["status"]
            self._has_trailers = message.get("trailers", False)
            self._head = self._encode_head(message["status"], message.get("headers", []))
            return b""
        if message["type"] == "http.response.trailers":
            self.is_complete = True
            self.has_error_trailer = any(value for _, value in message["headers"])
            data = _encode_headers(message["headers"]) + b"\r\n" if self._is_chunked else b""
        else:
            is_last = not message.get("more_body", False)
            self.is_complete = is_last and not self._has_trailers
            data = self._encode_body(message.get("body", b""), is_last=is_last)
        if self._request.scope["method"] == "HEAD":
            data = b""
        head, self._head = self._head, b""
        return head + data

    def _encode_body(self, body: bytes, *, is_last: bool) -> bytes:
        self.body_bytes += len(body)
        if not self._is_chunked:
            return body
        chunk = b"%x\r\n%b\r\n" % (len(body), body) if body else b""
        if is_last:
            chunk += b"0\r\n" if self._has_trailers else b"0\r\n\r\n"
        return chunk

    def _encode_head(self, status: int, headers: list[tuple[bytes, bytes]]) -> bytes:
        request = self._request
        head = _status_line(status) + _date_line(int(time.time())) + _encode_headers(headers)
        if status not in _WITHOUT_BODY and b"\ncontent-length: " not in head.lower():
            self._is_chunked = request.scope["http_version"] == "1.1"
            self.ends_with_connection = not self._is_chunked
            request.keeps_alive = request.keeps_alive and self._is_chunked
            if self._is_chunked:
                head += b"transfer-encoding: chunked\r\n"
        if not request.is_complete and (
            # The client may or may not send its body.
            request.awaits_continue
            # The server does not read the rest to the end.
            or request.left_bytes > limits.MAX_REQUEST_BODY_BYTES
        ):
            request.keeps_alive = False
        if not request.keeps_alive:
            head += b"connection: close\r\n"
        return head + b"\r\n"


def _encode_headers(headers: list[tuple[bytes, bytes]]) -> bytes:
    encoded = b"".join([b"%b: %b\r\n" % pair for pair in headers])
    if encoded.count(b"\n") != len(headers):
        raise ValueError("a header of the response contains a line break")
    return encoded


@lru_cache(maxsize=64)
def _status_line(status: int) -> bytes:
    return f"HTTP/1.1 {status} {responses.get(status, '')}\r\n".encode("ascii")


@lru_cache(maxsize=1)
def _date_line(now_s: int) -> bytes:
    return f"date: {formatdate(now_s, usegmt=True)}\r\n".encode("ascii")
