"""Connections and streams of a py-libp2p host.

Most py-libp2p types are used only in this module. Errors of a stream are raised as
:class:`StreamBroken`, and failures to connect or to open a stream as :class:`PeerUnreachable`.

The numbers of faults are those in docs/internals/upstream.md. Every call may be cancelled, and no other
stream of the connection notices that. For py-libp2p's own muxers, ``transport.stock_streams`` sees to this.
"""

import logging
import math
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, contextmanager, suppress
from functools import lru_cache, partial
from typing import Any, Final, Protocol, TypeAlias, cast

import trio
from libp2p.abc import IHost, IMuxedConn, IMuxedStream, INetConn, INetStream, INetwork, INotifee
from libp2p.connection_types import ConnectionType
from libp2p.custom_types import TProtocol
from libp2p.network.swarm import Swarm
from libp2p.peer.id import ID
from libp2p.peer.peerinfo import PeerInfo
from libp2p.peer.peerstore import PeerStoreError
from libp2p.stream_muxer.exceptions import MuxedStreamEOF
from libp2p.stream_muxer.mplex.mplex import Mplex
from multiaddr import Multiaddr

from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.transport.boundary import Boundary, describe
from raft_over_libp2p.transport.host_checks import (
    CLOSE_TIMEOUT_S,
    NO_MPLEX,
    NO_PROOF,
    prepare_host,
    proves_peer_id,
)
from raft_over_libp2p.transport.host_claims import HostClaim
from raft_over_libp2p.transport.negotiation import Negotiation, NegotiationFailed
from raft_over_libp2p.transport.priority import Priority
from raft_over_libp2p.transport.stock_streams import (
    StockStream,
    close_stock_connection,
    open_stock_stream,
    stock_shows_life,
)
from raft_over_libp2p.types import ServerID

RAFT_PROTOCOL: Final = TProtocol("/raft/1.0.0/rpc")
"""go-libp2p-raft's protocol ID."""

_READ_BYTES: Final = 256 * 1024
_OPEN_AGAIN_S: Final = 0.05

_log = logging.getLogger(__name__)


class StreamBroken(Exception):
    """The stream is unusable."""


class StreamRefused(StreamBroken):
    """The peer rejected the protocol, and ignored everything that was written."""


class PeerUnreachable(Exception):
    """No connection or no stream to the peer could be opened."""


class NotServed(PeerUnreachable):
    """The peer does not support the protocol, so no stream was opened."""


_UNREACHABLE: Final = Boundary(
    lambda error: error if isinstance(error, PeerUnreachable) else PeerUnreachable(describe(error))
)

Host: TypeAlias = IHost | AbstractAsyncContextManager[IHost]
"""A running host, or a context manager that runs one."""

Changed: TypeAlias = Callable[[ServerID, bool], None]
"""Called when a connection to the peer was opened (True) or closed (False)."""


class Dial(Protocol):
    """Connects a host to a peer."""

    async def __call__(self, peer: ServerID, timeout_s: float) -> None:
        """Connect within ``timeout_s``.

        Raises:
            PeerUnreachable: the connection failed.

        """
        ...


