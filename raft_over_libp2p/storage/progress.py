"""Report long, blocking work in the log, and end it when its trio task is cancelled."""

import logging
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.storage.interface import SnapshotReader
from raft_over_libp2p.types import LogEntry

logger = logging.getLogger(__name__)

_CHUNK_BYTES: Final = 256 * limits.KIB


class Progress:
    """One step of work. It logs nothing if it ends within ``PROGRESS_INTERVAL_S``."""

    def __init__(self, step: str, total_bytes: int | None = None) -> None:
        self._step = step
        self._total = "" if total_bytes is None else f" of {total_bytes // limits.MIB}"
        self._done_bytes = 0
        self._reported_at = time.monotonic()

    def advance(self, size_bytes: int) -> None:
        """Count ``size_bytes`` as done.

        Raises:
            trio.Cancelled: this thread works for a cancelled ``trio.to_thread.run_sync``.

        """
        with suppress(RuntimeError):  # Nobody can cancel other threads, such as that of a command.
            trio.from_thread.check_cancelled()
        self._done_bytes += size_bytes
        if (now := time.monotonic()) - self._reported_at >= limits.PROGRESS_INTERVAL_S:
            self._reported_at = now
            logger.info("%s: %d%s MiB", self._step, self._done_bytes // limits.MIB, self._total)


def snapshot_chunks(reader: SnapshotReader, verb: str) -> Iterator[bytes]:
    """Yield the contents of ``reader`` as a step of work. ``verb`` is such as "copying"."""
    progress = Progress(f"{verb} snapshot {reader.info.snapshot_id}", reader.size_bytes)
    while chunk := reader.read(_CHUNK_BYTES):
        progress.advance(len(chunk))
        yield chunk


def reported_entries(entries: Iterable[LogEntry], step: str) -> Iterator[LogEntry]:
    """Yield ``entries`` as a step of work."""
    progress = Progress(step)
    for entry in entries:
        progress.advance(entry.size)
        yield entry
