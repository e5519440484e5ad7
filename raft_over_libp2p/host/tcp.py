"""The transport of the swarm: TCP, WebSocket on TCP, and the private network of a secret.

It replaces py-libp2p's transport. The differences:

* A port in use is an error. py-libp2p sets SO_REUSEPORT, so two daemons of one user would share
  a port and receive each other's connections. For another user's port it swallows the error
  (upstream fault 14).
* The operating system resolves names at every dial, so /etc/hosts is used.
* The task that accepts a connection ends with it. In py-libp2p it runs until the swarm ends, and
  counts as a connection: after some hundred reconnects the swarm refuses every peer.
* A socket holds little unsent data.
* Reads and writes take no lock: one task reads a connection and one writes to it.
"""

import errno
import logging
import os
import socket
import ssl
from collections.abc import Awaitable, Callable
from functools import cached_property, partial
from typing import Final

import trio
from libp2p.abc import IListener, IRawConnection, ITransport
from libp2p.custom_types import THandler
from libp2p.io.abc import ReadWriteCloser
from libp2p.io.exceptions import ConnectionClosedError
from libp2p.network.connection.raw_connection import RawConnection
from libp2p.transport.exceptions import OpenConnectionError
from multiaddr import Multiaddr

from raft_over_libp2p.host import limits, sockets
from raft_over_libp2p.host.endpoint import (
    SwarmEndpoint,
    endpoint_of,
    why_cannot_listen,
    without_peer_id,
)
from raft_over_libp2p.host.flight_limit import FlightLimit
from raft_over_libp2p.host.private_network import (
    Mismatch,
    OpenConnection,
    PrivateConnection,
    Verdict,
)
from raft_over_libp2p.host.resolver import Resolver
from raft_over_libp2p.host.secret_warnings import SecretWarnings
from raft_over_libp2p.host.websocket import WebSocketConnection
from raft_over_libp2p.tls import client_context

_READ_BYTES: Final = 96 * 1024
"""Each read allocates this much. From 128 KiB on, that takes system calls of its own."""
_BACKLOG: Final = 128

_log = logging.getLogger(__name__)


class CannotConnect(OpenConnectionError):
    """No TCP, TLS or WebSocket connection could be made; the message gives the reason."""


class TCPConnection(ReadWriteCloser):
    """One TCP connection. trio turns Nagle's algorithm off."""

    def __init__(self, stream: trio.SocketStream, closed: Callable[[TCPConnection], None]) -> None:
        """Wrap a connected ``stream``; call ``closed`` when this side closes it."""
        self._tcp = stream
        self._stream: trio.abc.Stream = stream
        self._unsent = b""
        self._limit = sockets.UnsentLimit(stream)
        self._flight = FlightLimit()
        self._closed = closed
        self._remote_address = _address_of(stream)

    async def start_tls(self, context: ssl.SSLContext, name: str) -> None:
        """Encrypt all further bytes. The server must have a valid certificate for ``name``."""
        tls = trio.SSLStream(self._tcp, context, server_hostname=name, https_compatible=True)
        self._stream = tls
        try:
            await tls.do_handshake()
        except trio.BrokenResourceError as error:
            cause = error.__cause__
            if isinstance(cause, ssl.SSLCertVerificationError):
                why = cause.verify_message
                raise CannotConnect(f"the certificate is not valid for {name}: {why}") from error
            raise CannotConnect(f"no TLS connection: {cause or error}") from error

    def write_nowait(self, data: bytes) -> bool:
        """Send what the socket takes, and return whether that was all. ``write`` sends the rest."""
        self._unsent += data
        # trio's TLS cannot send without a task switch.
        if self._stream is self._tcp and not self._limit.is_reached:
            self._unsent = sockets.send_nowait(self._tcp, self._unsent)
        return not self._unsent

    async def write(self, data: bytes) -> None:
        """Send ``data``, and return when little of it is left in the socket.

        This yields to other tasks only if the link is too slow, so its duration measures the link.
        """
        await trio.lowlevel.checkpoint_if_cancelled()
        data, self._unsent = self._unsent + data, b""
        self._limit.allow(len(data))
        try:
            while data:
                if size := self._admitted_bytes(len(data)):
                    await self._send(data[:size])
                    data = data[size:]
                else:
                    await trio.sleep(limits.FLIGHT_CHECK_S)
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            raise _connection_lost(error) from error

    def _admitted_bytes(self, size_bytes: int) -> int:
        flight = sockets.flight_of(self._tcp)
        if flight is None:
            return size_bytes
        return self._flight.admit(size_bytes, flight, trio.current_time())

    async def _send(self, data: bytes) -> None:
        if self._stream is self._tcp:
            data = sockets.send_nowait(self._tcp, data)
        if data:
            await self._stream.send_all(data)
        if self._limit.is_reached:
            await self._tcp.wait_send_all_might_not_block()

    async def read(self, n: int | None = None) -> bytes:
        if n == 0:
            return b""
        try:
            return bytes(await self._stream.receive_some(min(n or _READ_BYTES, _READ_BYTES)))
        except trio.ClosedResourceError:
            return b""
        except trio.BrokenResourceError as error:
            raise _connection_lost(error) from error

    async def close(self) -> None:
        self.abort()

    def abort(self) -> None:
        """Close the socket at once."""
        self._tcp.socket.close()
        self._closed(self)

    def get_remote_address(self) -> tuple[str, int] | None:
        return self._remote_address


