"""Receives from and sends to trio's sockets with fewer system calls and task switches.

trio tries to receive before it waits, which usually fails in an exchange of requests and responses. It also
switches tasks after each successful call. Together that costs more than the transfer itself.
"""

from __future__ import annotations

import os

import trio


async def receive_some(stream: trio.SocketStream, max_bytes: int) -> bytes:
    """Do what ``stream.receive_some`` does, with the same errors."""
    socket = stream.socket
    while (descriptor := socket.fileno()) >= 0:
        await trio.lowlevel.wait_readable(descriptor)
        try:
            return os.read(socket.fileno(), max_bytes)  # Another task may have closed the socket.
        except BlockingIOError:
            continue
        except OSError as error:
            if socket.fileno() >= 0:
                raise trio.BrokenResourceError from error
    raise trio.ClosedResourceError


def send_nowait(stream: trio.SocketStream, data: bytes) -> bytes:
    """Send what the socket takes, and return the rest for ``send_all``, which also reports errors."""
    try:
        return data[os.write(stream.socket.fileno(), data) :]
    except OSError:
        return data
