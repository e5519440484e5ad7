"""Connects the real ``IPFSDaemon`` to a model of Kubo."""

from __future__ import annotations

from collections.abc import AsyncIterable, AsyncIterator, Sequence
from contextlib import aclosing, asynccontextmanager

import trio

from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.http_client import Query
from tests.content_simulation.kubo import Answers, KuboModel, Request


class _Exchange:
    def __init__(self, answers: Answers) -> None:
        self._answers = answers

    def __aiter__(self) -> _Exchange:
        return self

    async def __anext__(self) -> object:
        return await anext(self._answers)

    async def next_page(self) -> list[object]:
        answer = await anext(self._answers, None)
        return [] if answer is None else [answer]


class KuboClient:
    """Has the methods of ``HTTPClient``."""

    def __init__(self, kubo: KuboModel) -> None:
        self._kubo = kubo
        self._is_closed = False
        self.hang_ups = 0
        self.apart = self

    def close(self) -> None:
        self._is_closed = True

    @asynccontextmanager
    async def post(
        self, command: str, query: Query, *, timeout_s: float, body: bytes = b"", **_: str
    ) -> AsyncIterator[_Exchange]:
        async with aclosing(self._answers(command, Request(query, body), timeout_s)) as answers:
            yield _Exchange(answers)

    async def read(self, command: str, query: Query, *, timeout_s: float) -> bytes:
        async with self.post(command, query, timeout_s=timeout_s) as answers:
            return await anext(answers)

    async def post_each(
        self, command: str, queries: Sequence[Query], *, timeout_s: float
    ) -> list[str]:
        errors = []
        for query in queries:
            try:
                await self.read(command, query, timeout_s=timeout_s)
            except IPFSUnavailable:
                raise
            except IPFSError as error:
                errors.append(str(error))
            else:
                errors.append("")
        return errors

    async def upload(
        self, command: str, query: Query, body: AsyncIterable[bytes], _: str, *, timeout_s: float
    ) -> Answers:
        data = b"".join([piece async for piece in body])
        async with self.post(command, query, timeout_s=timeout_s, body=data) as answers:
            async for answer in answers:
                yield answer

    async def _answers(self, command: str, request: Request, timeout_s: float) -> Answers:
        await self._travel(timeout_s)
        async with aclosing(self._kubo.run(command, request)) as answers:
            while True:
                with trio.move_on_after(timeout_s) as waiting:
                    answer = await anext(answers, None)
                if waiting.cancelled_caught:
                    raise IPFSUnavailable("the IPFS daemon does not answer in time")
                if answer is None:
                    return
                await self._travel(timeout_s)  # So a command may be done, but get no answer.
                yield answer

    async def _travel(self, timeout_s: float) -> None:
        kubo = self._kubo
        await trio.sleep(kubo.delay_s())
        if self._is_closed or not kubo.is_up:
            with trio.move_on_after(timeout_s):
                while kubo.is_frozen:  # noqa: ASYNC110 - the mock clock makes this cheap
                    await trio.sleep(1)
            raise IPFSUnavailable("the IPFS daemon does not answer")
