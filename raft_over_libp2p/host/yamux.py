"""The yamux stream multiplexer (hashicorp/yamux specification, protocol ``/yamux/1.0.0``).

It replaces py-libp2p's muxer. The differences, with the numbers of docs/internals/upstream.md:

* A cancelled ``write`` leaves whole frames: one task writes to the connection, and it is
  cancelled only when the connection ends. In py-libp2p the caller's task writes, and cancelling
  it can leave half an encrypted record on the wire (2).
* A keepalive ping detects a dead peer and ends the connection (8).
* A lost connection resets its streams; it does not look like their normal end (9). A stream that
  the peer had finished can still be read to its end.
* Opening the 257th stream does not block forever (10).
* A stream survives when its reader pauses for more than 5 s (11).
* Raft's messages go before other data (``send_queue``).
* Frames that are queued together leave in one write. A window update is sent once half of the
  window is read.
* Memory that a peer can make this side use is limited: bytes, streams and answers to pings.
* A stream of a protocol in ``BareProtocols`` is served without py-libp2p's negotiation, which
  takes about 80 scheduler steps for each stream. A Go leader opens one stream per heartbeat.
"""

import logging
import math
from collections import deque
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from typing import Final, Self, TypeAlias, cast

import trio
from libp2p.abc import IMuxedConn, IMuxedStream, ISecureConn
from libp2p.connection_types import ConnectionType
from libp2p.custom_types import TProtocol
from libp2p.exceptions import BaseLibp2pError
from libp2p.network.stream.net_stream import NetStream
from libp2p.network.swarm import Swarm
from libp2p.peer.id import ID
from libp2p.stream_muxer.exceptions import (
    MuxedConnUnavailable,
    MuxedStreamClosed,
    MuxedStreamEOF,
    MuxedStreamError,
    MuxedStreamReset,
)
from libp2p.stream_muxer.muxer_multistream import MuxerMultistream
from multiaddr import Multiaddr

from raft_over_libp2p.host import limits
from raft_over_libp2p.host.record_layer import DirectWriter
from raft_over_libp2p.host.send_queue import SendQueue, WaitingWrite
from raft_over_libp2p.host.yamux_frames import (
    ACK,
    DATA,
    FIN,
    GO_AWAY,
    HEADER,
    MAX_STREAM_ID,
    PING,
    RST,
    SYN,
    VERSION,
    WINDOW_UPDATE,
    header,
)
from raft_over_libp2p.transport.negotiation import MULTISTREAM_HEADER, preamble
from raft_over_libp2p.transport.priority import Priority
from raft_over_libp2p.transport.stream_rate import StreamRate

YAMUX_PROTOCOL: Final = TProtocol("/yamux/1.0.0")

_log = logging.getLogger(__name__)


class ProtocolViolation(BaseLibp2pError):
    """The peer violated the yamux protocol; its connection ends."""


