"""On py-libp2p's own hosts, the transport leaves the program's streams and connections alone."""

import itertools
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

import pytest
import trio
import trio.testing
from libp2p.abc import IHost, INetStream
from libp2p.network.stream.exceptions import StreamError
from libp2p.stream_muxer.yamux.yamux import Yamux
from multiaddr import Multiaddr

from keys import Identity
from node import Consensus
from node.consensus import component
from raft_over_libp2p.core.events import CallFailed, PeerConnected
from raft_over_libp2p.transport import founders
from raft_over_libp2p.transport.libp2p_transport import Libp2pTransport
from raft_over_libp2p.transport.negotiation import MULTISTREAM_HEADER
from raft_over_libp2p.transport.streams import (
    RAFT_PROTOCOL,
    HostAdapter,
    PeerUnreachable,
    RaftStream,
    StreamBroken,
)
from tests.support.raft.hosts import (
    STOCK_KINDS,
    address_of,
    closes_sockets,  # noqa: F401
    connect,
    id_of,
    running_host,
)
from tests.support.raft.transport_contract import SHORT, serving, vote
from tests.support.waiting import eventually
from tests.unit.raft_over_libp2p.transport.echoes import MESSAGE, echo, know, refusing

pytestmark = pytest.mark.slow

ECHO = "/test/echo"
each_yamux_host = pytest.mark.parametrize("kind", ["noise", "tls", "websocket"])


@dataclass
class Program:
    """Two connected hosts, and a stream of the program between them."""

    one: IHost
    two: IHost
    stream: INetStream

    async def check_stream(self) -> None:
        with trio.fail_after(10):
            await self.stream.write(b"x")
            assert b"x" == await self.stream.read(1)


@asynccontextmanager
async def program_on(kind: str) -> AsyncIterator[Program]:
    async def serve(stream: INetStream) -> None:
        with suppress(StreamError):
            while True:
                await stream.write(await stream.read(1))

    async with running_host(kind) as one, running_host(kind) as two:
        two.set_stream_handler(ECHO, serve)
        await connect(one, two, address_of(two))
        yield Program(one, two, await one.new_stream(two.get_id(), [ECHO]))


@dataclass
class Sockets:
    """The sockets in ``full`` take no data until they are removed from it, or closed."""

    full: list[trio.SocketStream] = field(default_factory=list)
    blocks_a_write: trio.Event = field(default_factory=trio.Event)
    used: set[trio.SocketStream] = field(default_factory=set)


@pytest.fixture
def sockets(monkeypatch: pytest.MonkeyPatch) -> Sockets:
    sockets, send_all = Sockets(), trio.SocketStream.send_all

    async def send_unless_full(self: trio.SocketStream, data: bytes) -> None:
        sockets.used.add(self)
        while self in sockets.full and self.socket.fileno() >= 0:
            sockets.blocks_a_write.set()
            await trio.sleep(0.01)
        await send_all(self, data)

    monkeypatch.setattr(trio.SocketStream, "send_all", send_unless_full)
    return sockets


