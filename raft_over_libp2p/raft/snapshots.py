"""Take, install and send snapshots of the state machine.

Writing, verifying and decoding a large snapshot takes minutes. This happens in another thread, one
snapshot at a time, while the driver continues. On the trio thread, the state machine only returns
or replaces its state.

That work ends at the next chunk when the server stops, or when it drops the snapshot. The chunks that
a state machine decodes then raise ``trio.Cancelled``, and the generator of its own snapshot is closed.

If the decoding takes long, the core is told before its end, and adopts the snapshot at once
(``core.snapshot_policy``). From then on the decoding must succeed: after a full disk it is repeated when
there is space, and any other error stops the server.

The core installs one received snapshot at a time, and refuses another one meanwhile. So a snapshot
that arrives during an installation is not read from the network until that has ended. Otherwise the
leader would send it again and again. A snapshot of a later term ends an installation that the core
was not told about, because the core would not adopt the result.
"""

import time
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from typing import Any

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.core.events import (
    Event,
    SnapshotLost,
    SnapshotNotStored,
    SnapshotNotTaken,
    SnapshotRestored,
    SnapshotStored,
    SnapshotTaken,
)
from raft_over_libp2p.core.messages import InstallSnapshotRequest
from raft_over_libp2p.core.ready import Call, Output, SnapshotMeta, StoreSnapshot
from raft_over_libp2p.errors import (
    REJOIN_ADVICE,
    CorruptSnapshot,
    DiskFull,
    DurabilityLost,
    OutcomeUnknown,
    ProposalRefused,
    StorageError,
    TooManyOpenFiles,
)
from raft_over_libp2p.raft.pending import Waiter
from raft_over_libp2p.raft.spool import SnapshotProgress, SnapshotSpool
from raft_over_libp2p.raft.state_machine import FSM
from raft_over_libp2p.raft.worker import Worker
from raft_over_libp2p.storage.interface import (
    SnapshotInfo,
    SnapshotReader,
    SnapshotSink,
    SnapshotStore,
)
from raft_over_libp2p.storage.progress import Progress, snapshot_chunks
from raft_over_libp2p.storage.snapshot_store import (
    FileSnapshotStore,
    check_snapshot_space,
    is_disk_low,
)
from raft_over_libp2p.transport.interface import Spool
from raft_over_libp2p.types import CallID, Index, ServerID, Term


def decode_snapshot[Image](fsm: FSM[Any, Image], reader: SnapshotReader) -> Image:
    """Decode a snapshot and return the state for ``fsm.adopt``. Closes ``reader``.

    Raises:
        CorruptSnapshot: ``fsm`` cannot decode the snapshot.

    """
    try:
        return fsm.decode_snapshot(snapshot_chunks(reader, "decoding"))
    except ValueError as error:
        raise CorruptSnapshot(
            f"cannot decode snapshot {reader.info.snapshot_id}: {error}"
        ) from error
    finally:
        reader.close()


def decode_stored[Image](fsm: FSM[Any, Image], store: SnapshotStore, info: SnapshotInfo) -> Image:
    """Verify and decode the snapshot that a server's log continues.

    Raises:
        CorruptSnapshot: the server cannot run on this folder; the message says what to do.

    """
    try:
        return decode_snapshot(fsm, store.open(info))
    except CorruptSnapshot as error:
        raise CorruptSnapshot(
            f"{error}. If another version wrote the snapshot, run that version. If not, have the leader "
            f"take a new snapshot, and continue as follows. {REJOIN_ADVICE}"
        ) from error


def write_snapshot(
    store: SnapshotStore, meta: SnapshotMeta, chunks: Iterable[bytes], unix_ms: int
) -> SnapshotInfo:
    """Write ``chunks``, the result of ``fsm.snapshot``, as a snapshot taken at ``unix_ms``.

    On return the snapshot is durable and verified. A crash before that leaves no snapshot.

    Raises:
        StorageError: as described in ``SnapshotSink``.

    """
    progress = Progress(f"writing a snapshot at entry {meta.index}")
    sink = store.create(meta, unix_ms)
    try:
        for chunk in chunks:
            progress.advance(len(chunk))
            sink.write(chunk)
        return sink.finish()
    except DurabilityLost:
        raise
    except BaseException:
        sink.cancel()
        raise
    finally:
        if isinstance(chunks, Generator):
            chunks.close()


