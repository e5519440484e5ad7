"""A real ext4 whose syncs are slow, like those of a cheap server. Needs Linux and root.

The file system is on a loop device. The file behind that device is served through FUSE, from memory. Only its
flushes are delayed, so ext4's own journal decides which syncs share a flush.

A keeper process owns the mounts, and serves the file. It unmounts the disk when its standard input is closed.
So nothing stays behind, even if the user of the disk is killed.
"""

import ctypes
import errno
import os
import shutil
import stat
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from enum import IntEnum
from pathlib import Path
from struct import Struct
from threading import Thread
from typing import IO, Final, cast

from tests.support.paths import PROJECT

_FUSE: Final = Path("/dev/fuse")
_LOOP_CONTROL: Final = Path("/dev/loop-control")
_TOOLS: Final = ("losetup", "mkfs.ext4", "mount", "umount", "unshare")
_SIZE_BYTES: Final = 4 << 30
"""Only the written parts take memory."""
_FLUSHES_PER_SYNC: Final = 2
"""A commit of the journal flushes the device before and after its last record."""
_READY: Final = b"mounted\n"
_END_S: Final = 30

# The protocol is that of <linux/fuse.h>. Each layout skips the fields that are not named below it.
_VERSION: Final = (7, 31)
_IN_HEADER: Final = Struct("=4xIQ24x")
"""``opcode`` and ``unique``."""
_OUT_HEADER: Final = Struct("=IiQ")
"""``len``, ``error`` and ``unique``."""
_INIT_OUT: Final = Struct("=II4xI4xI4xH34x")
"""``major``, ``minor``, ``flags``, ``max_write`` and ``max_pages``."""
_ATTR_OUT: Final = Struct("=Q8xQQ44xII20x")
"""``attr_valid``, ``ino``, ``size``, ``mode`` and ``nlink``."""
_OPEN_OUT: Final = Struct("=8xI4x")
"""``open_flags``."""
_TRANSFER_IN: Final = Struct("=8xQI20x")
"""``offset`` and ``size`` of a read or a write."""
_WRITE_OUT: Final = Struct("=I4x")
"""``size``."""
_FUSE_BIG_WRITES: Final = 1 << 5
_FUSE_MAX_PAGES: Final = 1 << 22
_FOPEN_DIRECT_IO: Final = 1
_ROOT_INODE: Final = 1
_FILE_MODE: Final = stat.S_IFREG | 0o600
_ATTRIBUTES_VALID_S: Final = 24 * 3600
_MAX_WRITE_BYTES: Final = 1 << 20


class _Opcode(IntEnum):
    FORGET = 2
    GETATTR = 3
    OPEN = 14
    READ = 15
    WRITE = 16
    RELEASE = 18
    FSYNC = 20
    INIT = 26
    INTERRUPT = 36
    BATCH_FORGET = 42


_UNANSWERED: Final = frozenset({_Opcode.FORGET, _Opcode.INTERRUPT, _Opcode.BATCH_FORGET})


