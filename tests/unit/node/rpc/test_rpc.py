"""Calls between components: what each end does when the other behaves, and when it does not."""

import contextlib
from functools import partial
from unittest.mock import patch

import pytest
import trio

from keys.identity import Identity
from keys.peer_id import PeerID
from node.content.members.status_service import SETTLED
from node.ipfs.repo_info import REPO_GC_UNLESS
from node.rpc.asking import ask_all
from node.rpc.client import RpcClient
from node.rpc.codecs import BYTES, CID
from node.rpc.errors import (
    CallNotSent,
    CallOutcomeUnknown,
    CallTimedOut,
    MethodMissing,
    RemoteError,
)
from node.rpc.limits import MAX_RPC_MESSAGE_BYTES, MISSING_METHOD_S
from node.rpc.methods import LOG_IF_UNCHANGED, PIN_TRACKER_VERIFY, SET_DRAINING
from node.rpc.remote_method import RemoteMethod
from node.rpc.server import RpcServer
from node.rpc.wire import EMPTY_STRUCT, PROTOCOL_ID, ErrorType, ServiceID, encode_service_id
from raft_over_libp2p.errors import ProposalRefused
from raft_over_libp2p.transport.streams import StreamBroken
from tests.support.node.memory_streams import MemoryStream, MemorySwarm, pair

CALLER, SERVER = (Identity(bytes([n]) * 32).peer_id for n in (1, 2))
ECHO = ServiceID("Test", "Echo")


async def echo(caller: PeerID, argument: bytes) -> bytes:
    return argument


async def fail(caller: PeerID, argument: bytes) -> bytes:
    raise ProposalRefused("it failed")


async def read_to_the_end(stream: MemoryStream) -> bytes:
    data = b""
    while piece := await stream.read():
        data += piece
    return data


@pytest.fixture
async def swarm(nursery: trio.Nursery) -> MemorySwarm:
    swarm = MemorySwarm(nursery)
    server = RpcServer({"Test.Echo": echo, "Test.Fail": fail})
    swarm.host(SERVER).serve(PROTOCOL_ID, server.handle)
    return swarm


@pytest.fixture
async def client(swarm: MemorySwarm) -> RpcClient:
    return RpcClient(swarm.host(CALLER))


async def test_a_call_returns_the_reply(client: RpcClient) -> None:
    assert b"\xa3abc" == await client.call(SERVER, ECHO, b"\xa3abc", timeout_s=1)


async def test_only_a_call_with_a_long_reply_enlarges_its_window(client: RpcClient) -> None:
    with patch.object(MemoryStream, "enlarge_window") as enlarge:
        for max_bytes in (MAX_RPC_MESSAGE_BYTES, 2 * MAX_RPC_MESSAGE_BYTES):
            await client.call(SERVER, ECHO, b"\x80", timeout_s=1, max_reply_bytes=max_bytes)
            assert (max_bytes > MAX_RPC_MESSAGE_BYTES) == enlarge.called


async def test_call_after_its_deadline_is_not_sent(client: RpcClient) -> None:
    with pytest.raises(CallNotSent, match="no time was left"):
        await client.call(SERVER, ECHO, b"\x80", timeout_s=-0.001)


async def test_rpc_error_arrives_with_its_text(client: RpcClient) -> None:
    with pytest.raises(RemoteError, match="it failed") as caught:
        await client.call(SERVER, ServiceID("Test", "Fail"), b"\x80", timeout_s=1)

    assert ErrorType.APPLICATION is caught.value.error_type


@pytest.mark.parametrize(
    ("service_id", "text"),
    [
        (ServiceID("Nope", "Echo"), "rpc: can't find service Nope"),
        (ServiceID("Test", "Nope"), "rpc: can't find method Nope"),
    ],
)
async def test_unknown_rpc_method_is_answered_with_the_text_of_gorpc(
    client: RpcClient, service_id: ServiceID, text: str
) -> None:
    with pytest.raises(RemoteError) as caught:
        await client.call(SERVER, service_id, b"\x80", timeout_s=1)

    assert (text, ErrorType.SERVER) == (str(caught.value), caught.value.error_type)


async def test_call_to_an_unreachable_peer_was_not_sent(
    swarm: MemorySwarm, client: RpcClient
) -> None:
    swarm.down.add(SERVER)

    with pytest.raises(CallNotSent, match="connection refused"):
        await client.call(SERVER, ECHO, b"\x80", timeout_s=1)


async def test_a_stream_that_ends_before_the_answer_leaves_the_outcome_unknown(
    swarm: MemorySwarm, client: RpcClient
) -> None:
    async def hang_up(stream: MemoryStream, peer: PeerID) -> None:
        await stream.read()
        await stream.reset()

    swarm.host(SERVER).serve(PROTOCOL_ID, hang_up)

    with pytest.raises(CallOutcomeUnknown):
        await client.call(SERVER, ECHO, b"\x80", timeout_s=1)


async def test_an_answer_that_does_not_come_in_time_leaves_the_outcome_unknown(
    swarm: MemorySwarm, client: RpcClient, autojump_clock
) -> None:
    async def say_nothing(stream: MemoryStream, peer: PeerID) -> None:
        with contextlib.suppress(StreamBroken):
            await read_to_the_end(stream)

    swarm.host(SERVER).serve(PROTOCOL_ID, say_nothing)

    with pytest.raises(CallTimedOut, match="in time") as caught:
        await client.call(SERVER, ECHO, b"\x80", timeout_s=5)
    assert isinstance(caught.value, CallOutcomeUnknown)


