"""Store snapshots in the layout of Go's FileSnapshotStore, so that a Go peer can use them too.

::

    snapshots/
      <term>-<index>-<unix ms>/       a finished snapshot
        meta.json                     its description (see ``snapshot_meta``)
        state.bin                     its contents
      <term>-<index>-<unix ms>.tmp/   a snapshot that is being written or removed

A snapshot is written in these steps. A crash before step 5 leaves only a ``.tmp`` directory.

1. Write ``state.bin``, and sync it after every ``SNAPSHOT_SYNC_BYTES`` and at its end.
2. Read ``state.bin`` back, and verify its checksum.
3. Write and sync ``meta.json``.
4. Sync the snapshot's directory. Go omits this step.
5. Rename the directory, which removes ``.tmp`` from its name.
6. Sync ``snapshots``. From then on the snapshot survives power loss.
7. Remove the oldest snapshots beyond the configured number.

To remove a snapshot, the store first renames its directory back to ``.tmp`` and syncs that, so a
crash leaves a complete snapshot or none. (Go deletes the files under the final name.) When the
store is opened, it removes all ``.tmp`` directories. overlayfs cannot rename a snapshot of its lower
layer, so that one is deleted as Go does it. A crash may then leave an old snapshot that is unusable.

A snapshot found at start is trusted if its checksum matches, because only synced files get a final
name. The names themselves may not be durable yet, so the store syncs them before anything relies on
the snapshot. A start does not read a very large snapshot, because a state machine with a database
may not need it. No byte of a snapshot is used before its checksum was verified.

Verifying stops when the trio task that waits for it is cancelled (``progress``).
"""

import re
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from itertools import dropwhile
from typing import Final

from fastcrc import crc64

from raft_over_libp2p import limits
from raft_over_libp2p.core.ready import SnapshotMeta
from raft_over_libp2p.deprecation import warn_deprecated
from raft_over_libp2p.errors import (
    REJOIN_ADVICE,
    CorruptSnapshot,
    DiskFull,
    DurabilityLost,
    LocalProtocolError,
    MalformedMessage,
    RemoteProtocolError,
    StorageError,
    TooManyOpenFiles,
)
from raft_over_libp2p.storage.filesystem import (
    LOST_AND_FOUND,
    File,
    FileSystem,
    read_file,
    write_file,
)
from raft_over_libp2p.storage.interface import (
    SkippedSnapshot,
    SnapshotInfo,
    SnapshotStore,
    newest_first,
)
from raft_over_libp2p.storage.progress import Progress
from raft_over_libp2p.storage.snapshot_meta import (
    MAX_META_BYTES,
    encode_meta,
    parse_meta,
    with_checksum,
)
from raft_over_libp2p.storage.space import check_free_space

SNAPSHOTS_RETAINED: Final = 5
"""IPFS Cluster's ``raft_max_snapshots``."""
_META_NAME: Final = "meta.json"
_STATE_NAME: Final = "state.bin"
_TMP_SUFFIX: Final = ".tmp"
_UNFINISHED: Final = re.compile(r"[0-9]+-[0-9]+-[0-9]+\.tmp")
_CHECKSUM_BYTES: Final = 8
_CHECK_CHUNK_BYTES: Final = limits.MIB


