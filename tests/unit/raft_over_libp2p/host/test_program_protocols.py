"""A program's own protocols work as on go-libp2p. Each test runs on our host and on a stock one.

The strict xfails are the faults of the stock host. docs/internals/upstream.md lists them.
"""

import logging
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

import pytest
import trio
from libp2p.abc import IHost, INetStream
from libp2p.custom_types import StreamHandlerFn, TProtocol
from libp2p.host.exceptions import StreamFailure
from libp2p.network.exceptions import SwarmException
from libp2p.network.stream.exceptions import StreamEOF, StreamError, StreamReset
from libp2p.peer.peerinfo import PeerInfo
from libp2p.peer.peerstore import PeerStoreError
from trio.testing import MockClock

from keys.identity import Identity
from node import Consensus
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from raft_over_libp2p.host import limits, open_swarm
from tests.support.raft.connections import ECHO, LOOPBACK, echo, refusing
from tests.support.raft.stock_peers import stock_host
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

OpenHost = Callable[[], AbstractAsyncContextManager[IHost]]
PATIENCE_S = 20
ANSWER = bytes(range(256)) * 400


@asynccontextmanager
async def our_host() -> AsyncIterator[IHost]:
    async with open_swarm(Identity.generate(), None, [LOOPBACK]) as swarm:
        yield swarm.host


def on_both_hosts(stock_fault: str = "", *, is_costly: bool = False) -> pytest.MarkDecorator:
    marks = [pytest.mark.xfail(reason=stock_fault, strict=True)] if stock_fault else []
    marks += [pytest.mark.long] if is_costly else []
    hosts = [pytest.param(our_host, id="ours"), pytest.param(stock_host, id="stock", marks=marks)]
    return pytest.mark.parametrize("open_host", hosts)


@pytest.fixture(autouse=True)
def _quiet_libp2p(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.CRITICAL, logger="libp2p")


def info(host: IHost) -> PeerInfo:
    return PeerInfo(host.get_id(), host.get_addrs())


@asynccontextmanager
async def connected(
    open_host: OpenHost, handler: StreamHandlerFn = echo
) -> AsyncIterator[tuple[IHost, IHost]]:
    async with open_host() as one, open_host() as two:
        for host in (one, two):
            host.set_stream_handler(ECHO, handler)
        await one.connect(info(two))
        await eventually(lambda: one.get_id() in two.get_connected_peers(), within_s=PATIENCE_S)
        yield one, two


async def call(caller: IHost, called: IHost, *protocols: TProtocol) -> None:
    with trio.fail_after(PATIENCE_S):
        stream = await caller.new_stream(called.get_id(), protocols or [ECHO])
        await stream.write(b"ping")
        assert b"ping" == await stream.read(4)
        await stream.close()


async def call_often(caller: IHost, called: IHost, *, tasks: int, each: int) -> None:
    async def work() -> None:
        for _ in range(each):
            await call(caller, called)

    async with trio.open_nursery() as nursery:
        for _ in range(tasks):
            nursery.start_soon(work)


async def read_to_the_end(stream: INetStream) -> bytes:
    data = b""
    with suppress(StreamEOF):
        while True:
            data += await stream.read(10_000)
    return data


def announced(by: IHost, to: IHost) -> list[str]:
    try:
        return to.get_peerstore().get_protocols(by.get_id())
    except PeerStoreError:
        return []


@on_both_hosts(is_costly=True)
async def test_thousand_calls_in_a_row_succeed_in_both_directions(open_host: OpenHost) -> None:
    async with connected(open_host) as (one, two):
        await call_often(one, two, tasks=1, each=1000)
        await call_often(two, one, tasks=1, each=1000)


@on_both_hosts()
async def test_64_calls_at_once_succeed_in_both_directions(open_host: OpenHost) -> None:
    async with connected(open_host) as (one, two), trio.open_nursery() as nursery:
        nursery.start_soon(lambda: call_often(one, two, tasks=64, each=8))
        nursery.start_soon(lambda: call_often(two, one, tasks=64, each=8))


async def test_calls_succeed_between_our_host_and_a_stock_one() -> None:
    async with our_host() as ours, stock_host() as stock:
        for host in (ours, stock):
            host.set_stream_handler(ECHO, echo)
        await stock.connect(info(ours))

        await call_often(stock, ours, tasks=64, each=6)
        await call_often(ours, stock, tasks=64, each=1)


