"""The write-ahead log: an append-only sequence of batches, in segments.

Each ``write`` appends one batch with one ``pwrite`` and one ``fdatasync``. A batch replaces all
earlier entries from its first index on, so truncating the log and appending new entries is one
atomic step.

Truncated entries cannot reappear:

- The batch that truncates them comes after them in the log, and is durable before ``write``
  returns. If a crash interrupts its write, the truncation was never acknowledged.
- The data after the end of the log is zero. The remains of a failed write to a full disk are
  overwritten with zeros before the next attempt.
- A reset is a batch that removes all earlier entries. Segments without entries are deleted after
  that batch is durable, oldest first.
- Segment files are never reused.

``remove_prefix`` frees the space of replaced entries when it deletes their segment. ``log_scan``
explains how incomplete batches are distinguished from damage.
"""

import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from raft_over_libp2p import limits
from raft_over_libp2p.errors import (
    CorruptLog,
    DiskFull,
    DurabilityLost,
    FilesLost,
    LocalProtocolError,
    MalformedMessage,
    TooManyOpenFiles,
)
from raft_over_libp2p.storage.batch import (
    BATCH_HEADER_BYTES,
    RECORD_HEADER_BYTES,
    TRAILER,
    batch_bytes,
    encode_batch,
    has_record,
)
from raft_over_libp2p.storage.filesystem import File, FileSystem, check_place, with_patience
from raft_over_libp2p.storage.log_scan import TornBatch, scan_log
from raft_over_libp2p.storage.segment import SEGMENT_HEADER_BYTES, Segment, create_segment
from raft_over_libp2p.types import CONFIGURATION_TYPES, NO_INDEX, Index, LogEntry, LogType, Term
from raft_over_libp2p.wire.log_entry import decode_entry

_MAX_GAP_BYTES: Final = 64
"""Maximum gap between entries that one ``pread`` covers: the trailer and the header of batches."""


@dataclass(slots=True)
class _Run:
    """Adjacent entries in a segment: (offset, index, term, length) of each."""

    segment: Segment
    start: int
    end: int = 0
    records: list[tuple[int, int, int, int]] = field(default_factory=list)


class _Writing:
    """A context manager around each write of the log.

    After one write has raised ``DurabilityLost``, the disk's contents are unknown. So each later write
    and read of the log raises that error, too.
    """

    def __init__(self, directory: str) -> None:
        self._directory = directory
        self._is_lost = False

    def check_usable(self) -> None:
        if self._is_lost:
            raise DurabilityLost(
                f"{self._directory} is unusable, because an earlier write failed; stop the server"
            )

    __enter__ = check_usable

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        self._is_lost |= isinstance(error, DurabilityLost)


