"""Heartbeats stay fast while other streams fill a slow link, and those streams lose no byte and no speed."""

import random
from contextlib import asynccontextmanager, suppress

import pytest
import trio
from libp2p.stream_muxer.exceptions import MuxedStreamClosed, MuxedStreamEOF, MuxedStreamReset

from raft_over_libp2p.host import limits, send_queue
from raft_over_libp2p.host.circuit_pacer import CircuitPacer
from raft_over_libp2p.host.flight_limit import FlightLimit
from raft_over_libp2p.transport.priority import Priority
from tests.unit.raft_over_libp2p.host.slow_link import Link, open_network, replace_kernel

SLOW, FAST = 750_000, 6_250_000
"""6 and 50 Mbit/s."""
HEARTBEAT_S = 0.3
"""The default lease of 0.5 s, less the longest pause between two heartbeats."""


@pytest.fixture(autouse=True)
def _model(monkeypatch):
    replace_kernel(monkeypatch)


async def open_pair(connections, priority=Priority.NORMAL):
    pair = await connections[0].open_stream(), await connections[1].accept_stream()
    for stream in pair:
        stream.priority = priority
    return pair


@asynccontextmanager
async def round_trips(connections, priority=Priority.URGENT):
    """Exchange small messages during the block, and yield the list of their times."""
    (ours, theirs), times = await open_pair(connections, priority), []

    async def exchange():
        while True:
            times.append(float("inf"))
            began_at = trio.current_time()
            for sender, receiver in ((ours, theirs), (theirs, ours)):
                if not sender.write_nowait(b"x"):
                    await sender.write(b"x")
                await receiver.read()
            times[-1] = trio.current_time() - began_at
            if is_over:
                return
            await trio.sleep(0.1)

    is_over = False
    async with trio.open_nursery() as nursery:
        nursery.start_soon(exchange)
        yield times
        is_over = True


async def transfer(pair, data, piece_bytes=1 << 18, *, reset_after_s=float("inf")):
    """Send ``data``, and check that it arrives: all of it, or its beginning after a reset."""
    (sender, receiver), received = pair, bytearray()

    async def send():
        with trio.move_on_after(reset_after_s):
            for start in range(0, len(data), piece_bytes):
                await sender.write(data[start : start + piece_bytes])
            return await sender.close()
        return await sender.reset()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(send)
        try:
            while True:
                received += await receiver.read()
        except MuxedStreamEOF:
            assert received == data
        except MuxedStreamReset:
            assert reset_after_s < float("inf")
            assert data.startswith(received)