@on_both_hosts(is_costly=True)
async def test_calls_of_members_and_other_peers_succeed_beside_consensus(
    open_host: OpenHost, tmp_path: Path
) -> None:
    async with AsyncExitStack() as stack:
        one, two = await stack.enter_async_context(connected(open_host))
        founders = [one.get_addrs()[0], two.get_addrs()[0]]
        members = [
            await stack.enter_async_context(Consensus.open(founders, host, tmp_path / name))
            for host, name in ((one, "one"), (two, "two"))
        ]
        for member in members:
            await member.ready(timeout_s=PATIENCE_S)
        other = await stack.enter_async_context(open_host())
        other.set_stream_handler(ECHO, echo)
        await other.connect(info(one))

        for caller, called in ((one, two), (other, one), (one, other)):
            await call_often(caller, called, tasks=1, each=400)
            await call_often(caller, called, tasks=64, each=2)
        await members[0].log_pin(Pin.of(raw_sha256_cid(b"pin")), timeout_s=PATIENCE_S)


@pytest.mark.parametrize(
    "protocols",
    [[TProtocol("/test/newer"), ECHO], [TProtocol("/test/" + "long" * 50)]],
    ids=["second proposal", "long ID"],
)
@on_both_hosts(is_costly=True)
async def test_calls_succeed_however_their_protocol_is_proposed(
    open_host: OpenHost, protocols: list[TProtocol]
) -> None:
    async with connected(open_host) as (one, two):
        two.set_stream_handler(protocols[-1], echo)
        for _ in range(2 * limits.LIBP2P_STREAMS_BURST):
            await call(one, two, *protocols)


@on_both_hosts()
async def test_calls_succeed_if_the_handler_never_closes_its_stream(open_host: OpenHost) -> None:
    async def answer(stream: INetStream) -> None:
        await stream.write(await stream.read(4))

    async with connected(open_host, answer) as (one, two):
        await call_often(one, two, tasks=1, each=2 * limits.MAX_PROGRAM_STREAMS_PER_PEER)


@on_both_hosts()
async def test_end_of_a_call_reaches_the_handler_without_a_wait(
    open_host: OpenHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "HOLD_S", 3600)
    monkeypatch.setattr(limits, "KEEPALIVE_EVERY_S", 3600)
    ended = trio.Event()

    async def await_the_end(stream: INetStream) -> None:
        await stream.close_write()
        await read_to_the_end(stream)
        ended.set()

    async with connected(open_host, await_the_end) as (one, two):
        stream = await one.new_stream(two.get_id(), [ECHO])
        await read_to_the_end(stream)
        await trio.sleep(0.5)  # Identify ends, so no other frame carries the end of the stream.
        await stream.close()

        with trio.fail_after(5):
            await ended.wait()


@pytest.mark.parametrize("closing", ["close_write", "close"])
@pytest.mark.parametrize("read_s", [3600, 0.001], ids=["one read", "short reads"])
@on_both_hosts()
async def test_slow_answer_arrives(
    open_host: OpenHost, closing: str, read_s: float, mock_clock: MockClock
) -> None:
    async def answer_late(stream: INetStream) -> None:
        await read_to_the_end(stream)
        await trio.sleep(3 * limits.HALF_CLOSED_S)
        await stream.write(b"late")
        await stream.close()

    mock_clock.rate = 1
    async with connected(open_host, answer_late) as (one, two):
        stream = await one.new_stream(two.get_id(), [ECHO])
        await stream.write(b"question")
        await getattr(stream, closing)()
        # A stock host loses data if a read times out just after it took that data. With a rate of 0,
        # time advances only when all tasks are blocked, so only a read without data can time out.
        mock_clock.rate = 0
        mock_clock.autojump_threshold = 0.005
        answer = None
        while answer is None:
            await trio.sleep(7.3)
            with trio.move_on_after(read_s):
                answer = await stream.read(4)
        mock_clock.autojump_threshold = float("inf")
        mock_clock.rate = 1

        assert b"late" == answer


@on_both_hosts("a cancelled read can lose its data")
async def test_read_that_is_cancelled_at_any_step_loses_nothing(open_host: OpenHost) -> None:
    async def cancel_after(steps: int, scope: trio.CancelScope) -> None:
        for _ in range(steps):
            await trio.lowlevel.checkpoint()
        scope.cancel()

    async with connected(open_host, answer_and_close) as (one, two):
        stream = await one.new_stream(two.get_id(), [ECHO])
        received = await stream.read(4)
        for steps in range(20):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(cancel_after, steps, nursery.cancel_scope)
                received += await stream.read(4)

        assert ANSWER == received + await read_to_the_end(stream)


async def answer_and_close(stream: INetStream) -> None:
    await stream.write(ANSWER)
    await stream.close()


async def until_disconnected(one: IHost, two: IHost) -> None:
    await eventually(
        lambda: not one.get_connected_peers() and not two.get_connected_peers(), within_s=PATIENCE_S
    )
    await trio.sleep(0.2)  # py-libp2p resets the streams after it has removed their connection.


DISCARDS = "a disconnection discards the unread data of a finished stream"


