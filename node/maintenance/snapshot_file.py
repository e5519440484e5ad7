"""Keep a snapshot in one file: the backup of a cluster.

The file is a tar archive of one folder of ``raft/snapshots``. After ``tar -xf FILE``, the folder can be
given to Python and Go peers::

    <term>-<index>-<unix ms>/meta.json      its description, the peer that saved it, and checksums
    <term>-<index>-<unix ms>/state.bin      its contents

The archive is not compressed, because it contains mostly hashes, which do not get smaller.
"""

import json
import tarfile
from collections.abc import Iterable
from pathlib import Path
from typing import BinaryIO, Final

from fastcrc import crc64

from node.config.file_status import exists, is_file
from node.errors import NodeError
from node.maintenance.whole_file import write_whole_file
from raft_over_libp2p.errors import CorruptSnapshot, RemoteProtocolError, StorageError
from raft_over_libp2p.storage.filesystem import RealFileSystem
from raft_over_libp2p.storage.interface import SnapshotInfo, SnapshotReader
from raft_over_libp2p.storage.progress import snapshot_chunks
from raft_over_libp2p.storage.read_only import ReadOnlyFileSystem
from raft_over_libp2p.storage.snapshot_meta import MAX_META_BYTES, encode_meta, with_checksum
from raft_over_libp2p.storage.snapshot_store import open_snapshot_folder, parse_info
from raft_over_libp2p.storage.space import check_free_space

_BLOCK: Final = tarfile.BLOCKSIZE
_USTAR_LIMIT_BYTES: Final = 8 << 30
"""A POSIX header cannot state this size. GNU tar, bsdtar and Go read the GNU header."""
_SAVED_BY: Final = "SavedBy"
"""A key of ``meta.json`` that Raft peers ignore."""


def archive_parts(info: SnapshotInfo, saved_by: str) -> tuple[bytes, bytes]:
    """Return what precedes and what follows the contents of the snapshot ``info`` in its archive."""
    meta = encode_meta(info).removesuffix(b"}\n")
    meta = with_checksum(meta + f',"{_SAVED_BY}":{json.dumps(saved_by)}}}\n'.encode())
    head = _header(info, "meta.json", len(meta)) + meta + _padding(len(meta))
    end = bytes(2 * _BLOCK)
    return head + _header(info, "state.bin", info.size_bytes), _padding(info.size_bytes) + end


def write_snapshot_file(path: Path, parts: Iterable[bytes], size_bytes: int) -> None:
    """Write ``parts`` to the file ``path``, and verify it. An error leaves an earlier file unchanged.

    Raises:
        NodeError: the file cannot be written.
        DiskFull: its ``size_bytes`` do not fit.
        CorruptSnapshot: ``parts`` are not a complete archive.

    """
    check_free_space(RealFileSystem(), str(path.absolute().parent), size_bytes, "the backup")
    try:
        write_whole_file(path, parts, verify=lambda written: open_snapshot(written).close())
    except OSError as error:
        raise NodeError(f"cannot write {path}: {error.strerror}. No snapshot was saved.") from error


def open_snapshot(path: Path) -> SnapshotReader:
    """Verify and open the snapshot in ``path``: a file as above, or a folder of ``raft/snapshots``.

    Raises:
        CorruptSnapshot: a checksum, the size or the name is wrong.
        StorageError: ``path`` does not contain a snapshot.

    """
    if path.is_fifo() or (str(path) == "-" and not exists(path)):
        raise StorageError(f"{path}: a backup cannot be read from a pipe; write it to a file first")
    if not is_file(path):
        return open_snapshot_folder(ReadOnlyFileSystem(), str(path.absolute()))
    try:
        file = path.open("rb")
    except OSError as error:
        raise StorageError(f"{path}: {error.strerror}") from error
    try:
        return _ArchiveReader(path, file)
    except BaseException:
        file.close()
        raise


def saved_by(reader: SnapshotReader) -> str:
    """Return the ID of the peer that saved the snapshot; empty for a folder."""
    return reader.saved_by if isinstance(reader, _ArchiveReader) else ""


class _ArchiveReader:
    """Reads the contents of a snapshot in an archive. The constructor verifies them."""

    def __init__(self, path: Path, file: BinaryIO) -> None:
        self._path = path
        self._file = file
        folder, size = self._next_header("meta.json")
        if size > MAX_META_BYTES:
            raise CorruptSnapshot(f"{path} is unusable: its meta.json has {size} bytes")
        meta = self._read(size)
        try:
            self.info = parse_info(meta, folder)
        except RemoteProtocolError as error:
            raise CorruptSnapshot(f"{path} is unusable: {error}") from error
        self.saved_by = str(json.loads(meta).get(_SAVED_BY, ""))
        self._read(len(_padding(size)))
        if self._next_header("state.bin") != (folder, self.info.size_bytes):
            raise CorruptSnapshot(f"{path} is unusable: its parts do not belong together")
        self.size_bytes = self.info.size_bytes
        start = file.tell()
        crc = 0
        self._left = self.size_bytes
        for chunk in snapshot_chunks(self, "verifying"):
            crc = crc64.xz(chunk, crc)
        if crc.to_bytes(8, "big") != self.info.checksum:
            raise CorruptSnapshot(
                f"{path} is damaged: its contents have the CRC-64 {crc:016x}, expected "
                f"{self.info.checksum.hex()}"
            )
        file.seek(start)
        self._left = self.size_bytes

    def read(self, max_bytes: int, /) -> bytes:
        data = self._read(min(max_bytes, self._left))
        self._left -= len(data)
        return data

    def close(self) -> None:
        self._file.close()

    def _next_header(self, name: str) -> tuple[str, int]:
        """Return the folder and the size of the next file in the archive, which must be ``name``."""
        try:
            header = tarfile.TarInfo.frombuf(self._read(_BLOCK), "utf-8", "strict")
        except tarfile.HeaderError, UnicodeDecodeError:
            header = tarfile.TarInfo()
        folder, _, found = header.name.rpartition("/")
        if found != name:
            raise CorruptSnapshot(
                f"{self._path} is not a snapshot that `raft-node snapshot save` wrote"
            )
        return folder, header.size

    def _read(self, size: int) -> bytes:
        data = self._file.read(size)
        if len(data) < size:
            raise CorruptSnapshot(f"{self._path} is incomplete")
        return data


def _header(info: SnapshotInfo, name: str, size: int) -> bytes:
    header = tarfile.TarInfo(f"{info.snapshot_id}/{name}")
    header.size = size
    header.mode = 0o600
    header.mtime = int(info.snapshot_id.rpartition("-")[2]) // 1000
    return header.tobuf(tarfile.USTAR_FORMAT if size < _USTAR_LIMIT_BYTES else tarfile.GNU_FORMAT)


def _padding(size: int) -> bytes:
    return bytes(-size % _BLOCK)