class RaftStream:
    """A stream. One task may read from it while another one writes to it.

    This uses the muxed stream directly, because py-libp2p's wrapper adds two locks to each
    operation.
    """

    def __init__(
        self,
        stream: INetStream | IMuxedStream,
        host: HostAdapter,
        protocol: str,
        negotiation: Negotiation | None = None,
    ) -> None:
        """Wrap ``stream``, which belongs to ``host`` and carries ``protocol``.

        With ``negotiation``, the protocol is negotiated together with the first message, and the
        first ``read`` processes the response. Otherwise it is negotiated already.
        """
        self._stream: INetStream | IMuxedStream | StockStream = stream
        self._negotiation = negotiation
        self._early = b""
        """Data that came with the response to the negotiation."""
        self._muxed: Any = getattr(stream, "muxed_stream", stream)
        self._is_stock = _is_stock(stream.muxed_conn)
        if self._is_stock:
            self._stream = self._muxed = StockStream(cast("INetStream", stream), host.swarm)
        else:
            self._muxed.protocol = protocol
        self._host = host
        self._is_closed = False
        self.peer = _server_id(stream.muxed_conn.peer_id)
        self._boundary = _boundary_of(self.peer)

    def set_priority(self, priority: Priority) -> None:
        """Set the priority of later writes. py-libp2p's own muxers have no priorities."""
        if not self._is_stock:
            self._muxed.priority = priority

    def enlarge_window(self) -> None:
        """Let the peer send a long answer without a pause. With py-libp2p's own muxers this does nothing."""
        if not self._is_stock:
            self._muxed.enlarge_window()

    async def read(self) -> bytes:
        """Return at least one byte, or nothing at the end of the stream.

        py-libp2p also reports a broken connection as the end of the stream (fault 9). So an end
        within a message is an error.

        Raises:
            StreamRefused: the peer does not support the protocol.
            StreamBroken: the stream was reset, or its connection ended.

        """
        if self._negotiation is not None:
            await self._until_negotiated()
        if self._early:
            data, self._early = self._early, b""
            return data
        return await self._receive()

    async def read_into(self, consume: Callable[[bytes], bool]) -> bool:
        """Pass the next data to ``consume``. Return False at the end of the stream.

        While ``consume`` returns True, it may get further data without waking this task. Errors are those
        of :meth:`read` and of ``consume``.
        """
        is_direct = not self._is_stock and self._negotiation is None and not self._early
        if is_direct and await self._muxed.pass_on(consume):
            return True
        if data := await self.read():
            consume(data)
        return bool(data)

    async def negotiate(self) -> None:
        """Propose the protocol now, and wait until the peer accepts it. Otherwise reset the stream.

        Errors are those of :meth:`read`.
        """
        try:
            await self.write(cast("Negotiation", self._negotiation).opening, math.inf)
            await self._until_negotiated()
        finally:
            if self._negotiation is not None:
                await self.reset()
        if self._negotiation is not None:
            raise StreamBroken("the stream ended before the peer accepted the protocol")

    async def _until_negotiated(self) -> None:
        while self._negotiation is not None and (data := await self._receive()):
            if (beyond := self._agreed(self._negotiation, data)) is not None:
                self._negotiation, self._early = None, beyond

    async def _receive(self) -> bytes:
        with self._boundary:
            try:
                data: bytes = await self._muxed.read(_READ_BYTES)
            except MuxedStreamEOF, EOFError:
                return b""
        return data

    def _agreed(self, negotiation: Negotiation, data: bytes) -> bytes | None:
        try:
            return negotiation.take(data)
        except NegotiationFailed as error:
            if not error.is_known_refusal:
                raise StreamBroken(str(error)) from error
            self._host.does_not_serve(self.peer, negotiation.protocol)
            raise StreamRefused(str(error)) from error

    async def write(self, data: bytes, timeout_s: float) -> None:
        """Write all of ``data`` to the connection.

        Raises:
            StreamBroken: the stream ended, or the write took longer than ``timeout_s``. Then the
                stream is unusable.

        """
        with trio.move_on_after(timeout_s), self._boundary:
            await self._muxed.write(data)
            return
        raise StreamBroken(f"{self.peer} accepted no data for {timeout_s:g} s")

    def write_nowait(self, data: bytes) -> bool:
        """Write all of ``data`` if that is possible without waiting, else return False.

        Do not call this during :meth:`write`. It always returns False with py-libp2p's own muxer.
        """
        return not self._is_stock and self._muxed.write_nowait(data)

    async def reset(self) -> None:
        """Close both sides of the stream immediately. The peer may lose data that it has not read.

        Does nothing after :meth:`close`, so that the written data arrives.
        """
        if not self._is_closed:
            await _close(self._stream.reset, self.peer, shield=not self._is_stock)

    async def close_write(self) -> None:
        """Tell the peer that no more data follows. Its data can still be read."""
        await _close(self._muxed.close_write, self.peer)

    async def close(self) -> None:
        """Close this side of the stream, and discard further data from the peer.

        py-libp2p's own muxer does not discard the data (fault 18).
        """
        self._is_closed = True
        if not self._is_stock:
            self._muxed.stop_reading()
        await _close(self._stream.close, self.peer, shield=not self._is_stock)


