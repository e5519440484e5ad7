"""Our yamux: cancel-safe, bounded, and it notices the dead."""

import struct
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass

import pytest
import trio
from libp2p.stream_muxer.exceptions import (
    MuxedConnUnavailable,
    MuxedStreamClosed,
    MuxedStreamEOF,
    MuxedStreamReset,
)
from trio.testing import MockClock, wait_all_tasks_blocked

from raft_over_libp2p.host import limits
from raft_over_libp2p.host.yamux import BareProtocols, YamuxConnection, YamuxStream
from raft_over_libp2p.transport.negotiation import preamble
from tests.support.raft.pipes import Pipe, PlainSession, peer_id, pipe_pair

HEADER = struct.Struct("!BBHII")


@dataclass
class Pair:
    one: YamuxConnection
    two: YamuxConnection
    pipe_one: Pipe
    pipe_two: Pipe


@asynccontextmanager
async def muxed_pair(protocols: BareProtocols | None = None) -> AsyncIterator[Pair]:
    pipe_one, pipe_two = pipe_pair()
    id_one, id_two = peer_id(1), peer_id(2)
    one = YamuxConnection(PlainSession(pipe_one, id_one, id_two, is_initiator=True), id_two)
    two = YamuxConnection(
        PlainSession(pipe_two, id_two, id_one, is_initiator=False), id_one, protocols
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(one.start)
        nursery.start_soon(two.start)
        await one.event_started.wait()
        await two.event_started.wait()
        yield Pair(one, two, pipe_one, pipe_two)
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def against_bytes() -> AsyncIterator[tuple[YamuxConnection, Pipe]]:
    """Our connection, and the bare pipe at its other end."""
    ours, theirs = pipe_pair()
    conn = YamuxConnection(
        PlainSession(ours, peer_id(1), peer_id(2), is_initiator=True), peer_id(2)
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(conn.start)
        await conn.event_started.wait()
        yield conn, theirs
        nursery.cancel_scope.cancel()


async def test_yamux_stream_transfers_data_and_ends_in_both_directions() -> None:
    async with muxed_pair() as pair:
        ours = await pair.one.open_stream()
        await ours.write(b"question")
        await ours.close()
        theirs = await pair.two.accept_stream()

        assert await theirs.read() == b"question"
        with pytest.raises(MuxedStreamEOF):
            await theirs.read()
        await theirs.write(b"answer")
        await theirs.close()
        assert await ours.read(3) == b"ans"
        assert await ours.read(None) == b"wer"
        with pytest.raises(MuxedStreamEOF):
            await ours.read()
        with pytest.raises(MuxedStreamClosed):
            await ours.write(b"late")


async def _two_ends(pair: Pair) -> tuple[YamuxStream, YamuxStream]:
    ours = await pair.one.open_stream()
    return ours, await pair.two.accept_stream()


async def _write_each(stream: YamuxStream, *pieces: bytes) -> None:
    for piece in pieces:
        await wait_all_tasks_blocked()
        await stream.write(piece)


async def test_data_is_passed_on_until_its_consumer_stops_and_the_rest_is_read() -> None:
    consumed = []
    async with muxed_pair() as pair, trio.open_nursery() as nursery:
        ours, theirs = await _two_ends(pair)
        nursery.start_soon(_write_each, ours, b"a", b"b", b"c")

        assert await theirs.pass_on(lambda data: consumed.append(data) or data == b"a")
        assert b"c" == await theirs.read()

    assert [b"a", b"b"] == consumed


async def test_data_is_not_passed_on_ahead_of_earlier_data() -> None:
    async with muxed_pair() as pair:
        ours, theirs = await _two_ends(pair)
        await ours.write(b"early")
        await wait_all_tasks_blocked()

        assert not await theirs.pass_on(pytest.fail)
        assert b"early" == await theirs.read()


async def test_error_of_a_consumer_reaches_the_reader_and_spares_the_connection() -> None:
    async with muxed_pair() as pair, trio.open_nursery() as nursery:
        ours, theirs = await _two_ends(pair)
        nursery.start_soon(_write_each, ours, b"no number")

        with pytest.raises(ValueError, match="no number"):
            await theirs.pass_on(lambda data: int(data) > 0)
        assert not pair.two.is_closed


async def test_data_is_not_passed_on_after_its_reader_was_cancelled() -> None:
    async with muxed_pair() as pair:
        _, theirs = await _two_ends(pair)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(theirs.pass_on, pytest.fail)
            await wait_all_tasks_blocked()
            nursery.cancel_scope.cancel()
            theirs.receive(b"late")

        assert b"late" == await theirs.read()


async def test_passed_on_data_renews_the_window() -> None:
    received = bytearray()
    size = 3 * limits.INITIAL_WINDOW_BYTES
    async with muxed_pair() as pair, trio.open_nursery() as nursery:
        ours, theirs = await _two_ends(pair)
        nursery.start_soon(_write_each, ours, bytes(size))

        assert await theirs.pass_on(lambda data: received.extend(data) or len(received) < size)


async def test_call_takes_one_packet_in_each_direction(autojump_clock: MockClock) -> None:
    async def answer(stream: YamuxStream) -> None:
        question = await stream.read()
        await trio.sleep(0.01)
        await stream.write(question.upper())
        await stream.close()

    protocols, proposal = BareProtocols(), preamble("/test")
    protocols.set("/test", answer)
    async with muxed_pair(protocols) as pair:
        for _ in range(5):
            stream = await pair.one.open_stream()
            await stream.write(proposal + b"ping")
            assert proposal + b"PING" == await stream.read()
            await stream.close()
            await trio.sleep(0.01)
        assert (5, 5) == (len(pair.pipe_one.written), len(pair.pipe_two.written))

        await trio.sleep(limits.HOLD_S)
        assert not any(each.has_stream_of([""]) for each in (pair.one, pair.two))


async def test_slow_answer_does_not_hold_back_the_confirmation(autojump_clock: MockClock) -> None:
    async def hang(_stream: YamuxStream) -> None:
        await trio.sleep_forever()

    protocols, proposal = BareProtocols(), preamble("/test")
    protocols.set("/test", hang)
    async with muxed_pair(protocols) as pair:
        for request, wait_s in ((b"", 0), (b"ping", limits.HOLD_S)):
            stream, began = await pair.one.open_stream(), trio.current_time()
            await stream.write(proposal + request)

            assert proposal == await stream.read()
            assert pytest.approx(wait_s) == trio.current_time() - began


async def test_a_stream_carries_more_than_its_first_window() -> None:
    data = bytes(range(256)) * 4096 * 12  # 12 MiB
    async with muxed_pair() as pair, trio.open_nursery() as nursery:
        ours = await pair.one.open_stream()
        nursery.start_soon(ours.write, data)
        theirs = await pair.two.accept_stream()
        received = bytearray()
        while len(received) < len(data):
            received += await theirs.read(100_000)

        assert bytes(received) == data


async def test_a_cancelled_write_leaves_the_connection_whole() -> None:
    """Upstream fault 2: cancelling a write poisons a stock connection for all its streams."""
    async with muxed_pair() as pair:
        jammed = await pair.one.open_stream()
        other = await pair.one.open_stream()
        with trio.move_on_after(0.05) as scope:
            await jammed.write(bytes(2 * limits.INITIAL_WINDOW_BYTES))
        assert scope.cancelled_caught
        await jammed.reset()
        await other.write(b"still fine")
        await pair.two.accept_stream()
        accepted = await pair.two.accept_stream()

        assert await accepted.read() == b"still fine"


async def test_a_write_cancelled_while_the_socket_is_jammed_leaves_whole_frames() -> None:
    """Upstream fault 2, with the socket and not the window holding the write."""
    async with muxed_pair() as pair:
        streams = [await pair.one.open_stream() for _ in range(3)]
        accepted = [await pair.two.accept_stream() for _ in range(3)]
        pair.pipe_one.stall()
        for number, stream in enumerate(streams[:2]):
            with trio.move_on_after(0.02) as scope:
                await stream.write(bytes([number]) * 200_000)
            assert scope.cancelled_caught
        pair.pipe_one.resume()
        for stream in streams:
            await stream.write(b"after")
            await stream.close()

        for number, stream in enumerate(accepted):
            received = bytearray()
            while not received.endswith(b"after"):
                received += await stream.read()
            assert set(received.removesuffix(b"after")) <= {number}
        assert not pair.one.is_closed


async def test_a_cancelled_read_loses_nothing() -> None:
    async with muxed_pair() as pair:
        ours = await pair.one.open_stream()
        theirs = await pair.two.accept_stream()
        with trio.move_on_after(0.01):
            await theirs.read()
        await ours.write(b"all of it")

        assert await theirs.read() == b"all of it"


async def test_a_silent_peer_is_noticed_and_its_connection_closed(
    autojump_clock: MockClock,
) -> None:
    """Upstream fault 8: the stock stack never detects a frozen peer or a silent partition."""
    async with against_bytes() as (conn, _):
        stream = await conn.open_stream()
        with pytest.raises(MuxedStreamReset, match="silent for"):
            await stream.read()

        assert conn.is_closed
        assert trio.current_time() <= 3 * limits.KEEPALIVE_EVERY_S + 0.1


async def test_an_idle_connection_whose_peer_answers_pings_stays(
    autojump_clock: MockClock,
) -> None:
    async with muxed_pair() as pair:
        await trio.sleep(600)

        assert not pair.one.is_closed
        assert not pair.two.is_closed


@pytest.mark.parametrize("answer_s", [0.001, 1.0, 4.9])
async def test_peer_is_not_dead_before_it_was_pinged(
    autojump_clock: MockClock, answer_s: float
) -> None:
    """An answer that comes between two looks makes the next silence look longer than it is."""
    async with against_bytes() as (conn, pipe), trio.open_nursery() as nursery:

        async def answer_late() -> None:
            while True:
                frame = await pipe.read(HEADER.size)
                assert HEADER.unpack(frame)[:3] == (0, 2, 1)
                await trio.sleep(answer_s)
                await pipe.write(HEADER.pack(0, 2, 2, 0, 0))

        nursery.start_soon(answer_late)
        await trio.sleep(300)

        assert not conn.is_closed
        nursery.cancel_scope.cancel()


async def test_the_death_of_a_connection_is_no_end_of_stream() -> None:
    """Upstream fault 9: on the stock stack a blocked read gets EOF when the connection dies."""
    async with muxed_pair() as pair:
        ours = await pair.one.open_stream()
        await pair.two.accept_stream()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(pair.pipe_two.close)
            with pytest.raises(MuxedStreamReset, match="connection lost"):
                await ours.read()


async def test_opening_more_than_256_streams_neither_blocks_nor_fails() -> None:
    """Upstream fault 10: the stock muxer blocks for ever at the 257th stream."""
    async with muxed_pair() as pair:
        with trio.fail_after(5):
            streams = [await pair.one.open_stream() for _ in range(300)]

        assert len(streams) == 300


async def test_streams_beyond_the_limit_are_refused_at_once() -> None:
    async with muxed_pair() as pair:
        for _ in range(limits.MAX_STREAMS):
            await pair.one.open_stream()

        with pytest.raises(MuxedConnUnavailable, match="1024 streams are open"):
            await pair.one.open_stream()


async def test_streams_that_nobody_accepts_are_reset() -> None:
    async with muxed_pair() as pair:
        streams = [await pair.one.open_stream() for _ in range(limits.ACCEPT_BACKLOG + 1)]

        with pytest.raises(MuxedStreamReset, match="peer reset"):
            await streams[-1].read()


@pytest.mark.slow
async def test_streams_opened_too_fast_are_reset_and_later_ones_are_not(
    autojump_clock: MockClock,
) -> None:
    """However soon each of them ends: the number open says nothing of the rate."""
    async with muxed_pair() as pair:
        for _ in range(limits.LIBP2P_STREAMS_BURST):
            await (await pair.one.open_stream()).reset()
            await (await pair.two.accept_stream()).reset()
        one_more = await pair.one.open_stream()
        with pytest.raises(MuxedStreamReset, match="peer reset"):
            await one_more.read()

        await trio.sleep(2 / limits.LIBP2P_STREAMS_PER_S)
        later = await pair.one.open_stream()
        await later.write(b"x")
        assert await (await pair.two.accept_stream()).read() == b"x"


async def test_streams_above_the_rate_limit_are_reset_at_once(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "NEW_STREAMS_BURST", 3)
    async with muxed_pair() as pair:
        streams = [await pair.one.open_stream() for _ in range(4)]

        with pytest.raises(MuxedStreamReset, match="peer reset"):
            await streams[-1].read()
        assert len(pair.two._streams) == 3


async def test_connections_of_a_host_pass_on_one_stream_in_each_scheduler_round() -> None:
    async def accept(connection: YamuxConnection) -> None:
        accepted.append(await connection.accept_stream())

    protocols, accepted, rounds = BareProtocols(), [], 0
    async with AsyncExitStack() as stack:
        pairs = [await stack.enter_async_context(muxed_pair(protocols)) for _ in range(12)]
        for pair in pairs:
            await pair.one.open_stream()
        await wait_all_tasks_blocked()
        async with trio.open_nursery() as nursery:
            for pair in pairs:
                nursery.start_soon(accept, pair.two)
            while len(accepted) < len(pairs):
                rounds += 1
                await trio.lowlevel.checkpoint()

    assert rounds >= len(pairs)


async def test_a_reader_that_pauses_long_keeps_its_stream(autojump_clock: MockClock) -> None:
    """Upstream fault 11: the stock muxer kills the writer after 5 s without window."""
    data = bytes(3 * limits.INITIAL_WINDOW_BYTES)
    async with muxed_pair() as pair, trio.open_nursery() as nursery:
        ours = await pair.one.open_stream()
        nursery.start_soon(ours.write, data)
        theirs = await pair.two.accept_stream()
        await trio.sleep(60)
        received = 0
        while received < len(data):
            received += len(await theirs.read())

        assert received == len(data)


async def test_yamux_frames_may_arrive_byte_by_byte() -> None:
    frames = (
        HEADER.pack(0, 1, 1, 2, 0)
        + HEADER.pack(0, 0, 0, 2, 5)
        + b"hello"
        + HEADER.pack(0, 0, 4, 2, 1)
        + b"!"
    )
    async with against_bytes() as (conn, pipe):
        for byte in frames:
            await pipe.write(bytes([byte]))
        stream = await conn.accept_stream()
        received = b""
        while len(received) < 6:
            received += await stream.read()

        assert received == b"hello!"
        with pytest.raises(MuxedStreamEOF):
            await stream.read()


async def test_unread_data_is_read_first() -> None:
    async with muxed_pair() as pair:
        ours = await pair.one.open_stream()
        await ours.write(b"abcdef")
        theirs = await pair.two.accept_stream()
        data = await theirs.read(4)
        theirs.unread(data[2:])

        assert await theirs.read() == b"cdef"


@pytest.mark.parametrize(
    ("frames", "why"),
    [
        (HEADER.pack(9, 0, 0, 0, 0), "version 9"),
        (HEADER.pack(0, 7, 0, 0, 0), "type 7"),
        (HEADER.pack(0, 1, 1, 3, 0), "an ID of this side"),
        (
            HEADER.pack(0, 1, 1, 2, 0)
            + HEADER.pack(0, 0, 0, 2, limits.INITIAL_WINDOW_BYTES + 1)
            + bytes(limits.INITIAL_WINDOW_BYTES + 1),
            "more than its window",
        ),
        (HEADER.pack(0, 3, 0, 0, 2), "the peer ended the connection"),
    ],
)
async def test_a_peer_that_breaks_the_protocol_loses_its_connection(
    frames: bytes, why: str
) -> None:
    async with against_bytes() as (conn, pipe):
        await pipe.write(frames)
        await conn.event_closed.wait()

        assert why in conn.close_reason


@pytest.mark.slow
async def test_peer_that_does_not_read_answers_loses_its_connection() -> None:
    async with against_bytes() as (conn, pipe):
        conn.secured_conn.pipe.stall()
        with trio.move_on_after(20):
            while not conn.is_closed:
                await pipe.write(HEADER.pack(0, 2, 1, 0, 7) * 5000)
                await wait_all_tasks_blocked()

        assert conn.close_reason == "the peer sends requests and does not read the answers"


async def test_stream_that_stays_half_closed_is_reset(autojump_clock: MockClock) -> None:
    async with muxed_pair() as pair:
        ours = await pair.one.open_stream()
        await ours.close()
        theirs = await pair.two.accept_stream()
        await trio.sleep(limits.HALF_CLOSED_S + 2 * limits.KEEPALIVE_EVERY_S)

        assert ours.is_closed
        with pytest.raises(MuxedStreamReset):
            await theirs.read()


async def test_half_closed_stream_stays_open_while_data_arrives(autojump_clock: MockClock) -> None:
    async with muxed_pair() as pair:
        ours = await pair.one.open_stream()
        await ours.close()
        theirs = await pair.two.accept_stream()
        for _ in range(5):
            await trio.sleep(limits.HALF_CLOSED_S / 2)
            await theirs.write(b"more")
            assert await ours.read() == b"more"


async def test_closing_a_connection_ends_its_streams_on_both_sides() -> None:
    async with muxed_pair() as pair:
        ours = await pair.one.open_stream()
        theirs = await pair.two.accept_stream()
        await pair.one.close()

        for stream in (ours, theirs):
            with pytest.raises(MuxedStreamReset):
                await stream.read()
        with pytest.raises(MuxedConnUnavailable):
            await pair.one.open_stream()


async def test_stream_that_the_peer_opens_after_a_failed_write_is_ignored() -> None:
    """The reader may still hold data when the writer ends the connection."""
    async with against_bytes() as (conn, _):
        conn._end("broken pipe")

        conn._parse(HEADER.pack(0, 1, 1, 2, 0))

        assert not conn._streams