def missing_for_slow_disk() -> str | None:
    """Return what this machine lacks for :func:`slow_disk`, or None."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "a slow disk needs Linux and root"
    if absent := [tool for tool in _TOOLS if shutil.which(tool) is None]:
        return f"a slow disk needs {', '.join(absent)}"
    for device, name in ((_FUSE, "FUSE"), (_LOOP_CONTROL, "loop devices")):
        try:
            os.close(os.open(device, os.O_RDWR))
        except OSError as error:
            return f"a slow disk needs {name}: {error}"
    for need, command in (
        ("a free loop device", ["losetup", "--find"]),
        ("the right to mount", ["unshare", "--mount", "true"]),
    ):
        tried = subprocess.run(command, capture_output=True, text=True, check=False)
        if tried.returncode != 0:
            return f"a slow disk needs {need}: {tried.stderr.strip()}"
    return None


@contextmanager
def slow_disk(folder: Path, sync_s: float) -> Iterator[Path]:
    """Mount an empty ext4 on the new ``folder``. An fsync of a new file there takes ``sync_s`` seconds.

    Stop all processes that use the disk before the block ends. The folder and its content are then removed.
    """
    folder.mkdir()
    keeper = subprocess.Popen(
        [sys.executable, "-m", __name__, str(folder.absolute()), str(sync_s)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        cwd=PROJECT,
        start_new_session=True,  # After Ctrl-C, daemons still need the disk while they stop.
    )
    try:
        if cast("IO[bytes]", keeper.stdout).readline() != _READY:
            raise OSError(f"cannot mount a slow disk on {folder}; its keeper has printed why")
        yield folder
    finally:
        _remove(folder, keeper)


def _remove(folder: Path, keeper: subprocess.Popen[bytes]) -> None:
    try:
        if folder.is_mount():
            _unmount(folder)
            # A mount namespace that was created meanwhile has a copy of the mount. This removes it too.
            folder.rmdir()
    finally:
        keeper.communicate(timeout=_END_S)  # This closes its standard input.
    if folder.exists():
        folder.rmdir()


def _unmount(path: Path) -> None:
    """Remove the mount from ``path`` at once. Its file system ends with its last open file."""
    subprocess.run(["umount", "--lazy", str(path)], check=True)


class _SlowFile:
    """Serves ``image`` as one file over FUSE, and delays its syncs. The ext4's loop device uses that file."""

    def __init__(self, image: int, flush_s: float) -> None:
        self._image = image
        self._flush_s = flush_s
        self._fuse = os.open(_FUSE, os.O_RDWR)

    def mount(self, file: Path) -> None:
        """Mount it on ``file``. Each access waits until :meth:`serve` runs."""
        options = f"fd={self._fuse},rootmode={_FILE_MODE:o},user_id=0,group_id=0".encode()
        libc, no_flags = ctypes.CDLL(None, use_errno=True), ctypes.c_ulong(0)
        if libc.mount(b"slow-disk", bytes(file), b"fuse", no_flags, options) != 0:
            number = ctypes.get_errno()
            raise OSError(number, f"cannot mount FUSE: {os.strerror(number)}")

    def serve(self) -> None:
        """Answer the kernel until the file is unmounted and closed."""
        buffer = memoryview(bytearray(_IN_HEADER.size + _TRANSFER_IN.size + _MAX_WRITE_BYTES))
        try:
            while True:
                self._reply(buffer[: os.readv(self._fuse, [buffer])])
        except OSError as error:
            # The unmount may also overtake the last reply, whose request is then unknown.
            if error.errno not in {errno.ENODEV, errno.ECONNABORTED, errno.ENOENT}:
                raise
        finally:
            os.close(self._fuse)  # Otherwise a failure here would block each user of the disk.

    def _reply(self, request: memoryview) -> None:
        opcode, unique = _IN_HEADER.unpack_from(request)
        if opcode in _UNANSWERED:
            return
        try:
            error, body = 0, self._answer(opcode, request[_IN_HEADER.size :])
        except OSError as failure:
            error, body = -(failure.errno or errno.EIO), b""
        os.writev(self._fuse, [_OUT_HEADER.pack(_OUT_HEADER.size + len(body), error, unique), body])

    def _answer(self, opcode: int, arguments: memoryview) -> bytes:
        match opcode:
            case _Opcode.INIT:
                flags = _FUSE_BIG_WRITES | _FUSE_MAX_PAGES
                pages = _MAX_WRITE_BYTES // os.sysconf("SC_PAGE_SIZE")
                return _INIT_OUT.pack(*_VERSION, flags, _MAX_WRITE_BYTES, pages)
            case _Opcode.GETATTR:
                return _ATTR_OUT.pack(_ATTRIBUTES_VALID_S, _ROOT_INODE, _SIZE_BYTES, _FILE_MODE, 1)
            case _Opcode.OPEN:  # The image is in memory, so a page cache would only copy it.
                return _OPEN_OUT.pack(_FOPEN_DIRECT_IO)
            case _Opcode.READ:
                offset, size = _TRANSFER_IN.unpack_from(arguments)
                return os.pread(self._image, size, offset)
            case _Opcode.WRITE:
                offset, _ = _TRANSFER_IN.unpack_from(arguments)
                data = arguments[_TRANSFER_IN.size :]
                return _WRITE_OUT.pack(os.pwrite(self._image, data, offset))
            case _Opcode.FSYNC:
                time.sleep(self._flush_s)
            case _Opcode.RELEASE:
                pass
            case _:
                raise OSError(errno.ENOSYS, f"FUSE opcode {opcode} is not supported")
        return b""


def _empty_ext4() -> int:
    """Return the descriptor of a new image in memory."""
    # conda-forge's Python lacks os.memfd_create.
    image: int = ctypes.CDLL(None, use_errno=True).memfd_create(b"slow-disk", 0)
    if image < 0:
        raise OSError(ctypes.get_errno(), "cannot create a file in memory")
    os.ftruncate(image, _SIZE_BYTES)
    # Otherwise the kernel would initialize the tables in the background, during a measurement.
    at_once = "lazy_itable_init=0,lazy_journal_init=0"
    command = ["mkfs.ext4", "-q", "-F", "-E", at_once, f"/proc/self/fd/{image}"]
    subprocess.run(command, pass_fds=[image], stdout=subprocess.DEVNULL, check=True)
    return image


def _keep(folder: Path, sync_s: float) -> None:
    """Keep the disk mounted until standard input closes, so that a killed parent leaves no mount."""
    file = _SlowFile(_empty_ext4(), sync_s / _FLUSHES_PER_SYNC)
    with tempfile.NamedTemporaryFile(prefix="slow-disk-") as place:
        file.mount(Path(place.name))
        try:
            # This thread keeps the process alive until the kernel has released the loop device.
            Thread(target=file.serve).start()
            subprocess.run(["mount", "-t", "ext4", "-o", "loop", place.name, folder], check=True)
        finally:
            # The loop device keeps the file open, and detaches itself when the ext4 is unmounted.
            _unmount(Path(place.name))
    try:
        os.write(sys.stdout.fileno(), _READY)
        sys.stdin.read()
    finally:
        if folder.is_mount():
            _unmount(folder)


if __name__ == "__main__":
    _keep(Path(sys.argv[1]), float(sys.argv[2]))
