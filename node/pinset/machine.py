"""The state machine of a peer that keeps its pinset in a database.

The snapshot and the log are the truth. The folder of the database may be deleted while the peer is
stopped.

Invariants:

1. A database is used at a start only if it is of this log, is not behind the newest snapshot, and its last
   entry is in the log. It holds only committed entries, so it is then the pinset at that entry.
2. The database is durable up to a snapshot of this peer before that snapshot is. So a restart keeps
   ``created``, and needs no rebuild.
3. A leader's snapshot becomes a new file. The old file is deleted when no state reads it any more.
4. If the database is slower than the log, or its disk is full, the peer waits before it applies more.
5. Damage stops the peer and deletes the database, so it reaches no snapshot and no other peer.
6. ``before_write`` returns between the applying of an entry and its write. So what it stores about the
   entry is durable before a restart can skip that entry.
"""

import logging
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from functools import partial
from itertools import chain
from pathlib import Path
from typing import cast

import trio
from msgspec import structs

from node.pinset import limits
from node.pinset.backfill import Backfill, index_all_names
from node.pinset.database import (
    WRONG_INDEX,
    Database,
    DatabaseDamaged,
    Position,
    Version,
    delete,
    has_usable_header,
    storage_error,
)
from node.pinset.digest import Checkpoint, is_shared
from node.pinset.index import DatabaseIndex
from node.pinset.loading import SUFFIX, load, read_digest
from node.pinset.lookahead import Lookahead
from node.pinset.reader import Reader
from node.pinset.stored_state import StoredPinState
from node.pinset.terms import terms_of
from node.pinset.writer import Unwritten, Writer
from pinstate import pin_pb2
from pinstate.log_op import LogOp, OpCodec
from pinstate.snapshot import read_records
from pinstate.state import PinState
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.errors import DiskFull, StorageError
from raft_over_libp2p.oplog import OpLog, PersistentOpFSM
from raft_over_libp2p.raft.snapshots import decode_stored
from raft_over_libp2p.raft.worker import Worker
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.storage.filesystem import LOST_AND_FOUND
from raft_over_libp2p.storage.interface import LogStore
from raft_over_libp2p.storage.recovery import load_initial_state
from raft_over_libp2p.transport.interface import Transport
from raft_over_libp2p.types import Index, LogEntry, Term
from raft_over_libp2p.wire.configuration import GoConfigurationCodec

logger = logging.getLogger(__name__)