class YamuxStream(IMuxedStream):
    """One stream of a connection; one task reads from it. The writes of several tasks follow one another.

    Cancelling a ``read`` loses no data. After a cancelled ``write`` an unknown part of its data
    has been queued, so the caller must reset the stream. Other streams are not affected.
    """

    def __init__(self, stream_id: int, conn: YamuxConnection) -> None:
        """Create the stream ``stream_id`` of ``conn``."""
        self.stream_id = stream_id
        self.protocol = ""
        """The ID of the stream's protocol, if the code that uses the stream has set it."""
        self.priority = Priority.NORMAL
        self.is_programs = False
        """Whether the stream has a protocol of the embedding program, whose answers may take any time."""
        self.may_enlarge_window: Callable[[], bool] | None = None
        """If set, the window grows only when this returns True."""
        self.window_bytes = limits.INITIAL_WINDOW_BYTES
        """The most bytes that the peer may have sent and this side has not read."""
        self._is_circuit = False
        self._sized_at = -math.inf
        """When the window of a circuit was last compared with its speed."""
        self._carried_bytes = 0
        """Bytes read since then."""
        self.muxed_conn = self._conn = conn
        self._sends = conn.sends
        self._chunks: deque[bytes | memoryview] = deque()
        self._buffered_bytes = 0
        self._read_bytes = 0
        """Bytes read since the last window update."""
        self._send_window_bytes = limits.INITIAL_WINDOW_BYTES
        self._has_data = trio.lowlevel.ParkingLot()
        self._consume: Callable[[bytes], bool] | None = None
        self._failure: Exception | None = None
        """The error of ``_consume``, until the reader raises it."""
        self._has_window = trio.lowlevel.ParkingLot()
        self._writing = trio.StrictFIFOLock()
        self._is_read_closed = False
        self._discards_input = False
        self._prepended = b""
        self._write_closed_at: float | None = None
        self._reset_reason = ""
        self._has_lost_input = False
        self._closed = trio.lowlevel.ParkingLot()

    @property
    def is_closed(self) -> bool:
        """Whether the stream is reset, or both sides have closed it."""
        return bool(self._reset_reason) or (
            self._is_read_closed and self._write_closed_at is not None
        )

    @property
    def is_closing(self) -> bool:
        """Whether the stream is reset, or at least one side has closed it."""
        return bool(self._reset_reason) or self._is_read_closed or self._write_closed_at is not None

    @property
    def is_finished(self) -> bool:
        """Whether the peer has closed its side, and its data can be read to the end."""
        return self._is_read_closed and not self._has_lost_input

    # -- for the user of the stream

    async def read(self, n: int | None = None) -> bytes:
        """Return the data that has arrived: at least one byte, and at most ``n``.

        Raises:
            MuxedStreamEOF: the peer closed its side, and all its data was read.
            MuxedStreamReset: the stream was reset, or its connection was lost before the peer's end.

        """
        if n == 0:
            return b""
        if self.is_programs:
            self._restart_half_closed_time()
        while not self._chunks:
            if self._has_lost_input:
                raise MuxedStreamReset(self._reset_reason)
            if self._is_read_closed:
                raise MuxedStreamEOF("the peer closed its side of the stream")
            await self._has_data.park()
        return self._pop(self._buffered_bytes if n is None or n < 0 else n)

    async def pass_on(self, consume: Callable[[bytes], bool]) -> bool:
        """Let the connection's task pass arriving data to ``consume``, which saves a task switch.

        Return True when ``consume`` returns False, and raise its errors. Return False if :meth:`read` has
        something to report, such as earlier data or the end.
        """
        if self._chunks or self._reset_reason or self._is_read_closed:
            return False
        self._consume = consume
        try:
            await self._has_data.park()
            if failure := self._failure:
                raise failure
            return self._consume is not consume
        finally:
            self._consume = self._failure = None

    def carry_circuit(self) -> None:
        """Prepare this stream for a relayed connection, which has Raft's messages among its data."""
        self._is_circuit = True
        self.priority = Priority.HIGH

    def enlarge_window(self) -> None:
        """Let the peer send a long answer at once. Otherwise it waits a round trip after the first window."""
        if not self._reset_reason:
            self._conn.update_window(self, limits.LARGE_WINDOW_BYTES)

    def unread(self, data: bytes) -> None:
        """Put back ``data``, the end of what was read last, for the next reader."""
        if data:
            self._chunks.appendleft(data)
            self._buffered_bytes += len(data)
            self._read_bytes -= len(data)

    def prepend(self, data: bytes) -> None:
        """Send ``data`` before the next write, in the same frame."""
        self._prepended += data

    async def write(self, data: bytes) -> None:
        """Queue ``data`` in frames; wait while the peer's window or the send queue is full.

        Raises:
            MuxedStreamReset: the stream was reset or its connection was lost.
            MuxedStreamClosed: this side was closed.

        """
        if self._writing.locked():
            await self._writing.acquire()
        else:
            self._writing.acquire_nowait()  # This saves a task switch.
        try:
            await self._write(data)
        finally:
            self._writing.release()

    async def _write(self, data: bytes) -> None:
        if self._prepended:
            data, self._prepended = self._prepended + data, b""
        position, end = 0, len(data)
        while position < end:
            self._check_writable()
            size = min(self._send_window_bytes, end - position)
            frame_bytes = min(size, limits.MAX_DATA_FRAME_BYTES)
            if not size:
                await self._has_window.park()
            elif self._sends.has_room(frame_bytes, self.priority):
                self.send_at_once(data[position : position + frame_bytes])
                position += frame_bytes
            else:
                write = WaitingWrite(data, position, position + size)
                try:
                    await self._sends.wait_in_line(self.stream_id, write, self.priority)
                finally:
                    self._send_window_bytes -= write.position - position
                position = write.position

    def send_at_once(self, data: bytes) -> None:
        """Queue one frame ahead of the waiting writes. The peer's window must have room for it."""
        self._send_window_bytes -= len(data)
        self._conn.send_data(self.stream_id, data)

    def confirm(self, proposal: bytes) -> None:
        """Accept the peer's protocol. A peer that has sent its request along does not wait for this."""
        if self._chunks:
            self._send_window_bytes -= len(proposal)
            self._sends.hold(header(DATA, 0, self.stream_id, len(proposal)) + proposal)
            self._sends.count(len(proposal))
        else:
            self.send_at_once(proposal)

    def write_nowait(self, data: bytes) -> bool:
        """Send all of ``data`` if that is possible without waiting; otherwise return False.

        It saves a task switch.
        """
        if self._prepended:
            data = self._prepended + data
        size = len(data)
        if (
            size > min(self._send_window_bytes, limits.MAX_DATA_FRAME_BYTES)
            or self._reset_reason
            or self._write_closed_at is not None
            or self._writing.locked()
            or not self._sends.has_room(size, self.priority)
        ):
            return False
        self._prepended = b""
        self._send_window_bytes -= size
        self._conn.send_data_now(self.stream_id, data)
        return True

    async def close(self) -> None:
        """Close this side; data of the peer can still be read."""
        if self._write_closed_at is None and not self._reset_reason:
            if self._prepended:
                self.send_at_once(self._prepended)
                self._prepended = b""
            self._write_closed_at = trio.current_time()
            self._has_window.unpark_all()
            self._sends.withdraw(self.stream_id)
            # In a program's protocol, the peer may wait for the end of the stream.
            is_last = self._is_read_closed and not self.is_programs
            self._conn.send_fin(self.stream_id, is_last=is_last)
            self._remove_if_closed()

    close_write = close

    def stop_reading(self) -> None:
        """Discard the data that has arrived and that will arrive."""
        self._discards_input = True
        self._chunks.clear()

    async def reset(self) -> None:
        """Close both sides at once; unread data is lost on both."""
        if not self.is_closed:
            self._conn.send_reset(self.stream_id)
        self.mark_reset("the stream was reset by this side")

    async def wait_closed(self) -> None:
        """Return when the stream is reset, or both sides have closed it."""
        while not self.is_closed:
            await self._closed.park()

    def set_deadline(self, ttl: int) -> None:
        """Not supported: limit a read or write with ``trio.move_on_after``."""
        raise NotImplementedError

    def get_remote_address(self) -> tuple[str, int] | None:
        return self._conn.get_remote_address()

    async def __aenter__(self) -> Self:
        return self

    # -- for the connection

    def receive(self, data: bytes) -> bool:
        """Buffer data from the peer; return False if it exceeds the window."""
        if self._reset_reason:
            return True
        self._buffered_bytes += len(data)
        if self._buffered_bytes + self._read_bytes > self.window_bytes or self._is_read_closed:
            return False
        if not self._discards_input:
            # A cancelled reader waits no more, although its ``finally`` may not have run yet.
            if self._consume is not None and self._has_data:
                self._count_read(len(data))
                self._pass(self._consume, data)
            else:
                self._chunks.append(data)
                self._has_data.unpark()
            # A long answer may take longer than a peer has to close its side.
            self._restart_half_closed_time()
        return True

    def receive_fin(self) -> None:
        """Record that the peer closed its side."""
        self._is_read_closed = True
        self._has_data.unpark_all()
        self._remove_if_closed()

    def grow_send_window(self, increment: int) -> None:
        """Allow ``increment`` more bytes to be sent."""
        if increment:
            self._send_window_bytes += increment
            self._has_window.unpark_all()

    def take_read_bytes(self) -> int:
        """Return how many bytes were read since the last window update, and reset the count."""
        read_bytes, self._read_bytes = self._read_bytes, 0
        return read_bytes

    def is_half_closed_too_long(self, now: float) -> bool:
        """Tell whether the peer should have closed its side by ``now``."""
        if self.is_programs and self._has_data:  # The program still waits for an answer.
            self._restart_half_closed_time()
        closed_at = self._write_closed_at
        return closed_at is not None and now - closed_at > limits.HALF_CLOSED_S

    def mark_reset(self, reason: str, *, keeps_finished: bool = False) -> None:
        """Fail all reads and writes from now on with ``reason``.

        With ``keeps_finished``, a stream that the peer has finished can still be read, as in go-yamux.
        """
        if not (keeps_finished and self.is_finished):
            self._has_lost_input = True
            self._chunks.clear()
            self._buffered_bytes = 0
        if not self._reset_reason:
            self._reset_reason = reason
            self._has_data.unpark_all()
            self._has_window.unpark_all()
            self._sends.withdraw(self.stream_id)
            self._remove_if_closed()

    def _restart_half_closed_time(self) -> None:
        if self._write_closed_at is not None:
            self._write_closed_at = trio.current_time()

    def _pass(self, consume: Callable[[bytes], bool], data: bytes) -> None:
        try:
            if consume(data):
                return
        except Exception as error:  # noqa: BLE001 - the reader raises it, so other streams go on
            self._failure = error
        self._consume = None
        self._has_data.unpark()

    def _pop(self, n: int) -> bytes:
        chunks = self._chunks
        pieces = [chunks.popleft()]
        left = n - len(pieces[0])
        while left > 0 and chunks:
            pieces.append(chunks.popleft())
            left -= len(pieces[-1])
        if left < 0:
            # A view, so that reading single bytes does not copy the rest each time.
            last = memoryview(pieces[-1])
            chunks.appendleft(last[left:])
            pieces[-1] = last[:left]
        data = bytes(pieces[0]) if len(pieces) == 1 else b"".join(pieces)
        self._count_read(len(data))
        return data

    def _count_read(self, size_bytes: int) -> None:
        self._buffered_bytes -= size_bytes
        self._read_bytes += size_bytes
        if self._read_bytes >= self.window_bytes // 2 and not self._is_read_closed:
            self._conn.update_window(self, self._wanted_window())

    def _wanted_window(self) -> int:
        if self._is_circuit:
            return self._circuit_window()
        if self.may_enlarge_window is None or self.may_enlarge_window():
            return limits.LARGE_WINDOW_BYTES
        return limits.INITIAL_WINDOW_BYTES

    def _circuit_window(self) -> int:
        """Return the window that suits the speed of this circuit.

        A sender without ``CircuitPacer`` fills the window, and its heartbeats wait behind that data. So only
        a fast circuit gets a large window.
        """
        self._carried_bytes += self._read_bytes
        wanted_bytes, now = self.window_bytes, trio.current_time()
        if self._carried_bytes >= self.window_bytes:
            took_s, self._sized_at, self._carried_bytes = now - self._sized_at, now, 0
            if took_s < limits.CIRCUIT_WINDOW_S / 2:
                wanted_bytes *= 2
            elif took_s > limits.CIRCUIT_WINDOW_S:
                wanted_bytes //= 2
        return min(max(wanted_bytes, limits.CIRCUIT_WINDOW_BYTES), limits.LARGE_WINDOW_BYTES)

    def _check_writable(self) -> None:
        if self._reset_reason:
            # After a reset error, py-libp2p's wrapper would refuse to read the data that is left.
            raise (MuxedStreamClosed if self._chunks else MuxedStreamReset)(self._reset_reason)
        if self._write_closed_at is not None:
            raise MuxedStreamClosed("this side of the stream is closed")

    def _remove_if_closed(self) -> None:
        if self.is_closed:
            self._conn.remove(self)
            self._closed.unpark_all()


