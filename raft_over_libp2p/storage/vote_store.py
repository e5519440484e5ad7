"""The file with the term and the vote. A save takes one ``pwrite`` and one ``fdatasync``.

::

    file     two slots of 1024 bytes
    slot     two copies of a record, each in its own sector (512 bytes)
    record   magic 4 | format version u16 | vote length u16 | sequence u64 | term u64
             | newest durable log batch u64 | vote, zeros to 492
             | catch-up term u64 | catch-up index u64 | CRC-32 u32

All numbers are little-endian. The catch-up position (``HardState.catch_up_to``) is zero if there is
none. Files of version 0.1.0 do not have this field. Saves alternate between the slots. The record
with the highest sequence number is the current one. One record contains the whole state, so a crash
cannot combine a new term with an old vote (hashicorp/raft issue 661).

If a crash interrupts a save, one copy in that slot is still intact, and the other slot is
unchanged. So a slot without an intact copy is damaged. It may have contained the latest vote, and a
server that forgets a vote could vote twice in a term. Therefore this is an error (``CorruptLog``).
A single damaged copy is repaired from the other one.

At start the file is copied to a new one, which is synced and replaces it. After a failed fdatasync,
the kernel may have returned data that never reached the disk.
"""

import struct
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final
from zlib import crc32

from raft_over_libp2p.core.ready import HardState
from raft_over_libp2p.errors import (
    CorruptLog,
    DiskFull,
    DurabilityLost,
    FilesLost,
    LocalProtocolError,
    StorageError,
)
from raft_over_libp2p.storage.filesystem import (
    FileSystem,
    check_place,
    read_file,
    replace_file,
    with_patience,
)
from raft_over_libp2p.types import NO_TERM, LogPosition, ServerID, Term

MAX_VOTE_BYTES: Final = 128
"""Maximum size of a server ID. Peer IDs have 46 or 52 bytes."""
_MAGIC: Final = b"VOTE"
_FORMAT_VERSION: Final = 1
_RECORD: Final = struct.Struct("<4sHHQQQ")
_CATCH_UP: Final = struct.Struct("<QQ")
_CRC: Final = struct.Struct("<I")
_COPY_BYTES: Final = 512
_SLOT_BYTES: Final = 2 * _COPY_BYTES
_FILE_BYTES: Final = 2 * _SLOT_BYTES


@dataclass(frozen=True, slots=True)
class _Saved:
    sequence: int
    state: HardState
    durable_batch: int


class VoteStore:
    """A ``StableStore`` in a file.

    Each save includes ``durable_batch``, the number of the latest durable batch of the log. A log
    that ends before that batch is damaged.

    Raises:
        CorruptLog: a slot is damaged.
        StorageError: the file does not exist, or has a newer format.
        DiskFull: there is no space to copy the file; nothing was changed.
        DurabilityLost: stop this server.

    """

    def __init__(self, fs: FileSystem, directory: str, newest_batch: Callable[[], int]) -> None:
        self._fs = fs
        self.path = f"{directory}/vote"
        self._newest_batch = newest_batch
        self._is_lost = False
        self._has_torn_slot = False
        self._saved = _read(fs, self.path)
        _write_file(fs, self.path, self._saved)
        self.file = fs.open_file(self.path)

    @staticmethod
    def create(fs: FileSystem, directory: str) -> None:
        """Create or replace the file, with term 0 and no vote. Durable on return."""
        _write_file(fs, f"{directory}/vote", _Saved(0, HardState(NO_TERM), 0))

    @property
    def durable_batch(self) -> int:
        """Number of the latest log batch that was durable at the last save."""
        return self._saved.durable_batch

    def load(self) -> HardState:
        return self._saved.state

    def save(self, state: HardState) -> None:
        if self._is_lost:
            raise DurabilityLost(
                f"{self.path} is unusable, because an earlier write failed; stop the server"
            )
        if state.term < self._saved.state.term:
            raise LocalProtocolError(
                f"the term cannot decrease from {self._saved.state.term} to {state.term}"
            )
        saved = _Saved(self._saved.sequence + 1, state, self._newest_batch())
        try:
            self._write(saved)
        except DiskFull:
            self._has_torn_slot = True
            raise
        except DurabilityLost:
            self._is_lost = True
            raise
        self._saved = saved

    def _write(self, saved: _Saved) -> None:
        if self._has_torn_slot:
            # The slot may have only one intact copy. A crash during another write to it could
            # damage that one too.
            with_patience(partial(_write_file, self._fs, self.path, saved))
            self.file.close()
            self.file = with_patience(partial(self._fs.open_file, self.path))
            self._has_torn_slot = False
            return
        self.file.pwrite(_encode(saved), saved.sequence % 2 * _SLOT_BYTES)
        self.file.fdatasync()
        check_place(self.file)

    def is_overwritten(self) -> bool:
        """Tell whether the file lacks the latest record, as after ``cp`` onto it."""
        return _encode(self._saved)[:_COPY_BYTES] not in self.file.pread(_FILE_BYTES, 0)

    def check_file(self) -> None:
        """Raise ``FilesLost`` unless a restart would find the term and the vote."""
        check_place(self.file)
        if self.is_overwritten():
            raise FilesLost(f"{self.path} was overwritten under the running server")

    def rewrite(self) -> None:
        """Save the same state again, into a new file."""
        self._has_torn_slot = True
        self.save(self._saved.state)

    def close(self) -> None:
        self.file.close()


