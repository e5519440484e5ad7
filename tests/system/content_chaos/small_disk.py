"""The one disk of a managed member, which it shares with another program."""

import json
import math
import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Event, Lock
from typing import Final

from tests.support.processes.namespaces import mount_disk
from tests.system.content_chaos.journal import Journal
from tests.system.content_chaos.space_rules import FLOOR_BYTES, MIB, Sample, blamed_from, is_breach

_OTHER_FILE: Final = "other-program"
_PAUSE_S: Final = 0.02
_STEP_BYTES: Final = 4 * MIB
"""Listing the blocks is costly, so a sample is taken only when the free space has changed this much."""
_LOW_STEP_BYTES: Final = MIB // 4
"""The same below half of the floor."""


class SmallDisk:
    """A file system that is the folder of a peer."""

    def __init__(self, folder: Path, journal: Journal) -> None:
        self.folder = folder
        self.repository = folder / "kubo" / "repo"
        self.histories: list[list[Sample]] = [[]]
        """The samples of each repository that the disk has had."""
        self._journal = journal
        self._blamed_from = 0.0
        self._lock = Lock()
        """Keeps the faults from changing the disk during a sample."""

    def take(self, left_bytes: int) -> None:
        """Let the other program grow until at most ``left_bytes`` are free."""
        with self._lock, (self.folder / _OTHER_FILE).open("ab") as file:
            # The steps are small, because the member may be writing, too.
            while (spare_bytes := self._free_bytes() - left_bytes) > 0:
                os.posix_fallocate(file.fileno(), file.seek(0, os.SEEK_END), min(spare_bytes, MIB))
                self._blamed_from = blamed_from(time.time(), left_bytes)

    def release(self) -> None:
        """Delete the file of the other program."""
        with self._lock:
            (self.folder / _OTHER_FILE).unlink(missing_ok=True)

    def lose_repository(self) -> None:
        with self._lock:
            if self.repository.exists():
                shutil.rmtree(self.repository)
            self.histories.append([])

    def watch(self, is_over: Event) -> None:
        """Take samples until ``is_over`` is set."""
        sampled_bytes = math.inf
        while not is_over.wait(_PAUSE_S):
            with self._lock:
                free_bytes = self._free_bytes()
                step_bytes = _LOW_STEP_BYTES if free_bytes < FLOOR_BYTES / 2 else _STEP_BYTES
                if abs(free_bytes - sampled_bytes) < step_bytes:
                    continue
                sample, sampled_bytes = self.sample(free_bytes), free_bytes
                self.histories[-1].append(sample)
            sizes = "{:.1f} MB free, {:.1f} of blocks, {:.1f} new, limit {:.0f}"
            self._journal.write(
                "below half of the floor" if is_breach(sample) else "disk",
                f"{self.folder.name}, {sizes.format(*(size / 1e6 for size in sample))}",
            )

    def sample(self, free_bytes: int) -> Sample:
        content_bytes = new_bytes = 0
        for folder, _, names in os.walk(self.repository / "blocks"):
            for name in names:
                with suppress(FileNotFoundError):
                    stat = os.lstat(f"{folder}/{name}")
                    # Kubo writes a batch to temporary files. Their removal is no collection.
                    is_stored = name.endswith(".data") and "/.temp" not in folder
                    content_bytes += stat.st_size if is_stored else 0
                    new_bytes += stat.st_size if stat.st_mtime > self._blamed_from else 0
        return Sample(free_bytes, content_bytes, new_bytes, self._limit_bytes())

    def _free_bytes(self) -> int:
        return shutil.disk_usage(self.folder).free

    def _limit_bytes(self) -> float:
        try:
            text = json.loads((self.repository / "config").read_text())["Datastore"]["StorageMax"]
        except FileNotFoundError:
            return math.inf
        return float(text.replace("MB", "e6").removesuffix("B"))


@contextmanager
def open_small_disk(folder: Path, mebibytes: int, journal: Journal) -> Iterator[SmallDisk]:
    """Mount and watch a disk. After the block, ``folder`` is an ordinary folder with the peer's files."""
    mount_disk(folder, mebibytes)
    disk, is_over = SmallDisk(folder, journal), Event()
    with ThreadPoolExecutor(1) as thread:
        watching = thread.submit(disk.watch, is_over)
        try:
            yield disk
        finally:
            is_over.set()
    watching.result()
    ignored = shutil.ignore_patterns(_OTHER_FILE, "*.sock")
    aside = shutil.copytree(folder, folder.with_suffix(".aside"), symlinks=True, ignore=ignored)
    subprocess.run(["umount", "--lazy", str(folder)], check=True)
    aside.replace(folder)
