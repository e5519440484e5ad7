"""Reads content at a member in this process, with the code of ``GET /ipfs/``."""

from __future__ import annotations

import math
from collections.abc import AsyncGenerator
from contextlib import aclosing
from functools import cached_property
from typing import Final

import trio

from node.api.content_calls import ContentCalls, no_turn
from node.api.content_request import ContentHead, ContentRequest
from node.api.errors import Unavailable
from node.embedding.local_errors import as_cluster_error
from node.http.backend import Backend
from node.http.rest.content import ContentHandlers
from pinstate.cid import parse_cid

READS_AT_ONCE: Final = 32


class LocalContent(ContentCalls):
    """The primitive of ``ContentCalls`` for an embedded peer."""

    _backend: Backend

    @cached_property
    def _content_places(self) -> trio.Semaphore:
        return trio.Semaphore(READS_AT_ONCE)

    async def _content(
        self, request: ContentRequest, turn_s: float, head_s: float, pause_s: float
    ) -> AsyncGenerator[ContentHead | bytes, None]:
        with trio.move_on_after(turn_s) as waiting:
            await self._content_places.acquire()
        if waiting.cancelled_caught:
            raise no_turn(turn_s)
        try:
            async with aclosing(self._read_content(request, head_s, pause_s)) as items:
                async for item in items:
                    yield item
        finally:
            self._content_places.release()

    async def _read_content(
        self, request: ContentRequest, head_s: float, pause_s: float
    ) -> AsyncGenerator[ContentHead | bytes, None]:
        path, span = request.path, request.span
        opening = ContentHandlers(self._backend).open(
            parse_cid(path.cid), path.names, request.format or "bytes"
        )
        wait_s = head_s
        # One scope encloses the tasks of the read. It has no deadline while the caller has control.
        with as_cluster_error(), trio.move_on_after(wait_s) as scope:
            async with opening as content:
                item: ContentHead | bytes | None = ContentHead(
                    content.kind,
                    len(span) if span else content.length_bytes,
                    content.stated_bytes if content.form == "tar" else 0,
                )
                chunks = content.chunks(span.start, span.stop) if span else content.chunks()
                async with aclosing(chunks):
                    while item is not None:
                        await trio.lowlevel.checkpoint()
                        scope.deadline = math.inf
                        yield item
                        scope.relative_deadline = wait_s = pause_s
                        item = await anext(chunks, None)
        if scope.cancelled_caught:
            raise Unavailable(f"the read of {path} made no progress for {wait_s:g} s")
