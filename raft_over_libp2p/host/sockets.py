"""Sends to trio's sockets without a task switch, and keeps their unsent data short."""

from __future__ import annotations

import os
import select
import socket
import struct
import sys
from contextlib import suppress
from typing import Final

import trio

from raft_over_libp2p.host import limits
from raft_over_libp2p.host.flight_limit import Flight

_TCP_INFO: Final = struct.Struct("=16xI4xI40xI28xI16xQ16xII")
"""Of Linux's ``tcp_info``: snd_mss, unacked, rtt, total_retrans, bytes_acked, notsent_bytes, min_rtt."""
_MICROSECOND_S: Final = 1e-6


def send_nowait(stream: trio.SocketStream, data: bytes) -> bytes:
    """Send what the socket takes, and return the rest for ``send_all``, which also reports errors."""
    try:
        return data[os.write(stream.socket.fileno(), data) :]
    except OSError:
        return data


def flight_of(stream: trio.SocketStream) -> Flight | None:
    """Return what Linux knows about the data in flight. Return None on other systems."""
    if sys.platform != "linux":
        return None
    try:
        info = stream.socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
        mss, segments, rtt_us, retransmissions, acked, unsent, min_us = _TCP_INFO.unpack(info)
    except (OSError, struct.error):  # The socket is closed, or Linux is older than 4.6.
        return None
    return Flight(
        segments * mss + unsent,
        acked,
        mss,
        rtt_us * _MICROSECOND_S,
        min_us * _MICROSECOND_S,
        retransmissions,
    )


class UnsentLimit:
    """Makes a socket count as full while it has much data that it has not begun to send.

    Without a limit, a socket takes megabytes, and a later heartbeat waits behind all of them. The limit is
    ``TCP_NOTSENT_LOWAT``. It does not count data that awaits its acknowledgement, so far links stay fast.
    """

    def __init__(self, stream: trio.SocketStream) -> None:
        self._socket = stream.socket
        self._limit_bytes = 0
        self._poll = None
        if hasattr(socket, "TCP_NOTSENT_LOWAT"):
            self._poll = select.poll()
            self._poll.register(stream.socket.fileno(), select.POLLOUT)
        self.allow(0)

    def allow(self, size_bytes: int) -> None:
        """Set the limit so that the socket takes a write of this size at once."""
        limit_bytes = max(size_bytes, limits.MIN_BATCH_BYTES)
        if limit_bytes != self._limit_bytes and self._poll is not None:
            self._limit_bytes = limit_bytes
            with suppress(OSError):  # The socket is closed, or the system lacks the option.
                self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, limit_bytes)

    @property
    def is_reached(self) -> bool:
        """Whether the socket is full. Linux would still append up to 64 KiB to its last segment."""
        return self._poll is not None and not self._poll.poll(0)
