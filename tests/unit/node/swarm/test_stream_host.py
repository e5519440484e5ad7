"""Calls between peers' components over real streams: many at once, and to who does not serve."""

import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio

from keys.peer_id import PeerID
from node.rpc.client import RpcClient
from node.rpc.errors import CallNotSent
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID, ServiceID, encode_bytes
from node.swarm.stream_host import SwarmStreams
from raft_over_libp2p.host.host import PeerSwarm
from tests.support.raft.connections import swarm_pair

LOG_PIN = ServiceID("Consensus", "LogPin")
ECHO = ServiceID("Test", "Echo")
LAST = encode_bytes(b"last")


class Served:
    """Two swarms; the second serves LogPin, and counts."""

    def __init__(self, one: PeerSwarm, two: PeerSwarm) -> None:
        self.calls = 0
        self.ended = trio.Event()
        self.swarm = two
        self.peer = two.peer_id
        self.client = RpcClient(SwarmStreams(one.host, one.dial))
        streams = SwarmStreams(two.host, two.dial)
        server = RpcServer({str(LOG_PIN): self._log_pin}, streams={str(ECHO): self._echo})
        streams.serve(PROTOCOL_ID, server.handle)

    async def _log_pin(self, _caller: PeerID, argument: bytes) -> bytes:
        self.calls += 1
        await trio.lowlevel.checkpoint()
        return argument

    async def _echo(self, _caller: PeerID, arguments: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        try:
            async for argument in arguments:
                yield argument
            await trio.sleep(0 if argument == LAST else math.inf)
        finally:
            self.ended.set()

    async def call(self, argument: bytes = b"\x01") -> bytes:
        return await self.client.call(self.peer, LOG_PIN, argument, timeout_s=10)


@asynccontextmanager
async def served() -> AsyncIterator[Served]:
    async with swarm_pair() as (one, two):
        both = Served(one, two)
        await one.connect(two.peer_id, two.listen_addrs)
        yield both


@pytest.mark.slow
async def test_hundreds_of_calls_at_once_are_all_answered() -> None:
    """py-libp2p's own negotiation lost some of 64."""
    async with served() as both:
        answers: list[bytes] = []

        async def call(number: int) -> None:
            answers.append(await both.call(bytes([number % 128])))

        async with trio.open_nursery() as nursery:
            for number in range(256):
                nursery.start_soon(call, number)

        assert sorted(answers) == sorted(bytes([number % 128]) for number in range(256))
        assert both.calls == 256


async def test_call_to_a_peer_that_no_longer_serves_rpc_was_not_sent() -> None:
    async with served() as both:
        # So that it is known to serve, and is not asked.
        with trio.fail_after(5):
            while await both.call() != b"\x01":
                pass
            await trio.testing.wait_all_tasks_blocked(0.05)
        calls = both.calls
        both.swarm.host.remove_stream_handler(PROTOCOL_ID)
        for reason in ("it processed nothing", "no stream of /ipfscluster"):
            with pytest.raises(CallNotSent, match=reason):
                await both.call()

        assert both.calls == calls


@pytest.mark.slow
async def test_streaming_call_transfers_more_than_the_windows_in_both_directions() -> None:
    arguments = [*[encode_bytes(bytes(100_000))] * 100, LAST]

    async def each() -> AsyncIterator[bytes]:
        for argument in arguments:
            yield argument

    async with served() as both:
        async with both.client.stream(both.peer, ECHO, each(), timeout_s=10) as replies:
            received = [reply async for reply in replies]

        assert arguments == received


@pytest.mark.slow
async def test_streaming_method_is_cancelled_when_its_caller_resets_the_stream() -> None:
    async with served() as both:
        async with both.client.stream(both.peer, ECHO, [b"\x01"], timeout_s=10) as replies:
            assert b"\x01" == await anext(replies)

        with trio.fail_after(10):
            await both.ended.wait()
