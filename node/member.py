"""Connects the parts of one peer to each other, and runs them."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Final

import trio

from keys.identity import Identity
from keys.peer_id import PeerID
from node.api.allocator import Allocator
from node.blocks.serving import block_methods
from node.blocks.sources import BlockSources
from node.config import NodeConfig
from node.consensus import Consensus
from node.consensus.digests import digests_method
from node.consensus.policy import policy_of
from node.consensus.services import VERSION, member_methods, member_streams
from node.content.members.go_services import ContentServices
from node.content.members.member_trackers import MemberTrackers
from node.content.members.status_service import status_methods
from node.content.members.survey_service import unusual_stream
from node.content.members.verify_service import verify_method
from node.content.parts import ContentParts
from node.content.placement.cordon import Cordon
from node.content.placement.custom_allocator import CustomAllocator
from node.content.placement.informer import Informer, publishing_interval_s
from node.content.placement.metric_store import TOPIC, MetricStore
from node.content.transfer.reads import HeldBlocks
from node.http.backend import Backend
from node.http.server.http_stream import HTTP_PROTOCOL, HTTPStream
from node.http.server.server import APIServer
from node.ipfs.daemon import IPFSDaemon
from node.monitoring.block_checks import checks_report
from node.monitoring.condition_monitor import ConditionMonitor
from node.monitoring.content_overview import ContentSources
from node.monitoring.digest_check import DigestCheck
from node.monitoring.disk_space import DiskSpace
from node.monitoring.events import Events
from node.monitoring.ipfs_space import REFRESH_S, IPFSSpace
from node.monitoring.managed_kubo import kubo_report
from node.monitoring.overview import Overview
from node.monitoring.raft_monitor import RaftMonitor
from node.monitoring.reachability import silent_members
from node.monitoring.relayed import relay_report
from node.monitoring.watches import Watches
from node.monitoring.write_history import WriteHistory
from node.peers.absence_note import AbsenceNote
from node.peers.address_sync import AddressSync
from node.peers.directory import Directory
from node.peers.discovery import MemberFinder
from node.peers.founder_calls import FounderCalls
from node.peers.founders import Founders
from node.peers.leader_placement import LeaderPlacement
from node.peers.places import Places
from node.peers.transfer import LeadershipTransfer
from node.rpc.client import RpcClient
from node.rpc.peer_report import ChecksReport
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID
from node.swarm.addresses import SwarmAddresses
from node.swarm.dht import DHT
from node.swarm.floodsub import Floodsub
from node.swarm.mdns import discover
from node.swarm.stream_host import SwarmStreams
from node.tracker.interface import PinTracker
from node.tracker.ownership.temporary_pins import TemporaryPins
from node.tracker.pinning.unpin_evidence import MoveEvidence
from node.tracker.tracker import IPFSTracker
from node.work.task import BackgroundTask, run_all
from raft_over_libp2p.errors import ProposalRefused
from raft_over_libp2p.host.host import PeerSwarm
from raft_over_libp2p.storage.filesystem import RealFileSystem
from raft_over_libp2p.transport.streams import RaftStream

_FULL_DISK_FILE: Final = "ipfs-disk-full"


class Member:
    """One peer of a cluster. Create it before the swarm listens, because Go peers ask only once which
    protocols it serves.
    """

    def __init__(
        self,
        swarm: PeerSwarm,
        addresses: SwarmAddresses,
        consensus: Consensus,
        ipfs: IPFSDaemon,
        config: NodeConfig,
        identity: Identity,
        events: Events,
        *,
        tracker: PinTracker | None = None,
        allocator: Allocator | None = None,
    ) -> None:
        """``tracker`` stores the content; by default it is pinned on the daemon ``ipfs``."""
        self._swarm = swarm
        self._addresses = addresses
        self._consensus = consensus
        self._ipfs = ipfs
        ipfs.scratch_folder = config.folder.path
        self._config = config
        self._events = events
        self._workers: list[BackgroundTask] = []
        """The tasks of the parts that have no ``run`` of their own."""
        self._streams = SwarmStreams(
            swarm.host, swarm.dial, dial_timeout_s=config.consensus.dial_timeout_s
        )
        self.client = RpcClient(self._streams)
        self._relay = partial(relay_report, swarm)
        consensus.set_client(self.client)
        consensus.set_relay_report(self._relay)
        self._build_peers()
        events.names = self._directory
        self.founders = self._founders() if config.founders else None
        self._build_tracker(tracker)
        self._build_placement(identity)
        self._build_content(allocator)
        self._build_monitoring()
        self.backend = self._backend()
        self._serve_rpc()

    def _build_peers(self) -> None:
        consensus, addresses, config = self._consensus, self._addresses, self._config.cluster
        self._directory = Directory(
            consensus, addresses, self.client, self._ipfs, peername=config.peername, version=VERSION
        )
        dht = DHT(self._swarm, self._streams, consensus.peers)
        self._finder = MemberFinder(consensus, addresses, dht)
        self._leader_placement = LeaderPlacement(
            consensus,
            self.client,
            silent_members=lambda: silent_members(consensus.status()),
            name_of=self._directory.name_of,
            report=partial(self._events.add, "warning", "raft"),
            relay=self._relay,
        )
        self._workers += AddressSync(
            consensus,
            addresses,
            self.client,
            is_explicit=bool(config.announce_multiaddrs),
            report=partial(self._events.add, "info", "member"),
        ).tasks

    def _build_tracker(self, tracker: PinTracker | None) -> None:
        consensus, ipfs, config = self._consensus, self._ipfs, self._config
        record = config.folder.store_pins if ipfs.is_store else config.folder.ipfs_pins
        self._sources = sources = BlockSources(consensus.peer_id, consensus.peers, self.client)
        self._tracker = tracker = tracker or IPFSTracker(
            consensus,
            ipfs,
            sources,
            config.tracker,
            peername=config.cluster.peername,
            record=record,
        )
        self._trackers = MemberTrackers(consensus, tracker, self.client, ipfs)
        self._owned_pins = owned = tracker.owned_pins if isinstance(tracker, IPFSTracker) else None
        self._temporary_pins = TemporaryPins(consensus, owned, ipfs) if owned else None
        self._workers += self._temporary_pins.tasks if self._temporary_pins else ()

    def _build_placement(self, identity: Identity) -> None:
        consensus, config = self._consensus, self._config
        self._floodsub = Floodsub(
            self._streams,
            identity,
            TOPIC,
            consensus.peers,
            is_voter=self._is_voter,
            # A metric lasts two intervals, so a late one still comes in time.
            overdue_s=4 / 3 * publishing_interval_s(config.metrics),
        )
        self._monitor = MetricStore(self._floodsub, consensus.peers, config.metrics)
        tracker = self._tracker
        self._space = space = IPFSSpace(
            consensus.peer_id,
            self._trackers,
            self._ipfs,
            flag=config.folder.path / _FULL_DISK_FILE,
            totals=lambda: tracker.sizes.totals if isinstance(tracker, IPFSTracker) else None,
            unstored_pins=lambda: tracker.failures[0] + len(tracker.pinning),
            collects=self._collects_garbage,
        )
        informer = Informer(
            self._monitor,
            self._floodsub,
            self._ipfs.recent.identity,
            partial(space.own_stat, REFRESH_S),
            lambda: self._tracker.queue_length,
            config.metrics,
            peer_id=consensus.peer_id,
            peername=config.cluster.peername,
            is_closed=lambda: space.is_disk_full or self._cordon.is_draining,
            is_full=self._is_full,
            is_measured=lambda: space.is_measured,
        )
        space.on_change = informer.note_space
        self._cordon = Cordon(
            consensus.peer_id,
            self.client,
            config.folder.draining,
            withdraw=informer.withdraw,
            able=lambda: self._content.moves.candidates().able,
            lifetime_s=config.metrics.disk_metric_ttl_s,
        )
        self._workers += *informer.tasks, *self._space.tasks

    def _build_content(self, allocator: Allocator | None) -> None:
        consensus, config, name_of = self._consensus, self._config, self._directory.name_of
        self._content: ContentParts = ContentParts(
            consensus,
            self._directory,
            self._monitor,
            self.client,
            self._trackers,
            self._ipfs,
            self._cordon,
            config.cluster,
            allocate_by=config.metrics.allocate_by,
            rank=allocator and CustomAllocator(allocator, self._monitor, name_of).rank,
            scratch=config.folder.path,
            absences=self._tracker.absences if isinstance(self._tracker, IPFSTracker) else None,
            owned_pins=self._owned_pins,
            temporary_pins=self._temporary_pins,
        )
        self._held_blocks = HeldBlocks(
            consensus, self._ipfs, self._sources, self._trackers, name_of
        )
        self._evidence: list[MoveEvidence] = []
        self._run_tracker = self._tracker.run
        if isinstance(own := self._tracker, IPFSTracker):
            holders, take_back = self._content.holders, self._content.take_back
            decide = take_back.decide if take_back else None
            evidence = MoveEvidence(own.moved_pins, own.owned_pins, own.daemon, holders, decide)
            self._evidence.append(evidence)
            self._run_tracker = partial(own.run, evidence)

    def _build_monitoring(self) -> None:
        consensus, config, events = self._consensus, self._config, self._events
        absence = AbsenceNote(RealFileSystem(), config.data_folder)
        disk = DiskSpace(consensus, (config.folder.path, config.data_folder))
        digests = DigestCheck(consensus, self.client, events)
        self._history = WriteHistory(consensus)
        self._raft_monitor = RaftMonitor(
            events, heartbeat_timeout_s=config.consensus.raft.heartbeat_timeout_s
        )
        conditions = ConditionMonitor(
            consensus,
            self._addresses,
            events,
            is_removed=lambda: self._raft_monitor.is_removed,
            outage=lambda: self._tracker.outage,
            is_joining=lambda: absence.exists,
            disk=disk.report,
        )
        content = ContentSources(
            space=self._space,
            counts=lambda: self._content.counter.counts,
            leftovers=lambda: self._owned_pins.leftover_count if self._owned_pins else None,
            is_draining=lambda: self._cordon.is_draining,
            clock_offsets_s=lambda: self._content.clocks.offsets_s,
            checks=self._checks,
            ipfs_error=lambda: self._ipfs.recent.error or self._tracker.outage,
            gc_obstacle=lambda: self._content.collector.obstacle,
            kubo=partial(kubo_report, self._ipfs.kubo),
            refresh_counts=self._content.counter.refresh,
            repair_after_s=None if config.cluster.follower_mode else config.cluster.repair_after_s,
        )
        self._overview = Overview(
            consensus,
            self._directory,
            self._tracker,
            self.client,
            self._raft_monitor,
            events,
            self._history,
            has_ipfs=self._ipfs.is_configured,
            content=content,
            disk=disk.report,
            is_joining=lambda: absence.exists,
            conflict=lambda: self.founders.conflict if self.founders else "",
            pinsets=digests.reports,
            relay=self._relay,
            member_tasks=self._tasks,
        )
        self._workers += *disk.tasks, *digests.tasks, *self._history.tasks, *conditions.tasks

    def _backend(self) -> Backend:
        consensus, content = self._consensus, self._content
        return Backend(
            consensus=consensus,
            directory=self._directory,
            leadership=LeadershipTransfer(consensus, self.client),
            rpc=self.client,
            pins=content.pins,
            content=content,
            trackers=self._trackers,
            tracker=self._tracker,
            owned_pins=self._owned_pins,
            cordon=self._cordon,
            ipfs=self._ipfs,
            held_blocks=self._held_blocks,
            monitor=self._monitor,
            overview=self._overview,
            watches=Watches(consensus, content.status, self._directory),
            history=self._history,
            config=self._config.api,
            scratch_folder=self._config.folder.path,
            is_removed=lambda: self._raft_monitor.is_removed,
        )

    def _tasks(self) -> list[BackgroundTask]:
        """Return the background tasks of all parts, sorted by name."""
        tasks = [
            *(self._tracker.tasks if isinstance(self._tracker, IPFSTracker) else ()),
            *(self.founders.tasks if self.founders else ()),
            *([self._ipfs.kubo.task] if self._ipfs.kubo else ()),
            *self._evidence,
            *self._content.tasks,
            *self._monitor.tasks,
            *self._held_blocks.tasks,
            *self.backend.watches.tasks,
            *self._workers,
        ]
        return sorted(tasks, key=lambda task: task.name)

    def _founders(self) -> Founders:
        return Founders(
            self._consensus,
            Places(RealFileSystem(), self._config.data_folder, self._config.founders),
            FounderCalls(self._swarm, self.client, self._config.consensus.dial_timeout_s),
            self._addresses,
            lambda level, text: self._events.add(level, "member", text),
        )

    def _is_voter(self) -> bool:
        with suppress(ProposalRefused):  # Messages still arrive after consensus has stopped.
            raft = self._consensus.raft
            return raft.configuration().is_voter(raft.server_id)
        return False

    def _checks(self) -> ChecksReport | None:
        tracker, ipfs = self._tracker, self._ipfs
        if isinstance(tracker, IPFSTracker) and ipfs.is_configured and ipfs.can_verify:
            return checks_report(tracker.damage, tracker.scrub)
        return None

    def _is_full(self) -> bool:
        """Tell whether a lack of space is the only reason why this peer takes no new pins."""
        return self._space.is_full and not (self._cordon.is_draining or self._ipfs.recent.error)

    def _collects_garbage(self) -> bool:
        return self._content.collector.will_collect

    def _serve_rpc(self) -> None:
        consensus, tracker, describe = self._consensus, self._tracker, self._directory.describe_peer
        content = ContentServices(tracker, self._ipfs, self._directory)
        methods = (
            member_methods(
                consensus, self._swarm, self._addresses, describe, self._config.consensus
            )
            | self._directory.methods()
            | content.methods()
            | block_methods(self._ipfs, tracker.guard if isinstance(tracker, IPFSTracker) else None)
            | status_methods(consensus, tracker)
            | verify_method(tracker)
            | self._cordon.methods()
            | self._overview.methods()
            | self._content.counter.methods()
            | self._content.sizes.methods()
            | self._content.stored_sizes.methods()
            | digests_method(consensus)
            | (self.founders.methods() if self.founders else {})
        )
        streams = (
            content.streams()
            | self._content.garbage.streams()
            | unusual_stream(consensus, tracker)
            | member_streams(consensus)
        )
        self._streams.serve(PROTOCOL_ID, RpcServer(methods, policy_of(consensus), streams).handle)

    def serve_http(self, api: APIServer) -> None:
        """Serve ``api`` over libp2p, too."""

        async def serve(stream: RaftStream, _peer: PeerID) -> None:
            await api.serve_stream(HTTPStream(stream))

        self._streams.serve(HTTP_PROTOCOL, serve)

    async def run(self) -> None:
        """Do the work of a member until cancelled.

        Raises:
            StorageError: the record of the pins on the IPFS daemon cannot be used.

        """
        async with trio.open_nursery() as nursery:
            await nursery.start(self._events.run)
            nursery.start_soon(self._directory.keep_up_to_date)
            nursery.start_soon(self._finder.run)
            if self.founders:
                nursery.start_soon(self.founders.run)
                if self.founders.is_new and self._ipfs.is_configured:
                    nursery.start_soon(self._content.restore.run)
            nursery.start_soon(self._leader_placement.run)
            if self._config.cluster.mdns_interval_s:
                listening = self._addresses.listening()
                nursery.start_soon(
                    discover, self._addresses.own_lines(), listening, self._finder.announced
                )
            nursery.start_soon(self._floodsub.run)
            nursery.start_soon(self._monitor.run)
            nursery.start_soon(self._run_tracker)
            nursery.start_soon(run_all, self._workers)
            nursery.start_soon(self._held_blocks.run)
            nursery.start_soon(self.backend.watches.run)
            nursery.start_soon(self._content.run)
            nursery.start_soon(self._raft_monitor.run, self._consensus.raft)
