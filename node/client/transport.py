"""The input and output that a client needs, and their blocking form."""

from __future__ import annotations

import ssl
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Generator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from typing import Final, Generic, Protocol, TypeAlias, TypeVar

import httpx

from node import limits

_T = TypeVar("_T")
_PoolT = TypeVar("_PoolT", httpx.HTTPTransport, httpx.AsyncHTTPTransport)

Exchange: TypeAlias = tuple[httpx.Response, AsyncIterator[bytes]]
"""The head of a response, and its body."""

SOCKET_PATH: Final = "socket_path"
"""The key in an httpx request's ``extensions`` that holds the path of its Unix socket, if any."""


class Pools(Generic[_PoolT]):
    """One connection pool for TCP, and one for each Unix socket. An httpx pool has a fixed socket path."""

    def __init__(self, kind: type[_PoolT], *, verify: ssl.SSLContext | bool) -> None:
        most = httpx.Limits(max_connections=limits.MAX_CLIENT_CONNECTIONS)
        self._create: partial[_PoolT] = partial(kind, verify=verify, limits=most, trust_env=False)
        self._pools: dict[str | None, _PoolT] = {None: self._create()}

    def of(self, request: httpx.Request) -> _PoolT:
        """Return the pool for ``request``. Several threads may call this at once."""
        path = request.extensions.get(SOCKET_PATH)
        return self._pools.get(path) or self._pools.setdefault(path, self._create(uds=path))

    def all(self) -> list[_PoolT]:
        return list(self._pools.values())


class Transport(Protocol):
    """Connections, a clock and a place for blocking calls. It uses no proxy and follows no redirect."""

    def __init__(self, *, verify: ssl.SSLContext | bool) -> None: ...

    def send(self, request: httpx.Request, wait_s: float) -> AbstractAsyncContextManager[Exchange]:
        """Send ``request``, and yield the response. Its head must arrive within ``wait_s``."""

    def now(self) -> float:
        """Return the seconds of a monotonic clock."""

    async def sleep(self, seconds: float) -> None:
        """Wait for this time."""

    async def run_blocking(self, call: Callable[[], _T]) -> _T:
        """Return the result of ``call``, without blocking an event loop."""

    async def aclose(self) -> None:
        """Close all connections."""


class BlockingTransport:
    """A transport whose coroutines block the thread instead of suspending."""

    def __init__(self, *, verify: ssl.SSLContext | bool) -> None:
        self._pools = Pools(httpx.HTTPTransport, verify=verify)

    @asynccontextmanager
    async def send(self, request: httpx.Request, wait_s: float) -> AsyncIterator[Exchange]:  # noqa: ARG002
        """Only the timeouts in ``request`` apply, because nothing can interrupt the thread."""
        response = self._pools.of(request).handle_request(request)

        async def read() -> AsyncGenerator[bytes, None]:
            for chunk in response.iter_raw():
                yield chunk

        chunks = read()
        try:
            yield response, chunks
        finally:
            await chunks.aclose()
            response.close()

    def now(self) -> float:
        return time.monotonic()

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251 - there is no event loop

    async def run_blocking(self, call: Callable[[], _T]) -> _T:
        return call()

    async def aclose(self) -> None:
        for pool in self._pools.all():
            pool.close()


def run_now(awaitable: Awaitable[_T]) -> _T:
    """Return the result of a coroutine that never suspends, because its transport blocks."""
    try:
        next(awaitable.__await__())
    except StopIteration as end:
        result: _T = end.value
        return result
    raise RuntimeError("a coroutine of a blocking client tried to use an event loop")


def iterate_now(items: AsyncGenerator[_T, None]) -> Generator[_T, None, None]:
    """Yield the items of an async generator that never suspends, and close it."""
    try:
        while True:
            yield run_now(anext(items))
    except StopAsyncIteration:
        return
    finally:
        run_now(items.aclose())