class FileSnapshotStore:
    """A ``SnapshotStore`` in the directory ``snapshots`` of ``folder``.

    A thread may write and finish a snapshot while another one uses the store.

    The constructor creates the directory if necessary and removes unfinished snapshots, so no other
    process may write there. ``retain`` is the number of finished snapshots to keep, at least 1. A store that
    ``holds_newest`` keeps that snapshot open until :meth:`close`, so that it survives its deletion.

    Raises:
        DiskFull: there is no space for the directory.
        DurabilityLost: stop this server.

    """

    state_size_ratio = 0.0
    """The space that the state machine needs on this disk for each byte of a snapshot that it decodes."""
    _keeps_reserve = True

    def __init__(
        self,
        fs: FileSystem,
        folder: str,
        *,
        retain: int = SNAPSHOTS_RETAINED,
        holds_newest: bool = False,
    ) -> None:
        if retain < 1:
            raise LocalProtocolError(f"cannot retain {retain} snapshots; retain at least 1")
        self._fs = fs
        self._retain = retain
        self._verified: set[str] = set()
        self._is_removing = threading.Lock()
        self._folder = folder
        self.path = f"{folder}/snapshots"
        self.skipped: tuple[SkippedSnapshot, ...] = ()
        self._holds_newest = holds_newest
        self._held: tuple[SnapshotInfo, File] | None = None
        self._make_directory()
        for name in fs.listdir(self.path):
            if _UNFINISHED.fullmatch(name) and fs.is_directory(f"{self.path}/{name}"):
                _remove_files(fs, f"{self.path}/{name}")
        fs.sync_directory(self.path)

    def _make_directory(self) -> None:
        if not self._fs.exists(self.path):
            self._fs.mkdir(self.path)
            self._fs.sync_directory(self._folder)

    def list(self) -> tuple[SnapshotInfo, ...]:
        is_there = self._fs.exists(self.path)
        found, self.skipped = list_snapshots(self._fs, self.path) if is_there else ((), ())
        return found

    def _hold(self, info: SnapshotInfo) -> None:
        if self._holds_newest and not (self._held and self._held[0] == info):
            self.close()
            self._held = info, self._fs.open_file(f"{self._path(info)}/{_STATE_NAME}")

    def has_newest(self) -> bool:
        """Return False if a file of the newest verified snapshot is gone or cut. Any thread may call this."""
        if (held := self._held) is None:
            return True
        paths = (f"{self._path(held[0])}/{name}" for name in (_STATE_NAME, _META_NAME))
        with suppress(StorageError):  # A newer snapshot may just have closed the file.
            if all(map(self._fs.exists, paths)) and held[1].size() == held[0].size_bytes:
                return True
        self._verified.discard(held[0].snapshot_id)
        return held is not self._held

    def newest_files(self) -> tuple[File, ...]:
        """Return the open contents of the newest verified snapshot, if there is one."""
        return self._held[1:] if self._held else ()

    def newest_meta(self) -> dict[str, bytes]:
        """Return the path and the contents of that snapshot's ``meta.json``."""
        infos = self._held[:1] if self._held else ()
        return {f"{self._path(i)}/{_META_NAME}": with_checksum(encode_meta(i)) for i in infos}

    def close(self) -> None:
        """Close the newest snapshot; idempotent."""
        held, self._held = self._held, None
        if held:
            held[1].close()

    def newest(self) -> SnapshotInfo | None:
        """Deprecated: use :meth:`list`."""
        warn_deprecated("SnapshotStore.newest", "the first item of list()")
        return next(iter(self.list()), None)

    def newest_restorable(self) -> SnapshotInfo | None:
        """Return the newest undamaged snapshot, or None if there are no snapshots.

        ``skipped`` then lists all newer snapshots. The store does not verify again what it has
        written or verified since it was opened. Above ``MAX_SNAPSHOT_VERIFIED_AT_START_BYTES``, it
        checks only the size.

        Raises:
            CorruptSnapshot: all snapshots are damaged; the message names them.
            DurabilityLost: stop this server.

        """
        for info in self.list():
            path = self._path(info)
            try:
                if info.size_bytes > limits.MAX_SNAPSHOT_VERIFIED_AT_START_BYTES:
                    with closing(self._fs.open_file(f"{path}/{_STATE_NAME}")) as file:
                        _check_size(file, info)
                elif info.snapshot_id not in self._verified:
                    self.open(info).close()
            except TooManyOpenFiles:
                raise
            except StorageError as error:
                self.skipped += (SkippedSnapshot(path, str(error)),)
                continue
            self._verified.add(info.snapshot_id)
            self._fs.sync_directory(path)
            with self._is_removing:
                self._hold(info)
            return info
        if self.skipped:
            reasons = "; ".join(f"{each.path}: {each.why}" for each in self.skipped)
            raise CorruptSnapshot(
                f"all snapshots are unusable ({reasons}). Nothing was changed. {REJOIN_ADVICE}"
            )
        return None

    def open(self, info: SnapshotInfo) -> FileSnapshotReader:
        try:
            return open_snapshot(self._fs, self.path, info)
        except CorruptSnapshot:
            self._verified.discard(info.snapshot_id)
            raise

    def is_disk_low(self) -> bool:
        """Tell whether the log may lack the space to grow until its next snapshot is due."""
        needed_bytes = limits.SNAPSHOT_AFTER_LOG_BYTES + limits.RESERVED_DISK_BYTES
        return self._fs.free_bytes(self._folder) < needed_bytes

    @contextmanager
    def without_reserve(self) -> Iterator[None]:
        """Let the snapshots that begin in the block take the space of a log that cannot grow anyway."""
        self._keeps_reserve = False
        try:
            yield
        finally:
            self._keeps_reserve = True

    def make_room(self) -> None:
        """Remove the oldest snapshots until another one fits, but none if that would be in vain.

        The newest verified snapshot stays, and so do all newer ones.
        """
        with self._is_removing:
            stored = self.list()
            older = list(dropwhile(lambda each: each.snapshot_id not in self._verified, stored))[1:]
            if not older:
                return
            # The state may have grown.
            needed_bytes = stored[0].size_bytes * 5 // 4 + limits.KIB
            most_bytes = self._fs.free_bytes(self.path) + sum(each.size_bytes for each in older)
            while older and self._fs.free_bytes(self.path) < needed_bytes <= most_bytes:
                self._remove(older.pop())
                self._fs.sync_directory(self.path)  # A journal may free the space only then.

    def check_space(self, size_bytes: int, *, is_decoded: bool, is_stored: bool = False) -> None:
        """Raise ``DiskFull`` unless a snapshot fits, and with ``is_decoded`` also its state.

        A snapshot that ``is_stored`` needs no further space itself.
        """
        purpose = f"a snapshot of {size_bytes // limits.MIB} MiB"
        needed_bytes = 0 if is_stored else size_bytes
        if is_decoded and self.state_size_ratio:
            purpose = f"the database of {purpose}" if is_stored else f"{purpose} and its database"
            needed_bytes += int(size_bytes * self.state_size_ratio)
        self._make_directory()
        check_free_space(self._fs, self.path, needed_bytes, purpose)

    def create(self, meta: SnapshotMeta, unix_ms: int) -> FileSnapshotSink:
        self._make_directory()  # Somebody may have deleted it to free space.
        while True:
            snapshot_id = f"{meta.term}-{meta.index}-{unix_ms}"
            path = f"{self.path}/{snapshot_id}"
            if not self._fs.exists(path) and not self._fs.exists(path + _TMP_SUFFIX):
                break
            unix_ms += 1
        sink = FileSnapshotSink(self._fs, self.path, snapshot_id, meta, self._finished)
        sink.keeps_reserve = self._keeps_reserve
        return sink

    def _finished(self, info: SnapshotInfo) -> None:
        """Remove the oldest snapshots beyond ``retain``, and a damaged one that ``info`` replaces."""
        self._verified.add(info.snapshot_id)
        # This must not fail a snapshot that is durable. The next snapshot tries again.
        with self._is_removing, suppress(DiskFull, TooManyOpenFiles):
            stored = self.list()
            self._hold(next((each for each in stored if each.snapshot_id in self._verified), info))
            for position, old in enumerate(stored):
                is_replaced = old.meta == info.meta and old.snapshot_id not in self._verified
                # An installed snapshot may sort before those that it replaces.
                if old != info and (position >= self._retain or is_replaced):
                    self._remove(old)

    def _remove(self, info: SnapshotInfo) -> None:
        path = self._path(info)
        try:
            self._fs.rename(path, path + _TMP_SUFFIX)
        except DiskFull, TooManyOpenFiles, DurabilityLost:
            raise
        except StorageError:
            _remove_files(self._fs, path)
        else:
            self._fs.sync_directory(self.path)
            _remove_files(self._fs, path + _TMP_SUFFIX)
        self._verified.discard(info.snapshot_id)

    def _path(self, info: SnapshotInfo) -> str:
        return f"{self.path}/{info.snapshot_id}"


