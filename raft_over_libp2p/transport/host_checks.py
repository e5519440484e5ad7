"""Checks a host before its first use, and keeps the errors of its streams and connections from ending it."""

import logging
from collections.abc import Awaitable, Callable
from typing import Any, Final, cast

import trio
from libp2p.abc import IMuxedConn, INetStream
from libp2p.custom_types import StreamHandlerFn
from libp2p.network.swarm import Swarm
from libp2p.security.insecure.transport import InsecureSession
from libp2p.security.tls.certificate import LIBP2P_EXTENSION_OID
from libp2p.security.tls.io import TLSReadWriter
from libp2p.stream_muxer.mplex.mplex import MPLEX_PROTOCOL_ID
from libp2p.transport.websocket.transport import WebsocketTransport

from raft_over_libp2p.errors import LocalProtocolError
from raft_over_libp2p.transport.boundary import Boundary, describe
from raft_over_libp2p.transport.host_claims import HostClaim
from raft_over_libp2p.transport.stream_rate import StreamRate

CLOSE_TIMEOUT_S: Final = 1.0
"""Timeout to reset a stream or to close a connection."""
NO_MPLEX: Final = "py-libp2p's mplex cannot write to a stream while a read waits"
NO_PROOF: Final = (
    "the peer's connection proves no peer ID, because it is plaintext, or TLS without libp2p's "
    "certificate; give both hosts Noise or TLS in sec_opt"
)
BUILT_IN: Final = ("/ipfs/id/", "/ipfs/ping/")
"""The protocols that py-libp2p serves by itself."""
_WARNINGS_PER_S: Final = 1
_WARNINGS_BURST: Final = 64
"""Warnings about failed streams. A peer can make a handler fail as often as it can open a stream."""

_log = logging.getLogger(__name__)


class StreamGuard:
    """A swarm's stream handler that resets the stream when ``handler`` fails.

    An exception that leaves a stream handler ends the whole host (upstream fault 1). py-libp2p's own
    negotiation raises on a protocol name that is not UTF-8, on a handler that was just removed, and on
    some errors of the connection.

    Each host has one guard, so the guard also keeps what the Raft servers of that host must share.
    """

    def __init__(self, handler: StreamHandlerFn, *, guards_program: bool) -> None:
        """Without ``guards_program``, the errors of the program's own handlers pass."""
        self._handler = handler
        self._guards_program = guards_program
        self._warnings = StreamRate(per_s=_WARNINGS_PER_S, burst=_WARNINGS_BURST)
        self.claims: set[HostClaim] = set()
        self.serving: dict[str, tuple[object, list[Any]]] = {}
        """For each protocol of ``HostAdapter.serving``: the host's handler, and those of the open blocks."""

    async def __call__(self, stream: INetStream) -> None:
        try:
            await self._handler(stream)
        except Exception as error:
            protocol, peer = stream.get_protocol(), stream.muxed_conn.peer_id
            level = logging.WARNING if self._warnings.allows(trio.current_time()) else logging.DEBUG
            if protocol and not protocol.startswith(BUILT_IN):
                text = "the handler of %s failed on a stream from %s: %r"
                _log.log(level, text, protocol, peer, error, exc_info=error)
                if not self._guards_program:
                    raise
            else:
                _log.log(level, "a stream of %s failed: %r", peer, error)
            await stream.reset()


class _WebSocketTasks:
    """Wraps the nursery in which py-libp2p reads the WebSocket connections that it dials.

    The reader raises an error if the answer to its handshake is not HTTP. That would end the whole host.
    """

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery

    def start_soon(self, task: Callable[[], Awaitable[None]]) -> None:
        self._nursery.start_soon(self._run, task)

    async def _run(self, task: Callable[[], Awaitable[None]]) -> None:
        try:
            with Boundary(lambda error: ConnectionError(describe(error))):
                await task()
        except ConnectionError as error:
            _log.debug("a WebSocket connection failed: %s", error)
            if stream := getattr(getattr(task, "__self__", None), "_stream", None):
                await trio.aclose_forcefully(stream)


def _limit_close_waits(swarm: Swarm) -> None:
    """Wrap each new connection of ``swarm``, so that its ``close()`` returns within ``CLOSE_TIMEOUT_S``.

    py-libp2p closes a half-opened connection in a scope that cannot be cancelled. Closing a WebSocket waits
    for the peer's close frame. If the host is cancelled, no task reads that frame, so the wait never ends.
    """
    upgrader = cast("Any", swarm.upgrader)
    upgrade = upgrader.upgrade_security

    async def upgrade_security(connection: Any, *args: Any, **options: Any) -> object:  # noqa: ANN401
        close = connection.close

        async def close_in_time() -> None:
            with trio.move_on_after(CLOSE_TIMEOUT_S):  # A cancelled call closes the socket.
                await close()

        connection.close = close_in_time
        return await upgrade(connection, *args, **options)

    upgrader.upgrade_security = upgrade_security


def proves_peer_id(connection: IMuxedConn) -> bool:
    """Tell whether the peer of ``connection`` has shown that it has the key of its ID.

    py-libp2p believes any ID in plaintext, which its default host accepts. With AutoTLS, it also believes
    an unsigned key in place of the certificate's.
    """
    session = getattr(connection, "secured_conn", None)
    if isinstance(tls := getattr(session, "conn", None), TLSReadWriter):
        certificate = tls.get_peer_certificate()
        extensions = certificate.extensions if certificate else ()
        return any(each.oid == LIBP2P_EXTENSION_OID for each in extensions)
    return not isinstance(session, InsecureSession)


def prepare_host(swarm: Swarm) -> StreamGuard:
    """Check the host of ``swarm``, and give it a :class:`StreamGuard`. A second call returns the same one.

    Raises:
        LocalProtocolError: the host prefers mplex.

    """
    if isinstance(swarm.common_stream_handler, StreamGuard):
        return swarm.common_stream_handler
    # QUIC brings its own muxer.
    is_quic = all(each.provides_native_muxing for each in swarm.transport_manager.get_transports())
    muxer = next(iter(swarm.upgrader.muxer_multistream.transports), None)
    if muxer == MPLEX_PROTOCOL_ID and not is_quic:
        raise LocalProtocolError(
            f"the host prefers mplex, and {NO_MPLEX}; "
            'create it with new_host(muxer_preference="YAMUX")'
        )
    for transport in swarm.transport_manager.get_transports():
        if isinstance(transport, WebsocketTransport) and swarm.background_nursery is not None:
            transport.set_background_nursery(cast("Any", _WebSocketTasks(swarm.background_nursery)))
            _limit_close_waits(swarm)
    guard = StreamGuard(swarm.common_stream_handler, guards_program=False)
    swarm.set_stream_handler(guard)
    return guard
