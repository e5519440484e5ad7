"""Accepts the waiting connections of a socket in batches."""

from __future__ import annotations

import socket
from collections.abc import Callable
from contextlib import suppress

import trio


class BatchListener(trio.abc.Listener[trio.SocketStream]):
    """A listener that lets other tasks run only between batches of connections.

    trio's own listener lets them run after each connection. On a busy server, the last of 256 new
    clients would wait for a second.
    """

    def __init__(self, bound: socket.socket, batch_size: Callable[[], int]) -> None:
        """``batch_size()`` returns the most connections in the next batch, which has at least one."""
        self._bound = bound
        self._listener = trio.SocketListener(trio.socket.from_stdlib_socket(bound))
        self._batch_size = batch_size
        self._left = 0

    async def accept(self) -> trio.SocketStream:
        """Return the next connection."""
        self._left -= 1
        if self._left > 0:
            with suppress(OSError):  # trio's listener waits for a client, or reports the error.
                return trio.SocketStream(trio.socket.from_stdlib_socket(self._bound.accept()[0]))
        stream = await self._listener.accept()
        self._left = self._batch_size()
        return stream

    async def aclose(self) -> None:
        """Close the socket."""
        await self._listener.aclose()