class DatabaseFSM(PersistentOpFSM[PinState, LogOp]):
    """Its states can be read from the start of :meth:`serve` until :meth:`close`."""

    def __init__(
        self,
        folder: Path,
        initial: PinState,
        applied: Callable[[Sequence[LogOp]], None],
        *,
        is_inline: bool,
        before_write: Callable[[], None] = lambda: None,
    ) -> None:
        """With ``is_inline``, no thread is used."""
        super().__init__(initial, OpCodec(), applied)
        self._reader = Reader(is_inline=is_inline)
        self._lookahead = Lookahead()
        self.index = DatabaseIndex(self._for_search, self._reader)
        self._backfill = Backfill(self.index.completion, is_inline=is_inline)
        self.applied_index = Index(0)
        self._folder = folder
        self._is_inline = is_inline
        self._before_write = before_write
        self._log_id = ""
        self._writers: list[Writer] = []
        """One for each open file: the current one, earlier ones, and those of snapshots that arrive."""
        self._writer: Writer
        self._write_error: StorageError | None = None
        self._is_due = trio.Event()
        self._thread = Worker(is_inline=is_inline)

    @property
    def checkpoints(self) -> Sequence[Checkpoint]:
        """Recent digests of the stored pins, oldest first. An inconsistent pinset has none."""
        return self._writer.checkpoints if self.inconsistent_since is None else ()

    @property
    def is_disk_full(self) -> bool:
        """Whether the latest transaction failed for lack of space. Its changes wait in memory."""
        return isinstance(self._write_error, DiskFull)

    @property
    def path(self) -> Path:
        """The file of the current pinset."""
        return self._writer.database.path

    # -- starting and stopping

    @asynccontextmanager
    async def serve(
        self, stores: DataFolder, log_id: str, transport: Transport, config: RaftConfig
    ) -> AsyncIterator[OpLog[PinState, LogOp]]:
        """Run a Raft server. First rebuild the database if it does not match the log in ``stores``.

        Raises:
            StorageError: also ``DatabaseDamaged``, which cancels the block.

        """
        self._log_id = log_id
        stores.snapshots.state_size_ratio = limits.DATABASE_SIZE_RATIO
        try:
            await self._thread.run(partial(self._open, stores))
            async with (
                OpLog.open_persistent(
                    folder=stores,
                    transport=transport,
                    fsm=self,
                    codec=OpCodec(),
                    config=config,
                    sync_inline=self._is_inline,
                    check=OpCodec().check,
                ) as oplog,
                trio.open_nursery() as nursery,
            ):
                nursery.start_soon(self._keep_writing)
                nursery.start_soon(self._lookahead.run)
                nursery.start_soon(self._backfill.run)
                yield oplog
                nursery.cancel_scope.cancel()
        finally:
            await self._stop_writing()

    def _open(self, stores: DataFolder) -> None:
        snapshot = load_initial_state(stores, GoConfigurationCodec()).snapshot
        start = (snapshot.index, snapshot.term) if snapshot else (Index(0), Term(0))
        database = self._find_usable(stores, start)
        if database is not None:
            position = database.head.position
            self.adopt(self._state_of(database))
            self.has_state, self.applied_index = position.has_state, Index(position.index)
            return
        info = stores.snapshots.newest_restorable()
        if info is None:
            self.adopt(self._load(chain.from_iterable(self.state.pages())))
            self.has_state = False
        else:
            logger.info(
                "building the database of the pinset from snapshot %s; the %d later entries of the log "
                "are applied when there is a leader",
                info.snapshot_id,
                stores.log.last_index() - start[0],
            )
            self.adopt(decode_stored(self, stores.snapshots, info))
        self.reached(*start)
        self._writer.write(self._writer.added_steps)

    def _find_usable(self, stores: DataFolder, start: tuple[Index, Term]) -> Database | None:
        """Return the database with which the peer can continue, if any. Delete all other files."""
        found = None
        try:
            with ExitStack() as on_error:
                for path in sorted(self._folder.glob(f"*{SUFFIX}")):
                    try:
                        database = on_error.enter_context(closing(_open_file(path)))
                        _check(database, self._log_id, stores.log, start)
                        if not database.head.lists_every_name:
                            index_all_names(database, self._check_cancelled)
                        _check_indexes(database)
                        _check_digest(database, self._check_cancelled)
                    except DatabaseDamaged as error:
                        logger.warning("%s. It is only a cache, and is deleted", error)
                        on_error.close()
                    else:
                        found = database
                        break
                for path in self._folder.glob("*"):
                    is_used = found and path.name.startswith(found.path.name)
                    if not is_used and path.name != LOST_AND_FOUND:
                        path.unlink()
                on_error.pop_all()
        except OSError as error:
            raise storage_error(self._folder, error) from error
        return found

    async def _keep_writing(self) -> None:
        """Write the changes until cancelled. Raises ``DatabaseDamaged``."""
        while not self._writer.database.damage:
            with trio.move_on_after(limits.WRITE_INTERVAL_S):
                await self._is_due.wait()
            self._is_due = trio.Event()
            try:
                await self._write(self._writer)
            except DatabaseDamaged:
                continue
            except StorageError as error:
                if self._write_error is None:
                    logger.warning("%s; this peer tries again every second", error)
                self._write_error = error
                await trio.sleep(limits.WRITE_INTERVAL_S)
            else:
                self._write_error = None
            await self._delete_unused()
        raise DatabaseDamaged(self._writer.database.damage)

    async def _delete_unused(self) -> None:
        for writer in list(self._writers):
            if writer is not self._writer:
                writer.take_written()
                database = writer.database
                if database.oldest_in_use() is None and database is not self._backfill.busy:
                    await self._thread.run(partial(_discard, writer))
                    self._writers.remove(writer)

    async def _stop_writing(self) -> None:
        """Write what is left, and delete a damaged database."""

        def stop() -> None:
            for writer in self._writers:
                with suppress(StorageError):  # The log has these changes.
                    writer.write(writer.added_steps)
                writer.close()
                if writer.database.damage:
                    _discard(writer)

        with trio.CancelScope(shield=True):
            await self._thread.run(stop)

    async def close(self) -> None:
        """Close the files, and delete those of earlier pinsets."""

        def close() -> None:
            for writer in self._writers:
                if writer is self._writer and not writer.database.damage:
                    writer.database.close()
                else:
                    _discard(writer)

        with trio.CancelScope(shield=True):
            await self._thread.run(close)

    def _check_cancelled(self) -> None:
        if not self._is_inline:
            trio.from_thread.check_cancelled()

    # -- entries

    def count_ready(self, ops: Sequence[LogOp]) -> int:
        return self._lookahead.ready(_stored(self.state), [op.subject.cid for op in ops])

    def apply(self, entries: Sequence[LogEntry]) -> Sequence[PinState]:
        """Apply ``entries``, and end a step at each checkpoint that the members share."""
        start = 0
        for end, entry in enumerate(entries, 1):
            if is_shared(entry.index):
                super().apply(entries[start:end])
                self.reached(entry.index, entry.term)
                start = end
        if start < len(entries):
            super().apply(entries[start:])
        return [self.state] * len(entries)

    def reached(self, index: Index, term: Term) -> None:
        is_consistent = self.inconsistent_since is None
        position = Position(self._log_id, index, term, self.has_state, is_consistent)
        self.state = _stored(self.state).handed_to(self._writer, position)
        self.applied_index = index
        if self._writer.unwritten_bytes >= limits.WRITE_BATCH_BYTES:
            self._is_due.set()

    def has_room(self) -> bool:
        if self._writer.unwritten_bytes < limits.MAX_UNWRITTEN_BYTES:
            return not self._lookahead.is_busy
        if self._write_error is not None:
            raise DiskFull(str(self._write_error))
        return False

    async def _write(self, writer: Writer) -> None:
        if writer.written_steps < writer.added_steps:
            await self._thread.run(partial(writer.write, writer.added_steps))

    async def _for_search(self) -> tuple[Version, Unwritten]:
        writer, version = self._writer, _stored(self.state).version
        try:
            await self._write(writer)
        except DatabaseDamaged:
            raise
        except StorageError:
            return version, await self._thread.run(writer.unwritten)
        return version, Unwritten()

    # -- snapshots

    def snapshot(self) -> Iterator[bytes]:
        return _when_durable(super().snapshot(), self._writer, self._writer.added_steps)

    def decode_snapshot(self, chunks: Iterable[bytes]) -> PinState:
        return self._load(read_records(chunks))

    def _load(self, pins: Iterable[tuple[bytes, bytes]]) -> PinState:
        return self._state_of(load(self._folder, pins, self._check_cancelled))

    def _state_of(self, database: Database) -> PinState:
        # The state comes first, because a file without a state is deleted.
        state = StoredPinState(database.newest(), self._reader)
        self._writers.append(Writer(database, self._before_write))
        return state

    def adopt(self, image: PinState) -> None:
        database = _stored(image).version.database
        self._writer = next(w for w in self._writers if w.database is database)
        self.index.generation = database.path.stem
        self._backfill.turn_to(database)
        self._write_error = None
        self._is_due.set()
        super().adopt(image)