def _encode(saved: _Saved) -> bytes:
    vote = (saved.state.vote or "").encode()
    if len(vote) > MAX_VOTE_BYTES:
        raise LocalProtocolError(
            f"a server ID of {len(vote)} bytes exceeds the limit of {MAX_VOTE_BYTES}"
        )
    head = _RECORD.pack(
        _MAGIC, _FORMAT_VERSION, len(vote), saved.sequence, saved.state.term, saved.durable_batch
    )
    target = saved.state.catch_up_to
    catch_up = _CATCH_UP.pack(target.term, target.index) if target else bytes(_CATCH_UP.size)
    record = (head + vote).ljust(_COPY_BYTES - _CRC.size - _CATCH_UP.size, b"\0") + catch_up
    return (record + _CRC.pack(crc32(record))) * 2


def _decode(data: bytes, path: str) -> _Saved | None:
    """Return the record in a copy, or None if the copy is damaged."""
    record, crc = data[: -_CRC.size], data[-_CRC.size :]
    if len(data) != _COPY_BYTES or crc != _CRC.pack(crc32(record)):
        return None
    magic, version, length, sequence, term, batch = _RECORD.unpack_from(record)
    if magic != _MAGIC:
        return None
    if version > _FORMAT_VERSION:
        raise StorageError(f"{path} has format {version}; use a newer version of this program")
    vote = record[_RECORD.size : _RECORD.size + length].decode("ascii", "replace")
    catch_up_term, catch_up_index = _CATCH_UP.unpack(record[-_CATCH_UP.size :])
    state = HardState(
        term=Term(term),
        vote=ServerID(vote) if vote else None,
        catch_up_to=LogPosition(catch_up_term, catch_up_index) if catch_up_term else None,
    )
    return _Saved(sequence, state, batch)


def _read(fs: FileSystem, path: str) -> _Saved:
    data = read_file(fs, path, _FILE_BYTES)
    found: list[_Saved] = []
    for start in range(0, _FILE_BYTES, _SLOT_BYTES):
        slot = data[start : start + _SLOT_BYTES]
        copies = [_decode(slot[:_COPY_BYTES], path), _decode(slot[_COPY_BYTES:], path)]
        whole = [copy for copy in copies if copy is not None]
        if not whole:
            raise CorruptLog(path, start, "both copies of the term and vote are damaged")
        found += whole
    return max(found, key=lambda saved: saved.sequence)


def _write_file(fs: FileSystem, path: str, saved: _Saved) -> None:
    # Write both slots, so that each has an intact copy if a later save is interrupted.
    replace_file(fs, path, _encode(saved) * 2)
