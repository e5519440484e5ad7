"""Pass the contents of the snapshots that peers send from their streams to spools."""

from collections.abc import Awaitable, Callable

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.core.messages import InstallSnapshotRequest
from raft_over_libp2p.errors import MalformedMessage, UnauthorisedPeer
from raft_over_libp2p.transport.interface import SnapshotExchange, Spool
from raft_over_libp2p.types import CallID, ServerID


class SnapshotBody:
    """The ``size_bytes`` bytes that follow an InstallSnapshot request on its stream."""

    def __init__(
        self, size_bytes: int, begun: bytes, read: Callable[[int, float], Awaitable[bytes]]
    ) -> None:
        """``begun`` was read already. ``read`` takes the size and the start time of the message."""
        self.surplus = begun
        """Data that was read and not copied. At the end, it belongs to the next request."""
        self._size_bytes = self._left_bytes = size_bytes
        self._read = read
        self._began = trio.current_time()

    async def copy_to(self, snapshot: IncomingSnapshot) -> None:
        """Copy the data at the speed of ``snapshot``, until it ends or cannot be stored.

        Raises:
            MalformedMessage: the stream ended early, or the peer sends too slowly.

        """
        while True:
            chunk, self.surplus = self.surplus[: self._left_bytes], self.surplus[self._left_bytes :]
            snapshot.write(chunk)
            self._left_bytes -= len(chunk)
            paused_at = trio.current_time()
            if not self._left_bytes or not await snapshot.drain():
                return
            # The wait for our own consumer must not count against the sender's timeout.
            self._began += trio.current_time() - paused_at
            self.surplus = await self._read(self._size_bytes - self._left_bytes + 1, self._began)
            if not self.surplus:
                raise MalformedMessage("the stream ended within a snapshot")


class IncomingSnapshot:
    """A snapshot that a peer sends. It exists until the response, or the end of its stream."""

    def __init__(self, call: CallID, spool: Spool | None, stream: trio.CancelScope) -> None:
        self.call = call
        self._spool = spool
        self._stream = stream

    def write(self, chunk: bytes) -> None:
        """Write the next data, unless the snapshot is being discarded."""
        if self._spool is not None:
            self._spool.write(chunk)

    async def drain(self) -> bool:
        """Wait for room, and return whether to go on (``Spool.drain``)."""
        return self._spool is None or await self._spool.drain()

    def complete(self) -> None:
        """Leave the spool to the driver: no more data follows."""
        self._spool = None

    def abandon(self) -> None:
        """Discard the data if the snapshot is incomplete."""
        spool, self._spool = self._spool, None
        if spool is not None:
            spool.cancel()

    def end_stream(self) -> None:
        """Discard the data and close the stream."""
        self.abandon()
        self._stream.cancel()


class InboundSnapshots:
    """The inbound snapshots of a transport, until the response to each. One per peer."""

    def __init__(self) -> None:
        self.exchange: SnapshotExchange | None = None
        self._of_peer: dict[ServerID, IncomingSnapshot] = {}

    def begin(
        self,
        call: CallID,
        peer: ServerID,
        request: InstallSnapshotRequest,
        stream: trio.CancelScope,
    ) -> IncomingSnapshot:
        """Start receiving the snapshot after ``request`` on ``stream``.

        This cancels an earlier snapshot of the same peer, which the peer has given up.

        Raises:
            UnauthorisedPeer: too many peers are sending snapshots; close the stream.

        """
        earlier = self._of_peer.pop(peer, None)
        if earlier is not None:
            earlier.end_stream()
        if len(self._of_peer) >= limits.MAX_INBOUND_SNAPSHOTS:
            raise UnauthorisedPeer(
                f"{len(self._of_peer)} other peers are sending snapshots already"
            )
        spool = self.exchange.spool(call, peer, request) if self.exchange is not None else None
        incoming = self._of_peer[peer] = IncomingSnapshot(call, spool, stream)
        return incoming

    def end(self, call: CallID) -> None:
        """Remove the snapshot of ``call``, if any, after its response or the end of its stream."""
        for peer, incoming in self._of_peer.items():
            if incoming.call == call:
                incoming.abandon()
                del self._of_peer[peer]
                return