class HostAdapter:
    """Adapts a py-libp2p host to the transport. Peers are identified by server ID."""

    def __init__(self, host: IHost, dial: Dial | None = None) -> None:
        """Create an adapter. ``dial`` replaces the host's own way to connect to a peer.

        Raises:
            LocalProtocolError: the host prefers mplex.

        """
        self.swarm = cast("Swarm", host.get_network())
        self._guard = prepare_host(self.swarm)
        self.server_id = ServerID(str(host.get_id()))
        """The host's peer ID."""
        self._host = host
        self._dial = dial or self._dial_by_host
        self._notifee: _Notifee | None = None

    @property
    def is_private(self) -> bool:
        """Whether the host is known to accept only peers that have the cluster's secret."""
        return bool(getattr(self._host, "is_private", False))

    async def dial_at(
        self, peer: ServerID, addresses: Sequence[Multiaddr], timeout_s: float
    ) -> None:
        """Connect to ``peer`` at ``addresses``, or at those that the host knows.

        Raises:
            PeerUnreachable: the connection failed within ``timeout_s``.

        """
        # The host in raft_over_libp2p.host has a faster dialler.
        await getattr(self._host, "dial", self._dial_by_host)(peer, timeout_s, addresses)

    def open_to(self, changed: Changed) -> None:
        """Start, and call ``changed`` for each connection that is opened or closed."""

        def on_change(peer: ServerID, came: bool) -> None:  # noqa: FBT001
            if not came and not self.is_connected(peer):
                # Another program may be started with this peer ID, and serve other protocols.
                self._host.get_peerstore().clear_protocol_data(_peer_id(peer))
            changed(peer, came)

        self._notifee = _Notifee(on_change)
        self.swarm.register_notifee(self._notifee)

    def close(self) -> None:
        """Stop. This does not close the host."""
        if self._notifee is not None:
            self.swarm.remove_notifee(self._notifee)
            self._notifee.changed = lambda _peer, _came: None
            self._notifee = None

    def serve(
        self,
        handler: Callable[[RaftStream], Awaitable[None]],
        protocol: str = RAFT_PROTOCOL,
    ) -> None:
        """Call ``handler`` for each inbound stream of ``protocol``, in place of an earlier handler.

        A stream whose connection proves no peer ID is reset.
        """

        async def serve_stream(net_stream: INetStream) -> None:
            stream = RaftStream(net_stream, self, protocol)
            if not proves_peer_id(net_stream.muxed_conn):
                await stream.reset()
                return
            try:
                await handler(stream)
            except Exception:  # noqa: BLE001 - see below
                # An exception in a stream handler would stop the whole host (fault 1).
                _log.exception(
                    "the handler of %s failed on a stream from %s", protocol, stream.peer
                )
                await stream.reset()

        # The host in raft_over_libp2p.host can pass muxed streams without py-libp2p's wrapper, which takes
        # several times as long as a call.
        register = getattr(self._host, "set_bare_stream_handler", self._host.set_stream_handler)
        register(TProtocol(protocol), serve_stream)

    @contextmanager
    def serving(
        self,
        handler: Callable[[RaftStream], Awaitable[None]],
        protocol: str,
        *,
        is_default: bool = False,
    ) -> Iterator[None]:
        """Call ``handler`` for each inbound stream of ``protocol`` until the block ends.

        If several blocks of one host serve a protocol, the oldest one gets the streams. A handler that the
        program registers later stays in place. With ``is_default``, an earlier one does, too.
        """
        registered, handlers = self._guard.serving.get(protocol, (None, []))
        if not handlers and not (is_default and self.handler_of(protocol)):
            self.serve(partial(_pass_to_first, handlers), protocol)
            registered = self.handler_of(protocol)
        self._guard.serving[protocol] = registered, handlers
        handlers.append(handler)
        try:
            yield
        finally:
            handlers.remove(handler)
            if not handlers and registered and self.handler_of(protocol) is registered:
                self.stop_serving(protocol)

    def new_claim(self) -> HostClaim:
        """Return a claim on this host for one Raft server. It is not held yet."""
        return HostClaim(self.server_id, self._guard.claims)

    def handler_of(self, protocol: str) -> object:
        """Return the host's handler of ``protocol``, or None. Use it only to compare handlers."""
        return self._host.get_mux().handlers.get(TProtocol(protocol))

    def set_members(self, members: Collection[ServerID]) -> None:
        """Pass the members to the host, if it limits the streams of other peers."""
        tell = getattr(self._host, "set_members", None)
        if tell is not None:
            tell({str(member) for member in members})

    def stop_serving(self, protocol: str = RAFT_PROTOCOL) -> None:
        """Reject new inbound streams of ``protocol``."""
        self._host.remove_stream_handler(TProtocol(protocol))

    def protocols(self, peer: ServerID) -> Collection[str]:
        """Return the protocols that ``peer`` supports according to identify, if known."""
        try:
            return self._host.get_peerstore().get_protocols(_peer_id(peer))
        except PeerStoreError, PeerUnreachable:
            return ()

    def is_connected(self, peer: ServerID) -> bool:
        """Tell whether the host has a connection to ``peer``."""
        try:
            return any(not connection.is_closed for connection in self._connections(peer))
        except PeerUnreachable:
            return False

    def connections_to(self, peer: ServerID) -> frozenset[object]:
        """Return the open connections to ``peer``, for a caller that must notice a new one."""
        return frozenset(each for each in self._connections(peer) if not each.is_closed)

    async def connect(self, peer: ServerID, timeout_s: float) -> None:
        """Connect to ``peer`` unless it is connected.

        Raises:
            PeerUnreachable: the connection failed within ``timeout_s``.

        """
        _peer_id(peer)  # The ID of a member in the log may be invalid.
        if not self.is_connected(peer):
            with _UNREACHABLE:  # The program's own ``dial`` may pass on an error of py-libp2p.
                await self._dial(peer, timeout_s)

    async def open_stream(
        self,
        peer: ServerID,
        timeout_s: float,
        protocol: str = RAFT_PROTOCOL,
        *,
        is_lazy: bool = True,
    ) -> RaftStream:
        """Open a stream of ``protocol`` to ``peer``, and connect if necessary.

        With ``is_lazy`` and the muxer in ``raft_over_libp2p.host``, this does not wait if the peer is
        known to support the protocol (see ``transport.negotiation``).

        Raises:
            NotServed: the peer does not support ``protocol``.
            PeerUnreachable: no stream could be opened within ``timeout_s``.

        """
        what = "Raft stream" if protocol == RAFT_PROTOCOL else f"stream of {protocol}"
        stream = await self._open_lazily(peer, protocol) if is_lazy else None
        if stream is not None:
            return stream
        deadline = trio.current_time() + timeout_s
        failure = f"timed out opening a {what} after {timeout_s:g} s"
        while (left_s := time_left_s(deadline)) > 0:
            await self.connect(peer, left_s)
            with trio.move_on_at(deadline):
                stream = await self._open_lazily(peer, protocol) if is_lazy else None
                if stream is not None:
                    return stream
                try:
                    stream = await self._open_newest(peer, protocol)
                except StreamBroken as error:
                    # The connection is full, or broken and still listed (fault 16).
                    failure = f"no {what}: {error}"
                    await trio.sleep(_OPEN_AGAIN_S)
                    continue
                try:
                    await stream.negotiate()
                except StreamBroken as error:
                    kind = NotServed if isinstance(error, StreamRefused) else PeerUnreachable
                    raise kind(f"no {what}: {error}") from error
                return stream
        raise PeerUnreachable(failure)

    async def _open_newest(self, peer: ServerID, protocol: str) -> RaftStream:
        """Open a stream on the newest connection. An older one may be dead without a sign of it.

        The host's ``new_stream`` must not be cancelled, and logs an error for each refused protocol.
        """
        connections = [each for each in self._connections(peer) if not each.is_closed]
        if not connections:
            raise StreamBroken("the connection was closed")
        usable = [each for each in reversed(connections) if not isinstance(each.muxed_conn, Mplex)]
        if not usable:
            raise PeerUnreachable(f"the peer connected with mplex, and {NO_MPLEX}")
        if not (usable := [each for each in usable if proves_peer_id(each.muxed_conn)]):
            raise PeerUnreachable(NO_PROOF)
        connection = min(usable, key=is_relayed)
        opened: INetStream | IMuxedStream
        with _boundary_of(peer):
            if _is_stock(connection.muxed_conn):
                opened = await open_stock_stream(connection, self.swarm)
                opened.set_protocol(TProtocol(protocol))
            else:
                opened = await connection.muxed_conn.open_stream()
        return RaftStream(opened, self, protocol, Negotiation(protocol))

    async def _open_lazily(self, peer: ServerID, protocol: str) -> RaftStream | None:
        peer_id = _peer_id(peer)
        for connection in self._connections(peer):
            muxed_conn = connection.muxed_conn
            if _is_stock(muxed_conn) or muxed_conn.is_closed:
                continue
            if not self._host.get_peerstore().supports_protocols(peer_id, [protocol]):
                return None
            try:
                with _UNREACHABLE:
                    muxed = await muxed_conn.open_stream()
            except PeerUnreachable:
                continue
            negotiation = Negotiation(protocol)
            cast("Any", muxed).prepend(negotiation.opening)
            return RaftStream(muxed, self, protocol, negotiation)
        return None

    def does_not_serve(self, peer: ServerID, protocol: str) -> None:
        """Record that ``peer`` does not support ``protocol``."""
        with suppress(PeerStoreError):
            self._host.get_peerstore().remove_protocols(_peer_id(peer), [protocol])

    def can_ping(self, peer: ServerID) -> bool:
        """Tell whether all connections to ``peer`` have a muxer that can ping."""
        return not any(_is_stock(each.muxed_conn) for each in self._connections(peer))

    async def close_dead_connections(self, peer: ServerID, within_s: float) -> bool:
        """Ping ``peer`` on each connection, and close the connections without a response.

        Returns whether a connection was closed.
        """
        closed: list[INetConn] = []

        async def ask(connection: INetConn) -> None:
            shows_life = getattr(connection.muxed_conn, "shows_life", None)
            close: Callable[[], Awaitable[None]] = connection.close
            if shows_life is None:
                shows_life = partial(stock_shows_life, connection, self.swarm)
                close = partial(close_stock_connection, connection, self.swarm)
            if not await shows_life(within_s) and not connection.is_closed:
                closed.append(connection)
                await _close(close, peer)

        async with trio.open_nursery() as nursery:
            for connection in self._connections(peer):
                nursery.start_soon(ask, connection)
        return bool(closed)

    def _connections(self, peer: ServerID) -> list[INetConn]:
        """Return the connections to ``peer``, with those through a relay last."""
        return sorted(self.swarm.get_connections(_peer_id(peer)), key=is_relayed)

    async def _dial_by_host(
        self, peer: ServerID, timeout_s: float, addresses: Sequence[Multiaddr] = ()
    ) -> None:
        peer_id = _peer_id(peer)
        info = PeerInfo(peer_id, addresses or self._addresses(peer_id))
        # After a failed attempt, py-libp2p blocks the peer for 60 s (fault 3), also for the program.
        self.swarm.unblock_peer(peer_id)
        try:
            # py-libp2p's own timeouts do not work (fault 4).
            with trio.move_on_after(timeout_s), _UNREACHABLE:
                await self._host.connect(info)
                return
        finally:
            self.swarm.unblock_peer(peer_id)
        raise PeerUnreachable(f"timed out connecting after {timeout_s:g} s")

    def _addresses(self, peer_id: ID) -> list[Multiaddr]:
        try:
            return list(self._host.get_peerstore().addrs(peer_id))
        except PeerStoreError as error:
            raise PeerUnreachable("no addresses known") from error


