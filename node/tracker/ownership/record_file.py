"""Checks the file of the record of pins, and replaces it if it is damaged.

Invariants:

1. A damaged file is replaced before the tracker reads a row of it. Damage that a running tracker meets
   stops the peer, and the next start replaces the file.
2. The new file gets the entries of the old one only if all tables about ownership are intact. A wrong
   entry could remove a pin, but a missing entry only keeps one.
3. The new file has the table ``lost_marks`` before it takes the place of the old one. So no kill leaves
   a record that has forgotten damaged copies without saying so.
4. A first record has its header before it gets its name. So an empty file is always damaged.
"""

import logging
import sqlite3
from collections.abc import Iterable
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from node.config.file_status import exists
from node.pinset.connections import connect
from node.pinset.database import SQLITE_ERRORS, delete, has_usable_header, is_passing
from node.tracker.ownership.record_schema import create_tables, definitions, mirrored_tables
from raft_over_libp2p.storage.filesystem import RealFileSystem

logger = logging.getLogger(__name__)

_OWNERSHIP: Final = ("pins", "adopted", "history")
"""The tables that say which pins the cluster owns. ``history`` is last, because ``pins`` changes it."""


def condemn(path: Path) -> None:
    """Have the next start replace the record at ``path``, even if its check finds nothing."""
    with suppress(OSError):  # The check finds nearly all damage.
        _beside(path, ".condemned").touch(mode=0o600)


def replace_if_damaged(path: Path) -> None:
    """Check the SQLite file at ``path``, and replace it if it is damaged.

    Call this before the file is opened. Raises ``OSError`` and ``sqlite3.Error``.
    """
    new, aside, condemned = (_beside(path, end) for end in (".new", ".damaged", ".condemned"))
    if exists(path):
        if not (damage := "the last run met damage" if exists(condemned) else _damage_of(path)):
            return
        has_entries = _build(new, path)
        logger.error(
            "%s is damaged (%s); it is replaced, and kept as %s. Each copy counts again when it is "
            "verified%s", path, damage, aside.name,
            "" if has_entries else ". Content that was pinned earlier may stay after it is unpinned",
        )  # fmt: skip
        path.replace(aside)
    if exists(new):  # A kill may have come between the two renames.
        delete(path)  # SQLite would apply the old write-ahead log to the new file.
        RealFileSystem().sync_directory(str(path.parent))
        new.replace(path)
    condemned.unlink(missing_ok=True)


def create_if_missing(path: Path) -> None:
    """Make a record without tables, unless one exists. Raises ``OSError`` and ``sqlite3.Error``."""
    if exists(path):
        return
    path = path.resolve()  # A symbolic link stays.
    first = _beside(path, ".first")
    delete(first)
    first.touch(mode=0o600)
    with closing(connect(first)) as record:
        record.executescript("PRAGMA journal_mode = WAL")  # This writes and syncs the header.
    delete(path)  # A deleted record may have left its write-ahead log.
    first.replace(path)


def _damage_of(path: Path) -> str:
    """Return what is wrong with the record, or nothing."""
    if not has_usable_header(path):
        return "its header is invalid"
    try:
        with closing(connect(path)) as record, closing(connect(":memory:")) as model:
            create_tables(model)
            found = definitions(record)
            for name, sql in definitions(model).items():
                if found.get(name, sql) != sql:  # Earlier releases have fewer tables.
                    return f"the definition of {name} has changed"
            tables = [table for table in mirrored_tables(model) if table in found]
            return _first_fault(record, ["quick_check(1)", *_comparisons(tables)])
    except SQLITE_ERRORS as error:
        if is_passing(error):
            raise
        return str(error)


def _comparisons(tables: Iterable[str]) -> list[str]:
    """Return the pragmas that compare each row of ``tables`` with its indexes."""
    return [f"integrity_check({table})" for table in tables]


def _first_fault(record: sqlite3.Connection, pragmas: Iterable[str]) -> str:
    for pragma in pragmas:
        if (report := record.execute(f"PRAGMA {pragma}").fetchall()[0][0]) != "ok":
            return " ".join(report.splitlines()[:2])
    return ""


def _build(new: Path, old: Path) -> bool:
    """Make a durable record at ``new``. Tell whether it got the entries of ``old``."""
    delete(new)
    new.touch(mode=0o600)
    with closing(connect(new)) as record:
        create_tables(record)
        # Without a write-ahead log, the one file that is renamed has all rows.
        record.executescript("PRAGMA journal_mode = DELETE; PRAGMA synchronous = FULL")
        record.execute("CREATE TABLE lost_marks (unused)")
        try:
            record.execute("ATTACH ? AS old", (str(old),))
            if _first_fault(record, (f"old.{pragma}" for pragma in _comparisons(_OWNERSHIP))):
                return False
            with record:
                for table in _OWNERSHIP:
                    record.execute(f"DELETE FROM main.{table}")  # noqa: S608 - a constant
                    record.execute(f"INSERT INTO main.{table} SELECT * FROM old.{table}")  # noqa: S608
        except SQLITE_ERRORS as error:
            if is_passing(error):
                raise
            return False
    return True


def _beside(path: Path, suffix: str) -> Path:
    return path.with_name(path.name + suffix)
