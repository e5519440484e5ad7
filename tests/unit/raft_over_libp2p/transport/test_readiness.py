"""A peer whose program cannot apply entries yet gets entries, but no commit index."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import trio

from keys.cluster_secret import ClusterSecret
from keys.identity import Identity
from raft_over_libp2p.core.events import PeerConnected, RequestReceived, ResponseReceived
from raft_over_libp2p.core.messages import AppendEntriesRequest
from raft_over_libp2p.host.host import PeerSwarm, open_swarm
from raft_over_libp2p.transport.libp2p_transport import Libp2pTransport
from raft_over_libp2p.types import CallID, Index, ServerID
from tests.support.raft.servers import LOOPBACK, introduce, server
from tests.support.raft.transport_contract import (
    PATIENT,
    Server,
    accepted,
    append,
    heartbeat,
    serving,
)


class Program:
    """The program that runs a peer's Raft. It is ready when ``is_ready`` is set."""

    def __init__(self) -> None:
        self.is_ready = trio.Event()
        self.asked = 0

    async def until_ready(self, peer: ServerID) -> None:
        self.asked += 1
        await self.is_ready.wait()


@asynccontextmanager
async def a_leader_and_a_peer(program: Program) -> AsyncIterator[tuple[Server, Server, PeerSwarm]]:
    secret = ClusterSecret.generate()
    async with (
        open_swarm(Identity.generate(), secret, [LOOPBACK]) as one,
        open_swarm(Identity.generate(), secret, [LOOPBACK]) as two,
    ):
        introduce(one, two)
        transport = Libp2pTransport(
            one.host, PATIENT, dial=one.dial, until_ready=program.until_ready
        )
        async with serving(transport.server_id, transport) as leader, server(two, PATIENT) as peer:
            yield leader, peer, two


def committed(leader: Server, index: int) -> AppendEntriesRequest:
    """Return an append of entry ``index`` that also commits it."""
    return replace(append(leader, index), leader_commit_index=Index(index))


async def appended(peer: Server) -> AppendEntriesRequest:
    """Respond to the next append, and return it."""
    received = await peer.inbox.next(RequestReceived)
    peer.reply(received.call, accepted())
    assert isinstance(received.request, AppendEntriesRequest)
    return received.request


@pytest.mark.slow
async def test_a_peer_that_is_not_ready_gets_entries_without_the_commit_index() -> None:
    async with a_leader_and_a_peer(Program()) as (leader, peer, _):
        sent = committed(leader, 1)
        leader.call(1, peer, sent)

        assert replace(sent, leader_commit_index=Index(0)) == await appended(peer)
        outcome = await leader.inbox.outcome()
        assert isinstance(outcome, ResponseReceived)
        assert CallID(1) == outcome.call
        # After this event, the core repeats the commit index.
        assert PeerConnected(peer.id) == await leader.inbox.next(PeerConnected)


@pytest.mark.slow
async def test_a_peer_that_is_not_ready_gets_heartbeats() -> None:
    async with a_leader_and_a_peer(Program()) as (leader, peer, _):
        leader.call(1, peer, heartbeat(leader))

        assert heartbeat(leader) == await appended(peer)


@pytest.mark.slow
async def test_a_peer_gets_the_commit_index_once_it_is_ready() -> None:
    program = Program()
    async with a_leader_and_a_peer(program) as (leader, peer, _):
        leader.call(1, peer, committed(leader, 1))
        await appended(peer)
        await leader.inbox.outcome()

        program.is_ready.set()
        await trio.testing.wait_all_tasks_blocked()
        leader.call(2, peer, committed(leader, 2))

        assert committed(leader, 2) == await appended(peer)


async def test_a_peer_that_is_ready_gets_the_commit_index_with_the_first_entries() -> None:
    program = Program()
    program.is_ready.set()
    async with a_leader_and_a_peer(program) as (leader, peer, _):
        leader.call(1, peer, committed(leader, 1))

        assert committed(leader, 1) == await appended(peer)


@pytest.mark.slow
async def test_until_ready_is_called_for_every_new_stream() -> None:
    program = Program()
    program.is_ready.set()
    async with a_leader_and_a_peer(program) as (leader, peer, swarm):
        leader.call(1, peer, committed(leader, 1))
        await appended(peer)
        await leader.inbox.outcome()

        program.is_ready = trio.Event()
        for connection in swarm.host.get_network().get_connections():
            await connection.close()
        await trio.testing.wait_all_tasks_blocked(0.1)  # the old stream has ended
        leader.call(2, peer, committed(leader, 2))

        assert Index(0) == (await appended(peer)).leader_commit_index
        assert 2 == program.asked
