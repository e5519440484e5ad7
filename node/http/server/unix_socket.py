"""The file of a listening Unix socket, which a crash leaves behind.

1. A file is removed only if it is a socket that refuses connections. A symbolic link is not followed.
2. A socket also refuses connections between ``bind`` and ``listen``. So a peer locks the folder during
   these two calls, and also while it tests and removes a file. Without the lock it removes nothing.
3. The file has the permissions that the umask leaves, as in Go. A client needs the right to write it.
"""

from __future__ import annotations

import errno
import fcntl
import os
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from stat import S_ISSOCK
from typing import Final

_LOCK_ATTEMPTS: Final = 100
_LOCK_PAUSE_S: Final = 0.01


def listen_at(unbound: socket.socket, path: Path, backlog: int) -> None:
    """Make ``unbound`` listen at ``path``, in place of a socket that nobody listens on.

    Raises:
        OSError: the path is taken, or its folder is missing or closed to this user.

    """
    with _locked(path.parent) as is_locked:
        with suppress(FileNotFoundError):
            if not S_ISSOCK(path.lstat().st_mode):
                raise OSError(errno.EEXIST, "A file that is not a socket has this name")
        if is_locked and _is_stale(path):
            path.unlink()
        unbound.bind(str(path))
        unbound.listen(backlog)


def remove_closed(path: Path) -> None:
    """Remove the file of a closed socket, unless another program has taken its name meanwhile."""
    # If the removal fails, the next start retries it.
    with _locked(path.parent) as is_locked, suppress(OSError):
        if is_locked and _is_stale(path):
            path.unlink()


def _is_stale(path: Path) -> bool:
    if path.is_symlink() or not path.is_socket():
        return False
    with socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)  # noqa: FBT003 - A server with a full backlog would block this.
        return probe.connect_ex(str(path)) == errno.ECONNREFUSED


@contextmanager
def _locked(folder: Path) -> Iterator[bool]:
    """Try to lock ``folder`` until the block ends, and yield whether that succeeded."""
    with ExitStack() as stack:
        is_locked = False
        with suppress(OSError):
            descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
            stack.callback(os.close, descriptor)
            is_locked = _lock(descriptor)
        yield is_locked


def _lock(descriptor: int) -> bool:
    for _ in range(_LOCK_ATTEMPTS):
        with suppress(BlockingIOError):
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return True
        time.sleep(_LOCK_PAUSE_S)
    return False
