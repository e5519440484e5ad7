"""The place to which a command writes a backup or an export.

Invariants:

1. A link, a pipe or a device is never replaced. The bytes go where it leads.
2. A regular file is replaced only by a complete new one (``node.maintenance.whole_file``).
3. A write that fails is an error, also if the reader of a pipe has ended.
4. A pipe is opened before the work begins, so its reader sees the end even if the command fails.
"""

import errno
import fcntl
import io
import os
import stat
import sys
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import IO, BinaryIO, Final

from node.cli.invocation import Effect, current_invocation
from node.config.file_status import is_symlink
from node.errors import NodeError

_READER_POLL_S: Final = 0.05


@contextmanager
def export_target(name: str, *, reader_wait_s: float) -> Iterator[Path | BinaryIO]:
    """Yield the regular file to replace, or else an open stream. ``-`` is the standard output.

    Raises:
        NodeError: the target cannot be written, or a named pipe has no reader after ``reader_wait_s``.

    """
    from raft_over_libp2p.storage.filesystem import sync_fully

    opened = ExitStack()
    try:
        with write_errors(name):
            target = opened.enter_context(_open(name, reader_wait_s))
        current_invocation().effect = Effect.FILES
        yield target
        if not isinstance(target, Path):
            with write_errors(name), opened, suppress(io.UnsupportedOperation):
                target.flush()
                if stat.S_ISREG(os.fstat(target.fileno()).st_mode):
                    sync_fully(target.fileno())
    finally:
        with suppress(OSError):  # After a failed write, close() flushes the buffer and fails again.
            opened.close()


@contextmanager
def write_errors(name: str) -> Iterator[None]:
    """Raise an ``OSError`` of the block as a ``NodeError`` about the target ``name``."""
    try:
        yield
    except OSError as error:
        shown = "to standard output" if name == "-" else name
        is_closed = isinstance(error, BrokenPipeError)
        reason = "its reader ended before it had everything" if is_closed else error.strerror
        raise NodeError(f"cannot write {shown}: {reason}") from error


def is_same_stream(target: Path | BinaryIO, stream: IO[str] | None) -> bool:
    """Tell whether text that is printed to ``stream`` would mix with the bytes for ``target``."""
    if isinstance(target, Path) or stream is None:
        return False
    try:
        return os.path.sameopenfile(target.fileno(), stream.fileno())
    except io.UnsupportedOperation:
        return target is getattr(stream, "buffer", None)


def _standard_output() -> AbstractContextManager[BinaryIO]:
    if sys.stdout is None:
        raise OSError(errno.EBADF, "it is closed")
    try:  # ``sys.stdout`` itself hides a closed pipe (``node.cli.pipes``).
        return open(sys.stdout.fileno(), "wb", closefd=False)
    except io.UnsupportedOperation:  # A program collects the output in memory.
        return nullcontext(sys.stdout.buffer)


def _open(name: str, reader_wait_s: float) -> AbstractContextManager[Path | BinaryIO]:
    if name == "-":
        return _standard_output()
    path = Path(name)
    try:
        mode = path.stat().st_mode  # This also refuses a loop of links.
    except FileNotFoundError:
        mode = stat.S_IFREG
    if stat.S_ISDIR(mode) or name.endswith("/"):
        raise OSError(errno.EISDIR, "it names a folder; add the name of a file")
    while not (path.name.isdecimal() and path.parent.resolve() == Path("/dev/fd").resolve()):
        if not is_symlink(path):
            return nullcontext(path) if stat.S_ISREG(mode) else _open_special(path, reader_wait_s)
        path = path.parent / path.readlink()
    # The path names a descriptor, as /dev/stdout does. A file to which the shell appends keeps its content.
    if stat.S_ISREG(mode) and not fcntl.fcntl(int(path.name), fcntl.F_GETFL) & os.O_APPEND:
        return path.open("wb")
    return open(int(path.name), "wb", closefd=False)


def _open_special(path: Path, reader_wait_s: float) -> BinaryIO:
    deadline = time.monotonic() + reader_wait_s
    while True:
        try:
            descriptor = os.open(path, os.O_WRONLY | os.O_NONBLOCK | os.O_NOCTTY)
        except OSError as error:
            if error.errno != errno.ENXIO or not path.is_fifo():
                raise
            if time.monotonic() >= deadline:
                reason = f"the pipe got no reader in {reader_wait_s:g} s; start the reader first"
                raise OSError(errno.ENXIO, reason) from error
            time.sleep(_READER_POLL_S)
        else:
            os.set_blocking(descriptor, True)
            return os.fdopen(descriptor, "wb")