@each_yamux_host
async def test_shutdown_during_a_blocked_write_leaves_the_programs_stream_alone(
    kind: str, sockets: Sockets, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The record is encrypted already, so the peer could decrypt no later one if it were dropped."""
    monkeypatch.setattr(component, "SHUTDOWN_STEP_S", 0.1)
    async with program_on(kind) as program:
        await trio.testing.wait_all_tasks_blocked(0.05)
        sockets.full += sockets.used
        founders = [address_of(program.one), address_of(program.two)]
        async with Consensus.open(founders, program.one, tmp_path / "raft"):
            await trio.sleep(2.1)  # An election has begun.
            await sockets.blocks_a_write.wait()
        sockets.full.clear()

        await program.check_stream()


@pytest.mark.parametrize("kind", STOCK_KINDS)
async def test_call_that_is_cancelled_at_any_step_harms_no_other_stream(kind: str) -> None:
    async def call() -> None:
        stream = await adapter.open_stream(id_of(program.two), 10)
        try:
            await stream.write(b"?", 10)
            await stream.read()
            await stream.close()
            has_ended.set()
        finally:
            await stream.reset()

    async with program_on(kind) as program:
        adapter, has_ended = HostAdapter(program.one), trio.Event()
        HostAdapter(program.two).serve(echo)
        for steps in itertools.count():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(call)
                for _ in range(steps if steps < 30 else 3 * steps if steps < 60 else steps**2):
                    await trio.lowlevel.checkpoint()
                nursery.cancel_scope.cancel()
            await program.check_stream()
            if has_ended.is_set():
                break

        [connection] = program.one.get_network().get_connections()
        await eventually(
            lambda: [program.stream] == list(connection.get_streams()), within_s=5, every_s=0.01
        )


async def test_cancelled_reads_lose_no_data_and_keep_the_window_open() -> None:
    data, received = 300 * MESSAGE, bytearray()

    async def send(stream: RaftStream) -> None:
        await stream.write(data, 30)

    async def read() -> None:
        while True:
            received.extend(await stream.read())

    async with program_on("noise") as program:
        HostAdapter(program.two).serve(send)
        stream = await HostAdapter(program.one).open_stream(id_of(program.two), 10)
        with trio.fail_after(30):
            for steps in itertools.cycle(range(1, 9)):
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(read)
                    for _ in range(steps):
                        await trio.lowlevel.checkpoint()
                    nursery.cancel_scope.cancel()
                if len(received) >= len(data):
                    break

        assert data == received


async def never_read(_stream: INetStream) -> None:
    await trio.sleep_forever()


async def test_write_that_times_out_leaves_the_programs_stream_alone() -> None:
    async with program_on("noise") as program:
        program.two.set_stream_handler(RAFT_PROTOCOL, never_read)
        stream = await HostAdapter(program.one).open_stream(id_of(program.two), 10)
        with pytest.raises(StreamBroken, match="accepted no data"):
            await stream.write(1000 * MESSAGE, 0.2)
        await stream.reset()

        await program.check_stream()


@pytest.mark.parametrize("kind", ["noise", "quic"])
async def test_member_whose_raft_is_silent_keeps_the_programs_stream(kind: str) -> None:
    """For example, the disk of that member stalls."""
    async with program_on(kind) as program:
        program.two.set_stream_handler(RAFT_PROTOCOL, never_read)
        timing = replace(SHORT, silence_s=0.1, network_timeout_s=1)
        async with serving(id_of(program.one), Libp2pTransport(program.one, timing)) as a:
            for number in range(3):
                a.call(number, id_of(program.two), vote(a))
                assert isinstance(await a.inbox.outcome(), CallFailed)

        await program.check_stream()


@each_yamux_host
async def test_dead_connection_with_a_full_socket_is_replaced(kind: str, sockets: Sockets) -> None:
    async with program_on(kind) as program:
        transport = Libp2pTransport(program.one, replace(SHORT, silence_s=0.1, dial_timeout_s=10))
        async with serving(id_of(program.one), transport) as a:
            peer = id_of(program.two)
            transport.set_members([a.id, peer])
            await a.inbox.next(PeerConnected)
            sockets.full += sockets.used
            a.call(1, peer, vote(a))

            assert isinstance(await a.inbox.outcome(), CallFailed)
            assert PeerConnected(peer) == await a.inbox.next(PeerConnected)


@pytest.mark.parametrize("caller", ["transport", "founder"])
async def test_dead_connection_that_opens_no_stream_is_closed(
    caller: str, sockets: Sockets, monkeypatch
) -> None:
    """For example, a NAT router has forgotten it. The limit of the dial ends before that of the call."""
    monkeypatch.setattr(founders, "ASK_FOUNDER_S", 0.3)
    timing = replace(SHORT, silence_s=0.1, dial_timeout_s=0.2, network_timeout_s=1)
    async with program_on("noise") as program:
        [dead] = program.one.get_network().get_connections(program.two.get_id())
        async with serving(id_of(program.one), Libp2pTransport(program.one, timing)) as a:
            sockets.full += sockets.used
            if caller == "founder":
                await founders.ask_founder(HostAdapter(program.one), id_of(program.two))
            else:
                a.call(1, id_of(program.two), vote(a))
            with trio.fail_after(10):
                await dead.event_closed.wait()


async def test_failed_dial_does_not_block_the_programs_dials() -> None:
    async with running_host("noise") as one, running_host("noise") as two:
        know(one, id_of(two), refusing())
        with pytest.raises(PeerUnreachable, match="unable to connect"):
            await HostAdapter(one).connect(id_of(two), 10)
        one.get_peerstore().clear_addrs(two.get_id())

        await connect(one, two, address_of(two))

        assert [two.get_id()] == one.get_connected_peers()


async def test_websocket_address_that_speaks_no_http_does_not_end_the_programs_host() -> None:
    async def answer(stream: trio.SocketStream) -> None:
        await stream.receive_some()
        await stream.send_all(b"SSH-2.0-server\r\n\r\n")
        await stream.receive_some()

    async with program_on("websocket") as program, trio.open_nursery() as nursery:
        [listener] = await nursery.start(partial(trio.serve_tcp, answer, 0, host="127.0.0.1"))
        address = Multiaddr(f"/ip4/127.0.0.1/tcp/{listener.socket.getsockname()[1]}/ws")
        with pytest.raises(PeerUnreachable):
            await HostAdapter(program.one).dial_at(str(Identity.generate().peer_id), [address], 0.5)

        await program.check_stream()
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("is_dialler", [True, False])
def test_program_ends_if_it_is_cancelled_while_a_websocket_connection_begins(
    is_dialler: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    start, has_begun = Yamux.start, trio.Event()

    async def start_late(muxer: Yamux) -> None:
        if muxer.is_initiator_value == is_dialler:
            has_begun.set()
            await trio.sleep_forever()
        await start(muxer)

    async def run_host(task_status) -> None:
        async with running_host("websocket") as host:
            task_status.started((host, HostAdapter(host)))
            await trio.sleep_forever()

    async def main() -> IHost:
        async with trio.open_nursery() as nursery:
            (one, adapter), (two, _) = await nursery.start(run_host), await nursery.start(run_host)
            nursery.start_soon(adapter.dial_at, id_of(two), two.get_transport_addrs(), 30)
            await has_begun.wait()
            nursery.cancel_scope.cancel()
        return one if is_dialler else two

    monkeypatch.setattr(Yamux, "start", start_late)

    # py-libp2p's listener is a system task, which ends only with ``trio.run``.
    assert trio.run(main).get_connected_peers() == []


async def test_invalid_protocol_name_does_not_end_the_programs_host() -> None:
    async with program_on("noise") as program:
        HostAdapter(program.two)
        stream = await program.one.get_network().new_stream(program.two.get_id())
        await stream.write(MULTISTREAM_HEADER + b"\x02\xff\n")
        with trio.fail_after(5), suppress(StreamError):
            while await stream.read(100):
                pass

        await program.check_stream()


async def test_error_of_the_programs_own_handler_is_not_hidden() -> None:
    async def broken(_stream: INetStream) -> None:
        raise KeyError("a bug of the program")

    async def run() -> None:
        async with program_on("noise") as program:
            HostAdapter(program.two)
            program.two.set_stream_handler("/broken", broken)
            await program.one.new_stream(program.two.get_id(), ["/broken"])
            await trio.sleep(5)

    with pytest.raises(ExceptionGroup) as raised:
        await run()

    assert raised.group_contains(KeyError, match="a bug of the program")


async def test_peer_that_connects_with_mplex_is_unreachable_with_that_reason() -> None:
    async with running_host("noise") as one, running_host("mplex") as two:
        await connect(two, one, address_of(one))

        with pytest.raises(PeerUnreachable, match="connected with mplex"):
            await HostAdapter(one).open_stream(id_of(two), 10)


async def test_quic_stream_is_read_after_a_pause_and_after_close_write() -> None:
    async def answer_late(stream: RaftStream) -> None:
        await trio.sleep(0.5)
        await stream.write(b"late", 10)

    async with program_on("quic") as program:
        [transport] = program.one.get_network().transport_manager.get_transports()
        transport._config.STREAM_READ_TIMEOUT = 0.2  # It is 30 s by default.
        HostAdapter(program.two).serve(answer_late)
        stream = await HostAdapter(program.one).open_stream(id_of(program.two), 10)
        await stream.close_write()

        assert b"late" == await stream.read()


async def test_quic_streams_that_open_together_all_work() -> None:
    """The program has opened its stream first, and writes to it last."""

    async def call() -> None:
        stream = await HostAdapter(program.one).open_stream(id_of(program.two), 20)
        await stream.write(b"?", 20)
        assert b"?" == await stream.read()

    async with program_on("quic") as program:
        HostAdapter(program.two).serve(echo)
        early = await program.one.get_network().new_stream(program.two.get_id())
        async with trio.open_nursery() as nursery:
            for _ in range(16):
                nursery.start_soon(call)
        await early.write(MULTISTREAM_HEADER)

        assert MULTISTREAM_HEADER == await early.read(100)
