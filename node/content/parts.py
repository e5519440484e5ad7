"""Builds each part of this package once, and gives it what it uses."""

import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import trio

from node.blocks.private_content import PrivateContent
from node.config.folder import Folder
from node.config.settings import ClusterConfig
from node.consensus import Consensus
from node.consensus.pin_writes import may_go_lead
from node.content.cluster_pins import ClusterPins
from node.content.counts.counter import CopyCounter
from node.content.counts.repair_queue import RepairQueue
from node.content.members.clocks import Clocks
from node.content.members.holders import Holders
from node.content.members.member_trackers import MemberTrackers
from node.content.members.pin_sizes import PinSizes
from node.content.members.receivers import Receivers
from node.content.members.stored_sizes import StoredSizes
from node.content.moves import Moves
from node.content.placement.cordon import Cordon
from node.content.placement.metric_store import MetricStore
from node.content.placement.planner import Candidates
from node.content.replication.automatic_repair import AutomaticRepair
from node.content.replication.drain import Drain
from node.content.replication.drain_verification import DrainVerification
from node.content.replication.manual_repair import Repair
from node.content.replication.peer_restore import PeerRestore
from node.content.replication.rebalance import Rebalance
from node.content.replication.reconciler import Reconciler
from node.content.replication.repinning import Repinning
from node.content.replication.take_back import TakeBack
from node.content.replication.unfinished_moves import UnfinishedMoves
from node.content.status.cluster_status import ClusterStatus
from node.content.status.pinning_service_status import Outcomes
from node.content.status.surveyor import Surveyor
from node.content.sweeper import Sweeper
from node.content.transfer.block_pushes import BlockPushes
from node.content.transfer.delivery import Delivery
from node.content.transfer.early_pins import EarlyPins
from node.content.transfer.upload_room import UploadRoom
from node.content.transfer.uploads import Uploads
from node.content.upkeep.expiry import Expiry
from node.content.upkeep.garbage_collection import GarbageCollection
from node.content.upkeep.ipfs_connections import ipfs_connections
from node.content.upkeep.pin_retries import pin_retries
from node.ipfs.daemon import IPFSDaemon
from node.peers.directory import Directory
from node.pinset.pin_clock import PinClock
from node.rpc.client import RpcClient
from node.rpc.errors import CALL_FAILED
from node.space.automatic_collection import AutomaticCollection
from node.space.ipfs_space import IPFSSpace
from node.tracker.ownership.temporary_pins import TemporaryPins
from node.tracker.parts import TrackerParts
from node.work.call_groups import CallGroups
from node.work.task import BackgroundTask, run_all


