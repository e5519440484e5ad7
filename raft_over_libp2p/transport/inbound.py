"""Receive the calls of peers, and send the responses in order.

Each stream has its own task, so a slow stream does not delay others. If a peer violates the
protocol, its stream is closed, as in Go, and the core does not receive the request.
"""

import logging
from collections import Counter, deque
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from itertools import count

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.core.events import RequestReceived
from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    ErrorResponse,
    InstallSnapshotRequest,
    InstallSnapshotResponse,
    Request,
    RequestVoteRequest,
    Response,
)
from raft_over_libp2p.errors import (
    FrameTooLarge,
    MalformedMessage,
    PeerIDMismatch,
    RemoteProtocolError,
    UnauthorisedPeer,
    UnsupportedVersion,
)
from raft_over_libp2p.peer_id import canonical_peer_id
from raft_over_libp2p.transport.inbound_snapshots import (
    InboundSnapshots,
    IncomingSnapshot,
    SnapshotBody,
)
from raft_over_libp2p.transport.interface import Deliver, SnapshotExchange
from raft_over_libp2p.transport.priority import Priority
from raft_over_libp2p.transport.stream_rate import StreamRate
from raft_over_libp2p.transport.streams import RaftStream, StreamBroken
from raft_over_libp2p.types import CallID, ServerID, Term
from raft_over_libp2p.wire.framing import DecodedRequest, RequestReader
from raft_over_libp2p.wire.header import RPCHeader, check_protocol_version, check_snapshot_version
from raft_over_libp2p.wire.protocols import GO, WireProtocol
from raft_over_libp2p.wire.responses import encode_response

_log = logging.getLogger(__name__)

_SLOWEST_BYTES_PER_S = 16 * 1024
_WARNING_INTERVAL_S = 10.0
_REPLY_WRITE_S = 10.0
"""Timeout to write a response (IPFS Cluster's network timeout)."""


@dataclass(slots=True, eq=False)
class _PendingReply:
    """The response to a request, encoded in ``reply``. It is sent after those to earlier requests."""

    call: CallID
    reply: bytes | None = None
    is_snapshot: bool = False


