"""Peers of a world that leave and return as daemons do."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import PurePosixPath
from random import Random
from types import SimpleNamespace

import trio

from keys.peer_id import PeerID
from node.embedding.own_membership import OwnMembership
from node.monitoring.connections import link_report
from node.peers.absence_note import Absence, AbsenceNote
from node.peers.join import Joiner
from node.peers.leaving import Departure, leave
from node.peers.returning import HistoryUnproven, Return
from node.rpc.client import RpcClient
from node.rpc.peer_report import PeerReport, encode_report
from raft_over_libp2p.raft.single_error import single_error
from raft_over_libp2p.storage.cluster_store import MemberFile
from tests.support.node.world import FIVE_PEERS, PEERS, World, a_world
from tests.unit.node.peers.join_rig import FakeSwarm, line, serve


class Pods:
    """Starts, stops and crashes the peers of a world."""

    def __init__(self, world: World, nursery: trio.Nursery) -> None:
        self.world = world
        self.told: list[str] = []
        self._nursery = nursery

    def note(self, peer: PeerID) -> AbsenceNote:
        return AbsenceNote(self.world.disks[peer], PurePosixPath("/peer/raft"))

    def drop_cluster_id(self, peer: PeerID) -> None:
        """Make the folder of a stopped peer look as if only Go peers had led."""
        disk = self.world.disks[peer]
        for folder, name in (("/peer/raft", "CLUSTER"), ("/peer", "raft.member")):
            disk.unlink(f"{folder}/{name}")
            disk.sync_directory(folder)

    async def start(self, peer: PeerID, first: list[PeerID] | None = None) -> None:
        async def report(_caller: PeerID, _argument: bytes) -> bytes:
            status = self.world.peers[peer].status()
            is_full, links = status.is_disk_full, link_report(status)
            return encode_report(
                PeerReport(has_ipfs=True, is_disk_full=is_full, leader=None, links=links)
            )

        async def run(task_status: trio.TaskStatus[None]) -> None:
            file = MemberFile("/peer/raft.member", has_left=lambda: self.note(peer).has_left())
            async with self.world.peer(peer, first, member_file=file) as consensus:
                serve(self.world, peer, {"Cluster.Report": report})
                task_status.started()
                await consensus._stopped.wait()

        self.world.swarm.down.discard(peer)
        await self._nursery.start(run)

    async def stop(self, peer: PeerID) -> None:
        await self.world.peers[peer].shutdown()
        self.world.swarm.down.add(peer)

    async def crash(self, peer: PeerID, rng: Random) -> None:
        image = self.world.disks[peer].crash(rng)
        self.world.peers[peer]._is_stopping = True  # No transfer of leadership, and no snapshot.
        await self.stop(peer)
        self.world.disks[peer] = image

    async def leave(self, peer: PeerID) -> Departure:
        client = RpcClient(self.world.swarm.host(peer))
        return await leave(self.world.peers[peer], client, self.note(peer))

    async def join(self, peer: PeerID, member: PeerID) -> None:
        """Let the new ``peer`` ask ``member`` to add it, as a daemon does at its start."""
        config = SimpleNamespace(join_multiaddrs=[line(member)], is_non_voter=False, consensus=None)
        await OwnMembership(
            SimpleNamespace(config=config),
            FakeSwarm(self.world, peer),
            SimpleNamespace(own=["/ip4/127.0.0.9/tcp/9096"]),
            self.world.peers[peer],
            RpcClient(self.world.swarm.host(peer)),
            SimpleNamespace(add=lambda _level, _subject, text: self.told.append(text)),
            self.note(peer),
            network=None,
        ).run()

    async def rejoin(self, peer: PeerID) -> None:
        """Do what ``run_peer`` and its callers do with the note, on a disk in memory."""
        if not self.note(peer).exists:
            return
        consensus, note = self.world.peers[peer], self.note(peer)
        client, is_non_voter = RpcClient(self.world.swarm.host(peer)), note.read().is_non_voter
        joiner = Joiner(
            FakeSwarm(self.world, peer),
            client,
            [line(other) for other in PEERS if other != peer],
            [line(peer).partition("/p2p/")[0]],
            consensus.status,
            self.told.append,
            is_non_voter=is_non_voter,
        )
        if not consensus.peers():
            await joiner.join()
        try:
            with single_error():
                await Return(consensus, client, note, joiner).run()
        except HistoryUnproven:
            with trio.CancelScope(shield=True):
                await self.stop(peer)
                self.world.wipe(peer)
                self.world.disks[peer].sync_directory("/")
                await self.start(peer)
                self.note(peer).write(Absence(is_non_voter=is_non_voter, is_emptied=True))
            await self.rejoin(peer)


@asynccontextmanager
async def running(*members: PeerID) -> AsyncIterator[Pods]:
    with single_error():
        async with a_world(FIVE_PEERS) as world, trio.open_nursery() as nursery:
            pods = Pods(world, nursery)
            for peer in members:
                world.disks[peer].sync_directory("/")
                await pods.start(peer, list(members))
            for peer in members:
                await world.peers[peer].ready(timeout_s=30)
            await trio.sleep(5)  # The cluster's ID becomes final.
            yield pods
            nursery.cancel_scope.cancel()
