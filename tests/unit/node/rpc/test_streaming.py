"""Streaming calls: any number of arguments and replies on one stream."""

from collections.abc import AsyncIterator

import msgpack
import pytest
import trio

from keys.identity import Identity
from keys.peer_id import PeerID
from node.errors import IPFSError
from node.rpc import limits
from node.rpc.client import RpcClient
from node.rpc.errors import CallNotSent, CallOutcomeUnknown, CallTimedOut, RemoteError
from node.rpc.server import RpcServer
from node.rpc.wire import (
    PROTOCOL_ID,
    ErrorType,
    ResponseHeader,
    ServiceID,
    encode_bytes,
    encode_response_header,
    encode_service_id,
)
from raft_over_libp2p.transport.streams import StreamBroken
from tests.support.node.memory_streams import MemoryStream, MemorySwarm, pair

CALLER, SERVER = (Identity(bytes([n]) * 32).peer_id for n in (1, 2))
A_BLOCK = encode_bytes(bytes(2 * 1024 * 1024))


class Methods:
    """Streaming methods, and what became of the last call."""

    def __init__(self) -> None:
        self.ended = trio.Event()

    async def echo(self, _caller: PeerID, arguments: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        async for argument in arguments:
            yield argument

    async def count(self, _caller: PeerID, arguments: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        yield msgpack.packb(sum([1 async for _ in arguments]))

    async def fail(self, _caller: PeerID, arguments: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        yield b"\x01"
        raise IPFSError("no space left")

    async def stuck(self, _caller: PeerID, arguments: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        try:
            yield b"\x01"
            await trio.sleep_forever()
        finally:
            self.ended.set()

    async def endless(
        self, _caller: PeerID, arguments: AsyncIterator[bytes]
    ) -> AsyncIterator[bytes]:
        try:
            while True:
                yield b"\x01"
        finally:
            self.ended.set()

    def server(self) -> RpcServer:
        names = ("echo", "count", "fail", "stuck", "endless")
        return RpcServer({}, streams={f"Test.{name}": getattr(self, name) for name in names})


@pytest.fixture
def methods() -> Methods:
    return Methods()


@pytest.fixture
async def swarm(nursery: trio.Nursery, methods: Methods) -> MemorySwarm:
    swarm = MemorySwarm(nursery)
    swarm.host(SERVER).serve(PROTOCOL_ID, methods.server().handle)
    return swarm


@pytest.fixture
async def client(swarm: MemorySwarm) -> RpcClient:
    return RpcClient(swarm.host(CALLER))


def service(method: str) -> ServiceID:
    return ServiceID("Test", method)


async def as_items(items: list[bytes]) -> AsyncIterator[bytes]:
    for item in items:
        yield item


@pytest.mark.parametrize("count", [0, 1, 1000])
async def test_every_argument_of_a_streaming_call_is_answered(
    client: RpcClient, count: int
) -> None:
    arguments = [msgpack.packb(number) for number in range(count)]

    async with client.stream(SERVER, service("echo"), arguments, timeout_s=5) as replies:
        assert arguments == [reply async for reply in replies]


async def test_streaming_call_accepts_more_blocks_than_fit_into_one_message(
    client: RpcClient,
) -> None:
    blocks = as_items([A_BLOCK] * 5)

    async with client.stream(SERVER, service("count"), blocks, timeout_s=5) as replies:
        assert [b"\x05"] == [reply async for reply in replies]


async def test_error_of_ipfs_daemon_follows_the_replies_before_it(client: RpcClient) -> None:
    async with client.stream(SERVER, service("fail"), timeout_s=5) as replies:
        assert b"\x01" == await anext(replies)
        with pytest.raises(RemoteError, match=r"^no space left$") as caught:
            await anext(replies)

    assert ErrorType.APPLICATION is caught.value.error_type


@pytest.mark.parametrize("method", ["stuck", "endless"])
async def test_streaming_method_is_cancelled_when_its_caller_leaves(
    client: RpcClient, methods: Methods, method: str, autojump_clock
) -> None:
    async with client.stream(SERVER, service(method), timeout_s=5) as replies:
        assert b"\x01" == await anext(replies)

    with trio.fail_after(10):
        await methods.ended.wait()


async def test_reply_of_streaming_method_arrives_while_the_method_waits(
    client: RpcClient, autojump_clock
) -> None:
    async with client.stream(SERVER, service("stuck"), timeout_s=5) as replies:
        assert b"\x01" == await anext(replies)
        with pytest.raises(CallTimedOut, match="in time"):
            await anext(replies)


async def test_other_tasks_run_while_thousands_of_replies_are_read(
    swarm: MemorySwarm, client: RpcClient, nursery: trio.Nursery
) -> None:
    async def answer_at_once(stream: MemoryStream, peer: PeerID) -> None:
        header = encode_response_header(ResponseHeader(service("echo")))
        await stream.write((header + b"\x01") * 1000, 1)
        await stream.close()

    swarm.host(SERVER).serve(PROTOCOL_ID, answer_at_once)
    turns = 0

    async def count_turns() -> None:
        nonlocal turns
        while True:
            await trio.lowlevel.checkpoint()
            turns += 1

    nursery.start_soon(count_turns)
    async with client.stream(SERVER, service("echo"), timeout_s=5) as replies:
        assert 1000 == len([reply async for reply in replies])

    assert turns > 1000


async def test_slow_arguments_do_not_time_out_the_first_reply(
    client: RpcClient, autojump_clock
) -> None:
    async def slow() -> AsyncIterator[bytes]:
        for _ in range(3):
            await trio.sleep(60)
            yield b"\x01"

    async with client.stream(SERVER, service("count"), slow(), timeout_s=5) as replies:
        assert b"\x03" == await anext(replies)


async def test_streaming_call_to_an_unreachable_peer_was_not_sent(
    swarm: MemorySwarm, client: RpcClient
) -> None:
    swarm.down.add(SERVER)

    with pytest.raises(CallNotSent, match="connection refused"):
        async with client.stream(SERVER, service("echo"), timeout_s=5):
            raise AssertionError("there is no stream")


async def test_replies_that_end_within_an_object_leave_the_outcome_unknown(
    swarm: MemorySwarm, client: RpcClient
) -> None:
    async def hang_up(stream: MemoryStream, peer: PeerID) -> None:
        await stream.write(b"\x81\xa7Serv", 1)
        await stream.close()

    swarm.host(SERVER).serve(PROTOCOL_ID, hang_up)

    with pytest.raises(CallOutcomeUnknown, match="within an object"):
        async with client.stream(SERVER, service("echo"), timeout_s=5) as replies:
            await anext(replies)


@pytest.mark.parametrize(
    "arguments",
    [
        b"\xc1",
        b"\x01\x81",
        b"\xdb\x7f\xff\xff\xff",
        msgpack.packb(bytes(limits.MAX_STREAM_MESSAGE_BYTES)),
    ],
    ids=["no msgpack", "half an object", "2 GiB announced", "over the limit"],
)
async def test_malformed_argument_of_streaming_call_resets_its_stream(
    methods: Methods, arguments: bytes
) -> None:
    near, far = pair()
    await near.write(encode_service_id(service("count")), 1)
    for start in range(0, len(arguments), 2**17):
        await near.write(arguments[start : start + 2**17], 1)
    await near.close()
    with trio.fail_after(5):
        await methods.server().handle(far, CALLER)

    with pytest.raises(StreamBroken):
        await near.read()


async def test_caller_that_sends_no_more_arguments_is_reset(
    methods: Methods, autojump_clock
) -> None:
    near, far = pair()
    await near.write(encode_service_id(service("count")) + b"\x01", 1)
    with trio.fail_after(2 * limits.STREAM_IDLE_S):
        await methods.server().handle(far, CALLER)

    with pytest.raises(StreamBroken):
        await near.read()


async def test_streaming_calls_above_the_limit_are_reset_and_others_served(
    methods: Methods, nursery: trio.Nursery, autojump_clock
) -> None:
    server = methods.server()
    callers = []
    for _ in range(limits.MAX_CONCURRENT_STREAMS_SERVED + 1):
        near, far = pair()
        await near.write(encode_service_id(service("stuck")), 1)
        nursery.start_soon(server.handle, far, CALLER)
        callers.append(near)
    await trio.testing.wait_all_tasks_blocked()

    served = [near for near in callers if not near.other.is_reset]
    assert limits.MAX_CONCURRENT_STREAMS_SERVED == len(served)

    for near in served:
        await near.reset()
    near, far = pair()
    await trio.sleep(5)
    await near.write(encode_service_id(service("count")), 1)
    await near.close()
    await server.handle(far, CALLER)
    assert (await near.read()).endswith(b"\x00")
