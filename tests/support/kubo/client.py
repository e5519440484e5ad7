"""Connects the real ``IPFSDaemon`` to a model of Kubo, without HTTP."""

from collections.abc import AsyncIterable, AsyncIterator, Sequence
from contextlib import aclosing, asynccontextmanager
from functools import cached_property

import trio

from node.config.settings import IPFSConfig
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.car import CarReader
from node.ipfs.http_client import AnswerTooLarge, Query
from node.ipld.car_writer import encode_header, encode_section
from node.rpc.causes import ipfs_error
from tests.support.kubo.blocks import multipart
from tests.support.kubo.blockstore import Panic
from tests.support.kubo.model import Answers, KuboModel, Request

CONFIG = IPFSConfig(
    node_multiaddr="/ip4/127.0.0.1/tcp/5001",
    ipfs_request_timeout_s=300,
    pin_timeout_s=120,
    unpin_timeout_s=600,
    repogc_timeout_s=600,
)
_CLOSED = "the IPFS daemon does not answer: it closed the connection"


async def _next_answer(answers: Answers) -> object:
    """Pass an error of the model through the real decoder, because Kubo sends only a text."""
    try:
        return await anext(answers, None)
    except IPFSUnavailable, AnswerTooLarge:
        raise
    except IPFSError as error:
        raise ipfs_error(str(error)) from None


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

    async def read(self) -> bytes:
        return b"".join([piece async for piece in self._answers])


class KuboClient:
    """Has the methods of ``HTTPClient``."""

    def __init__(self, kubo: KuboModel) -> None:
        self._kubo = kubo
        self._is_closed = False
        self.hang_ups = 0
        self._idle: list[int] = []
        """For each idle connection, the run of the daemon that accepted it."""

    @cached_property
    def apart(self) -> KuboClient:
        return KuboClient(self._kubo)

    @property
    def is_connected(self) -> bool:
        kubo = self._kubo
        return not self._is_closed and (kubo.is_up or kubo.is_frozen) and kubo.starts in self._idle

    def close(self) -> None:
        self._is_closed = self.apart._is_closed = True

    @asynccontextmanager
    async def post(
        self, command: str, query: Query, *, timeout_s: float, body: bytes = b"", **_: str
    ) -> AsyncIterator[_Exchange]:
        starts = self._kubo.starts
        self.hang_ups += bool(self._idle) and starts not in self._idle
        self._idle = [idle for idle in self._idle if idle == starts][1:]
        async with aclosing(self._answers(command, Request(query, body), timeout_s)) as answers:
            yield _Exchange(answers)
        self._idle.append(starts)

    async def read(
        self, command: str, query: Query, *, timeout_s: float, keep_bytes: int | None = None
    ) -> bytes:
        async with self.post(command, query, timeout_s=timeout_s) as answers:
            return (await answers.read())[:keep_bytes]

    async def post_each(
        self, command: str, queries: Sequence[Query], *, timeout_s: float
    ) -> list[str]:
        errors = []
        for query in queries:
            try:
                async with self.post(command, query, timeout_s=timeout_s) as answers:
                    await anext(answers)
            except IPFSUnavailable:
                raise
            except IPFSError as error:
                errors.append(str(error))
            else:
                errors.append("")
        return errors

    async def read_each(
        self, command: str, queries: Sequence[Query], *, timeout_s: float, max_bytes: int
    ) -> list[bytes | None]:
        bodies: list[bytes | None] = []
        for query in queries:
            try:
                body = await self.read(command, query, timeout_s=timeout_s)
            except IPFSUnavailable:
                raise
            except IPFSError:
                bodies.append(None)
                continue
            if (max_bytes := max_bytes - len(body)) < 0:
                break
            bodies.append(body)
        return bodies

    async def upload(
        self, command: str, query: Query, body: AsyncIterable[bytes], _: str, *, timeout_s: float
    ) -> Answers:
        data = b"".join([piece async for piece in body])
        async with self.post(command, query, timeout_s=timeout_s, body=data) as answers:
            async for answer in answers:
                yield answer

    async def _answers(self, command: str, request: Request, timeout_s: float) -> Answers:
        kubo, starts = self._kubo, self._kubo.starts
        await self._travel(timeout_s)
        if kubo.starts != starts:
            raise IPFSUnavailable(_CLOSED)
        async with aclosing(kubo.run(command, request)) as answers:
            while True:
                with trio.move_on_after(timeout_s) as waiting:
                    kubo.connections[waiting] = None
                    try:
                        answer = await _next_answer(answers)
                    except Panic as panic:
                        kubo.end(command, panic.cid)
                        raise IPFSUnavailable(_CLOSED) from None
                    finally:
                        del kubo.connections[waiting]
                if not waiting.cancelled_caught:
                    if answer is None:
                        return
                    await self._travel(timeout_s)  # So a command may be done, but get no answer.
                if kubo.starts != starts:
                    raise IPFSUnavailable(_CLOSED)
                if waiting.cancelled_caught:
                    raise IPFSUnavailable("the IPFS daemon does not answer in time")
                yield answer
                if kubo.starts != starts:
                    raise IPFSUnavailable(_CLOSED)

    async def _travel(self, timeout_s: float) -> None:
        kubo = self._kubo
        await trio.sleep(kubo.delay_s())
        if self._is_closed or not kubo.is_up:
            with trio.move_on_after(timeout_s):
                while kubo.is_frozen:  # noqa: ASYNC110 - the mock clock makes this cheap
                    await trio.sleep(1)
            raise IPFSUnavailable("the IPFS daemon does not answer")


class StreamingClient(KuboClient):
    """Has the blocks of a CAR stored while it arrives, so that the sender can end an import midway."""

    def upload(
        self, command: str, query: Query, body: AsyncIterable[bytes], kind: str, *, timeout_s: float
    ) -> Answers:
        if command == "dag/import":
            return self._import(query, aiter(body), timeout_s)
        return super().upload(command, query, body, kind, timeout_s=timeout_s)

    async def _import(self, query: Query, body: AsyncIterator[bytes], timeout_s: float) -> Answers:
        """The first and the last piece of ``body`` must be the frame of its only file."""
        boundary, reader, count = (await anext(body)).partition(b"\r\n")[0], CarReader(), 0
        async for piece in body:
            if boundary not in piece and (blocks := reader.feed(piece)):
                car = multipart(encode_header(reader.root) + b"".join(map(encode_section, blocks)))
                async with self.post("dag/import", query, timeout_s=timeout_s, body=car) as answers:
                    count += (await anext(answers))["Stats"]["BlockCount"]
        yield {"Stats": {"BlockCount": count}}
