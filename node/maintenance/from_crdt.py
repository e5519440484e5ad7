"""Converts the folder of a stopped Go peer of a CRDT cluster, in place, into that of a Raft peer.

The pins come from exports, because only Go can read the CRDT store. Invariants:

1. The CRDT store and identity.json are not touched. service.json and the peerstore are copied first.
2. Replacing service.json is the last step. Before it, only Go can start, and the conversion can be
   repeated. After it, only this program can start.
3. The pins that Go made on the IPFS daemon are recorded as those of an earlier history. So a pin that
   the new cluster lacks becomes a leftover, and its content stays.
4. Re-pinning is off. Otherwise the first peer would take over the pins of all that have not joined yet.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from node.config import Folder, NodeConfig, ServiceJSON, load_config
from node.config.file_status import exists
from node.config.folder import read_limited
from node.config.schema import JSONValue
from node.config.sections.consensus import NEW_LEASE_S
from node.errors import FolderError
from node.maintenance import raft_folder
from node.maintenance.export_files import ExportFile
from node.maintenance.folder_setup import check_to_join
from node.maintenance.imported_pins import PinTally, collected
from node.maintenance.state_reset import install, take_over_pins_of_go
from node.migration.go_settings import change_from_go
from node.swarm.addresses import Peerstore
from raft_over_libp2p.storage.filesystem import RealFileSystem, replace_file
from raft_over_libp2p.types import ServerID

COPY_SUFFIX: Final = ".crdt"


@dataclass(frozen=True, slots=True, kw_only=True)
class Role:
    """How a converted peer enters the new cluster."""

    join: tuple[str, ...] = ()
    """Full multiaddrs of members. Without any, the peer founds the cluster."""
    is_non_voter: bool = False
    trusts_all: bool = False
    """Whether the operator accepts that every peer with the secret can change the pins."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Conversion:
    """The result of a conversion or of a dry run."""

    peer_id: ServerID
    tally: PinTally
    config: NodeConfig
    notes: list[str]
    """Warnings, such as the settings that change besides those of the consensus."""


def raft_settings(folder: Folder, role: Role) -> dict[str, JSONValue]:
    """Return the settings that make the CRDT peer in ``folder`` a Raft peer, by their full names.

    Raises:
        FolderError, ConfigError: the peer is no CRDT peer, or cannot have ``role``.

    """
    folder.check_initialised()
    _check_crdt(ServiceJSON.read(folder.service_json), role)
    check_to_join(Peerstore.of(role.join, source="--join"), str(folder.load_identity().peer_id))
    return {
        "consensus.raft.init_peerset": [],
        "consensus.raft.leader_lease_timeout": f"{NEW_LEASE_S}s",
        "consensus.raft_node.bootstrap": not role.join,
        "consensus.raft_node.join_multiaddresses": [*role.join],
        "consensus.raft_node.non_voter": role.is_non_voter,
    }


def convert(
    folder: Folder,
    settings: Mapping[str, JSONValue],
    exports: Sequence[ExportFile],
    *,
    is_rehearsal: bool,
) -> Conversion:
    """Convert the CRDT peer in ``folder``, with its ``raft_settings``.

    A founder gets all pins that are in one of ``exports``.

    Raises:
        NodeError: the folder, a setting or an export cannot be used; Go can still start.
        StorageError: the Go peer is running, or the disk is full or failed.

    """
    own = ServerID(str(folder.load_identity().peer_id))
    service = ServiceJSON.read(folder.service_json)
    notes = list(change_from_go(service))
    if not load_config(folder, {}, settings=settings).cluster.disable_repinning:
        notes.append("cluster.disable_repinning becomes true. Reset it when all peers have joined")
    settings = {**settings, "cluster.disable_repinning": True}
    config = load_config(folder, os.environ, settings=settings)
    if not config.cluster.disable_repinning:
        raise FolderError(
            "CLUSTER_DISABLEREPINNING would move the pins of peers that have not joined yet. Nothing "
            "was changed. Unset it until all peers have joined."
        )
    notes += _notes_on_members(config, own, exports=len(exports))
    data = config.data_folder.absolute()
    raft_folder.check_movable(data)
    with (
        raft_folder.locked(config, only_reads=is_rehearsal),
        raft_folder.workspace(data, only_reads=is_rehearsal) as workspace,
        collected(workspace, [export.pins(config.cluster) for export in exports]) as (pins, tally),
    ):
        if not is_rehearsal:
            new = raft_folder.build(workspace, own, pins if config.is_bootstrapped else None)
            service.update(settings)
            try:
                _keep_copies(config)
                take_over_pins_of_go(folder, own, pins)
                install(config, new)
                _write_without_crdt(service)
            except OSError as error:
                raise FolderError(f"{error}. Fix that, then run the same command again.") from error
    return Conversion(peer_id=own, tally=tally, config=config, notes=notes)


def _notes_on_members(config: NodeConfig, own: ServerID, *, exports: int) -> Iterator[str]:
    """Yield warnings about Raft's members, which a CRDT cluster does not have."""
    others = Peerstore.read(config.cluster.peerstore).without(own).addresses
    if config.is_bootstrapped and others and exports == 1:
        yield (
            f"{config.cluster.peerstore} names other peers, but this peer founds a cluster from one "
            "export. Do that on only one peer, and give all others --join. Otherwise each has a "
            "cluster of its own"
        )
    if config.cluster.leave_on_shutdown:
        yield (
            "cluster.leave_on_shutdown is set, with which Go erases its CRDT store at a stop. From now "
            "on, each stop removes this peer from the members until its next start"
        )


def _check_crdt(service: ServiceJSON, role: Role) -> None:
    crdt = service.table(("consensus", "crdt"))
    if not service.has(("consensus", "crdt")) or service.has(("consensus", "raft")):
        raise FolderError(
            f"{service.path} is not that of a CRDT peer; it may be converted already. Nothing was "
            "changed. For a Go peer with Raft, use `raft-node migrate from-go`."
        )
    trusted = crdt.get("trusted_peers")
    if variable := os.environ.get("CLUSTER_CRDT_TRUSTEDPEERS"):
        trusted = [*variable.split(",")]
    if not (role.trusts_all or (isinstance(trusted, list) and "*" in trusted)):
        raise FolderError(
            "consensus.crdt.trusted_peers lets only some peers change the pins. Under Raft, every peer "
            "with the cluster's secret can join and change them. Nothing was changed. If others know the "
            "secret, change cluster.secret on all peers. Then repeat this with --trust-all."
        )


def _keep_copies(config: NodeConfig) -> None:
    """Back up service.json and the peerstore, so that the operator can undo the conversion to Raft."""
    for file in (config.folder.service_json, config.cluster.peerstore):
        content = read_limited(file) if exists(file) else b""
        replace_file(RealFileSystem(), f"{file}{COPY_SUFFIX}", content)


def _write_without_crdt(service: ServiceJSON) -> None:
    del service.table(("consensus",))["crdt"]
    service.document.pop("datastore", None)
    service.write()
