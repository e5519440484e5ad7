"""Tells whether the disk of this peer is full, or soon will be.

Raft alone notices too late. Its log has space set aside, and changes of the pinset wait in memory. Meanwhile
the peer cannot record the pins on its IPFS daemon, take a snapshot, or start again.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from node.rpc.peer_report import DiskReport
from node.work.backoff import Backoff
from node.work.task import TaskFailed
from node.work.worker import Worker
from raft_over_libp2p.limits import MIB, RESERVED_DISK_BYTES

if TYPE_CHECKING:
    from node.consensus import Consensus


CHECK_S: Final = 1.0
FULL_BYTES: Final = 1 * MIB
"""With less free space, a transaction of SQLite may fail."""
_UNUSABLE_BYTES: Final = 32 * MIB
"""ext4 keeps up to 16 MiB from root, too."""
LOW_SHARE: Final = 0.1
MAX_LOW_BYTES: Final = 1024 * MIB
"""Space is low below a tenth of the disk, unless this much is free."""
_MARGIN: Final = 1.1
"""Space is not low any more at this multiple of the limit. A disk at the limit would fill the log."""


class DiskSpace:
    """Measures the file systems of a peer's folders."""

    def __init__(self, consensus: Consensus, folders: Sequence[Path]) -> None:
        """The folder of the database is measured, too."""
        self._consensus = consensus
        self._folders = folders
        self._measured = DiskReport(is_full=False)
        self._error = ""
        """Why the latest measurement lacks a folder."""
        self._one_thread = trio.CapacityLimiter(1)
        retry = Backoff(CHECK_S, CHECK_S)
        self.tasks = (Worker("disk-space", self._check, interval_s=CHECK_S, retry=retry),)

    def report(self) -> DiskReport:
        """Return the state of the disk. The free space is up to ``CHECK_S`` old."""
        database = self._consensus.database
        if self._consensus.raft.is_disk_full or (database and database.is_disk_full):
            return replace(self._measured, is_full=True, is_low=True)  # for example at a quota
        return self._measured

    async def _check(self) -> None:
        database, self._error = self._consensus.database, ""
        # A disk that hangs must not stop the heartbeats.
        self._measured = await trio.to_thread.run_sync(
            self._measure,
            database.path if database else None,
            abandon_on_cancel=True,
            limiter=self._one_thread,
        )
        if self._error:
            raise TaskFailed(self._error)

    def _measure(self, database: Path | None) -> DiskReport:
        folders, needed_bytes, disks = list(self._folders), RESERVED_DISK_BYTES, []
        if database is not None:
            folders.append(database.parent)
            with suppress(OSError):  # A snapshot may have replaced the file.
                needed_bytes += database.stat().st_size  # more than the next snapshot takes
        for folder in folders:
            try:
                if (disk := shutil.disk_usage(folder)).total:  # Some file systems tell no sizes.
                    disks.append(disk)
            except OSError as error:
                self._error = str(error)
        margin = _MARGIN if self._measured.is_low else 1
        is_root = os.geteuid() == 0  # Root may use most of the reserved blocks.
        return DiskReport(
            is_full=any(
                d.free < FULL_BYTES and (not is_root or d.total - d.used < _UNUSABLE_BYTES)
                for d in disks
            ),
            is_low=any(
                d.free < margin * max(needed_bytes, min(LOW_SHARE * d.total, MAX_LOW_BYTES))
                for d in disks
            ),
            free_bytes=min((disk.free for disk in disks), default=None),
        )


def describe_low(free_bytes: int | None) -> str:
    """Return the warning about a disk that is nearly full."""
    return f"the disk is nearly full: {(free_bytes or 0) // MIB} MiB are free; free some space"