BareHandler: TypeAlias = Callable[[YamuxStream], Awaitable[None]]
"""Serves one stream whose protocol has been negotiated."""


class BareProtocols:
    """The protocols of one host that are served without py-libp2p's negotiation.

    Go peers send their protocol proposal in their first write. A stream whose first bytes propose
    a protocol registered here is served at once; py-libp2p serves every other stream.
    """

    def __init__(self) -> None:
        self._handlers: dict[bytes, BareHandler] = {}
        self.members: frozenset[str] = frozenset()
        """Peers that may open streams at a higher rate; while it is empty, every peer may."""
        self._turns = trio.StrictFIFOLock()

    def set(self, protocol: str, handler: BareHandler) -> None:
        """Serve ``protocol`` with ``handler``."""
        self._handlers[preamble(protocol)] = handler

    def remove(self, protocol: str) -> None:
        """Leave ``protocol`` to py-libp2p."""
        # The ID of a program's protocol may be too long for ``preamble``.
        with suppress(ValueError):
            self._handlers.pop(preamble(protocol), None)

    def is_member(self, peer: str) -> bool:
        """Tell whether ``peer`` may open streams at the rate of a member."""
        return peer in self.members or not self.members

    async def take_turn(self) -> None:
        """Wait until a connection may pass its next stream to py-libp2p.

        The host passes one stream in each round of the scheduler. A program's streams have no rate, so a
        flood on many connections would otherwise make each round long, and delay every step of Raft.
        """
        async with self._turns:
            pass

    async def negotiate(self, stream: YamuxStream) -> BareHandler | None:
        """Return the handler of ``stream``, or None, with no data lost, if py-libp2p serves it."""
        data = b""
        try:
            with trio.move_on_after(limits.FIRST_BYTES_S):
                while self._is_incomplete(data):
                    data += (piece := await stream.read())
                    if piece == MULTISTREAM_HEADER:
                        break  # py-libp2p proposes a protocol only after the answer to its header.
        except MuxedStreamError:
            pass  # The next reader gets the data that came before the end, and then the end.
        for proposal, handler in self._handlers.items():
            if data.startswith(proposal):
                stream.unread(data[len(proposal) :])
                stream.confirm(proposal)
                return handler
        stream.unread(data)
        return None

    def _is_incomplete(self, data: bytes) -> bool:
        return any(
            len(data) < len(proposal) and proposal.startswith(data) for proposal in self._handlers
        )


