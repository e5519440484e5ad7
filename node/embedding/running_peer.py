"""Starts and stops the parts of one peer: swarm, consensus, content and HTTP APIs.

Each part stops after the parts that use it, so a request never reaches a stopped part.
"""

from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from dataclasses import dataclass, replace

import trio

from node.api.allocator import Allocator
from node.api.store import AsyncContentStore, ContentStore
from node.config import NodeConfig
from node.consensus import Consensus
from node.embedding.clone_search import refuse_clone
from node.embedding.own_membership import OwnMembership, check_not_alone
from node.embedding.stored_peer import StoredPeer
from node.http.backend import Backend
from node.http.services import REST_API, Servers
from node.http.starting import explaining_slow_start
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.store import StoreConnector
from node.kubo.handover import release_unmanaged
from node.kubo.supervisor import ManagedKubo
from node.maintenance.folder_setup import NO_SECRET_WARNING
from node.maintenance.lost_state import member_file_of
from node.member import Member
from node.monitoring.events import Events
from node.peers.absence_note import AbsenceNote
from node.peers.clones import CloneCheck
from node.peers.configured_peers import keep_dialling
from node.peers.go_dials import let_go_dial_first
from node.peers.returning import HistoryUnproven, replace_log
from node.rpc.wire import PROTOCOL_ID
from node.swarm.addresses import SwarmAddresses
from node.swarm.stream_host import SwarmStreams
from node.tracker.ownership.pin_record import has_entries, recorded_index
from raft_over_libp2p.host import PeerSwarm, open_swarm
from raft_over_libp2p.host.limits import MAX_CONNECTIONS
from raft_over_libp2p.raft.single_error import single_error
from raft_over_libp2p.storage.filesystem import RealFileSystem
from raft_over_libp2p.threads import run_in_thread
from raft_over_libp2p.types import ServerID


@dataclass(frozen=True, slots=True)
class RunningPeer:
    """The parts of a running peer."""

    stored: StoredPeer
    backend: Backend
    addresses: SwarmAddresses
    events: Events
    servers: Servers
    membership: OwnMembership
    clone_check: CloneCheck

    async def listen(self, multiaddrs: Sequence[str]) -> None:
        """Listen on ``multiaddrs``, too, and record them for the next start. Raises ``ListenFailed``."""
        cluster = self.stored.config.cluster
        await self.addresses.listen(
            multiaddrs, announced=cluster.announce_multiaddrs, hidden=cluster.no_announce_multiaddrs
        )
        await run_in_thread(self.clone_check.record, self.addresses.listening())


@asynccontextmanager
async def run_peer(
    peer: StoredPeer,
    servers: Servers,
    *,
    max_connections: int = MAX_CONNECTIONS,
    store: ContentStore | AsyncContentStore | None = None,
    allocator: Allocator | None = None,
    join_patience_s: float = 0.0,
) -> AsyncIterator[RunningPeer]:
    """Run ``peer`` until the block ends. A new peer joins its cluster in the background.

    A new peer does not give up before ``join_patience_s``.

    With ``leave_on_shutdown``, the peer leaves its cluster if the block ends without an exception.

    Raises:
        ListenFailed, StorageError: the peer cannot start, or its disk has failed.
        FolderError: the folder is a copy of another peer's, or has a cluster of one but names other peers.
        NodeError: no member added the peer.
        HistoryUnproven: the peer had left its cluster, and now has an empty Raft log. Run it again to rejoin.

    """
    clone_check = await refuse_clone(peer)
    config, own, events = peer.config, peer.identity.peer_id, Events()
    for warning in _warnings(peer, has_store=store is not None):
        events.add("warning", "daemon", warning)
    note = AbsenceNote(RealFileSystem(), config.data_folder)
    record = config.folder.ipfs_pins if store is None else config.folder.store_pins
    dial_s = config.consensus.dial_timeout_s
    async with _replacing_unproven_log(peer), AsyncExitStack() as stack:
        start = stack.enter_async_context
        # The folder is unlocked last. A new process that got it while this one still answered under
        # the peer's ID would take itself for a clone.
        folder_lock = stack.enter_context(ExitStack())
        end_start = await start(explaining_slow_start(servers[REST_API]))
        kubo = await start(ManagedKubo.open(config.ipfs.managed)) if config.ipfs.managed else None
        swarm = await start(
            open_swarm(
                peer.identity,
                peer.secret,
                previous_secret=peer.previous_secret,
                max_connections=max_connections,
                dial_timeout_s=dial_s,
            )
        )
        addresses = SwarmAddresses(
            swarm, peer.peerstore, config.cluster.peerstore, dial_timeout_s=dial_s
        )
        member_file = replace(
            member_file_of(config, str(own)),
            has_left=note.has_left,
            applied_index=lambda: recorded_index(record),
            applied_from_log=lambda name: recorded_index(record, name),
            waits_for_founders=bool(config.founders) and not note.is_emptied(),
        )
        consensus = await start(
            Consensus.open(
                None if note.is_emptied() else peer.first_voters,
                swarm.host,
                config.data_folder,
                config=config.consensus,
                dial=swarm.dial,
                addresses=addresses,
                member_file=member_file,
                serves_rpc=False,
                database=config.data_folder / "pinset",
            )
        )
        consensus._event_log.cancel()  # noqa: SLF001 - the Member below logs these events with names
        folder_lock.push(consensus.take_folder_lock())
        check_not_alone(config, consensus)
        if store is None:
            ipfs = await start(IPFSDaemon.open(config.ipfs, kubo))
        else:
            ipfs = await start(StoreConnector.open_store(store, config.ipfs, own, kubo))
        end_start()

        member = Member(
            swarm, addresses, consensus, ipfs, config, peer.identity, events, allocator=allocator
        )
        _use_relays(swarm, consensus, config)
        membership = OwnMembership(
            peer,
            swarm,
            addresses,
            consensus,
            member.client,
            member.events,
            note,
            member.founders,
            network=member.network,
            join_patience_s=join_patience_s,
        )
        running = RunningPeer(
            peer, member.backend, addresses, member.events, servers, membership, clone_check
        )
        async with _serve(running, member, swarm):
            yield running


