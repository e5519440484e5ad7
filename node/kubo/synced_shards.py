"""Records the shard folders that have only synced blocks, so that the search for torn files can skip them.

A block enters a folder by a rename, which changes the folder's ctime. The journal of XFS stores both
changes or neither. So there, a folder with its recorded inode and ctime has got no block since. Invariants:

1. A folder is recorded only after a finished sync that covers all blocks that it had when it was observed.
2. Its ctime must be equal in two observations that are seconds apart. Changes within one tick of the
   kernel's clock share a ctime, so a fresh ctime could hide the next block.
3. Times are compared only for equality, so the clock may be wrong. A ctime in whole seconds is not
   recorded, because a clock that steps back could repeat it.
4. Btrfs, and ext4 with ``fast_commit`` or without a journal, may store a name without the ctime. Only root
   can read the features of an ext4. So except on XFS, an entry also has a hash of the folder's names.
5. An entry stays true for ever. So an old, lost or damaged record only widens the search.
"""

import hashlib
import json
import math
import os
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from keys.private_file import replace_private_file
from node.config.folder import read_limited
from node.errors import IPFSUnavailable, NodeError
from node.kubo.block_files import shard_folders
from node.kubo.commands import attempts
from raft_over_libp2p.threads import run_in_thread

RECORD_NAME: Final = "raft-node.synced-shards"
IDLE_S: Final = 4.0
"""The pause between two observations. An idle Kubo needs them, too, because a removal changes a ctime."""
BUSY_S: Final = 60.0
"""The pause while blocks arrive. It is longer, so that the record's own syncs rarely delay an upload."""
_SYNC_S: Final = 2.0
"""The longest wait for a sync. The caller supervises Kubo, and cannot do so meanwhile."""
_LISTING_S: Final = 0.5
"""One update hashes names for at most this time, and leaves the other folders to the next update."""

_Stamps = dict[str, str]
"""The inode and the ctime of each shard folder, by its name."""


def changed_shards(repository: Path) -> list[Path]:
    """Return the shard folders that may have unsynced blocks. This blocks, and raises ``OSError``."""
    record, blocks = _read_record(repository), repository / "blocks"
    recorded = {n: stamp for n, stamp in _observe(blocks).items() if _has(record, n, stamp)}
    unchanged = {n for n, entry in _entries(blocks, recorded, math.inf) if entry == record[n]}
    return [shard for shard in shard_folders(blocks) if shard.name not in unchanged]


class SyncedShards:
    """The writer of the record of one repository. ``sync`` is ``Durability.sync``."""

    def __init__(self, repository: Path, sync: Callable[[], Awaitable[None]]) -> None:
        self._repository = repository
        self._sync = sync
        self._observed: _Stamps = {}
        self._observed_at = -math.inf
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
                record = await run_in_thread(self._next_record)
            finally:
                self._observed_at = trio.current_time()
            if record:
                with trio.move_on_after(_SYNC_S):
                    await self._sync()
                    await run_in_thread(
                        replace_private_file, self._repository / RECORD_NAME, record
                    )

    def _next_record(self) -> str:
        """Observe the folders. Return the record to write after the next sync, or "" if it is unchanged."""
        record, blocks = _read_record(self._repository), self._repository / "blocks"
        earlier, self._observed = self._observed, _observe(blocks)
        if not _is_ctime_enough(blocks):  # A record of 0.8 has no hashes on ext4.
            record = {name: entry for name, entry in record.items() if not str(entry).endswith("-")}
        settled = {
            name: stamp
            for name, stamp in self._observed.items()
            if stamp == earlier.get(name) and not _has(record, name, stamp)
        }
        news = dict(_entries(blocks, settled, _LISTING_S))
        return json.dumps(record | news) if news else ""


def _read_record(repository: Path) -> dict[str, object]:
    with suppress(OSError, NodeError, ValueError, RecursionError):
        if isinstance(record := json.loads(read_limited(repository / RECORD_NAME)), dict):
            return record
    return {}


def _has(record: dict[str, object], name: str, stamp: str) -> bool:
    return str(record.get(name)).startswith(f"{stamp} ")


def _observe(blocks: Path) -> _Stamps:
    stamps = {}
    for shard in shard_folders(blocks):
        with suppress(OSError):
            if (status := shard.stat()).st_ctime_ns % 10**9:
                stamps[shard.name] = f"{status.st_ino} {status.st_ctime_ns}"
    return stamps


def _entries(blocks: Path, stamps: _Stamps, limit_s: float) -> Iterator[tuple[str, str]]:
    """Yield the name and the entry of each folder in ``stamps`` that can be read within ``limit_s``."""
    is_enough = _is_ctime_enough(blocks)
    for (name, stamp), _ in zip(stamps.items(), attempts(limit_s), strict=False):
        with suppress(OSError):
            yield name, f"{stamp} {'-' if is_enough else _hash_names(blocks / name)}"


def _hash_names(shard: Path) -> str:
    """Hash the names and inode numbers in ``shard``. This avoids ``stat``, which makes a search slow."""
    with os.scandir(os.fsencode(shard)) as entries:
        lines = sorted(b"%d %b" % (entry.inode(), entry.name) for entry in entries)
    return hashlib.sha256(b"/".join(lines)).hexdigest()[:16]


def _is_ctime_enough(folder: Path) -> bool:
    """Tell whether ``folder`` is certainly on XFS, where no new name reaches the disk without the ctime."""
    with suppress(OSError):
        number = folder.stat().st_dev
        device = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").readlink().name
        return Path("/sys/fs/xfs", device).exists()
    return False
