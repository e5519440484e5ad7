"""The data folder of a server, with its log, term, vote and snapshots.

::

    cluster.lock       IPFS Cluster's lock, held while the folder is open if service.json exists
    raft.member        says that this server was a member (see ``cluster_store``)
    raft.rescued/      only after raft/ was moved or replaced under a server (see ``rescue``)
    raft/ (0700)       the data folder
      LOCK             held while the folder is open; also prevents this process from opening it twice
      FORMAT           JSON: format version, peer ID, random ID of the folder
      CLUSTER          the ID of the cluster, and when this server may vote
      HISTORY          the ID of the log after a recovery or a restore
      vote             term and vote (see ``vote_store``)
      log/             segments (see ``segment``)
      snapshots/       in Go's layout (see ``snapshot_store``)

When a folder is created, FORMAT is written after ``vote`` and ``log``. If FORMAT is missing, a
crash interrupted the creation, which then starts again. ``snapshots`` is created later.
"""

import json
import os
import shlex
import stat
from collections.abc import Callable, Collection
from contextlib import ExitStack, suppress
from functools import partial
from typing import Final, Self

from raft_over_libp2p import limits
from raft_over_libp2p.core.interfaces import ConfigurationCodec
from raft_over_libp2p.errors import REJOIN_ADVICE, CorruptLog, StorageError
from raft_over_libp2p.storage.bootstrap import (
    bootstrap_cluster,
    finish_bootstrap,
    has_existing_state,
)
from raft_over_libp2p.storage.cluster_store import ClusterFiles, MemberFile
from raft_over_libp2p.storage.filesystem import (
    LOST_AND_FOUND,
    FileSystem,
    RealFileSystem,
    read_file,
    replace_file,
)
from raft_over_libp2p.storage.log_store import SegmentedLog
from raft_over_libp2p.storage.segment import FOLDER_ID_BYTES, segment_number
from raft_over_libp2p.storage.snapshot_store import (
    SNAPSHOTS_RETAINED,
    FileSnapshotStore,
    list_snapshots,
    open_snapshot,
)
from raft_over_libp2p.storage.vote_store import VoteStore
from raft_over_libp2p.types import NO_INDEX, Configuration, Index, ServerID

FORMAT_VERSION: Final = 1
_MAX_FORMAT_BYTES: Final = 4 * limits.KIB
_MADE_BEFORE_FORMAT: Final = frozenset(
    {LOST_AND_FOUND, "LOCK", "FORMAT.tmp", "vote", "vote.tmp", "log"}
)
RESCUED_SUFFIX: Final = ".rescued"


