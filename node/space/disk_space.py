"""Tells whether the disk of this peer is full, or soon will be.

Raft alone notices too late. Its log has space set aside, and changes of the pinset wait in memory. Meanwhile
the peer cannot record the pins on its IPFS daemon, take a snapshot, or start again.

The disk of a managed Kubo is measured here, too, and many times a second while content nears its floor.
"""

from __future__ import annotations

import math
import os
import shutil
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from node.account.space import SpaceAccount
from node.rpc.peer_report import DiskReport
from node.work.backoff import Backoff
from node.work.notice import Notice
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
_SPARE_INODES: Final = 2048
_INODE_BYTES: Final = 1 * MIB
"""Each block is a file. Kubo's importer makes no larger block, so this bounds what a free inode can store."""
_SAMPLE_S: Final = 5.0
_SAMPLED_FOLDERS, _SAMPLED_FILES = 64, 1000
"""Kubo spreads its blocks evenly over 1024 folders. A sample ends after this many folders or files."""


def floor_bytes(total_bytes: int, pinset_bytes: int) -> int:
    """Return the free space that content must leave on a disk of ``total_bytes``.

    The first part is for the log. ``pinset_bytes`` is the size of the pinset's database. It counts twice,
    because a peer that receives a snapshot also builds a new database from it.
    """
    log_bytes = max(RESERVED_DISK_BYTES, min(LOW_SHARE * total_bytes, MAX_LOW_BYTES))
    return int(log_bytes) + 2 * pinset_bytes


def content_disk(folder: Path) -> tuple[int, int]:
    """Return the size of a disk, and the space that blocks could fill. Raises ``OSError``."""
    disk = os.statvfs(folder)
    total_bytes, free_bytes = disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize
    # Small blocks use up the inodes first, which Raft needs, too.
    if disk.f_files and disk.f_favail > 0:
        inode_bytes = (disk.f_favail - _SPARE_INODES) * _INODE_BYTES
        free_bytes = min(free_bytes, max(floor_bytes(total_bytes, 0) + inode_bytes, 0))
    return total_bytes, free_bytes


def slack_bytes(repository: Path) -> int:
    """Return a high estimate of the bytes that the block files leave unused in their last pages."""
    with suppress(OSError):  # Kubo's supervisor reports a missing repository.
        with os.scandir(repository / "blocks") as entries:
            folders = [entry.path for entry in entries if entry.is_dir()]
        files = sampled = 0
        while sampled < min(len(folders), _SAMPLED_FOLDERS) and files < _SAMPLED_FILES:
            files += len(os.listdir(folders[sampled]))  # noqa: PTH208 - paths would be slow
            sampled += 1
        most_files = (files + 3 * math.sqrt(files)) * len(folders) / max(sampled, 1)
        return int(most_files * os.statvfs(repository).f_frsize)
    return 0


class DiskSpace:
    """Measures the file systems of a peer's folders."""

    def __init__(
        self,
        consensus: Consensus,
        folders: Sequence[Path],
        kubo: tuple[Path, SpaceAccount] | None = None,
    ) -> None:
        """The folder of the database is measured, too. ``kubo`` is a managed repository and its account."""
        self._kubo = kubo
        self._consensus = consensus
        self._folders = folders
        self.found_full = Notice[[]]()
        """Sent after each check that finds the disk full."""
        self._measured = DiskReport(is_full=False)
        self._error = ""
        """Why the latest measurement lacks a folder."""
        self._sample_at, self._sampled_bytes = -math.inf, -1
        self._one_thread = trio.CapacityLimiter(1)
        retry = Backoff(CHECK_S, CHECK_S)
        self.tasks = (Worker("disk-space", self._check, interval_s=CHECK_S, retry=retry),)
        if kubo:
            kubo[1].began_writing.listen(self.tasks[0].wake)

    def report(self) -> DiskReport:
        """Return the state of the disk. The free space is up to ``CHECK_S`` old."""
        database = self._consensus.database
        if self._consensus.raft.is_disk_full or (database and database.is_disk_full):
            return replace(self._measured, is_full=True, is_low=True)  # for example at a quota
        return self._measured

    async def _check(self) -> float:
        database, self._error = self._consensus.database, ""
        path = database.path if database else None
        # A disk that hangs must not stop the heartbeats.
        self._measured, found = await trio.to_thread.run_sync(
            lambda: (self._measure(path), self._measure_repository(path)),
            abandon_on_cancel=True,
            limiter=self._one_thread,
        )
        if self.report().is_full:
            self.found_full.send()
        pause_s = CHECK_S
        if self._kubo and found:
            repository, account = self._kubo
            account.note_disk(*found)
            if trio.current_time() >= self._sample_at and account.size_bytes != self._sampled_bytes:
                self._sample_at = trio.current_time() + _SAMPLE_S
                size_bytes = account.size_bytes
                account.slack_bytes = await trio.to_thread.run_sync(
                    slack_bytes, repository, abandon_on_cancel=True, limiter=self._one_thread
                )
                if account.slack_bytes:  # A sample that has failed is 0, and must be repeated.
                    self._sampled_bytes = size_bytes
            pause_s = min(pause_s, account.watch_pause_s)
        if self._error:
            raise TaskFailed(self._error)
        return pause_s

    def _measure_repository(self, database: Path | None) -> tuple[int, int] | None:
        """Return the free space and the floor of a managed Kubo's disk, if that disk tells its size."""
        if self._kubo:
            with suppress(OSError):  # Kubo's supervisor reports a missing repository.
                total_bytes, free_bytes = content_disk(self._kubo[0])
                if total_bytes:
                    return free_bytes, floor_bytes(total_bytes, _size_of(database))
        return None

    def _measure(self, database: Path | None) -> DiskReport:
        folders, disks = [*self._folders, *([database.parent] if database else [])], []
        needed_bytes = RESERVED_DISK_BYTES + _size_of(database)  # more than the next snapshot takes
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


def _size_of(database: Path | None) -> int:
    with suppress(OSError):  # A snapshot may have replaced the file.
        return database.stat().st_size if database else 0
    return 0


def describe_low(free_bytes: int | None) -> str:
    """Return the warning about a disk that is nearly full."""
    return f"the disk is nearly full: {(free_bytes or 0) // MIB} MiB are free; free some space"
