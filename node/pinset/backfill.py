"""Adds the pins of a snapshot to the indexes of their database, while the peer serves and writes.

The pins of the snapshot are the rows with ``born = 0``. Their entries go to a second file, SQLite sorts
them there, and short transactions copy them in order. So the memory is bounded, and each page of an index is
written about once.

Invariants:

1. The writer indexes every row that it writes. When it replaces a row of the snapshot, it deletes the
   entries of that row, and adds its ``created`` to the table ``outdated``.
2. The backfill adds no entry whose ``created`` is outdated. So each entry belongs to a current pin.
3. Only the transaction after the last entry gives the head the ``FORMAT`` of a complete file. After a kill or
   an error, the backfill begins again, and skips the entries that exist.
4. The ``Completion`` always describes the database of the current pinset.
5. The backfill changes no pin and no ``created``, and leaves the reserved space of the disk to the log.
"""

import logging
import shutil
import sqlite3
from collections.abc import Callable, Generator, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import Final

import trio
from msgspec import structs

from node.api.pin_names import NAMES_KEY
from node.pinset import limits
from node.pinset.completion import Completion
from node.pinset.connections import allow_large_sorts
from node.pinset.database import (
    FORMAT,
    WRITER_SETUP,
    Database,
    DatabaseDamaged,
    execute_rows,
    storage_error,
    write_head,
)
from node.pinset.terms import metadata_prefix, terms_of
from pinstate import pin_pb2
from raft_over_libp2p.errors import DiskFull, StorageError
from raft_over_libp2p.limits import MIB, RESERVED_DISK_BYTES
from raft_over_libp2p.raft.worker import Worker

logger = logging.getLogger(__name__)

_SETUP: Final = """
    PRAGMA main.synchronous = NORMAL;
    PRAGMA scratch.journal_mode = OFF;
    PRAGMA scratch.synchronous = OFF;
    CREATE TABLE scratch.found_times (created, cid);
    CREATE TABLE scratch.found_terms (term, created);
"""
_ORDERS: Final = {"times": "created", "terms": "CAST(term AS TEXT), created"}
"""The key of each index. Text has the same order as bytes, and SQLite sorts it faster."""
_COPY: Final = """
    INSERT OR IGNORE INTO main.{} SELECT * FROM scratch.sorted
    WHERE rowid > ?1 AND rowid <= ?1 + ?2 AND created NOT IN main.outdated
"""


class Backfill:
    """Completes the indexes of the current database in the background."""

    def __init__(self, completion: Completion, *, is_inline: bool) -> None:
        """With ``is_inline``, no thread is used."""
        self.busy: Database | None = None
        """The database that the backfill has open. Its file must not be deleted."""
        self._completion = completion
        self._is_inline = is_inline
        self._current: Database
        self._scope: trio.CancelScope | None = None
        self._thread = Worker(is_inline=is_inline)

    def turn_to(self, database: Database) -> None:
        """Switch to ``database``, and cancel the backfill of the previous database."""
        self._current = database
        self._report()
        if self._scope is not None:
            self._scope.cancel()

    def _report(self) -> None:
        if self._current.is_indexed:
            self._completion.end()
        else:
            self._completion.begin()

    async def run(self) -> None:
        """Complete the indexes of each new database until cancelled. Call :meth:`turn_to` first."""
        while True:
            with trio.CancelScope() as self._scope:
                await self._complete(self._current)
                await trio.sleep_forever()

    async def _complete(self, database: Database) -> None:
        has_failed = False
        while not (database.is_indexed or database.damage):
            began = trio.current_time()
            try:
                await self._attempt(database)
            except StorageError as error:
                if database is self._current:
                    self._completion.fail(error)
                if isinstance(error, DatabaseDamaged):
                    return  # The peer stops.
                if not has_failed:
                    logger.warning("the search indexes are not built yet: %s", error)
                has_failed = True
            else:
                logger.info("built the search indexes in %.1f s", trio.current_time() - began)
                self._report()
                return
            lost_s = trio.current_time() - began
            await trio.sleep(max(limits.BACKFILL_RETRY_S, limits.BACKFILL_RETRY_FACTOR * lost_s))
            self._report()

    async def _attempt(self, database: Database) -> None:
        check = (lambda: None) if self._is_inline else trio.from_thread.check_cancelled
        steps, self.busy = index_steps(database, check), database
        reported = trio.current_time()
        try:
            while progress := await self._thread.run(partial(next, steps, "")):
                if trio.current_time() - reported >= limits.PROGRESS_INTERVAL_S:
                    reported = trio.current_time()
                    logger.info("building the search indexes: %s", progress)
                await trio.sleep(limits.BACKFILL_PAUSE_S)
        finally:
            with trio.CancelScope(shield=True):
                await self._thread.run(steps.close)
            self.busy = None


def index_steps(database: Database, check: Callable[[], None]) -> Generator[str]:
    """Complete the indexes, and yield the progress as text between the steps. Any thread may take a step.

    ``check`` is called often during a long step, and may raise an error to stop. Raises ``StorageError``.
    """
    scratch = database.path.with_suffix(".entries")
    try:
        scratch.unlink(missing_ok=True)
        scratch.touch(mode=0o600)
        with closing(database.connect()) as connection:
            connection.execute("ATTACH ? AS scratch", (str(scratch.absolute()),))
            connection.executescript(WRITER_SETUP)
            allow_large_sorts(connection)
            connection.executescript(_SETUP)
            yield from _find_entries(database, connection)
            for table in _ORDERS:
                _check_space(database, 2 * scratch.stat().st_size)  # for the sort and its result
                _sort(connection, table, check)
                yield from _copy_sorted(database, connection, table)
            _mark_complete(database, connection)
    except sqlite3.Error as error:
        check()  # SQLite turns an error of its progress handler into one of its own.
        raise database.error_of(error) from error
    except OSError as error:
        raise storage_error(scratch, error) from error
    finally:
        with suppress(OSError):
            scratch.unlink()