class SegmentedLog:
    """A ``LogStore`` in files.

    The constructor reads the whole log, which takes a few µs per entry. It drops an incomplete last
    batch, see ``torn``, and makes the rest durable. ``segment_bytes`` is the size of new segments.
    A larger batch gets a larger segment. ``covered`` returns the index of a verified snapshot; on a full
    disk, the constructor removes entries before it.

    Raises:
        CorruptLog: the log is damaged; nothing was changed.
        DiskFull: the last segment cannot be written again; nothing was lost.
        DurabilityLost: stop this server.

    """

    def __init__(
        self,
        fs: FileSystem,
        directory: str,
        folder_id: bytes,
        *,
        segment_bytes: int = limits.SEGMENT_BYTES,
        covered: Callable[[], Index] = lambda: NO_INDEX,
    ) -> None:
        self._fs = fs
        self._directory = directory
        self._folder_id = folder_id
        self._segment_bytes = segment_bytes
        scan = scan_log(fs, directory, folder_id, segment_bytes, covered)
        self.torn: TornBatch | None = scan.torn
        self._segments = {segment.number: segment for segment in scan.segments}
        self._tail = scan.segments[-1]
        self._spare: Segment | None = None
        self._index = scan.index
        self.last_batch = scan.last_batch
        """Number of the latest durable batch. Each write increases it by one."""
        self._remains_bytes = 0
        self._writing = _Writing(directory)
        # Protects the index and the table of segments. Never held during I/O.
        self._lock = threading.Lock()
        try:
            self._prepare_spare()
        except DurabilityLost:
            self.close()
            raise

    @property
    def end(self) -> tuple[str, int]:
        """Path and offset of the next batch."""
        return self._tail.file.path, self._tail.end

    def place(self, index: Index) -> tuple[str, int]:
        """Return path and offset of an entry's record."""
        with self._lock:
            self._check_kept(index)
            segment = self._segments[self._index.segment(index)]
            return segment.file.path, self._index.offset(index)

    def first_index(self) -> Index:
        return self._index.first

    def last_index(self) -> Index:
        return self._index.last

    def entry_sizes(self) -> Sequence[int]:
        """Return the encoded size of each entry, oldest first."""
        with self._lock:
            return self._index.lengths()

    def term(self, index: Index) -> Term:
        with self._lock:
            self._check_kept(index)
            return self._index.term(index)

    def entries(self, low: Index, high: Index, max_bytes: int) -> Sequence[LogEntry]:
        if high < low:
            return ()
        with self._lock:
            self._writing.check_usable()
            self._check_kept(low)
            self._check_kept(high)
            runs = self._runs(low, high, max_bytes)
        found: list[LogEntry] = []
        for run in runs:
            self._read_run(run, found)
        return found

    def configuration_entries(self) -> tuple[LogEntry, ...]:
        with self._lock:
            indexes = self._index.configurations
        return tuple(self.entries(index, index, 0)[0] for index in indexes)

    def write(self, truncate_from: Index | None, entries: Sequence[LogEntry]) -> None:
        with self._writing:
            first = self._index.last + 1 if truncate_from is None else truncate_from
            if not self._index.first <= first <= self._index.last + 1:
                raise LocalProtocolError(
                    f"cannot truncate the log from {first}: "
                    f"it contains entries {self._index.first} to {self._index.last}"
                )
            if not entries and first == self._index.last + 1:
                return
            self._append_batch(Index(first), entries)

    def reset(self, next_index: Index) -> None:
        with self._writing:
            if next_index < 1:
                raise LocalProtocolError(f"a log cannot start at entry {next_index}")
            self._append_batch(next_index, (), is_reset=True)
        self.remove_prefix(Index(next_index - 1))

    def remove_prefix(self, upto: Index) -> Index:
        """Delete the segments without entries after ``upto``, and return the new first index."""
        with self._writing:
            # Keep at least one segment with a batch. Without one, the log would look damaged.
            newest = self._tail.number - 1 if self._tail.is_empty else self._tail.number
            for number in sorted(self._segments):
                begins_at = self._index.first_in_or_after(number + 1)
                if number >= newest or begins_at > upto + 1:
                    break
                self._remove_segment(number, begins_at)
        return self._index.first

    def check_space(self) -> None:
        with self._writing:
            # A batch without entries at the end of the log changes nothing.
            self._append_batch(Index(self._index.last + 1), ())
            if self._spare is None:
                self._spare = self._create_next(self._segment_bytes)

    def files(self) -> list[File]:
        """Return the files of the segments, oldest first."""
        return [segment.file for segment in self._segments.values()]

    def is_overwritten(self) -> bool:
        """Tell whether a segment lacks its last batch, as after ``cp`` onto it."""
        return any(map(_is_overwritten, self._segments.values()))

    def check_files(self) -> None:
        """Raise ``FilesLost`` unless a restart would find the log."""
        for file in self.files():
            check_place(file)
        if self.is_overwritten():
            raise FilesLost(f"{self._directory} was overwritten under the running server")

    def close(self) -> None:
        """Close the files; idempotent."""
        for file in self.files():
            file.close()
        self.close_spare()

    def close_spare(self) -> None:
        """Close the empty segment that would be written next; idempotent."""
        if self._spare is not None:
            self._spare.file.close()

    def _append_batch(
        self, first: Index, entries: Sequence[LogEntry], *, is_reset: bool = False
    ) -> None:
        if self._remains_bytes:
            self._clear_remains()
        number = self.last_batch + 1
        size = batch_bytes(entries)
        is_rolling = self._tail.end + size > self._tail.capacity
        if is_rolling:
            self._roll(size, entries)
        tail = self._tail
        data, offsets = encode_batch(tail.seed, number, first, entries, is_reset=is_reset)
        try:
            tail.file.pwrite(data, tail.end)
        except DiskFull:
            self._remains_bytes = size
            raise
        tail.file.fdatasync()
        # A restart must find this batch, and the end of the one before it.
        before = b"" if tail.is_empty else TRAILER
        if not tail.file.path_shows(before + data[:BATCH_HEADER_BYTES], tail.end - len(before)):
            self.check_files()
        with self._lock:
            if is_reset:
                self._index.reset(first)
            self._index.replace_from(
                first,
                tail.number,
                [tail.end + offset for offset in offsets],
                [entry.term for entry in entries],
                [len(entry.encoded or b"") for entry in entries],
                [entry.index for entry in entries if entry.type in CONFIGURATION_TYPES],
            )
        tail.end += size
        self.last_batch = number
        if is_rolling:
            self._prepare_spare()

    def _clear_remains(self) -> None:
        """Overwrite the remains of a failed write with zeros.

        If a batch followed them, the log would look damaged.
        """
        self._tail.file.pwrite(bytes(self._remains_bytes), self._tail.end)
        self._tail.file.fdatasync()
        self._remains_bytes = 0

    def _roll(self, needed: int, entries: Sequence[LogEntry]) -> None:
        """Continue in the next segment, even if the write to it fails."""
        needed += SEGMENT_HEADER_BYTES
        segment = self._spare
        if segment is None:
            try:
                segment = self._create_next(needed)
            except TooManyOpenFiles as error:
                raise DiskFull(f"no next segment: {error}") from error
            except DiskFull:
                if not entries or any(entry.type is not LogType.NOOP for entry in entries):
                    raise
                # A leader's first entry commits the log, so that a snapshot can free it.
                segment = self._create_next(needed, is_tight=True)
        elif segment.capacity < needed:
            self._leave_room(needed - segment.capacity)
            segment.file.preallocate(needed)
            segment.capacity = needed
        with self._lock:
            self._segments[segment.number] = segment
        self._tail = segment
        self._spare = None

    def _prepare_spare(self) -> None:
        # Neither is an error until the current segment is full.
        with suppress(DiskFull, TooManyOpenFiles):
            self._spare = self._create_next(self._segment_bytes)

    def _create_next(self, needed: int, *, is_tight: bool = False) -> Segment:
        check_place(self._tail.file)  # Otherwise the directory may be that of another log.
        size = needed if is_tight else max(self._segment_bytes, needed)
        if not is_tight:
            self._leave_room(size)
        number = self._tail.number + 1
        return create_segment(self._fs, self._directory, number, self._folder_id, size)

    def _leave_room(self, size_bytes: int) -> None:
        """Raise ``DiskFull`` before the log takes the last space, which the snapshot that frees it needs.

        No snapshot frees the only segment, so a second one may take that space.
        """
        needed_bytes = size_bytes + self._segment_bytes * (len(self._segments) > 1)
        if (free_bytes := self._fs.free_bytes(self._directory)) < needed_bytes:
            raise DiskFull(
                f"no space to extend {self._directory}: {needed_bytes // limits.MIB} MiB are needed, and "
                f"{free_bytes // limits.MIB} MiB are free. Free some space and try again."
            )

    def _remove_segment(self, number: int, begins_at: Index) -> None:
        check_place(self._segments[number].file)
        with self._lock:
            segment = self._segments.pop(number)
            self._index.drop_before(begins_at)
        segment.file.close()
        self._fs.unlink(segment.file.path)
        # Sync after each unlink. Otherwise a crash could undo only some of them, and leave a gap
        # between segments, which counts as damage.
        with_patience(partial(self._fs.sync_directory, self._directory))

    def _runs(self, low: Index, high: Index, max_bytes: int) -> list[_Run]:
        """Group the entries into runs that one ``pread`` can read."""
        runs: list[_Run] = []
        index_of = self._index
        total = 0
        for index in range(low, high + 1):
            length = index_of.length(index)
            total += length
            if total > max_bytes and index > low:
                break
            number, offset = index_of.segment(index), index_of.offset(index)
            run = runs[-1] if runs else None
            if run is None or run.segment.number != number or offset - run.end > _MAX_GAP_BYTES:
                run = _Run(self._segments[number], offset)
                runs.append(run)
            run.records.append((offset, index, index_of.term(index), length))
            run.end = offset + RECORD_HEADER_BYTES + length
        return runs

    def _read_run(self, run: _Run, found: list[LogEntry]) -> None:
        file, seed = run.segment.file, run.segment.seed
        data = file.pread(run.end - run.start, run.start)
        for offset, index, term, length in run.records:
            start = offset - run.start
            if not has_record(data, start, seed, index, term, length):
                raise CorruptLog(file.path, offset, f"entry {index} does not match its checksum")
            start += RECORD_HEADER_BYTES
            try:
                found.append(decode_entry(data[start : start + length]))
            except MalformedMessage as error:
                raise CorruptLog(
                    file.path, offset, f"entry {index} is malformed: {error}"
                ) from error

    def _check_kept(self, index: Index) -> None:
        if not self._index.has(index):
            raise LocalProtocolError(
                f"the log does not contain entry {index}, only "
                f"{self._index.first} to {self._index.last}"
            )


def _is_overwritten(segment: Segment) -> bool:
    size = len(TRAILER)
    return not segment.is_empty and segment.file.pread(size, segment.end - size) != TRAILER
