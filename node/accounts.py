"""Tells which account of this machine is at the other end of a connection. Only Linux can tell."""

from __future__ import annotations

import os
import socket
import struct
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from trio.socket import SocketType

_NETLINK_SOCK_DIAG: Final = 4
_SOCK_DIAG_BY_FAMILY: Final = 20
_NLM_F_REQUEST: Final = 1
_LOOPBACK: Final = 1
"""The index of the loopback interface. With it, the kernel also finds a socket that is bound to it."""
_PROBE_S: Final = 5.0
_ANY: Final = 0xFFFFFFFF
_REQUEST: Final = struct.Struct("=IHH8x BBxxI 4s16s16sIII")
"""``nlmsghdr`` and ``inet_diag_req_v2`` of sock_diag(7)."""
_REPLY: Final = struct.Struct("=4xH10x 4x4s56xII")
"""The type in ``nlmsghdr``. Then the ports, the owner and the inode in ``inet_diag_msg``."""
_CREDENTIALS: Final = struct.Struct("=4xI4x")
"""The user ID in ``ucred`` of unix(7)."""


def account_of(connection: socket.socket | SocketType) -> int | None:
    """Return the user ID of the client of an accepted ``connection``, or None if that is not known."""
    if sys.platform == "linux":
        with suppress(OSError, struct.error):
            if connection.family != socket.AF_UNIX:
                return _owner_of_other_end(connection)
            data = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
            return int(_CREDENTIALS.unpack(data)[0])
    return None


def can_tell_accounts() -> bool:
    """Tell whether :func:`account_of` works here. Some sandboxes on Linux lack what it needs."""
    with (
        suppress(OSError),
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.socket() as client,
    ):
        client.settimeout(_PROBE_S)
        client.connect(listener.getsockname())
        with listener.accept()[0] as connection:
            return account_of(connection) == os.geteuid()
    # A machine that is being installed may have no loopback address yet.
    return sys.platform == "linux"


def _owner_of_other_end(connection: socket.socket | SocketType) -> int | None:
    family, client, server = connection.family, connection.getpeername(), connection.getsockname()
    ports = struct.pack("!HH", client[1], server[1])
    header = _REQUEST.size, _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST
    ends = (socket.inet_pton(family, end[0]) for end in (client, server))
    request = _REQUEST.pack(
        *header, family, socket.IPPROTO_TCP, _ANY, ports, *ends, _LOOPBACK, _ANY, _ANY
    )
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG) as kernel:
        kernel.send(request)
        kind, found_ports, owner, inode = _REPLY.unpack_from(kernel.recv(4096, socket.MSG_DONTWAIT))
    # If the client's socket is gone, the kernel may describe a listener on the same port instead.
    # A socket that its client has closed has no inode, and may show root as its owner.
    return int(owner) if kind == _SOCK_DIAG_BY_FAMILY and found_ports == ports and inode else None
