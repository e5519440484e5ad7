"""Carry a leader's snapshot from the transport to the disk."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import trio

from raft_over_libp2p.errors import CorruptSnapshot, StorageError
from raft_over_libp2p.raft.worker import Worker
from raft_over_libp2p.storage.interface import SnapshotReader, SnapshotSink


class SnapshotSpool:
    """A leader's snapshot, from its first byte until it is adopted or dropped; a ``Spool``.

    Data waits in memory while the disk is slower than the network. The transport passes no more than
    the announced size, which is at most ``MAX_SNAPSHOT_BYTES``.
    """

    state: object
    """The decoded state, once the snapshot is stored."""
    _sink: SnapshotSink

    def __init__(self, size_bytes: int, writer: Worker) -> None:
        self.scope = trio.CancelScope()
        """Surrounds all work on this snapshot, except :meth:`remove`."""
        self.accepted = trio.Event()
        """Set when the snapshot is complete, and the core wants it stored."""
        self._size_bytes = size_bytes
        self._writer = writer
        self._chunks: deque[bytes] = deque()
        self._has_news = trio.Event()
        self._is_discarding = False
        self._needs_removal = False

    @property
    def is_arriving(self) -> bool:
        """Whether the snapshot is neither accepted nor cancelled."""
        return not self.accepted.is_set() and not self.scope.cancel_called

    def write(self, chunk: bytes) -> None:
        """Queue ``chunk`` for :meth:`copy_to`."""
        if not self._is_discarding:
            self._chunks.append(chunk)
            self._has_news.set()

    def accept(self) -> None:
        """Make :meth:`copy_to` return after the queued data."""
        self.accepted.set()
        self._has_news.set()

    def discard(self) -> None:
        """Free the queued data, and ignore further data."""
        self._is_discarding = True
        self._chunks.clear()

    def cancel(self) -> None:
        """Discard the data, and cancel :attr:`scope`."""
        self.discard()
        self.scope.cancel()

    async def copy_to(self, sink: SnapshotSink) -> None:
        """Write the data to ``sink`` as it arrives, until :meth:`accept`."""
        self._sink, self._needs_removal = sink, True
        while self._chunks or not self.accepted.is_set():
            await self._has_news.wait()
            self._has_news = trio.Event()
            await self._writer.run(self._write_queued)

    def _write_queued(self) -> None:
        with self._using_sink():
            for chunk in self._take_queued():
                self._sink.write(chunk)

    def _take_queued(self) -> Iterator[bytes]:
        with suppress(IndexError):  # The trio thread may empty the queue at any time.
            while True:
                yield self._chunks.popleft()

    def seal(self) -> SnapshotReader:
        """Sync, verify and open the data. Blocks, and raises the errors of ``SnapshotSink.seal``."""
        if self._sink.size_bytes != self._size_bytes:
            raise CorruptSnapshot(
                f"the snapshot has {self._sink.size_bytes} bytes, and its request announced "
                f"{self._size_bytes}"
            )
        with self._using_sink():
            return self._sink.seal()

    async def finish(self) -> None:
        """Give the snapshot its final name. Raises the errors of ``SnapshotSink.finish``."""

        def finish() -> None:
            self._needs_removal = False
            self._sink.finish()

        await self._writer.run(finish)

    async def remove(self) -> None:
        """Remove the files of an unfinished snapshot, even if the caller is cancelled."""
        if self._needs_removal:
            with trio.CancelScope(shield=True):
                await self._writer.run(self._sink.cancel)

    @contextmanager
    def _using_sink(self) -> Iterator[None]:
        try:
            yield
        except StorageError:
            self._needs_removal = False  # The sink has removed its files, or the disk has failed.
            raise
