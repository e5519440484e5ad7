"""Records the shard folders that have only synced blocks, so that the search for torn files can skip them.

A block enters a folder by a rename, which changes the folder's ctime. A journal stores both changes or
neither. So a folder with its recorded inode and ctime has got no block since. Invariants:

1. A folder is recorded only after a finished sync that covers all blocks that it had when it was observed.
2. Its ctime must be equal in two observations that are seconds apart. Changes within one tick of the
   kernel's clock share a ctime, so a fresh ctime could hide the next block.
3. Times are compared only for equality, so the clock may be wrong. A ctime in whole seconds is not
   recorded, because a clock that steps back could repeat it.
4. An entry stays true for ever. So an old, lost or damaged record only widens the search.
"""

from __future__ import annotations

import json
import math
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from keys.private_file import replace_private_file
from node.config.folder import read_limited
from node.errors import IPFSUnavailable, NodeError
from node.kubo.block_files import shard_folders
from raft_over_libp2p.threads import run_in_thread

RECORD_NAME: Final = "raft-node.synced-shards"
IDLE_S: Final = 4.0
"""The pause between two observations. An idle Kubo needs them, too, because a removal changes a ctime."""
BUSY_S: Final = 60.0
"""The pause while blocks arrive. It is longer, so that the record's own syncs rarely delay an upload."""
_SYNC_S: Final = 2.0
"""The longest wait for a sync. The caller supervises Kubo, and cannot do so meanwhile."""

_Stamps = dict[str, str]
"""The inode and the ctime of each shard folder, by its name."""


def changed_shards(repository: Path) -> list[Path]:
    """Return the shard folders that may have unsynced blocks. This blocks, and raises ``OSError``."""
    record = {}
    with suppress(OSError, NodeError, ValueError, TypeError, RecursionError):
        record = dict(json.loads(read_limited(repository / RECORD_NAME)))
    unchanged = _agreed(_observe(repository), record)
    return [shard for shard in shard_folders(repository / "blocks") if shard.name not in unchanged]


class SyncedShards:
    """The writer of the record of one repository. ``sync`` is ``Durability.sync``."""

    def __init__(self, repository: Path, sync: Callable[[], Awaitable[None]]) -> None:
        self._repository = repository
        self._sync = sync
        self._observed: _Stamps = {}
        self._observed_at = -math.inf
        self._saved: _Stamps = {}
        self._sync_count = 0

    async def remember(self, sync_count: int) -> None:
        """Update the record if that is due. Call this only while the peer syncs in Kubo's place.

        A new ``sync_count`` shows that blocks arrive. After a failure, a later call tries again.
        """
        pause_s = IDLE_S if sync_count == self._sync_count else BUSY_S
        self._sync_count = sync_count
        if trio.current_time() < self._observed_at + pause_s:
            return
        with suppress(OSError, IPFSUnavailable):
            try:
                stamps = await run_in_thread(_observe, self._repository)
            finally:
                self._observed_at = trio.current_time()
            settled, self._observed = _agreed(stamps, self._observed), stamps
            if not settled.items() <= self._saved.items():
                with trio.move_on_after(_SYNC_S):
                    await self._sync()
                    path = self._repository / RECORD_NAME
                    await run_in_thread(replace_private_file, path, json.dumps(settled))
                    self._saved = settled


def _agreed(stamps: _Stamps, earlier: _Stamps) -> _Stamps:
    return {name: stamp for name, stamp in stamps.items() if stamp == earlier.get(name)}


def _observe(repository: Path) -> _Stamps:
    """Return the stamps of the folders in which each new block changes the stamp."""
    stamps, blocks = {}, repository / "blocks"
    for shard in () if _lacks_journal(blocks) else shard_folders(blocks):
        with suppress(OSError):
            if (status := shard.stat()).st_ctime_ns % 10**9:
                stamps[shard.name] = f"{status.st_ino} {status.st_ctime_ns}"
    return stamps


def _lacks_journal(folder: Path) -> bool:
    """Tell whether ``folder`` is on an ext4 without a journal, which may store a name before the ctime."""
    with suppress(OSError):
        number = folder.stat().st_dev
        device = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").readlink().name
        return "none" in Path(f"/sys/fs/ext4/{device}/journal_task").read_text()
    return False