class TCPTransport(ITransport):
    """Dials and listens on the multiaddrs that name a ``SwarmEndpoint``."""

    def __init__(self, secret: bytes | None = None, previous_secret: bytes | None = None) -> None:
        """Use the private network of ``secret`` (32 bytes), or none.

        Peers that still have only the ``previous_secret`` can be dialled, and can connect.
        """
        self._secret = secret
        self._previous_secret = previous_secret
        self._connections: set[TCPConnection] = set()
        self.resolver = Resolver()
        self.secret_warnings = SecretWarnings()
        self.listen_errno: int | None = None
        self.listen_failure = ""
        """Why the last attempt to listen failed. py-libp2p does not pass this on."""

    async def dial(self, maddr: Multiaddr) -> IRawConnection:
        def warn(mismatch: Mismatch | None) -> None:
            if mismatch is not None:
                self.secret_warnings.dial_failed(without_peer_id(str(maddr)), mismatch)

        connect = partial(self._connect, _endpoint(maddr))
        return RawConnection(await self.enter_network(connect, warn), initiator=True)

    async def enter_network(
        self, connect: Callable[[], Awaitable[ReadWriteCloser]], verdict: Verdict
    ) -> ReadWriteCloser:
        """Return the connection that ``connect`` makes, in the private network if there is one.

        If the remote peer lacks the new secret, ``connect`` is called again for the previous secret.

        Raises:
            ConnectionClosedError: the remote peer lacks both secrets. Raised only if we have two.

        """
        if self._secret is None:
            return OpenConnection(await connect(), verdict)
        if self._previous_secret is None:
            return PrivateConnection(await connect(), self._secret, verdict=verdict)
        of_new_secret: list[Mismatch | None] = []
        try:
            return await _greeted(await connect(), self._secret, of_new_secret.append)
        except ConnectionClosedError:
            # If the first connection was only lost, the other peer may well have the new secret.
            of_both: Verdict = verdict if any(of_new_secret) else lambda _: None
            return await _greeted(await connect(), self._previous_secret, of_both)

    async def _connect(self, endpoint: SwarmEndpoint) -> ReadWriteCloser:
        """Connect to ``endpoint``. Raises ``CannotConnect``."""
        try:
            stream = await self.resolver.connect(endpoint.host, endpoint.port)
        except OSError as error:
            raise CannotConnect(_reason(error)) from error
        tcp = TCPConnection(stream, self._connections.discard)
        self._connections.add(tcp)
        try:
            return await self._upgrade(tcp, endpoint) if endpoint.is_websocket else tcp
        except BaseException:
            tcp.abort()
            raise

    async def _upgrade(self, tcp: TCPConnection, endpoint: SwarmEndpoint) -> ReadWriteCloser:
        if endpoint.tls_name is not None:
            await tcp.start_tls(self._tls_context, endpoint.tls_name)
        websocket = WebSocketConnection(tcp, is_dialled=True)
        try:
            await websocket.upgrade(endpoint)
        except ConnectionClosedError as error:
            raise CannotConnect(str(error)) from error
        return websocket

    @cached_property
    def _tls_context(self) -> ssl.SSLContext:
        """Trusts the authorities of the system, or those in ``SSL_CERT_FILE``, as Go does."""
        return client_context()

    def create_listener(self, handler_function: THandler) -> IListener:
        return TCPListener(handler_function, self)

    def can_dial(self, maddr: Multiaddr) -> bool:
        return endpoint_of(str(maddr)) is not None

    def can_listen(self, maddr: Multiaddr) -> bool:
        return why_cannot_listen(str(maddr)) is None

    def protocols(self) -> list[str]:
        return ["tcp"]

    async def aclose(self) -> None:
        """Close the dialled connections. A cancelled swarm leaves them open."""
        for connection in list(self._connections):
            connection.abort()

    def accept(self, connection: ReadWriteCloser, verdict: Verdict) -> ReadWriteCloser:
        """Return an accepted connection as the swarm uses it: in the private network, if any."""
        if self._secret is None:
            return OpenConnection(connection, verdict)
        return PrivateConnection(
            connection, self._secret, previous_secret=self._previous_secret, verdict=verdict
        )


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
        self._is_websocket = False

    async def listen(self, maddr: Multiaddr) -> None:
        endpoint = _endpoint(maddr)
        self._is_websocket = endpoint.is_websocket
        try:
            sockets = await self._transport.resolver.listen(
                endpoint.host, endpoint.port, backlog=_BACKLOG
            )
        except OSError as error:
            self._transport.listen_failure = _reason(error)
            self._transport.listen_errno = error.errno
            raise OpenConnectionError(f"{maddr}: {_reason(error)}") from error
        self._sockets = list(sockets)
        self.background_nursery.start_soon(self._accept_all)

    def get_addrs(self) -> tuple[Multiaddr, ...]:
        suffix = "/ws" if self._is_websocket else ""
        return tuple(Multiaddr(_bound(listener.socket) + suffix) for listener in self._sockets)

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
        warnings, (host, _) = self._transport.secret_warnings, _address_of(stream) or ("", 0)
        mismatches: list[Mismatch] = []

        def judge(mismatch: Mismatch | None) -> None:
            if mismatch is None:
                warnings.accepted(host)
            else:
                mismatches.append(mismatch)

        with trio.CancelScope() as scope:
            connection = TCPConnection(stream, closed=lambda _: scope.cancel())
            carrier: ReadWriteCloser = connection
            if self._is_websocket:
                carrier = WebSocketConnection(connection, is_dialled=False)
            try:
                await self._handler(self._transport.accept(carrier, judge))
            except Exception as error:  # noqa: BLE001 - one peer must not end the swarm
                _log.debug("inbound connection failed: %s", error)
            finally:
                connection.abort()
        if mismatches and host:
            await warnings.refused(host, mismatches[0])


async def _greeted(carrier: ReadWriteCloser, secret: bytes, verdict: Verdict) -> PrivateConnection:
    """Return ``carrier`` in the private network of ``secret``, or close it if the remote peer lacks that."""
    private = PrivateConnection(carrier, secret, verdict=verdict)
    try:
        await private.greet()
    except BaseException:
        await carrier.close()
        raise
    return private


def _connection_lost(error: Exception) -> ConnectionClosedError:
    reason = error.__cause__ or error
    return ConnectionClosedError(f"TCP connection lost: {reason}", transport="tcp")


def _endpoint(maddr: Multiaddr) -> SwarmEndpoint:
    endpoint = endpoint_of(str(maddr))
    if endpoint is None:
        raise OpenConnectionError(f"{maddr} has no host and TCP port")
    return endpoint


def _bound(listening: trio.socket.SocketType) -> str:
    host, port = listening.getsockname()[:2]
    return f"/{'ip6' if ':' in host else 'ip4'}/{host}/tcp/{port}"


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