async def test_an_answer_over_the_limit_is_refused(swarm: MemorySwarm, client: RpcClient) -> None:
    async def flood(stream: MemoryStream, peer: PeerID) -> None:
        with contextlib.suppress(StreamBroken):
            while True:
                await stream.write(b"\xdb\xff\xff\xff\xff" + bytes(60_000), 1)

    swarm.host(SERVER).serve(PROTOCOL_ID, flood)

    with pytest.raises(CallOutcomeUnknown, match="over"):
        await client.call(SERVER, ECHO, b"\x80", timeout_s=5)


async def test_calls_above_the_limit_wait(swarm: MemorySwarm, client: RpcClient) -> None:
    running, most = 0, 0
    release = trio.Event()

    async def slow(stream: MemoryStream, peer: PeerID) -> None:
        nonlocal running, most
        running += 1
        most = max(most, running)
        await release.wait()
        running -= 1
        await RpcServer({"Test.Echo": echo}).handle(stream, peer)

    swarm.host(SERVER).serve(PROTOCOL_ID, slow)
    async with trio.open_nursery() as nursery:
        for _ in range(100):
            nursery.start_soon(lambda: client.call(SERVER, ECHO, b"\x80", timeout_s=5))
        await trio.testing.wait_all_tasks_blocked()
        release.set()

    assert 64 == most


async def test_peer_that_hangs_delays_no_calls_to_others(
    autojump_clock, swarm: MemorySwarm, client: RpcClient
) -> None:
    async def hang(stream: MemoryStream, peer: PeerID) -> None:
        with contextlib.suppress(StreamBroken):
            await read_to_the_end(stream)

    swarm.host(SERVER).serve(PROTOCOL_ID, hang)
    swarm.host(CALLER).serve(PROTOCOL_ID, RpcServer({"Test.Echo": echo}).handle)
    async with trio.open_nursery() as nursery:
        for _ in range(100):
            nursery.start_soon(lambda: client.call(SERVER, ECHO, b"\x80", timeout_s=60))
        await trio.testing.wait_all_tasks_blocked()

        assert b"\x80" == await client.call(CALLER, ECHO, b"\x80", timeout_s=1)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    "request_bytes",
    [b"\xc1", b"\x01\x02", bytes(MAX_RPC_MESSAGE_BYTES + 1)],
    ids=["no msgpack", "no header", "over the limit"],
)
async def test_malformed_rpc_request_resets_its_stream(
    request_bytes: bytes,
) -> None:
    near, far = pair()
    await near.write(request_bytes, 1)
    with trio.fail_after(5):
        await RpcServer({"Test.Echo": echo}).handle(far, CALLER)

    with pytest.raises(StreamBroken):
        await near.read()


async def test_rpc_stream_without_a_request_is_reset(autojump_clock) -> None:
    near, far = pair()
    with trio.fail_after(60):
        await RpcServer({"Test.Echo": echo}).handle(far, CALLER)

    with pytest.raises(StreamBroken):
        await near.read()


async def test_incomplete_rpc_request_resets_its_stream() -> None:
    near, far = pair()
    await near.write(encode_service_id(ECHO)[:5], 1)
    await near.close()
    with trio.fail_after(5):
        await RpcServer({"Test.Echo": echo}).handle(far, CALLER)

    with pytest.raises(StreamBroken):
        await near.read()


async def test_a_request_byte_by_byte_is_served() -> None:
    near, far = pair()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(RpcServer({"Test.Echo": echo}).handle, far, CALLER)
        for byte in encode_service_id(ECHO) + EMPTY_STRUCT:
            await near.write(bytes([byte]), 1)

        answer = await read_to_the_end(near)

    assert answer.endswith(EMPTY_STRUCT)


async def test_malformed_reply_leaves_the_outcome_unknown(client: RpcClient) -> None:
    with pytest.raises(CallOutcomeUnknown, match="malformed CID"):
        await RemoteMethod("Test", "Echo", BYTES, CID).call(client, SERVER, b"a", timeout_s=1)


@pytest.mark.parametrize("is_cached", [False, True])
async def test_upgraded_member_is_called_at_once_unless_the_method_opts_into_the_cache(
    swarm: MemorySwarm, client: RpcClient, autojump_clock, is_cached: bool
) -> None:
    method = RemoteMethod("Test", "New", BYTES, BYTES, caches_missing=is_cached)
    call = partial(method.call, client, SERVER, b"a", timeout_s=1)
    with pytest.raises(MethodMissing):
        await call()
    swarm.host(SERVER).serve(PROTOCOL_ID, RpcServer(method.handler(echo)).handle)

    if is_cached:
        with pytest.raises(MethodMissing):
            await call()
        await trio.sleep(MISSING_METHOD_S)

    assert b"a" == await call()
    assert not client.missing.has(SERVER, method)


def test_no_method_with_a_safety_check_is_cached_as_missing() -> None:
    checking = PIN_TRACKER_VERIFY, REPO_GC_UNLESS, SETTLED, SET_DRAINING, LOG_IF_UNCHANGED

    assert not any(method.caches_missing for method in checking)


async def test_cache_of_missing_methods_is_bounded(client: RpcClient, monkeypatch) -> None:
    monkeypatch.setattr("node.rpc.client.MAX_MISSING_METHODS", 2)
    methods = [ServiceID("Test", name) for name in "abc"]
    for method in methods:
        with pytest.raises(MethodMissing):
            await client.call(SERVER, method, EMPTY_STRUCT, timeout_s=1)

    assert [False, True, True] == [client.missing.has(SERVER, method) for method in methods]


async def test_members_are_asked_at_once_and_one_failure_stops_no_other(autojump_clock) -> None:
    error = CallNotSent("it is down")

    async def ask(delay_s: int) -> int:
        await trio.sleep(delay_s)
        if delay_s == 1:
            raise error
        return delay_s

    assert [3, error, 2] == list((await ask_all([3, 1, 2], ask)).values())
    assert 3 == trio.current_time()
