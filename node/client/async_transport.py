"""The input and output of a client under asyncio or trio."""

from __future__ import annotations

import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import TypeVar

import anyio
import httpx

from node import limits
from node.client.async_connection import AsyncConnection
from node.client.connections import Connections, Queue
from node.client.transport import Exchange
from raft_over_libp2p.host.resolver import Resolver

_T = TypeVar("_T")


class AsyncTransport:
    """A transport for the event loop in which it is first used."""

    def __init__(self, *, verify: ssl.SSLContext | bool) -> None:
        self._connections: Connections[httpx.AsyncHTTPTransport, anyio.Semaphore] = Connections(
            partial(AsyncConnection, Resolver()), anyio.Semaphore, verify=verify
        )
        self._threads = anyio.CapacityLimiter(limits.CALLER_THREADS)

    async def take_place(self, queue: Queue, wait_s: float) -> Callable[[], None] | None:
        places = self._connections.places(queue)
        with anyio.move_on_after(wait_s):
            await places.acquire()
            return places.release
        return None

    @asynccontextmanager
    async def send(self, request: httpx.Request, wait_s: float) -> AsyncIterator[Exchange]:
        with self._connections.lend(request) as connection:
            try:
                # The timeouts in the request come first: they tell whether anything was sent.
                with anyio.fail_after(wait_s + limits.CLIENT_SLACK_S):
                    response = await connection.handle_async_request(request)
            except TimeoutError as error:
                raise httpx.ReadTimeout("timed out") from error
            chunks = response.aiter_raw()
            try:
                yield response, chunks
            finally:
                with anyio.move_on_after(limits.CLIENT_SLACK_S, shield=True):
                    await response.aclose()
                    # httpx nests async generators and does not close them, which trio reports. Reading
                    # from the closed connection ends them all.
                    with suppress(httpx.TransportError, httpx.StreamError, OSError):
                        async for _ in chunks:
                            pass

    def now(self) -> float:
        return anyio.current_time()

    async def sleep(self, seconds: float) -> None:
        await anyio.sleep(seconds)

    async def run_blocking(self, call: Callable[[], _T]) -> _T:
        return await anyio.to_thread.run_sync(call, abandon_on_cancel=True, limiter=self._threads)

    async def aclose(self) -> None:
        for connection in self._connections.all():
            await connection.aclose()
