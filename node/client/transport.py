"""The input and output that a client needs, and their blocking form."""

import os
import ssl
import threading
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Protocol, TypeAlias

import httpx

from node.client.connections import Connections, Queue, check_reader

Exchange: TypeAlias = tuple[httpx.Response, AsyncIterator[bytes]]
"""The head of a response, and its body."""


class Transport(Protocol):
    """Connections, a clock and a place for blocking calls. It uses no proxy and follows no redirect."""

    def __init__(self, *, verify: ssl.SSLContext | bool) -> None: ...

    async def take_place(self, queue: Queue, wait_s: float) -> Callable[[], None] | None:
        """Wait for a place in ``queue``. Return the function that frees it, or None after ``wait_s``."""

    def send(self, request: httpx.Request, wait_s: float) -> AbstractAsyncContextManager[Exchange]:
        """Send ``request``, and yield the response. Its head must arrive within ``wait_s``."""

    def now(self) -> float:
        """Return the seconds of a monotonic clock."""

    async def sleep(self, seconds: float) -> None:
        """Wait for this time."""

    async def run_blocking[T](self, call: Callable[[], T]) -> T:
        """Return the result of ``call``, without blocking an event loop."""

    async def aclose(self) -> None:
        """Close all connections."""


class BlockingTransport:
    """A transport whose coroutines block the thread instead of suspending."""

    def __init__(self, *, verify: ssl.SSLContext | bool) -> None:
        self._connections = Connections(httpx.HTTPTransport, threading.Semaphore, verify=verify)

    async def take_place(self, queue: Queue, wait_s: float) -> Callable[[], None] | None:
        places, process_id = self._connections.places(queue), os.getpid()

        def free() -> None:
            if os.getpid() == process_id:  # In a child, the semaphore's lock may be held for ever.
                places.release()

        return free if places.acquire(timeout=min(wait_s, threading.TIMEOUT_MAX)) else None

    @asynccontextmanager
    async def send(self, request: httpx.Request, wait_s: float) -> AsyncIterator[Exchange]:  # noqa: ARG002
        """Only the timeouts in ``request`` apply, because nothing can interrupt the thread."""
        process_id = os.getpid()

        async def read(response: httpx.Response) -> AsyncGenerator[bytes]:
            for chunk in response.iter_raw():
                yield chunk
                check_reader(process_id)

        with self._connections.lend(request) as connection:
            response = connection.handle_request(request)
            chunks = read(response)
            try:
                yield response, chunks
            finally:
                await chunks.aclose()
                response.close()  # In a child, this closes only the child's descriptor.

    def now(self) -> float:
        return time.monotonic()

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251 - there is no event loop

    async def run_blocking[T](self, call: Callable[[], T]) -> T:
        return call()

    async def aclose(self) -> None:
        for connection in self._connections.all():
            connection.close()
