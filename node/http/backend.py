"""The parts of the peer that the HTTP API uses."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from node.config.settings import APIConfig

if TYPE_CHECKING:
    from node.consensus import Consensus
    from node.content.cluster_pins import ClusterPins
    from node.content.members.member_trackers import MemberTrackers
    from node.content.moves import Moves
    from node.content.placement.cordon import Cordon
    from node.content.placement.metric_store import MetricStore
    from node.content.replication.drain import Drain
    from node.content.replication.manual_repair import Repair
    from node.content.replication.peer_restore import PeerRestore
    from node.content.replication.repinning import Repinning
    from node.content.status.cluster_status import ClusterStatus
    from node.content.status.pinning_service_status import Outcomes
    from node.content.transfer.reads import HeldBlocks
    from node.content.transfer.uploads import Uploads
    from node.content.upkeep.garbage_collection import GarbageCollection
    from node.ipfs.daemon import IPFSDaemon
    from node.monitoring.overview import Overview
    from node.monitoring.watches import Watches
    from node.monitoring.write_history import WriteHistory
    from node.peers.directory import Directory
    from node.peers.transfer import LeadershipTransfer
    from node.rpc.client import RpcClient
    from node.tracker.interface import PinTracker
    from node.tracker.ownership.owned_pins import OwnedPins


@dataclass(frozen=True, slots=True, kw_only=True)
class Backend:
    """One peer, as the handlers of requests see it."""

    consensus: Consensus
    directory: Directory
    leadership: LeadershipTransfer
    rpc: RpcClient
    pins: ClusterPins
    status: ClusterStatus
    outcomes: Outcomes
    moves: Moves
    uploads: Uploads
    garbage: GarbageCollection
    drain: Drain
    repair: Repair
    repinning: Repinning
    restore: PeerRestore
    trackers: MemberTrackers
    tracker: PinTracker
    owned_pins: OwnedPins | None
    """None if a program stores the content with its own tracker."""
    cordon: Cordon
    ipfs: IPFSDaemon
    held_blocks: HeldBlocks
    monitor: MetricStore
    overview: Overview
    watches: Watches
    history: WriteHistory
    config: APIConfig
    scratch_folder: Path
    """Takes temporary files that can be as large as the pinset."""
    is_removed: Callable[[], bool]
    """Tells whether this peer was removed from its cluster."""
