"""One SQLite file with a pinset: its tables, its connections, and the reading of its pins.

The file is a cache of the snapshot and the log. Each transaction makes a new *version*.

Invariants:

1. A :class:`Version` reads the same pins for as long as it exists. A transaction moves the rows that it
   replaces to the table ``replaced``, where they stay while a version needs them.
2. No read transaction outlasts a page. So a slow reader does not make the write-ahead log grow.
3. A damaged pin is never returned, and a complete scan that lacks a pin fails. SQLite has no checksums,
   so each row has one, and the head has their sum.
"""

import errno
import sqlite3
import threading
import weakref
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from itertools import chain
from pathlib import Path
from typing import Any, Final
from zlib import crc32

import msgspec

from node.pinset import limits
from node.pinset.connections import connect
from pinstate.limits import PAGE_PINS
from raft_over_libp2p.errors import DiskFull, RaftError, StorageError

FORMAT: Final = 1
"""A file of another format is built again, so a change of the tables needs no migration."""
UNINDEXED_FORMAT: Final = 2
"""The format of a file with unfinished indexes.
Release 0.3 rejects this format, so it never searches them."""
SCHEMA: Final = """
    CREATE TABLE head (json BLOB, crc INTEGER);
    CREATE TABLE pins (
        cid BLOB PRIMARY KEY, born INTEGER, created INTEGER, crc INTEGER, value BLOB
    ) WITHOUT ROWID;
    CREATE TABLE replaced (
        cid BLOB, born INTEGER, died INTEGER, crc INTEGER, value BLOB, PRIMARY KEY (cid, born)
    ) WITHOUT ROWID;
    CREATE INDEX replaced_by_age ON replaced (died);
    CREATE TABLE times (created INTEGER PRIMARY KEY, cid BLOB);
    CREATE TABLE terms (term BLOB, created INTEGER, PRIMARY KEY (term, created)) WITHOUT ROWID;
    CREATE TABLE outdated (created INTEGER PRIMARY KEY);
"""
"""The table ``outdated`` exists only until :mod:`node.pinset.backfill` has completed the indexes."""
WRITER_SETUP: Final = f"""
    PRAGMA cache_size = -{limits.CACHE_KIB};
    PRAGMA wal_autocheckpoint = {limits.WAL_PAGES};
    PRAGMA journal_size_limit = {2 * limits.WAL_PAGES * 4096};
"""
# The caller skips the rows of other versions. In SQL, that could take any time for one page.
_PAGE: Final = f"""
    SELECT cid, born, NULL, crc, value FROM pins WHERE (cid, born) > (?1, ?2) UNION ALL
    SELECT cid, born, died, crc, value FROM replaced WHERE (cid, born) > (?1, ?2)
    ORDER BY cid, born LIMIT {PAGE_PINS}
"""  # noqa: S608 - a constant
SQLITE_ERRORS: Final = (sqlite3.Error, UnicodeDecodeError)
"""Python cannot decode an error of SQLite that quotes a damaged part of the schema."""
_SQLITE_IOERR_CORRUPTFS: Final = 8458
"""A read failed with EIO, as it does on a bad sector. Python names this code only with SQLite 3.34."""
WRONG_INDEX: Final = "an index does not match the pins"
_WRONG_CHECKSUM: Final = "a pin has a wrong checksum"
_READERS: Final = 3
"""Connections that are opened at once: for the event loop, a snapshot and a digest."""
_MAX_STATEMENT_ROWS: Final = 128
"""Rows in one statement. SQLite before 3.32 allows only 999 parameters in a statement."""


class DatabaseDamaged(StorageError):
    """The database of the pinset, or the record of pins, is damaged. The next start builds a new one."""


@contextmanager
def damage_alone() -> Iterator[None]:
    """Raise ``DatabaseDamaged`` without the errors of the calls that failed because it stopped the peer."""
    try:
        yield
    except ExceptionGroup as errors:
        damage: Exception | None = errors.subgroup(DatabaseDamaged)
        while isinstance(damage, ExceptionGroup):
            damage = damage.exceptions[0]
        if damage is None or errors.split(RaftError)[1]:
            raise
        raise damage from damage.__cause__


class Position(msgspec.Struct, frozen=True):
    """The last entry of the log that a pinset includes."""

    log_id: str = ""
    index: int = 0
    term: int = 0
    has_state: bool = False
    is_consistent: bool = True


class Head(msgspec.Struct, frozen=True):
    """What a transaction leaves behind, apart from the pins."""

    format: int
    version: int
    count: int
    crc_sum: int
    last_created_ms: int
    position: Position
    digest: bytes = b""
    """See :mod:`node.pinset.digest`. Empty if 0.3 wrote this head."""
    lists_every_name: bool = False
    """Whether the index lists a pin under each of its names, however many it has.
    False if 0.8 or earlier wrote this head, also after a downgrade, because those releases drop the field."""


