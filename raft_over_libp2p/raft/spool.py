"""Carry a leader's snapshot from the transport to the disk."""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.core.messages import InstallSnapshotRequest
from raft_over_libp2p.errors import CorruptSnapshot, StorageError
from raft_over_libp2p.raft.worker import Worker
from raft_over_libp2p.storage.interface import SnapshotReader, SnapshotSink
from raft_over_libp2p.types import ServerID


@dataclass(frozen=True, slots=True)
class SnapshotProgress:
    """A leader's snapshot that a server installs. It is decoded when all of it was received."""

    received_bytes: int
    size_bytes: int


class SnapshotSpool:
    """A leader's snapshot, from its first byte until its state is in use or it is dropped; a ``Spool``.

    Data waits in memory while the disk is slower than the network. Above ``MAX_SPOOLED_BYTES``,
    :meth:`drain` makes the transport wait.
    """

    state: object
    """The decoded state, once the snapshot is stored."""
    _sink: SnapshotSink

    def __init__(self, peer: ServerID, request: InstallSnapshotRequest, writer: Worker) -> None:
        self.peer = peer
        """The leader that sends the snapshot."""
        self.request = request
        self.size_bytes = request.size_bytes
        self.scope = trio.CancelScope()
        """Surrounds all work on this snapshot, except :meth:`remove`."""
        self.preparation = trio.CancelScope()
        """Surrounds the writing and the decoding. If only this is cancelled, the core is told."""
        self.removed = trio.Event()
        """Set when all work on this snapshot has ended."""
        self.accepted = trio.Event()
        """Set when the snapshot is complete, and the core wants it stored."""
        self.sealed = trio.Event()
        """Set when the snapshot is durable, and its decoding begins."""
        self.is_announced = False
        """Whether the core was told about the snapshot before it was decoded."""
        self.adopted = trio.Event()
        """Set when the snapshot has its final name."""
        self._received_bytes = 0
        self._written_bytes = 0
        self._has_room = trio.Event()
        self._writer = writer
        self._chunks: deque[bytes] = deque()
        self._has_news = trio.Event()
        self._is_discarding = False
        self._needs_removal = False

    @property
    def is_arriving(self) -> bool:
        """Whether the snapshot is neither accepted nor cancelled."""
        return not self.accepted.is_set() and not self.scope.cancel_called

    @property
    def progress(self) -> SnapshotProgress:
        return SnapshotProgress(self._received_bytes, self.size_bytes)

    def write(self, chunk: bytes) -> None:
        """Queue ``chunk`` for :meth:`copy_to`."""
        if not self._is_discarding:
            self._chunks.append(chunk)
            self._received_bytes += len(chunk)
            self._has_news.set()

    async def drain(self) -> bool:
        """Wait until little data is queued. Return False if further data would be ignored."""
        while not self._is_discarding:
            if self._received_bytes - self._written_bytes <= limits.MAX_SPOOLED_BYTES:
                return True
            self._has_room = trio.Event()
            await self._has_room.wait()
        return False

    def accept(self) -> None:
        """Make :meth:`copy_to` return after the queued data."""
        self.accepted.set()
        self._has_news.set()

    def discard(self) -> None:
        """Free the queued data, and ignore further data."""
        self._is_discarding = True
        self._chunks.clear()
        self._has_room.set()

    def cancel(self) -> None:
        """Discard the data, and cancel :attr:`scope`."""
        self.discard()
        self.scope.cancel()

    async def copy_to(self, create_sink: Callable[[], SnapshotSink]) -> None:
        """Write the data to a new sink as it arrives, until :meth:`accept`."""
        self._sink = await self._writer.run(create_sink)
        self._needs_removal = True
        while self._chunks or not self.accepted.is_set():
            await self._has_news.wait()
            self._has_news = trio.Event()
            await self._writer.run(self._write_queued)
            self._written_bytes = self._sink.size_bytes
            self._has_room.set()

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
        if self._sink.size_bytes != self.size_bytes:
            raise CorruptSnapshot(
                f"the snapshot has {self._sink.size_bytes} bytes, and its request announced "
                f"{self.size_bytes}"
            )
        with self._using_sink():
            return self._sink.seal()

    async def finish(self) -> None:
        """Give the snapshot its final name. Raises the errors of ``SnapshotSink.finish``."""

        def finish() -> None:
            self._needs_removal = False
            self._sink.finish()

        await self._writer.run(finish)
        self.adopted.set()

    async def remove(self) -> None:
        """Remove the files of an unfinished snapshot, even if the caller is cancelled."""
        if self._needs_removal:
            with trio.CancelScope(shield=True):
                await self._writer.run(self._sink.cancel)
        self.removed.set()

    @contextmanager
    def _using_sink(self) -> Iterator[None]:
        try:
            yield
        except StorageError:
            self._needs_removal = False  # The sink has removed its files, or the disk has failed.
            raise