class DataFolder:
    """An open data folder; a context manager. Create it with :meth:`open`.

    Write to ``log`` and ``stable`` from one thread, and use ``snapshots`` from one thread.
    ``log.torn`` is an incomplete batch that was dropped, and ``snapshots.skipped`` are the unusable
    snapshots.
    """

    extra_names: Collection[str] = ()
    """Small files of the program in the folder, which return with it after a deletion (``rescue``).

    No other file is read, because closing one would release the program's POSIX locks on it.
    """

    def __init__(
        self,
        path: str,
        server_id: ServerID,
        log: SegmentedLog,
        stable: VoteStore,
        snapshots: FileSnapshotStore,
        held: ExitStack,
        cluster: ClusterFiles | None = None,
        *,
        fs: FileSystem,
        folder_id: bytes,
    ) -> None:
        self.fs = fs
        self.folder_id = folder_id
        self.path = path
        self.server_id = server_id
        self.log = log
        self.stable = stable
        self.snapshots = snapshots
        self.cluster = cluster
        self._held = held

    @classmethod
    def open(
        cls,
        path: str | os.PathLike[str],
        server_id: ServerID,
        *,
        fs: FileSystem | None = None,
        lock_path: str | None = None,
        segment_bytes: int = limits.SEGMENT_BYTES,
        snapshots_retained: int = SNAPSHOTS_RETAINED,
        entropy: Callable[[int], bytes] = os.urandom,
        member_file: MemberFile | None = None,
    ) -> DataFolder:
        """Open the data folder at ``path``, or create it. The group loses its rights on the folder.

        Args:
            path: the folder, which is named ``raft`` in IPFS Cluster. Its parent must exist.
            server_id: the ID of the server. The folder stores it, and other servers cannot open the
                folder.
            fs: the file system, by default that of the operating system.
            lock_path: an additional lock to hold. The default is ``cluster.lock`` in the parent
                folder if that contains a ``service.json``. This is the lock of a Go daemon. Within
                one process, two open folders must not share this lock, because POSIX locks do not
                exclude the same process.
            segment_bytes: size of new log segments.
            snapshots_retained: number of finished snapshots to keep (``raft_max_snapshots``).
            entropy: the source of the folder's random ID.
            member_file: records that this server was a member; by default ``<path>.member``.

        Raises:
            DataDirLocked: another process uses the folder.
            CorruptLog: the log or the vote is damaged; nothing was changed.
            StorageError: the folder is not a directory, is writable for everybody, has a newer
                format, or belongs to another server, a Go peer or another program. Nothing was
                changed.
            DiskFull: nothing was lost; free some space.
            DurabilityLost: the disk failed.

        """
        path = os.path.abspath(path)  # noqa: PTH100 - paths are text in the FileSystem protocol
        fs = fs or RealFileSystem()
        with ExitStack() as held:
            _check_directory(fs, path)
            _read_format(fs, path, server_id)
            # Take LOCK first. It fails if this process has the folder open. Otherwise opening and
            # closing cluster.lock would release the lock that this process holds on it.
            held.callback(fs.lock(f"{path}/LOCK").close)
            if lock_path is None and fs.exists(f"{_parent(path)}/service.json"):
                lock_path = f"{_parent(path)}/cluster.lock"
            if lock_path is not None:
                held.callback(fs.lock(lock_path, across_programs=True).close)
            folder_id = _read_format(fs, path, server_id)
            if folder_id is None:
                folder_id = entropy(FOLDER_ID_BYTES)
                _make(fs, path, server_id, folder_id)
            _check_complete(fs, path)
            # A volume may stay readable because root owns it. The files in it are private, too.
            if fs.permissions(path) & stat.S_IRWXO:
                fs.make_private(path)
            # Kubernetes gives a group all rights on a volume at each start of a pod (fsGroup).
            if fs.permissions(path) & stat.S_IRWXG:
                fs.take_group_rights(path)
            covered = partial(_covered_index, fs, f"{path}/snapshots")
            log = SegmentedLog(
                fs, f"{path}/log", folder_id, segment_bytes=segment_bytes, covered=covered
            )
            held.callback(log.close)
            stable = VoteStore(fs, path, lambda: log.last_batch)
            held.callback(stable.close)
            if log.last_batch < stable.durable_batch:
                raise CorruptLog(
                    *log.end,
                    f"the log ends after batch {log.last_batch}, but batch "
                    f"{stable.durable_batch} was durable",
                )
            finish_bootstrap(log, stable)
            snapshots = FileSnapshotStore(fs, path, retain=snapshots_retained, holds_newest=True)
            held.callback(snapshots.close)
            cluster = ClusterFiles(fs, path, server_id, member_file, folder_id)
            return cls(
                path,
                server_id,
                log,
                stable,
                snapshots,
                held.pop_all(),
                cluster,
                fs=fs,
                folder_id=folder_id,
            )

    @property
    def is_fresh(self) -> bool:
        """Whether this server was never part of a cluster: no entry, term, vote or snapshot."""
        return not has_existing_state(self)

    def bootstrap(self, configuration: Configuration, codec: ConfigurationCodec) -> None:
        """Write ``configuration`` as the first entry; see ``bootstrap_cluster``."""
        bootstrap_cluster(self, configuration, codec)

    def close(self) -> None:
        """Close the files and release the locks; idempotent."""
        self._held.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def rescued_advice(path: str) -> str:
    """Return what to do about the rescued copy of the folder ``path``."""
    own, rescued = shlex.quote(path), shlex.quote(path + RESCUED_SUFFIX)
    return (
        f"The server has saved its own files in {rescued}. Delete that only to give them up. To "
        f"continue with them, move {own} away if it exists, and then run `mv {rescued} {own}`"
    )


def _covered_index(fs: FileSystem, directory: str) -> Index:
    """Return the index of the newest snapshot in ``directory`` if that is whole, and else 0."""
    with suppress(StorageError):
        for info in list_snapshots(fs, directory)[0]:
            open_snapshot(fs, directory, info).close()
            return info.meta.index
    return NO_INDEX


