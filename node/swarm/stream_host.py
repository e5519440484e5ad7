"""Opens and serves the streams of ``node.rpc`` on a libp2p host."""

from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import contextmanager
from functools import partial

from libp2p.abc import IHost

from keys.peer_id import PeerID
from node.consensus_config import DIAL_TIMEOUT_S
from node.swarm import limits
from raft_over_libp2p.transport.streams import Dial, HostAdapter, PeerUnreachable, RaftStream
from raft_over_libp2p.types import ServerID


class SwarmStreams:
    """The streams of one host, with any protocol."""

    def __init__(
        self, host: IHost, dial: Dial | None = None, *, dial_timeout_s: float = DIAL_TIMEOUT_S
    ) -> None:
        """Connect ``host`` with ``dial``, by default with the host's own dialler."""
        self._adapter = HostAdapter(host, dial)
        self._dial_timeout_s = dial_timeout_s

    async def open_stream(self, peer: PeerID, protocol_id: str) -> RaftStream:
        """Open a stream of ``protocol_id``, and connect to ``peer`` first if needed.

        Raises:
            PeerUnreachable: the dial failed or took ``dial_timeout_s``, or the peer opened no stream.

        """
        server_id = ServerID(str(peer))
        await self._adapter.connect(server_id, self._dial_timeout_s)
        return await self._adapter.open_stream(server_id, limits.OPEN_STREAM_S, protocol_id)

    async def accepts(self, peer: PeerID, protocol_id: str) -> bool:
        """Tell whether ``peer`` accepts a stream of ``protocol_id`` now, whatever it announced."""
        server_id = ServerID(str(peer))
        try:
            await self._adapter.connect(server_id, self._dial_timeout_s)
            stream = await self._adapter.open_stream(
                server_id, limits.OPEN_STREAM_S, protocol_id, is_lazy=False
            )
        except PeerUnreachable:
            return False
        await stream.close()
        return True

    def is_connected(self, peer: PeerID) -> bool:
        """Tell whether the host has a connection to ``peer``."""
        return self._adapter.is_connected(ServerID(str(peer)))

    def connections_to(self, peer: PeerID) -> frozenset[object]:
        """Return the open connections to ``peer``, for a caller that must notice a new one."""
        return self._adapter.connections_to(ServerID(str(peer)))

    def protocols(self, peer: PeerID) -> Collection[str]:
        """Return the protocols that ``peer`` announced; none before its first identify."""
        return self._adapter.protocols(ServerID(str(peer)))

    def serve(
        self, protocol_id: str, handler: Callable[[RaftStream, PeerID], Awaitable[None]]
    ) -> None:
        """Call ``handler`` for each inbound stream, with the peer that libp2p authenticated."""
        self._adapter.serve(partial(_with_peer, handler), protocol_id)

    @contextmanager
    def serving_by_default(
        self, protocol_id: str, handler: Callable[[RaftStream, PeerID], Awaitable[None]]
    ) -> Iterator[None]:
        """Serve ``protocol_id`` until the block ends, unless the host has or gets another handler."""
        with self._adapter.serving(partial(_with_peer, handler), protocol_id, is_default=True):
            yield


async def _with_peer(
    handler: Callable[[RaftStream, PeerID], Awaitable[None]], stream: RaftStream
) -> None:
    await handler(stream, PeerID.parse(stream.peer))


def streams_of(host: SwarmStreams | IHost) -> SwarmStreams:
    """Wrap a py-libp2p host in ``SwarmStreams``. Return any other value unchanged."""
    return SwarmStreams(host) if isinstance(host, IHost) else host
