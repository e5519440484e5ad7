"""Removes the block files that a power failure or a failed sync has left empty or incomplete.

Kubo checks no hash, and skips the write of a block whose file exists. So it would pin a torn file, even if
a user uploaded the good data again. These functions block, and run only while no Kubo does.
"""

import errno
import logging
import os
import sys
import time
from base64 import b32decode
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from node import multihash
from node.kubo.block_files import MARK_NAME
from node.kubo.synced_shards import changed_shards

logger = logging.getLogger(__name__)

_MARGIN_S: Final = 60.0
"""Files that are this much older than the last sync are hashed, too, in case the clock has stepped back."""
_MAX_BLOCK_BYTES: Final = 256 * 1024 * 1024
"""The search leaves a larger file unchecked, because it hashes each file in memory. Such a block is rare:
IPFS daemons cannot exchange one of over 4 MiB."""
_CURABLE_ERRORS: Final = frozenset({errno.EACCES, errno.EMFILE, errno.ENFILE, errno.ENOMEM})
"""These errors fail the search, so that it is repeated. Kubo could use an unchecked file after the cure."""


def remove_torn_blocks(repository: Path) -> None:
    """Remove wrongly empty files, and new ones with a wrong hash, from the folders that may be unsynced.

    Raises:
        OSError: the search is not complete.

    """
    since_s, count, unread = _unsynced_since_s(repository), 0, 0
    before, shards = (blocks := repository / "blocks").stat(), changed_shards(repository)
    logger.info(
        "the managed Kubo's blocks may not have been synced; looking for torn files in %d folders",
        len(shards),
    )
    for shard in shards:
        with suppress(RuntimeError):  # This is no thread of trio.
            trio.from_thread.check_cancelled()
        torn: list[Path] = []
        try:
            with os.scandir(shard) as entries:
                for entry in entries:
                    is_torn = _is_torn(entry, since_s)
                    torn += [Path(entry.path)] if is_torn else []
                    unread += is_torn is None
        except OSError as error:
            if error.errno in _CURABLE_ERRORS or error.errno == errno.ENOENT:
                raise
            # One bad sector must not keep all other content from being read.
            logger.warning(
                "cannot look for torn files in %s: %s; run `raft-node pin verify`", shard, error
            )
        for path in torn:
            path.unlink()
        count += len(torn)
    if not os.path.samestat(before, blocks.stat()):
        raise OSError(f"{blocks} was replaced or unmounted during the search for torn files")
    if unread:
        logger.warning(
            "new block files that cannot be read: %d; run `raft-node pin verify`", unread
        )
    if count:
        logger.warning(
            "block files removed, because a power failure or a disk error had torn them: %d", count
        )


def _unsynced_since_s(repository: Path) -> float:
    """Return the time before which each block file was synced.

    If the clock has stepped back after the last sync, unsynced files seem older than that sync. The time of
    Kubo's last write, or the present time, then shows the step.
    """
    times_s = [(repository / MARK_NAME).stat().st_mtime, time.time()]
    with suppress(FileNotFoundError):  # Each block passes through this folder.
        times_s.append((repository / "blocks/.temp").stat().st_mtime)
    return min(times_s) - _MARGIN_S


def _is_torn(entry: os.DirEntry[str], since_s: float) -> bool | None:
    """Tell whether the file certainly lacks the hash in its name. Return None after an error of the disk."""
    key, _, suffix = entry.name.partition(".")
    try:
        status = entry.stat()
        is_new = max(status.st_mtime, status.st_ctime) >= since_s
        if suffix == "data" and (is_new or not status.st_size):
            expected = b32decode(key + "=" * (-len(key) % 8))
            if multihash.can_check(expected) and status.st_size <= _MAX_BLOCK_BYTES:
                return not multihash.matches(expected, _read_from_disk(Path(entry.path)))
    except (ValueError, OSError) as error:
        if (number := getattr(error, "errno", None)) in _CURABLE_ERRORS:
            raise
        if number == errno.EIO:
            return None
    return False


def _read_from_disk(path: Path) -> bytes:
    with path.open("rb") as file:
        if sys.platform == "linux":  # After a failed write, the cache has data that the disk lacks.
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return file.read()