class FileSnapshotSink:
    """A ``SnapshotSink`` that writes files. Create it with ``FileSnapshotStore.create``.

    It calls ``finished`` once the snapshot is durable.
    """

    keeps_reserve = True

    def __init__(
        self,
        fs: FileSystem,
        directory: str,
        snapshot_id: str,
        meta: SnapshotMeta,
        finished: Callable[[SnapshotInfo], None],
    ) -> None:
        self._fs = fs
        self._directory = directory
        self._id = snapshot_id
        self._meta = meta
        self._finished = finished
        self._crc = 0
        self.size_bytes = self._synced_bytes = 0
        self._sealed: SnapshotInfo | None = None
        self._is_over = False
        self._path = f"{directory}/{snapshot_id}{_TMP_SUFFIX}"
        fs.mkdir(self._path)
        try:
            self._file = fs.open_file(f"{self._path}/{_STATE_NAME}", create=True)
        except DiskFull, TooManyOpenFiles:
            fs.rmdir(self._path)
            raise

    def write(self, chunk: bytes) -> None:
        self._check_open()
        if self._sealed is not None:
            raise LocalProtocolError(f"snapshot {self._id} is sealed")
        if self.size_bytes + len(chunk) > limits.MAX_SNAPSHOT_BYTES:
            self.cancel()
            raise StorageError(
                f"snapshot {self._path} exceeds the limit of {limits.MAX_SNAPSHOT_BYTES} bytes"
            )
        try:
            if self.size_bytes - self._synced_bytes >= limits.SNAPSHOT_SYNC_BYTES:
                self._sync_part()
            self._file.pwrite(chunk, self.size_bytes)
        except DiskFull:
            self.cancel()
            raise
        self._crc = crc64.xz(chunk, self._crc)
        self.size_bytes += len(chunk)

    def _sync_part(self) -> None:
        """Sync the data so far. Raise ``DiskFull`` before a large snapshot takes the log's space."""
        self._file.fdatasync()
        self._synced_bytes = self.size_bytes
        is_large = self.keeps_reserve and self.size_bytes > limits.SMALL_SNAPSHOT_BYTES
        if is_large and self._fs.free_bytes(self._path) < limits.RESERVED_DISK_BYTES:
            raise DiskFull(
                f"no space to write more than {self.size_bytes // limits.MIB} MiB of {self._path}: "
                "the log needs the rest of the disk. Free some space and try again."
            )

    def seal(self) -> FileSnapshotReader:
        self._check_open()
        info = self._seal()
        try:
            return FileSnapshotReader(info, self._fs.open_file(f"{self._path}/{_STATE_NAME}"))
        except TooManyOpenFiles:
            self.cancel()
            raise

    def _seal(self) -> SnapshotInfo:
        info = SnapshotInfo(
            snapshot_id=self._id,
            meta=self._meta,
            size_bytes=self.size_bytes,
            checksum=self._crc.to_bytes(_CHECKSUM_BYTES, "big"),
        )
        self._file.fdatasync()
        try:
            _check_content(self._file, info)
            meta = with_checksum(encode_meta(info))
            write_file(self._fs, f"{self._path}/{_META_NAME}", meta)
            self._fs.sync_directory(self._path)
        except DiskFull, TooManyOpenFiles, CorruptSnapshot:
            self.cancel()
            raise
        self._sealed = info
        return info

    def finish(self) -> SnapshotInfo:
        self._check_open()
        info = self._sealed or self._seal()
        try:
            self._fs.rename(self._path, f"{self._directory}/{self._id}")
        except DiskFull:
            self.cancel()
            raise
        self._is_over = True
        self._file.close()
        self._fs.sync_directory(self._directory)
        self._finished(info)
        return info

    def cancel(self) -> None:
        if self._is_over:
            return
        self._is_over = True
        self._file.close()
        _remove_files(self._fs, self._path)

    def _check_open(self) -> None:
        if self._is_over:
            raise LocalProtocolError(f"snapshot {self._id} is finished or cancelled")


