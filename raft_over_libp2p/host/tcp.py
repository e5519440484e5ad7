"""The TCP transport of the swarm, with the private network if the cluster has a secret.

It replaces py-libp2p's transport. The differences:

* A port in use is an error. py-libp2p sets SO_REUSEPORT, so two daemons of one user would share
  a port and receive each other's connections. For another user's port it swallows the error
  (upstream fault 14).
* The operating system resolves names at every dial, so /etc/hosts is used.
* The task that accepts a connection ends with it. In py-libp2p it runs until the swarm ends, and
  counts as a connection: after some hundred reconnects the swarm refuses every peer.
* Reads and writes take no lock: one task reads a connection and one writes to it.
"""

from __future__ import annotations

import errno
import logging
import os
import socket
from collections.abc import Callable
from typing import Final

import trio
from libp2p.abc import IListener, IRawConnection, ITransport
from libp2p.custom_types import THandler
from libp2p.io.abc import ReadWriteCloser
from libp2p.io.exceptions import ConnectionClosedError
from libp2p.network.connection.raw_connection import RawConnection
from libp2p.transport.exceptions import OpenConnectionError
from multiaddr import Multiaddr

from raft_over_libp2p.host import sockets
from raft_over_libp2p.host.private_network import PrivateConnection

_READ_BYTES: Final = 96 * 1024
"""Each read allocates this much. From 128 KiB on, that takes system calls of its own."""
_BACKLOG: Final = 128
_HOST_PROTOCOLS: Final = ("ip4", "ip6", "dns", "dns4", "dns6")

_log = logging.getLogger(__name__)


class CannotConnect(OpenConnectionError):
    """No TCP connection could be made; the message is the operating system's reason."""


class TCPConnection(ReadWriteCloser):
    """One TCP connection. trio turns Nagle's algorithm off."""

    def __init__(self, stream: trio.SocketStream, closed: Callable[[TCPConnection], None]) -> None:
        """Wrap a connected ``stream``; call ``closed`` when this side closes it."""
        self._stream = stream
        self._unsent = b""
        self._closed = closed
        self._remote_address = _address_of(stream)

    def write_nowait(self, data: bytes) -> bool:
        """Send what the socket takes, and return whether that was all. ``write`` sends the rest."""
        self._unsent = sockets.send_nowait(self._stream, self._unsent + data)
        return not self._unsent

    async def write(self, data: bytes) -> None:
        data, self._unsent = self._unsent + data, b""
        try:
            await self._stream.send_all(data)
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            raise _connection_lost(error) from error

    async def read(self, n: int | None = None) -> bytes:
        if n == 0:
            return b""
        try:
            return await self._stream.receive_some(min(n or _READ_BYTES, _READ_BYTES))
        except trio.ClosedResourceError:
            return b""
        except trio.BrokenResourceError as error:
            raise _connection_lost(error) from error

    async def close(self) -> None:
        self.abort()

    def abort(self) -> None:
        """Close the socket at once."""
        self._stream.socket.close()
        self._closed(self)

    def get_remote_address(self) -> tuple[str, int] | None:
        return self._remote_address


class TCPTransport(ITransport):
    """Dials and listens on ``/ip4|ip6|dns*/.../tcp/...`` multiaddrs."""

    def __init__(self, secret: bytes | None = None, previous_secret: bytes | None = None) -> None:
        """Use the private network of ``secret`` (32 bytes), or none.

        Peers that still have only the ``previous_secret`` can be dialled, and can connect.
        """
        self._secret = secret
        self._previous_secret = previous_secret
        self._connections: set[TCPConnection] = set()
        self.listen_failure = ""
        """Why the last attempt to listen failed. py-libp2p does not pass this on."""

    async def dial(self, maddr: Multiaddr) -> IRawConnection:
        if self._secret is None or self._previous_secret is None:
            connection: ReadWriteCloser = await self._connect(maddr)
            if self._secret is not None:
                connection = PrivateConnection(connection, self._secret)
        else:
            try:
                connection = await self._connect_with(self._secret, maddr)
            except ConnectionClosedError:
                connection = await self._connect_with(self._previous_secret, maddr)
        return RawConnection(connection, initiator=True)

    async def _connect(self, maddr: Multiaddr) -> TCPConnection:
        host, port = _host_and_port(maddr)
        try:
            stream = await trio.open_tcp_stream(host, port)
        except OSError as error:
            raise CannotConnect(_reason(error)) from error
        connection = TCPConnection(stream, self._connections.discard)
        self._connections.add(connection)
        return connection

    async def _connect_with(self, secret: bytes, maddr: Multiaddr) -> PrivateConnection:
        """Connect to a peer that has ``secret``, or raise ConnectionClosedError."""
        connection = await self._connect(maddr)
        try:
            private = PrivateConnection(connection, secret)
            await private.greet()
        except BaseException:
            connection.abort()
            raise
        return private

    def create_listener(self, handler_function: THandler) -> IListener:
        return TCPListener(handler_function, self)

    def can_dial(self, maddr: Multiaddr) -> bool:
        names = [protocol.name for protocol in maddr.protocols()]
        return (
            len(names) >= 2  # noqa: PLR2004 - a host and a port
            and names[0] in _HOST_PROTOCOLS
            and names[1] == "tcp"
            and set(names[2:]) <= {"p2p"}
        )

    def can_listen(self, maddr: Multiaddr) -> bool:
        return self.can_dial(maddr)

    def protocols(self) -> list[str]:
        return ["tcp"]

    async def aclose(self) -> None:
        """Close the dialled connections. A cancelled swarm leaves them open."""
        for connection in list(self._connections):
            connection.abort()

    def accept(self, connection: ReadWriteCloser) -> ReadWriteCloser:
        """Return an accepted connection as the swarm uses it: in the private network, if any."""
        if self._secret is None:
            return connection
        return PrivateConnection(connection, self._secret, previous_secret=self._previous_secret)


