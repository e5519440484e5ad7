"""Three peers in one process on real sockets, and attackers that have the cluster secret."""

import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath

import trio
from libp2p.abc import IMuxedStream
from libp2p.peer.id import ID
from libp2p.stream_muxer.exceptions import MuxedConnUnavailable, MuxedStreamError
from multiaddr import Multiaddr

from keys.cluster_secret import ClusterSecret
from keys.identity import Identity
from keys.peer_id import PeerID
from node.consensus import Consensus
from node.consensus.services import cluster_methods, consensus_methods
from node.consensus_config import ConsensusConfig
from node.rpc.client import RpcClient
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID
from node.swarm.dht import DHT
from node.swarm.stream_host import SwarmStreams
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.host.host import PeerSwarm, open_swarm
from raft_over_libp2p.transport.libp2p_transport import Libp2pTransport
from raft_over_libp2p.transport.negotiation import preamble
from tests.support.node.fake_content import FakeContent
from tests.support.raft.fake_filesystem import FakeFileSystem
from tests.support.waiting import eventually

LOOPBACK = Multiaddr("/ip4/127.0.0.1/tcp/0")
RAFT = preamble("/raft/1.0.0/rpc")
RPC = preamble(PROTOCOL_ID)
_PEERS = [Identity(bytes([n]) * 32) for n in (1, 2, 3)]
_REMOVED = Identity(bytes([4]) * 32)
_STRANGER = Identity(bytes([5]) * 32)
_TIMING = RaftConfig(heartbeat_timeout_s=2.0, election_timeout_s=2.0, leader_lease_timeout_s=1.5)
"""Twice the defaults, because attackers and victims share one event loop on a busy machine."""
_PATIENCE_S = 20.0
"""Timeout that only an overloaded machine reaches."""
_WRITE_S = 0.5
_SLOWEST_WRITE_S = 1.5
"""Writes may always take this long on a busy machine. An election starts after about twice the time."""
_MOST_MORE_BYTES = 256 * 1024 * 1024
"""Largest growth of the process's memory in one attack, including the attacker's own memory."""

Attack = Callable[["World"], Awaitable[None]]


@dataclass
class Victim:
    """A peer of the attacked cluster."""

    swarm: PeerSwarm
    transport: Libp2pTransport
    consensus: Consensus
    dht: DHT

    @property
    def id(self) -> PeerID:
        return self.swarm.peer_id

    @property
    def open_streams(self) -> int:
        """Number of streams on all connections of this peer."""
        connections = self.swarm.host.get_network().get_connections()
        return sum(len(connection.muxed_conn._streams) for connection in connections)


@dataclass
class World:
    """The attacked cluster, and the hosts of its attackers."""

    victims: list[Victim]
    secret: ClusterSecret
    _numbers: int = field(default=0)

    @property
    def leader(self) -> Victim:
        leader = self.victims[0].consensus.leader()
        [found] = [victim for victim in self.victims if victim.id == leader]
        return found

    @property
    def followers(self) -> list[Victim]:
        return [victim for victim in self.victims if victim is not self.leader]

    @property
    def standing(self) -> tuple[PeerID, int]:
        """The leader, and the largest term of any peer."""
        terms = [victim.consensus.status().core.term for victim in self.victims]
        return self.leader.id, max(terms)

    @asynccontextmanager
    async def stranger(self) -> AsyncIterator[PeerSwarm]:
        """Yield the host of a nonmember that has the cluster secret and is connected to all peers."""
        async with self._attacker(_STRANGER) as swarm:
            yield swarm

    @asynccontextmanager
    async def removed_member(self) -> AsyncIterator[PeerSwarm]:
        """Yield the host of the removed member, connected to all peers."""
        async with self._attacker(_REMOVED) as swarm:
            yield swarm

    @asynccontextmanager
    async def _attacker(self, identity: Identity) -> AsyncIterator[PeerSwarm]:
        async with open_swarm(identity, self.secret, [LOOPBACK]) as swarm:
            for victim in self.victims:
                await swarm.connect(victim.id, victim.swarm.listen_addrs)
            yield swarm

    async def write(self) -> float:
        """Pin a CID on the leader, and return how long it took."""
        self._numbers += 1
        began = time.perf_counter()
        with trio.fail_after(_PATIENCE_S):
            await self.leader.consensus.log_pin(_pin(self._numbers), timeout_s=_PATIENCE_S)
        return time.perf_counter() - began

    async def writes(self, count: int) -> float:
        """Write ``count`` times, and return the longest duration. For so few writes, this is the p99."""
        return max([await self.write() for _ in range(count)])

    async def endures(self, attack: Attack) -> None:
        """Run ``attack`` during writes, and check that it has no lasting effect.

        The leader and the term must stay the same. A write may take three times as long as before,
        or ``_SLOWEST_WRITE_S``. Memory, tasks and streams must not grow beyond their limits.
        """
        baseline_s = await self.writes(40)
        standing, tasks, streams = self.standing, _tasks(), self.streams
        memory_bytes = _memory_bytes()
        slowest_s = 0.0
        async with trio.open_nursery() as nursery:
            ended = trio.Event()

            async def attacking() -> None:
                await attack(self)
                ended.set()

            nursery.start_soon(attacking)
            while not ended.is_set():
                slowest_s = max(slowest_s, await self.write())
                await trio.sleep(0.02)
        more_bytes = _memory_bytes() - memory_bytes
        slowest_s = max(slowest_s, await self.writes(20))

        assert standing == self.standing
        assert slowest_s <= max(3 * baseline_s, _SLOWEST_WRITE_S), (slowest_s, baseline_s)
        assert more_bytes <= _MOST_MORE_BYTES
        await eventually(
            lambda: self.streams <= streams + 2,
            within_s=_PATIENCE_S,
            explain=lambda: (streams, self.streams),
        )
        await eventually(
            lambda: _tasks() <= tasks + 4, within_s=_PATIENCE_S, explain=lambda: (tasks, _tasks())
        )
        await eventually(
            self._agrees,
            within_s=_PATIENCE_S,
            explain=lambda: [len(v.consensus.state()) for v in self.victims],
        )

    @property
    def streams(self) -> int:
        return sum(victim.open_streams for victim in self.victims)

    def _agrees(self) -> bool:
        digests = {victim.consensus.state().digest() for victim in self.victims}
        return len(digests) == 1 and len(self.leader.consensus.state()) == self._numbers