class Inbound:
    """The inbound streams of a transport, with their limits and the calls without a response."""

    def __init__(self, local_id: ServerID) -> None:
        """Create it; no stream is accepted until :meth:`open`."""
        self.local_id = local_id
        self.refused: Counter[str] = Counter()
        """Number of streams that were closed because of the peer, by type of error."""
        self.buffered_bytes = 0
        self._members: frozenset[ServerID] = frozenset()
        self._deliver: Deliver | None = None
        self._streams: set[_ServedStream] = set()
        self._rates: dict[ServerID, StreamRate] = {}
        self._pending: dict[CallID, tuple[_ServedStream, _PendingReply]] = {}
        self.call_ids = map(CallID, count(1))
        self._warned_at = -_WARNING_INTERVAL_S
        self.snapshots = InboundSnapshots()

    def open(self, deliver: Deliver, snapshots: SnapshotExchange | None = None) -> None:
        """Start to accept streams and to deliver requests."""
        self._deliver = deliver
        self.snapshots.exchange = snapshots

    def close(self) -> None:
        """Close all streams and stop delivering requests."""
        self._deliver = None
        self._pending.clear()
        for stream in self._streams:
            stream.scope.cancel()

    def set_members(self, members: Collection[ServerID]) -> None:
        """Set the members, which have higher limits."""
        if self._members != frozenset(members):
            self._members = frozenset(members)
            self._rates.clear()  # The limits of some peers have changed.

    def is_member(self, peer: ServerID) -> bool:
        """Tell whether ``peer`` is a member. Without a configuration, every peer is."""
        return peer in self._members or not self._members

    async def serve(self, protocol: WireProtocol, stream: RaftStream) -> None:
        """Process the calls on ``stream`` until it ends.

        The limits apply to all streams of a peer together, whatever their protocol.
        """
        if self._deliver is None or not self._is_admitted(stream.peer):
            await stream.reset()
            return
        stream.set_priority(Priority.URGENT if protocol is GO else Priority.HIGH)
        served = _ServedStream(stream, self, protocol)
        self._streams.add(served)
        try:
            with served.scope:
                await served.run()
        finally:
            self._streams.discard(served)
            served.forget()
            await stream.reset()

    def reply(self, call: CallID, response: Response) -> None:
        """Send the response to ``call``, unless its stream has ended."""
        pending = self._pending.pop(call, None)
        if pending is not None:
            self.snapshots.end(call)
            stream, slot = pending
            slot.reply = stream.protocol.encode_response(response, self.local_id)
            stream.flush()

    def deliver(self, stream: _ServedStream, slot: _PendingReply, request: Request) -> None:
        """Deliver ``request`` to the driver. Its response goes into ``slot``."""
        self._pending[slot.call] = (stream, slot)
        if self._deliver is not None:
            self._deliver(RequestReceived(slot.call, stream.peer, request))

    def forget(self, slots: Iterable[_PendingReply]) -> None:
        """Drop the responses in ``slots``, because their stream has ended."""
        for slot in slots:
            self._pending.pop(slot.call, None)
            self.snapshots.end(slot.call)

    def reject(self, peer: ServerID, error: Exception) -> None:
        """Count a stream that was closed because of the peer, and log a warning every 10 s at most."""
        self.refused[type(error).__name__] += 1
        now = trio.current_time()
        if now - self._warned_at >= _WARNING_INTERVAL_S:
            self._warned_at = now
            _log.warning(
                "closed a Raft stream from %s: %s (closed streams by type of error: %s)",
                peer,
                error,
                dict(self.refused),
            )

    def _is_admitted(self, peer: ServerID) -> bool:
        of_peer = sum(1 for stream in self._streams if stream.peer == peer)
        limit = (
            limits.MAX_INBOUND_STREAMS_PER_MEMBER
            if self.is_member(peer)
            else limits.MAX_INBOUND_STREAMS_PER_NONMEMBER
        )
        if not self._is_in_rate(peer):
            self.reject(peer, UnauthorisedPeer("the peer opens streams too fast"))
            return False
        if of_peer < limit and self._has_room_for(peer):
            return True
        self.reject(peer, UnauthorisedPeer(f"the peer has {of_peer} open streams already"))
        return False

    def _has_room_for(self, peer: ServerID) -> bool:
        """Tell whether another stream of ``peer`` is reserved, or fits into the limit for all peers."""
        reserved = Counter(dict.fromkeys(self._members, limits.RESERVED_STREAMS_PER_MEMBER))
        unreserved = Counter([peer, *(stream.peer for stream in self._streams)]) - reserved
        return unreserved.total() <= limits.MAX_INBOUND_STREAMS

    def _is_in_rate(self, peer: ServerID) -> bool:
        now = trio.current_time()
        rate = self._rates.get(peer)
        if rate is None:
            if len(self._rates) >= limits.MAX_PEERS_COUNTED:
                self._rates = {p: r for p, r in self._rates.items() if not r.is_full(now)}
                if len(self._rates) >= limits.MAX_PEERS_COUNTED:
                    return False  # Too many different peers open streams.
            rate = self._rates[peer] = _rate(is_member=self.is_member(peer))
        return rate.allows(now)


def _rate(*, is_member: bool) -> StreamRate:
    per_s = limits.MAX_NEW_STREAMS_PER_S if is_member else limits.MAX_NEW_STREAMS_PER_S_OF_NONMEMBER
    return StreamRate(per_s=per_s, burst=per_s)


