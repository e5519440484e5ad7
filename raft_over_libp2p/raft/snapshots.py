"""Take, install and send snapshots of the state machine.

Writing, verifying and decoding a large snapshot takes seconds. This happens in another thread, one
snapshot at a time, while the driver continues. On the trio thread, the state machine only returns
or replaces its state.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final, TypeVar

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.core.events import (
    Event,
    SnapshotNotStored,
    SnapshotNotTaken,
    SnapshotStored,
    SnapshotTaken,
)
from raft_over_libp2p.core.messages import InstallSnapshotRequest
from raft_over_libp2p.core.ready import Call, Output, SnapshotMeta, StoreSnapshot
from raft_over_libp2p.errors import CorruptSnapshot, DurabilityLost, ProposalRefused, StorageError
from raft_over_libp2p.raft.pending import Waiter
from raft_over_libp2p.raft.state_machine import FSM
from raft_over_libp2p.storage.interface import (
    SnapshotInfo,
    SnapshotReader,
    SnapshotSink,
    SnapshotStore,
)
from raft_over_libp2p.transport.interface import Spool
from raft_over_libp2p.types import CallID, Index, ServerID, Term

T = TypeVar("T")
Image = TypeVar("Image")

_CHUNK_BYTES: Final = 256 * limits.KIB


def decode_snapshot(fsm: FSM[Any, Image], reader: SnapshotReader) -> Image:
    """Decode a snapshot and return the state for ``fsm.adopt``. Closes ``reader``.

    Raises:
        CorruptSnapshot: ``fsm`` cannot decode the snapshot.

    """
    try:
        return fsm.decode_snapshot(_chunks(reader))
    except ValueError as error:
        raise CorruptSnapshot(
            f"cannot decode snapshot {reader.info.snapshot_id}: {error}"
        ) from error
    finally:
        reader.close()


def _chunks(reader: SnapshotReader) -> Iterator[bytes]:
    while chunk := reader.read(_CHUNK_BYTES):
        yield chunk


def write_snapshot(
    store: SnapshotStore, meta: SnapshotMeta, chunks: Iterable[bytes], unix_ms: int
) -> None:
    """Write ``chunks``, the result of ``fsm.snapshot``, as a snapshot taken at ``unix_ms``.

    On return the snapshot is durable and verified. A crash before that leaves no snapshot.

    Raises:
        StorageError: as described in ``SnapshotSink``.

    """
    sink = store.create(meta, unix_ms)
    try:
        for chunk in chunks:
            sink.write(chunk)
    except StorageError:
        raise
    except BaseException:
        sink.cancel()
        raise
    sink.finish()


class _Spooled:
    """The contents of a snapshot that a leader sends, while they are received."""

    def __init__(self, sink: SnapshotSink, size_bytes: int, on_cancel: Callable[[], None]) -> None:
        self.sink = sink
        self.size_bytes = size_bytes
        self.error: StorageError | None = None
        self._on_cancel = on_cancel

    def write(self, chunk: bytes) -> None:
        if self.error is None:
            try:
                self.sink.write(chunk)
            except StorageError as error:
                self.error = error

    def cancel(self) -> None:
        self._on_cancel()
        if self.error is None:
            self.sink.cancel()


@dataclass(frozen=True, slots=True)
class _Prepared:
    """A leader's snapshot that is stored under a temporary name, and the state decoded from it."""

    sink: SnapshotSink
    state: object


