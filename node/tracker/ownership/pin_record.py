"""The record of what this peer pinned on its IPFS daemon, and in which history of the pinset."""

# ruff: noqa: S608 - only constants and question marks are put into statements

import shutil
import sqlite3
from collections.abc import Callable, Container, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeAlias

import trio

from node import limits
from node.config.folder import PINNED_BY_GO
from node.consensus.history import History
from node.errors import Cause, CausedError
from node.pinset.connections import connect
from node.pinset.database import SQLITE_ERRORS, DatabaseDamaged, is_disk_full, is_passing
from node.pinset.scratch_tables import marks
from node.tracker.ownership.record_file import condemn, create_if_missing, replace_if_damaged
from node.tracker.ownership.record_schema import create_tables
from node.work.batches import batched
from node.work.notice import Notice
from pinstate.cid import parse_cid
from pinstate.pin import PinMode
from raft_over_libp2p.errors import DiskFull, StorageError
from raft_over_libp2p.threads import run_in_thread

_CURE: Final = "Check its disk, and let the peer's user write this file and its folder"
_NOTE_STORED: Final = {
    "stored_new": "INSERT ON pins WHEN new.history > 0",
    "stored_again": "UPDATE OF is_named ON pins",
    "stored_by_healing": "DELETE ON damaged",
}
"""The events that put a CID into ``scrub_stored``. Only ``_ADD`` causes the first two."""
_SELECT: Final = (
    "SELECT cid, history = number, mode, is_named, is_upload, joined_expired, "
    "(SELECT name FROM adopted WHERE cid = pins.cid) FROM pins, history"
)
_ADD: Final = (
    "INSERT INTO pins SELECT column1, number, ?, ?, ?, 0 FROM ({cids}), history WHERE true "
    "ON CONFLICT (cid) DO UPDATE SET "
    "history = excluded.history, mode = excluded.mode, is_named = excluded.is_named, "
    "is_upload = excluded.is_upload, joined_expired = 0"
)

Write: TypeAlias = tuple[str, Sequence[object]]
"""A statement and its parameters. A thread that ran a statement for each row would wait for the GIL
after each of them."""


class Entry(NamedTuple):
    """A pin that this peer made or adopted, or was about to make."""

    cid: bytes
    is_current: bool
    """Whether it was made or seen in the current history."""
    mode: int | None
    """Its ``PinMode``; None for a pin of an earlier release or of a Go peer."""
    is_named: bool
    """Whether the pin got a name on the IPFS daemon."""
    is_upload: bool
    """Whether an upload made it, whose commit may still arrive."""
    joined_expired: bool
    """Whether the pin had already expired when this peer found it in a new history, for example after
    a restore. The flag is cleared when a user extends the pin."""
    adopted_name: str | None = None
    """The operator's name for an adopted pin, which may be empty. None if the daemon tells no names."""


class _WriteFailed(CausedError, StorageError):
    """A write has failed, perhaps at a quota. SQLite has one code for a quota and for a broken disk."""


@dataclass(slots=True)
class _Transaction:
    writes: list[Write] = field(default_factory=list)
    is_durable: bool = False
    error: Exception | None = None