def _use_relays(swarm: PeerSwarm, consensus: Consensus, config: NodeConfig) -> None:
    # The swarm runs longer than ``consensus``, whose methods raise an exception once it has stopped.
    raft, trusted = consensus.raft, config.consensus.raft.trusted_peers or frozenset()
    swarm.use_relays(
        lambda peer: peer in trusted or raft.is_member(ServerID(peer)),
        is_relay=config.cluster.enable_relay_hop,
        call_protocols=[PROTOCOL_ID],
    )


@asynccontextmanager
async def _replacing_unproven_log(peer: StoredPeer) -> AsyncIterator[None]:
    try:
        with single_error():
            yield
    except HistoryUnproven as error:
        if error.peer_id == peer.identity.peer_id:  # The caller's block may run other peers.
            await run_in_thread(replace_log, peer.config, error.peer_id)
        raise


def _warnings(peer: StoredPeer, *, has_store: bool) -> Iterator[str]:
    if peer.secret is None:
        yield NO_SECRET_WARNING
    if peer.previous_secret:
        yield (
            "peers with the previous cluster secret can connect, too. Remove "
            "consensus.raft_node.previous_secret, or empty its variable, when all peers have the new one"
        )
    folder = peer.config.folder
    if has_entries(folder.ipfs_pins if has_store else folder.store_pins):
        place = "on its IPFS daemon" if has_store else "in the store of a program"
        yield (
            f"this peer has pinned content {place}, but keeps no pins there now. That content counts "
            "as no copy, and stays there when its pins are removed"
        )


async def _release_former_kubo(config: NodeConfig, events: Events) -> None:
    """Switch fsync on in a repository that this peer no longer manages, and so no longer syncs."""
    if not config.ipfs.managed and (
        warning := await run_in_thread(release_unmanaged, config.folder)
    ):
        events.add("warning", "daemon", warning)


@asynccontextmanager
async def _serve(running: RunningPeer, member: Member, swarm: PeerSwarm) -> AsyncIterator[None]:
    config, backend = running.stored.config, running.backend
    if config.api.is_enabled:
        member.serve_http(running.servers[REST_API])
    # Listen only now that every protocol is served: Go peers ask for the protocols once.
    await running.listen(config.cluster.listen_multiaddrs)
    async with trio.open_nursery() as background:
        async with trio.open_nursery() as serving:
            api_stop = trio.Event()
            for service, server in running.servers.items():
                await serving.start(server.run, service.build(backend, config), api_stop)
            background.start_soon(member.run)
            background.start_soon(_release_former_kubo, config, running.events)
            dial_s = config.consensus.dial_timeout_s
            background.start_soon(
                let_go_dial_first, swarm, SwarmStreams(swarm.host), member.client, dial_s
            )
            configured = (*config.join_multiaddrs, *config.cluster.peer_addresses)
            background.start_soon(keep_dialling, swarm, configured, dial_s)
            background.start_soon(running.membership.run)
            background.start_soon(running.clone_check.keep_recording, running.addresses.listening)
            yield
            member.takeover.is_enabled = False
            backend.watches.close_all()
            api_stop.set()
        await running.membership.stop()
        background.cancel_scope.cancel()
