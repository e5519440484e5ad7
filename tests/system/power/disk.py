"""A real ext4, XFS or Btrfs on a loop device, whose power can be cut.

The cut is the ioctl that xfstests uses. It stops all writes to the device, and flushes neither data nor
journal. The next mount therefore finds only what had reached the device. Most kernels lack that ioctl for
Btrfs, so its next mount gets a copy of the device.
"""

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

import pytest

from tests.support.processes.namespaces import keep_mounts_private, missing_for_namespaces


@dataclass(frozen=True, slots=True)
class Kind:
    """A file system, with its options for ``mount`` and for ``mkfs``."""

    name: str
    options: str = "defaults"
    creation: tuple[str, ...] = ()
    size_bytes: int = 512 << 20
    """The image is sparse."""


_EXT4: Final = ("-b", "4096", "-E", "lazy_journal_init=1")
EMPTY_FILES: Final = Kind("ext4", "data=ordered", _EXT4)
"""The default of ext4. An unsynced file whose name has reached the journal is empty after a cut."""
WRONG_BYTES: Final = Kind("ext4", "data=writeback,nodelalloc", _EXT4)
"""With these mount options, such a file has its full size, but not its data."""
XFS: Final = Kind("xfs")
BTRFS: Final = Kind("btrfs", size_bytes=64 << 30)
"""This image is large, because a small Btrfs flushes new files early. A power cut would then tear none, and
the tests would prove nothing."""

_FS_IOC_SHUTDOWN: Final = 0x8004587D
_BTRFS_IOC_START_SYNC: Final = 0x80089418
_BTRFS_IOC_WAIT_SYNC: Final = 0x40089416
_NOLOGFLUSH: Final = 2
_CLONE_FS: Final = 0x00000200
_CLONE_NEWNS: Final = 0x00020000


def missing_for_disks() -> str | None:
    """Return what this machine lacks for :func:`open_disk`, or None."""
    if missing := missing_for_namespaces():
        return missing
    if shutil.which("losetup") is None:
        return "not installed: losetup"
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
    kind: Kind

    def mount(self) -> None:
        """The loop device detaches itself at the unmount."""
        _run(
            "mount",
            "-t",
            self.kind.name,
            "-o",
            f"loop,{self.kind.options}",
            self.image,
            self.folder,
        )

    def sync(self) -> None:
        _run("sync", "--file-system", self.folder)

    def commit_journal(self) -> None:
        """Sync one file, as any other program may. That also saves the names of all unsynced files."""
        with (self.folder / "other-program").open("ab", 0) as file:
            file.write(b".")
            os.fsync(file.fileno())
            if self.kind is BTRFS:  # It saves other names only with its commit, every 30 s.
                commit = fcntl.ioctl(file, _BTRFS_IOC_START_SYNC, bytes(8))
                fcntl.ioctl(file, _BTRFS_IOC_WAIT_SYNC, commit)

    def cut_power(self) -> None:
        """Lose all that is not on the device, and mount the disk again. No process may still use it."""
        if self.kind is BTRFS:
            _run("cp", "--sparse=always", self.image, copy := self.image.with_suffix(".cut"))
            copy.replace(self.image)  # The unmount flushes into the deleted file.
        else:
            self._shut_down()
        _run("umount", self.folder)
        self.mount()

    def _shut_down(self) -> None:
        root = os.open(self.folder, os.O_RDONLY | os.O_DIRECTORY)
        try:
            self._check_is_ours(root)
            fcntl.ioctl(root, _FS_IOC_SHUTDOWN, struct.pack("I", _NOLOGFLUSH))
        finally:
            os.close(root)

    def _check_is_ours(self, root: int) -> None:
        """Without the mount, the ioctl would stop the machine's own file system."""
        device = os.fstat(root).st_dev
        backing = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop/backing_file")
        if not (backing.exists() and self.image.samefile(backing.read_text().removesuffix("\n"))):
            raise RuntimeError(f"{self.folder} is not on the loop device of {self.image}")


@contextmanager
def open_disk(folder: Path, kind: Kind = EMPTY_FILES) -> Iterator[Disk]:
    """Create ``folder`` with an empty file system on it. Call this within :func:`private_mounts`."""
    if shutil.which(mkfs := f"mkfs.{kind.name}") is None:
        pytest.skip(f"not installed: {mkfs}")
    disk = Disk(folder, folder.with_suffix(".img"), kind)
    folder.mkdir()
    with disk.image.open("xb") as image:
        image.truncate(kind.size_bytes)
    _run(mkfs, "-q", *kind.creation, disk.image)
    disk.mount()
    try:
        shutil.rmtree(folder / "lost+found", ignore_errors=True)
        folder.chmod(0o700)
        yield disk
    finally:
        if folder.is_mount():
            _run("umount", "--lazy", folder)  # After a failure, a process may still be ending.


def _run(*command: str | Path) -> None:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert 0 == done.returncode, f"{command}: {done.stderr}"
