"""A real ext4 on a loop device, whose power can be cut.

The cut is the ioctl that xfstests uses. It stops all writes to the device, and flushes neither data nor
journal. The next mount therefore finds only what had reached the device.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import shutil
import struct
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tests.support.processes.namespaces import keep_mounts_private, missing_for_namespaces

EMPTY_FILES: Final = "data=ordered"
"""The default of ext4. An unsynced file whose name has reached the journal is empty after a cut."""
WRONG_BYTES: Final = "data=writeback,nodelalloc"
"""With these mount options, such a file has its full size, but not its data."""

_SIZE_BYTES: Final = 512 << 20
"""The image is sparse."""
_EXT4_IOC_SHUTDOWN: Final = 0x8004587D
_NOLOGFLUSH: Final = 2
_CLONE_FS: Final = 0x00000200
_CLONE_NEWNS: Final = 0x00020000


def missing_for_disks() -> str | None:
    """Return what this machine lacks for :func:`open_disk`, or None."""
    if missing := missing_for_namespaces():
        return missing
    if absent := [tool for tool in ("losetup", "mkfs.ext4") if shutil.which(tool) is None]:
        return f"not installed: {', '.join(absent)}"
    tried = subprocess.run(["losetup", "--find"], capture_output=True, text=True, check=False)
    return f"no loop device: {tried.stderr.strip()}" if tried.returncode else None


@contextmanager
def private_mounts() -> Iterator[None]:
    """Give this thread a mount namespace for the block. New threads and processes share it.

    So the kernel removes the disks even if the tests are killed. And no namespace of another test gets a
    copy of a mount, which would keep its file system alive after a cut.
    """
    libc, folder = ctypes.CDLL(None, use_errno=True), Path.cwd()
    with Path("/proc/thread-self/ns/mnt").open("rb", 0) as home:
        try:
            keep_mounts_private()
            yield
        finally:
            # A thread cannot change its namespace while it shares its working folder with another.
            if libc.unshare(_CLONE_FS) or libc.setns(home.fileno(), _CLONE_NEWNS):
                raise OSError(ctypes.get_errno(), "cannot leave the mount namespace")
            os.chdir(folder)


@dataclass(frozen=True, slots=True)
class Disk:
    """A file system that is mounted on ``folder``. Create it with :func:`open_disk`."""

    folder: Path
    image: Path
    options: str

    def mount(self) -> None:
        """The loop device detaches itself at the unmount."""
        _run("mount", "-t", "ext4", "-o", f"loop,{self.options}", self.image, self.folder)

    def sync(self) -> None:
        _run("sync", "--file-system", self.folder)

    def commit_journal(self) -> None:
        """Sync one file, as any other program may. That also saves the names of all unsynced files."""
        with (self.folder / "other-program").open("ab", 0) as file:
            file.write(b".")
            os.fsync(file.fileno())

    def cut_power(self) -> None:
        """Lose all that is not on the device, and mount the disk again. No process may still use it."""
        root = os.open(self.folder, os.O_RDONLY | os.O_DIRECTORY)
        try:
            self._check_is_ours(root)
            fcntl.ioctl(root, _EXT4_IOC_SHUTDOWN, struct.pack("I", _NOLOGFLUSH))
        finally:
            os.close(root)
        _run("umount", self.folder)
        self.mount()

    def _check_is_ours(self, root: int) -> None:
        """Without the mount, the ioctl would stop the machine's own file system."""
        device = os.fstat(root).st_dev
        backing = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop/backing_file")
        if not (backing.exists() and self.image.samefile(backing.read_text().removesuffix("\n"))):
            raise RuntimeError(f"{self.folder} is not on the loop device of {self.image}")


@contextmanager
def open_disk(folder: Path, options: str = EMPTY_FILES) -> Iterator[Disk]:
    """Create ``folder`` with an empty ext4 on it. Call this within :func:`private_mounts`."""
    disk = Disk(folder, folder.with_suffix(".img"), options)
    folder.mkdir()
    with disk.image.open("xb") as image:
        image.truncate(_SIZE_BYTES)
    _run("mkfs.ext4", "-q", "-b", "4096", "-E", "lazy_journal_init=1", disk.image)
    disk.mount()
    try:
        (folder / "lost+found").rmdir()
        folder.chmod(0o700)
        yield disk
    finally:
        if folder.is_mount():
            _run("umount", "--lazy", folder)  # After a failure, a process may still be ending.


def _run(*command: str | Path) -> None:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert 0 == done.returncode, f"{command}: {done.stderr}"
