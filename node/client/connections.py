"""The connections of a client, and the queues in which its calls wait for them.

1. A connection serves one request at a time, in the process that opened it. A forked child neither uses
   nor closes the connections of its parent, and starts with empty queues.
2. Each kind of call has its own queue, so long calls cannot take the places of short ones.
3. A call sends nothing before it has left its queue.
"""

import os
import ssl
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import Enum, auto
from typing import Final

import httpx

from node.client.addresses import trust_authorities

SOCKET_PATH: Final = "socket_path"
"""The key in an httpx request's ``extensions`` that holds the path of its Unix socket, if any."""


class Queue(Enum):
    """The kinds of calls."""

    READ = auto()
    CHANGE = auto()
    BULK = auto()
    """Batches of ``pin_many`` and ``unpin_many``. A daemon runs hundreds of changes at once for each."""
    UPLOAD = auto()
    STREAM = auto()
    """Lists and files, which last as long as their readers want."""
    WATCH = auto()
    CONTENT = auto()
    """Reads of content wait here before their time begins. A daemon serves only so many at once."""


PLACES: Final = {
    Queue.READ: 32,
    Queue.CHANGE: 64,
    Queue.BULK: 4,
    Queue.UPLOAD: 32,
    Queue.STREAM: 100,
    Queue.WATCH: 100,
    Queue.CONTENT: 16,
}
"""The calls of each kind that one client runs at once."""


class Connections[ConnectionT: (httpx.HTTPTransport, httpx.AsyncHTTPTransport), SemaphoreT]:
    """Lends connections to any number of threads or tasks.

    Each connection is an httpx pool of its own. A shared pool looks at all its connections and waiting
    requests for each request, and has a lock that a fork could copy while it is held.
    """

    def __init__(
        self,
        kind: Callable[..., ConnectionT],
        semaphore: Callable[[int], SemaphoreT],
        *,
        verify: ssl.SSLContext | bool,
    ) -> None:
        self._kind: Callable[..., ConnectionT] = kind
        self._semaphore = semaphore
        self._trust = trust_authorities() if verify is True else httpx.create_ssl_context(verify)
        self._processes: dict[int, _Process[ConnectionT, SemaphoreT]] = {}
        """A child keeps its parent's entry, because a finalizer could disturb the parent's sockets."""

    def places(self, queue: Queue) -> SemaphoreT:
        """Return the semaphore that counts the free places of ``queue``."""
        places = self._own().places
        return places.get(queue) or places.setdefault(queue, self._semaphore(PLACES[queue]))

    @contextmanager
    def lend(self, request: httpx.Request) -> Iterator[ConnectionT]:
        """Yield a connection to the daemon of ``request`` that nothing else uses."""
        own, path = self._own(), request.extensions.get(SOCKET_PATH)
        idle = own.idle[path, request.url.scheme, request.url.netloc]
        try:
            connection = idle.pop()
        except IndexError:
            connection = self._kind(verify=self._trust, trust_env=False, uds=path)
            own.connections.append(connection)
        try:
            yield connection
        finally:
            idle.append(connection)

    def all(self) -> list[ConnectionT]:
        """Return the connections of this process."""
        return list(self._own().connections)

    def _own(self) -> _Process[ConnectionT, SemaphoreT]:
        process_id = os.getpid()
        return self._processes.get(process_id) or self._processes.setdefault(process_id, _Process())


class _Process[ConnectionT: (httpx.HTTPTransport, httpx.AsyncHTTPTransport), SemaphoreT]:
    def __init__(self) -> None:
        self.connections: list[ConnectionT] = []
        self.idle: defaultdict[object, list[ConnectionT]] = defaultdict(list)
        self.places: dict[Queue, SemaphoreT] = {}


def check_reader(process_id: int) -> None:
    """Refuse to read an answer in a forked child, because the parent would miss those bytes."""
    if os.getpid() != process_id:
        raise httpx.ReadError(f"the call began in process {process_id}, before a fork")
