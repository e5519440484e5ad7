"""Our host limits the open streams of a program's protocols, and the rate of all other streams."""

import logging
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field

import pytest
import trio
from libp2p.abc import INetStream
from libp2p.custom_types import TProtocol
from libp2p.host.exceptions import StreamFailure
from libp2p.host.ping import ID as PING
from libp2p.network.stream.exceptions import StreamReset
from libp2p.stream_muxer.exceptions import MuxedStreamReset

from keys.identity import Identity
from raft_over_libp2p.host import PeerSwarm, limits, open_swarm
from raft_over_libp2p.transport.negotiation import MULTISTREAM_HEADER, preamble
from raft_over_libp2p.transport.streams import HostAdapter, RaftStream, StreamBroken
from tests.support.raft.connections import ECHO, LOOPBACK, echo, echoed
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

HELD = TProtocol("/test/held")
OURS = TProtocol("/test/ours")
BURST = 8


@dataclass
class Server:
    """Its handler of ``HELD`` greets the caller, and returns when ``may_return`` is set."""

    swarm: PeerSwarm
    stack: AsyncExitStack
    streams: list[INetStream] = field(default_factory=list)
    may_return: trio.Event = field(default_factory=trio.Event)

    async def hold(self, stream: INetStream) -> None:
        self.streams.append(stream)
        await stream.write(b"!")
        await self.may_return.wait()

    async def caller(self) -> PeerSwarm:
        caller = await self.stack.enter_async_context(open_swarm(Identity.generate()))
        await caller.connect(self.swarm.peer_id, self.swarm.listen_addrs)
        return caller

    async def open(self, caller: PeerSwarm) -> INetStream | None:
        """Return a new stream of ``HELD``, or None if it is refused."""
        with trio.fail_after(10), suppress(StreamFailure, StreamReset):
            stream = await caller.host.new_stream(self.swarm.host.get_id(), [HELD])
            await stream.read(1)
            return stream
        return None

    async def admitted(self, caller: PeerSwarm, count: int) -> int:
        return sum([await self.open(caller) is not None for _ in range(count)])


@asynccontextmanager
async def serving() -> AsyncIterator[Server]:
    async with AsyncExitStack() as stack:
        swarm = await stack.enter_async_context(open_swarm(Identity.generate(), None, [LOOPBACK]))
        server = Server(swarm, stack)
        swarm.host.set_stream_handler(HELD, server.hold)
        swarm.host.set_stream_handler(ECHO, echo)
        yield server


@pytest.fixture(autouse=True)
def _small_limits(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.CRITICAL, logger="libp2p")
    caplog.set_level(logging.WARNING)
    monkeypatch.setattr(limits, "MAX_PROGRAM_STREAMS_PER_PEER", 3)
    monkeypatch.setattr(limits, "MAX_PROGRAM_STREAMS", 4)
    monkeypatch.setattr(limits, "FIRST_PROGRAM_STREAMS", 1)
    monkeypatch.setattr(limits, "MAX_PROGRAM_STREAMS_WITH_FIRST", 6)