class Database:
    """An open file. Any thread may read; :mod:`node.pinset.writer` writes."""

    def __init__(self, path: Path) -> None:
        """Open a file that :func:`node.pinset.loading.load` made. Raises ``StorageError``."""
        self.path = path
        self.damage = ""
        """Set when damage was found."""
        self.write_lock = threading.Lock()
        """A writer holds this lock during a transaction, and until :attr:`head` shows the result."""
        self._is_closed = False
        self._idle: list[sqlite3.Connection] = []
        self._versions: list[weakref.ref[Version]] = []
        try:
            self.head = self._read_head()
            with ExitStack() as reads:  # Later the process may have no file descriptor left.
                for _ in range(_READERS):
                    reads.enter_context(self.rows("SELECT 1 FROM head"))
        except StorageError:
            self.close()
            raise

    @property
    def is_indexed(self) -> bool:
        """Whether the tables ``times`` and ``terms`` have the entries of all pins."""
        return self.head.format == FORMAT

    def _read_head(self) -> Head:
        match self.read("SELECT json, crc FROM head"):
            case [(bytes() as json, crc)] if crc32(json) == crc:
                if msgspec.json.decode(json).get("format") not in (FORMAT, UNINDEXED_FORMAT):
                    raise self.damaged("another release made it")
                return msgspec.json.decode(json, type=Head)
        raise self.damaged("its head has a wrong checksum")

    def connect(self) -> sqlite3.Connection:
        """Return a new connection. Raises ``sqlite3.Error``."""
        # With unix-excl only this process can open the file, and a read needs no system call to lock it.
        uri = f"{self.path.absolute().as_uri()}?mode=rw&vfs=unix-excl"
        return connect(uri, uri=True, check_same_thread=False, isolation_level=None)

    @contextmanager
    def rows(self, query: str, *parameters: object) -> Iterator[sqlite3.Cursor]:
        """Run ``query``. Its read transaction ends with the block. Raises ``StorageError``."""
        connection = self._borrow()
        try:
            with closing(connection.execute(query, parameters)) as cursor:
                yield cursor
        except SQLITE_ERRORS as error:
            raise self.error_of(error) from error
        finally:
            self._give_back(connection)

    def read(self, query: str, *parameters: object) -> list[Any]:
        """Return all rows of ``query``. Raises ``StorageError``."""
        connection = self._borrow()
        try:
            return connection.execute(query, parameters).fetchall()
        except SQLITE_ERRORS as error:
            raise self.error_of(error) from error
        finally:
            self._give_back(connection)

    def _borrow(self) -> sqlite3.Connection:
        if self._is_closed:
            raise StorageError("this pinset cannot be read, because its peer has stopped")
        try:
            return self._idle.pop()
        except IndexError:
            try:
                return self.connect()
            except SQLITE_ERRORS as error:
                raise self.error_of(error) from error

    def _give_back(self, connection: sqlite3.Connection) -> None:
        self._idle.append(connection)
        if self._is_closed:
            self.close()

    def checked(self, cid: object, crc: object, value: object) -> bytes:
        """Return the ``value`` of a row. Raises ``DatabaseDamaged``."""
        if type(cid) is bytes and type(value) is bytes and crc32(cid + value) == crc:
            return value
        raise self.damaged(_WRONG_CHECKSUM)

    def damaged(self, reason: str) -> DatabaseDamaged:
        """Record damage, and return the error to raise."""
        self.damage = (
            f"the database {self.path.parent.name}/{self.path.name} cannot be used: {reason}"
        )
        return DatabaseDamaged(self.damage)

    def error_of(self, error: Exception) -> StorageError:
        """Return the error to raise for ``error``, and record it if it shows damage."""
        return storage_error(self.path, error) if is_passing(error) else self.damaged(str(error))

    def newest(self) -> Version:
        """Return the version of :attr:`head`. Do not call this during a transaction."""
        version = Version(self, self.head)
        self._versions = [*(ref for ref in self._versions if ref()), weakref.ref(version)]
        return version

    def oldest_in_use(self) -> int | None:
        """Return the number of the oldest version that exists."""
        return next((version.head.version for ref in self._versions if (version := ref())), None)

    def close(self) -> None:
        """Refuse further reads."""
        self._is_closed = True
        idle, self._idle = self._idle, []
        for connection in idle:
            connection.close()


