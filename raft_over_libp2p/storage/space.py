"""Refuse a large write before it begins, if it would leave the log without space."""

from raft_over_libp2p import limits
from raft_over_libp2p.errors import DiskFull
from raft_over_libp2p.storage.filesystem import FileSystem


def check_free_space(fs: FileSystem, directory: str, needed_bytes: int, purpose: str) -> None:
    """Check that ``needed_bytes`` fit into ``directory``, with ``RESERVED_DISK_BYTES`` to spare.

    A small write is not checked. It fails soon enough, and it may fit into the reserve.

    Raises:
        DiskFull: the message names ``purpose`` and both sizes.

    """
    if needed_bytes <= limits.SMALL_SNAPSHOT_BYTES:
        return
    needed_bytes += limits.RESERVED_DISK_BYTES
    if (free_bytes := fs.free_bytes(directory)) < needed_bytes:
        raise DiskFull(
            f"no space for {purpose}: about {needed_bytes // limits.MIB} MiB are needed in "
            f"{directory}, and {free_bytes // limits.MIB} MiB are free. Free some space and try again."
        )