@pytest.mark.parametrize("is_half_closed", [False, True], ids=["open", "half closed"])
@on_both_hosts(DISCARDS)
async def test_finished_answer_is_read_after_a_disconnection(
    open_host: OpenHost, is_half_closed: bool
) -> None:
    async def answer_and_leave(stream: INetStream) -> None:
        await answer_and_close(stream)
        await two.disconnect(one.get_id())

    async with connected(open_host, answer_and_leave) as (one, two):
        stream = await one.new_stream(two.get_id(), [ECHO])
        if is_half_closed:
            await stream.close_write()
        await until_disconnected(one, two)
        with pytest.raises(StreamError):
            await stream.write(b"too late")

        assert ANSWER == await read_to_the_end(stream)


@on_both_hosts(DISCARDS)
async def test_finished_request_is_read_after_a_disconnection(open_host: OpenHost) -> None:
    streams: list[INetStream] = []

    async def keep(stream: INetStream) -> None:
        streams.append(stream)
        await trio.sleep_forever()

    async with connected(open_host, keep) as (one, two):
        await answer_and_close(await one.new_stream(two.get_id(), [ECHO]))
        await one.disconnect(two.get_id())
        await until_disconnected(one, two)

        assert ANSWER == await read_to_the_end(streams[0])


@on_both_hosts()
async def test_finished_answer_is_read_after_a_later_reset(open_host: OpenHost) -> None:
    """A peer resets a stream that it has finished if the other side does not close it in time."""
    was_reset = trio.Event()

    async def answer_and_reset(stream: INetStream) -> None:
        await stream.read(1)
        await stream.write(ANSWER)
        await stream.close_write()
        await stream.reset()
        was_reset.set()

    async with connected(open_host, answer_and_reset) as (one, two):
        one.set_stream_handler(ECHO, echo)
        stream = await one.new_stream(two.get_id(), [ECHO])
        await stream.write(b"?")
        await was_reset.wait()
        await call(two, one)  # This call follows the reset on the connection.

        assert ANSWER == await stream.read(len(ANSWER))


@on_both_hosts("fault 9: a lost connection looks like the end of a stream")
async def test_unfinished_answer_ends_with_a_reset_at_a_disconnection(open_host: OpenHost) -> None:
    async def begin_and_leave(stream: INetStream) -> None:
        await stream.write(await stream.read(4))
        await trio.sleep(0.1)
        await two.disconnect(one.get_id())

    async with connected(open_host, begin_and_leave) as (one, two):
        stream = await one.new_stream(two.get_id(), [ECHO])
        await stream.write(b"half")

        with pytest.raises(StreamReset):
            await read_to_the_end(stream)


@pytest.mark.parametrize("is_explicit", [True, False], ids=["connect", "new_stream"])
@on_both_hosts("fault 3: one failed dial blocks a peer for 60 s")
async def test_failed_dial_blocks_no_later_one(open_host: OpenHost, is_explicit: bool) -> None:
    async def reach(peer: PeerInfo) -> None:
        if is_explicit:
            await one.connect(peer)
        else:
            one.get_peerstore().add_addrs(peer.peer_id, peer.addrs, 60)
        await call(one, two)

    async with open_host() as one, open_host() as two:
        two.set_stream_handler(ECHO, echo)
        with pytest.raises(SwarmException):
            await reach(PeerInfo(two.get_id(), [refusing()]))

        await reach(info(two))


@on_both_hosts()
async def test_connect_obeys_the_connection_gate(open_host: OpenHost) -> None:
    async with open_host() as one, open_host() as two:
        one.get_network().connection_gate.add_to_deny_list("127.0.0.1")

        with pytest.raises(SwarmException, match="connection gate"):
            await one.connect(info(two))


@on_both_hosts("a removed protocol is not announced")
async def test_removed_protocol_is_announced_and_refused(open_host: OpenHost) -> None:
    async with connected(open_host) as (one, two):
        await eventually(lambda: ECHO in announced(two, one), within_s=PATIENCE_S)
        await trio.sleep(0.5)  # The pushes of earlier changes end.
        two.remove_stream_handler(ECHO)

        await eventually(lambda: ECHO not in announced(two, one), within_s=3)
        with pytest.raises(StreamFailure):
            await call(one, two)


@on_both_hosts("a new protocol is not announced", is_costly=True)
async def test_last_of_many_changes_of_protocols_is_announced(open_host: OpenHost) -> None:
    last = TProtocol("/test/last")
    async with connected(open_host) as (one, two):
        await eventually(lambda: ECHO in announced(two, one), within_s=PATIENCE_S)
        for _ in range(3 * limits.LIBP2P_STREAMS_BURST):
            two.remove_stream_handler(ECHO)
            two.set_stream_handler(ECHO, echo)
            await call(one, two)
        two.set_stream_handler(last, echo)

        await eventually(lambda: last in announced(two, one), within_s=3)
        await call_often(two, one, tasks=64, each=1)
