"""Changes the Raft data of a stopped peer: recovers a cluster, or starts one from a snapshot."""

import os
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from keys.errors import InvalidPeerID
from keys.peer_id import PeerID
from node.config import Folder, NodeConfig, load_config
from node.config.file_status import exists, is_dir
from node.config.folder import ABSENCE_NOTE
from node.errors import FolderError
from node.maintenance.snapshot_file import open_snapshot, saved_by
from node.migration.scratch import check_pinset_space, empty_pinset
from pinstate.errors import MalformedSnapshot
from pinstate.log_op import OpCodec
from pinstate.pin import Pin
from pinstate.pin_protobuf import decode_pin, read_outline
from pinstate.snapshot import read_records
from pinstate.state import PinState
from raft_over_libp2p import limits
from raft_over_libp2p.core.ready import SnapshotMeta
from raft_over_libp2p.errors import CorruptSnapshot, ProposalRefused, StorageError
from raft_over_libp2p.oplog import OpFSM
from raft_over_libp2p.raft.recover_cluster import (
    RecoveredCluster,
    recover_cluster,
    restore_chunks,
)
from raft_over_libp2p.storage.bootstrap import has_existing_state
from raft_over_libp2p.storage.cluster_store import MemberFile
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.storage.filesystem import RealFileSystem
from raft_over_libp2p.storage.interface import SnapshotReader
from raft_over_libp2p.storage.peers_json import read_peers_json
from raft_over_libp2p.storage.progress import snapshot_chunks
from raft_over_libp2p.storage.read_only import ReadOnlyFileSystem
from raft_over_libp2p.storage.recovery import stored_bytes
from raft_over_libp2p.types import Configuration, ServerID


@dataclass(frozen=True, slots=True, kw_only=True)
class Recovery:
    """The result of a recovery, or of its rehearsal."""

    peer_id: ServerID
    data_folder: str
    recovered: RecoveredCluster


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoredPeer:
    """The only voter of a new cluster, and the snapshot that the cluster starts from."""

    peer_id: ServerID
    data_folder: str
    snapshot: SnapshotMeta
    pins: int
    pins_with_expiry: int = 0


def recover(folder: Folder, peers_json: str, *, is_rehearsal: bool) -> Recovery:
    """Replace the members of the cluster by those in the file ``peers_json`` (``recover_cluster``).

    A rehearsal changes nothing.

    Raises:
        FolderError: ``folder`` is not a peer's, or the file is missing or malformed, or gives this peer
            no vote.
        StorageError: the peer is running, its data is damaged, or the disk lacks the space.

    """
    peer_id, config = read_stopped_peer(folder)
    if not is_dir(config.data_folder):
        raise FolderError(f"{config.data_folder} does not exist, so there is nothing to recover.")
    try:
        configuration = read_peers_json(peers_json)
        _check_peer_ids(configuration)
        if configuration.has(peer_id) and not configuration.is_voter(peer_id):
            # No election asks a non-voter, so the recovery would silently discard its newer pins.
            raise FolderError(
                "the file makes this peer a non-voter, and its log may be newer than that of the "
                f"voters. Nothing was changed. Recover only the voters. Then move {config.data_folder} "
                "away and start this peer: it gets the log from the leader."
            )
        with (
            open_data(config, peer_id, only_reads=is_rehearsal) as stores,
            replayed(stores, configuration, is_rehearsal=is_rehearsal) as (recovered, _),
        ):
            if not is_rehearsal:  # A peer that had left is a member now.
                (config.data_folder / ABSENCE_NOTE).unlink(missing_ok=True)
            return Recovery(peer_id=peer_id, data_folder=stores.path, recovered=recovered)
    except ProposalRefused as error:
        raise FolderError(f"{error}. Nothing was changed.") from error


@contextmanager
def replayed(
    stores: DataFolder, configuration: Configuration, *, is_rehearsal: bool
) -> Iterator[tuple[RecoveredCluster, PinState]]:
    """Run ``recover_cluster``. Yield its result, and the pinset after all entries of the log."""
    size_bytes = stored_bytes(stores)
    check_pinset_space(RealFileSystem(), stores.path, size_bytes, "a copy of the pinset")
    with empty_pinset(Path(stores.path, "scratch.tmp"), size_bytes) as empty:
        fsm = OpFSM(empty, OpCodec())
        yield recover_cluster(stores, fsm, configuration, is_rehearsal=is_rehearsal), fsm.state