async def open_stream(swarm: PeerSwarm, victim: Victim, first_bytes: bytes) -> IMuxedStream:
    """Open a stream to ``victim`` and send ``first_bytes``, which include the protocol proposal."""
    return await _opened(swarm, victim.id, first_bytes)


async def open_raw(swarm: PeerSwarm, peer: PeerID, first_bytes: bytes) -> None:
    """Open a stream to ``peer`` and send ``first_bytes``. Ignore errors of the connection."""
    with contextlib.suppress(MuxedStreamError, MuxedConnUnavailable, IndexError, ValueError):
        await _opened(swarm, peer, first_bytes)


async def _opened(swarm: PeerSwarm, peer: PeerID, first_bytes: bytes) -> IMuxedStream:
    network = swarm.host.get_network()
    [connection, *_] = network.get_connections(ID.from_base58(str(peer)))
    stream = await connection.muxed_conn.open_stream()
    with trio.move_on_after(_WRITE_S):  # The peer may not grant a window for all bytes.
        await stream.write(first_bytes)
    return stream


async def answer(
    swarm: PeerSwarm,
    victim: Victim,
    first_bytes: bytes,
    within_s: float = 5,
    is_complete: Callable[[bytes], bool] = lambda _: False,
) -> bytes:
    """Open a stream, send ``first_bytes``, and return the received bytes.

    Stop when ``is_complete`` returns true for them, when the stream ends, or after ``within_s``.
    """
    received = b""
    with contextlib.suppress(MuxedStreamError, MuxedConnUnavailable):
        stream = await open_stream(swarm, victim, first_bytes)
        with trio.move_on_after(within_s), contextlib.suppress(MuxedStreamError):
            while not is_complete(received):
                received += await stream.read()
        await stream.reset()
    return received


def _pin(number: int) -> Pin:
    return Pin.of(raw_sha256_cid(b"%d" % number))


def _tasks() -> int:
    return trio.lowlevel.current_statistics().tasks_living


def _memory_bytes() -> int:
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return pages * 4096


@asynccontextmanager
async def hostile_world() -> AsyncIterator[World]:
    """Run a cluster of three peers. A fourth member, which never ran, was removed."""
    secret = ClusterSecret.generate()
    first = [identity.peer_id for identity in (*_PEERS, _REMOVED)]
    async with AsyncExitStack() as stack:
        swarms = [
            await stack.enter_async_context(open_swarm(identity, secret, [LOOPBACK]))
            for identity in _PEERS
        ]
        for swarm in swarms:
            for other in swarms:
                if other is not swarm:
                    swarm.remember(other.peer_id, other.listen_addrs)
        victims = []
        for swarm in swarms:
            victims.append(await stack.enter_async_context(_victim(swarm, first)))
        world = World(victims, secret)
        for victim in victims:
            await victim.consensus.ready(timeout_s=_PATIENCE_S)
        await world.leader.consensus.rm_peer(_REMOVED.peer_id, timeout_s=_PATIENCE_S)
        yield world


class NoAddresses:
    """Stores no addresses; every peer counts as reachable."""

    async def reach(self, peer: PeerID, multiaddr: bytes | None, *, timeout_s: float) -> None:
        pass

    def remember(self, peer: PeerID, multiaddr: bytes) -> None:
        pass

    def forget(self, peer: PeerID) -> None:
        pass

    def known(self, peer: PeerID) -> bytes | None:
        return None


@asynccontextmanager
async def _victim(swarm: PeerSwarm, first: list[PeerID]) -> AsyncIterator[Victim]:
    disk = FakeFileSystem()
    disk.mkdir("/peer")
    transport = Libp2pTransport(swarm.host, dial=swarm.dial)
    async with Consensus.open_on(
        transport,
        first,
        swarm.peer_id,
        PurePosixPath("/peer/raft"),
        config=ConsensusConfig(raft=_TIMING),
        addresses=NoAddresses(),
        fs=disk,
        sync_inline=True,
    ) as consensus:
        streams = SwarmStreams(swarm.host, swarm.dial)
        consensus.set_client(RpcClient(streams))
        content = FakeContent()
        methods = cluster_methods(content.describe_self) | consensus_methods(consensus)
        server = RpcServer(methods, streams=content.services().streams())
        streams.serve(PROTOCOL_ID, server.handle)
        dht = DHT(swarm, streams, consensus.peers)
        yield Victim(swarm, transport, consensus, dht)
