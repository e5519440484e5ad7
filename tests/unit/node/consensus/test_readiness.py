"""Finding out whether another daemon can apply entries, from what it answers and serves."""

from collections.abc import Collection
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import trio
from multiaddr import Multiaddr

from keys.cluster_secret import ClusterSecret
from keys.identity import Identity
from keys.peer_id import PeerID
from node.consensus import Consensus
from node.consensus.readiness import Readiness
from node.rpc.server import RpcServer
from node.rpc.wire import EMPTY_STRUCT, PROTOCOL_ID
from node.swarm.stream_host import SwarmStreams
from raft_over_libp2p.host.host import open_swarm
from raft_over_libp2p.types import ServerID
from tests.support.node.memory_streams import MemoryStreamHost, MemorySwarm
from tests.support.node.world import pin

OWN, PEER = (Identity(bytes([n]) * 32).peer_id for n in (1, 2))
RAFT = "/raft/1.0.0/rpc"
PUBSUB = "/meshsub/1.1.0"
OURS = "/raft-over-libp2p/1.0.0/read-index"


class Host(MemoryStreamHost):
    served: Collection[str] = ()
    """What the peer announced."""
    accepted: Collection[str] = ()

    async def accepts(self, peer: PeerID, protocol_id: str) -> bool:
        return protocol_id in self.accepted

    def protocols(self, peer: PeerID) -> Collection[str]:
        return self.served


@pytest.fixture
async def swarm(nursery: trio.Nursery) -> MemorySwarm:
    return MemorySwarm(nursery)


@pytest.fixture
async def host(swarm: MemorySwarm) -> Host:
    return Host(swarm, OWN)


async def seconds_until_ready(host: Host) -> float:
    started = trio.current_time()
    await Readiness(host).until_ready(ServerID(str(PEER)))
    return trio.current_time() - started


def serve_status(swarm: MemorySwarm, *, after_s: float) -> None:
    """Have the peer answer for its pin tracker, but not before ``after_s``."""
    started = trio.current_time()

    async def status(_caller: PeerID, _argument: bytes) -> bytes:
        await trio.sleep_until(started + after_s)
        return EMPTY_STRUCT

    swarm.host(PEER).serve(PROTOCOL_ID, RpcServer({"PinTracker.Status": status}).handle)


async def test_a_daemon_is_ready_once_its_pin_tracker_answers(
    autojump_clock, swarm: MemorySwarm, host: Host
) -> None:
    host.served = [PUBSUB, RAFT]
    serve_status(swarm, after_s=12)

    assert 12 < await seconds_until_ready(host) < 12.2


@pytest.mark.slow
async def test_a_daemon_that_serves_no_rpc_yet_is_asked_again(
    autojump_clock, swarm: MemorySwarm, host: Host, nursery: trio.Nursery
) -> None:
    host.served = [PUBSUB, RAFT]

    async def start() -> None:
        await trio.sleep(20)
        serve_status(swarm, after_s=0)

    nursery.start_soon(start)

    assert 20 < await seconds_until_ready(host) < 20.2


@pytest.mark.slow
async def test_a_daemon_that_never_answers_is_waited_for_a_minute(
    autojump_clock, host: Host
) -> None:
    host.served = [PUBSUB, RAFT]

    assert 60 == pytest.approx(await seconds_until_ready(host))


async def test_a_peer_of_plain_raft_is_ready_at_once(autojump_clock, host: Host) -> None:
    host.served = [RAFT]

    assert 0 == await seconds_until_ready(host)


async def test_a_python_peer_is_ready_at_once(
    autojump_clock, swarm: MemorySwarm, host: Host
) -> None:
    host.served = [RAFT, PROTOCOL_ID, OURS]
    swarm.host(PEER).serve(PROTOCOL_ID, RpcServer({}).handle)

    assert 0 == await seconds_until_ready(host)


@pytest.mark.parametrize("announced", [[PUBSUB, RAFT, OURS], [PUBSUB], []])
async def test_python_peer_without_rpc_is_ready_at_once_whatever_it_announced(
    autojump_clock, host: Host, announced: list[str]
) -> None:
    host.served, host.accepted = announced, [PUBSUB, RAFT, OURS]

    assert 0 == await seconds_until_ready(host)


@pytest.mark.slow
async def test_go_daemon_is_not_taken_for_the_python_peer_that_had_its_id(
    autojump_clock, host: Host
) -> None:
    host.served, host.accepted = [PUBSUB, RAFT, OURS], [PUBSUB, RAFT]

    assert 60 == pytest.approx(await seconds_until_ready(host))


async def test_peer_is_not_ready_before_its_first_identify(
    autojump_clock, swarm: MemorySwarm, host: Host, nursery: trio.Nursery
) -> None:
    async def say() -> None:
        await trio.sleep(3)
        host.served = [RAFT]

    nursery.start_soon(say)

    assert 3 <= await seconds_until_ready(host) < 3.2


@pytest.mark.slow
async def test_a_commit_may_need_a_peer_that_cannot_apply_it_yet(tmp_path: Path) -> None:
    """Two voters: nothing is committed without both."""
    are_ready = trio.Event()

    async def status(_caller: PeerID, _argument: bytes) -> bytes:
        await are_ready.wait()
        return EMPTY_STRUCT

    async with AsyncExitStack() as stack:
        secret, listen = ClusterSecret.generate(), [Multiaddr("/ip4/127.0.0.1/tcp/0")]
        swarms = [
            await stack.enter_async_context(open_swarm(Identity.generate(), secret, listen))
            for _ in range(2)
        ]
        swarms[0].remember(swarms[1].peer_id, swarms[1].listen_addrs)
        peers = []
        for swarm in swarms:
            SwarmStreams(swarm.host, swarm.dial).serve(
                PROTOCOL_ID, RpcServer({"PinTracker.Status": status}).handle
            )
            opened = Consensus.open(
                [swarm.peer_id for swarm in swarms],
                swarm.host,
                tmp_path / str(swarm.peer_id),
                dial=swarm.dial,
            )
            peers.append(await stack.enter_async_context(opened))
        await peers[0].raft.wait_for_leader(timeout_s=30)
        leader, follower = sorted(peers, key=lambda peer: not peer.raft.is_leader)

        await leader.log_pin(pin("a"), timeout_s=30)
        applied_before = follower.raft.applied_index
        are_ready.set()
        await follower.ready(timeout_s=30)
        held = follower.state()

    assert 0 == applied_before
    assert pin("a").cid in held
