"""Send the calls to a peer, on one long-lived stream per lane.

The requests in the queue are sent with one write. Responses do not identify their request, so they
are matched by order. Therefore a timeout closes the stream: otherwise a late response could be
matched to a later request.
"""

import random
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice

import trio

from raft_over_libp2p.core.events import CallFailed, PeerConnected, ResponseReceived
from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    InstallSnapshotRequest,
    Request,
)
from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.errors import RemoteProtocolError
from raft_over_libp2p.limits import MAX_WRITER_QUEUE_BYTES, READY_SOON_S, ROUND_TRIP_SAMPLES
from raft_over_libp2p.transport.interface import Deliver, Link, SnapshotExchange, UntilReady
from raft_over_libp2p.transport.lanes import Lane
from raft_over_libp2p.transport.priority import Priority
from raft_over_libp2p.transport.snapshot_sender import SnapshotSender
from raft_over_libp2p.transport.streams import (
    RAFT_PROTOCOL,
    HostAdapter,
    NotServed,
    PeerUnreachable,
    RaftStream,
    StreamBroken,
    StreamRefused,
)
from raft_over_libp2p.transport.timing import TransportTiming
from raft_over_libp2p.transport.watchdog import Watchdog
from raft_over_libp2p.types import NO_INDEX, CallID, ServerID
from raft_over_libp2p.wire.framing import ResponseReader
from raft_over_libp2p.wire.protocols import (
    GO,
    WireProtocol,
    encode_any_request,
    protocol_of,
)

_CLOSED_WITHOUT_RESPONSE = "the peer closed the stream without a response"


@dataclass(slots=True)
class _Waiting:
    """A call without a response. ``deadline`` refers to trio's clock."""

    call: CallID
    request: Request
    deadline: float
    is_commit_withheld: bool = False


@dataclass(slots=True)
class _Direct:
    """A stream whose writer task is idle, so that ``call`` can write to it directly."""

    stream: RaftStream
    reader: ResponseReader


