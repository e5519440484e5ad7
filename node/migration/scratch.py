"""Where an offline command keeps a pinset: a small one in memory, a large one on the disk."""

import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from node.pinset.database import storage_error
from node.pinset.limits import DATABASE_SIZE_RATIO
from node.pinset.scratch import scratch_pinset
from pinstate.state import PinState
from raft_over_libp2p import limits
from raft_over_libp2p.storage.filesystem import FileSystem
from raft_over_libp2p.storage.space import check_free_space


def check_pinset_space(fs: FileSystem, directory: str, raft_bytes: int, purpose: str) -> None:
    """Raise ``DiskFull`` unless ``raft_bytes`` of snapshot and log fit, and a database of their pins."""
    if raft_bytes > limits.SMALL_SNAPSHOT_BYTES:
        needed_bytes = int(raft_bytes * (1 + DATABASE_SIZE_RATIO))
        directory = tempfile.gettempdir() if is_read_only(directory) else directory
        check_free_space(fs, directory, needed_bytes, f"{purpose} and the database of its pins")


@contextmanager
def empty_pinset(folder: Path, raft_bytes: int) -> Iterator[PinState]:
    """Yield an empty pinset that can take the pins in ``raft_bytes`` of snapshot and log.

    A large one is in the :func:`scratch_folder` ``folder`` until the block ends.

    Raises:
        StorageError: ``folder`` cannot be written.

    """
    if raft_bytes <= limits.SMALL_SNAPSHOT_BYTES:
        yield PinState()
        return
    with scratch_folder(folder) as path, scratch_pinset(path) as state:
        yield state


@contextmanager
def scratch_folder(folder: Path, *, is_fixed: bool = False) -> Iterator[Path]:
    """Create ``folder``, yield it and delete it. If its parent is read-only, use a new folder in TMPDIR.

    The caller holds the lock of the peer, so an existing ``folder`` is that of a killed command, and is
    deleted. With ``is_fixed``, TMPDIR is never used, so that files can be renamed into the parent.

    Raises:
        StorageError: the folder cannot be created.

    """
    try:
        if not is_fixed and is_read_only(str(folder.parent)):
            folder = Path(tempfile.mkdtemp(prefix="raft-node-"))
        else:
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir(mode=0o700)
    except OSError as error:
        raise storage_error(folder, error) from error
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def is_read_only(directory: str) -> bool:
    """Tell whether ``directory`` exists, and this process cannot write to it."""
    return os.access(directory, os.F_OK) and not os.access(directory, os.W_OK)
