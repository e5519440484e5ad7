"""The tables of the record of pins.

SQLite has no checksums. So a table has a *mirror*, which is an index of all its columns, and
``PRAGMA integrity_check`` finds a changed bit by comparing the two. SQLite keeps the mirrors up to date
under earlier releases, too.

Never change a released definition: a start takes that for damage. Add a table or trigger with a new name.
"""

import logging
import math
import sqlite3
from contextlib import suppress
from typing import Final

from node.pinset.connections import allow_large_sorts
from node.pinset.database import is_disk_full

logger = logging.getLogger(__name__)

_SETUP: Final = """
    -- A power failure may undo the newest transactions, but only from the end.
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = NORMAL;
    BEGIN;
    CREATE TABLE IF NOT EXISTS history (
        number INTEGER, log_id TEXT, cluster_id TEXT, applied_index INTEGER, earlier_pins INTEGER,
        is_searched INTEGER
    );
    INSERT INTO history SELECT 1, '', '', 0, 0, 0 WHERE NOT EXISTS (SELECT * FROM history);
    CREATE TABLE IF NOT EXISTS pins (
        cid BLOB PRIMARY KEY, history INTEGER DEFAULT 0, mode INTEGER,
        is_named INTEGER DEFAULT 0, is_upload INTEGER DEFAULT 0, joined_expired INTEGER DEFAULT 0
    ) WITHOUT ROWID;
    CREATE TRIGGER IF NOT EXISTS added AFTER INSERT ON pins BEGIN
        UPDATE history SET earlier_pins = earlier_pins + 1 WHERE new.history < number;
    END;
    CREATE TRIGGER IF NOT EXISTS removed AFTER DELETE ON pins BEGIN
        UPDATE history SET earlier_pins = earlier_pins - 1 WHERE old.history < number;
    END;
    CREATE TRIGGER IF NOT EXISTS moved AFTER UPDATE OF history ON pins BEGIN
        UPDATE history SET earlier_pins = earlier_pins + (new.history < number) - (old.history < number);
    END;
    CREATE TABLE IF NOT EXISTS totals (pins INTEGER);
    INSERT INTO totals SELECT (SELECT count(*) FROM pins) WHERE NOT EXISTS (SELECT * FROM totals);
    CREATE TRIGGER IF NOT EXISTS one_more AFTER INSERT ON pins BEGIN
        UPDATE totals SET pins = pins + 1;
    END;
    CREATE TRIGGER IF NOT EXISTS one_less AFTER DELETE ON pins BEGIN
        UPDATE totals SET pins = pins - 1;
    END;
    CREATE TABLE IF NOT EXISTS damaged (cid BLOB PRIMARY KEY, since INTEGER, error TEXT) WITHOUT ROWID;
    -- The latest million pins that were forgotten. They return if somebody restores the daemon's repository.
    CREATE TABLE IF NOT EXISTS forgotten (number INTEGER PRIMARY KEY, cid BLOB UNIQUE);
    CREATE TRIGGER IF NOT EXISTS note_forgotten AFTER DELETE ON pins BEGIN
        INSERT INTO forgotten (cid) VALUES (old.cid);
        DELETE FROM forgotten WHERE number <= (SELECT max(number) FROM forgotten) - 1000000;
    END;
    CREATE TRIGGER IF NOT EXISTS known_again AFTER INSERT ON pins BEGIN
        DELETE FROM forgotten WHERE cid = new.cid;
    END;
    -- The names of adopted pins. Release 0.3 needs "pins" without new columns.
    CREATE TABLE IF NOT EXISTS adopted (cid BLOB PRIMARY KEY, name TEXT) WITHOUT ROWID;
    CREATE TRIGGER IF NOT EXISTS adopted_removed AFTER DELETE ON pins BEGIN
        DELETE FROM adopted WHERE cid = old.cid;
    END;
    CREATE TRIGGER IF NOT EXISTS adopted_replaced AFTER UPDATE OF is_named ON pins BEGIN
        DELETE FROM adopted WHERE cid = old.cid;
    END;
    -- node.tracker.integrity.scrub_record describes the next four tables.
    CREATE TABLE IF NOT EXISTS scrub (cursor BLOB, time_s REAL, wall_s REAL, is_closed INTEGER);
    CREATE TABLE IF NOT EXISTS scrub_ranges (last BLOB PRIMARY KEY, checked_at REAL) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS scrub_stored (cid BLOB PRIMARY KEY, stored_at REAL) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS scrub_due (
        cid BLOB PRIMARY KEY, due_at REAL, checked_at REAL, tries INTEGER, has_failed INTEGER
    ) WITHOUT ROWID;
    CREATE INDEX IF NOT EXISTS scrub_due_next ON scrub_due (due_at);
    CREATE INDEX IF NOT EXISTS scrub_due_oldest ON scrub_due (checked_at);
    CREATE INDEX IF NOT EXISTS scrub_due_failed ON scrub_due (has_failed) WHERE has_failed;
    -- node.tracker.ownership.doubts describes the next two tables.
    CREATE TABLE IF NOT EXISTS daemon_deaths (cid BLOB PRIMARY KEY, count INTEGER, at INTEGER) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS recheck (has_begun INTEGER);
    -- node.tracker.pinning.absences describes this table.
    CREATE TABLE IF NOT EXISTS ceded (cid BLOB PRIMARY KEY) WITHOUT ROWID;
    CREATE TRIGGER IF NOT EXISTS ceded_removed AFTER DELETE ON pins BEGIN
        DELETE FROM ceded WHERE cid = old.cid;
    END;
    -- node.tracker.ownership.not_owned_pins describes this table.
    CREATE TABLE IF NOT EXISTS borrowed (cid BLOB PRIMARY KEY) WITHOUT ROWID;
    CREATE VIEW IF NOT EXISTS copies AS SELECT cid FROM pins UNION ALL SELECT cid FROM borrowed;
    CREATE TRIGGER IF NOT EXISTS borrowed_replaced AFTER INSERT ON pins BEGIN
        DELETE FROM borrowed WHERE cid = new.cid;
    END;
    CREATE TRIGGER IF NOT EXISTS borrowed_removed AFTER DELETE ON borrowed BEGIN
        DELETE FROM ceded WHERE cid = old.cid;
    END;
    -- node.tracker.ownership.verdicts describes this table.
    CREATE TABLE IF NOT EXISTS root_only (cid BLOB PRIMARY KEY) WITHOUT ROWID;
    CREATE TRIGGER IF NOT EXISTS root_only_removed AFTER DELETE ON pins BEGIN
        DELETE FROM root_only WHERE cid = old.cid;
    END;
    -- node.tracker.ownership.size_record describes the next two tables.
    -- "bytes" is the first column, so the index "sizes_mirror" of _add_mirrors finds the largest copies.
    CREATE TABLE IF NOT EXISTS sizes (
        bytes INTEGER, cid BLOB PRIMARY KEY, is_recursive INTEGER
    ) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS size_totals (bytes INTEGER, sized INTEGER, borrowed INTEGER);
    INSERT INTO size_totals SELECT 0, 0, (SELECT count(*) FROM borrowed)
        WHERE NOT EXISTS (SELECT * FROM size_totals);
    CREATE TRIGGER IF NOT EXISTS size_added AFTER INSERT ON sizes BEGIN
        UPDATE size_totals SET bytes = bytes + new.bytes, sized = sized + 1;
    END;
    CREATE TRIGGER IF NOT EXISTS size_removed AFTER DELETE ON sizes BEGIN
        UPDATE size_totals SET bytes = bytes - old.bytes, sized = sized - 1;
    END;
    CREATE TRIGGER IF NOT EXISTS sized_pin_removed AFTER DELETE ON pins BEGIN
        DELETE FROM sizes WHERE cid = old.cid;
    END;
    CREATE TRIGGER IF NOT EXISTS one_more_borrowed AFTER INSERT ON borrowed BEGIN
        UPDATE size_totals SET borrowed = borrowed + 1;
    END;
    CREATE TRIGGER IF NOT EXISTS one_less_borrowed AFTER DELETE ON borrowed BEGIN
        UPDATE size_totals SET borrowed = borrowed - 1;
        DELETE FROM sizes WHERE cid = old.cid;
    END;
    -- The table of release 0.2 names no history. That release ignores the new tables.
    CREATE TABLE IF NOT EXISTS pinned (cid BLOB PRIMARY KEY) WITHOUT ROWID;
    INSERT OR IGNORE INTO pins (cid) SELECT cid FROM pinned;
    DELETE FROM pinned;
"""
_WITHOUT_MIRROR: Final = frozenset({"forgotten", "scrub_stored", "pinned"})
"""These tables get no mirror index. They are empty or hold only hints, and a check could take seconds."""
_ROOM_FACTOR: Final = 3
"""A new mirror is as large as its table. It goes to a sort file, the write-ahead log and the record."""