class _ServedStream:
    """An inbound stream. It receives requests while earlier ones are pending."""

    def __init__(self, stream: RaftStream, owner: Inbound, protocol: WireProtocol) -> None:
        self.peer = stream.peer
        self.protocol = protocol
        self.scope = trio.CancelScope()
        self._stream = stream
        self._owner = owner
        self._pending: deque[_PendingReply] = deque()
        self._reader = protocol.new_request_reader()
        self._decoded: deque[DecodedRequest] = deque()
        """Requests that wait for responses to earlier ones. Nothing is read meanwhile."""
        self._frame_began = 0.0
        self._out: list[bytes] = []
        self._nursery: trio.Nursery | None = None
        self._is_writing = False
        self._wake_reader = trio.Event()
        self._charged_bytes = 0

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            try:
                await self._read_and_answer()
            finally:
                # ``flush`` may still be called, and must not start a task then.
                self._nursery = None
            nursery.cancel_scope.cancel()

    async def _read_and_answer(self) -> None:
        try:
            await self._read_requests()
        except StreamBroken as error:
            _log.debug("inbound stream: %s", error)
        except (RemoteProtocolError, UnauthorisedPeer) as error:
            self._owner.reject(self.peer, error)
            if self._pending or self._out or self._is_writing:
                # Like Go, respond to the requests before the invalid one.
                await self._finish()
        else:
            await self._finish()

    def flush(self) -> None:
        """Send the responses that are next in order."""
        pending = self._pending
        while pending and pending[0].reply is not None:
            self._out.append(pending.popleft().reply or b"")
        if self._out and not self._is_writing and self._nursery is not None:
            # Most streams carry a single call. Avoid a task for its response.
            if self._stream.write_nowait(b"".join(self._out)):
                self._out.clear()
            else:
                self._is_writing = True
                self._nursery.start_soon(self._write_replies, self._nursery.cancel_scope)
        if len(pending) < limits.MAX_PENDING_REPLIES_PER_STREAM:
            self._wake_reader.set()

    def forget(self) -> None:
        """Drop the pending responses and release the buffers of this stream."""
        self._owner.forget(self._pending)
        self._charge(0)

    async def _read_requests(self) -> None:
        """Deliver requests until the peer closes its side of the stream.

        Raises:
            RemoteProtocolError: a request is invalid; close the stream.
            StreamBroken: the stream was reset.

        """
        reader = self._reader
        while await self._receive():
            while self._decoded:
                await self._take_waiting()
            if reader.failure is not None:
                # The reader returned the valid requests before the invalid one.
                raise reader.failure
        if reader.buffered_bytes:
            # py-libp2p reports a broken connection in the same way (upstream fault 9).
            raise MalformedMessage("the stream ended within a message")

    async def _receive(self) -> bool:
        """Pass the next data to :meth:`_consume`. Return False at the end of the stream."""
        buffered_bytes = self._reader.buffered_bytes
        if not buffered_bytes and self._owner.is_member(self.peer):
            return await self._stream.read_into(self._consume)
        if data := await self._read_some(buffered_bytes, self._frame_began):
            self._consume(data)
        return bool(data)

    def _consume(self, data: bytes) -> bool:
        """Decode ``data``, and deliver the requests that need not wait.

        This may run in the connection's task. Return False if the stream's task has work, or must set a
        deadline.
        """
        reader, decoded = self._reader, self._decoded
        decoded += reader.feed(data)
        buffered_bytes = reader.buffered_bytes
        if buffered_bytes and (decoded or not self._charged_bytes):
            self._frame_began = trio.current_time()
        self._charge(buffered_bytes)
        while (
            decoded
            and len(self._pending) < limits.MAX_PENDING_REPLIES_PER_STREAM
            and not isinstance(decoded[0].request, InstallSnapshotRequest)
        ):
            self._pass_on(*self._authorised(decoded.popleft()))
        is_idle = not (decoded or buffered_bytes or reader.failure)
        return is_idle and self._owner.is_member(self.peer)

    @property
    def _awaits_installation(self) -> bool:
        """Whether the peer waits for the response to a snapshot. A large one takes minutes."""
        return bool(self._pending) and self._pending[0].is_snapshot

    async def _read_some(self, buffered_bytes: int, frame_began: float) -> bytes:
        """Read from the stream, with a deadline if a message is incomplete."""
        if buffered_bytes:
            deadline = (
                frame_began + limits.FIRST_BYTE_TO_FRAME_S + buffered_bytes / _SLOWEST_BYTES_PER_S
            )
        elif self._owner.is_member(self.peer) or self._awaits_installation:
            return await self._stream.read()
        else:
            deadline = trio.current_time() + limits.NONMEMBER_IDLE_S
        with trio.move_on_at(deadline):
            return await self._stream.read()
        raise MalformedMessage(
            "a message arrived too slowly" if buffered_bytes else "the stream was idle for too long"
        )

    async def _take_waiting(self) -> None:
        """Wait until the next decoded request may be processed, and deliver or reject it."""
        message = self._decoded.popleft()
        is_snapshot = isinstance(message.request, InstallSnapshotRequest)
        # Process a snapshot only after all earlier requests have a response.
        while len(self._pending) >= (1 if is_snapshot else limits.MAX_PENDING_REPLIES_PER_STREAM):
            self._wake_reader = trio.Event()
            await self._wake_reader.wait()
        call, request, refusal = self._authorised(message)
        if isinstance(request, InstallSnapshotRequest) and isinstance(self._reader, RequestReader):
            refusal = refusal or self._refused_snapshot(request)
            self._consume(await self._take_snapshot(call, request, self._reader, refusal))
        else:
            self._pass_on(call, request, refusal)

    def _authorised(self, message: DecodedRequest) -> tuple[CallID, Request, bytes]:
        """Return a new call number, the request, and the encoded refusal if there is one."""
        request, refusal = message.request, b""
        try:
            request = authorise(self.peer, message.header, request)
        except UnsupportedVersion as error:
            # Respond like Go, and keep the stream open.
            refusal = self.protocol.encode_response(
                ErrorResponse(error=str(error)), self._owner.local_id
            )
        return next(self._owner.call_ids), request, refusal

    def _pass_on(self, call: CallID, request: Request, refusal: bytes) -> None:
        """Send ``refusal`` if there is one, and else deliver ``request``."""
        if refusal:
            self._pending.append(_PendingReply(call, refusal))
            self.flush()
        else:
            slot = _PendingReply(call, None, isinstance(request, InstallSnapshotRequest))
            self._pending.append(slot)  # The response may come at once.
            self._owner.deliver(self, slot, request)

    def _refused_snapshot(self, request: InstallSnapshotRequest) -> bytes:
        try:
            check_snapshot_version(request)
        except UnsupportedVersion as error:
            response = InstallSnapshotResponse(term=Term(0), success=False)
            return encode_response(response, self._owner.local_id, error=str(error))
        return b""

    async def _take_snapshot(
        self,
        call: CallID,
        request: InstallSnapshotRequest,
        reader: RequestReader,
        refusal: bytes,
    ) -> bytes:
        """Read the snapshot after ``request`` and pass the request on. Return the data after it.

        A rejected snapshot must be read too, because Go sends all of it before it reads the
        response.
        """
        if not 0 <= request.size_bytes <= limits.MAX_SNAPSHOT_BYTES:
            raise FrameTooLarge(f"a snapshot of {request.size_bytes} bytes")
        snapshots = self._owner.snapshots
        if refusal:
            incoming = IncomingSnapshot(call, None, self.scope)
        else:
            incoming = snapshots.begin(call, self.peer, request, self.scope)
        body = SnapshotBody(request.size_bytes, reader.take_remainder(), self._read_some)
        try:
            await body.copy_to(incoming)
            incoming.complete()
        except BaseException:
            snapshots.end(call)
            raise
        self._pass_on(call, request, refusal)
        await body.copy_to(incoming)  # Discards the rest of a snapshot that cannot be stored.
        return body.surplus

    def _charge(self, buffered_bytes: int) -> None:
        """Update the memory use of incomplete messages, over all streams.

        Raises:
            FrameTooLarge: this stream needs more memory, and the limit is exceeded.

        """
        added_bytes, self._charged_bytes = buffered_bytes - self._charged_bytes, buffered_bytes
        self._owner.buffered_bytes += added_bytes
        if added_bytes > 0 and self._owner.buffered_bytes > limits.MAX_DECODE_BYTES:
            raise FrameTooLarge(
                f"incomplete messages of all peers use {self._owner.buffered_bytes} bytes"
            )

    async def _write_replies(self, scope: trio.CancelScope) -> None:
        """Write the queued responses until the queue is empty."""
        while self._out:
            data = b"".join(self._out)
            self._out.clear()
            try:
                await self._stream.write(data, _REPLY_WRITE_S)
            except StreamBroken as error:
                _log.debug("inbound stream: %s", error)
                scope.cancel()
                return
        self._is_writing = False
        self._wake_reader.set()

    async def _finish(self) -> None:
        """Send the pending responses, then close this side of the stream."""
        with trio.move_on_after(_REPLY_WRITE_S):
            while self._pending or self._out or self._is_writing:
                self._wake_reader = trio.Event()
                await self._wake_reader.wait()
            await self._stream.close()


