"""Builds a database from the pins of a snapshot.

A snapshot has no order, and inserting at random places of a large file is slow. So the pins first go to a
second file, and SQLite sorts them into their table. The head comes last: a file without it is not used.
Only a small pinset gets its indexes here. For a large one, :mod:`node.pinset.backfill` adds them later.
"""

import logging
import sqlite3
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, suppress
from itertools import starmap
from pathlib import Path
from secrets import token_hex
from typing import Final
from zlib import crc32

from node.pinset import limits
from node.pinset.backfill import index_steps
from node.pinset.connections import allow_large_sorts, connect
from node.pinset.database import (
    SCHEMA,
    UNINDEXED_FORMAT,
    Database,
    Head,
    Position,
    delete,
    execute_rows,
    storage_error,
    write_head,
)
from node.pinset.digest import digest_of, pin_hash
from node.pinset.writer import latest_believed_ms
from pinstate import pin_pb2
from raft_over_libp2p.storage.filesystem import sync_fully

logger = logging.getLogger(__name__)

SUFFIX: Final = ".sqlite"
_SETUP: Final = f"""
    PRAGMA journal_mode = OFF;
    PRAGMA main.synchronous = OFF;
    PRAGMA unsorted.synchronous = OFF;
    BEGIN;
    {SCHEMA}
    CREATE TABLE unsorted.records (n INTEGER PRIMARY KEY, second, cid, crc, value);
    CREATE TABLE unsorted.ranks (rank INTEGER PRIMARY KEY, n, earliest_ms);
    CREATE TABLE unsorted.record_times (n INTEGER PRIMARY KEY, created);
"""
_DROP_REPEATED: Final = (
    "DELETE FROM records WHERE n NOT IN (SELECT max(n) FROM records GROUP BY cid)"
)
_SORTS: Final = (
    "DELETE FROM ranks",
    "DELETE FROM record_times",
    "DELETE FROM pins",
    """INSERT INTO ranks (n, earliest_ms)
    SELECT n, CASE WHEN second BETWEEN 1 AND :latest_s THEN second * 1000 ELSE 1 END
    FROM records ORDER BY second, cid""",
    # A pin gets its own time, or the millisecond after that of the previous pin if that is later.
    """INSERT INTO record_times
    SELECT n, rank + max(earliest_ms - rank) OVER (ORDER BY rank ROWS UNBOUNDED PRECEDING)
    FROM ranks ORDER BY n""",
    """INSERT OR FAIL INTO pins
    SELECT cid, 0, created, crc, value FROM records CROSS JOIN record_times USING (n)
    ORDER BY CAST(cid AS TEXT)""",  # The order is the same, and SQLite sorts text faster.
)
_BATCH_PINS: Final = 128


def load(
    folder: Path, pins: Iterable[tuple[bytes, bytes]], check: Callable[[], None] = lambda: None
) -> Database:
    """Return a new database in ``folder`` with ``pins``, given by CID and canonical protobuf form.

    The later of two pins with one CID counts. ``check`` is called often, and may raise an error to stop.

    Raises:
        StorageError: the database cannot be written. After any error, no file is left.

    """
    path = folder / f"{token_hex(8)}{SUFFIX}"
    unsorted = path.with_suffix(".unsorted")
    progress = _Progress(check, "building the database of the pinset")
    try:
        folder.mkdir(mode=0o700, exist_ok=True)
        path.touch(mode=0o600)  # SQLite gives its other files the mode of this one.
        with closing(connect(path, isolation_level=None)) as connection:
            connection.execute("ATTACH ? AS unsorted", (str(unsorted),))
            allow_large_sorts(connection)
            connection.executescript(_SETUP)
            hash_sum = _store_unsorted(connection, pins, progress)
            connection.set_progress_handler(progress.report, limits.STEPS_BETWEEN_CHECKS)
            head = _sort(connection, hash_sum, progress)
            connection.execute("COMMIT")
        with path.open("rb") as file:
            sync_fully(file.fileno())
        with closing(connect(path, isolation_level=None)) as connection:
            connection.execute("PRAGMA journal_mode = WAL")
            write_head(connection, head)
        with ExitStack() as on_error:
            database = on_error.enter_context(closing(Database(path)))
            if head.count <= limits.MAX_SMALL_PINS:
                list(index_steps(database, check))
            on_error.pop_all()
        progress.end()
    except BaseException as error:
        with suppress(OSError):
            delete(path)
        if isinstance(error, (sqlite3.Error, OSError)):
            check()  # SQLite turns an error of its progress handler into one of its own.
            raise storage_error(path, error) from error
        raise
    finally:
        with suppress(OSError):
            unsorted.unlink()
    return database


