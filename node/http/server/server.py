"""The HTTP server of the API: listens, limits the number of connections, and stops in order.

The sockets are bound before the daemon starts anything else, so a busy port is an ordinary error.
"""

import logging
import socket
import ssl
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field, replace
from errno import EADDRINUSE
from functools import partial
from typing import Final, Self

import trio
from starlette.responses import Response
from starlette.types import ASGIApp, Receive, Scope, Send
from trio import TaskStatus

from node import limits
from node.accounts import account_of
from node.api.pin_query import PEER_HEADER, PEER_PATH
from node.config.endpoint import TCPEndpoint, parse_endpoint
from node.config.settings import APIConfig
from node.errors import ConfigError, ExitCode, NodeError
from node.http.errors import RETRY_SOON, APIError, Failure
from node.http.read_places import ReadPlaces
from node.http.server.binding import Address, Binding, Hosts, is_local
from node.http.server.connection import ClientStream, Connection, Scheme
from node.http.server.request_log import Client, RequestLog

_log = logging.getLogger(__name__)

_PEER_HEADER: Final = PEER_HEADER.lower().encode()
_SETTLING_TURNS: Final = 8
"""Turns of the event loop in which a read that is being refused becomes idle. A full server accepts one
connection in a turn, so this also limits the connections that are not counted yet."""


