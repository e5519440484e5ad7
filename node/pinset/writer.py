"""Writes the changes of a pinset to its database, in large transactions.

Invariants:

1. A transaction holds whole steps in their order, and the position of the last one. So after any crash
   the database is the pinset at its position.
2. A step leaves the queue only when it is written. After an error, the next call repeats it.
3. ``created`` and the digest do not depend on how the changes are divided into transactions.
"""

import sqlite3
import time
from collections import deque
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple
from zlib import crc32

from msgspec import structs

from node.pinset import limits
from node.pinset.database import (
    WRITER_SETUP,
    WRONG_INDEX,
    Database,
    Head,
    Position,
    Version,
    execute_rows,
    write_head,
)
from node.pinset.digest import Checkpoint, digest_of, latest_checkpoints, pin_hash
from node.pinset.search import Hit
from node.pinset.terms import terms_of
from pinstate import pin_pb2
from pinstate.pin_protobuf import decode_pin
from raft_over_libp2p.errors import StorageError

_PURGE: Final = """
    DELETE FROM replaced WHERE (cid, born) IN (SELECT cid, born FROM replaced WHERE died <= ? LIMIT ?)
"""
_PURGE_ROWS: Final = 1024
"""Unneeded rows that a transaction removes, beyond as many as it adds."""


class Change(NamedTuple):
    """A new version of a pin, or its removal."""

    cid: bytes
    value: bytes | None
    """The protobuf form, or None to remove the pin."""
    timestamp_ms: int = 0
    """The protobuf form has only the second."""


class Unwritten(NamedTuple):
    """How the pinset differs from its database. The default is no difference."""

    cids: Container[bytes] = ()
    old: Sequence[Hit] = ()
    """The pins of ``cids`` in the database."""
    new: Sequence[Hit] = ()
    """The pins of ``cids`` in the pinset."""


class _Step(NamedTuple):
    changes: Sequence[Change]
    position: Position
    total_bytes: int
    """The size of all changes up to the end of this step."""


class _Row(NamedTuple):
    created_ms: int
    value: bytes
    message: pin_pb2.Pin


