"""Connects the parts of one peer to each other, and runs them."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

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
from node.monitoring.ipfs_space import DISK_FULL, IPFSSpace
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
from node.swarm.addresses import SwarmAddresses, own_addresses
from node.swarm.dht import DHT
from node.swarm.floodsub import Floodsub
from node.swarm.mdns import discover
from node.swarm.stream_host import SwarmStreams
from node.tracker.interface import PinTracker
from node.tracker.ownership.temporary_pins import TemporaryPins
from node.tracker.tracker import IPFSTracker
from node.work.task import BackgroundTask, run_all
from raft_over_libp2p.errors import ProposalRefused
from raft_over_libp2p.host.host import PeerSwarm
from raft_over_libp2p.storage.filesystem import RealFileSystem
from raft_over_libp2p.transport.streams import RaftStream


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
        self._consensus = consensus
        self._addresses = addresses
        self._config = config
        self._events = events
        self._streams = streams = SwarmStreams(
            swarm.host, swarm.dial, dial_timeout_s=config.consensus.dial_timeout_s
        )
        self.client = RpcClient(streams)
        consensus.set_client(self.client)
        relay = partial(relay_report, swarm)
        consensus.set_relay_report(relay)
        peername = config.cluster.peername
        self._address_sync = AddressSync(consensus, addresses, self.client)
        self._directory = Directory(
            consensus, addresses, self.client, ipfs, peername=peername, version=VERSION
        )
        events.names = self._directory
        self._raft_monitor = RaftMonitor(
            events, heartbeat_timeout_s=config.consensus.raft.heartbeat_timeout_s
        )
        self._placement = LeaderPlacement(
            consensus,
            self.client,
            silent_members=lambda: silent_members(consensus.status()),
            name_of=self._directory.name_of,
            report=partial(events.add, "warning", "raft"),
            relay=relay,
        )
        self._finder = MemberFinder(consensus, addresses, DHT(swarm, streams, consensus.peers))
        self._floodsub = Floodsub(
            streams,
            identity,
            TOPIC,
            consensus.peers,
            is_voter=self._is_voter,
            # A metric lasts two intervals, so a late one still comes in time.
            overdue_s=4 / 3 * publishing_interval_s(config.metrics),
        )
        self._monitor = MetricStore(self._floodsub, consensus.peers, config.metrics)
        record = config.folder.store_pins if ipfs.is_store else config.folder.ipfs_pins
        self._tracker = tracker or IPFSTracker(
            consensus, ipfs, config.tracker, peername=peername, record=record
        )
        trackers = MemberTrackers(consensus, self._tracker, self.client, ipfs)
        owned_pins = self._tracker.owned_pins if isinstance(self._tracker, IPFSTracker) else None
        sources = BlockSources(consensus.peer_id, consensus.peers, self.client)
        self._temporary_pins = TemporaryPins(consensus, owned_pins, ipfs) if owned_pins else None
        self._space = IPFSSpace(consensus.peer_id, trackers, ipfs)
        informer = Informer(
            self._monitor,
            self._floodsub,
            ipfs.recent,
            lambda: self._tracker.queue_length,
            config.metrics,
            peer_id=consensus.peer_id,
            peername=peername,
            is_closed=self._is_closed_to_pins,
            on_measured=self._space.note,
        )
        self._cordon = Cordon(
            consensus.peer_id,
            self.client,
            config.folder.draining,
            withdraw=informer.withdraw,
            able=lambda: self._content.moves.candidates().able,
            lifetime_s=config.metrics.disk_metric_ttl_s,
        )
        self._content = content = ContentParts(
            consensus,
            self._directory,
            self._monitor,
            self.client,
            trackers,
            ipfs,
            self._cordon,
            config.cluster,
            allocate_by=config.metrics.allocate_by,
            rank=allocator
            and CustomAllocator(allocator, self._monitor, self._directory.name_of).rank,
            scratch=config.folder.path,
            owned_pins=owned_pins,
            temporary_pins=self._temporary_pins,
        )
        if isinstance(self._tracker, IPFSTracker):
            self._tracker.rely_on(content.holders)
            self._tracker.heal_from(sources)
        absence = AbsenceNote(RealFileSystem(), config.data_folder)
        self._disk = DiskSpace(consensus, (config.folder.path, config.data_folder))
        digests = DigestCheck(consensus, self.client, events)
        self._condition_monitor = ConditionMonitor(
            consensus,
            addresses,
            events,
            is_removed=lambda: self._raft_monitor.is_removed,
            outage=lambda: self._tracker.outage,
            is_joining=lambda: absence.exists,
            disk=self._disk.report,
        )
        history = WriteHistory(consensus)
        overview = Overview(
            consensus,
            self._directory,
            self._tracker,
            self.client,
            raft_monitor=self._raft_monitor,
            events=events,
            history=history,
            member_tasks=self._tasks,
            has_ipfs=ipfs.is_configured,
            is_joining=lambda: absence.exists,
            disk=self._disk.report,
            pinsets=digests.reports,
            relay=relay,
            conflict=lambda: self.founders.conflict if self.founders else "",
            content=ContentSources(
                counts=lambda: content.counter.counts,
                leftovers=lambda: owned_pins.leftover_count if owned_pins else None,
                is_draining=lambda: self._cordon.is_draining,
                clock_offsets_s=lambda: content.clocks.offsets_s,
                space=self._space,
                checks=self._checks,
                ipfs_error=lambda: ipfs.recent.error,
                refresh_space=self._space.refresh,
                refresh_counts=content.counter.refresh,
                repair_after_s=None
                if config.cluster.follower_mode
                else config.cluster.repair_after_s,
            ),
        )
        self.backend = Backend(
            consensus=consensus,
            directory=self._directory,
            leadership=LeadershipTransfer(consensus, self.client),
            rpc=self.client,
            pins=content.pins,
            status=content.status,
            outcomes=content.outcomes,
            moves=content.moves,
            uploads=content.uploads,
            garbage=content.garbage,
            drain=content.drain,
            repair=content.repair,
            repinning=content.repinning,
            restore=content.restore,
            trackers=trackers,
            tracker=self._tracker,
            owned_pins=owned_pins,
            cordon=self._cordon,
            ipfs=ipfs,
            held_blocks=HeldBlocks(consensus, ipfs, sources, trackers, self._directory.name_of),
            monitor=self._monitor,
            overview=overview,
            watches=Watches(consensus, content.status, self._directory),
            history=history,
            config=config.api,
            scratch_folder=config.folder.path,
            is_removed=lambda: self._raft_monitor.is_removed,
        )
        self._workers = *informer.tasks, *history.tasks, *self._space.tasks, *digests.tasks
        """The tasks of the parts that have no ``run`` of their own."""
        self.founders = self._founders() if config.founders else None
        self._serve_rpc()

    def _tasks(self) -> list[BackgroundTask]:
        """Return the background tasks of all parts, sorted by name."""
        tasks = [
            *(self._tracker.tasks if isinstance(self._tracker, IPFSTracker) else ()),
            *(self._temporary_pins.tasks if self._temporary_pins else ()),
            *self._content.tasks,
            *self._monitor.tasks,
            *self._disk.tasks,
            *self._condition_monitor.tasks,
            *self.backend.held_blocks.tasks,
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
        tracker, ipfs = self._tracker, self.backend.ipfs
        if isinstance(tracker, IPFSTracker) and ipfs.is_configured and ipfs.can_verify:
            return checks_report(tracker.damage, tracker.scrub)
        return None

    def _is_closed_to_pins(self) -> bool:
        is_full = self._space.why_full(self._consensus.peer_id) == DISK_FULL
        return is_full or self._cordon.is_draining

    def _serve_rpc(self) -> None:
        backend = self.backend
        content = ContentServices(backend.tracker, backend.ipfs, backend.directory)
        methods = (
            member_methods(
                backend.consensus,
                self._swarm,
                self._addresses,
                backend.directory.describe_peer,
                self._config.consensus,
            )
            | self._directory.methods()
            | content.methods()
            | block_methods(backend.ipfs)
            | status_methods(backend.consensus, backend.tracker)
            | verify_method(backend.tracker)
            | self._cordon.methods()
            | backend.overview.methods()
            | self._content.counter.methods()
            | self._content.sizes.methods()
            | digests_method(backend.consensus)
            | (self.founders.methods() if self.founders else {})
        )
        server = RpcServer(
            methods,
            policy_of(backend.consensus),
            content.streams()
            | self._content.garbage.streams()
            | unusual_stream(backend.consensus, backend.tracker)
            | member_streams(backend.consensus),
        )
        self._streams.serve(PROTOCOL_ID, server.handle)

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
                if self.founders.is_new and self.backend.ipfs.is_configured:
                    nursery.start_soon(self._content.restore.run)
            nursery.start_soon(self._placement.run)
            if self._config.cluster.mdns_interval_s:
                listening = own_addresses((), map(str, self._swarm.listen_addrs))
                nursery.start_soon(
                    discover, self._addresses.own_lines(), listening, self._finder.announced
                )
            nursery.start_soon(self._floodsub.run)
            nursery.start_soon(self._monitor.run)
            nursery.start_soon(self._tracker.run)
            if self._temporary_pins:
                nursery.start_soon(self._temporary_pins.run)
            nursery.start_soon(run_all, self._workers)
            nursery.start_soon(self.backend.held_blocks.run)
            nursery.start_soon(self.backend.watches.run)
            nursery.start_soon(self._disk.run)
            nursery.start_soon(self._content.run)
            nursery.start_soon(self._raft_monitor.run, self._consensus.raft)
            nursery.start_soon(self._condition_monitor.run)
            nursery.start_soon(
                partial(
                    self._address_sync.run,
                    is_explicit=bool(self._config.cluster.announce_multiaddrs),
                    report=partial(self._events.add, "info", "member"),
                )
            )
