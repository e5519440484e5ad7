"""Sends to trio's sockets without a task switch, and keeps their unsent data short."""

import fcntl
import os
import select
import socket
import struct
import sys
import termios
from contextlib import suppress
from typing import Final

import trio

from raft_over_libp2p.host import limits
from raft_over_libp2p.host.flight_limit import Flight

_TCP_INFO: Final = struct.Struct("=16xI8xI36xI48xQ")
"""Of Linux's ``tcp_info``: snd_mss, sacked, rtt and bytes_acked."""
_MICROSECOND_S: Final = 1e-6
_NOTSENT_LOWAT: Final = 25 if sys.platform == "linux" else getattr(socket, "TCP_NOTSENT_LOWAT", 0)
"""The number of the socket option, or 0 if the system lacks it. Linux's number is written out, because
conda-forge's Python does not define ``socket.TCP_NOTSENT_LOWAT``."""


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
        segment_bytes, sacked, round_trip_us, acknowledged_bytes = _TCP_INFO.unpack(info)
        held = fcntl.ioctl(stream.socket.fileno(), termios.TIOCOUTQ, bytes(4))
    except OSError, struct.error:  # The socket is closed, or Linux is older than 4.1.
        return None
    if not segment_bytes:  # gVisor reports 0, and the limit of the flight divides by this size.
        return None
    # Segments that arrived after a lost one have left the link, although the socket still holds them.
    in_flight_bytes = max(int.from_bytes(held, sys.byteorder) - sacked * segment_bytes, 0)
    return Flight(
        in_flight_bytes, acknowledged_bytes, segment_bytes, round_trip_us * _MICROSECOND_S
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
        if _NOTSENT_LOWAT:
            self._poll = select.poll()
            self._poll.register(stream.socket.fileno(), select.POLLOUT)
        self.allow(0)

    def allow(self, size_bytes: int) -> None:
        """Set the limit so that the socket takes a write of this size at once."""
        limit_bytes = max(size_bytes, limits.MIN_BATCH_BYTES)
        if limit_bytes != self._limit_bytes and self._poll is not None:
            self._limit_bytes = limit_bytes
            with suppress(OSError):  # The socket is closed, or the system lacks the option.
                self._socket.setsockopt(socket.IPPROTO_TCP, _NOTSENT_LOWAT, limit_bytes)

    @property
    def is_reached(self) -> bool:
        """Whether the unsent data has reached the limit.

        Check this before a write, because Linux accepts up to 64 KiB beyond the limit.
        """
        return self._poll is not None and not self._poll.poll(0)