class FileSnapshotReader:
    """A ``SnapshotReader`` of a file."""

    def __init__(self, info: SnapshotInfo, file: File) -> None:
        self.info = info
        self.size_bytes = info.size_bytes
        self._file = file
        self._position = 0

    def read(self, max_bytes: int, /) -> bytes:
        wanted = min(max_bytes, self.size_bytes - self._position)
        data = self._file.pread(wanted, self._position)
        if len(data) < wanted:
            raise CorruptSnapshot(
                f"{self._file.path} was truncated from {self.info.size_bytes} to "
                f"{self._position + len(data)} bytes since it was opened"
            )
        self._position += len(data)
        return data

    def close(self) -> None:
        self._file.close()


def check_snapshot_space(
    store: SnapshotStore, size_bytes: int, *, is_decoded: bool, is_stored: bool = False
) -> None:
    """Call :meth:`FileSnapshotStore.check_space`. Other stores fail when they are full."""
    if isinstance(store, FileSnapshotStore):
        store.check_space(size_bytes, is_decoded=is_decoded, is_stored=is_stored)


def is_disk_low(store: SnapshotStore) -> bool:
    """Call :meth:`FileSnapshotStore.is_disk_low`. Other stores do not tell."""
    return isinstance(store, FileSnapshotStore) and store.is_disk_low()


