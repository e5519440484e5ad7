"""The parts of the peer that the HTTP API uses."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from node.config.settings import APIConfig

if TYPE_CHECKING:
    from node.consensus import Consensus
    from node.content.call_groups import CallGroups
    from node.content.cluster_pins import ClusterPins
    from node.content.duties import Duties
    from node.content.intake import Intake
    from node.content.metric_store import MetricStore
    from node.content.reading import HeldBlocks
    from node.ipfs.daemon import IPFSDaemon
    from node.monitoring.overview import Overview
    from node.monitoring.watches import Watches
    from node.monitoring.write_history import WriteHistory
    from node.peers.directory import Directory
    from node.peers.transfer import LeadershipTransfer
    from node.rpc.client import RpcClient
    from node.tracker.custody import Custody
    from node.tracker.interface import PinTracker


@dataclass(frozen=True, slots=True, kw_only=True)
class Backend:
    """One peer, as the handlers of requests see it."""

    consensus: Consensus
    directory: Directory
    leadership: LeadershipTransfer
    rpc: RpcClient
    pins: ClusterPins
    call_groups: CallGroups
    duties: Duties
    tracker: PinTracker
    custody: Custody | None
    """None if a program stores the content with its own tracker."""
    intake: Intake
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
