"""Read the log when a server starts, and tell the effects of a crash from damage.

Effects of a crash
------------------
The log writes batch N+1 only after the fdatasync of batch N succeeded, and writes nothing after a
failed fdatasync. So after a power failure every batch except the last one is complete. After the
last batch there are only zeros, or the remains of one failed attempt to write to a full disk.
Hence:

- If batch N is incomplete, and no valid data follows in its segment or in later segments, then a
  crash interrupted its write. The batch was never acknowledged, so it is dropped and reported
  (``TornBatch``).
- If valid data follows, the log is damaged (``CorruptLog``). The same holds for a gap in the batch
  numbers, a missing segment, and entries that are not contiguous. It also holds for a log that ends
  before the batch that the vote file states as durable, which ``data_folder`` checks.
- Damage to the last batch cannot be distinguished from an interrupted write. The batch number in
  the vote file limits such a loss to what was written since the term or the vote last changed.

Making the data durable again
-----------------------------
After a failed fdatasync, the kernel may still return data that never reached the disk. So the last
segment with batches is copied to a new file, which is synced and replaces the old one, before any
of its data is used. Earlier segments were synced before the last one was created. The new file has
zeros after the last complete batch, so the next batch can reuse the number of a dropped one.

On a disk without space for the copy, the same bytes are written to the segment itself, and synced.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

from raft_over_libp2p.errors import CorruptLog, DiskFull
from raft_over_libp2p.storage.batch import Batch, find_batch_header, parse_batch, records
from raft_over_libp2p.storage.filesystem import FileSystem
from raft_over_libp2p.storage.log_index import LogIndex
from raft_over_libp2p.storage.segment import (
    SEGMENT_HEADER_BYTES,
    Segment,
    create_segment,
    open_segment,
    segment_number,
)
from raft_over_libp2p.types import CONFIGURATION_TYPES, Index


@dataclass(frozen=True, slots=True)
class TornBatch:
    """An incomplete batch that was dropped when the log was opened. It was never acknowledged."""

    path: str
    offset: int


@dataclass(slots=True)
class ScannedLog:
    """The contents of a log. There is at least one segment, and their numbers are contiguous."""

    segments: list[Segment] = field(default_factory=list)
    index: LogIndex = field(default_factory=LogIndex)
    last_batch: int = 0
    torn: TornBatch | None = None


def scan_log(
    fs: FileSystem,
    directory: str,
    folder_id: bytes,
    segment_bytes: int,
    covered: Callable[[], Index],
) -> ScannedLog:
    """Read all segments in ``directory``, drop an incomplete last batch, and make the rest durable.

    If the disk is nearly full, this removes segments whose entries are all before ``covered()``.

    Raises:
        CorruptLog: the log is damaged; no file was changed.
        DiskFull: the last segment cannot be written again; nothing was lost.
        DurabilityLost: stop this server.

    """
    scan = ScannedLog()
    try:
        _open_segments(fs, directory, folder_id, scan)
        for position, segment in enumerate(scan.segments):
            _scan_segment(scan, segment, is_first=position == 0)
        _check_begins(scan)
        if fs.free_bytes(directory) < 2 * segment_bytes:
            _remove_covered(fs, directory, covered(), scan)
        _make_durable(fs, directory, folder_id, segment_bytes, scan)
    except BaseException:
        for segment in scan.segments:
            segment.file.close()
        raise
    return scan


def _open_segments(fs: FileSystem, directory: str, folder_id: bytes, scan: ScannedLog) -> None:
    for name in fs.listdir(directory):
        number = segment_number(name)
        if number is None:
            continue
        segment = open_segment(fs, directory, name, folder_id)
        scan.segments.append(segment)
        expected = scan.segments[0].number + len(scan.segments) - 1
        if number != expected:
            raise CorruptLog(
                segment.file.path, 0, f"the previous segment {expected:016x} is missing"
            )


def _check_begins(scan: ScannedLog) -> None:
    # Segments are removed only while a later one holds a durable batch.
    if scan.last_batch == 0 and scan.segments and scan.segments[0].number > 1:
        path = scan.segments[0].file.path
        raise CorruptLog(path, SEGMENT_HEADER_BYTES, "all batches of the log are missing")


def _scan_segment(scan: ScannedLog, segment: Segment, *, is_first: bool) -> None:
    path = segment.file.path
    data = segment.file.pread(segment.file.size(), 0)
    _take_batches(scan, segment, data, is_first=is_first)
    offset = segment.end
    if data[offset:] == bytes(len(data) - offset):
        return
    if scan.torn is not None:
        raise CorruptLog(scan.torn.path, scan.torn.offset, "a later segment contains data")
    later = find_batch_header(data, offset + 1, segment.seed)
    if later is not None:
        raise CorruptLog(path, offset, f"a complete batch follows at byte {later}")
    scan.torn = TornBatch(path, offset)


class _Run:
    """Batches of one segment, each of which appends to the one before it.

    They enter the index together. So a log of small batches opens faster.
    """

    def __init__(self, first: Index) -> None:
        self._first = first
        self.next_index: int = first
        self._offsets: list[int] = []
        self._lengths: list[int] = []
        self._terms: list[int] = []
        self._configurations: list[int] = []

    def add(self, path: str, data: bytes, batch: Batch) -> None:
        expected = self.next_index
        for offset, length, entry_index, term, entry_type in records(data, batch):
            if entry_index != expected:
                raise CorruptLog(path, offset, f"found entry {entry_index} instead of {expected}")
            expected += 1
            self._offsets.append(offset)
            self._lengths.append(length)
            self._terms.append(term)
            if entry_type in CONFIGURATION_TYPES:
                self._configurations.append(entry_index)
        self.next_index = expected

    def enter(self, index: LogIndex, segment: Segment) -> None:
        index.replace_from(
            self._first,
            segment.number,
            self._offsets,
            self._terms,
            self._lengths,
            self._configurations,
        )


def _take_batches(scan: ScannedLog, segment: Segment, data: bytes, *, is_first: bool) -> None:
    """Add the complete batches of ``segment`` to the index, and set its ``end``."""
    path, index = segment.file.path, scan.index
    run: _Run | None = None
    while (batch := parse_batch(data, segment.end, segment.seed)) is not None:
        if scan.torn is not None:
            raise CorruptLog(scan.torn.path, scan.torn.offset, "a complete batch follows")
        # The first segment may start with any batch, because earlier segments were removed. Segment 1
        # starts with batch 1.
        is_start = run is None and is_first and segment.number > 1
        if not is_start and batch.number != scan.last_batch + 1:
            raise CorruptLog(
                path, batch.offset, f"batch {batch.number} follows batch {scan.last_batch}"
            )
        if run is None or batch.is_reset or batch.first_index != run.next_index:
            if run is not None:
                run.enter(index, segment)
            if batch.is_reset:
                index.reset(batch.first_index)
            elif not is_start and batch.first_index > index.last + 1:
                raise CorruptLog(
                    path, batch.offset, f"entry {batch.first_index} follows entry {index.last}"
                )
            run = _Run(batch.first_index)
        run.add(path, data, batch)
        scan.last_batch, segment.end = batch.number, batch.end
    if run is not None:
        run.enter(index, segment)


def _remove_covered(fs: FileSystem, directory: str, covered: Index, scan: ScannedLog) -> None:
    """Keep the last two segments with batches, because the last one may not be durable."""
    for segment in [each for each in scan.segments if not each.is_empty][:-2]:
        begins_at = scan.index.first_in_or_after(segment.number + 1)
        if begins_at > covered or segment is not scan.segments[0]:
            return
        scan.segments.pop(0).file.close()
        scan.index.drop_before(begins_at)
        fs.unlink(segment.file.path)
        fs.sync_directory(directory)


def _make_durable(
    fs: FileSystem, directory: str, folder_id: bytes, segment_bytes: int, scan: ScannedLog
) -> None:
    for name in fs.listdir(directory):
        if name.endswith(".tmp"):
            fs.unlink(f"{directory}/{name}")
    # Empty segments at the end are spares, or contain only an incomplete batch. Remove them first
    # to free space for the new file.
    while len(scan.segments) > 1 and scan.segments[-1].is_empty:
        empty = scan.segments.pop()
        empty.file.close()
        fs.unlink(empty.file.path)
        fs.sync_directory(directory)
    if not scan.segments:
        scan.segments.append(create_segment(fs, directory, 1, folder_id, segment_bytes))
        return
    tail = scan.segments[-1]
    batches = tail.file.pread(tail.end - SEGMENT_HEADER_BYTES, SEGMENT_HEADER_BYTES)
    try:
        scan.segments[-1] = create_segment(
            fs, directory, tail.number, folder_id, segment_bytes, batches
        )
    except DiskFull:
        tail.capacity = tail.file.size()
        tail.file.pwrite(batches + bytes(tail.capacity - tail.end), SEGMENT_HEADER_BYTES)
        tail.file.fdatasync()
        fs.sync_directory(directory)
    else:
        tail.file.close()
