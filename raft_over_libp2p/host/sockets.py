"""Sends to trio's sockets without a task switch."""

from __future__ import annotations

import os

import trio


def send_nowait(stream: trio.SocketStream, data: bytes) -> bytes:
    """Send what the socket takes, and return the rest for ``send_all``, which also reports errors."""
    try:
        return data[os.write(stream.socket.fileno(), data) :]
    except OSError:
        return data