class TCPListener(IListener):
    """Listens on one address and serves its connections in the swarm's nursery."""

    background_nursery: trio.Nursery
    """Set by the swarm before it calls :meth:`listen`."""

    def __init__(self, handler: THandler, transport: TCPTransport) -> None:
        """Serve each accepted connection with ``handler``."""
        self._handler = handler
        self._transport = transport
        self._sockets: list[trio.SocketListener] = []
        self._scope = trio.CancelScope()

    async def listen(self, maddr: Multiaddr) -> None:
        host, port = _host_and_port(maddr)
        try:
            sockets = await trio.open_tcp_listeners(port, host=host, backlog=_BACKLOG)
        except OSError as error:
            self._transport.listen_failure = _reason(error)
            raise OpenConnectionError(f"{maddr}: {_reason(error)}") from error
        self._sockets = list(sockets)
        self.background_nursery.start_soon(self._accept_all)

    def get_addrs(self) -> tuple[Multiaddr, ...]:
        return tuple(_multiaddr(listener.socket) for listener in self._sockets)

    async def close(self) -> None:
        self._scope.cancel()
        for listener in self._sockets:
            await listener.aclose()
        self._sockets.clear()

    async def _accept_all(self) -> None:
        with self._scope:
            # trio logs errors such as EMFILE and goes on accepting.
            await trio.serve_listeners(self._serve, self._sockets)

    async def _serve(self, stream: trio.SocketStream) -> None:
        with trio.CancelScope() as scope:
            connection = TCPConnection(stream, closed=lambda _: scope.cancel())
            try:
                await self._handler(self._transport.accept(connection))
            except Exception as error:  # noqa: BLE001 - one peer must not end the swarm
                _log.debug("inbound connection failed: %s", error)
            finally:
                connection.abort()


def _connection_lost(error: Exception) -> ConnectionClosedError:
    reason = error.__cause__ or error
    return ConnectionClosedError(f"TCP connection lost: {reason}", transport="tcp")


def _host_and_port(maddr: Multiaddr) -> tuple[str, int]:
    match str(maddr).split("/"):
        case ["", _, host, "tcp", port, *_]:
            return host, int(port)
    raise OpenConnectionError(f"{maddr} has no host and TCP port")


def _multiaddr(bound: trio.socket.SocketType) -> Multiaddr:
    host, port = bound.getsockname()[:2]
    return Multiaddr(f"/{'ip6' if ':' in host else 'ip4'}/{host}/tcp/{port}")


def _address_of(stream: trio.SocketStream) -> tuple[str, int] | None:
    try:
        host, port = stream.socket.getpeername()[:2]
    except OSError:
        return None
    return str(host), int(port)


def _reason(error: OSError) -> str:
    """Return the operating system's reason. trio wraps one error for each address of a name."""
    causes = [error]
    while isinstance(causes[-1].__cause__, OSError):
        causes.append(causes[-1].__cause__)
    if isinstance(causes[-1].__cause__, ExceptionGroup):
        inner = causes[-1].__cause__.exceptions
        causes.extend(cause for cause in inner if isinstance(cause, OSError))
    innermost = causes[-1]
    if isinstance(innermost, socket.gaierror):
        return f"the name cannot be resolved: {innermost.strerror}"
    if innermost.errno == errno.EADDRINUSE:
        return "the port is in use by another program"
    # trio's text repeats the address.
    return os.strerror(innermost.errno) if innermost.errno else str(innermost)