def list_snapshots(
    fs: FileSystem, directory: str
) -> tuple[tuple[SnapshotInfo, ...], tuple[SkippedSnapshot, ...]]:
    """Return the finished snapshots in ``directory``, newest first, and the unreadable ones.

    This changes nothing, so ``directory`` may belong to a Go peer.
    """
    found: list[SnapshotInfo] = []
    skipped: list[SkippedSnapshot] = []
    for name in fs.listdir(directory):
        path = f"{directory}/{name}"
        if name.endswith(_TMP_SUFFIX) or name == LOST_AND_FOUND or not fs.is_directory(path):
            continue
        try:
            found.append(_read_info(fs, path, name))
        except TooManyOpenFiles:
            raise
        except (StorageError, RemoteProtocolError) as error:
            skipped.append(SkippedSnapshot(path, str(error)))
    return newest_first(found), tuple(skipped)


def open_snapshot(fs: FileSystem, directory: str, info: SnapshotInfo) -> FileSnapshotReader:
    """Verify the snapshot ``info`` in ``directory``, which reads all of it, and open it.

    Raises:
        CorruptSnapshot: the size or the checksum does not match.
        StorageError: the snapshot does not exist any more.

    """
    file = fs.open_file(f"{directory}/{info.snapshot_id}/{_STATE_NAME}")
    try:
        _check_content(file, info)
    except BaseException:
        file.close()
        raise
    return FileSnapshotReader(info, file)


def open_snapshot_folder(fs: FileSystem, path: str) -> FileSnapshotReader:
    """Verify and open the snapshot in the folder ``path``, which may be outside a store.

    Raises:
        CorruptSnapshot: the size, the checksum, the name or ``meta.json`` is wrong.
        StorageError: ``path`` does not contain a snapshot.

    """
    directory, _, name = path.rpartition("/")
    try:
        info = _read_info(fs, path, name)
    except RemoteProtocolError as error:
        raise CorruptSnapshot(f"{path} is unusable: {error}") from error
    return open_snapshot(fs, directory, info)


def _read_info(fs: FileSystem, path: str, name: str) -> SnapshotInfo:
    data = read_file(fs, f"{path}/{_META_NAME}", MAX_META_BYTES + 1)
    if len(data) > MAX_META_BYTES:
        raise MalformedMessage(f"its {_META_NAME} exceeds {MAX_META_BYTES} bytes")
    return parse_info(data, name)


def parse_info(data: bytes, name: str) -> SnapshotInfo:
    """Decode the ``meta.json`` of the snapshot in the folder ``name``.

    Raises:
        RemoteProtocolError: it is malformed, or describes another snapshot.

    """
    info = parse_meta(data)
    if info.snapshot_id != name:
        raise MalformedMessage(
            f"its {_META_NAME} describes snapshot {info.snapshot_id}; rename the folder to that"
        )
    if not name.startswith(f"{info.meta.term}-{info.meta.index}-"):
        # Go's meta.json has no checksum, but Go also writes the term and the index into the name.
        raise MalformedMessage(
            f"its {_META_NAME} states entry {info.meta.index} of term {info.meta.term}"
        )
    if info.size_bytes > limits.MAX_SNAPSHOT_BYTES:
        raise MalformedMessage(
            f"its {info.size_bytes} bytes exceed the limit of {limits.MAX_SNAPSHOT_BYTES}"
        )
    return info


def _check_size(file: File, info: SnapshotInfo) -> None:
    if (size := file.size()) != info.size_bytes:
        raise CorruptSnapshot(f"{file.path} has {size} bytes, expected {info.size_bytes}")


def _check_content(file: File, info: SnapshotInfo) -> None:
    """Raise CorruptSnapshot unless ``file`` has the size and the checksum of ``info``."""
    _check_size(file, info)
    crc = 0
    progress = Progress(f"verifying snapshot {info.snapshot_id}", info.size_bytes)
    for offset in range(0, info.size_bytes, _CHECK_CHUNK_BYTES):
        chunk = file.pread(_CHECK_CHUNK_BYTES, offset)
        crc = crc64.xz(chunk, crc)
        progress.advance(len(chunk))
    if crc.to_bytes(_CHECKSUM_BYTES, "big") != info.checksum:
        expected = info.checksum.hex() or "a checksum"
        raise CorruptSnapshot(f"{file.path} has the CRC-64 {crc:016x}, expected {expected}")


def _remove_files(fs: FileSystem, path: str) -> None:
    """Remove an unfinished snapshot. Keep subdirectories, which this program did not create."""
    names = fs.listdir(path)
    files = [name for name in names if not fs.is_directory(f"{path}/{name}")]
    for name in files:
        fs.unlink(f"{path}/{name}")
    if files == names:
        fs.rmdir(path)