class PinRecord:
    """The pins that the cluster made on the IPFS daemon, in an SQLite database.

    A pin that is missing here by accident stays pinned. Concurrent changes share a transaction. All
    methods raise ``StorageError``.
    """

    @classmethod
    @contextmanager
    def open(
        cls, path: Path, applied_index: Callable[[], int] = int, *, inline: bool = False
    ) -> Iterator[PinRecord]:
        """Use the record at ``path``. A missing one is created, and a damaged one is replaced.

        After a migration, it takes over what the Go peer pinned (``PINNED_BY_GO``). Each change is
        stored with the ``applied_index`` of the log. With ``inline``, no thread is used.

        Opening reads the whole file to find damage, so call this in a thread.
        """
        record = cls(path, applied_index, inline=inline)
        with closing(record._writer), closing(record._reader):
            record._take_over(path.with_name(PINNED_BY_GO))
            yield record

    def __init__(self, path: Path, applied_index: Callable[[], int], *, inline: bool) -> None:
        self.write_refused = Notice[[]]()
        """Sent when a write has failed, and a lack of space may be the cause."""
        self._path = path
        self._applied_index = applied_index
        self._is_inline = inline
        self._is_writing = trio.Lock()
        self._next = _Transaction()
        self._history: History | None = None
        self._notes_stored = False
        self._has_failed = False
        self._damage = ""
        self._is_damaged = trio.Event()
        try:
            path.parent.mkdir(mode=0o700, exist_ok=True)
            replace_if_damaged(path)
            create_if_missing(path)
            path.touch(mode=0o600)
            with ExitStack() as on_error:
                self._writer = connect(path, check_same_thread=False)
                on_error.callback(self._writer.close)
                create_tables(self._writer, free_bytes=shutil.disk_usage(path).free)
                query = "SELECT 1 FROM sqlite_master WHERE name = 'lost_marks'"
                self.has_lost_marks = bool(self._writer.execute(query).fetchall())
                """Whether this record replaces a damaged one, and any copy may lack its mark."""
                # The reader never waits for the writer's disk.
                self._reader = connect(path, check_same_thread=False)
                on_error.pop_all()
        except (OSError, *SQLITE_ERRORS) as error:
            raise self._error_of("read", error) from error

    def _take_over(self, file: Path) -> None:
        """Add the CIDs in ``file`` if it exists, and delete it."""
        try:
            with file.open() as lines, self._writer:
                cids = (parse_cid(text) for line in lines for text in line.split())
                for page in batched(cids, limits.RECORD_PAGE_PINS):
                    rows = marks(len(page), "(?)")
                    self._writer.execute(f"INSERT OR IGNORE INTO pins (cid) VALUES {rows}", page)
            self._writer.execute("PRAGMA wal_checkpoint")  # This makes them durable.
            file.unlink()
        except FileNotFoundError:
            pass
        except (OSError, ValueError, sqlite3.Error) as error:
            raise storage_error(f"cannot take over {file}", error) from error

    # -- failures

    def _error_of(self, verb: str, cause: Exception) -> StorageError:
        """Note a failure, and return the error to raise."""
        what = f"cannot {verb} {self._path}"
        if is_disk_full(cause):  # This is no outage, because unpins must go on to free space.
            return storage_error(what, cause)
        self._has_failed = True
        if getattr(cause, "sqlite_errorcode", 0) == sqlite3.SQLITE_IOERR_WRITE:
            return _WriteFailed(f"{what}: {cause}. {_CURE}", Cause.NO_SPACE)
        if not _is_damage(cause):
            return StorageError(f"{what}: {cause}. {_CURE}")
        if not self._damage:
            self._damage = f"{self._path} is damaged, and the next start replaces it: {cause}"
            condemn(self._path)
            self._is_damaged.set()
        return DatabaseDamaged(self._damage)

    async def stop_at_damage(self) -> None:
        """Raise ``DatabaseDamaged`` as soon as any read or write has met damage."""
        await self._is_damaged.wait()
        raise DatabaseDamaged(self._damage)

    async def check_writable(self) -> None:
        """After a failure, try a write. So the caller gets an error for as long as the failure lasts."""
        if self._has_failed:
            # This writes a page. An UPDATE that changes no value would not.
            await self.write_all([("PRAGMA user_version = 0", ())], is_durable=True)
            self._has_failed = False

    async def end_lost_marks(self) -> None:
        """Record that each copy has got a mark."""
        await self.write("DROP TABLE IF EXISTS lost_marks", ())
        self.has_lost_marks = False

    # -- reading

    def get(self, cid: bytes) -> Entry | None:
        """Return the entry of ``cid``, if there is one."""
        rows = self.read(f"{_SELECT} WHERE cid = ?", cid)
        return Entry(*rows[0]) if rows else None

    def entries(self, cids: Sequence[bytes]) -> dict[bytes, Entry]:
        """Return the entries of a page of CIDs."""
        return {row[0]: Entry(*row) for row in self.read_among(_SELECT, cids)}

    def copies_among(self, cids: Sequence[bytes]) -> set[bytes]:
        """Return those of a page of CIDs that have an entry, or are in ``not_owned_pins``."""
        return {cid for (cid,) in self.read_among("SELECT cid FROM copies", cids)}

    def outlines(self, after: bytes, last: bytes) -> list[tuple[bytes, bool]]:
        """Return a page of the CIDs up to ``last``, and whether each is an ordinary current entry."""
        return self.read(
            "SELECT cid, history = number AND NOT is_upload AND NOT joined_expired "
            "FROM pins, history WHERE cid > ? AND cid <= ? ORDER BY cid LIMIT ?",
            after,
            last,
            limits.RECORD_PAGE_PINS,
        )

    def cid_pages(self, table: str, after: bytes, last: bytes) -> Iterator[list[bytes]]:
        """Yield the CIDs of ``table`` above ``after`` and up to ``last``. The table may change meanwhile."""
        query = f"SELECT cid FROM {table} WHERE cid > ? AND cid <= ? ORDER BY cid LIMIT ?"
        while page := [cid for (cid,) in self.read(query, after, last, limits.RECORD_PAGE_PINS)]:
            after = page[-1]
            yield page

    def pages(self) -> Iterator[list[Entry]]:
        """Yield all entries, a few at a time. The record may change meanwhile."""
        query = f"{_SELECT} WHERE cid > ? ORDER BY cid LIMIT {limits.RECORD_PAGE_PINS}"
        last = b""
        while page := [Entry(*row) for row in self.read(query, last)]:
            last = page[-1].cid
            yield page

    @property
    def earlier_count(self) -> int:
        """The number of entries that are not of the current history."""
        return int(self.read("SELECT earlier_pins FROM history")[0][0])

    @property
    def is_searched(self) -> bool:
        """Whether :meth:`end_search` was called in the current history."""
        return bool(self.read("SELECT is_searched FROM history")[0][0])

    def read(self, query: str, *parameters: object) -> list[Any]:
        """Return the rows of ``query``."""
        try:
            return self._reader.execute(query, parameters).fetchall()
        except SQLITE_ERRORS as error:
            raise self._error_of("read", error) from error

    def read_among(self, select: str, cids: Sequence[bytes]) -> list[Any]:
        """Return the rows of a page of CIDs. ``select`` is a query without a condition."""
        # Most tables are empty, which is much cheaper to learn than a page of CIDs is to look up.
        if not cids or (len(cids) > 1 and not self.read(f"{select} LIMIT 1")):
            return []
        return self.read(f"{select} WHERE cid IN ({marks(len(cids))})", *cids)

    # -- changing

    async def enter(self, history: History) -> bool:
        """Make ``history`` the current one, while the peer is in sync. Tell whether it is a new one."""
        if history == self._history:
            return False
        [(log_id, cluster_id, index)] = self.read(
            "SELECT log_id, cluster_id, applied_index FROM history"
        )
        new_log_id = history.log_id + history.fork_id
        new_cluster_id = history.cluster_id and history.cluster_id + history.fork_id
        is_same_log = log_id == new_log_id
        has_ids = cluster_id and history.cluster_id
        # A log that was shorter at the start is an old copy that somebody put back.
        is_start = is_same_log and self._history is None
        is_same = (cluster_id == new_cluster_id if has_ids else is_same_log) and index <= (
            history.opened_index if is_start else self._applied_index()
        )
        statement = "UPDATE history SET log_id = ?, cluster_id = ?, applied_index = ?"
        if not is_same:
            statement += (
                ", number = number + 1, is_searched = 0, earlier_pins = (SELECT pins FROM totals)"
            )
        await self.write(statement, (new_log_id, new_cluster_id, self._applied_index()))
        self._history = history
        return not is_same

    async def note_stored(self) -> None:
        """Put each CID that is added or healed into ``scrub_stored``, until this record is closed."""
        writes: list[Write] = []
        for name, event in _NOTE_STORED.items():
            cid = "old.cid" if event.startswith("DELETE") else "new.cid"
            trigger = (
                f"CREATE TEMP TRIGGER IF NOT EXISTS {name} AFTER {event} BEGIN INSERT INTO scrub_stored "
                f"VALUES ({cid}, NULL) ON CONFLICT (cid) DO UPDATE SET stored_at = NULL; END"
            )
            writes.append((trigger, ()))
        await self.write_all(writes)
        self._notes_stored = True

    async def add(
        self, cids: Sequence[bytes], mode: PinMode, *, is_named: bool, is_upload: bool
    ) -> None:
        """Record pins of the current history, before they are made.

        If a power failure undoes this, the scrub knows a new pin by its missing entry. A pin that is
        fetched again has an entry from earlier, so that transaction is synced.
        """
        is_fetched_again = self._notes_stored and self.read(
            f"SELECT 1 FROM pins WHERE cid IN ({marks(len(cids))}) AND NOT EXISTS "
            "(SELECT * FROM scrub_stored WHERE cid = pins.cid) LIMIT 1",
            *cids,
        )
        if cids:
            write = for_each(_ADD, (mode, is_named, is_upload), cids)
            await self.write_all([write], is_durable=bool(is_fetched_again))

    async def adopt(self, cid: bytes, mode: PinMode, name: str | None, *, is_upload: bool) -> None:
        """Record an operator's pin in the current history. No power failure undoes this."""
        writes = [
            for_each(_ADD, (mode, False, is_upload), [cid]),
            ("INSERT OR REPLACE INTO adopted VALUES (?, ?)", (cid, name)),
        ]
        await self.write_all(writes, is_durable=True)

    async def add_found(self, cids: Sequence[bytes]) -> None:
        """Record pins that have this peer's name on the IPFS daemon. Their history is not known."""
        statement = "INSERT OR IGNORE INTO pins (cid, is_named) SELECT column1, 1 FROM ({cids})"
        await self.write_each(statement, (), cids)

    async def end_search(self) -> None:
        """Record that :meth:`add_found` has got all such pins."""
        await self.write("UPDATE history SET is_searched = 1", ())

    async def join(
        self,
        cids: Sequence[bytes],
        mode: PinMode,
        *,
        is_expired: bool,
        uploading: Container[bytes] = (),
    ) -> None:
        """Move the entries of ``cids`` into the current history, because its pinset contains them.

        This sets ``is_upload`` for the CIDs in ``uploading``, and clears it for the others. Without the flag,
        another client's unpin would remove the content while the upload can still commit.
        """
        uploads = [cid for cid in cids if cid in uploading]
        await self.write_each(
            "UPDATE pins SET history = (SELECT number FROM history), "
            f"mode = ifnull(mode, ?), is_upload = cid IN ({marks(len(uploads))}), "
            "joined_expired = ? AND (joined_expired OR history < (SELECT number FROM history)) "
            "WHERE cid IN ({cids})",
            (mode, *uploads, is_expired),
            cids,
        )

    async def leave(self, *cids: bytes) -> None:
        """Take pins out of the current history, so that only the operator can remove them."""
        await self.write_each("UPDATE pins SET history = 0 WHERE cid IN ({cids})", (), cids)

    async def set_upload(self, cid: bytes, *, is_upload: bool) -> None:
        """Change ``Entry.is_upload``."""
        await self.write("UPDATE pins SET is_upload = ? WHERE cid = ?", (is_upload, cid))

    async def remove(self, *cids: bytes) -> None:
        """Forget ``cids``, after they were unpinned."""
        await self.write_each("DELETE FROM pins WHERE cid IN ({cids})", (), cids)

    async def remove_earlier(self, cids: Sequence[bytes]) -> None:
        """Forget those of ``cids`` that are not of the current history."""
        statement = (
            "DELETE FROM pins WHERE cid IN ({cids}) AND history < (SELECT number FROM history)"
        )
        await self.write_each(statement, (), cids)

    async def write_each(
        self, statement: str, parameters: Sequence[object], cids: Sequence[bytes]
    ) -> None:
        """Run ``statement`` with a table of ``cids``, at most a few hundred, in place of ``{cids}``."""
        if cids:
            await self.write_all([for_each(statement, parameters, cids)])

    async def write(self, statement: str, parameters: Sequence[object]) -> None:
        """Run ``statement``, and return when its transaction is committed."""
        await self.write_all([(statement, parameters)])

    async def write_all(self, writes: Sequence[Write], *, is_durable: bool = False) -> None:
        """Run ``writes`` in one transaction. With ``is_durable``, no power failure undoes it."""
        await trio.lowlevel.checkpoint_if_cancelled()
        transaction = self._next
        transaction.writes += writes
        transaction.is_durable |= is_durable
        with trio.CancelScope(shield=True):  # A write must not happen after its caller has left.
            async with self._is_writing:
                if transaction is self._next:
                    self._next = _Transaction()
                    # ``enter`` needs the index of the last run to notice an old copy of the log.
                    index = None if self._history is None else self._applied_index()
                    if self._is_inline:
                        self._commit(transaction, index)
                    else:
                        await run_in_thread(self._commit, transaction, index)
        if transaction.error is not None:
            error = self._error_of("write", transaction.error)
            if isinstance(error, (DiskFull, _WriteFailed)):
                self.write_refused.send()
            raise error

    def _commit(self, transaction: _Transaction, applied_index: int | None) -> None:
        try:
            with self._syncing() if transaction.is_durable else nullcontext(), self._writer:
                for statement, parameters in transaction.writes:
                    self._writer.execute(statement, parameters)
                if applied_index is not None:
                    self._writer.execute("UPDATE history SET applied_index = ?", (applied_index,))
        except SQLITE_ERRORS as error:
            transaction.error = error

    @contextmanager
    def _syncing(self) -> Iterator[None]:
        self._writer.execute("PRAGMA synchronous = FULL")
        try:
            yield
        finally:
            self._writer.execute("PRAGMA synchronous = NORMAL")


