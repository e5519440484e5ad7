"""Streams of py-libp2p's own muxers (yamux and QUIC) whose calls may be cancelled.

With py-libp2p's yamux, the caller's task writes to the connection: to open, write, close or reset a
stream, and after every read. A cancellation there loses an encrypted record, which breaks all streams
of the connection, also those of the program (fault 2 in docs/internals/upstream.md).

Invariants:

* Whatever writes to a connection runs in a task of the host. A cancelled caller only stops waiting.
* Such a task ends with its call, with the host, or ``_ABANDONED_S`` after its caller has left.
* A stream that opens after its caller has left is reset.
* A cancelled read loses no data.
"""

import math
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Any, Final, cast

import trio
from libp2p.abc import IMuxedStream, INetConn, INetStream
from libp2p.network.swarm import Swarm
from libp2p.stream_muxer.yamux.yamux import DEFAULT_WINDOW_SIZE, YamuxStream
from libp2p.transport.quic.stream import QUICStream

from raft_over_libp2p.transport.boundary import Boundary, describe
from raft_over_libp2p.transport.negotiation import MULTISTREAM_HEADER

_ABANDONED_S: Final = 60.0
"""A connection that takes no frame for this long is lost, so a cancellation does no further harm."""
_QUIC_ID_STEP: Final = 4
_FAILURE: Final = Boundary(lambda error: ConnectionError(describe(error)))


class StockStream:
    """A stream of a muxer of py-libp2p. One task may read from it while another one writes to it."""

    def __init__(self, stream: INetStream, swarm: Swarm) -> None:
        """Wrap ``stream``, which belongs to ``swarm``."""
        self._stream = stream
        self._muxed: IMuxedStream = cast("Any", stream).muxed_stream
        self._swarm = swarm
        self._read_bytes = 0
        """Bytes read since the last window update."""
        if isinstance(self._muxed, QUICStream):
            # py-libp2p resets a stream when a read has waited for 30 s. Ours may be idle for longer.
            self._muxed.READ_TIMEOUT = math.inf

    async def read(self, n: int) -> bytes:
        """Return 1 to ``n`` bytes."""
        muxed = self._muxed
        if not isinstance(muxed, YamuxStream):
            return await muxed.read(n)
        if self._read_bytes >= DEFAULT_WINDOW_SIZE // 2 and not muxed.recv_closed:
            increment, self._read_bytes = self._read_bytes, 0
            muxed.recv_window += increment
            await _in_host_task(self._swarm, partial(muxed.send_window_update, increment))
        data = await muxed.conn.read_stream(muxed.stream_id, n)
        self._read_bytes += len(data)
        return data

    async def write(self, data: bytes) -> None:
        """Write all of ``data``. After a cancelled write, reset the stream."""
        await _in_host_task(self._swarm, partial(self._muxed.write, data))

    async def close_write(self) -> None:
        """Close this side. QUIC's ``close`` would close the other side, too."""
        await _in_host_task(self._swarm, getattr(self._muxed, "close_write", self._muxed.close))

    async def close(self) -> None:
        """Close this side, and remove the stream from the host."""
        await _in_host_task(self._swarm, self._stream.close)

    async def reset(self) -> None:
        """Close both sides, and remove the stream from the host."""
        await _in_host_task(self._swarm, self._stream.reset)


async def open_stock_stream(connection: INetConn, swarm: Swarm) -> INetStream:
    """Open a stream on ``connection``. Its protocol is not negotiated yet."""

    async def open_stream() -> INetStream:
        stream = await connection.new_stream()
        muxed = cast("Any", stream).muxed_stream
        if isinstance(muxed, QUICStream):
            try:
                _register_in_order(muxed)
            except ValueError:
                await stream.reset()
                raise
        return stream

    return await _in_host_task(swarm, open_stream, undo=lambda stream: stream.reset())


def _register_in_order(stream: QUICStream) -> None:
    """Tell aioquic of ``stream``, and of the earlier streams that were not written to yet.

    py-libp2p does that only with the first write, and aioquic then takes all lower IDs for finished.

    Raises:
        ValueError: that has happened to ``stream``.

    """
    quic, own_id = cast("Any", stream.muxed_conn)._quic, int(stream.stream_id)  # noqa: SLF001
    for stream_id in (*range(quic.get_next_available_stream_id(), own_id, _QUIC_ID_STEP), own_id):
        quic.send_stream_data(stream_id, b"")


async def stock_shows_life(connection: INetConn, swarm: Swarm, within_s: float) -> bool:
    """Tell whether the peer reacts to a new stream within ``within_s``. py-libp2p's muxers have no ping."""
    with trio.move_on_after(within_s):
        with suppress(ConnectionError), _FAILURE:
            stream = StockStream(await open_stock_stream(connection, swarm), swarm)
            try:
                await stream.write(MULTISTREAM_HEADER)
                await stream.read(1)
            finally:
                await stream.reset()
        return not connection.muxed_conn.is_closed
    return False


async def close_stock_connection(connection: INetConn, swarm: Swarm) -> None:
    """Close a dead connection. The socket goes first, because yamux would wait until it takes a frame."""
    try:
        if secured := getattr(connection.muxed_conn, "secured_conn", None):
            await secured.close()
    finally:
        await _in_host_task(swarm, connection.close)


async def _in_host_task[T](
    swarm: Swarm,
    call: Callable[[], Awaitable[T]],
    undo: Callable[[T], Awaitable[None]] | None = None,
) -> T:
    """Return the result of ``call``, which starts and goes on even if the caller is cancelled.

    ``undo`` gets the result if the caller does not.

    Raises:
        ConnectionError: ``call`` failed, or the host has stopped.

    """
    outcome: Future[T] = Future()
    scope, has_ended, has_left = trio.CancelScope(), trio.Event(), trio.Event()
    is_abandoned = True
    # Keep only the message if ``call`` fails. Storing the exception in ``outcome`` would make a reference
    # cycle, and the buffer of a failed write would stay in memory until the garbage collector runs.
    failure = "the host has stopped"

    async def run() -> None:
        nonlocal failure
        with scope:
            try:
                with _FAILURE:
                    outcome.set_result(result := await call())
            except ConnectionError as error:
                failure = str(error)
                return
            finally:
                has_ended.set()
            if undo is not None:
                await has_left.wait()
                if is_abandoned:
                    with suppress(ConnectionError), _FAILURE:
                        await undo(result)

    if swarm.background_nursery is not None:
        swarm.background_nursery.start_soon(run)
        try:
            await has_ended.wait()
            is_abandoned = False
        finally:
            scope.deadline = trio.current_time() + _ABANDONED_S
            has_left.set()
    if not outcome.done():
        raise ConnectionError(failure)
    return outcome.result()
