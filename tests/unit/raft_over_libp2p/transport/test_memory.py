"""The in-memory transport fulfils the contract of transports, and simulates partitions and delays."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import MockClock

from raft_over_libp2p.core.events import (
    CallFailed,
    PeerConnected,
    RequestReceived,
    ResponseReceived,
)
from raft_over_libp2p.errors import LocalProtocolError
from raft_over_libp2p.transport.memory import MemoryNetwork
from raft_over_libp2p.transport.timing import TransportTiming
from raft_over_libp2p.types import CallID, ServerID
from tests.support.raft.transport_contract import (
    PATIENT,
    Server,
    TransportContract,
    accepted,
    append,
    heartbeat,
    serving,
    vote,
)

A, B, C = ServerID("a"), ServerID("b"), ServerID("c")


@asynccontextmanager
async def pair(network: MemoryNetwork) -> AsyncIterator[tuple[Server, Server]]:
    async with (
        serving(A, network.transport(A)) as a,
        serving(B, network.transport(B)) as b,
    ):
        yield a, b


class TestMemoryTransport(TransportContract):
    @asynccontextmanager
    async def world(self, timing: TransportTiming) -> AsyncIterator[tuple[Server, Server]]:
        async with pair(MemoryNetwork(timing=timing)) as servers:
            yield servers

    def a_stranger(self) -> ServerID:
        return C


async def test_memory_network_drops_calls_on_a_cut_path(
    autojump_clock: MockClock,
) -> None:
    network = MemoryNetwork()
    async with pair(network) as (a, b):
        network.partition([A], [B])
        a.call(1, b, vote(a))

        assert CallFailed(CallID(1), "timed out waiting for a response") == await a.inbox.outcome()
        assert trio.current_time() == pytest.approx(10.0, abs=0.01)
        assert b.inbox.rest() == []


async def test_memory_network_drops_responses_on_a_cut_path(autojump_clock: MockClock) -> None:
    network = MemoryNetwork()
    async with pair(network) as (a, b):
        network.cut(B, A)
        a.call(1, b, vote(a))
        received = await b.inbox.next(RequestReceived)
        b.reply(received.call, accepted())

        assert isinstance(await a.inbox.outcome(), CallFailed)


async def test_no_message_arrives_after_a_lost_one_on_the_same_stream(
    autojump_clock: MockClock,
) -> None:
    """TCP does not deliver data after a gap."""
    network = MemoryNetwork(delay_s=0.01)
    async with pair(network) as (a, b):
        network.cut(A, B)
        a.call(1, b, append(a, 1))
        await trio.sleep(1)
        network._cut.clear()
        a.call(2, b, append(a, 2))
        a.call(3, b, heartbeat(a))

        assert heartbeat(a) == (await b.inbox.next(RequestReceived)).request


async def test_healing_a_memory_network_fails_lost_calls(
    autojump_clock: MockClock,
) -> None:
    network = MemoryNetwork()
    async with pair(network) as (a, b):
        a.transport.set_members([A, B])
        await a.inbox.next(PeerConnected)
        network.isolate(B)
        a.call(1, b, append(a))
        await trio.sleep(1)
        network.heal()

        assert CallFailed(CallID(1), "connection lost") == await a.inbox.outcome()
        assert PeerConnected(B) == await a.inbox.next(PeerConnected)
        assert trio.current_time() < 2.0


async def test_memory_network_delays_each_direction(autojump_clock: MockClock) -> None:
    network = MemoryNetwork(delay_s=0.5)
    network.set_delay(B, A, 2.0)
    async with pair(network) as (a, b):
        a.call(1, b, append(a))
        received = await b.inbox.next(RequestReceived)
        arrived = trio.current_time()
        b.reply(received.call, accepted())
        answer = await a.inbox.outcome()

        assert arrived == pytest.approx(0.5, abs=0.01)
        assert trio.current_time() == pytest.approx(2.5, abs=0.01)
        assert ResponseReceived(CallID(1), accepted()) == answer


async def test_shorter_delay_keeps_the_order_of_messages(autojump_clock: MockClock) -> None:
    network = MemoryNetwork(delay_s=1.0)
    async with pair(network) as (a, b):
        a.call(1, b, append(a, 1))
        network.set_delay(A, B, 0.0)
        a.call(2, b, append(a, 2))

        received = [(await b.inbox.next(RequestReceived)).request for _ in range(2)]

        assert [append(a, 1), append(a, 2)] == received


async def test_started_peer_is_reported_to_other_members(
    autojump_clock: MockClock,
) -> None:
    network = MemoryNetwork(timing=PATIENT)
    async with serving(A, network.transport(A)) as a:
        a.transport.set_members([A, B])
        assert a.transport.links()[B].last_error == "connection refused: the peer is not running"
        async with serving(B, network.transport(B)):
            assert PeerConnected(B) == await a.inbox.next(PeerConnected)


async def test_a_stopped_transport_may_be_replaced_and_a_running_one_not(
    autojump_clock: MockClock,
) -> None:
    network = MemoryNetwork()
    async with serving(A, network.transport(A)):
        with pytest.raises(LocalProtocolError, match="is running"):
            network.transport(A)
    async with serving(A, network.transport(A)) as again:
        assert again.transport.links() == {}