async def test_streams_of_one_peer_are_limited_with_one_warning(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with serving() as server:
        assert 3 == await server.admitted(await server.caller(), 6)
        assert 1 == caplog.text.count(f"refused a stream of {HELD}")
        assert await server.open(await server.caller())


async def test_limit_of_a_peer_covers_all_its_connections() -> None:
    async with serving() as server:
        caller = await server.caller()
        assert 3 == await server.admitted(caller, 3)
        await caller.host.disconnect(server.swarm.host.get_id())

        assert 0 == await server.admitted(caller, 1)


async def test_other_peers_take_no_streams_from_the_members() -> None:
    async with serving() as server:
        callers = [await server.caller() for _ in range(4)]
        server.swarm.host.set_members([str(each.peer_id) for each in callers[2:]])

        assert [3, 1, 3, 1] == [await server.admitted(each, 3) for each in callers]


async def test_busy_peers_leave_first_streams_to_a_limited_number_of_others() -> None:
    async with serving() as server:
        callers = [await server.caller() for _ in range(5)]

        assert [3, 1, 1, 1, 0] == [await server.admitted(each, 3) for each in callers]


async def test_reset_stream_keeps_its_place_until_its_handler_returns() -> None:
    async with serving() as server:
        caller = await server.caller()
        for _ in range(3):
            await (await server.open(caller)).reset()
        assert 0 == await server.admitted(caller, 1)

        server.may_return.set()
        assert 3 == await server.admitted(caller, 3)


async def test_open_stream_keeps_its_place_after_its_handler_has_returned() -> None:
    async with serving() as server:
        server.may_return.set()

        assert 3 == await server.admitted(await server.caller(), 4)


@pytest.mark.parametrize("closer", ["caller", "handler"])
async def test_oldest_leftover_gives_its_place_to_a_new_stream(closer: str) -> None:
    async with serving() as server:
        server.may_return.set()
        caller = await server.caller()
        streams = [await server.open(caller) for _ in range(3)]
        for stream in (streams if closer == "caller" else server.streams)[1:]:
            await stream.muxed_stream.close()

        assert await server.open(caller)
        assert [False, True, False, False] == [each.is_closed for each in server.streams]


async def test_ended_streams_leave_nothing_behind() -> None:
    async with serving() as server:
        server.may_return.set()
        caller = await server.caller()
        await echoed(caller, server.swarm)
        await server.open(caller)
        await caller.host.disconnect(server.swarm.host.get_id())

        await eventually(lambda: not server.swarm.host._program_streams._places, within_s=5)


async def test_only_some_streams_get_a_large_window(monkeypatch: pytest.MonkeyPatch) -> None:
    async def window_after_an_upload() -> int:
        await (await server.open(caller)).write(bytes(limits.INITIAL_WINDOW_BYTES // 2))
        served, left = server.streams[-1], limits.INITIAL_WINDOW_BYTES // 2
        while left:
            left -= len(await served.read(left))
        return served.muxed_stream.window_bytes

    monkeypatch.setattr(limits, "MAX_LARGE_PROGRAM_WINDOWS", 1)
    async with serving() as server:
        server.may_return.set()
        caller = await server.caller()
        assert limits.LARGE_WINDOW_BYTES == await window_after_an_upload()
        assert limits.INITIAL_WINDOW_BYTES == await window_after_an_upload()

        await server.streams[0].reset()
        assert limits.LARGE_WINDOW_BYTES == await window_after_an_upload()


@pytest.mark.parametrize("rate", ["NEW_STREAMS", "NON_MEMBER_STREAMS", "LIBP2P_STREAMS"])
@pytest.mark.parametrize(
    "first_bytes",
    [preamble(PING), preamble("/test/unknown"), preamble(OURS), MULTISTREAM_HEADER],
    ids=["built in", "unknown", "of this package", "abandoned"],
)
async def test_only_streams_of_the_program_are_exempt_from_a_rate(
    rate: str, first_bytes: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def is_answered() -> bool:
        stream = await connection.muxed_conn.open_stream()
        with trio.fail_after(10), suppress(MuxedStreamReset):
            # The header alone leaves the stream to py-libp2p, whatever its protocol is.
            await stream.write(MULTISTREAM_HEADER)
            await stream.read()
            if proposal := first_bytes.removeprefix(MULTISTREAM_HEADER):
                await stream.write(proposal)
                await stream.read()
            await stream.reset()
            return True
        return False

    async def read_once(stream: RaftStream) -> None:
        with suppress(StreamBroken):
            await stream.read()

    monkeypatch.setattr(limits, f"{rate}_BURST", BURST)
    monkeypatch.setattr(limits, f"{rate}_PER_S", 1e-9)
    async with serving() as server:
        HostAdapter(server.swarm.host).serve(read_once, OURS)
        if rate == "NON_MEMBER_STREAMS":
            server.swarm.host.set_members([str(server.swarm.peer_id)])
        caller = await server.caller()
        [connection] = caller.host.get_network().get_connections()
        for _ in range(2 * BURST):
            assert b"echo" == await echoed(caller, server.swarm)

        assert 0 < sum([await is_answered() for _ in range(2 * BURST)]) <= BURST


@pytest.mark.parametrize(
    ("protocol", "is_read"), [(HELD, False), (PING, True)], ids=["abandoned", "built in"]
)
async def test_half_closed_stream_is_reset_unless_the_program_reads_it(
    protocol: TProtocol, is_read: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "HALF_CLOSED_S", 0.2)
    monkeypatch.setattr(limits, "KEEPALIVE_EVERY_S", 0.5)
    async with serving() as server:
        server.swarm.host.set_stream_handler(PING, server.hold)
        caller = await server.caller()
        stream = await caller.host.new_stream(server.swarm.host.get_id(), [protocol])
        await stream.read(1)
        await stream.close_write()
        if is_read:
            with trio.fail_after(5), pytest.raises(StreamReset):
                await stream.read(1)

        await eventually(lambda: stream.is_closed, within_s=5)
        assert not stream.muxed_conn.is_closed


async def test_handler_that_always_fails_does_not_flood_the_log(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def fail(_stream: INetStream) -> None:
        raise RuntimeError("a bug in a handler")

    async with serving() as server:
        server.swarm.host.set_stream_handler(HELD, fail)
        assert 0 == await server.admitted(await server.caller(), 200)

    assert 0 < sum("a bug in a handler" in message for message in caplog.messages) < 130