class YamuxConnection(IMuxedConn):
    """One connection and its streams; :meth:`start` runs it."""

    is_write_cancel_safe = True
    """Tells ``raft_over_libp2p.transport.streams`` that this is not a muxer of py-libp2p. So a write may be
    cancelled, and streams open without waiting, and have further methods such as ``prepend``."""

    def __init__(
        self, conn: ISecureConn, peer_id: ID, bare_protocols: BareProtocols | None = None
    ) -> None:
        """Multiplex ``conn``, a connection to ``peer_id``."""
        self._bare_protocols = bare_protocols
        self._nursery: trio.Nursery | None = None
        self.peer_id = peer_id
        self.secured_conn = conn
        self._direct = conn if isinstance(conn, DirectWriter) else None
        self.event_started = trio.Event()
        self.event_closed = trio.Event()
        self.on_close: Callable[[], Awaitable[None]] | None = None
        self.swarm: Swarm | None = None
        """py-libp2p sets this when it adds the connection to a swarm."""
        self.close_reason = ""
        self._is_initiator = conn.is_initiator
        self._next_stream_id = 1 if conn.is_initiator else 2
        self._streams: dict[int, YamuxStream] = {}
        self._to_accept, self._accepted = trio.open_memory_channel[YamuxStream](
            limits.ACCEPT_BACKLOG
        )
        self._is_relayed = conn.get_connection_type() is ConnectionType.RELAYED
        self.sends = SendQueue(is_relayed=self._is_relayed)
        self._drained = trio.lowlevel.ParkingLot()
        self._windows_bytes = 0
        self._member_rate = StreamRate(
            per_s=limits.NEW_STREAMS_PER_S, burst=limits.NEW_STREAMS_BURST
        )
        self._non_member_rate = StreamRate(
            per_s=limits.NON_MEMBER_STREAMS_PER_S, burst=limits.NON_MEMBER_STREAMS_BURST
        )
        self._libp2p_rate = StreamRate(
            per_s=limits.LIBP2P_STREAMS_PER_S, burst=limits.LIBP2P_STREAMS_BURST
        )
        self._partial_header = b""
        self._body_left = 0
        self._body_stream: YamuxStream | None = None
        self._body_flags = 0
        self._last_received_at = 0.0
        self._next_data: trio.Event | None = None
        """Set when the next bytes arrive."""
        self._scope = trio.CancelScope()

    # -- py-libp2p's interface

    @property
    def is_initiator(self) -> bool:
        return self._is_initiator

    @property
    def is_established(self) -> bool:
        return self.event_started.is_set() and not self.is_closed

    @property
    def is_closed(self) -> bool:
        return self.event_closed.is_set()

    async def start(self) -> None:
        """Run the connection until either side ends it. Raises nothing."""
        self._last_received_at = trio.current_time()
        with self._scope:
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                nursery.start_soon(self._run_task, self._write_all)
                nursery.start_soon(self._run_task, self._keep_alive)
                self.event_started.set()
                await self._run_task(self._read_all)
        self._end("closed")
        with trio.CancelScope(shield=True):
            await self._close_socket()

    async def _run_task(self, task: Callable[[], Awaitable[None]]) -> None:
        """Run ``task``, and end the connection when it returns or fails."""
        try:
            await task()
        except Exception as error:  # noqa: BLE001 - a peer can end its own connection only
            self._end(str(error) or type(error).__name__)
        self._scope.cancel()

    async def close(self) -> None:
        """Tell the peer that the connection ends, and end it with its streams."""
        if not self.is_closed:
            self.queue(header(GO_AWAY, 0, 0, 0))
            with trio.move_on_after(limits.GOODBYE_S):
                while self.sends.queued_bytes and not self.is_closed:
                    await self._drained.park()
        self._end("closed by this side")
        await self._close_socket()
        await self._release_finished_streams()

    async def _release_finished_streams(self) -> None:
        """Take the streams that the peer has finished from py-libp2p, which resets all others next."""
        for connection in self.swarm.get_connections(self.peer_id) if self.swarm else ():
            if connection.muxed_conn is self:
                for stream in cast("tuple[NetStream, ...]", connection.get_streams()):
                    if cast("YamuxStream", stream.muxed_stream).is_finished:
                        await stream.remove()

    async def open_stream(self) -> YamuxStream:
        if self.is_closed:
            raise MuxedConnUnavailable(f"the connection is closed: {self.close_reason}")
        if len(self._streams) >= limits.MAX_STREAMS or self._next_stream_id > MAX_STREAM_ID:
            raise MuxedConnUnavailable(f"{len(self._streams)} streams are open on the connection")
        stream = self._add_stream(self._next_stream_id)
        self._next_stream_id += 2
        self._send_window_update(stream.stream_id, 0, SYN)
        return stream

    async def accept_stream(self) -> YamuxStream:
        try:
            stream = await self._accepted.receive()
        except trio.EndOfChannel:
            raise MuxedConnUnavailable(f"the connection is closed: {self.close_reason}") from None
        if self._bare_protocols is not None and not self.is_closed:
            await self._bare_protocols.take_turn()
        return stream

    async def shows_life(self, within_s: float) -> bool:
        """Ping the peer; return whether any data arrived within ``within_s``."""
        if self.is_closed:
            return False
        if self._next_data is None:
            self._next_data = trio.Event()
        next_data = self._next_data
        self.sends.ping(is_periodic=False)
        with trio.move_on_after(within_s):
            await next_data.wait()
            return True
        return False

    def has_stream_of(self, protocols: Collection[str]) -> bool:
        """Tell whether a stream of one of ``protocols`` is open."""
        return any(stream.protocol in protocols for stream in self._streams.values())

    def get_transport_addresses(self) -> list[Multiaddr]:
        return self.secured_conn.get_transport_addresses()

    def get_connection_type(self) -> ConnectionType:
        return self.secured_conn.get_connection_type()

    def get_remote_address(self) -> tuple[str, int] | None:
        return self.secured_conn.get_remote_address()

    # -- for the connection's streams

    def send_data(self, stream_id: int, data: bytes) -> None:
        """Queue one frame of ``data``; the stream has checked its window."""
        self.sends.put_data(stream_id, data)
        self._check_queue()

    def send_data_now(self, stream_id: int, data: bytes) -> None:
        """Like :meth:`send_data`, but write to the socket at once if the writer task is idle."""
        if self._direct is None or not self.sends.is_writer_idle:
            self.send_data(stream_id, data)
            return
        try:
            frames = self.sends.take_held() + header(DATA, 0, stream_id, len(data)) + data
            if not self._direct.write_nowait(frames):
                self.queue(b"")  # The writer task sends the rest.
            self.sends.count(len(data))
        except OSError as error:  # of TLS
            self._end(str(error))
            self._scope.cancel()

    def update_window(self, stream: YamuxStream, wanted_bytes: int) -> None:
        """Allow the peer to send as much as was read, and resize the window if memory allows.

        A window shrinks by at most what was read, because yamux cannot take an allowance back.
        """
        increment = stream.take_read_bytes()
        growth = max(wanted_bytes - stream.window_bytes, -increment)
        if growth < 0 or self._windows_bytes + growth <= limits.MAX_WINDOWS_BYTES:
            self._windows_bytes += growth
            stream.window_bytes += growth
            increment += growth
        self._send_window_update(stream.stream_id, increment, 0)

    def send_fin(self, stream_id: int, *, is_last: bool) -> None:
        """Tell the peer that this side of the stream is closed. ``is_last`` if its side is closed already."""
        if is_last and self._is_own(stream_id):  # The call is answered, so the peer does not wait.
            self._hold(header(WINDOW_UPDATE, FIN, stream_id, 0))
        else:
            self._send_window_update(stream_id, 0, FIN)

    def send_reset(self, stream_id: int) -> None:
        """Tell the peer that the stream is reset."""
        self._send_window_update(stream_id, 0, RST)

    def refund_stream(self) -> None:
        """Stop counting one stream against the rates. py-libp2p must have accepted that stream."""
        self._rate().refund()
        self._libp2p_rate.refund()

    def remove(self, stream: YamuxStream) -> None:
        """Remove a stream that both sides closed, or that was reset."""
        if self._streams.pop(stream.stream_id, None) is not None:
            self._windows_bytes -= stream.window_bytes

    def queue(self, frame: bytes) -> None:
        """Queue a control frame for the writer task. Never blocks."""
        if not self.is_closed:
            self.sends.put(frame)
            self._check_queue()

    def _hold(self, frame: bytes) -> None:
        if not self.is_closed:
            self.sends.hold(frame)
            self._check_queue()

    def _is_own(self, stream_id: int) -> bool:
        return stream_id % 2 == self._next_stream_id % 2

    def _check_queue(self) -> None:
        if self.sends.queued_bytes > limits.MAX_QUEUED_BYTES:
            self._end("the peer sends requests and does not read the answers")
            self._scope.cancel()

    # -- tasks

    async def _write_all(self) -> None:
        while True:
            batch = await self.sends.next_batch()
            began_at = trio.current_time()
            await self.secured_conn.write(batch)
            self.sends.on_written(len(batch), trio.current_time() - began_at)
            self._drained.unpark_all()
            await trio.lowlevel.checkpoint()  # A write that finds room does not yield.

    async def _read_all(self) -> None:
        while True:
            data = await self.secured_conn.read(None)
            if not data:
                self._end("closed by the peer")
                return
            self._last_received_at = trio.current_time()
            if self._next_data is not None:
                self._next_data.set()
                self._next_data = None
            if not self._parse(data):
                return

    async def _keep_alive(self) -> None:
        """End the connection if the peer is silent, and reset streams that stay half closed."""
        checked_at = trio.current_time()
        is_pinged = False
        if self._is_relayed:
            self.sends.ping(is_periodic=True)
        while True:
            await trio.sleep(limits.KEEPALIVE_EVERY_S)
            now = trio.current_time()
            if self._is_relayed:
                self.sends.ping(is_periodic=True)
            for stream in list(self._streams.values()):
                if stream.is_half_closed_too_long(now):
                    await stream.reset()
            # The peer is dead only if it was pinged and a whole interval passed without data. The
            # length of the silence alone proves nothing: an answer arrives some time after its
            # ping, so two intervals may pass without data and without a ping.
            if self._last_received_at >= checked_at:
                is_pinged = False
            elif is_pinged:
                self._end(f"the peer was silent for {now - self._last_received_at:.0f} s")
                return
            else:
                is_pinged = True
                self.sends.ping(is_periodic=False)
            checked_at = now

    # -- incoming frames

    def _parse(self, data: bytes) -> bool:
        """Handle the next bytes of the connection; return False if the peer ended it."""
        if self._partial_header:
            data, self._partial_header = self._partial_header + data, b""
        position, end = 0, len(data)
        while position < end:
            if self._body_left:
                size = min(self._body_left, end - position)
                self._receive_body(data[position : position + size])
                position += size
                continue
            if end - position < HEADER.size:
                self._partial_header = data[position:]
                break
            fields = HEADER.unpack_from(data, position)
            position += HEADER.size
            if not self._receive_header(*fields):
                return False
        return True

    def _receive_header(
        self, version: int, kind: int, flags: int, stream_id: int, length: int
    ) -> bool:
        if version != VERSION or kind > GO_AWAY:
            raise ProtocolViolation(f"frame of version {version}, type {kind}")
        if kind == PING:
            if flags & SYN:
                self.queue(header(PING, ACK, 0, length))
            else:
                self.sends.on_ping_answer(length)
            return True
        if kind == GO_AWAY:
            self._end(f"the peer ended the connection (code {length})")
            return False
        stream = self._streams.get(stream_id)
        if stream is None and flags & SYN and not self.is_closed:
            stream = self._accept(stream_id)
        if kind == WINDOW_UPDATE:
            if stream is not None:
                stream.grow_send_window(length)
                self._apply_flags(stream, flags)
        elif length:
            self._body_left, self._body_stream, self._body_flags = length, stream, flags
        elif stream is not None:
            self._apply_flags(stream, flags)
        return True

    def _receive_body(self, data: bytes) -> None:
        """Hand a part of a DATA frame to its stream, without waiting for the whole frame."""
        self._body_left -= len(data)
        stream = self._body_stream
        if stream is None:
            return  # The stream was reset, and the peer does not know it yet.
        if not stream.receive(data):
            raise ProtocolViolation(f"stream {stream.stream_id} received more than its window")
        if not self._body_left:
            self._body_stream = None
            self._apply_flags(stream, self._body_flags)

    @staticmethod
    def _apply_flags(stream: YamuxStream, flags: int) -> None:
        if flags & RST:
            stream.mark_reset("the peer reset the stream", keeps_finished=stream.is_programs)
        elif flags & FIN:
            stream.receive_fin()

    def _accept(self, stream_id: int) -> YamuxStream | None:
        if self._is_own(stream_id) or stream_id == 0:
            raise ProtocolViolation(f"the peer opened stream {stream_id}, an ID of this side")
        if len(self._streams) >= limits.MAX_STREAMS or not self._rate().allows(trio.current_time()):
            self.send_reset(stream_id)
            return None
        stream = self._add_stream(stream_id)
        self._hold(header(WINDOW_UPDATE, ACK, stream_id, 0))
        if self._bare_protocols is None or self._nursery is None:
            self._offer(stream)
        else:
            self._nursery.start_soon(self._serve, stream, self._bare_protocols)
        return None if stream.is_closed else stream

    def _rate(self) -> StreamRate:
        protocols = self._bare_protocols
        is_member = protocols is None or protocols.is_member(str(self.peer_id))
        return self._member_rate if is_member else self._non_member_rate

    async def _serve(self, stream: YamuxStream, protocols: BareProtocols) -> None:
        """Serve ``stream`` if it is of one of ``protocols``; otherwise leave it to py-libp2p."""
        try:
            handler = await protocols.negotiate(stream)
            if handler is not None:
                await handler(stream)
        except Exception as error:  # noqa: BLE001 - one stream must not end the connection
            _log.warning("a stream of %s failed: %r", self.peer_id, error)
            await stream.reset()
            return
        if handler is None and not stream.is_closed:
            self._offer(stream)

    def _offer(self, stream: YamuxStream) -> None:
        """Queue ``stream`` for py-libp2p, or reset it if there are too many."""
        if not self._libp2p_rate.allows(trio.current_time()):
            self.send_reset(stream.stream_id)
            stream.mark_reset("the peer opened too many streams of other protocols")
            return
        try:
            self._to_accept.send_nowait(stream)
        except trio.WouldBlock, trio.BrokenResourceError:
            self.send_reset(stream.stream_id)
            stream.mark_reset("too many streams wait to be accepted")

    def _add_stream(self, stream_id: int) -> YamuxStream:
        stream = self._streams[stream_id] = YamuxStream(stream_id, self)
        self._windows_bytes += stream.window_bytes
        return stream

    def _send_window_update(self, stream_id: int, increment: int, flags: int) -> None:
        self.queue(header(WINDOW_UPDATE, flags, stream_id, increment))

    def _end(self, reason: str) -> None:
        """Mark the connection closed and reset its streams; ``_scope`` ends its tasks."""
        if self.is_closed:
            return
        self.close_reason = reason
        _log.debug("connection to %s: %s", self.peer_id, reason)
        self.event_closed.set()
        self.sends.clear()
        self._to_accept.close()
        for stream in list(self._streams.values()):
            stream.mark_reset(f"connection lost: {reason}", keeps_finished=True)
        self._drained.unpark_all()

    async def _close_socket(self) -> None:
        self._scope.cancel()
        try:
            await self.secured_conn.close()
        except (BaseLibp2pError, OSError, trio.BrokenResourceError) as error:
            _log.debug("closing the connection to %s: %s", self.peer_id, error)


class YamuxMuxer(MuxerMultistream):
    """Negotiates the muxer and creates a :class:`YamuxConnection`.

    py-libp2p creates its own yamux whichever class is registered (upstream fault 12).
    """

    def __init__(self, bare_protocols: BareProtocols | None = None) -> None:
        """Let the connections serve the streams of ``bare_protocols`` themselves."""
        self._bare_protocols = bare_protocols
        super().__init__({YAMUX_PROTOCOL: YamuxConnection})

    async def new_conn(self, conn: ISecureConn, peer_id: ID) -> IMuxedConn:
        protocol, _ = await self._selector.select(conn, conn.is_initiator, self.negotiate_timeout)
        return self._annotate_connection(
            YamuxConnection(conn, peer_id, self._bare_protocols), conn, protocol
        )
