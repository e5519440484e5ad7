"""Reads the command in a request to Kubo's API: its path, its options and its arguments.

The proxy and the IPFS daemon must never read one request in two ways. Otherwise a request could pass
the proxy as harmless, and then remove a pin on the daemon. So:

1. The daemon gets the path that this module has decoded, encoded again. A path that still has an empty
   segment or a dot segment after decoding is refused, because servers clean such paths in different ways.
2. A command of the cluster is recognised in any case of letters, and whatever follows it in the path.
3. If an option decides who runs a command, the daemon gets the options that this module has decoded,
   encoded again.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from typing import Final
from urllib.parse import parse_qsl, quote, unquote_to_bytes, urlencode

from starlette.datastructures import QueryParams

from node import limits
from node.config.durations import parse_duration
from node.http.errors import APIError, bad_request
from node.http.proxy.limits import MAX_ARGUMENTS
from node.ipfs.multipart import boundary_of

_FLAGS: Final = {
    **dict.fromkeys(("", "1", "t", "true"), True),
    **dict.fromkeys(("0", "f", "false"), False),
}
"""The values that Kubo accepts for a flag, in lower case. A flag without a value is true."""


@dataclass(frozen=True, slots=True)
class Command:
    """A command that the cluster may run."""

    name: str
    """The command's path below ``/api/v0``, such as ``pin/add``."""
    arguments: tuple[str, ...]
    options: tuple[tuple[str, str], ...]

    def text(self, *names: str) -> str | None:
        """Return the option that has these names, or None. Kubo has a short name for many options."""
        values = [value for name, value in self.options if name in names]
        if len(values) > 1:
            raise APIError(400, f"the option {names[0]} is given more than once")
        return values[0] if values else None

    def flag(self, *names: str, default: bool = False) -> bool:
        """Return the boolean option that has these names."""
        text = self.text(*names)
        if text is None:
            return default
        if text.lower() not in _FLAGS:
            raise APIError(400, f"the option {names[0]} is true or false, not {text[:40]!r}")
        return _FLAGS[text.lower()]

    def timeout_s(self, default_s: float) -> float:
        """Return the time limit of one commit. Kubo's ``timeout`` may be hours, for a whole command."""
        with bad_request("error parsing timeout"):
            seconds = parse_duration(self.text("timeout") or "0s")
        return min(seconds, limits.MAX_OPERATION_TIMEOUT_S) if seconds > 0 else default_s

    def changed(self, options: Mapping[str, str | None]) -> Command:
        """Return this command with other values of ``options``. None removes an option."""
        kept = [pair for pair in self.options if pair[0] not in options]
        given = [(name, value) for name, value in options.items() if value is not None]
        return replace(self, options=(*kept, *given))

    @property
    def query(self) -> QueryParams:
        """The options, for the parsers of IPFS Cluster's API."""
        return QueryParams(list(self.options))

    @property
    def target(self) -> bytes:
        """The path and the query that make the IPFS daemon run this command."""
        pairs = [*(("arg", text) for text in self.arguments), *self.options]
        return f"/api/v0/{self.name}?{urlencode(pairs)}".encode("ascii")


def plain_path(raw_path: bytes) -> bytes:
    """Return ``raw_path`` in the one encoding that the IPFS daemon gets, or raise ``APIError``."""
    path = unquote_to_bytes(raw_path)
    segments = path.removesuffix(b"/").split(b"/")
    if segments[0] or any(segment in {b"", b".", b".."} for segment in segments[1:]):
        raise APIError(400, "the path must begin with /, and contain no //, /./ or /../")
    return quote(path).encode("ascii")


def command_in(path: bytes, query: bytes, names: Collection[str]) -> Command | None:
    """Return the command of a request if it is one of ``names``. ``path`` is a :func:`plain_path`.

    As in Kubo, the rest of the path is the first argument.

    Raises:
        APIError: the request names such a command, but is malformed.

    """
    for name in names:
        start = f"/api/v0/{name}/".encode("ascii")
        if (path.lower() + b"/").startswith(start):
            break
    else:
        return None
    with bad_request("error parsing the URL"):
        rest = unquote_to_bytes(path[len(start) :]).decode()
        pairs = parse_qsl(query.decode(), keep_blank_values=True, errors="strict")
    arguments = [*filter(None, [rest]), *(value for key, value in pairs if key == "arg")]
    return Command(name, tuple(arguments), tuple(pair for pair in pairs if pair[0] != "arg"))


def with_lines_of(command: Command, body: bytes, content_type: str) -> Command:
    """Return ``command`` with the arguments from a multipart ``body`` added, one argument per line.

    Raises:
        APIError, BadUpload: the body is malformed, or there are too many arguments.

    """
    delimiter = f"\r\n--{boundary_of(content_type)}".encode()
    _, *parts = (b"\r\n" + body).split(delimiter)
    if not (parts and parts.pop().startswith(b"--")):
        raise APIError(400, "the body is incomplete: it ends before its last multipart boundary")
    lines: list[str] = []
    for part in parts:
        _, has_content, content = part.partition(b"\r\n\r\n")
        if not has_content:
            raise APIError(400, "the headers of a part of the body have no end")
        with bad_request("error reading the arguments in the body"):
            lines += filter(
                None, (line.removesuffix("\r") for line in content.decode().split("\n"))
            )
    if len(command.arguments) + len(lines) > MAX_ARGUMENTS:
        raise APIError(
            400, f"more than {MAX_ARGUMENTS} arguments; `raft-node pin import` takes longer lists"
        )
    return replace(command, arguments=(*command.arguments, *lines))
