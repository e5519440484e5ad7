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
    from node.content.parts import ContentParts
    from node.content.placement.cordon import Cordon
    from node.content.placement.metric_store import MetricStore
    from node.content.transfer.reads import HeldBlocks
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
    content: ContentParts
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