class Version:
    """The pins of a database after one transaction. Its methods raise ``StorageError``."""

    def __init__(self, database: Database, head: Head) -> None:
        self.database = database
        self.head = head

    def pages(self) -> Iterator[list[tuple[bytes, bytes]]]:
        """Yield the CID and the protobuf form of all pins, in the order of the CIDs."""
        count = crc_sum = 0
        end = (b"", 0)
        while count < self.head.count:
            start = end
            page, page_crc_sum, end = self._page(start)
            count, crc_sum = count + len(page), crc_sum + page_crc_sum
            if end == start or (count >= self.head.count and crc_sum != self.head.crc_sum):
                raise self.database.damaged("it lacks pins")
            if page:
                yield page

    def pages_after(self, cid: bytes) -> Iterator[list[tuple[bytes, bytes]]]:
        """Yield the pins that follow ``cid``. Unlike :meth:`pages`, this notices no missing row."""
        start, end = None, (cid, self.head.version)
        while end != start:
            start = end
            page, _, end = self._page(start)
            if page:
                yield page

    def _page(
        self, start: tuple[bytes, int]
    ) -> tuple[list[tuple[bytes, bytes]], int, tuple[bytes, int]]:
        """Return some pins after the row ``start``, the sum of their CRCs, and the last row that was read."""
        database, version = self.database, self.head.version
        page, size_bytes, crc_sum, most_bytes = [], 0, 0, limits.PAGE_BYTES
        cid, born = start
        with database.rows(_PAGE, *start) as rows:
            for cid, born, died, crc, value in rows:
                # ``checked`` is inlined here, because calling it would take a tenth of the time of a scan.
                if not (type(cid) is type(value) is bytes and crc32(cid + value) == crc):
                    raise database.damaged(_WRONG_CHECKSUM)
                is_alive = died is None or (type(died) is int and died > version)
                if type(born) is int and born <= version and is_alive:
                    page.append((cid, value))
                    crc_sum += crc
                if (size_bytes := size_bytes + len(value)) > most_bytes:
                    break
        if type(born) is not int or (cid, born) < start:
            raise database.damaged("it lacks pins")
        return page, crc_sum, (cid, born)


def write_head(connection: sqlite3.Connection, head: Head) -> None:
    """Replace the head."""
    json = msgspec.json.encode(head)
    connection.execute("REPLACE INTO head (rowid, json, crc) VALUES (1, ?, ?)", (json, crc32(json)))


def execute_rows(
    connection: sqlite3.Connection, statement: str, rows: Sequence[Sequence[object]]
) -> list[Any]:
    """Run ``statement`` with ``rows`` in place of its ``{}``, and return the rows that it selects.

    ``executemany`` gives up the GIL for each row, and a busy event loop is slow to return it. The number
    of rows in a statement is a power of two, so that few statements are compiled.
    """
    selected: list[Any] = []
    start = 0
    while left := len(rows) - start:
        count = min(1 << left.bit_length() - 1, _MAX_STATEMENT_ROWS)
        values = ",".join([f"({','.join('?' * len(rows[0]))})"] * count)
        parameters = list(chain.from_iterable(rows[start : start + count]))
        selected += connection.execute(statement.format(f"VALUES {values}"), parameters)
        start += count
    return selected


def has_usable_header(path: Path) -> bool:
    """Check a file that is not open, for damage that SQLite does not report. Raises ``OSError``.

    SQLite takes an empty file for a new one, and a file with an unknown write version for read-only.
    """
    with path.open("rb") as file:
        try:
            return file.read(19)[18:] in {b"\1", b"\2"}
        except OSError as error:
            if error.errno != errno.EIO:
                raise
    return False


def is_passing(error: Exception) -> bool:
    """Tell whether ``error`` comes from the disk or the system, and not from the contents of the file."""
    code = getattr(error, "sqlite_errorcode", 0)
    return code != _SQLITE_IOERR_CORRUPTFS and code & 0xFF in {
        sqlite3.SQLITE_FULL,
        sqlite3.SQLITE_IOERR,
        sqlite3.SQLITE_CANTOPEN,
        sqlite3.SQLITE_BUSY,
        sqlite3.SQLITE_PROTOCOL,
        sqlite3.SQLITE_READONLY,
    }


def is_disk_full(error: Exception) -> bool:
    """Tell whether an error of SQLite or of the file system means that the disk is full."""
    # SQLITE_IOERR_SHMSIZE means that the index of the write-ahead log could not grow.
    codes = {sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR_SHMSIZE}
    return (
        getattr(error, "errno", 0) == errno.ENOSPC or getattr(error, "sqlite_errorcode", 0) in codes
    )


def storage_error(path: Path, error: Exception) -> StorageError:
    """Return the error to raise if ``path`` cannot be read or written."""
    return (DiskFull if is_disk_full(error) else StorageError)(f"cannot use {path}: {error}")


def delete(path: Path) -> None:
    """Delete a database that is not open. Raises ``OSError``."""
    for suffix in ("", "-wal", "-shm"):
        Path(f"{path}{suffix}").unlink(missing_ok=True)
