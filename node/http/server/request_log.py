"""Logs who has changed what, and writes the file ``http_log_file``.

Invariants:

1. Each request that may change pins or members gets one line in the peer's log, when it has ended. That
   includes a request that is refused, fails or loses its connection.
2. No line has a header, a password, or a parameter that ``_SHOWN_PARAMETER`` lacks. Metadata and the
   arguments of Kubo's own commands may be secrets.
3. A client's text is percent-encoded or in quotes, so it cannot forge a line or a field.
4. A request never waits for the log.
"""

import logging
import math
import os
import re
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Final, NamedTuple
from urllib.parse import quote

import trio
from starlette.types import Scope

from node.config.settings import APIConfig
from node.errors import ConfigError
from node.escaping import json_text
from node.http.request_notes import NOTES
from node.http.roles import login_of
from node.http.server.response import ResponseWriter
from node.monitoring.log_output import LineWriter

logger = logging.getLogger("node.requests")

_READS: Final = frozenset({"GET", "HEAD", "OPTIONS"})
_SHOWN_PARAMETER: Final = re.compile(
    rb"(?:^|&)((?:(?:pin-|only-)?name|replication(?:-min|-max)?|expire-(?:in|at)|force|dry-run|to)=[^&]*)"
)
_PROXY_CHANGE: Final = re.compile(r"/api/v0/(?:add|pin/(?:add|rm|update))(?:/|$)")
"""The proxy's commands that always change pins. The method cannot tell, because Kubo's API also reads with
POST. A command that may change pins, such as ``block/put``, is logged if its handler calls ``note_subject``.
"""
_WARN_EVERY_S: Final = 60.0
"""On a full disk each request loses its line, so we limit the warnings about that."""
_NOT_PRINTABLE: Final = re.compile(rb"[^!#-~]")


class Client(NamedTuple):
    """The address and the account of the HTTP client that has opened a connection."""

    address: str
    """An IP address and a port, the path of a Unix socket, or a peer ID."""
    account: int | None = None
    """The Unix user ID of the client's process. None for a remote client, or if the kernel does not tell."""


class RequestLog:
    """Writes the log lines about the requests to one HTTP server.

    Raft commits many pins at once, so their requests end together. We log them as a batch, because
    formatting a line between two responses lowers the pin rate.
    """

    def __init__(self, *, is_of_proxy: bool) -> None:
        self.file: LineWriter | None = None
        """The writer of ``http_log_file``, if that is set. It also gets the requests that only read."""
        self._is_of_proxy = is_of_proxy
        self._ended: list[tuple[Client, Scope, ResponseWriter]] = []

    def add(self, client: Client, scope: Scope, response: ResponseWriter) -> None:
        """Queue a finished request, and make trio call :meth:`flush` when the running tasks have yielded."""
        if self.file or scope["method"] not in _READS:
            if not self._ended:
                trio.lowlevel.current_trio_token().run_sync_soon(self.flush)
            self._ended.append((client, scope, response))

    def flush(self) -> None:
        """Write the log lines of all requests that :meth:`add` has queued, and empty the queue."""
        ended, self._ended = self._ended, []
        is_enabled = logger.isEnabledFor(logging.INFO)
        # We copy one ``LogRecord`` for all lines, because its constructor is slow: it looks up the time,
        # the process and the thread.
        shared = vars(logger.makeRecord(logger.name, logging.INFO, "", 0, "", (), None))
        for client, scope, response in ended:
            if is_enabled and self._is_change(scope):
                record = logging.LogRecord.__new__(logging.LogRecord)
                record.__dict__ = shared | {"msg": _as_change(client, scope, response)}
                logger.handle(record)
            if self.file:
                self.file.write(_in_common_format(client, scope, response))

    def _is_change(self, scope: Scope) -> bool:
        if scope["method"] in _READS:
            return False
        if self._is_of_proxy:
            return NOTES in scope or bool(_PROXY_CHANGE.match(scope["path"]))
        return bool(scope["path"] != "/token")


def _as_change(client: Client, scope: Scope, response: ResponseWriter) -> str:
    what, result = f"{scope['method']} {_target(scope)}", str(response.status or "no answer")
    if notes := scope.get(NOTES):
        more = notes.subject_count - len(notes.subjects)
        what = " ".join([what, *notes.subjects]) + (f" and {more} more" if more else "")
        result += f", lines that failed: {notes.failed_lines}" if notes.failed_lines else ""
    if not response.is_complete:
        result += ", cut off, so the outcome is unknown"
    elif response.has_error_trailer:
        result += ", ended with an error"
    if login := login_of(scope):
        who = f"user {json_text(login.name)}"
    else:
        who = "nobody known" if client.account is None else f"uid {client.account}"
    return f"{what} by {who} from {client.address}: {result}"


def _in_common_format(client: Client, scope: Scope, response: ResponseWriter) -> str:
    """Return a line in the Common Log Format, as IPFS Cluster writes to this file."""
    host, login = quote(re.sub(r"^\[|\]?:\d+$", "", client.address), safe=":/"), login_of(scope)
    return (
        f"{host} - {quote(login.name) if login else '-'} [{time.strftime('%d/%b/%Y:%H:%M:%S %z')}] "
        f'"{scope["method"]} {_target(scope)} HTTP/{scope["http_version"]}" '
        f"{response.status or '-'} {response.body_bytes}"
    )


def _target(scope: Scope) -> str:
    target: bytes = scope["raw_path"]
    if (query := scope["query_string"]) and (shown := _SHOWN_PARAMETER.findall(query)):
        target += b"?" + b"&".join(shown)
    return _NOT_PRINTABLE.sub(_percent_encoded, target).decode("ascii")


def _percent_encoded(found: re.Match[bytes]) -> bytes:
    return b"%%%02X" % found[0][0]


@contextmanager
def open_log_file(config: APIConfig) -> Iterator[LineWriter | None]:
    """Yield the writer of the API's log file, if it has one. Raises ``ConfigError``."""
    if config.log_file is None or not config.is_enabled:
        yield None
        return
    try:
        # Only the owner may read the log, because it shows the names and the CIDs of pins.
        # If the path is a named pipe without a reader, O_NONBLOCK makes the start fail instead of hang.
        flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NONBLOCK
        descriptor = os.open(config.log_file, flags, 0o600)
    except (OSError, ValueError) as error:  # A path with a zero byte causes ValueError.
        key = "log_file" if config.section == "api.ipfsproxy" else "http_log_file"
        raise ConfigError(config.section, key, f"cannot open the file: {error}") from error
    warned_at = -math.inf

    def warn(cause: str) -> None:
        nonlocal warned_at
        if time.monotonic() - warned_at >= _WARN_EVERY_S:
            warned_at = time.monotonic()
            logger.warning("lines for %s are lost: %s", config.log_file, cause)

    with (
        os.fdopen(descriptor, "wb", buffering=0) as stream,
        closing(LineWriter(stream, warn)) as writer,
    ):
        yield writer
