"""Opens the SQLite databases of a peer.

SQLite has one temporary folder for the whole process, and changing it is not safe while another thread
uses SQLite. So only the command line sets it (``daemon/interpreter``), and a library never does.
"""

import os
import sqlite3
from pathlib import Path
from typing import Any, Final

from node.pinset import limits

_SETUP: Final = "PRAGMA fullfsync = ON; PRAGMA temp_store = MEMORY;"
"""Without ``fullfsync``, SQLite does not flush the cache of the drive on macOS. Other systems ignore it."""
_TEMPORARY_FOLDERS: Final = ("/var/tmp", "/usr/tmp", "/tmp", ".")  # noqa: S108 - SQLite's own list


def connect(database: Path | str, **options: Any) -> sqlite3.Connection:  # noqa: ANN401
    """Call ``sqlite3.connect``. The connection syncs fully, and creates no temporary files."""
    connection: sqlite3.Connection = sqlite3.connect(database, **options)
    try:
        connection.executescript(_SETUP)
    except sqlite3.Error:
        connection.close()
        raise
    return connection


def allow_large_sorts(connection: sqlite3.Connection) -> None:
    """Let ``connection`` sort in temporary files. If SQLite can write them nowhere, it sorts in memory."""
    # A second thread sorts each run, while the statement collects the next one.
    connection.executescript(f"PRAGMA threads = 1; PRAGMA cache_size = -{limits.SORT_KIB}")
    chosen = [folder for (folder,) in connection.execute("PRAGMA temp_store_directory")]
    chosen += [os.environ.get(name, "") for name in ("SQLITE_TMPDIR", "TMPDIR")]
    if any(os.access(folder, os.W_OK | os.X_OK) for folder in (*chosen, *_TEMPORARY_FOLDERS)):
        connection.execute("PRAGMA temp_store = FILE")
