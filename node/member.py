"""Builds the parts of one peer in the order of their needs, and runs them.

Each part gets what it uses as arguments, so it can use only the parts that stand before it. Do not reach a
later part through a lambda, or by setting an attribute afterwards: the earlier part would be incomplete for a
while, and a forgotten line would switch off a guard without an error. If two parts need each other, move what
they share into a small object that is built before both.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from operator import attrgetter
from typing import Final, Protocol

import trio

from keys.identity import Identity
from keys.peer_id import PeerID
from node.api.allocator import Allocator
from node.blocks.admission import OfferAdmission
from node.blocks.private_content import PrivateContent, network_of
from node.blocks.serving import block_methods
from node.blocks.sources import BlockSources
from node.config import NodeConfig
from node.consensus import Consensus
from node.consensus.digests import digests_method
from node.consensus.go_turns import GoTurns
from node.consensus.policy import policy_of
from node.consensus.services import VERSION, member_methods, member_streams
from node.content.members.go_services import ContentServices
from node.content.members.member_space import MemberSpace
from node.content.members.member_trackers import MemberTrackers
from node.content.members.status_service import status_methods
from node.content.members.survey_service import unusual_stream
from node.content.members.verify_service import verify_method
from node.content.moves import current_candidates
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
from node.monitoring.condition_monitor import ConditionMonitor
from node.monitoring.connections import relay_report
from node.monitoring.content_overview import ContentSources
from node.monitoring.digest_check import DigestCheck
from node.monitoring.events import Events
from node.monitoring.overview import Overview
from node.monitoring.raft_monitor import RaftMonitor
from node.monitoring.reachability import silent_members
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
from node.peers.takeover import Takeover
from node.peers.transfer import LeadershipTransfer
from node.rpc.client import RpcClient
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID
from node.space.disk_space import DiskSpace
from node.space.ipfs_space import IPFSSpace, account_for
from node.swarm.addresses import SwarmAddresses
from node.swarm.dht import DHT
from node.swarm.floodsub import Floodsub
from node.swarm.mdns import discover
from node.swarm.stream_host import SwarmStreams
from node.tracker.interface import PinTracker
from node.tracker.ownership.temporary_pins import TemporaryPins
from node.tracker.parts import parts_of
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

    def __init__(  # noqa: PLR0915 - one statement for each part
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
        own, folder, peername = consensus.peer_id, config.folder, config.cluster.peername
        dial_timeout_s = config.consensus.dial_timeout_s

        # Calls to the other members, their names, and their addresses.
        self._streams = streams = SwarmStreams(
            swarm.host, swarm.dial, dial_timeout_s=dial_timeout_s
        )
        self.client = client = RpcClient(streams)
        relay = partial(relay_report, swarm)
        consensus.set_client(client)
        consensus.set_relay_report(relay)
        consensus.set_go_turns(go_turns := GoTurns())
        consensus._event_log.cancel()  # noqa: SLF001 - RaftMonitor logs these events with names
        directory = Directory(
            consensus, addresses, client, ipfs, peername=peername, version=VERSION
        )
        self.events = events = Events(directory, earlier=events)
        finder = MemberFinder(consensus, addresses, DHT(swarm, streams, consensus.peers))
        leader_placement = LeaderPlacement(
            consensus,
            client,
            silent_members=lambda: silent_members(consensus.status()),
            name_of=directory.name_of,
            report=partial(events.add, "warning", "raft"),
            relay=relay,
        )
        self.takeover = takeover = Takeover(
            consensus,
            client,
            go_turns,
            name_of=directory.name_of,
            report=partial(events.add, "info", "raft"),
            is_enabled=config.cluster.take_lead_from_go,
        )
        address_sync = AddressSync(
            consensus,
            addresses,
            client,
            is_explicit=bool(config.cluster.announce_multiaddrs),
            report=partial(events.add, "info", "member"),
        )
        self.founders: Founders | None = None
        if config.founders:
            self.founders = Founders(
                consensus,
                Places(RealFileSystem(), config.data_folder, config.founders),
                FounderCalls(swarm, client, dial_timeout_s),
                addresses,
                lambda level, text: events.add(level, "member", text),
            )

        # What this peer stores, and how much space it has.
        account = account_for(ipfs, lambda: space.totals)
        sources = BlockSources(own, consensus.peers, client)
        self.network = network_of(ipfs, config.ipfs.managed)
        private = PrivateContent(self.network, client, streams.connections_to)
        record = folder.store_pins if ipfs.is_store else folder.ipfs_pins
        tracker = tracker or IPFSTracker(
            consensus, ipfs, account, sources, config.tracker, peername=peername, record=record
        )
        parts = parts_of(tracker)
        space = IPFSSpace(ipfs, account, parts, folder.path / _FULL_DISK_FILE)
        managed = config.ipfs.managed if ipfs.is_managed else None
        kubo = (managed.repository, account) if managed else None
        disk = DiskSpace(consensus, (folder.path, config.data_folder), kubo)
        disk.found_full.listen(space.note_full_folder)

        # Which members can take a pin.
        floodsub = Floodsub(
            streams,
            identity,
            TOPIC,
            consensus.peers,
            is_voter=partial(_is_voter, consensus),
            # A metric lasts two intervals, so a late one still comes in time.
            overdue_s=4 / 3 * publishing_interval_s(config.metrics),
        )
        monitor = MetricStore(floodsub, consensus.peers, config.metrics)
        rank = allocator and CustomAllocator(allocator, monitor, directory.name_of).rank
        candidates = partial(
            current_candidates,
            consensus.peers,
            monitor,
            config.metrics.allocate_by,
            rank=rank,
            denied=partial(_denied, private, monitor, own),
        )
        cordon = Cordon(
            own,
            client,
            folder.draining,
            candidates=candidates,
            lifetime_s=config.metrics.disk_metric_ttl_s,
        )
        informer = Informer(
            monitor,
            floodsub,
            ipfs.recent,
            space,
            tracker,
            cordon,
            config.metrics,
            peer_id=own,
            peername=peername,
            durability=ipfs.durability,
            withholds=self.network.withholds,
        )

        # Who holds what, in the whole cluster.
        trackers = MemberTrackers(consensus, tracker, client, space)
        owned_pins = parts.owned_pins
        temporary_pins = TemporaryPins(consensus, owned_pins, ipfs) if owned_pins else None
        content = ContentParts(
            consensus,
            directory,
            monitor,
            client,
            trackers,
            ipfs,
            cordon,
            config.cluster,
            private=private,
            space=space,
            parts=parts,
            candidates=candidates,
            temporary_pins=temporary_pins,
            scratch=folder.path,
        )
        held_blocks = HeldBlocks(consensus, ipfs, account, sources, trackers, directory.name_of)

        # How this peer and its cluster are doing.
        absence = AbsenceNote(RealFileSystem(), config.data_folder)
        digests = DigestCheck(consensus, client, events)
        history = WriteHistory(consensus)
        raft_monitor = RaftMonitor(
            events, heartbeat_timeout_s=config.consensus.raft.heartbeat_timeout_s
        )
        conditions = ConditionMonitor(
            consensus, addresses, events, raft_monitor, tracker, absence, disk
        )
        watches = Watches(consensus, content.status, directory)
        workers = _tasks_of(
            address_sync, temporary_pins, informer, space, disk, digests, history, conditions
        )
        workers += takeover.tasks
        workers += private.tasks(lambda: (peer for peer in consensus.peers() if peer != own))
        tasks = workers + _tasks_of(parts, self.founders, monitor, held_blocks, watches)
        tasks += [ipfs.kubo.task] if ipfs.kubo else []
        overview = Overview(
            consensus,
            directory,
            tracker,
            client,
            raft_monitor,
            events,
            history,
            MemberSpace(trackers),
            has_ipfs=ipfs.is_configured,
            content=ContentSources(content, space, ipfs, parts, cordon, config.cluster),
            disk=disk.report,
            absence=absence,
            founders=self.founders,
            pinsets=digests.reports,
            relay=relay,
            # The restore of a new peer gets its task only when it begins, so a fixed list would lack it.
            member_tasks=lambda: sorted([*tasks, *content.tasks], key=attrgetter("name")),
        )

        # What clients may ask for.
        self.backend = Backend(
            consensus=consensus,
            directory=directory,
            leadership=LeadershipTransfer(consensus, client, takeover),
            rpc=client,
            pins=content.pins,
            content=content,
            trackers=trackers,
            tracker=tracker,
            owned_pins=owned_pins,
            cordon=cordon,
            ipfs=ipfs,
            account=account,
            held_blocks=held_blocks,
            monitor=monitor,
            overview=overview,
            watches=watches,
            history=history,
            config=config.api,
            scratch_folder=folder.path,
            raft_monitor=raft_monitor,
        )

        # What the other members may ask for.
        services = ContentServices(tracker, ipfs, directory, space)
        methods = (
            member_methods(consensus, swarm, addresses, directory.describe_peer, config.consensus)
            | directory.methods()
            | takeover.methods()
            | services.methods()
            | block_methods(ipfs, private, parts.guard)
            | private.methods()
            | OfferAdmission(ipfs, account, sources, folder.path).methods()
            | status_methods(consensus, tracker)
            | verify_method(tracker)
            | cordon.methods()
            | overview.methods()
            | content.counter.methods()
            | content.sizes.methods()
            | content.stored_sizes.methods()
            | content.receivers.methods()
            | content.early_pins.methods()
            | digests_method(consensus)
            | (self.founders.methods() if self.founders else {})
        )
        streaming = (
            services.streams()
            | content.garbage.streams()
            | unusual_stream(consensus, tracker)
            | member_streams(consensus)
        )
        streams.serve(PROTOCOL_ID, RpcServer(methods, policy_of(consensus), streaming).handle)

        # What runs in the background.
        self._runs: list[Callable[[], Awaitable[None]]] = [
            directory.keep_up_to_date,
            finder.run,
            leader_placement.run,
            floodsub.run,
            monitor.run,
            partial(tracker.run, *content.evidence),
            partial(run_all, workers),
            held_blocks.run,
            watches.run,
            content.run,
            partial(raft_monitor.run, consensus.raft),
        ]
        if self.founders:
            self._runs.append(self.founders.run)
            if self.founders.is_new and ipfs.is_configured:
                self._runs.append(content.restore.run)
        if config.cluster.mdns_interval_s:
            self._runs.append(partial(_discover, addresses, finder))

    def serve_http(self, api: APIServer) -> None:
        """Serve ``api`` over libp2p, too."""

        async def serve(stream: RaftStream, peer: PeerID) -> None:
            await api.serve_stream(HTTPStream(stream), str(peer))

        self._streams.serve(HTTP_PROTOCOL, serve)

    async def run(self) -> None:
        """Do the work of a member until cancelled.

        Raises:
            StorageError: the record of the pins on the IPFS daemon cannot be used.

        """
        async with trio.open_nursery() as nursery:
            await nursery.start(self.events.run)
            for run in self._runs:
                nursery.start_soon(run)


class _HasTasks(Protocol):
    @property
    def tasks(self) -> Sequence[BackgroundTask]: ...


def _tasks_of(*parts: _HasTasks | None) -> list[BackgroundTask]:
    return [task for part in parts if part is not None for task in part.tasks]


def _denied(private: PrivateContent, monitor: MetricStore, own: PeerID) -> set[PeerID]:
    """Return the members that get no private content. This peer may be one, and may still plan repairs."""
    is_denied = private.own.kubo == "other" and monitor.is_denied_by_all(own)
    return {own} if is_denied else private.denied()


def _is_voter(consensus: Consensus) -> bool:
    with suppress(ProposalRefused):  # Messages still arrive after consensus has stopped.
        return consensus.raft.configuration().is_voter(consensus.raft.server_id)
    return False


async def _discover(addresses: SwarmAddresses, finder: MemberFinder) -> None:
    # The swarm listens only after the member is built, so the constructor would announce no address.
    await discover(addresses.own_lines(), addresses.listening(), finder.announced)
