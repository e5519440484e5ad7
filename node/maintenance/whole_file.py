"""Writes a large file for the operator, completely or not at all."""

import os
import tempfile
from collections.abc import Callable, Iterable
from pathlib import Path

from raft_over_libp2p.limits import SNAPSHOT_SYNC_BYTES
from raft_over_libp2p.storage.filesystem import RealFileSystem, sync_fully


def write_whole_file(
    path: Path, parts: Iterable[bytes], *, verify: Callable[[Path], None] = lambda _: None
) -> None:
    """Write ``parts`` to the file ``path``, with mode 0600. An error leaves an earlier file unchanged.

    ``verify`` is called with the complete temporary file, before it is renamed to ``path``.

    Raises:
        OSError: the file cannot be written.

    """
    descriptor, name = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
    temporary = Path(name)
    try:
        with os.fdopen(descriptor, "wb") as file:
            synced_bytes = 0
            for part in parts:
                file.write(part)
                # Sync in steps, so that one large fsync does not stall a peer on the same disk.
                if file.tell() - synced_bytes >= SNAPSHOT_SYNC_BYTES:
                    os.fsync(descriptor)
                    synced_bytes = file.tell()
            file.flush()
            sync_fully(descriptor)
        verify(temporary)
        temporary.replace(path)
        RealFileSystem().sync_directory(str(path.absolute().parent))
    finally:
        temporary.unlink(missing_ok=True)