class OutboundPeer:
    """The connection to a peer and all calls to it. The transport creates and runs it."""

    def __init__(
        self,
        peer: ServerID,
        host: HostAdapter,
        timing: TransportTiming,
        deliver: Deliver,
        snapshots: SnapshotExchange | None = None,
        until_ready: UntilReady | None = None,
    ) -> None:
        """Create it; :meth:`run` starts it."""
        self.peer = peer
        self.own_id = host.server_id
        self.until_ready = until_ready
        self._last_error = ""
        self._last_failure = ""
        self._failed_at: float | None = None
        self.last_data_at = trio.current_time()
        self.round_trips_s: deque[float] = deque(maxlen=ROUND_TRIP_SAMPLES)
        self._host = host
        self.timing = timing
        self.scope = trio.CancelScope()
        """Cancel this to end :meth:`run`."""
        self.deliver = deliver
        self._is_member = False
        self._snapshots = snapshots
        self._snapshot: SnapshotSender | None = None
        self._next_snapshot_at = trio.current_time()
        self._lanes: dict[Lane, _LaneStream] = {}
        self._nursery: trio.Nursery | None = None
        self._changed = trio.Event()
        self._was_connected = False
        self._is_pinging = False
        self.may_have_restarted = False
        """Whether the stream that told the peer the commit index has ended without a failed call. If a
        server restarts on a host that keeps running, the connection stays, and this is the only sign."""

    async def run(self) -> None:
        """Send calls until cancelled, and keep a connection while the peer is a member."""
        with self.scope:
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                for lane in self._lanes.values():
                    nursery.start_soon(lane.run)
                if self._snapshot is not None:
                    nursery.start_soon(self._send, self._snapshot)
                await self._keep_connected()

    def call(self, lane: Lane, call: CallID, request: Request, data: bytes) -> None:
        """Queue ``data``, the encoded ``request``. The outcome is delivered for ``call``."""
        stream = self._lanes.get(lane)
        if stream is None:
            stream = self._lanes[lane] = _LaneStream(lane, self, protocol_of(request))
            if self._nursery is not None:
                self._nursery.start_soon(stream.run)
        stream.call(call, request, data)

    def send_snapshot(self, call: CallID, request: InstallSnapshotRequest, data: bytes) -> None:
        """Send ``data``, the encoded ``request``, and its snapshot.

        This cancels an earlier snapshot, because the peer could install the two in the wrong order
        (mixed-cluster rule 4).
        """
        if self._snapshot is not None:
            self._snapshot.give_up("replaced by another snapshot")
        self._snapshot = SnapshotSender(
            call,
            request,
            data,
            deliver=self.deliver,
            timeout_s=self.timing.snapshot_timeout_s(request.size_bytes),
        )
        if self._nursery is not None:
            self._nursery.start_soon(self._send, self._snapshot)

    async def _send(self, sending: SnapshotSender) -> None:
        if self._snapshots is None:
            sending.give_up("this transport runs without snapshots")
        else:
            await sending.run(self._snapshots, self.open_stream, not_before=self._next_snapshot_at)
            self._next_snapshot_at = trio.current_time() + sending.pause_s
        if sending.has_timed_out:
            self.timed_out()
        if self._snapshot is sending:
            self._snapshot = None

    def note_error(self, error: str) -> None:
        """Record why the peer cannot be reached."""
        self._last_error = error
        if error:
            self._last_failure, self._failed_at = error, trio.current_time()

    def set_member(self, *, is_member: bool) -> None:
        """Record whether the peer is a member. The transport keeps a connection to members."""
        if self._is_member and not is_member and self._snapshot is not None:
            self._snapshot.give_up("the peer was removed from the cluster")
            self._snapshot = None
        self._is_member = is_member

    @property
    def is_idle(self) -> bool:
        """Whether all calls have a response."""
        return self._snapshot is None and not any(lane.has_calls for lane in self._lanes.values())

    def link(self) -> Link:
        """Return the state of the connection."""
        is_connected = self._host.is_connected(self.peer)
        samples = self.round_trips_s
        return Link(
            peer=self.peer,
            is_connected=is_connected,
            last_error="" if is_connected else self._last_error or "not connected yet",
            snapshot_bytes_sent=self._snapshot.bytes_sent if self._snapshot else 0,
            snapshot_bytes_total=self._snapshot.bytes_total if self._snapshot else 0,
            round_trip_s=min(samples) if len(samples) == samples.maxlen else None,
            last_failure=self._last_failure,
            last_failure_s=(
                None if self._failed_at is None else trio.current_time() - self._failed_at
            ),
        )

    def look_again(self, *, came: bool = False) -> None:
        """Check the connection again, after it changed or the members changed.

        ``came`` means that there is a new connection.
        """
        if came:
            # py-libp2p may still list the previous connection, which is broken (upstream fault 16).
            self._was_connected = False
        self._announce()
        self._changed.set()

    def _announce(self) -> None:
        is_connected = self._host.is_connected(self.peer)
        if is_connected and not self._was_connected and self._is_member:
            self._last_error = ""
            self.last_data_at = trio.current_time()
            self.report_connected()
        self._was_connected = is_connected and self._is_member

    def report_connected(self) -> None:
        """Make a leader retry now, and send the commit index again."""
        self.may_have_restarted = False
        self.deliver(PeerConnected(self.peer))

    async def _keep_connected(self) -> None:
        wait_s = self.timing.redial_min_s
        while True:
            self._changed = trio.Event()
            if not self._is_member or self._host.is_connected(self.peer):
                self._announce()
                wait_s = self.timing.redial_min_s
                await self._changed.wait()
                continue
            try:
                await self._host.connect(self.peer, self.timing.dial_timeout_s)
            except PeerUnreachable as error:
                self.note_error(str(error))
            # ``connect`` may have returned because py-libp2p still lists a broken connection (upstream
            # fault 16).
            if not self._host.is_connected(self.peer):
                # The random delay keeps two peers from always dialling each other at the same time.
                with trio.move_on_after(wait_s * (0.5 + random.random())):  # noqa: S311
                    await self._changed.wait()
                wait_s = min(2 * wait_s, self.timing.redial_max_s)

    async def open_stream(self, timeout_s: float, protocol: str = RAFT_PROTOCOL) -> RaftStream:
        """Open a stream within ``timeout_s``, or within ``dial_timeout_s`` if that is less.

        Raises:
            NotServed: the peer does not support ``protocol``.
            PeerUnreachable: the peer cannot be reached.

        """
        timeout_s = min(timeout_s, self.timing.dial_timeout_s)
        stream = await self._host.open_stream(self.peer, timeout_s, protocol)
        stream.set_priority(Priority.HIGH)
        return stream

    def timed_out(self) -> None:
        """Check the connection after a call timed out.

        py-libp2p does not detect a frozen peer or a network partition (upstream fault 8). If the peer has
        sent nothing for some time, it is pinged. A peer that only waits for its disk responds
        to the ping.
        """
        silence_s = trio.current_time() - self.last_data_at
        if silence_s < self.timing.silence_s or self._nursery is None or self._is_pinging:
            return
        self._is_pinging = True
        self._nursery.start_soon(self._ping)

    async def _ping(self) -> None:
        # With py-libp2p's muxers, the ping may wait behind much data of the program.
        can_ping = self._host.can_ping(self.peer)
        within_s = self.timing.silence_s if can_ping else self.timing.network_timeout_s
        try:
            if await self._host.close_dead_connections(self.peer, within_s):
                silence_s = trio.current_time() - self.last_data_at
                self.note_error(f"disconnected after {silence_s:.1f} s without data from the peer")
        finally:
            self._is_pinging = False


