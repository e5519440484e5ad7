"""The state machine of mode ``raft``: a list of all applied commands, in order."""

import struct
import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

from raft_over_libp2p.types import Index, LogEntry, Term

_HEADER: Final = struct.Struct(">QQI")
"""Index, term and length of the data that follows. The Go recorder uses the same format."""
_CHUNK_BYTES: Final = 256 * 1024


class Recorder:
    """Keeps the applied commands, or only counts them (for benchmarks)."""

    def __init__(self, *, keep: bool, decodes_after: Path | None = None) -> None:
        self.count = 0
        self.entries: list[LogEntry] = []
        self.restored: list[Index] = []
        """The index of the last command in each restored snapshot, oldest first."""
        self._keep = keep
        self._decodes_after = decodes_after

    def apply(self, entries: Sequence[LogEntry]) -> Sequence[object]:
        self.count += len(entries)
        if self._keep:
            self.entries.extend(entries)
        return [None] * len(entries)

    def snapshot(self) -> Iterator[bytes]:
        return _chunks(tuple(self.entries))

    def decode_snapshot(self, chunks: Iterable[bytes]) -> list[LogEntry]:
        data = b"".join(chunks)
        while self._decodes_after and not self._decodes_after.exists():
            time.sleep(0.02)
        entries = []
        offset = 0
        while offset < len(data):
            if len(data) - offset < _HEADER.size:
                raise ValueError(f"a recorder's snapshot ends inside a header at {offset}")
            index, term, length = _HEADER.unpack_from(data, offset)
            offset += _HEADER.size
            if len(data) - offset < length:
                raise ValueError(f"a recorder's snapshot ends inside an entry at {offset}")
            entries.append(LogEntry(Index(index), Term(term), data=data[offset : offset + length]))
            offset += length
        return entries

    def adopt(self, image: list[LogEntry]) -> None:
        self.entries = image
        self.count = len(self.entries)
        self.restored.append(self.entries[-1].index if self.entries else Index(0))


def _chunks(entries: Sequence[LogEntry]) -> Iterator[bytes]:
    chunk = bytearray()
    for entry in entries:
        chunk += _HEADER.pack(entry.index, entry.term, len(entry.data)) + entry.data
        if len(chunk) >= _CHUNK_BYTES:
            yield bytes(chunk)
            chunk.clear()
    yield bytes(chunk)
