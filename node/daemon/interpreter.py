"""Settings of the Python interpreter for a process that is a server. The libraries change none."""

import gc
import sqlite3
import sys
from collections.abc import Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

_GC_THRESHOLDS: Final = (50_000, 20, 100)
"""With Python's 700 objects, the collector scans each waiting request several times."""
_SWITCH_INTERVAL_S: Final = 0.0001
"""While a thread encodes a snapshot, the trio thread waits this long after each system call. With
Python's 5 ms, a commit would take more than 100 ms."""
_KEPT_FREE_BYTES: Final = 16 * 1024 * 1024


def sort_in(folder: Path, environ: Mapping[str, str]) -> None:
    """Let SQLite sort in ``folder``, unless the operator chose a place. ``/var/tmp`` may be small."""
    if "SQLITE_TMPDIR" not in environ:
        quoted = str(folder.absolute()).replace("'", "''")
        # The pragma applies to the process. It fails if the folder is not writable.
        with (
            closing(sqlite3.connect(":memory:")) as connection,
            suppress(sqlite3.Error, UnicodeError),
        ):
            connection.execute(f"PRAGMA temp_store_directory = '{quoted}'")


def tune_interpreter() -> None:
    """Apply the settings. Call this after the start: the collector ignores what exists by then."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(*_GC_THRESHOLDS)
    sys.setswitchinterval(_SWITCH_INTERVAL_S)
    _keep_freed_buffers()


def _keep_freed_buffers() -> None:
    """Have glibc reuse the buffers of reads, which it would unmap and fault in again each time.

    glibc keeps free memory of twice the largest buffer that was freed so far (mallopt(3),
    ``M_MMAP_THRESHOLD``). The pages of this buffer are never touched.
    """
    bytes(_KEPT_FREE_BYTES // 2)
