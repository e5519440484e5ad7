"""Create and open segments, the files of the log.

::

    header   magic 8 | format version u16 | 6 zero bytes | segment number u64
             | folder ID 16 | CRC-32 of the header u32
    then     batches (see ``batch``), then zeros to the end

The file name is the segment's number in 16 hexadecimal digits, with the suffix ``.segment``.
Numbers increase by one and are never reused. A new segment is written to a ``.tmp`` file, synced
and renamed, and then its directory is synced. So a file with the final name always has a valid
header, and later writes do not need to sync the directory.
"""

import struct
from dataclasses import dataclass
from typing import Final
from zlib import crc32

from raft_over_libp2p.errors import CorruptLog, StorageError
from raft_over_libp2p.storage.filesystem import File, FileSystem, replace_file

_MAGIC: Final = b"RAFTLOG\xb7"
_FORMAT_VERSION: Final = 1
_HEADER: Final = struct.Struct("<8sH6xQ16s")
_CRC: Final = struct.Struct("<I")
_SUFFIX: Final = ".segment"
_DIGITS: Final = 16
FOLDER_ID_BYTES: Final = 16
SEGMENT_HEADER_BYTES: Final = _HEADER.size + _CRC.size


@dataclass(slots=True, eq=False)
class Segment:
    """An open segment. The next batch is written at the offset ``end``.

    ``capacity`` is the preallocated size. It is only set for the last segment.
    """

    number: int
    file: File
    seed: int
    end: int = SEGMENT_HEADER_BYTES
    capacity: int = 0

    @property
    def is_empty(self) -> bool:
        """Whether it holds no batch."""
        return self.end == SEGMENT_HEADER_BYTES


def segment_number(name: str) -> int | None:
    """Return the number in a segment's file name, or None if ``name`` is not such a name."""
    digits = name.removesuffix(_SUFFIX)
    if len(digits) != _DIGITS or len(name) != _DIGITS + len(_SUFFIX):
        return None
    return int(digits, 16) if set(digits) <= set("0123456789abcdef") else None


def create_segment(
    fs: FileSystem,
    directory: str,
    number: int,
    folder_id: bytes,
    size: int,
    batches: bytes = b"",
) -> Segment:
    """Create a segment with ``batches`` and a capacity of ``size`` bytes. Durable on return.

    This atomically replaces an existing segment with the same number.

    Raises:
        DiskFull: nothing was changed.
        DurabilityLost: stop this server.

    """
    path = f"{directory}/{number:016x}{_SUFFIX}"
    header = _HEADER.pack(_MAGIC, _FORMAT_VERSION, number, folder_id)
    end = SEGMENT_HEADER_BYTES + len(batches)
    capacity = max(size, end)
    replace_file(fs, path, header + _CRC.pack(crc32(header)) + batches, size=capacity)
    return Segment(number, fs.open_file(path), _seed(folder_id, number), end, capacity)


def open_segment(fs: FileSystem, directory: str, name: str, folder_id: bytes) -> Segment:
    """Open a segment and verify its header. The caller must set ``end``.

    Raises:
        CorruptLog: the header is damaged, or belongs to another folder or segment.
        StorageError: the segment has a newer format.

    """
    path = f"{directory}/{name}"
    file = fs.open_file(path)
    data = file.pread(SEGMENT_HEADER_BYTES, 0)
    if len(data) < SEGMENT_HEADER_BYTES or data[-_CRC.size :] != _CRC.pack(
        crc32(data[: _HEADER.size])
    ):
        raise CorruptLog(path, 0, "the segment's header does not match its checksum")
    magic, version, number, stored_folder_id = _HEADER.unpack_from(data)
    if magic != _MAGIC:
        raise CorruptLog(path, 0, "the file is not a log segment")
    if version > _FORMAT_VERSION:
        raise StorageError(
            f"{path} has format {version}, and this program supports up to {_FORMAT_VERSION}. "
            "Use a newer version of this program."
        )
    if stored_folder_id != folder_id or number != segment_number(name):
        raise CorruptLog(path, 0, "the segment belongs to another folder, or was renamed")
    return Segment(number, file, _seed(folder_id, number))


def _seed(folder_id: bytes, number: int) -> int:
    return crc32(number.to_bytes(8, "little"), crc32(folder_id))