async def speed_of(connections, size_bytes, count=4, priority=Priority.NORMAL):
    pairs = [await open_pair(connections, priority) for _ in range(count)]
    began_at = trio.current_time()
    async with trio.open_nursery() as nursery:
        for pair in pairs:
            nursery.start_soon(transfer, pair, bytes(size_bytes // count))
    return size_bytes / (trio.current_time() - began_at)


async def connect(network, link, place):
    """``place`` says where the link is: between the two ends, or before or after a relay."""
    if place == "direct":
        return network.connect(link)
    links = [link, Link(10 * link.bytes_per_s, link.delay_s)]
    return await network.connect_through_relay(*(links if place == "before" else links[::-1]))


async def run_world(seed):
    """Return the slowest heartbeat, and the router's longest queue, under a random load."""
    rng = random.Random(seed)
    place = ("direct", "before", "after")[seed % 3]
    link = Link(SLOW * rng.choice([1, 1, 2]), rng.choice([0.0001, 0.002, 0.01]))

    async def send_later(pair, pause_s, data, piece_bytes, reset_after_s):
        await trio.sleep(pause_s)
        await transfer(pair, data, piece_bytes, reset_after_s=reset_after_s)

    async with open_network() as network:
        connections = await connect(network, link, place)
        async with round_trips(connections) as times:
            for _ in range(2):
                await trio.sleep(rng.choice([0.1, 2, 6]))
                count = rng.choice([1, 4, 40])
                priorities = rng.choices([Priority.HIGH, Priority.NORMAL], [1, 3], k=count)
                pairs = [await open_pair(connections, each) for each in priorities]
                async with trio.open_nursery() as nursery:
                    for pair in pairs:
                        nursery.start_soon(
                            send_later,
                            pair[:: rng.choice([1, 1, 1, -1])],
                            rng.uniform(0, 0.3),
                            rng.randbytes(rng.randrange(600_000, 1_200_000) // count),
                            rng.choice([3000, 20_000, 1 << 16, 1 << 20]),
                            rng.uniform(0, 1) if rng.random() < 0.2 else float("inf"),
                        )
        assert not any(each.is_closed for each in connections)
    return max(times), link.longest_queue_s


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", [*range(12), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(12, 300))]
)
async def test_heartbeats_stay_within_the_lease_and_the_router_does_not_overflow(
    autojump_clock, seed
):
    heartbeat_s, queue_s = await run_world(seed)

    assert heartbeat_s < HEARTBEAT_S
    assert queue_s < 0.06  # The model sends the first 55 ms at once, which a real TCP does not.


@pytest.mark.slow
@pytest.mark.parametrize(
    ("place", "owner", "name", "fault"),
    [
        ("direct", FlightLimit, "admit", lambda _, size_bytes, *__: size_bytes),
        ("direct", send_queue.SendQueue, "has_room", lambda *_: True),
        ("after", CircuitPacer, "room_bytes", 1 << 30),
    ],
)
async def test_each_limit_is_needed(autojump_clock, monkeypatch, place, owner, name, fault):
    monkeypatch.setattr(owner, name, fault)
    async with open_network() as network:
        connections = await connect(network, Link(SLOW), place)
        async with round_trips(connections) as times:
            await speed_of(connections, 2_000_000)

    assert max(times) > HEARTBEAT_S


@pytest.mark.slow
@pytest.mark.parametrize("place", ["direct", "after"])
@pytest.mark.parametrize(("bytes_per_s", "delay_s"), [(SLOW, 0.0001), (FAST, 0.025)])
async def test_transfer_uses_the_whole_link(autojump_clock, place, bytes_per_s, delay_s):
    async with open_network() as network:
        connections = await connect(network, Link(bytes_per_s, delay_s), place)
        await speed_of(connections, 2 * bytes_per_s)

        assert await speed_of(connections, 2 * bytes_per_s) > 0.85 * bytes_per_s


@pytest.mark.slow
async def test_relay_buffers_little_for_an_unpaced_sender_while_the_link_is_slow(
    autojump_clock, monkeypatch
):
    """Go and 0.4 fill the whole window, and their heartbeats wait behind it."""
    monkeypatch.setattr(CircuitPacer, "room_bytes", 1 << 30)
    async with open_network() as network:
        connections = await connect(network, Link(SLOW), "after")
        async with round_trips(connections) as times:
            await speed_of(connections, 6_000_000)

    assert max(times) < 1.2 * (limits.CIRCUIT_WINDOW_BYTES + limits.INITIAL_WINDOW_BYTES) / SLOW


@pytest.mark.slow
async def test_window_of_a_circuit_follows_its_speed(autojump_clock):
    async with open_network() as network, trio.open_nursery() as nursery:
        sender, receiver = await open_pair(network.connect(Link(100 * FAST)))
        receiver.carry_circuit()
        nursery.start_soon(sender.write, bytes(30 * limits.MIB))
        for pause_s, window_bytes in (
            (0, limits.LARGE_WINDOW_BYTES),
            (1, limits.CIRCUIT_WINDOW_BYTES),
        ):
            left_bytes = 15 * limits.MIB
            while left_bytes:
                left_bytes -= len(await receiver.read(min(left_bytes, limits.MIB // 4)))
                await trio.sleep(pause_s)
            assert window_bytes == receiver.window_bytes


@pytest.mark.slow
async def test_enlarged_window_saves_a_long_answer_one_round_trip(autojump_clock):
    link = Link(100 * FAST, delay_s=0.05)
    async with open_network() as network:
        connections = network.connect(link)
        await speed_of(connections[::-1], 20 * limits.MIB)
        caller = await connections[0].open_stream()
        caller.enlarge_window()
        began_at = trio.current_time()
        await transfer((await connections[1].accept_stream(), caller), bytes(limits.MIB))

        assert trio.current_time() - began_at < 3 * link.delay_s


@pytest.mark.slow
async def test_transfer_does_not_yield_the_link_to_other_programs(autojump_clock):
    async with open_network() as network:
        connections = network.connect(Link(FAST, foreign_queue_s=0.06))
        await speed_of(connections, 2 * FAST)

        assert await speed_of(connections, FAST) > FAST / 2


@pytest.mark.slow
async def test_messages_with_pauses_cross_a_far_link_at_once(autojump_clock):
    link = Link(4 * FAST, delay_s=0.05)
    async with open_network() as network:
        connections = network.connect(link)
        for _ in range(5):
            await trio.sleep(0.1)
            took_s = 250_000 / await speed_of(connections, 250_000, count=1)

    assert took_s < 2 * link.delay_s


async def test_new_connection_fills_a_far_link_in_few_round_trips(autojump_clock):
    link = Link(6 * FAST, delay_s=0.025)
    async with open_network() as network:
        took_s = 3 * limits.MIB / await speed_of(network.connect(link), 3 * limits.MIB, count=3)

    assert took_s < 8 * 2 * link.delay_s
    assert link.longest_queue_s < limits.ROUTER_QUEUE_S


async def test_writes_of_several_tasks_to_one_stream_arrive_whole(autojump_clock):
    messages = [bytes([number]) * 10_000 for number in range(5)]
    async with open_network() as network:
        sender, receiver = await open_pair(network.connect(Link(SLOW)))
        async with trio.open_nursery() as nursery:
            for message in messages:
                nursery.start_soon(sender.write, message)
        await trio.sleep(1)
        received = await receiver.read()

    assert messages == sorted(
        received[start : start + 10_000] for start in range(0, 50_000, 10_000)
    )


@pytest.mark.slow
@pytest.mark.parametrize("priority", [Priority.HIGH, Priority.NORMAL])
async def test_entries_and_short_calls_do_not_wait_behind_many_transfers(autojump_clock, priority):
    async with open_network() as network:
        connections = network.connect(Link(SLOW))
        async with round_trips(connections, priority) as times:
            await speed_of(connections, 2_000_000, count=50)

    assert max(times) < 0.15


@pytest.mark.slow
async def test_snapshot_and_content_share_the_link(autojump_clock):
    speeds = {}

    async def measure(pairs, priority):
        began_at = trio.current_time()
        async with trio.open_nursery() as nursery:
            for pair in pairs:
                nursery.start_soon(transfer, pair, bytes(SLOW // len(pairs)))
        speeds[priority] = SLOW / (trio.current_time() - began_at)

    async with open_network() as network, trio.open_nursery() as nursery:
        connections = network.connect(Link(SLOW))
        for priority, count in ((Priority.HIGH, 1), (Priority.NORMAL, 20)):
            pairs = [await open_pair(connections, priority) for _ in range(count)]
            nursery.start_soon(measure, pairs, priority)

    assert min(speeds.values()) > 0.4 * SLOW


@pytest.mark.parametrize(
    ("end", "error"), [("close", MuxedStreamClosed), ("reset", MuxedStreamReset)]
)
async def test_waiting_write_fails_when_its_stream_ends_and_sends_no_more(
    autojump_clock, end, error
):
    async with open_network() as network, trio.open_nursery() as nursery:
        connections = network.connect(Link(SLOW))
        sender, receiver = await open_pair(connections)

        async def write():
            with pytest.raises(error):
                await sender.write(bytes(limits.INITIAL_WINDOW_BYTES))

        nursery.start_soon(write)
        await trio.sleep(0.05)
        await getattr(sender, end)()
        with suppress(MuxedStreamEOF, MuxedStreamReset):
            while await receiver.read():
                pass
        await trio.sleep(1)

        assert not connections[1].is_closed  # Data after a FIN would end it.
