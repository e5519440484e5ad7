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
import os
import re
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from typing import Final, NamedTuple
from urllib.parse import quote

from starlette.types import Message, Scope, Send

from node.config.settings import APIConfig
from node.errors import ConfigError
from node.escaping import json_text
from node.http.roles import login_of
from node.monitoring.log_output import LineWriter

logger = logging.getLogger("node.requests")

_READS: Final = frozenset({"GET", "HEAD", "OPTIONS"})
_SHOWN_PARAMETER: Final = re.compile(
    rb"(?:^|&)((?:(?:pin-|only-)?name|replication(?:-min|-max)?|expire-(?:in|at)|force|dry-run|to)=[^&]*)"
)
_PROXY_CHANGE: Final = re.compile(r"/api/v0/(?:add|pin/(?:add|rm|update))(?:/|$)")
"""Kubo's clients also read with POST. For its other changes, the proxy calls ``note_subject``."""
_NOT_PRINTABLE: Final = re.compile(rb"[^!#-~]")
_MAX_SUBJECTS: Final = 8
_MAX_SUBJECT_CHARS: Final = 200
_RECORD: Final = "record"
"""The key of a request's ``Record`` in its ASGI scope."""


class Client(NamedTuple):
    """The other end of a connection."""

    address: str
    """An IP address and a port, the path of a Unix socket, or a peer ID."""
    account: int | None = None
    """The user ID of a client on this machine, if it is known."""


@dataclass(slots=True)
class Record:
    """One request, and how it was answered."""

    scope: Scope
    client: Client
    is_change: bool
    _send: Send
    _status: int = 0
    _sent_bytes: int = 0
    _problem: str = "cut off, so the outcome is unknown"
    subjects: list[str] = field(default_factory=list)
    subject_count: int = 0
    failed_lines: int = 0

    @classmethod
    def begin(cls, scope: Scope, client: Client, send: Send, config: APIConfig) -> Record:
        """Return the record of a new request. Pass its :meth:`send` to the application."""
        is_change = scope["method"] not in _READS and scope["path"] != "/token"
        if config.section == "api.ipfsproxy":
            is_change = is_change and bool(_PROXY_CHANGE.match(scope["path"]))
        record = scope[_RECORD] = cls(scope, client, is_change, send)
        return record

    async def send(self, message: Message) -> None:
        """Note a part of the response, and send it."""
        match message["type"]:
            case "http.response.start":
                self._status = message["status"]
            case "http.response.body":
                self._sent_bytes += len(message.get("body", b""))
                if not message.get("more_body"):
                    self._problem = ""
            case _ if any(value for _, value in message["headers"]):
                self._problem = "ended with an error"
        await self._send(message)

    def end(self, file: LineWriter | None) -> None:
        """Log the request if it is a change, and add it to ``file`` in any case."""
        # With this cycle, only the garbage collector could free a request, which slows all pins.
        del self.scope[_RECORD]
        if self.is_change and logger.isEnabledFor(logging.INFO):
            # ``logger.info`` would also search the stack for its caller, for each pin.
            line = self._as_change()
            logger.handle(logger.makeRecord(logger.name, logging.INFO, "", 0, line, (), None))
        if file:
            file.write(self._in_common_format())

    def _as_change(self) -> str:
        what = " ".join([self.scope["method"], self._target(), *self.subjects])
        if more := self.subject_count - len(self.subjects):
            what += f" and {more} more"
        if login := login_of(self.scope):
            who = f"user {json_text(login.name)}"
        else:
            who = "nobody known" if self.client.account is None else f"uid {self.client.account}"
        result = str(self._status or "no answer")
        if self.failed_lines:
            result += f", lines that failed: {self.failed_lines}"
        if self._problem:
            result += f", {self._problem}"
        return f"{what} by {who} from {self.client.address}: {result}"

    def _in_common_format(self) -> str:
        """Return a line in the Common Log Format, which Go writes too."""
        login, scope = login_of(self.scope), self.scope
        host = quote(re.sub(r"^\[|\]?:\d+$", "", self.client.address), safe=":/")
        return (
            f"{host} - {quote(login.name) if login else '-'} [{time.strftime('%d/%b/%Y:%H:%M:%S %z')}] "
            f'"{scope["method"]} {self._target()} HTTP/{scope["http_version"]}" '
            f"{self._status or '-'} {self._sent_bytes}"
        )

    def _target(self) -> str:
        target: bytes = self.scope["raw_path"]
        if shown := _SHOWN_PARAMETER.findall(self.scope["query_string"]):
            target += b"?" + b"&".join(shown)
        return _NOT_PRINTABLE.sub(lambda found: b"%%%02X" % found[0][0], target).decode("ascii")


def note_subject(scope: Scope, *texts: str) -> None:
    """Log this request as a change of ``texts``, which are CIDs or members that its path does not name."""
    if record := scope.get(_RECORD):
        record.is_change = True
        record.subject_count += len(texts)
        shown = texts[: _MAX_SUBJECTS - len(record.subjects)]
        record.subjects += (json_text(text[:_MAX_SUBJECT_CHARS]) for text in shown)


def note_failed_lines(scope: Scope, count: int) -> None:
    """Count lines of a list that are not known to be done. The response has status 200 all the same."""
    if record := scope.get(_RECORD):
        record.failed_lines += count


@contextmanager
def open_log_file(config: APIConfig) -> Iterator[LineWriter | None]:
    """Yield the writer of the API's log file, if it has one. Raises ``ConfigError``."""
    if config.log_file is None or not config.is_enabled:
        yield None
        return
    try:
        # The file has the names and the CIDs of pins. Without O_NONBLOCK, a pipe could block the start.
        flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NONBLOCK
        descriptor = os.open(config.log_file, flags, 0o600)
    except (OSError, ValueError) as error:  # A path with a zero byte causes ValueError.
        key = "log_file" if config.section == "api.ipfsproxy" else "http_log_file"
        raise ConfigError(config.section, key, f"cannot open the file: {error}") from error
    with os.fdopen(descriptor, "wb", buffering=0) as stream, closing(LineWriter(stream)) as writer:
        yield writer
