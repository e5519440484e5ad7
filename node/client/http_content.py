"""Reads content from the HTTP API, and goes on at the next daemon if one breaks off.

Invariants:

1. The caller gets one head, and each byte once. An answer that is short or has no sure end is an error.
2. A daemon's answer counts as begun with its first new byte. Until then, ``Daemons`` tries the other
   addresses. So each round delivers something or ends the read, except as in 4.
3. A file goes on with a ``Range``. Any other answer is read again from its start, and its known part is
   skipped only if it is the same.
4. A daemon without a free place is asked again, until the time for a head has passed without progress.
"""

import re
import zlib
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from http import HTTPStatus
from typing import Final

from node import limits
from node.api.content_calls import ContentCalls, no_turn
from node.api.content_request import (
    FILE,
    FOLDER,
    SYMLINK,
    ContentHead,
    ContentRequest,
)
from node.api.errors import Unavailable, Unsupported
from node.client.answers import CONNECTION_ERRORS, Answer, reason
from node.client.connections import Queue
from node.client.daemons import Call, Daemons
from node.errors import Cause

_CAR_TYPE: Final = "application/vnd.ipld.car"


class HTTPContent(ContentCalls):
    """The primitives of ``ContentCalls`` for a client."""

    _daemons: Daemons

    def _now(self) -> float:
        return self._daemons.transport.now()

    async def _sleep(self, seconds: float) -> None:
        await self._daemons.transport.sleep(seconds)

    async def _run_blocking[T](self, call: Callable[[], T]) -> T:
        return await self._daemons.transport.run_blocking(call)

    async def _content(
        self, request: ContentRequest, turn_s: float, head_s: float, pause_s: float
    ) -> AsyncGenerator[ContentHead | bytes]:
        free_place = await self._daemons.transport.take_place(Queue.CONTENT, turn_s)
        if free_place is None:
            raise no_turn(turn_s)
        try:
            async with aclosing(self._transfer(request, head_s, pause_s)) as items:
                async for item in items:
                    yield item
        finally:
            free_place()

    async def _transfer(
        self, request: ContentRequest, head_s: float, pause_s: float
    ) -> AsyncGenerator[ContentHead | bytes]:
        transfer, breach = _Transfer(request), None
        # Without a format, the caller wants a file. A folder's list would read a block of each entry.
        query: dict[str, str] = (
            {"format": request.format} if request.format else {"entries": "false"}
        )
        if request.format == "car":  # The blocks of the path would tell the names beside the item.
            query["export"] = "true"
        left_s = head_s
        while True:
            call = Call(
                "GET",
                request.path.in_url,
                query,
                headers=transfer.headers(),
                timeout_s=left_s,
                pause_s=pause_s,
            )
            before_bytes, deadline = transfer.done_bytes, self._now() + left_s
            try:
                async with aclosing(self._daemons.stream(call, transfer.read)) as items:
                    async for item in items:
                        yield item
            except (Unavailable, Unsupported) as error:
                left_s = deadline - self._now() - limits.CLIENT_RETRY_S
                if transfer.done_bytes > before_bytes:
                    breach, left_s = error, head_s
                elif Cause.TOO_MANY_READS in error.causes and left_s > 0:
                    breach = error
                    await self._sleep(limits.CLIENT_RETRY_S)
                elif breach is None:
                    raise
                else:
                    raise Unavailable(f"{breach}. Then: {error}", status=error.status) from error
            else:
                return


class _Transfer:
    """The progress of one read across the answers of several daemons."""

    def __init__(self, request: ContentRequest) -> None:
        self._request = request
        self._head: ContentHead | None = None
        self._etag: str | None = None
        self._checksum = 0
        """The checksum of the delivered bytes, unless the read can go on with a range."""
        self.done_bytes = 0

    def headers(self) -> dict[str, str]:
        span = self._wanted()
        return {} if span is None else {"Range": f"bytes={span.start}-{span.stop - 1}"}

    def _is_file(self, head: ContentHead) -> bool:
        return head.kind == FILE and not self._request.format

    def _wanted(self) -> range | None:
        span = self._request.span
        if span is None and self._head is not None and self._is_file(self._head):
            span = range(self._head.body_bytes or 0)
        return None if span is None else span[self.done_bytes :]

    async def read(self, answer: Answer) -> AsyncGenerator[ContentHead | bytes]:
        """Yield what ``answer`` has beyond the earlier answers."""
        head = self._checked_head(answer)
        is_file = self._is_file(head)
        position, checksum = self.done_bytes if is_file else 0, 0
        try:
            async for chunk in answer.chunks:
                known = chunk[: self.done_bytes - position]
                position, new = position + len(chunk), chunk[len(known) :]
                checksum = zlib.crc32(known, checksum)
                if known and position >= self.done_bytes and checksum != self._checksum:
                    raise answer.broken(f"{answer.url} sends other bytes than the daemon before")
                if head.body_bytes is not None and position > head.body_bytes:
                    raise answer.broken(f"{answer.url} sends more bytes than it announced")
                if new:
                    if self._head is None:
                        self._head, self._etag = head, answer.response.headers.get("ETag")
                        yield head
                    self.done_bytes = position
                    self._checksum = 0 if is_file else zlib.crc32(new, self._checksum)
                    yield new
        except CONNECTION_ERRORS as error:
            if position != head.body_bytes:
                raise self._short(answer, reason(error)) from error
        if position < max(self.done_bytes, head.body_bytes or 0):
            raise self._short(answer, "the answer ends early")
        if self._head is None:
            yield head

    def _short(self, answer: Answer, why: str) -> Exception:
        return answer.broken(
            f"{answer.url} broke off after {self.done_bytes} bytes ({why}); its log may tell why"
        )

    def _checked_head(self, answer: Answer) -> ContentHead:
        """Return the kind and the length of the content that the caller asked for.

        ``answer`` may resume a broken response. It must then continue the same content.
        """
        headers, span = answer.response.headers, self._wanted()
        kind, stated_bytes = (
            headers.get("X-Ipfs-Kind", ""),
            _size(headers.get("X-Ipfs-Stated-Size")),
        )
        head = ContentHead(kind, _size(headers.get("Content-Length")), stated_bytes or 0)
        is_car = self._request.format == "car" and _CAR_TYPE in headers.get("Content-Type", "")
        if kind not in {FILE, FOLDER, SYMLINK} and not is_car:
            raise answer.broken(f"{answer.url} is not the HTTP API of a cluster peer")
        if span is None:
            has_end = "chunked" in headers.get("Transfer-Encoding", "") and not self._is_file(head)
            is_fit = answer.response.status_code == HTTPStatus.OK and (
                has_end or head.body_bytes is not None
            )
        else:
            head = ContentHead(kind, self.done_bytes + len(span))
            sent = headers.get("Content-Range", "").partition("/")[0]
            is_fit = self._is_file(head) and sent == f"bytes {span.start}-{span.stop - 1}"
        # A daemon of 0.4 states the length of each tar archive, and a later one only that of a small tree.
        first = self._head or head
        is_same = self._head is None or (first.kind, self._etag) == (kind, headers.get("ETag"))
        is_same &= len({first.body_bytes, head.body_bytes} - {None}) <= 1
        if not (is_fit and is_same):
            raise answer.broken(f"{answer.url} does not send the bytes that were asked for")
        return head


def _size(header: str | None) -> int | None:
    return int(header) if header and re.fullmatch("[0-9]{1,30}", header) else None
