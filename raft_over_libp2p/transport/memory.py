"""A transport in memory, for tests.

Its streams behave like those over libp2p: messages keep their order, and after a lost message
nothing else arrives on that stream, until its calls time out or the network path is restored. All
delays use trio's clock, so tests can run with ``autojump_clock``.
"""

import heapq
import math
from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import count

import trio
from trio import TaskStatus

from raft_over_libp2p.core.events import (
    CallFailed,
    Event,
    PeerConnected,
    RequestReceived,
    ResponseReceived,
)
from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    GoRequest,
    Greeting,
    InstallSnapshotRequest,
    Request,
    Response,
)
from raft_over_libp2p.core.ready import Call, Output, Reply
from raft_over_libp2p.errors import LocalProtocolError, StorageError
from raft_over_libp2p.limits import SNAPSHOT_CHUNK_BYTES
from raft_over_libp2p.transport.interface import Deliver, Link, SnapshotExchange
from raft_over_libp2p.transport.lanes import Lane, lane_of
from raft_over_libp2p.transport.timing import TransportTiming
from raft_over_libp2p.types import NO_INDEX, CallID, ServerID


@dataclass(slots=True, eq=False)
class _PendingReply:
    """The response to a request. It is sent after those to earlier requests."""

    call: CallID
    response: Response | None = None


@dataclass(slots=True, eq=False)
class _Stream:
    """The stream of a lane, with the calls without a response."""

    source: MemoryTransport
    target: ServerID
    in_flight: dict[CallID, None] = field(default_factory=dict)
    pending: deque[_PendingReply] = field(default_factory=deque)
    is_broken: bool = False
    bytes_sent: int = 0
    bytes_total: int = 0


class MemoryNetwork:
    """Connects :class:`MemoryTransport` objects. Tests can interrupt and delay the messages."""

    def __init__(self, *, delay_s: float = 0.0, timing: TransportTiming | None = None) -> None:
        """Create a network in which each message takes ``delay_s``, see also :meth:`set_delay`."""
        self.timing = timing or TransportTiming()
        self._delay_s = delay_s
        self._delays: dict[tuple[ServerID, ServerID], float] = {}
        self._cut: set[tuple[ServerID, ServerID]] = set()
        self._transports: dict[ServerID, MemoryTransport] = {}
        self._go_only: set[ServerID] = set()

    def transport(self, server_id: ServerID) -> MemoryTransport:
        """Return a new transport for ``server_id``, which replaces an earlier one.

        Raises:
            LocalProtocolError: the earlier transport is still running.

        """
        earlier = self._transports.get(server_id)
        if earlier is not None and earlier.is_running:
            raise LocalProtocolError(f"another transport of {server_id} is running")
        transport = MemoryTransport(self, server_id)
        self._transports[server_id] = transport
        return transport

    def set_delay(self, source: ServerID, target: ServerID, delay_s: float) -> None:
        """Set the delay of messages from ``source`` to ``target``."""
        self._delays[source, target] = delay_s

    def cut(self, source: ServerID, target: ServerID) -> None:
        """Drop all messages from ``source`` to ``target``, including those in flight."""
        self._cut.add((source, target))

    def partition(self, *groups: Iterable[ServerID]) -> None:
        """Drop all messages between different ``groups``, in addition to earlier cuts."""
        members = [tuple(group) for group in groups]
        for near in members:
            for far in members:
                if near is not far:
                    self._cut.update((a, b) for a in near for b in far)

    def isolate(self, server_id: ServerID) -> None:
        """Drop all messages to and from ``server_id``."""
        self.partition([server_id], [other for other in self._transports if other != server_id])

    def speak_only_go(self, server_id: ServerID) -> None:
        """Make ``server_id`` support only Go's protocol, like a Go peer.

        As a leader it also repeats its commit index when it is idle. Its heartbeats carry the index.
        """
        self._go_only.add(server_id)

    def heal(self) -> None:
        """Undo all cuts. Calls on streams that lost a message fail."""
        self._cut.clear()
        for transport in list(self._transports.values()):
            transport.path_restored()

    def running(self, server_id: ServerID) -> MemoryTransport | None:
        """Return the transport of ``server_id`` if it is running."""
        transport = self._transports.get(server_id)
        return transport if transport is not None and transport.is_running else None

    def others(self, server_id: ServerID) -> list[MemoryTransport]:
        """Return the transports of all other servers."""
        return [t for other, t in self._transports.items() if other != server_id]

    def speaks_only_go(self, server_id: ServerID) -> bool:
        """Tell whether :meth:`speak_only_go` was called for ``server_id``."""
        return server_id in self._go_only

    def serves(self, server_id: ServerID, request: Request) -> bool:
        """Tell whether ``server_id`` supports the protocol of ``request``."""
        return server_id not in self._go_only or isinstance(request, GoRequest)

    def is_cut(self, source: ServerID, target: ServerID) -> bool:
        """Tell whether messages from ``source`` to ``target`` are dropped."""
        return (source, target) in self._cut

    def why_unreachable(self, source: ServerID, target: ServerID) -> str:
        """Return why ``source`` and ``target`` cannot communicate; empty if they can."""
        if self.running(target) is None:
            return "connection refused: the peer is not running"
        if self.is_cut(source, target) or self.is_cut(target, source):
            return "timed out: the network drops the messages"
        return ""

    def delay_s(self, source: ServerID, target: ServerID) -> float:
        """Return the delay of messages from ``source`` to ``target``."""
        return self._delays.get((source, target), self._delay_s)