@dataclass(slots=True)
class APIServer:
    """The listening sockets and their connections."""

    config: APIConfig
    bindings: list[Binding]
    tls: ssl.SSLContext | None
    max_connections: int
    peer_id: str = ""
    """The peer that this server belongs to. It refuses a request that is meant for another one."""
    log: RequestLog = field(init=False)
    _app: ASGIApp = field(init=False)
    """Answers requests while the server runs."""
    _connections: dict[ClientStream, Connection] = field(default_factory=dict)
    _waiting: dict[ClientStream, float] = field(default_factory=dict)
    """Clients that the server waits for, and when it gives up. The longest wait is first."""
    _accept_stream: Callable[[Client, trio.abc.Stream], None] | None = None
    """Serves a libp2p stream while the server runs."""
    _has_started: trio.Event = field(default_factory=trio.Event)
    _read_places: ReadPlaces = field(init=False)
    """A reload replaces the application while reads go on, so the server must keep their count."""

    def __post_init__(self) -> None:
        self._read_places = ReadPlaces(self.max_connections)
        self.log = RequestLog(is_of_proxy=self.config.section == "api.ipfsproxy")

    @classmethod
    def bind(
        cls,
        config: APIConfig,
        *,
        max_connections: int = limits.MAX_API_CONNECTIONS,
        hosts: Hosts | None = None,
    ) -> Self:
        """Listen on every address of ``config``. The lookup of a name that is not in ``hosts`` blocks.

        Raises:
            NodeError: an address is taken, or not one of this machine.
            ConfigError: an address or the certificate is malformed, or other machines could use the
                API without a password.

        """
        tls = _tls_context(config)
        with ExitStack() as undo:
            bound = []
            for multiaddr in config.listen_multiaddrs:
                bound.append(_listen(multiaddr, config, hosts or {}))
                undo.callback(bound[-1].close)
                _check_access(config, multiaddr, bound[-1])
            undo.pop_all()
        return cls(config, bound, tls, max_connections)

    @property
    def urls(self) -> list[str]:
        """The URLs of the API."""
        scheme = "https" if self.tls else "http"
        return [bound.url(scheme) for bound in self.bindings]

    def prepare(self, config: APIConfig) -> Callable[[ASGIApp], None]:
        """Check new settings. The returned function makes them and an application for them effective.

        The addresses stay the same. Open connections keep their encryption and their time limits, but
        their next requests go to the new application, which checks the new passwords. A running request
        loses its connection if its user has lost the password or the role, or if it began without a
        password and the API now needs one.

        Raises:
            ConfigError: as :meth:`bind` does.

        """
        tls = _tls_context(config)
        for multiaddr, bound in zip(self.config.listen_multiaddrs, self.bindings, strict=True):
            _check_access(config, multiaddr, bound)

        def use(app: ASGIApp) -> None:
            listening = self.config.listen_multiaddrs
            self.config, self.tls = replace(config, listen_multiaddrs=listening), tls
            self._app = app
            users = config.users
            for connection in self._connections.values():
                connection.drop_if_revoked(users)

        return use

    def close(self) -> None:
        """Close the listening sockets."""
        for bound in self.bindings:
            bound.close()

    async def run(
        self,
        app: ASGIApp,
        stop: trio.Event,
        *,
        task_status: TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Serve ``app`` until ``stop`` is set. Current requests then have ``API_GRACE_S`` to finish."""
        self._app = app
        async with trio.open_nursery() as connections:
            self._accept_stream = partial(
                connections.start_soon, partial(self._serve, "libp2p", None)
            )
            async with trio.open_nursery() as accepting:
                accepting.start_soon(self._read_places.run)
                await self._accept(self.bindings, accepting, connections)
                self._has_started.set()
                task_status.started()
                await stop.wait()
                accepting.cancel_scope.cancel()
            self._accept_stream = None
            connections.cancel_scope.deadline = trio.current_time() + limits.API_GRACE_S
            for connection in self._connections.values():
                connection.stop()

    async def run_early(self, app: ASGIApp, is_for_app: Callable[[str], bool]) -> None:
        """Accept clients before :meth:`run`, and pass a request to ``app`` if ``is_for_app(path)``.

        Other requests wait, and then go to the application of :meth:`run`.
        """

        async def answer(scope: Scope, receive: Receive, send: Send) -> None:
            if is_for_app(scope["path"]):
                await app(scope, receive, send)
            else:
                await self._has_started.wait()
                await self._app(scope, receive, send)

        self._app = answer
        async with trio.open_nursery() as connections:
            with ExitStack() as stack:  # A listener closes its socket when it ends.
                copies = [
                    replace(b, socket=stack.enter_context(b.socket.dup())) for b in self.bindings
                ]
                async with trio.open_nursery() as accepting:
                    await self._accept(copies, accepting, connections)
                    await self._has_started.wait()
                    accepting.cancel_scope.cancel()

    async def _accept(
        self, bindings: list[Binding], accepting: trio.Nursery, connections: trio.Nursery
    ) -> None:
        for bound in bindings:
            # If the process has no free file descriptor, trio waits and tries again.
            await accepting.start(
                partial(
                    trio.serve_listeners,
                    partial(self._serve_socket, bound.address),
                    [BatchListener(bound.socket, self._accept_batch_size)],
                    handler_nursery=connections,
                )
            )

    async def serve_stream(self, stream: trio.abc.Stream, peer_id: str) -> None:
        """Serve a libp2p stream that the peer ``peer_id`` opened, if the server runs.

        Returns at once. The server closes the stream.
        """
        if self._accept_stream is None:
            await trio.aclose_forcefully(stream)
        else:
            self._accept_stream(Client(peer_id), stream)

    def _accept_batch_size(self) -> int:
        """Return a small part of the free connections, because new ones are counted with a delay."""
        return (self.max_connections - len(self._connections)) // 16

    async def _serve_socket(self, address: Address, stream: trio.SocketStream) -> None:
        sender = _client_of(stream, address)
        if self.tls is None:
            await self._serve("http", address, sender, stream)
        else:
            secured = trio.SSLStream(stream, self.tls, server_side=True, https_compatible=True)
            await self._serve("https", address, sender, secured)

    async def _serve(
        self, scheme: Scheme, address: Address | None, sender: Client, stream: trio.abc.Stream
    ) -> None:
        app: ASGIApp = partial(self._answer, sender)
        if not await self._make_room():
            busy = APIError(503, "too many requests at once", headers=RETRY_SOON)
            app = Failure.of(busy).response()
        client = ClientStream(stream, self._waiting)
        connection = Connection(
            client, app, self.config, scheme, address, partial(self.log.add, sender)
        )
        self._connections[client] = connection
        try:
            await connection.run()
        except Exception:  # noqa: BLE001 - one connection must not stop the server
            _log.exception("a connection to the API failed")
        finally:
            self._connections.pop(client, None)

    async def _make_room(self) -> bool:
        """Drop clients that the server waits for, if a new one needs that. Return whether there is room.

        Connections that are idle after a read go first, and before the server is full. Other idle ones go
        next, unless they are so few that they may be new clients. So a burst of reads displaces no upload.
        """
        for_reads = self._read_places.max_connections
        for _ in range(_SETTLING_TURNS):
            if (excess := len(self._connections) + 1 - for_reads) <= 0:
                return True
            idle = [client for client in self._waiting if client.is_idle]
            has_dropped = self._drop([each for each in idle if each.has_read_content][:excess])
            if has_dropped or len(self._connections) < self.max_connections:
                return True
            if len(idle) > (self.max_connections - for_reads) // 4:
                return self._drop(idle[:1])
            # A cancellation here would leave the new client's stream open.
            await trio.lowlevel.cancel_shielded_checkpoint()
        return self._drop(list(self._waiting)[:1])

    def _drop(self, clients: list[ClientStream]) -> bool:
        for client in clients:
            del self._waiting[client]
            self._connections.pop(client, None)
            client.drop()
        return bool(clients)

    async def _answer(self, sender: Client, scope: Scope, receive: Receive, send: Send) -> None:
        scope["state"].update(read_places=self._read_places, account=sender.account)
        await self._app_for(scope)(scope, receive, send)

    def _app_for(self, scope: Scope) -> ASGIApp:
        """Return the application, unless the request is for another peer, or only asks which peer this is."""
        for name, value in scope["headers"]:
            if name == _PEER_HEADER and self.peer_id:
                if value != self.peer_id.encode():
                    problem = "another peer answers at this address, so nothing was done"
                    return Failure.of(APIError(421, problem)).response()
                if scope["path"] == PEER_PATH:
                    return Response(status_code=204)
        return self._app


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


def _client_of(stream: trio.SocketStream, listening_at: Address) -> Client:
    """Return who has connected. The kernel knows the account only while the client's socket is open."""
    path, port = listening_at
    try:
        name = stream.socket.getpeername()
    except OSError:  # The client has gone.
        return Client("unknown")
    if port is not None:
        path = f"[{name[0]}]:{name[1]}" if ":" in name[0] else f"{name[0]}:{name[1]}"
    return Client(path, account_of(stream.socket) if is_local(listening_at) else None)


def _check_access(config: APIConfig, multiaddr: str, bound: Binding) -> None:
    endpoint = parse_endpoint(multiaddr)
    if isinstance(endpoint, TCPEndpoint) and endpoint.tls_name and config.ssl_cert_file is None:
        problem = f"{multiaddr} asks for TLS, but there is no certificate for this port"
        raise ConfigError(config.section, config.listen_key, problem)
    if config.users or config.is_open or is_local(bound.address):
        return
    raise ConfigError(
        config.section,
        multiaddr,
        "other machines could change the cluster without a password. Set "
        f"{config.section}.basic_auth_credentials or consensus.raft_node.api_users in service.json, or "
        "allow this with consensus.raft_node.api_without_password.",
    )


def _tls_context(config: APIConfig) -> ssl.SSLContext | None:
    if config.ssl_cert_file is None:
        return None
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    try:
        context.load_cert_chain(config.ssl_cert_file, config.ssl_key_file)
    except (OSError, ValueError) as error:  # A path with a zero byte causes ValueError.
        problem = f"{config.ssl_cert_file}: {error}"
        raise ConfigError(config.section, "ssl_cert_file", problem) from error
    return context


def _listen(multiaddr: str, config: APIConfig, hosts: Hosts) -> Binding:
    try:
        endpoint = parse_endpoint(multiaddr)
    except ValueError as error:
        raise ConfigError(config.section, config.listen_key, str(error)) from error
    try:
        return Binding.listen(endpoint, hosts.get(multiaddr))
    except OSError as error:
        remedy = (
            "Stop the program that uses it, or choose" if error.errno == EADDRINUSE else "Choose"
        )
        option = "--api-listen or " if config.section == "api.restapi" else ""
        raise NodeError(
            f"the API cannot listen on {multiaddr}: {error.strerror}. {remedy} another address with "
            f"{option}{config.section}.{config.listen_key} in service.json.",
            ExitCode.USAGE,
        ) from error