class _Notifee(INotifee):
    """Reports new and closed connections."""

    def __init__(self, changed: Changed) -> None:
        self.changed = changed

    async def connected(self, network: INetwork, conn: INetConn) -> None:  # noqa: ARG002
        self.changed(ServerID(str(conn.muxed_conn.peer_id)), True)  # noqa: FBT003

    async def disconnected(self, network: INetwork, conn: INetConn) -> None:  # noqa: ARG002
        self.changed(ServerID(str(conn.muxed_conn.peer_id)), False)  # noqa: FBT003

    async def opened_stream(self, network: INetwork, stream: INetStream) -> None:
        pass

    async def closed_stream(self, network: INetwork, stream: INetStream) -> None:
        pass

    async def listen(self, network: INetwork, multiaddr: Multiaddr) -> None:
        pass

    async def listen_close(self, network: INetwork, multiaddr: Multiaddr) -> None:
        pass


async def _pass_to_first(
    handlers: Sequence[Callable[[RaftStream], Awaitable[None]]], stream: RaftStream
) -> None:
    # The last block may have ended while the stream's protocol was negotiated.
    await (handlers[0](stream) if handlers else stream.reset())


async def _close(
    close: Callable[[], Awaitable[None]], peer: ServerID, *, shield: bool = False
) -> None:
    """Call ``close`` for a stream or a connection to ``peer``, for at most a second."""
    with trio.move_on_after(CLOSE_TIMEOUT_S, shield=shield):
        try:
            with _boundary_of(peer):
                await close()
        except StreamBroken as error:
            _log.debug("while closing: %s", error)


def _is_stock(connection: IMuxedConn) -> bool:
    """Tell whether ``connection`` has a muxer of py-libp2p, and not that of ``raft_over_libp2p.host``."""
    return not getattr(connection, "is_write_cancel_safe", False)


def is_relayed(connection: INetConn | IMuxedConn) -> bool:
    """Tell whether ``connection`` passes through a relay."""
    return connection.get_connection_type() is ConnectionType.RELAYED


@lru_cache(maxsize=1024)
def _boundary_of(peer: ServerID) -> Boundary:
    return Boundary(lambda error: StreamBroken(f"stream to {peer} lost: {describe(error)}"))


@lru_cache(maxsize=1024)
def _server_id(peer_id: ID) -> ServerID:
    return ServerID(str(peer_id))


@lru_cache(maxsize=1024)
def _peer_id(peer: ServerID) -> ID:
    with Boundary(lambda _: PeerUnreachable(f"{peer!r} is not a peer ID")):
        return ID.from_base58(peer)