def authorise(remote: ServerID, header: RPCHeader, request: Request) -> Request:
    """Return ``request`` with ``remote``, the peer that libp2p authenticated, as its sender.

    A request names its sender in up to three fields: the header's ID and address, and its leader or
    candidate. Each field must be empty or a peer ID of ``remote``, in any text form. Every version
    of Go fills in its own peer ID (mixed-cluster rule 24). hashicorp/raft itself does not check
    these fields, so there a peer can impersonate any other.

    Raises:
        PeerIDMismatch: the request names another sender; close its stream.
        UnsupportedVersion: respond with the error's text and without a struct.

    """
    for claim in (header.id, header.addr):
        _check(remote, claim)
    if isinstance(request, AppendEntriesRequest | InstallSnapshotRequest):
        _check(remote, request.leader)
        if request.leader != remote:
            request = replace(request, leader=remote)
    elif isinstance(request, RequestVoteRequest):
        _check(remote, request.candidate)
        if request.candidate != remote:
            request = replace(request, candidate=remote)
    check_protocol_version(header, request)
    return request


def _check(remote: ServerID, claim: str) -> None:
    if claim in (remote, ""):
        return
    try:
        is_remote = canonical_peer_id(claim) == canonical_peer_id(remote)
    except ValueError:
        is_remote = False
    if not is_remote:
        raise PeerIDMismatch(f"{remote} sent a message in the name of {claim[:128]!r}")