def create_tables(record: sqlite3.Connection, *, free_bytes: float = math.inf) -> None:
    """Add what ``record`` lacks. Raises ``sqlite3.Error``.

    Without room for the mirrors, this leaves them out, because only an open record lets unpins free space.
    """
    record.executescript(_SETUP)
    record.commit()
    found = definitions(record)
    tables = [table for table in mirrored_tables(record) if f"{table}_mirror" not in found]
    if tables and not _add_mirrors(record, tables, free_bytes):
        logger.warning(
            "the disk has no room for the indexes that find changed bits in the record of pins; "
            "the next start tries again"
        )


def _add_mirrors(record: sqlite3.Connection, tables: list[str], free_bytes: float) -> bool:
    """Give each of ``tables`` its mirror, in one transaction. Tell whether the disk had room."""
    size = "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size"
    if free_bytes < _ROOM_FACTOR * record.execute(size).fetchall()[0][0]:
        return False  # An attempt could take the last space, which Raft needs.
    allow_large_sorts(record)  # The record of an earlier release may be large, and has no mirrors.
    try:
        with record:
            record.execute("BEGIN")
            for table in tables:
                columns = ", ".join(row[1] for row in record.execute(f"PRAGMA table_info({table})"))
                record.execute(f"CREATE INDEX {table}_mirror ON {table} ({columns})")
    except sqlite3.Error as error:
        if not is_disk_full(error):
            raise
        with suppress(sqlite3.OperationalError):  # A checkpoint may need room, too.
            record.execute("PRAGMA wal_checkpoint(TRUNCATE)")  # A rollback frees no space.
        return False
    finally:
        record.execute("PRAGMA temp_store = MEMORY")
    return True


def mirrored_tables(record: sqlite3.Connection) -> list[str]:
    """Return the names of this release's tables in ``record`` that get a mirror."""
    tables = record.execute("SELECT name FROM sqlite_master WHERE type = 'table'")
    return [n for (n,) in tables if n not in _WITHOUT_MIRROR and f"EXISTS {n} (" in _SETUP]


def definitions(record: sqlite3.Connection) -> dict[str, list[str]]:
    """Return the words that define each table, index and trigger."""
    rows = record.execute("SELECT lower(name), sql FROM sqlite_master")
    return {name: str(sql).split() for name, sql in rows}
