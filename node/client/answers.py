"""Reads the answer of one daemon, and tells the outcome if it is an error or breaks off."""

import json
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from contextlib import aclosing
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, Final

import httpx
import msgspec

from node import limits
from node.api.errors import (
    BROKEN_LIST,
    ClusterError,
    OutcomeUnknown,
    Unavailable,
    Unsupported,
    error_of,
)
from node.errors import ExitCode

CONNECTION_ERRORS: Final = (httpx.TransportError, OSError)
"""httpx passes some errors of TLS on as they are."""
_DECODER: Final = msgspec.json.Decoder()


class Unreachable(Unavailable):
    """No connection was made, or a read got no answer."""

    exit_code = ExitCode.UNREACHABLE


class Unanswered(Unreachable):
    """The daemon accepted the connection, but the time of a read ended before its answer."""


@dataclass(frozen=True, slots=True)
class Answer:
    """A response whose body is not read yet."""

    url: str
    """The daemon's address."""
    request: httpx.Request
    response: httpx.Response
    chunks: AsyncIterator[bytes]
    is_late: Callable[[], bool]
    """Tells whether the time for a whole body is over."""

    async def whole[T](self, parse: Callable[[Any], T]) -> T:
        """Return the parsed JSON value in the body. ``parse`` gets None for 204, and raises ValueError."""
        body = await self._body(limits.MAX_CLIENT_ANSWER_BYTES)
        try:
            is_empty = self.response.status_code == HTTPStatus.NO_CONTENT
            return parse(None if is_empty else json.loads(body))
        except (ValueError, RecursionError) as error:
            raise self._foreign() from error

    async def objects[T](
        self, parse: Callable[[Any], T], max_line_bytes: int = limits.MAX_CLIENT_ITEM_BYTES
    ) -> AsyncGenerator[T]:
        """Yield the parsed JSON value on each line of the body."""
        try:
            async with aclosing(self.lines(max_line_bytes)) as lines:
                async for line in lines:
                    if line:
                        _check_unbroken(line)
                        yield parse(json.loads(line))
        except (*CONNECTION_ERRORS, ValueError, RecursionError) as error:
            raise self._incomplete(error) from error

    async def batches[T](self, parse: Callable[[Any], T]) -> AsyncGenerator[list[T]]:
        """Yield what :meth:`objects` does, in lists. This is faster for a long answer."""
        try:
            async with aclosing(self._blocks(limits.MAX_CLIENT_ITEM_BYTES)) as blocks:
                async for block in blocks:
                    yield [parse(value) for value in _values_in(block)]
        except (*CONNECTION_ERRORS, ValueError, RecursionError) as error:
            raise self._incomplete(error) from error

    async def lines(self, max_line_bytes: int) -> AsyncGenerator[bytes]:
        """Yield the lines of the body without their ends; raises ValueError if one is too long."""
        async with aclosing(self._blocks(max_line_bytes)) as blocks:
            async for block in blocks:
                for line in block.split(b"\n"):
                    if len(line) > max_line_bytes:
                        raise _too_long(max_line_bytes)
                    yield line.removesuffix(b"\r")

    async def _blocks(self, max_line_bytes: int) -> AsyncGenerator[bytes]:
        """Yield the whole lines that have arrived, without the end of the last one."""
        rest = bytearray()
        async for chunk in self.chunks:
            lines, end, start = chunk.rpartition(b"\n")
            if end:
                yield bytes(rest) + lines
                rest.clear()
            rest += start
            if len(rest) > max_line_bytes:
                raise _too_long(max_line_bytes)
        if rest:
            yield bytes(rest)

    def _incomplete(self, error: Exception) -> ClusterError:
        return self.broken(f"the list from {self.url} is incomplete: {reason(error)}")

    def broken(self, message: str, exit_code: ExitCode | None = None) -> ClusterError:
        """Return the error for an answer that cannot be used.

        That is ``Unavailable`` for a GET. Any other request gets ``OutcomeUnknown``, because the
        daemon may have made the change.
        """
        return (Unavailable if self.request.method == "GET" else OutcomeUnknown)(message, exit_code)

    async def failure(self, path: str, go_refusal: str) -> ClusterError:
        """Return the error for a response that is no success. The arguments are those of ``Call``."""
        status = self.response.status_code
        if not self.response.is_error:
            return self._foreign()
        try:
            body = json.loads(await self._body(limits.MAX_CLIENT_ITEM_BYTES))
        except ValueError, RecursionError:
            body = None
        is_of_peer = isinstance(body, dict) and isinstance(body.get("message"), str)
        if not is_of_peer:
            body = {
                "message": f"{self.request.url} answered {status} {self.response.reason_phrase}"
            }
        if status == HTTPStatus.BAD_REQUEST and go_refusal and body["message"] == go_refusal:
            return Unsupported("the daemon is a Go peer", status=status)
        if status == HTTPStatus.NOT_FOUND:
            if path.startswith(("/raft/", "/ipfs/")) and (lack := _lack_of_route(body)):
                return Unsupported(f"the daemon is {lack}", status=status)
            if not is_of_peer:  # Another server's 404 does not tell that a pin is missing.
                return Unavailable(body["message"], status=status)
        return error_of(status, _outcome(status, body), body["message"])

    async def _body(self, max_bytes: int) -> bytearray:
        body = bytearray()
        async for chunk in self.chunks:
            body += chunk
            if len(body) > max_bytes:
                raise self.broken(f"the answer from {self.url} is larger than {max_bytes} bytes")
            if self.is_late():
                raise httpx.ReadTimeout("timed out")
        return body

    def _foreign(self) -> ClusterError:
        message = f"{self.request.url} is not the HTTP API of a cluster peer"
        return self.broken(message, ExitCode.UNREACHABLE)


def _values_in(lines: bytes) -> list[Any]:
    try:
        return _DECODER.decode_lines(lines)
    except msgspec.DecodeError as error:
        _check_unbroken(lines.rpartition(b"\n")[2])
        raise ValueError(str(error)) from error


def _check_unbroken(line: bytes) -> None:
    if line.startswith(BROKEN_LIST):
        raise ValueError(line.removeprefix(BROKEN_LIST).decode(errors="replace"))


def _too_long(max_line_bytes: int) -> ValueError:
    return ValueError(f"a line is longer than {max_line_bytes} bytes")


def _lack_of_route(body: Mapping[str, Any]) -> str:
    if "outcome" not in body:
        return "a Go peer, which lacks this"
    return "of an earlier release, which lacks this" if body["message"] == "not found" else ""


def _outcome(status: int, body: Mapping[str, Any]) -> str:
    """Return the outcome of an error. A Go daemon or a proxy names none, and may fail after the commit."""
    if "outcome" in body:
        return str(body["outcome"])
    has_failed = status >= HTTPStatus.INTERNAL_SERVER_ERROR and status != HTTPStatus.NOT_IMPLEMENTED
    return "unknown" if has_failed else "not-done"


def reason(error: BaseException) -> str:
    """Return the text of an error, or else of its cause. Some errors of httpx have none."""
    cause: BaseException | None = error
    while cause is not None and not str(cause):
        cause = cause.__cause__ or cause.__context__
    return str(cause) if isinstance(cause, Exception) else type(error).__name__
