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
"""

from __future__ import annotations

from dataclasses import dataclass, field

from raft_over_libp2p.errors import CorruptLog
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
from raft_over_libp2p.types import CONFIGURATION_TYPES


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


def scan_log(fs: FileSystem, directory: str, folder_id: bytes, segment_bytes: int) -> ScannedLog:
    """Read all segments in ``directory``, drop an incomplete last batch, and make the rest durable.

    Raises:
        CorruptLog: the log is damaged; no file was changed.
        DiskFull: there is no space to copy the last segment; nothing was lost.
        DurabilityLost: stop this server.

    """
    scan = ScannedLog()
    try:
        _open_segments(fs, directory, folder_id, scan)
        for position, segment in enumerate(scan.segments):
            _scan_segment(scan, segment, is_first=position == 0)
        _check_begins(scan)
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
    offset = SEGMENT_HEADER_BYTES
    while (batch := parse_batch(data, offset, segment.seed)) is not None:
        if scan.torn is not None:
            raise CorruptLog(scan.torn.path, scan.torn.offset, "a complete batch follows")
        _take(scan, segment, data, batch, begins_log=is_first and segment.is_empty)
        offset = segment.end = batch.end
    if data[offset:] == bytes(len(data) - offset):
        return
    if scan.torn is not None:
        raise CorruptLog(scan.torn.path, scan.torn.offset, "a later segment contains data")
    later = find_batch_header(data, offset + 1, segment.seed)
    if later is not None:
        raise CorruptLog(path, offset, f"a complete batch follows at byte {later}")
    scan.torn = TornBatch(path, offset)


def _take(
    scan: ScannedLog, segment: Segment, data: bytes, batch: Batch, *, begins_log: bool
) -> None:
    index = scan.index
    path = segment.file.path
    # The first segment may start with any batch, because earlier segments were removed. Segment 1
    # starts with batch 1.
    is_start = begins_log and segment.number > 1
    if not is_start and batch.number != scan.last_batch + 1:
        raise CorruptLog(
            path, batch.offset, f"batch {batch.number} follows batch {scan.last_batch}"
        )
    if batch.is_reset:
        index.reset(batch.first_index)
    elif not is_start and batch.first_index > index.last + 1:
        raise CorruptLog(
            path, batch.offset, f"entry {batch.first_index} follows entry {index.last}"
        )
    offsets, lengths, terms, configurations = [], [], [], []
    expected: int = batch.first_index
    for offset, length, entry_index, term, entry_type in records(data, batch):
        if entry_index != expected:
            raise CorruptLog(path, offset, f"found entry {entry_index} instead of {expected}")
        expected += 1
        offsets.append(offset)
        lengths.append(length)
        terms.append(term)
        if entry_type in CONFIGURATION_TYPES:
            configurations.append(entry_index)
    index.replace_from(batch.first_index, segment.number, offsets, terms, lengths, configurations)
    scan.last_batch = batch.number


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
    tail.file.close()
    scan.segments[-1] = create_segment(
        fs, directory, tail.number, folder_id, segment_bytes, batches
    )
