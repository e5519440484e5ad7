"""The input and output of a client under asyncio or trio."""

import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any

import anyio
import httpcore
import httpx

from node import limits
from node.client.connections import Connections, Queue
from node.client.transport import Exchange
from raft_over_libp2p.host.resolver import Resolver, first_connection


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

    async def run_blocking[T](self, call: Callable[[], T]) -> T:
        return await anyio.to_thread.run_sync(call, abandon_on_cancel=True, limiter=self._threads)

    async def aclose(self) -> None:
        for connection in self._connections.all():
            await connection.aclose()


class AsyncConnection(httpx.AsyncHTTPTransport):
    """Looks up names without the threads of the event loop. ``options`` are those of httpx's transport."""

    def __init__(self, resolver: Resolver, **options: Any) -> None:  # noqa: ANN401
        super().__init__(**options)
        if options.get("uds") is None:
            # httpx has no argument for the backend of its pool.
            pool = self._pool
            pool._network_backend = _Backend(resolver, pool._network_backend)  # noqa: SLF001


class _Backend(httpcore.AsyncNetworkBackend):
    """Passes only IP addresses to httpcore's own backend."""

    def __init__(self, resolver: Resolver, backend: httpcore.AsyncNetworkBackend) -> None:
        self._resolver = resolver
        self._backend = backend

    async def connect_tcp(
        self,
        host: str,
        port: int,
        timeout: float | None = None,  # noqa: ASYNC109 - httpcore's interface
        local_address: str | None = None,
        socket_options: Any = None,  # noqa: ANN401
    ) -> httpcore.AsyncNetworkStream:
        connect = partial(
            self._backend.connect_tcp,
            port=port,
            local_address=local_address,
            socket_options=socket_options,
        )
        with anyio.move_on_after(timeout):
            try:
                addresses = await self._resolver.addresses(host)
            except OSError as error:
                raise httpcore.ConnectError(error) from error
            return await first_connection(addresses, connect, httpcore.ConnectError)
        raise httpcore.ConnectTimeout