class SnapshotManager:
    """Takes, installs and opens snapshots. Implements the transport's ``SnapshotExchange``.

    Call it from the trio thread. It passes events for the core to ``deliver``, and errors after
    which the server must stop to ``fail``.
    """

    def __init__(
        self,
        store: SnapshotStore,
        fsm: FSM[Any, Any],
        *,
        deliver: Callable[[Event], None],
        fail: Callable[[StorageError], None],
        is_worth_receiving: Callable[[ServerID, InstallSnapshotRequest], bool],
        is_inline: bool,
    ) -> None:
        self._store = store
        self._fsm = fsm
        self._deliver = deliver
        self._fail = fail
        self._is_worth_receiving = is_worth_receiving
        self._is_inline = is_inline
        self._one_at_a_time = trio.CapacityLimiter(1)
        self._nursery: trio.Nursery | None = None
        self._spooled: dict[CallID, _Spooled] = {}
        self._prepared: dict[CallID, _Prepared] = {}
        self._taking: Waiter[Index] | None = None
        self._taken: tuple[Index, str] | None = None
        """Index and error of the last snapshot taken, until :meth:`answer_waiters`."""

    @property
    def holds_any(self) -> bool:
        """Whether a received snapshot waits for the core's decision."""
        return bool(self._spooled or self._prepared)

    def run_in(self, nursery: trio.Nursery) -> None:
        """Start background tasks in ``nursery`` from now on."""
        self._nursery = nursery

    def restore_newest(self, meta: SnapshotMeta | None) -> None:
        """Load the snapshot ``meta`` into the state machine, when the server starts.

        Raises:
            CorruptSnapshot: the state machine cannot decode the snapshot.

        """
        if meta is not None:
            info = self._info(meta.index, meta.term)
            self._fsm.adopt(decode_snapshot(self._fsm, self._store.open(info)))

    async def taken(self) -> Index:
        """Wait until the next snapshot of this server is taken, and return its index.

        Raises:
            ProposalRefused: the snapshot could not be taken.

        """
        if self._taking is None:
            self._taking = Waiter()
        return await self._taking.wait()

    def take(self, meta: SnapshotMeta) -> None:
        """Take a snapshot of the current state, and report to the core when it is durable."""
        try:
            chunks = self._fsm.snapshot()
        except ValueError as error:
            self._report_taken(meta.index, str(error))
            return
        self._start(self._take, meta, chunks)

    async def _take(self, meta: SnapshotMeta, chunks: Iterator[bytes]) -> None:
        try:
            await self._in_thread(
                lambda: write_snapshot(self._store, meta, chunks, time.time_ns() // 1_000_000)
            )
        except DurabilityLost as error:
            self._fail(error)
        except (StorageError, ValueError) as error:
            self._report_taken(meta.index, str(error))
        else:
            self._report_taken(meta.index, "")

    def _report_taken(self, index: Index, reason: str) -> None:
        self._deliver(SnapshotNotTaken(index, reason) if reason else SnapshotTaken(index))
        self._taken = (index, reason)

    def answer_waiters(self) -> None:
        """Wake the callers of :meth:`taken`. Call this after the core processed the event."""
        if self._taken is None:
            return
        (index, reason), self._taken = self._taken, None
        waiter, self._taking = self._taking, None
        if waiter is None:
            return
        if reason:
            waiter.set_error(ProposalRefused(f"no snapshot was taken: {reason}"))
        else:
            waiter.set_value(index)

    def spool(self, call: CallID, peer: ServerID, request: InstallSnapshotRequest) -> Spool | None:
        """Return where to write the contents of a leader's snapshot.

        Returns None, which discards the contents, if the snapshot is stale or there is no space.
        """
        if (
            not self._is_worth_receiving(peer, request)
            or len(self._spooled) >= limits.MAX_SNAPSHOTS_SPOOLED
        ):
            return None
        try:
            sink = self._store.create(SnapshotMeta.of_request(request), time.time_ns() // 1_000_000)
        except DurabilityLost as error:
            self._fail(error)
            return None
        except StorageError:
            return None  # ``store`` reports this to the core.
        spooled = _Spooled(sink, request.size_bytes, partial(self._forget, call))
        self._spooled[call] = spooled
        return spooled

    def _forget(self, call: CallID) -> None:
        self._spooled.pop(call, None)

    def store(self, stored: StoreSnapshot) -> None:
        """Make the snapshot received with a call durable, decode it, and report to the core."""
        spooled = self._spooled.pop(stored.call, None)
        if spooled is None:
            reason = "its contents were discarded, or there was no space for them"
            self._deliver(SnapshotNotStored(stored.call, reason))
        else:
            self._start(self._prepare, stored, spooled)

    async def _prepare(self, stored: StoreSnapshot, spooled: _Spooled) -> None:
        try:
            prepared = await self._in_thread(lambda: self._prepare_in_thread(stored, spooled))
        except DurabilityLost as error:
            self._fail(error)
        except (StorageError, ValueError) as error:
            self._deliver(SnapshotNotStored(stored.call, str(error)))
        else:
            self._prepared[stored.call] = prepared
            self._deliver(SnapshotStored(stored.call))

    def _prepare_in_thread(self, stored: StoreSnapshot, spooled: _Spooled) -> _Prepared:
        if spooled.error is not None:
            raise spooled.error
        if spooled.sink.size_bytes != spooled.size_bytes:
            spooled.sink.cancel()
            raise CorruptSnapshot(
                f"the snapshot at {stored.meta.index} has {spooled.sink.size_bytes} bytes, and "
                f"its request announced {spooled.size_bytes}"
            )
        reader = spooled.sink.seal()
        try:
            return _Prepared(spooled.sink, decode_snapshot(self._fsm, reader))
        except BaseException:
            spooled.sink.cancel()
            raise

    def adopt(self, stored: StoreSnapshot) -> None:
        """Replace the state with that of a stored snapshot, and give the snapshot its final name.

        The snapshot gets its final name only after the core accepted it, because a restart replaces
        the log with it. This blocks while directories are synced: the core's next write relies on
        it.

        Raises:
            DiskFull: the snapshot was removed; the state did not change.
            DurabilityLost: stop this server.

        """
        prepared = self._prepared.pop(stored.call)
        prepared.sink.finish()
        self._fsm.adopt(prepared.state)

    def drop(self, call: CallID) -> None:
        """Remove the snapshot that was received with ``call``, if any."""
        prepared = self._prepared.pop(call, None)
        if prepared is not None:
            prepared.sink.cancel()
        spooled = self._spooled.pop(call, None)
        if spooled is not None:
            spooled.cancel()

    def with_size(self, output: Output) -> Output:
        """Add the size of the snapshot to ``output``, because the core does not know it.

        If the snapshot was removed, return ``output`` unchanged; the transport reports the failure.
        """
        if not isinstance(output, Call) or not isinstance(output.request, InstallSnapshotRequest):
            return output
        request = output.request
        try:
            info = self._info(request.last_log_index, request.last_log_term)
        except StorageError:
            return output
        return replace(output, request=replace(request, size_bytes=info.size_bytes))

    async def open_snapshot(self, index: Index, term: Term) -> SnapshotReader:
        """Verify and open the snapshot at ``index`` and ``term``. The caller closes it.

        Raises:
            StorageError: the snapshot does not exist or is damaged.

        """
        return await self._in_thread(lambda: self._store.open(self._info(index, term)))

    def _info(self, index: Index, term: Term) -> SnapshotInfo:
        for info in self._store.list():
            if (info.meta.index, info.meta.term) == (index, term):
                return info
        raise StorageError(f"there is no snapshot at entry {index} of term {term}")

    def _start(self, job: Callable[..., object], *args: object) -> None:
        if self._nursery is not None:
            self._nursery.start_soon(job, *args)  # type: ignore[arg-type]

    async def _in_thread(self, work: Callable[[], T]) -> T:
        if self._is_inline:
            await trio.lowlevel.checkpoint()
            return work()
        return await trio.to_thread.run_sync(work, limiter=self._one_at_a_time)

    def close(self) -> None:
        """Remove unfinished snapshots, and fail the callers of :meth:`taken`."""
        for call in [*self._spooled, *self._prepared]:
            self.drop(call)
        if self._taking is not None:
            self._taking.set_error(ProposalRefused("this server is shutting down"))
            self._taking = None