def _check_directory(fs: FileSystem, path: str) -> None:
    """Create the directory if it does not exist, and check that this server may use it."""
    # ``mv`` puts the copy inside of a folder that is still there.
    if fs.exists(nested := f"{path}/{path.rpartition('/')[2]}{RESCUED_SUFFIX}"):
        raise StorageError(
            f"{path} may lack acknowledged writes. The server's own files are in {nested}, which must "
            f"replace that folder. Move them out of it, move {path} away, and give them its name."
        )
    if fs.exists(path + RESCUED_SUFFIX):
        raise StorageError(
            f"{path} was moved or replaced while its server ran, so it may lack acknowledged writes. "
            + rescued_advice(path)
        )
    if not fs.exists(path):
        fs.mkdir(path)
        fs.sync_directory(_parent(path))
    if not fs.is_directory(path):
        raise StorageError(f"{path} is not a directory; choose another data folder")
    if fs.permissions(path) & stat.S_IWOTH and set(fs.listdir(path)) <= {LOST_AND_FOUND}:
        fs.make_private(path)  # A new volume. Nobody can have changed a file of it.
    if (permissions := fs.permissions(path)) & stat.S_IWOTH:
        raise StorageError(
            f"other users can write to {path} (mode {permissions:04o}); run: chmod 700 {path}"
        )
    # This program creates a directory of that name to prevent a Go peer from starting
    # (storage/go/convert).
    if fs.exists(f"{path}/raft.db") and not fs.is_directory(f"{path}/raft.db"):
        raise StorageError(
            f"{path} contains raft.db, the log of a Go peer. To convert it, stop the Go peer and run: "
            "raft-node migrate from-go"
        )


def _check_complete(fs: FileSystem, path: str) -> None:
    """Refuse a folder without its vote or its log. A snapshot alone lacks acknowledged entries."""
    for name in ("vote", "log"):
        if not fs.exists(f"{path}/{name}"):
            raise CorruptLog(f"{path}/{name}", 0, "it is missing")
    # The first segment is durable before these files are created.
    was_opened = fs.exists(f"{path}/snapshots") or fs.exists(f"{path}/CLUSTER")
    if was_opened and all(segment_number(name) is None for name in fs.listdir(f"{path}/log")):
        raise CorruptLog(f"{path}/log", 0, "all segments are missing")


def _read_format(fs: FileSystem, path: str, server_id: ServerID) -> bytes | None:
    """Check that the folder belongs to ``server_id``, and return its ID, or None for a new folder."""
    format_path = f"{path}/FORMAT"
    if not fs.exists(format_path):
        unknown = sorted(set(fs.listdir(path)) - _MADE_BEFORE_FORMAT)
        if fs.exists(f"{path}/log") and fs.listdir(f"{path}/log"):
            unknown.append("log")
        if unknown:
            raise StorageError(
                f"{path} has no FORMAT file but contains {', '.join(unknown)}, so it is not a data folder "
                "of this program, or the file was lost. Choose an empty folder."
            )
        return None
    peer_id, folder_id = _parse_format(read_file(fs, format_path, _MAX_FORMAT_BYTES), format_path)
    if peer_id != server_id:
        raise StorageError(
            f"{path} belongs to peer {peer_id}, not to {server_id}. "
            "Use the identity of that peer, or another folder."
        )
    return folder_id


def _parse_format(data: bytes, path: str) -> tuple[str, bytes]:
    try:
        values = json.loads(data)
        version, peer_id = values["version"], values["peer_id"]
        folder_id = bytes.fromhex(values["folder_id"])
    except (ValueError, KeyError, TypeError) as error:
        raise StorageError(f"{path} cannot be read ({error!r}). {REJOIN_ADVICE}") from error
    if not isinstance(version, int) or version > FORMAT_VERSION:
        raise StorageError(
            f"{path} states format {version}, and this program supports up to {FORMAT_VERSION}. "
            "Use a newer version of this program."
        )
    if not isinstance(peer_id, str) or len(folder_id) != FOLDER_ID_BYTES:
        raise StorageError(f"{path} lacks a peer ID or folder ID. {REJOIN_ADVICE}")
    return peer_id, folder_id


def _make(fs: FileSystem, path: str, server_id: ServerID, folder_id: bytes) -> None:
    """Create the files of a new folder. Durable on return. FORMAT comes last."""
    if not fs.exists(f"{path}/log"):
        fs.mkdir(f"{path}/log")
    VoteStore.create(fs, path)
    replace_file(fs, f"{path}/FORMAT", encode_format(server_id, folder_id))


def encode_format(server_id: ServerID, folder_id: bytes) -> bytes:
    """Return the contents of ``FORMAT``."""
    values = {"version": FORMAT_VERSION, "peer_id": server_id, "folder_id": folder_id.hex()}
    return (json.dumps(values) + "\n").encode()


def _parent(path: str) -> str:
    return path.rpartition("/")[0] or "/"
