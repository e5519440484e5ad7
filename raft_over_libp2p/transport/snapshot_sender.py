"""Send a snapshot: an InstallSnapshot call on a stream of its own.

The snapshot is verified before the request is sent, and follows the request at the speed of the
peer. A Go peer processes nothing else until it has received the whole snapshot (mixed-cluster rule
17). The snapshot is written in small chunks, so that heartbeats and entries on the same connection
are not delayed. A thread reads a large snapshot, so that a slow disk does not delay them either.
"""

from collections.abc import Awaitable, Callable
from contextlib import closing
from typing import Final

import trio

from raft_over_libp2p.core.events import CallFailed, ResponseReceived
from raft_over_libp2p.core.messages import ErrorResponse, InstallSnapshotRequest
from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.errors import RemoteProtocolError, StorageError
from raft_over_libp2p.limits import (
    MAX_SNAPSHOT_PAUSE_S,
    MIB,
    SMALL_SNAPSHOT_BYTES,
    SNAPSHOT_CHUNK_BYTES,
)
from raft_over_libp2p.threads import run_in_thread
from raft_over_libp2p.transport.interface import Deliver, SnapshotExchange, SnapshotSource
from raft_over_libp2p.transport.streams import PeerUnreachable, RaftStream, StreamBroken
from raft_over_libp2p.types import CallID
from raft_over_libp2p.wire.framing import ResponseReader

OpenStream = Callable[[float], Awaitable[RaftStream]]
"""Opens a stream to the peer within a timeout in seconds, or raises ``PeerUnreachable``."""

_READ_IN_THREAD_BYTES: Final = 1 * MIB


class SnapshotSender:
    """An InstallSnapshot call. It delivers its outcome exactly once."""

    def __init__(
        self,
        call: CallID,
        request: InstallSnapshotRequest,
        header: bytes,
        *,
        deliver: Deliver,
        timeout_s: float,
    ) -> None:
        """Create the call. ``header`` is the encoded ``request``; the timeout starts now."""
        self.bytes_sent = 0
        self.bytes_total = request.size_bytes
        self.is_over = False
        self.has_timed_out = False
        self.pause_s = 0.0
        """How long the next snapshot should wait, because the peer refused this one."""
        self._call = call
        self._request = request
        self._header = header
        self._deliver = deliver
        self._timeout_s = timeout_s
        self._scope = trio.CancelScope(deadline=trio.current_time() + timeout_s)
        self._why_not_written = ""

    def give_up(self, reason: str) -> None:
        """Fail the call, unless it is over, and close its stream."""
        self._end(CallFailed(self._call, reason))
        self._scope.cancel()

    async def run(
        self, snapshots: SnapshotExchange, open_stream: OpenStream, *, not_before: float
    ) -> None:
        """Send the snapshot and deliver the outcome."""
        with self._scope:
            if not_before > trio.current_time():
                await trio.sleep_until(not_before)
            try:
                self._end(await self._send(snapshots, open_stream))
            except StorageError as error:
                self._fail(f"the snapshot cannot be read: {error}")
            except (PeerUnreachable, StreamBroken) as error:
                self._fail(str(error))
        self.has_timed_out = not self.is_over
        self._fail(
            f"timed out after {self._timeout_s:g} s; {self.bytes_sent} of"
            f" {self.bytes_total} bytes were sent"
        )

    def _end(self, outcome: ResponseReceived | CallFailed) -> None:
        if not self.is_over:
            self.is_over = True
            self._deliver(outcome)

    def _fail(self, reason: str) -> None:
        self._end(CallFailed(self._call, reason))

    async def _send(
        self, snapshots: SnapshotExchange, open_stream: OpenStream
    ) -> ResponseReceived | CallFailed:
        request = self._request
        with closing(
            await snapshots.open_snapshot(request.last_log_index, request.last_log_term)
        ) as source:
            if source.size_bytes != self.bytes_total:
                raise StorageError(
                    f"its size changed from {self.bytes_total} to {source.size_bytes} bytes"
                )
            return await self._exchange(await open_stream(self._time_left_s()), source)

    async def _exchange(
        self, stream: RaftStream, source: SnapshotSource
    ) -> ResponseReceived | CallFailed:
        """Write the snapshot and wait for the response, which may arrive early."""
        outcome: ResponseReceived | CallFailed | None = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._write_all, stream, source, nursery.cancel_scope)
            try:
                outcome = await self._read_response(stream)
                if self.bytes_sent == self.bytes_total:
                    await stream.close()
            finally:
                # A blocked write may be shielded from cancellation. Resetting the stream ends it.
                await stream.reset()
            nursery.cancel_scope.cancel()
        return outcome or CallFailed(self._call, self._why_not_written)

    async def _write_all(
        self, stream: RaftStream, source: SnapshotSource, scope: trio.CancelScope
    ) -> None:
        data = self._header
        try:
            while self.bytes_sent < self.bytes_total:
                block = await self._next_block(source)
                for start in range(0, len(block), SNAPSHOT_CHUNK_BYTES):
                    chunk = block[start : start + SNAPSHOT_CHUNK_BYTES]
                    await trio.lowlevel.checkpoint()  # A write that finds room does not yield.
                    await stream.write(data + chunk, self._time_left_s())
                    self.bytes_sent += len(chunk)
                    data = b""
            if data:
                await stream.write(data, self._time_left_s())
        except StorageError as error:
            self._why_not_written = f"the snapshot cannot be read: {error}"
            scope.cancel()
        except StreamBroken as error:
            self._why_not_written = str(error)
            scope.cancel()

    async def _next_block(self, source: SnapshotSource) -> bytes:
        if self.bytes_total > SMALL_SNAPSHOT_BYTES:
            chunk = await run_in_thread(source.read, _READ_IN_THREAD_BYTES)
        else:
            # A small snapshot is in the page cache since its verification, so its read needs no thread.
            chunk = source.read(SNAPSHOT_CHUNK_BYTES)
        if not 0 < len(chunk) <= self.bytes_total - self.bytes_sent:
            raise StorageError(
                f"its size changed: read {len(chunk)} bytes after {self.bytes_sent} of {self.bytes_total}"
            )
        return chunk

    async def _read_response(self, stream: RaftStream) -> ResponseReceived | CallFailed:
        reader = ResponseReader()
        reader.expect(self._request)
        try:
            while data := await stream.read():
                for decoded in reader.feed(data):
                    is_large = self.bytes_total > SMALL_SNAPSHOT_BYTES
                    if is_large and isinstance(decoded.response, ErrorResponse):
                        # Each attempt verifies the whole file. Wait 1 s for each 16 MiB of it.
                        pause_s = self.bytes_total / SMALL_SNAPSHOT_BYTES
                        self.pause_s = min(pause_s, MAX_SNAPSHOT_PAUSE_S)
                    return ResponseReceived(self._call, decoded.response)
        except StreamBroken as error:
            return CallFailed(self._call, str(error))
        except RemoteProtocolError as error:
            return CallFailed(self._call, f"the response of the peer is invalid: {error}")
        return CallFailed(self._call, "the peer closed the stream without a response")

    def _time_left_s(self) -> float:
        return time_left_s(self._scope.deadline)