class _LaneStream:
    """The stream of a lane, with its queue of requests and the calls without a response."""

    def __init__(self, lane: Lane, owner: OutboundPeer, protocol: WireProtocol) -> None:
        self._lane = lane
        self._protocol = protocol
        self._owner = owner
        self._timeout_s = owner.timing.call_timeout_s(lane)
        self._queue: list[bytes] = []
        self._queued_bytes = 0
        self._waiting: deque[_Waiting] = deque()
        self._wake = trio.Event()
        self._watchdog = Watchdog()
        self._is_writing = False
        self._direct: _Direct | None = None
        """Set while the writer task is idle, so that a call can be written directly."""
        self._until_ready = owner.until_ready if lane is Lane.APPENDS else None
        self._withholds_commit = False
        """Whether AppendEntries are sent with the commit index 0 (``interface.UntilReady``)."""

    @property
    def has_calls(self) -> bool:
        return bool(self._waiting)

    def call(self, call: CallID, request: Request, data: bytes) -> None:
        if self._queued_bytes + len(data) > MAX_WRITER_QUEUE_BYTES:
            reason = f"{self._queued_bytes} bytes are queued for the peer already"
            self._owner.deliver(CallFailed(call, reason, is_unsent=True))
            return
        deadline = trio.current_time() + self._timeout_s
        waiting = _Waiting(call, request, deadline)
        if self._withholds_commit:
            data = self._without_commit(waiting)
        self._waiting.append(waiting)
        self._watchdog.move(self._waiting[0].deadline)
        if self._direct is not None and self._direct.stream.write_nowait(data):
            self._direct.reader.expect(request)
            return
        self._queue.append(data)
        self._queued_bytes += len(data)
        self._direct = None
        self._wake.set()

    async def run(self) -> None:
        """Send the queued calls until cancelled. Open a new stream when there is none."""
        while True:
            if not self._waiting:
                self._wake = trio.Event()
                await self._wake.wait()
            try:
                stream = await self._owner.open_stream(
                    self._time_left_s(), self._protocol.protocol_id
                )
            except NotServed as error:
                self._refuse(error)
                continue
            except PeerUnreachable as error:
                self._owner.note_error(str(error))
                self._owner.timed_out()  # Opening a stream has a shorter limit than its calls.
                self._fail_all(str(error), is_unsent=True)
                continue
            await self._use(stream)
            self._owner.look_again()

    async def _use(self, stream: RaftStream) -> None:
        if self._lane in {Lane.HEARTBEATS, Lane.CALLS}:
            stream.set_priority(Priority.URGENT)
        reader = self._protocol.new_response_reader()
        try:
            async with trio.open_nursery() as nursery:
                if self._until_ready is not None:
                    await self._withhold_commit(self._until_ready, nursery)
                self._is_writing = True
                nursery.start_soon(self._write_all, stream, reader, nursery.cancel_scope)
                try:
                    reason = await self._read_all(stream, reader, nursery)
                except StreamRefused as error:
                    reason = str(error)
                    self._refuse(error)
                is_hung_up = reason is None and not reader.buffered_bytes
                self._owner.may_have_restarted |= self._lane is Lane.APPENDS and not self._waiting
                # From now on, new calls are for the next stream.
                self._is_writing = False
                self._direct = None
                # Fail the calls before the reset, which may take time.
                self._fail_all(reason or _CLOSED_WITHOUT_RESPONSE, is_hung_up=is_hung_up)
                await stream.reset()
                nursery.cancel_scope.cancel()
        finally:
            self._direct = None
            await stream.reset()

    async def _withhold_commit(self, until_ready: UntilReady, nursery: trio.Nursery) -> None:
        """Withhold the commit index until the peer is ready, because it may have restarted."""
        ready = trio.Event()

        async def wait() -> None:
            await until_ready(self._owner.peer)
            self._withholds_commit = False
            ready.set()

        nursery.start_soon(wait)
        with trio.move_on_after(READY_SOON_S):
            await ready.wait()
        self._withholds_commit = not ready.is_set()
        if self._withholds_commit:
            self._queue = [self._without_commit(waiting) for waiting in self._waiting]
            self._queued_bytes = sum(map(len, self._queue))

    def _without_commit(self, waiting: _Waiting) -> bytes:
        """Remove the commit index from a queued request, and encode it again."""
        if isinstance(waiting.request, AppendEntriesRequest):
            waiting.request = replace(waiting.request, leader_commit_index=NO_INDEX)
            waiting.is_commit_withheld = True
        return encode_any_request(waiting.request, self._owner.own_id)

    async def _write_all(
        self, stream: RaftStream, reader: ResponseReader, scope: trio.CancelScope
    ) -> None:
        """Write the queue whenever it is not empty."""
        while True:
            if not self._queue or not self._is_writing:
                self._direct = _Direct(stream, reader) if self._is_writing else None
                self._wake = trio.Event()
                await self._wake.wait()
                continue
            for call in islice(self._waiting, len(self._waiting) - len(self._queue), None):
                reader.expect(call.request)
            data = self._queue[0] if len(self._queue) == 1 else b"".join(self._queue)
            self._queue.clear()
            self._queued_bytes = 0
            try:
                await stream.write(data, self._timeout_s)
            except StreamBroken as error:
                self._owner.note_error(str(error))
                self._fail_all(str(error))
                scope.cancel()
                return

    async def _read_all(
        self, stream: RaftStream, reader: ResponseReader, nursery: trio.Nursery
    ) -> str | None:
        """Read responses until the stream ends. Return the failure, or None if the peer has closed it.

        Raises:
            StreamRefused: the peer does not support the protocol.

        """
        self._watchdog = Watchdog(self._deadline())
        with trio.CancelScope() as scope:
            nursery.start_soon(self._watchdog.cancel_when_due, scope)
            return await self._read_responses(stream, reader)
        self._owner.timed_out()
        return "timed out waiting for a response"

    async def _read_responses(self, stream: RaftStream, reader: ResponseReader) -> str | None:
        consume = partial(self._deliver_all, reader)
        try:
            with suppress(RemoteProtocolError):  # It is in ``reader.failure``.
                while reader.failure is None:
                    if not await stream.read_into(consume):
                        return None
        except StreamRefused:
            raise
        except StreamBroken as error:
            return str(error)
        return f"the response of the peer is invalid: {reader.failure}"

    def _deliver_all(self, reader: ResponseReader, data: bytes) -> bool:
        """Deliver the responses that ``data`` completes. Return whether it ends with a valid one."""
        self._owner.last_data_at = now = trio.current_time()
        for decoded in reader.feed(data):
            call = self._waiting.popleft()
            if self._lane is Lane.HEARTBEATS:
                self._owner.round_trips_s.append(now - (call.deadline - self._timeout_s))
            self._owner.deliver(ResponseReceived(call.call, decoded.response))
            is_back = self._lane is Lane.HEARTBEATS and self._owner.may_have_restarted
            if call.is_commit_withheld or is_back:
                # Otherwise the core assumes that the peer knows the commit index.
                self._owner.report_connected()
        self._watchdog.move(self._deadline())
        return reader.failure is None and not reader.buffered_bytes

    def _deadline(self) -> float:
        return self._waiting[0].deadline if self._waiting else float("inf")

    def _time_left_s(self) -> float:
        return time_left_s(self._deadline())

    def _refuse(self, error: Exception) -> None:
        if self._protocol is GO:
            self._owner.note_error(str(error))
        self._fail_all(str(error), is_unsupported=True)

    def _fail_all(self, reason: str, **details: bool) -> None:
        """Fail all calls without a response. ``details`` are fields of ``CallFailed``."""
        self._queue.clear()
        self._queued_bytes = 0
        waiting, self._waiting = self._waiting, deque()
        for call in waiting:
            self._owner.deliver(CallFailed(call.call, reason, **details))
