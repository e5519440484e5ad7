"""Parser of one HTTP request."""

import re
from typing import Any, Final
from urllib.parse import unquote

from httptools import HttpParserError, HttpParserUpgrade, HttpRequestParser

from node.http.errors import APIError

_VERSIONS: Final = frozenset({"1.0", "1.1"})
_END_OF_HEAD: Final = re.compile(rb"\n\r?\n")
_UPGRADE: Final = re.compile(rb"\r\nupgrade:[\t\x20-\x7e]*(?=\r\n)", re.IGNORECASE)


class IncomingRequest:
    """Converts received bytes into an ASGI scope and a body.

    llhttp refuses requests that a proxy could interpret differently (request smuggling). Each request has
    its own parser, which never receives bytes of the next request.
    """

    def __init__(self, *, max_head_bytes: int, max_body_bytes: int) -> None:
        """Limit the size of the head (request line and headers) and of the body.

        An application can raise the limit of the body: see :class:`node.http.body.BodyStream`.
        """
        self._parts = _Parts()
        self._parser = HttpRequestParser(self._parts)
        self._max_head_bytes = max_head_bytes
        self._state: dict[str, Any] = {"max_body_bytes": max_body_bytes}
        self._body_bytes = 0
        """Bytes of the body that the client has announced, with the lines between chunks."""
        self.left_bytes = 0
        """Bytes of the body, or of its current chunk, that have not been read."""
        self.scope: dict[str, Any] = {"type": "http", "method": "", "http_version": "1.1"}
        self.keeps_alive = False
        """Whether another request may follow on the connection."""
        self.awaits_continue = False
        """Whether the client waits for ``100 Continue`` before it sends the body."""

    @property
    def is_complete(self) -> bool:
        """Whether the last byte of the body has been read."""
        return self._parts.is_complete

    @property
    def max_body_bytes(self) -> float:
        """The current limit of the body."""
        return float(self._state["max_body_bytes"])

    def read_head(self, data: bytearray) -> bool:
        """Remove the head from ``data`` and parse it. Return False if it is incomplete.

        Raises:
            APIError: the request is malformed or too large.

        """
        if not data[:1].isupper():
            data[:] = data.lstrip(b"\r\n")  # RFC 9112, 2.2
            if data and not data[:1].isupper():
                raise APIError(400, "malformed request: not HTTP")
        end = _END_OF_HEAD.search(data)
        size = end.end() if end else len(data)
        if size > self._max_head_bytes:
            raise APIError(431, f"URL and headers are longer than {self._max_head_bytes} bytes")
        if end is None:
            return False
        # Ignore upgrade requests. llhttp would treat the body as another protocol.
        self._parse(_UPGRADE.sub(b"", data[:size]))
        del data[:size]
        self._accept_head()
        return True

    def read_body(self, data: bytearray) -> bytes:
        """Remove the available part of the body from ``data`` and return it decoded.

        An incomplete line between two chunks stays in ``data``.

        Raises:
            APIError: the body is malformed or too large.

        """
        self._check_body_size()
        while data and not self._parts.is_complete:
            if self.left_bytes:
                size = min(self.left_bytes, len(data))
                self._parse(data[:size])
                self.left_bytes -= size
            else:  # Parse single lines, because an empty one may end the request.
                size = self._find_line(data)
                if not size:
                    break
                self._parse_chunk_line(data[:size])
            del data[:size]
        body = b"".join(self._parts.body)
        self._parts.body.clear()
        return body

    def limit_rest(self, max_bytes: int) -> None:
        """Limit the part of the body that has not been read, whatever was allowed before."""
        self._body_bytes = self.left_bytes
        self._state["max_body_bytes"] = max_bytes

    def _find_line(self, data: bytearray) -> int:
        """Return the length of the first line; 0 if it is incomplete."""
        size = data.find(b"\n") + 1
        if (size or len(data)) > self._max_head_bytes:
            self.keeps_alive = False
            raise APIError(400, "malformed request: a line between two chunks is too long")
        return size

    def _parse_chunk_line(self, line: bytearray) -> None:
        self._parts.has_chunk_size = False
        self._parse(line)
        if self._parts.has_chunk_size:
            self.left_bytes = int(line.partition(b";")[0], 16)
        self._body_bytes += len(line) + self.left_bytes
        self._check_body_size()

    def _parse(self, data: bytes | bytearray) -> None:
        try:
            self._parser.feed_data(data)
        except (HttpParserError, HttpParserUpgrade) as error:
            self.keeps_alive = False
            raise APIError(400, f"malformed request: {error}") from error

    def _check_body_size(self) -> None:
        max_bytes = self._state["max_body_bytes"]
        if self._body_bytes > max_bytes:
            self.keeps_alive = False
            raise APIError(413, f"the body is larger than {max_bytes} bytes")

    def _accept_head(self) -> None:
        version = self._parser.get_http_version()
        if version not in _VERSIONS:
            raise APIError(505, "only HTTP/1.1 and HTTP/1.0 are served")
        headers = self._parts.headers
        is_persistent = version == "1.1"
        hosts = 0
        for name, value in headers:
            if name == b"host":
                hosts += 1
            elif name == b"connection":
                is_persistent = is_persistent and b"close" not in value.lower()
            elif name == b"content-length":
                self._body_bytes = self.left_bytes = int(value)
            elif name == b"transfer-encoding":
                if value.lower() != b"chunked" or version == "1.0":
                    raise APIError(400, "malformed request: Transfer-Encoding is not chunked")
            elif name == b"expect":
                self.awaits_continue = value.lower() == b"100-continue" and version == "1.1"
        if hosts != 1 and (hosts or version == "1.1"):
            raise APIError(400, "malformed request: it needs one Host header")
        target, _, query = self._path_and_query()
        self.keeps_alive = is_persistent
        self.scope = {
            "type": "http",
            "asgi": {"version": "3.0", "spec_version": "2.4"},
            "http_version": version,
            "method": self._parser.get_method().decode("ascii"),
            "path": unquote(target.decode("ascii")),
            "raw_path": target,
            "query_string": query,
            "root_path": "",
            "headers": headers,
            "state": self._state,
            "extensions": {"http.response.trailers": {}},
        }

    def _path_and_query(self) -> tuple[bytes, bytes, bytes]:
        target = self._parts.target
        if target[:1] != b"/" and target != b"*":
            # A URL, as sent to a proxy. Its host takes precedence over the header (RFC 9112, 3.2.2).
            _, scheme_end, rest = target.partition(b"://")
            authority, _, path = rest.partition(b"/")
            if not scheme_end:
                raise APIError(400, "malformed request: the target is not a path")
            headers = self._parts.headers
            headers[:] = [pair for pair in headers if pair[0] != b"host"]
            headers.append((b"host", authority))
            target = b"/" + path
        return target.partition(b"?")


class _Parts:
    """The parts of the request that llhttp has reported."""

    def __init__(self) -> None:
        self.target = b""
        self.headers: list[tuple[bytes, bytes]] = []
        self.body: list[bytes] = []
        self.has_head = self.has_chunk_size = self.is_complete = False

    def on_url(self, url: bytes) -> None:
        self.target += url

    def on_header(self, name: bytes, value: bytes) -> None:
        if not self.has_head:  # Ignore trailers after a chunked body.
            self.headers.append((name.lower(), value.rstrip(b" \t")))

    def on_headers_complete(self) -> None:
        self.has_head = True

    def on_chunk_header(self) -> None:
        self.has_chunk_size = True

    def on_body(self, body: bytes) -> None:
        self.body.append(body)

    def on_message_complete(self) -> None:
        self.is_complete = True
