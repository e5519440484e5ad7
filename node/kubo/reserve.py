"""Sets some disk space aside for Kubo's next start. These functions block.

Kubo cannot start on a full disk, and only a running Kubo can remove pins and collect garbage. So the peer
deletes a file before such a start. Invariants:

1. When Kubo is ready, the reserve takes back what it has released, except for some room for unpins. Content
   cannot use that room, which is below the disk's floor. So the next restart costs the reserve nothing more.
2. Otherwise the reserve grows only while Raft keeps ``_RAFT_BYTES``.
"""

import os
import shutil
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

from raft_over_libp2p.limits import MIB, RESERVED_DISK_BYTES

_START_BYTES: Final = 8 * MIB
"""At its start, Kubo's LevelDB rewrites a journal of up to 4 MiB."""
_RESERVE_BYTES: Final = 2 * _START_BYTES
_LEFT_FREE_BYTES: Final = 2 * MIB
"""Enough for unpins, and too little for the probe after which a full member takes pins again."""
_RAFT_BYTES: Final = RESERVED_DISK_BYTES - _RESERVE_BYTES
"""Content leaves at least ``RESERVED_DISK_BYTES`` free, so it cannot keep the reserve from filling."""
_NAME: Final = "raft-node.reserve"


def fill_reserve(repository: Path, released_bytes: int) -> None:
    """Grow the reserve to its full size, as far as allowed. The last start got ``released_bytes``."""
    with suppress(OSError), (repository / _NAME).open("ab") as file:
        free_bytes = shutil.disk_usage(repository).free
        taken_back_bytes = min(released_bytes, free_bytes - _LEFT_FREE_BYTES)
        spare_bytes = max(taken_back_bytes, free_bytes - _RAFT_BYTES)
        # A file system may compress zeros.
        file.write(os.urandom(max(min(_RESERVE_BYTES - file.tell(), spare_bytes), 0)))


def release_reserve(repository: Path) -> int:
    """Delete the reserve if a start needs its space. Return the freed bytes."""
    with suppress(FileNotFoundError):
        if shutil.disk_usage(repository).free < _START_BYTES:
            size_bytes = (repository / _NAME).stat().st_size
            (repository / _NAME).unlink()
            return size_bytes
    return 0


def remove_reserve(repository: Path) -> None:
    """Delete the reserve of a Kubo that no peer will start. Raises ``OSError``."""
    (repository / _NAME).unlink(missing_ok=True)


def has_room_for_start(repository: Path) -> bool:
    """Tell whether Kubo could start again. If not, a restart would end its reads, too."""
    room_bytes = shutil.disk_usage(repository).free
    with suppress(FileNotFoundError):
        room_bytes += (repository / _NAME).stat().st_size
    return room_bytes >= _START_BYTES


def write_as_for_start(repository: Path) -> None:
    """Test the disk with a synced temporary file of the size that Kubo's start needs. Raises ``OSError``.

    A full thin volume shows free space and syncs old files, but refuses new data. If the file system itself
    is nearly full, this writes nothing, because Raft needs the rest.
    """
    if shutil.disk_usage(repository).free >= _RAFT_BYTES:
        with tempfile.TemporaryFile(dir=repository) as file:
            file.write(os.urandom(_START_BYTES))
            file.flush()
            os.fsync(file.fileno())
