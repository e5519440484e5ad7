"""The interfaces between the driver and a transport.

``Libp2pTransport`` uses libp2p streams, and ``MemoryTransport`` is for tests.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol, TypeAlias

import trio
from trio import TaskStatus

from raft_over_libp2p.core.events import Event
from raft_over_libp2p.core.messages import InstallSnapshotRequest
from raft_over_libp2p.core.ready import Output
from raft_over_libp2p.types import CallID, Index, ServerID, Term

Deliver: TypeAlias = Callable[[Event], None]
"""Passes an event to the driver. It is called from the trio thread, and neither blocks nor raises."""

UntilReady: TypeAlias = Callable[[ServerID], Awaitable[None]]
"""Waits until a peer's program can apply entries.

During its start, a daemon of IPFS Cluster receives entries before it can apply them, and crashes if
it applies one. Therefore a transport with this function calls it for every new stream of
AppendEntries; a restarted program always needs a new stream. Until it returns, the transport sends
AppendEntries with the commit index 0. So the peer receives and acknowledges entries and votes, but
applies nothing. Then the leader sends the commit index again.

The call is cancelled when the stream ends, and may be repeated. It must not raise exceptions, and
must return eventually, even if the peer does not respond.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Link:
    """The state of the connection to a peer."""

    peer: ServerID
    is_connected: bool
    last_error: str
    """Why the last attempt to connect failed; empty if it succeeded."""
    snapshot_bytes_sent: int = 0
    """Progress of the snapshot that is being sent to the peer; 0 if there is none."""
    snapshot_bytes_total: int = 0
    """Size of that snapshot; 0 if there is none."""
    last_failure: str = ""
    """The latest failure to connect or of a connection, even if the peer is connected again."""
    last_failure_s: float | None = None
    """Seconds since that failure; None if there was none."""
    round_trip_s: float | None = None
    """The shortest of the latest heartbeats' round trips; None until several were measured."""


class SnapshotSource(Protocol):
    """Reads a snapshot once. ``storage.interface.SnapshotReader`` implements this."""

    @property
    def size_bytes(self) -> int:
        """Total size of the snapshot."""
        ...

    def read(self, max_bytes: int, /) -> bytes:
        """Return the next ``max_bytes`` bytes, fewer only at the end.

        This is called from the trio thread. The file was verified recently, so it is in the page
        cache.

        Raises:
            StorageError: the snapshot cannot be read.

        """
        ...

    def close(self) -> None:
        """Close the snapshot; idempotent."""
        ...


class Spool(Protocol):
    """Receives the contents of a peer's snapshot, until the core decides whether to install it."""

    def write(self, chunk: bytes) -> None:
        """Write the next data without an fsync. Never raises.

        The driver reports errors, such as a full disk, to the core when the core wants to store the
        snapshot.
        """
        ...

    async def drain(self) -> bool:
        """Wait until there is room for more data. Return False if the snapshot cannot be stored.

        The transport then delivers the request at once, so that the sender learns the reason early.
        """
        ...

    def cancel(self) -> None:
        """Discard the data, because the request will not be delivered. Never raises."""
        ...


class SnapshotExchange(Protocol):
    """Gives the transport access to the snapshots of the server."""

    async def open_snapshot(self, index: Index, term: Term) -> SnapshotSource:
        """Verify and open the snapshot at ``index`` and ``term``. The caller closes it.

        Raises:
            StorageError: the snapshot does not exist or is damaged.

        """
        ...

    def spool(self, call: CallID, peer: ServerID, request: InstallSnapshotRequest) -> Spool | None:
        """Return where to write the snapshot that follows ``request``, or None to discard it.

        After the last write, the transport delivers ``RequestReceived(call, peer, request)`` and
        does not use the spool any more. If the snapshot is incomplete, the transport calls
        ``cancel`` instead.
        """
        ...


class Transport(Protocol):
    """Sends calls to peers and receives theirs. Peers are identified by server ID.

    A transport guarantees:

    - Each ``Call`` results in exactly one ``ResponseReceived`` or ``CallFailed`` within its
      timeout.
    - Calls on the same ``Lane`` to the same peer are sent in order.
    - Each ``RequestReceived`` has a new call number. Its ``Reply`` is sent on the same stream, in
      the order of the requests. If that stream has ended, the ``Reply`` is dropped.
    - An InstallSnapshot has a stream of its own, and does not delay other calls. It fails after
      ``TransportTiming.snapshot_timeout_s``, when the peer is removed from the cluster, and when
      another InstallSnapshot is sent to the same peer.
    - An inbound InstallSnapshot is delivered after the whole snapshot was received, or as soon as its
      spool cannot store it.

    A transport that carries a ``Greeting`` has the attribute ``greeting_key``: secret bytes that depend
    only on the server's private key. With another transport, every peer counts as a Go peer.
    """

    async def run(
        self,
        deliver: Deliver,
        snapshots: SnapshotExchange | None = None,
        *,
        task_status: TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Run until cancelled. Calls ``task_status.started`` when inbound calls are accepted.

        Without ``snapshots``, the transport sends no snapshots, and discards the contents of
        inbound ones.
        """
        ...

    def send(self, outputs: Sequence[Output]) -> None:
        """Queue calls and replies. Never blocks."""
        ...

    def set_members(self, members: Collection[ServerID]) -> None:
        """Set the members, which are those of the latest and of the committed configuration.

        The transport keeps a connection to each member, and members have higher limits for streams.
        """
        ...

    def links(self) -> Mapping[ServerID, Link]:
        """Return the state of the connection to each other member."""
        ...