def _is_damage(error: Exception) -> bool:
    """Tell whether the contents of the file caused ``error``."""
    code = getattr(error, "sqlite_errorcode", 0)
    # Only a wrong index of ``forgotten`` causes this.
    if isinstance(error, sqlite3.IntegrityError):
        return code == sqlite3.SQLITE_CONSTRAINT_UNIQUE
    if code == sqlite3.SQLITE_ERROR:  # The start has checked the schema, so the statement is wrong.
        return False
    return not (isinstance(error, (OSError, sqlite3.ProgrammingError)) or is_passing(error))


def has_entries(path: Path) -> bool:
    """Tell whether a record that is not in use exists at ``path``, and lists any pin."""
    return bool(_number_in(path, "SELECT count(*) FROM (SELECT 1 FROM pins LIMIT 1)"))


def recorded_index(path: Path, log_name: str | None = None) -> int:
    """Return the applied index at the last change of a record that is not in use, or 0 if it is unknown.

    With ``log_name``, an index of another log counts as unknown (``MemberFile.applied_from_log``).
    """
    query = "SELECT ifnull(CAST(max(applied_index) AS INTEGER), 0) FROM history"
    if log_name is None:
        return _number_in(path, query)
    return _number_in(path, f"{query} WHERE log_id = ?", log_name)


def _number_in(path: Path, query: str, *parameters: object) -> int:
    with suppress(*SQLITE_ERRORS, OSError):
        if path.exists():
            with closing(connect(path)) as record:
                return int(record.execute(query, parameters).fetchall()[0][0])
    return 0


def for_each(statement: str, parameters: Sequence[object], cids: Sequence[bytes]) -> Write:
    """Return ``statement`` with a table of ``cids``, which must not be empty, in place of ``{cids}``."""
    return statement.format(cids=f"VALUES {marks(len(cids), '(?)')}"), (*parameters, *cids)


def storage_error(what: str, cause: Exception) -> StorageError:
    """Return ``DiskFull`` or ``StorageError`` for an error of SQLite or of the file system."""
    return (DiskFull if is_disk_full(cause) else StorageError)(f"{what}: {cause}")