class MemoryTransport:
    """The :class:`~raft_over_libp2p.transport.interface.Transport` of a server in a network."""

    def __init__(self, network: MemoryNetwork, server_id: ServerID) -> None:
        """Create a transport. Use :meth:`MemoryNetwork.transport` instead."""
        self.server_id = server_id
        self.greeting_key = server_id.encode()
        self.is_running = False
        self._network = network
        self._commit_index = NO_INDEX
        """The highest commit index that this server has sent."""
        self._deliver: Deliver | None = None
        self._members: frozenset[ServerID] = frozenset()
        self._streams: dict[tuple[ServerID, Lane], _Stream] = {}
        self._pending: dict[CallID, tuple[_Stream, _PendingReply]] = {}
        self._call_ids = map(CallID, count(1))
        self._agenda: list[tuple[float, int, Callable[[], None]]] = []
        self._order = count()
        self._last_due: dict[ServerID, float] = {}
        self._wake = trio.Event()
        self._snapshots: SnapshotExchange | None = None
        self._nursery: trio.Nursery | None = None

    async def run(
        self,
        deliver: Deliver,
        snapshots: SnapshotExchange | None = None,
        *,
        task_status: TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        self._deliver = deliver
        self._snapshots = snapshots
        self.is_running = True
        try:
            async with trio.open_nursery() as self._nursery:
                task_status.started()
                self._announce(self._members)
                for other in self._network.others(self.server_id):
                    other.peer_started(self.server_id)
                await self._run_agenda()
        finally:
            self.is_running = False
            self._deliver = self._nursery = self._snapshots = None
            for stream in list(self._streams.values()):
                self._abandon(stream)
            for other in self._network.others(self.server_id):
                other.peer_stopped(self.server_id)

    def send(self, outputs: Sequence[Output]) -> None:
        for output in outputs:
            if isinstance(output, Call):
                self._call(output)
            else:
                self._reply(output)

    def set_members(self, members: Collection[ServerID]) -> None:
        added = frozenset(members) - self._members
        for gone in self._members - frozenset(members):
            stream = self._streams.get((gone, Lane.SNAPSHOTS))
            if stream is not None:
                self._reset(stream, "the peer was removed from the cluster")
        self._members = frozenset(members)
        if self.is_running:
            self._announce(added)

    def links(self) -> Mapping[ServerID, Link]:
        links = {}
        for peer in sorted(self._members - {self.server_id}):
            why = self._network.why_unreachable(self.server_id, peer)
            sending = self._streams.get((peer, Lane.SNAPSHOTS))
            links[peer] = Link(
                peer=peer,
                is_connected=not why,
                last_error=why,
                round_trip_s=self._network.delay_s(self.server_id, peer)
                + self._network.delay_s(peer, self.server_id),
                snapshot_bytes_sent=sending.bytes_sent if sending else 0,
                snapshot_bytes_total=sending.bytes_total if sending else 0,
            )
        return links

    def _call(self, output: Call) -> None:
        if self._nursery is None:
            return
        call, peer, request = output.call, output.peer, output.request
        lane = lane_of(request)
        timeout_s = self._network.timing.call_timeout_s(lane)
        if isinstance(request, AppendEntriesRequest):
            self._commit_index = max(self._commit_index, request.leader_commit_index)
            if request.is_heartbeat and self._network.speaks_only_go(self.server_id):
                request = replace(request, leader_commit_index=self._commit_index)
        if isinstance(request, InstallSnapshotRequest):
            timeout_s = self._network.timing.snapshot_timeout_s(request.size_bytes)
            if (peer, lane) in self._streams:
                self._reset(self._streams[peer, lane], "replaced by another snapshot")
        stream = self._streams.setdefault((peer, lane), _Stream(self, peer))
        stream.in_flight[call] = None
        self._at(trio.current_time() + timeout_s, partial(self._time_out, stream, call))
        if isinstance(request, InstallSnapshotRequest):
            stream.bytes_total = request.size_bytes
            self._nursery.start_soon(self._send_snapshot, stream, call, request)
        else:
            self._carry(peer, partial(self._carry_request, stream, call, request))

    def _carry_request(
        self, stream: _Stream, call: CallID, request: Request, snapshot: Iterable[bytes] = ()
    ) -> None:
        if call not in stream.in_flight:
            return
        target = self._network.running(stream.target)
        if target is None:
            reason = "connection refused: the peer is not running"
            del stream.in_flight[call]
            self._report(CallFailed(call, reason, is_unsent=True))
            self._reset(stream, reason)
        elif stream.is_broken or self._network.is_cut(self.server_id, stream.target):
            stream.is_broken = True
        elif not self._network.serves(stream.target, request) or (
            isinstance(request, Greeting) and not self._network.serves(self.server_id, request)
        ):
            self._reset(stream, "the peer does not support the protocol", is_unsupported=True)
        else:
            target.request_arrives(stream, call, request, snapshot)

    def response_arrives(self, stream: _Stream, call: CallID, response: Response | None) -> None:
        """Receive the response to ``call`` on ``stream``."""
        if stream.is_broken or self._network.is_cut(stream.target, self.server_id):
            stream.is_broken = True
        elif call in stream.in_flight and response is not None:
            del stream.in_flight[call]
            if self._streams.get((stream.target, Lane.SNAPSHOTS)) is stream:
                self._abandon(stream)
            self._report(ResponseReceived(call, response))

    def _time_out(self, stream: _Stream, call: CallID) -> None:
        if call in stream.in_flight:
            self._reset(stream, "timed out waiting for a response")

    def _reset(self, stream: _Stream, reason: str, *, is_unsupported: bool = False) -> None:
        """Close ``stream`` and fail its calls."""
        calls = list(stream.in_flight)
        self._abandon(stream)
        for call in calls:
            self._report(CallFailed(call, reason, is_unsupported=is_unsupported))

    def _abandon(self, stream: _Stream) -> None:
        stream.is_broken = True
        stream.in_flight.clear()
        for key, current in list(self._streams.items()):
            if current is stream:
                del self._streams[key]

    async def _send_snapshot(
        self, stream: _Stream, call: CallID, request: InstallSnapshotRequest
    ) -> None:
        """Read the snapshot, and send it together with ``request``."""
        if self._snapshots is None:
            self._reset(stream, "this transport runs without snapshots")
            return
        chunks: list[bytes] = []
        try:
            with closing(
                await self._snapshots.open_snapshot(request.last_log_index, request.last_log_term)
            ) as source:
                while call in stream.in_flight and stream.bytes_sent < request.size_bytes:
                    chunk = source.read(SNAPSHOT_CHUNK_BYTES)
                    if not chunk or source.size_bytes != request.size_bytes:
                        raise StorageError("its size changed")  # noqa: TRY301
                    chunks.append(chunk)
                    stream.bytes_sent += len(chunk)
                    await trio.lowlevel.checkpoint()
        except StorageError as error:
            self._reset(stream, f"the snapshot cannot be read: {error}")
            return
        self._carry(stream.target, partial(self._carry_request, stream, call, request, chunks))

    def request_arrives(
        self, stream: _Stream, call: CallID, request: Request, snapshot: Iterable[bytes]
    ) -> None:
        """Receive a request on ``stream``, and the contents of its snapshot."""
        number = next(self._call_ids)
        answer = _PendingReply(call)
        stream.pending.append(answer)
        self._pending[number] = (stream, answer)
        peer = stream.source.server_id
        if isinstance(request, InstallSnapshotRequest) and self._snapshots is not None:
            spool = self._snapshots.spool(number, peer, request)
            if spool is not None:
                for chunk in snapshot:
                    spool.write(chunk)
        self._report(RequestReceived(number, peer, request))

    def _reply(self, output: Reply) -> None:
        pending = self._pending.pop(output.call, None)
        if pending is None:
            return
        stream, answer = pending
        answer.response = output.response
        while stream.pending and stream.pending[0].response is not None:
            first = stream.pending.popleft()
            self._carry(
                stream.source.server_id,
                partial(stream.source.response_arrives, stream, first.call, first.response),
            )

    def peer_started(self, peer: ServerID) -> None:
        """Called when the transport of ``peer`` starts."""
        self._announce({peer} & self._members)

    def peer_stopped(self, peer: ServerID) -> None:
        """Called when the transport of ``peer`` stops: the calls to it fail."""
        for stream in [s for s in self._streams.values() if s.target == peer]:
            self._soon(partial(self._reset, stream, "connection closed by the peer"))

    def path_restored(self) -> None:
        """Called when all cuts were undone: close the streams that lost a message."""
        for stream in [s for s in self._streams.values() if s.is_broken]:
            self._soon(partial(self._reset, stream, "connection lost"))
        self._announce(self._members)

    def _announce(self, peers: Collection[ServerID]) -> None:
        for peer in sorted(set(peers) - {self.server_id}):
            if not self._network.why_unreachable(self.server_id, peer):
                self._soon(partial(self._report, PeerConnected(peer)))

    def _report(self, event: Event) -> None:
        if self._deliver is not None:
            self._deliver(event)

    def _carry(self, peer: ServerID, arrive: Callable[[], None]) -> None:
        """Call ``arrive`` after the delay of the path, in the order of the messages."""
        due = trio.current_time() + self._network.delay_s(self.server_id, peer)
        due = self._last_due[peer] = max(due, self._last_due.get(peer, 0.0))
        self._at(due, arrive)

    def _soon(self, action: Callable[[], None]) -> None:
        self._at(trio.current_time(), action)

    def _at(self, due: float, action: Callable[[], None]) -> None:
        heapq.heappush(self._agenda, (due, next(self._order), action))
        self._wake.set()

    async def _run_agenda(self) -> None:
        while True:
            while self._agenda and self._agenda[0][0] <= trio.current_time():
                _, _, action = heapq.heappop(self._agenda)
                action()
            self._wake = trio.Event()
            due = self._agenda[0][0] if self._agenda else math.inf
            with trio.move_on_at(due):
                await self._wake.wait()