class Writer:
    """The queue of changes for a database. One thread adds them, and any thread writes them."""

    def __init__(self, database: Database, before_write: Callable[[], None] = lambda: None) -> None:
        """``before_write`` is called after the steps of a transaction are chosen, before they are written."""
        self.database = database
        self._before_write = before_write
        position, digest = database.head.position, database.head.digest
        self.checkpoints: Sequence[Checkpoint] = ()
        """The digests after some of the written steps, oldest first."""
        self._publish([Checkpoint(position.index, position.term, digest)])
        self.added_steps = self.written_steps = 0
        self._added_bytes = self._written_bytes = 0
        self._steps: deque[_Step] = deque()
        self._written: deque[tuple[Version, list[Change]]] = deque()
        self._is_closed = False
        self._is_writing = database.write_lock
        self._connection: sqlite3.Connection | None = None

    @property
    def unwritten_bytes(self) -> int:
        """The memory that the queue takes."""
        return self._added_bytes - self._written_bytes

    def add(self, changes: Sequence[Change], position: Position) -> None:
        """Queue a step: the ``changes`` that lead to ``position``."""
        overhead_bytes = (len(changes) or 1) * limits.CHANGE_OVERHEAD_BYTES
        self._added_bytes += overhead_bytes + sum([len(change.value or b"") for change in changes])
        self._steps.append(_Step(changes, position, self._added_bytes))
        self.added_steps += 1

    def take_written(self) -> list[tuple[Version, list[Change]]]:
        """Return each version since the last call, with the changes that made it."""
        return [self._written.popleft() for _ in range(len(self._written))]

    def write(self, steps: int, *, is_durable: bool = False) -> None:
        """Return when the first ``steps`` steps are written. Raises ``StorageError``.

        Without ``is_durable``, a power failure may undo the newest transactions.
        """
        with self._is_writing:
            try:
                while self.written_steps < steps:
                    self._write_batch()
                if is_durable:
                    self._transact([_Step((), self.database.head.position, 0)], synchronous="FULL")
            except sqlite3.Error as error:
                raise self.database.error_of(error) from error

    def unwritten(self) -> Unwritten:
        """Return what the queue would change, without writing it. Raises ``StorageError``."""
        database = self.database
        with self._is_writing:
            changes = _changes_of(self._steps.copy())
            old, cids = dict[bytes, _Row](), {change.cid for change in changes}
            for cid in cids:
                old |= self._rows_of(database.read("SELECT * FROM pins WHERE cid = ?", cid))
            new, _ = _rows_after(old, changes, database.head.last_created_ms)
        before, after = (
            [Hit(decode_pin(row.value, cid), row.created_ms) for cid, row in rows.items()]
            for rows in (old, new)
        )
        return Unwritten(cids, before, after)

    def _rows_of(self, found: Sequence[tuple[bytes, int, int, int, bytes]]) -> dict[bytes, _Row]:
        if any(type(created_ms) is not int for _, _, created_ms, _, _ in found):
            raise self.database.damaged(WRONG_INDEX)
        return {
            cid: _Row(created_ms, value, _parse(self.database.checked(cid, crc, value)))
            for cid, _, created_ms, crc, value in found
        }

    def close(self) -> None:
        """Refuse further writes. Steps that are not written are lost."""
        with self._is_writing:
            self._is_closed = True
            if self._connection is not None:
                self._connection.close()

    def _write_batch(self) -> None:
        steps = []
        for place in range(len(self._steps)):  # The other thread may append meanwhile.
            steps.append(self._steps[place])
            if steps[-1].total_bytes - self._written_bytes >= limits.WRITE_BATCH_BYTES:
                break
        self._before_write()
        self._transact(steps, synchronous="NORMAL")
        if changes := _changes_of(steps):
            self._written.append((self.database.newest(), changes))
        for _ in steps:
            self._steps.popleft()
        self._written_bytes = steps[-1].total_bytes
        self.written_steps += len(steps)

    def _transact(self, steps: Sequence[_Step], *, synchronous: str) -> None:
        database, changes = self.database, _changes_of(steps)
        if self._is_closed:
            raise StorageError(f"{database.path} cannot be written, because its peer has stopped")
        if self._connection is None:
            self._connection = database.connect()
            self._connection.executescript(WRITER_SETUP)
        connection = self._connection
        connection.executescript(f"PRAGMA synchronous = {synchronous}; BEGIN IMMEDIATE")
        try:
            head = structs.replace(
                database.head, version=database.head.version + 1, position=steps[-1].position
            )
            oldest = database.oldest_in_use()
            purged = head.version if oldest is None else oldest, len(changes) + _PURGE_ROWS
            connection.execute(_PURGE, purged)
            head, old = self._change(connection, changes, head)
            checkpoints = _checkpoints_after(old, steps, head.digest)
            head = structs.replace(head, digest=checkpoints[-1].digest)
            write_head(connection, head)
            connection.execute("COMMIT")
        except BaseException:
            with suppress(sqlite3.Error):  # SQLite has rolled back after most errors.
                connection.execute("ROLLBACK")
            raise
        database.head = head
        self._publish(checkpoints)

    def _publish(self, checkpoints: Sequence[Checkpoint]) -> None:
        # A file that was built from a snapshot has index 0 until it learns its position.
        placed = [each for each in checkpoints if each.log_index]
        self.checkpoints = latest_checkpoints(self.checkpoints, placed)

    def _change(
        self, connection: sqlite3.Connection, changes: Sequence[Change], head: Head
    ) -> tuple[Head, Mapping[bytes, _Row]]:
        """Write ``changes``. Return the new head, and the rows that were replaced."""
        cids = [(cid,) for cid in {change.cid for change in changes}]
        found = execute_rows(connection, "SELECT * FROM pins WHERE cid IN ({})", cids)
        old = self._rows_of(found)
        new, last_created_ms = _rows_after(old, changes, head.last_created_ms)
        replaced = [(cid, born, head.version, crc, value) for cid, born, _, crc, value in found]
        pins = [
            (cid, head.version, row.created_ms, crc32(cid + row.value), row.value)
            for cid, row in sorted(new.items())
        ]
        old_times, old_terms = _index_rows(old)
        new_times, new_terms = _index_rows(new)
        outdated: list[tuple[int]] = []
        if self.database.is_indexed:
            old_times, new_times = old_times - new_times, new_times - old_times
            old_terms, new_terms = old_terms - new_terms, new_terms - old_terms
        else:  # The entries of an old row may not exist yet. See :mod:`node.pinset.backfill`.
            outdated = [(created_ms,) for _, born, created_ms, _, _ in found if born == 0]
        for statement, rows in (
            ("INSERT INTO outdated {}", outdated),
            ("INSERT INTO replaced {}", replaced),
            ("DELETE FROM pins WHERE cid IN ({})", [(cid,) for cid in old]),
            ("INSERT INTO pins {}", pins),
            (_DELETE_TIMES, list(old_times)),
            ("INSERT INTO times {}", sorted(new_times)),
            (_DELETE_TERMS, list(old_terms)),
            ("INSERT INTO terms {}", sorted(new_terms)),
        ):
            expected = connection.total_changes + len(rows)
            execute_rows(connection, statement, rows)
            if connection.total_changes != expected and self.database.is_indexed:
                raise self.database.damaged(WRONG_INDEX)
        head = structs.replace(
            head,
            count=head.count + len(new) - len(old),
            crc_sum=head.crc_sum + sum(row[3] for row in pins) - sum(row[3] for row in found),
            last_created_ms=last_created_ms,
        )
        return head, old


