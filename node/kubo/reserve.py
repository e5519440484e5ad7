"""Sets some disk space aside for Kubo's next start. These functions block.

Kubo cannot start on a full disk, and only a running Kubo can remove pins and collect garbage. So the peer
deletes a file before such a start. It writes the file again when Kubo is ready, before blocks take the space.
"""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Final

from raft_over_libp2p.limits import MIB

_START_BYTES: Final = 8 * MIB
"""At its start, Kubo's LevelDB rewrites a journal of up to 4 MiB."""
_RESERVE_BYTES: Final = 2 * _START_BYTES
_LEFT_FREE_BYTES: Final = 2 * MIB
"""Enough for unpins, and too little for the probe after which a full member takes pins again."""
_NAME: Final = "raft-node.reserve"


def fill_reserve(repository: Path) -> None:
    """Grow the reserve to its full size, as far as the disk allows."""
    with suppress(OSError), (repository / _NAME).open("ab") as file:
        spare_bytes = shutil.disk_usage(repository).free - _LEFT_FREE_BYTES
        # A file system may compress zeros.
        file.write(os.urandom(max(min(_RESERVE_BYTES - file.tell(), spare_bytes), 0)))


def release_reserve(repository: Path) -> None:
    """Delete the reserve if a start needs its space."""
    if shutil.disk_usage(repository).free < _START_BYTES:
        (repository / _NAME).unlink(missing_ok=True)


def has_room_for_start(repository: Path) -> bool:
    """Tell whether Kubo could start again. If not, a restart would end its reads, too."""
    room_bytes = shutil.disk_usage(repository).free
    with suppress(FileNotFoundError):
        room_bytes += (repository / _NAME).stat().st_size
    return room_bytes >= _START_BYTES