def _when_durable(chunks: Iterator[bytes], writer: Writer, steps: int) -> Iterator[bytes]:
    """Make the first ``steps`` of the database durable, and then yield the ``chunks`` of a snapshot.

    A restart would have to rebuild a database that is behind the newest snapshot (invariant 2).
    """
    try:
        writer.write(steps, is_durable=True)
        yield from chunks
    except StorageError as error:
        raise ValueError(str(error)) from error  # as ``Snapshotable.snapshot`` says


def _stored(state: PinState) -> StoredPinState:
    return cast("StoredPinState", state)


def _open_file(path: Path) -> Database:
    if not has_usable_header(path):
        raise DatabaseDamaged(f"the database {path.parent.name}/{path.name} has an invalid header")
    return Database(path)


def _check(database: Database, log_id: str, log: LogStore, start: tuple[Index, Term]) -> None:
    """Check invariant 1, and the structure of a small database. ``start`` ends the newest snapshot."""
    position = database.head.position
    index = Index(position.index)
    if position.log_id != log_id:
        raise database.damaged("it is unfinished, or belongs to another log")
    if (index, position.term) != start and not (
        start[0] < index <= log.last_index() and log.term(index) == position.term
    ):
        raise database.damaged(f"its entry {index} does not follow the snapshot in this log")
    if not position.is_consistent:  # This release may know the entry.
        raise database.damaged("an entry could not be applied to it")
    if _is_small(database) and (report := database.read("PRAGMA quick_check(1)")[0][0]) != "ok":
        raise database.damaged(" ".join(report.split()))


def _check_indexes(database: Database) -> None:
    """Compare the indexes of a small database with the pins, because index entries have no checksums.

    This reads the whole database, so nobody may write it meanwhile. Raises ``StorageError``.
    """
    if not (_is_small(database) and database.is_indexed):
        return
    sums = {"times": 0, "terms": 0}
    with database.rows("SELECT cid, created, crc, value FROM pins") as pins:
        for cid, created_ms, crc, value in pins:
            terms = terms_of(pin_pb2.Pin.FromString(database.checked(cid, crc, value)))
            sums["times"] += hash((created_ms, cid))
            sums["terms"] += sum([hash((term, created_ms)) for term in terms])
    for table, expected in sums.items():
        with database.rows(f"SELECT * FROM {table}") as entries:  # noqa: S608 - a constant
            if sum(map(hash, entries)) != expected:
                raise database.damaged(WRONG_INDEX)


def _check_digest(database: Database, check_cancelled: Callable[[], None]) -> None:
    """Read all pins of a small database, and of one without a digest, which gets one."""
    stored = database.head.digest
    if not stored:
        digest = read_digest(database, check_cancelled)
        database.head = structs.replace(database.head, digest=digest)
        # A full disk is no error here, because the next write stores the digest, too.
        with (
            suppress(DiskFull),
            closing(Writer(database)) as writer,
        ):
            writer.write(0, is_durable=True)
    elif _is_small(database) and stored != read_digest(database, check_cancelled):
        raise database.damaged("its pins do not match its digest")


def _is_small(database: Database) -> bool:
    return database.path.stat().st_size <= limits.MAX_VERIFIED_BYTES


def _discard(writer: Writer) -> None:
    writer.close()
    writer.database.close()
    with suppress(OSError):  # The next start deletes it.
        delete(writer.database.path)
