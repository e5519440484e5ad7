"""The format of a batch: the log entries that one ``pwrite`` appends to a segment.

::

    batch header   magic 4 | CRC-32 of the payload u32 | count u31, reset u1 | payload length u32
                   | batch number u64 | first index u64 | CRC-32 of the header u32
    payload        count records, then 4 bytes of trailer
    record         CRC-32 u32 | length u32 | index u64 | term u64 | type u8 | length bytes

All numbers are little-endian. A record contains the msgpack form of an entry.

The CRCs of headers and records start from a seed, which depends on the folder ID and the segment
number. So data of another segment or folder is never valid, and an entry cannot contain a valid
header by accident or on purpose.

The payload has a CRC of its own, so that records of an earlier, failed attempt cannot replace lost
ones. The last byte of the trailer is not zero. Otherwise a batch that lacks only zeros at its end
would look complete in a preallocated file; the msgpack form of a command ends with a zero.

A batch removes all earlier entries at and after ``first_index``, even if it contains no new ones.
This is how the log is truncated (see ``log_store``). With the reset bit, the batch removes all
earlier entries, and ``first_index`` can be any index.
"""

import struct
from collections.abc import Iterator, Sequence
from typing import Final
from zlib import crc32

from msgspec import Struct

from raft_over_libp2p.errors import LocalProtocolError
from raft_over_libp2p.types import Index, LogEntry

_MAGIC: Final = b"\xb7LB1"
TRAILER: Final = b"end\xb7"
_HEADER: Final = struct.Struct("<4sIIIQQ")
_CRC: Final = struct.Struct("<I")
_RECORD: Final = struct.Struct("<IQQB")
BATCH_HEADER_BYTES: Final = _HEADER.size + _CRC.size
RECORD_HEADER_BYTES: Final = _CRC.size + _RECORD.size
_RESET: Final = 1 << 31
_CRC_RESIDUE: Final = 0x2144DF1C
"""The CRC-32 of any data that ends with its own CRC-32, whatever the seed."""
_MAX_PAYLOAD_BYTES: Final = 1 << 30
"""More than any batch (64 MiB of uncommitted entries), and less than the maximum of a u32."""


class Batch(Struct, frozen=True, gc=False):
    """A complete batch, which extends from ``offset`` to ``end`` in its file."""

    offset: int
    end: int
    number: int
    first_index: Index
    count: int
    is_reset: bool


def batch_bytes(entries: Sequence[LogEntry]) -> int:
    """Return the size of a batch with ``entries``."""
    data = sum([len(entry.encoded or b"") for entry in entries])
    return BATCH_HEADER_BYTES + len(entries) * RECORD_HEADER_BYTES + data + len(TRAILER)


def encode_batch(
    seed: int,
    number: int,
    first_index: Index,
    entries: Sequence[LogEntry],
    *,
    is_reset: bool = False,
) -> tuple[bytes, list[int]]:
    """Encode a batch, and return it with the offset of each record in it.

    Raises:
        LocalProtocolError: an entry has no ``encoded`` form or the wrong index, or the batch
            exceeds 1 GiB.

    """
    parts: list[bytes] = []
    offsets: list[int] = []
    position = BATCH_HEADER_BYTES
    expected: int = first_index
    for entry in entries:
        encoded = entry.encoded
        if encoded is None or entry.index != expected:
            raise LocalProtocolError(f"cannot write {entry!r}: expected entry {expected}, encoded")
        expected += 1
        head = _RECORD.pack(len(encoded), entry.index, entry.term, entry.type)
        parts += (_CRC.pack(crc32(encoded, crc32(head, seed))), head, encoded)
        offsets.append(position)
        position += RECORD_HEADER_BYTES + len(encoded)
    parts.append(TRAILER)
    payload = b"".join(parts)
    if len(payload) > _MAX_PAYLOAD_BYTES:
        raise LocalProtocolError(f"a batch of {len(payload)} bytes exceeds {_MAX_PAYLOAD_BYTES}")
    count = len(entries) | (_RESET if is_reset else 0)
    header = _HEADER.pack(_MAGIC, crc32(payload), count, len(payload), number, first_index)
    return b"".join((header, _CRC.pack(crc32(header, seed)), payload)), offsets


def parse_batch(data: bytes, offset: int, seed: int) -> Batch | None:
    """Return the batch at ``offset`` of ``data``, or None if it is incomplete or damaged."""
    if not _is_header(data, offset, seed):
        return None
    _, payload_crc, count, length, number, first_index = _HEADER.unpack_from(data, offset)
    start = offset + BATCH_HEADER_BYTES
    end = start + length
    if end > len(data) or crc32(data[start:end]) != payload_crc:
        return None
    if not data.endswith(TRAILER, 0, end):
        return None
    return Batch(offset, end, number, first_index, count & ~_RESET, bool(count & _RESET))


def records(data: bytes, batch: Batch) -> Iterator[tuple[int, int, int, int, int]]:
    """Yield offset, length, index, term and type of each record of ``batch``, in order.

    The offset is that of the record in ``data``, the length that of the encoded entry.
    """
    offset = batch.offset + BATCH_HEADER_BYTES
    unpack = _RECORD.unpack_from
    for _ in range(batch.count):
        length, index, term, entry_type = unpack(data, offset + 4)  # after the CRC
        yield offset, length, index, term, entry_type
        offset += RECORD_HEADER_BYTES + length


def find_batch_header(data: bytes, start: int, seed: int) -> int | None:
    """Return the offset of the first valid batch header from ``start`` on, or None."""
    position = data.find(_MAGIC, start)
    while position >= 0:
        if _is_header(data, position, seed):
            return position
        position = data.find(_MAGIC, position + 1)
    return None


def has_record(data: bytes, offset: int, seed: int, index: int, term: int, length: int) -> bool:
    """Tell whether the record at ``offset`` is undamaged and contains that entry."""
    start = offset + _CRC.size
    end = offset + RECORD_HEADER_BYTES + length
    if end > len(data):
        return False
    (crc,) = _CRC.unpack_from(data, offset)
    found = _RECORD.unpack_from(data, start)[:3]
    return found == (length, index, term) and crc == crc32(memoryview(data)[start:end], seed)


def _is_header(data: bytes, offset: int, seed: int) -> bool:
    header = data[offset : offset + BATCH_HEADER_BYTES]
    is_whole = len(header) == BATCH_HEADER_BYTES and header.startswith(_MAGIC)
    return is_whole and crc32(header, seed) == _CRC_RESIDUE