_parse: Final = pin_pb2.Pin.FromString
# Directly after IN, a list of pairs would make SQLite scan the table.
_DELETE_TERMS: Final = "DELETE FROM terms WHERE (term, created) IN (SELECT * FROM ({}))"
_DELETE_TIMES: Final = "DELETE FROM times WHERE created IN (SELECT column1 FROM ({}))"


def _changes_of(steps: Iterable[_Step]) -> list[Change]:
    return [change for step in steps for change in step.changes]


def _checkpoints_after(
    old: Mapping[bytes, _Row], steps: Sequence[_Step], digest: bytes
) -> list[Checkpoint]:
    """Return a checkpoint for each step. ``old`` and ``digest`` are of the file before the first one."""
    hashes = {cid: pin_hash(cid, row.value) for cid, row in old.items()}
    hash_sum, checkpoints = int.from_bytes(digest), []
    for changes, position, _ in steps:
        for cid, value, _ in changes:
            new = 0 if value is None else pin_hash(cid, value)
            hash_sum += new - hashes.get(cid, 0)
            hashes[cid] = new
        checkpoints.append(Checkpoint(position.index, position.term, digest_of(hash_sum)))
    return checkpoints


def _rows_after(
    old: Mapping[bytes, _Row], changes: Sequence[Change], last_created_ms: int
) -> tuple[dict[bytes, _Row], int]:
    """Return the rows that replace ``old``, and the highest ``created`` that was given out."""
    rows = dict(old)
    latest_ms = latest_believed_ms()
    for cid, value, timestamp_ms in changes:
        row = rows.pop(cid, None)
        if value is None:
            continue
        message = _parse(value)
        if row is not None and row.message.timestamp == message.timestamp:
            created_ms = row.created_ms  # For example, the pin was moved to other holders.
        else:
            believed_ms = timestamp_ms if timestamp_ms <= latest_ms else 0
            created_ms = last_created_ms = max(last_created_ms + 1, believed_ms)
        rows[cid] = _Row(created_ms, value, message)
    return rows, last_created_ms


def _index_rows(
    rows: Mapping[bytes, _Row],
) -> tuple[set[tuple[int, bytes]], set[tuple[bytes, int]]]:
    times = {(row.created_ms, cid) for cid, row in rows.items()}
    terms = {(term, row.created_ms) for row in rows.values() for term in terms_of(row.message)}
    return times, terms


def latest_believed_ms() -> int:
    """Return the latest timestamp that counts for ``created``."""
    return time.time_ns() // 1_000_000 + limits.MAX_AHEAD_MS