def restore(folder: Folder, saved: Path) -> RestoredPeer:
    """Start a new cluster of the peer in ``folder`` with the pins in the snapshot ``saved``.

    The snapshot is verified and decoded before anything is changed.

    Raises:
        ConfigError: service.json is malformed.
        FolderError: ``folder`` is not a peer's, or its configuration names other first voters.
        StorageError: the snapshot is damaged, the peer is running or has Raft state already, or the
            disk lacks the space.

    """
    peer_id, config = read_stopped_peer(folder)
    check_no_other_founders(config, peer_id)
    with closing(open_snapshot(saved)) as reader:
        info, data = reader.info, config.data_folder.absolute()
        disk = next(path for path in (data, *data.parents) if exists(path))
        check_pinset_space(RealFileSystem(), str(disk), info.size_bytes, "the snapshot")
        pins = pins_with_expiry = 0
        for _, value in _records(reader):
            pins += 1
            pins_with_expiry += bool(read_outline(value)[0])
    with closing(open_snapshot(saved)) as reader:
        if reader.info != info:
            raise CorruptSnapshot(f"{saved} was replaced while it was read. Nothing was changed.")
        with open_data(config, peer_id) as stores:
            if has_existing_state(stores):
                raise StorageError(
                    f"{data} already contains Raft state. Nothing was changed. A new folder would lack "
                    "the content of this peer's Kubo. So to start a new cluster, run "
                    f"`{folder.command('state cleanup --forget-cluster')}`, and restore here."
                )
            restore_chunks(stores, snapshot_chunks(reader, "copying"), info.meta)
    return RestoredPeer(
        peer_id=peer_id,
        data_folder=str(data),
        snapshot=info.meta,
        pins=pins,
        pins_with_expiry=pins_with_expiry,
    )


def check_no_other_founders(config: NodeConfig, peer_id: ServerID) -> None:
    """Raise ``FolderError`` if other peers are to found the cluster with this one."""
    if others := sorted(set(config.init_peerset) - {peer_id}):
        raise FolderError(
            f"{config.folder.service_json} starts a cluster with {', '.join(others)}, which would "
            "not have the snapshot. Nothing was changed. Create the folder with `raft-node init` "
            "without --peers, and add the other peers when this one is running."
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotContents:
    """What a verified snapshot contains."""

    snapshot_id: str
    snapshot: SnapshotMeta
    saved_by: str
    """The ID of the peer that saved it; empty for a folder."""
    pins: int
    size_bytes: int


def inspect(saved: Path) -> SnapshotContents:
    """Verify and decode the snapshot ``saved``, a file or a folder.

    Raises:
        StorageError: the snapshot is missing or damaged.

    """
    reader = open_snapshot(saved)
    info = reader.info
    return SnapshotContents(
        snapshot_id=info.snapshot_id,
        snapshot=info.meta,
        saved_by=saved_by(reader),
        pins=sum(1 for _ in _records(reader)),
        size_bytes=info.size_bytes,
    )


def saved_pins(saved: Path) -> Iterator[Pin]:
    """Yield the pins in the snapshot ``saved``: those of a small one by CID, others in its own order.

    Raises:
        StorageError: the snapshot is missing or damaged.

    """
    reader = open_snapshot(saved)
    records = _records(reader)
    is_small = reader.size_bytes <= limits.SMALL_SNAPSHOT_BYTES
    for cid, value in sorted(records) if is_small else records:
        yield decode_pin(value, cid)


def _records(reader: SnapshotReader) -> Iterator[tuple[bytes, bytes]]:
    """Yield the CID and the protobuf form of each pin, and close ``reader``."""
    with closing(reader):
        try:
            yield from read_records(snapshot_chunks(reader, "reading"))
        except MalformedSnapshot as error:
            raise CorruptSnapshot(
                f"cannot decode snapshot {reader.info.snapshot_id}: {error}"
            ) from error


def read_stopped_peer(folder: Folder) -> tuple[ServerID, NodeConfig]:
    """Return the ID and configuration of the peer in ``folder``.

    Opening its data folder then fails if the peer is running.
    """
    folder.check_initialised()
    config = load_config(folder, os.environ)
    config.check_no_go_log_elsewhere()
    peer_id = ServerID(str(folder.load_identity().peer_id))
    return peer_id, config


def open_data(config: NodeConfig, peer_id: ServerID, *, only_reads: bool = False) -> DataFolder:
    """Open the Raft folder of a stopped peer, or create it. With ``only_reads``, the disk stays as it is."""
    fs = ReadOnlyFileSystem() if only_reads else RealFileSystem()
    member_file = MemberFile(str(config.folder.member_file))
    return DataFolder.open(config.data_folder, peer_id, fs=fs, member_file=member_file)


def _check_peer_ids(configuration: Configuration) -> None:
    for server in configuration.servers:
        try:
            PeerID.parse(server.id)
        except InvalidPeerID as error:
            raise ProposalRefused(f"{server.id!r} is not a peer ID: {error}") from error
        if server.address != server.id:
            raise ProposalRefused(
                f"the address of {server.id} must be its ID, not {server.address!r}: peers are "
                "found by their IDs, and their multiaddrs are in peerstore"
            )