class SnapshotManager:
    """Takes, installs and opens snapshots. Implements the transport's ``SnapshotExchange``.

    Call it from the trio thread. It passes events for the core to ``deliver``, and errors after
    which the server must stop to ``fail``. It calls ``restored`` when ``fsm`` has a leader's snapshot,
    and ``alarm`` if that has to wait for the operator.
    """

    def __init__(
        self,
        store: SnapshotStore,
        fsm: FSM[Any, Any],
        *,
        deliver: Callable[[Event], None],
        fail: Callable[[StorageError], None],
        restored: Callable[[SnapshotMeta], None],
        alarm: Callable[[str], None],
        is_worth_receiving: Callable[[ServerID, InstallSnapshotRequest], bool],
        is_inline: bool,
    ) -> None:
        self._store = store
        self._fsm = fsm
        self._deliver = deliver
        self._fail = fail
        self._restored = restored
        self._alarm = alarm
        self._is_inline = is_inline
        self._is_worth_receiving = is_worth_receiving
        self._worker = Worker(is_inline=is_inline)
        self._spool_writer = Worker(is_inline=is_inline)
        """A second thread, so that received data does not wait for a snapshot of this server."""
        self._nursery: trio.Nursery | None = None
        self._spools: dict[CallID, SnapshotSpool] = {}
        self._restoring: SnapshotSpool | None = None
        """The snapshot that was adopted, while it is still being decoded."""
        self._newest_size: dict[tuple[Index, Term], int] = {}
        """The size of the latest snapshot, so that the trio thread need not list the store for it."""
        self._adoption: trio.Event | None = None
        """Set when the latest call of :meth:`adopt` has ended."""
        self._waiters: dict[Waiter[Index], Index] = {}
        """The callers of :meth:`taken`, with the index that each one needs."""

    @property
    def holds_any(self) -> bool:
        """Whether a received snapshot waits for the core's decision."""
        return bool(self._spools)

    @property
    def is_restoring(self) -> bool:
        """Whether the state machine lacks the state of the snapshot that was adopted last."""
        return self._restoring is not None

    @property
    def incoming(self) -> SnapshotProgress | None:
        """How far the installation of a leader's snapshot is; None if there is none."""
        spool = self._restoring or next(iter(self._spools.values()), None)
        return spool.progress if spool else None

    def run_in(self, nursery: trio.Nursery) -> None:
        """Start background tasks in ``nursery`` from now on."""
        self._nursery = nursery

    def note_size(self, meta: SnapshotMeta, size_bytes: int) -> None:
        """Remember the size of the latest snapshot for :meth:`with_size`."""
        self._newest_size = {(meta.index, meta.term): size_bytes}

    def restore_newest(self, meta: SnapshotMeta | None) -> None:
        """Load the snapshot ``meta`` into the state machine, when the server starts.

        Raises:
            CorruptSnapshot: the state machine cannot decode the snapshot.

        """
        if meta is not None:
            self._fsm.adopt(self._decode_stored(meta))

    async def taken(self, index: Index) -> Index:
        """Wait for a snapshot that covers ``index``, and return the index of that snapshot.

        Raises:
            ProposalRefused: the snapshot could not be taken.
            OutcomeUnknown: the core was dropped, or the server stopped.

        """
        waiter: Waiter[Index] = Waiter()
        self._waiters[waiter] = index
        try:
            return await waiter.wait()
        finally:
            del self._waiters[waiter]

    def take(self, meta: SnapshotMeta, *, makes_room: bool = False) -> None:
        """Take a snapshot of the current state, and report to the core when it is durable.

        With ``makes_room``, older snapshots give way to it, because only it can free the log.
        """
        try:
            chunks = self._fsm.snapshot()
        except ValueError as error:
            self._deliver(SnapshotNotTaken(meta.index, str(error)))
            return
        self._start(self._take, meta, partial(self._write, meta, chunks, makes_room=makes_room))

    async def _take(self, meta: SnapshotMeta, write: Callable[[], SnapshotTaken]) -> None:
        try:
            taken = await self._worker.run(write)
        except DurabilityLost as error:
            self._fail(error)
        except (StorageError, ValueError) as error:
            self._deliver(SnapshotNotTaken(meta.index, str(error)))
        else:
            self.note_size(meta, taken.size_bytes)
            self._deliver(taken)

    def _write(
        self, meta: SnapshotMeta, chunks: Iterator[bytes], *, makes_room: bool
    ) -> SnapshotTaken:
        store = self._store
        with ExitStack() as stack:
            if makes_room and isinstance(store, FileSnapshotStore):
                store.make_room()
                stack.enter_context(store.without_reserve())
            else:
                for newest in store.list()[:1]:  # The next snapshot has about the same size.
                    check_snapshot_space(store, newest.size_bytes, is_decoded=False)
            info = write_snapshot(store, meta, chunks, time.time_ns() // 1_000_000)
        return SnapshotTaken(meta.index, info.size_bytes, is_disk_low(self._store))

    def answer_waiters(self, event: SnapshotTaken | SnapshotNotTaken) -> None:
        """Wake the callers of :meth:`taken`. Call this in the turn in which the core gets ``event``."""
        for waiter, index in self._waiters.items():
            if index > event.index:
                continue  # The core asks for another snapshot.
            if isinstance(event, SnapshotTaken):
                waiter.set_value(event.index)
            else:
                waiter.set_error(ProposalRefused(f"no snapshot was taken: {event.reason}"))

    def fail_all(self, why: str) -> None:
        """Fail the callers of :meth:`taken`."""
        for waiter in self._waiters:
            waiter.set_error(OutcomeUnknown(f"the snapshot may not be written: {why}"))

    def spool(self, call: CallID, peer: ServerID, request: InstallSnapshotRequest) -> Spool | None:
        """Return where to write the contents of a leader's snapshot.

        Returns None, which discards the contents, if the snapshot is stale or too many arrive.
        """
        arriving = sum(spool.is_arriving for spool in self._spools.values())
        if not self._is_worth_receiving(peer, request) or arriving >= limits.MAX_SNAPSHOTS_SPOOLED:
            return None
        spool = SnapshotSpool(peer, request, self._spool_writer)
        for earlier in self._spools.values():
            is_outdated = earlier.request.term < request.term
            if is_outdated and earlier.accepted.is_set() and not earlier.is_announced:
                earlier.preparation.cancel()
        self._spools[call] = spool
        self._start(self._receive, call, SnapshotMeta.of_request(request), spool)
        return spool

    async def _receive(self, call: CallID, meta: SnapshotMeta, spool: SnapshotSpool) -> None:
        """Store a leader's snapshot, and keep it until it is adopted or dropped."""
        try:
            with spool.scope:
                outcome = await self._prepare(call, meta, spool)
                if spool.is_announced:
                    await self._restore(meta, spool, is_decoded=isinstance(outcome, SnapshotStored))
                else:
                    self._deliver(outcome)
                    await trio.sleep_forever()
        except DurabilityLost as error:
            self._fail(error)
        finally:
            self.drop(call)
            await spool.remove()

    async def _prepare(self, call: CallID, meta: SnapshotMeta, spool: SnapshotSpool) -> Event:
        for earlier in [self._restoring, *self._spools.values()]:
            if earlier and earlier is not spool and earlier.accepted.is_set():
                await earlier.removed.wait()
        create = partial(self._create, meta, spool.size_bytes)
        reason = "the leader of a later term sends another snapshot"
        try:
            with spool.preparation:
                await spool.copy_to(create)
                if self._restoring is not None:  # Another snapshot was adopted meanwhile.
                    await self._restoring.removed.wait()
                await self._decode(call, spool)
                return SnapshotStored(call)
        except DurabilityLost:
            raise
        except (StorageError, ValueError) as error:
            reason = str(error)
        spool.discard()
        await spool.accepted.wait()
        return SnapshotNotStored(call, reason)

    async def _decode(self, call: CallID, spool: SnapshotSpool) -> None:
        """Seal and decode a snapshot. If that takes long, tell the core meanwhile that it is stored."""

        def decode() -> object:
            reader = spool.seal()
            if not self._is_inline:
                token.run_sync_soon(spool.sealed.set)
            return decode_snapshot(self._fsm, reader)

        async def announce() -> None:
            with patience:
                await spool.sealed.wait()
                await trio.sleep(limits.DECODE_BEFORE_ADOPTION_S)
                if not (spool.preparation.cancel_called or spool.scope.cancel_called):
                    spool.is_announced = True
                    self._deliver(SnapshotStored(call, is_decoded=False))

        token, patience = trio.lowlevel.current_trio_token(), trio.CancelScope()
        if not self._is_inline:
            self._start(announce)
        try:
            spool.state = await self._worker.run(decode)
        finally:
            patience.cancel()

    async def _restore(self, meta: SnapshotMeta, spool: SnapshotSpool, *, is_decoded: bool) -> None:
        """Give the state machine an announced snapshot, once that is adopted and decoded."""

        def decode_again() -> object:
            check_snapshot_space(self._store, spool.size_bytes, is_decoded=True, is_stored=True)
            return self._decode_stored(meta)

        await spool.adopted.wait()
        is_reported = False
        while not is_decoded:
            try:
                spool.state = await self._worker.run(decode_again)
                is_decoded = True
            except (DiskFull, TooManyOpenFiles) as error:
                if not is_reported:
                    self._alarm(f"the leader's snapshot waits for its decoding: {error}")
                is_reported = True
                await trio.sleep(limits.RESTORE_RETRY_S)
            except StorageError as error:
                self._fail(error)
                await trio.sleep_forever()
        self._restoring = None
        self._use(meta, spool.state)
        self._deliver(SnapshotRestored())

    def _decode_stored(self, meta: SnapshotMeta) -> object:
        return decode_stored(self._fsm, self._store, self._info(meta.index, meta.term))

    def _use(self, meta: SnapshotMeta, state: object) -> None:
        self._fsm.adopt(state)
        self._restored(meta)

    def _create(self, meta: SnapshotMeta, size_bytes: int) -> SnapshotSink:
        check_snapshot_space(self._store, size_bytes, is_decoded=True)
        return self._store.create(meta, time.time_ns() // 1_000_000)

    def store(self, stored: StoreSnapshot) -> None:
        """Sync and decode the snapshot of an InstallSnapshot request, and report the result to the core."""
        if (spool := self._spools.get(stored.call)) is None:
            self._deliver(SnapshotNotStored(stored.call, "its contents were discarded"))
        else:
            spool.accept()

    async def adopt(self, stored: StoreSnapshot) -> None:
        """Give a stored snapshot its final name, and replace the state as soon as it is decoded.

        The snapshot gets its final name only after the core accepted it, because a restart replaces
        the log with it. The core's next write must wait until this returns.

        Raises:
            DiskFull: the snapshot was removed; the state did not change.
            DurabilityLost: stop this server.

        """
        spool = self._spools[stored.call]
        self._adoption = trio.Event()
        try:
            await spool.finish()
            self.note_size(stored.meta, spool.size_bytes)
            if spool.is_announced:
                self._restoring = spool
                self._spools.pop(stored.call, None)  # A stop of the server may have dropped it.
        finally:
            self._adoption.set()
            self.drop(stored.call)
        if not spool.is_announced:
            self._use(stored.meta, spool.state)
        for call, other in list(self._spools.items()):
            # A leader may repeat the adopted snapshot. The core answers that without the contents.
            if other.is_arriving and not self._is_worth_receiving(other.peer, other.request):
                self.drop(call)
        for waiter in self._waiters:
            waiter.set_value(stored.meta.index)

    def drop(self, call: CallID) -> None:
        """Remove the snapshot that was received with ``call``, if any, in the background."""
        if (spool := self._spools.pop(call, None)) is not None:
            spool.cancel()

    def with_size(self, output: Output) -> Output:
        """Add the size of the snapshot to ``output``, because the core does not know it.

        If the snapshot was removed, return ``output`` unchanged; the transport reports the failure.
        """
        if not isinstance(output, Call) or not isinstance(output.request, InstallSnapshotRequest):
            return output
        request = output.request
        last = (request.last_log_index, request.last_log_term)
        try:
            size = (
                self._newest_size[last]
                if last in self._newest_size
                else self._info(*last).size_bytes
            )
        except StorageError:
            return output
        return replace(output, request=replace(request, size_bytes=size))

    async def open_snapshot(self, index: Index, term: Term) -> SnapshotReader:
        """Verify and open the snapshot at ``index`` and ``term``. The caller closes it.

        Raises:
            StorageError: the snapshot does not exist or is damaged.

        """
        if self._adoption is not None:
            await self._adoption.wait()  # The core names a snapshot before the store lists it.
        try:
            return await self._worker.open(lambda: self._store.open(self._info(index, term)))
        except StorageError as error:
            if (index, term) in self._newest_size and not isinstance(error, TooManyOpenFiles):
                self._deliver(SnapshotLost(f"the newest snapshot is unusable: {error}"))
            raise

    def _info(self, index: Index, term: Term) -> SnapshotInfo:
        for info in self._store.list():
            if (info.meta.index, info.meta.term) == (index, term):
                return info
        raise StorageError(f"there is no snapshot at entry {index} of term {term}")

    def _start(self, job: Callable[..., object], *args: object) -> None:
        if self._nursery is not None:
            self._nursery.start_soon(job, *args)  # type: ignore[arg-type]