class ContentParts:
    """The parts of one member. ``Member`` hands them to the APIs."""

    def __init__(
        self,
        consensus: Consensus,
        directory: Directory,
        monitor: MetricStore,
        client: RpcClient,
        trackers: MemberTrackers,
        ipfs: IPFSDaemon,
        cordon: Cordon,
        config: ClusterConfig,
        *,
        private: PrivateContent,
        space: IPFSSpace,
        parts: TrackerParts,
        candidates: Callable[[], Candidates],
        temporary_pins: TemporaryPins | None = None,
        scratch: Path | None = None,
        clock: Callable[[], int] = time.time_ns,
    ) -> None:
        """``scratch`` is the peer's folder."""
        owned_pins, may_write = parts.owned_pins, not config.follower_mode
        interval_s = config.state_sync_interval_s

        self.holders = holders = Holders(consensus, trackers)
        pin_clock = parts.pin_clock or PinClock(clock)
        self.clocks = Clocks(consensus, trackers, pin_clock)
        self.sizes = PinSizes(consensus, client, ipfs, space)
        self.stored_sizes = stored_sizes = StoredSizes(consensus, client, parts.sizes)
        self.receivers = receivers = Receivers(consensus, client, ipfs, space, parts.guard, scratch)
        self.surveyor = surveyor = Surveyor(
            consensus, directory, trackers, folder=scratch, clock=clock
        )
        self.status = status = ClusterStatus(
            consensus, trackers, holders, self.sizes, surveyor, ipfs
        )
        self.outcomes = Outcomes(status, surveyor)
        queue = RepairQueue(consensus, config.repair_after_s, scratch) if may_write else None

        self.moves = moves = Moves(consensus, holders, candidates, partial(may_go_lead, consensus))
        self.counter = CopyCounter(
            consensus,
            trackers,
            client,
            scratch=scratch,
            repair_queue=queue,
            candidates=candidates,
            clock=pin_clock,
        )

        self.upload_room = room = UploadRoom(
            consensus.peer_id, ipfs, space.account, client, candidates, directory.name_of
        )
        self.pins = pins = ClusterPins(
            consensus,
            moves,
            self.clocks,
            ipfs,
            temporary_pins,
            room.members_with_blocks,
            is_follower=not may_write,
            may_have_go_member=directory.may_have_go_member,
        )
        self.garbage = GarbageCollection(
            consensus, directory, client, ipfs, space.account, surveyor, trackers
        )
        self.collector = AutomaticCollection(
            consensus,
            directory,
            monitor.full_peers,
            space,
            owned_pins,
            ipfs,
            self.garbage,
            watermark=config.gc_watermark,
            marker=Folder(scratch).collected if scratch else None,
        )
        self.call_groups = groups = CallGroups(CALL_FAILED)
        delivery = partial(
            Delivery, consensus.peer_id, trackers, ipfs, client, directory, groups, private
        )
        self.early_pins = early_pins = EarlyPins(consensus, client, ipfs, parts.upload_pins)
        self.uploads = Uploads(
            consensus,
            pins,
            moves,
            trackers,
            parts.upload_pins,
            ipfs,
            space.account,
            groups,
            delivery,
            early_pins,
        )
        pushes = BlockPushes(
            consensus,
            trackers,
            ipfs,
            directory,
            private,
            delivery,
            self.counter,
            parts.kills_daemon,
            config.pin_recover_interval_s,
        )

        reconciler = Reconciler(
            consensus, moves, holders, trackers, surveyor, stored_sizes, receivers
        )
        sweeper = Sweeper(consensus, pins, directory, monitor, interval_s)
        self.repair = Repair(pins, status, reconciler)
        verification = partial(DrainVerification, holders, trackers, scratch)
        self.drain = Drain(consensus, pins, status, reconciler, cordon, verification)
        self.rebalance = Rebalance(
            consensus,
            pins,
            status,
            reconciler,
            trackers,
            stored_sizes,
            receivers,
            directory,
            scratch,
        )
        repins = may_write and not config.disable_repinning
        self.repinning = Repinning(
            consensus, pins, trackers, reconciler, sweeper, is_enabled=repins
        )
        repairs = may_write and bool(config.repair_after_s)
        self.restore = PeerRestore(
            consensus, pins, reconciler, sweeper, parts.tracker, repairs=repairs
        )
        self.take_back: TakeBack | None = None
        if may_write and owned_pins and parts.absences:
            self.take_back = TakeBack(
                consensus.peer_id,
                reconciler,
                parts.absences,
                owned_pins,
                ipfs,
                cordon,
                self.counter,
            )
        self.evidence = parts.evidence(holders, self.take_back.decide if self.take_back else None)
        """The tracker runs these tasks, because they need its record to be open."""

        self._unfinished_moves: UnfinishedMoves | None = None
        self._workers = [
            *self.clocks.tasks,
            *pushes.tasks,
            *early_pins.tasks,
            *self.collector.tasks,
            *self.repinning.tasks,
            pin_retries(consensus, parts, config.pin_recover_interval_s),
            ipfs_connections(consensus, directory, ipfs),
        ]
        if queue is not None:
            self._unfinished_moves = UnfinishedMoves(consensus, pins, reconciler, interval_s)
            self._workers += self._unfinished_moves.tasks
            self._workers += Expiry(consensus, pins, moves, self.clocks, sweeper, ipfs).tasks
            self._workers += AutomaticRepair(
                consensus, pins, reconciler, monitor, queue, interval_s
            ).tasks

    @property
    def tasks(self) -> tuple[BackgroundTask, ...]:
        """The background tasks of all parts."""
        return *self._workers, *self.counter.tasks, *self.restore.tasks, *self.evidence

    async def run(self) -> None:
        """Run the parts until cancelled, except ``restore`` and ``evidence``."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.call_groups.run)
            nursery.start_soon(self.counter.run)
            if self._unfinished_moves:
                nursery.start_soon(self._unfinished_moves.follow_pinset)
            await run_all(self._workers)
