"""Refuse a large write before it begins, if it would leave the log without space."""

from raft_over_libp2p import limits
from raft_over_libp2p.errors import DiskFull
from raft_over_libp2p.storage.filesystem import FileSystem


def space_for(size_bytes: int) -> int:
    """Return the free space that a write of ``size_bytes`` needs."""
    return size_bytes + limits.RESERVED_DISK_BYTES * (size_bytes > limits.SMALL_SNAPSHOT_BYTES)


def check_free_space(fs: FileSystem, directory: str, needed_bytes: int, purpose: str) -> None:
    """Check that ``needed_bytes`` fit into ``directory``, with ``RESERVED_DISK_BYTES`` to spare.

    A small write is not checked. It fails soon enough, and it may fit into the reserve.

    Raises:
        DiskFull: the message names ``purpose`` and both sizes.

    """
    if needed_bytes <= limits.SMALL_SNAPSHOT_BYTES:
        return
    needed_bytes = space_for(needed_bytes)
    if (free_bytes := fs.free_bytes(directory)) < needed_bytes:
        raise DiskFull(
            f"no space for {purpose}: about {needed_bytes // limits.MIB} MiB are needed in "
            f"{directory}, and {free_bytes // limits.MIB} MiB are free. Free some space and try again."
        )
