"""Replaces the Raft data of a stopped peer: ``state cleanup`` and ``state import``.

Invariants, which also hold after a crash at any step:

1. No Raft data is deleted. The old folder is renamed to a backup, and no backup is ever replaced.
2. While a former member has no Raft data, its member file exists. So the peer neither votes again nor
   founds a second cluster. The exceptions are a cluster's only member, and the operator's explicit wish.
3. An import changes nothing until the whole input is in a durable and verified snapshot.
4. An imported pinset has a new log ID and a new cluster ID. So it begins a new history, in which the
   absence of a pin is no evidence that the pin was removed.

An interrupted command is completed by running it again.
"""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from keys.peer_id import PeerID
from node.config import Folder, NodeConfig
from node.config.file_status import exists
from node.config.folder import PINNED_BY_GO
from node.errors import FolderError
from node.maintenance import raft_folder
from node.maintenance.export_files import ExportFile
from node.maintenance.imported_pins import PinTally, collected
from node.maintenance.lost_state import proof_of_membership, seems_restored
from node.maintenance.recover import check_no_other_founders, open_data, read_stopped_peer
from node.migration.from_go import held_cids
from node.swarm.addresses import Peerstore
from pinstate.state import PinState
from raft_over_libp2p.errors import DataDirLocked, StorageError
from raft_over_libp2p.storage.bootstrap import get_configuration
from raft_over_libp2p.storage.filesystem import RealFileSystem, replace_file
from raft_over_libp2p.storage.go.folder import GoFolder
from raft_over_libp2p.storage.read_only import ReadOnlyFileSystem
from raft_over_libp2p.types import ServerID


@dataclass(frozen=True, slots=True, kw_only=True)
class Reset:
    """What became of the old Raft data."""

    peer_id: ServerID
    backup: Path | None
    """The path of the backup, or None if there was no data."""
    remembers_cluster: bool
    """Whether other peers may continue the old cluster, so that this one must not found a new one."""


def clean_up(
    folder: Folder, *, forgets_cluster: bool, applied_from_log: Callable[[str], int] = lambda _: 0
) -> Reset:
    """Set the Raft data of the peer in ``folder`` aside, also if it is damaged or that of a Go peer.

    With ``forgets_cluster``, the next start is a first start even if the cluster had other members.
    ``applied_from_log`` is that of ``MemberFile``.

    Raises:
        FolderError, ConfigError: ``folder`` is not that of a peer; nothing was changed.
        StorageError: the peer is running, or the disk failed.

    """
    own, config = read_stopped_peer(folder)
    data = config.data_folder.absolute()
    raft_folder.check_movable(data)
    is_restored = not raft_folder.has_files(data) and seems_restored(config)
    remembers = (is_restored or _had_others(config, own, applied_from_log)) and not forgets_cluster
    with raft_folder.locked(config):
        if not remembers:
            _forget_cluster(config, own)
        elif not exists(folder.member_file):
            _mark_as_member(folder)
        return Reset(peer_id=own, backup=raft_folder.set_aside(data), remembers_cluster=remembers)


def import_pins(folder: Folder, export: ExportFile) -> tuple[Reset, PinTally]:
    """Make the peer in ``folder`` the only member of a new cluster with the pins of ``export``.

    Raises:
        NodeError: ``folder`` is not that of a peer, or a pin is malformed; nothing was changed.
        StorageError: the peer is running, or the disk is full or failed.

    """
    own, config = read_stopped_peer(folder)
    data = config.data_folder.absolute()
    raft_folder.check_movable(data)
    had_others = _had_others(config, own)
    if not had_others and not raft_folder.has_files(data):
        check_no_other_founders(config, own)
    with (
        raft_folder.locked(config),
        raft_folder.workspace(data) as workspace,
        collected(workspace, [export.pins(config.cluster)]) as (pinset, tally),
    ):
        new = raft_folder.build(workspace, own, pinset)
        if raft_folder.is_of_go(data):
            take_over_pins_of_go(folder, own, pinset)
        backup = install(config, new)
    return Reset(peer_id=own, backup=backup, remembers_cluster=had_others), tally


def install(config: NodeConfig, new: Path) -> Path | None:
    """Make ``new`` the Raft folder of a locked peer. Return the backup of the old one, if it had one."""
    data = config.data_folder.absolute()
    if raft_folder.has_files(data) or exists(config.folder.member_file):
        _mark_as_member(config.folder)
    backup = raft_folder.set_aside(data)
    raft_folder.rename(new, data)
    return backup


def take_over_pins_of_go(folder: Folder, own: ServerID, pinset: PinState) -> None:
    """Record which CIDs of ``pinset`` the Go peer ``own`` holds.

    The next start adopts them as cluster pins.
    """
    held = held_cids(pinset, PeerID.parse(own).multihash)
    replace_file(RealFileSystem(), f"{folder.path}/{PINNED_BY_GO}", held)


def _had_others(
    config: NodeConfig, own: ServerID, applied_from_log: Callable[[str], int] = lambda _: 0
) -> bool:
    """Tell whether the cluster of the peer ``own`` had other members, or may have had."""
    data, members = config.data_folder.absolute(), tuple[ServerID, ...]()
    try:
        if raft_folder.is_of_go(data):
            with (
                raft_folder.locked(config, only_reads=True),
                GoFolder(ReadOnlyFileSystem(), str(data)) as go,
            ):
                members = go.state.configuration.ids
        elif raft_folder.has_files(data):
            with open_data(config, own, only_reads=True) as stores:
                members = get_configuration(stores).ids
                # The peer has voted, but has no log entries yet.
                if not members and not stores.is_fresh:
                    return True
                # An old copy lacks the members that were added since.
                covered = [info.meta.index for info in stores.snapshots.list()]
                last_index = max([stores.log.last_index(), *covered])
                if stores.cluster and applied_from_log(stores.cluster.log_name) > last_index:
                    return True
    except DataDirLocked:
        raise
    except StorageError:
        return True
    if members:
        return members != (own,)
    return proof_of_membership(config, own) is not None


def _mark_as_member(folder: Folder) -> None:
    """Write a member file that names no cluster, so that it fits the old data and the new."""
    replace_file(RealFileSystem(), str(folder.member_file), [])


def _forget_cluster(config: NodeConfig, own: ServerID) -> None:
    """Remove the evidence of past membership: the member file, and this peer's own entry in the peerstore.

    A missing peerstore is such evidence, too (``seems_restored``).
    """
    stored = Peerstore.read(config.cluster.peerstore)
    try:
        if own in stored.addresses or not exists(config.cluster.peerstore):
            stored.without(own).write(config.cluster.peerstore)
        config.folder.member_file.unlink(missing_ok=True)
    except OSError as error:
        raise FolderError(f"{error}. The Raft data is unchanged.") from error