def index_all_names(database: Database, check: Callable[[], None]) -> None:
    """Add the entries that an earlier release left out for pins with names. Raises ``StorageError``.

    Release 0.7 lists each pin under one name, and 0.8 does so with a pin that has more than 16.
    Neither lists the metadata that only the record has.

    Call this before the first write, because the writer takes a missing entry for damage. That write stores
    the new head. ``check`` is as in :func:`index_steps`.
    """
    query = """
        SELECT cid, terms.created, crc, value
        FROM terms CROSS JOIN times USING (created) CROSS JOIN pins USING (cid)
        WHERE term > ? AND term < ?
    """
    prefix = metadata_prefix(NAMES_KEY)
    with (
        database.rows(query, prefix, prefix + b"\xff") as rows,
        closing(database.connect()) as connection,
        connection,
    ):
        connection.execute("BEGIN")
        for cid, created_ms, crc, value in rows:
            check()
            terms = terms_of(pin_pb2.Pin.FromString(database.checked(cid, crc, value)))
            entries = [(term, created_ms) for term in terms]
            execute_rows(connection, "INSERT OR IGNORE INTO terms {}", entries)
    database.head = structs.replace(database.head, lists_every_name=True)


def _find_entries(database: Database, connection: sqlite3.Connection) -> Iterator[str]:
    start, pins = b"", 0
    while True:
        _check_space(database)
        connection.execute("BEGIN")
        end, count = _add_terms(database, connection, start)
        connection.execute(
            """INSERT INTO found_times
            SELECT created, cid FROM pins WHERE cid > ? AND cid <= ? AND born = 0""",
            (start, end),
        )
        connection.execute("COMMIT")
        if not count:
            return
        start, pins = end, pins + count
        yield f"{pins} of {database.head.count} pins are read"


def _add_terms(
    database: Database, connection: sqlite3.Connection, start: bytes
) -> tuple[bytes, int]:
    """Store the terms of some pins after the CID ``start``. Return the last CID, and the number of pins."""
    query = "SELECT cid, born, created, crc, value FROM pins WHERE cid > ? ORDER BY cid LIMIT ?"
    checked, parse = database.checked, pin_pb2.Pin.FromString
    terms: list[tuple[bytearray, int]] = []
    cid, count, size_bytes = start, 0, 0
    with closing(connection.execute(query, (start, limits.BACKFILL_READ_PINS))) as rows:
        for cid, born, created_ms, crc, value in rows:
            count += 1
            size_bytes += len(checked(cid, crc, value))
            if born == 0:
                # sqlite3 looks for an adapter for each bytes object, but not for a bytearray.
                terms += [(bytearray(term), created_ms) for term in terms_of(parse(value))]
            if size_bytes > limits.PAGE_BYTES:
                break
    if count and cid <= start:
        raise database.damaged("its pins are not in order")
    execute_rows(connection, "INSERT INTO found_terms {}", terms)
    return cid, count


def _sort(connection: sqlite3.Connection, table: str, check: Callable[[], None]) -> None:
    connection.set_progress_handler(check, limits.STEPS_BETWEEN_CHECKS)
    connection.executescript(f"""
        CREATE TABLE scratch.sorted AS SELECT * FROM found_{table} ORDER BY {_ORDERS[table]};
        DROP TABLE found_{table};
    """)  # noqa: S608 - constants
    connection.set_progress_handler(None, 0)  # The handler could report a commit as failed.


def _copy_sorted(database: Database, connection: sqlite3.Connection, table: str) -> Iterator[str]:
    [(count,)] = connection.execute("SELECT ifnull(max(rowid), 0) FROM scratch.sorted")
    for start in range(0, count, limits.BACKFILL_WRITE_ENTRIES):
        yield f"{start} of {count} entries of `{table}` are written"
        _check_space(database)
        with _transaction(database, connection):
            connection.execute(_COPY.format(table), (start, limits.BACKFILL_WRITE_ENTRIES))
    connection.execute("DROP TABLE scratch.sorted")


def _mark_complete(database: Database, connection: sqlite3.Connection) -> None:
    with _transaction(database, connection):
        head = structs.replace(database.head, format=FORMAT)
        connection.execute("DROP TABLE outdated")
        write_head(connection, head)
        connection.commit()
        database.head = head


@contextmanager
def _transaction(database: Database, connection: sqlite3.Connection) -> Iterator[None]:
    """Keep the writer out until the block has committed or rolled back."""
    with database.write_lock, connection:
        connection.execute("BEGIN IMMEDIATE")
        yield


def _check_space(database: Database, needed_bytes: int = 0) -> None:
    """Raise ``DiskFull`` if a large pinset would take the reserved space. Raises ``OSError``."""
    if database.head.count > limits.MAX_SMALL_PINS:
        folder = database.path.parent
        disk, needed_bytes = shutil.disk_usage(folder), needed_bytes + RESERVED_DISK_BYTES
        if disk.total and disk.free < needed_bytes:  # Some file systems tell no sizes.
            raise DiskFull(
                f"{folder} needs {needed_bytes // MIB} MiB of free space, and has {disk.free // MIB}"
            )