def read_digest(database: Database, check: Callable[[], None]) -> bytes:
    """Compute the digest from all rows. ``check`` is as in :func:`load`. Raises ``StorageError``."""
    progress, hash_sum = _Progress(check, "computing the digest of the pinset"), 0
    for page in database.newest().pages():
        hash_sum += sum(starmap(pin_hash, page))
        progress.pins += len(page)
        progress.report()
    return digest_of(hash_sum)


def _store_unsorted(
    connection: sqlite3.Connection, pins: Iterable[tuple[bytes, bytes]], progress: _Progress
) -> int:
    """Return the sum of the pins' hashes."""
    hash_sum = 0
    for batch in _batches(pins):
        # sqlite3 looks for an adapter for each bytes object, but not for a bytearray.
        records = [
            (second, bytearray(cid), crc32(cid + value), bytearray(value))
            for (cid, value), second in zip(batch, _seconds_of(batch), strict=True)
        ]
        execute_rows(connection, "INSERT INTO records (second, cid, crc, value) {}", records)
        hash_sum += sum(starmap(pin_hash, batch))
        progress.pins += len(batch)
        progress.report()
    return hash_sum


def _batches(pins: Iterable[tuple[bytes, bytes]]) -> Iterator[list[tuple[bytes, bytes]]]:
    batch, size_bytes = [], 0
    for pin in pins:
        batch.append(pin)
        size_bytes += len(pin[1])
        if len(batch) == _BATCH_PINS or size_bytes > limits.PAGE_BYTES:
            yield batch
            batch, size_bytes = [], 0
    yield batch


def _seconds_of(pins: Sequence[tuple[bytes, bytes]]) -> list[int]:
    """Return the timestamp of each pin, with its sign."""
    seconds = pin_pb2.PinColumns.FromString(b"".join([value for _, value in pins])).timestamp[:]
    if len(seconds) != len(pins):  # A pin without a timestamp is missing in the column.
        seconds = [pin_pb2.Pin.FromString(value).timestamp for _, value in pins]
    return [second - (1 << 64) if second >> 63 else second for second in seconds]


def _sort(connection: sqlite3.Connection, hash_sum: int, progress: _Progress) -> Head:
    progress.is_sorting = True
    parameters = {"latest_s": latest_believed_ms() // 1000}
    try:
        for statement in _SORTS:
            connection.execute(statement, parameters)
    except sqlite3.IntegrityError:  # No peer writes a CID twice, so this is not checked first.
        for statement in (_DROP_REPEATED, *_SORTS):
            connection.execute(statement, parameters)
        hash_sum = sum(starmap(pin_hash, connection.execute("SELECT cid, value FROM pins")))
    count, crc_sum, last_created_ms = connection.execute(
        "SELECT count(*), ifnull(sum(crc), 0), ifnull(max(created), 0) FROM pins"
    ).fetchone()
    digest = digest_of(hash_sum)
    return Head(
        UNINDEXED_FORMAT,
        0,
        count,
        crc_sum,
        last_created_ms,
        Position(),
        digest,
        lists_every_name=True,
    )


class _Progress:
    """Tells the operator about work that takes long."""

    def __init__(self, check: Callable[[], None], work: str) -> None:
        self.pins = 0
        self._work = work
        self.is_sorting = False
        self._check = check
        self._began = self._reported = time.monotonic()

    def report(self) -> None:
        self._check()
        if (now := time.monotonic()) - self._reported >= limits.PROGRESS_INTERVAL_S:
            self._reported = now
            step = "sorting %d pins" if self.is_sorting else "%d pins are read"
            logger.info("%s: %s", self._work, step % self.pins)

    def end(self) -> None:
        if self.pins:
            taken_s = time.monotonic() - self._began
            logger.info("built the database of the pinset: %d pins in %.1f s", self.pins, taken_s)
