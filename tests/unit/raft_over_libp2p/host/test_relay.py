"""Circuits between real hosts. A host that does not listen stands for one behind NAT."""

import os
import random
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial

import pytest
import trio
from libp2p.relay.circuit_v2.pb.circuit_pb2 import HopMessage, Status, StopMessage
from multiaddr import Multiaddr

from keys.cluster_secret import ClusterSecret
from keys.identity import Identity
from raft_over_libp2p.host import limits
from raft_over_libp2p.host.circuit_wire import (
    HOP_PROTOCOL,
    STOP_PROTOCOL,
    CircuitEnd,
    ask,
    encode,
    receive,
)
from raft_over_libp2p.host.connections import direct_connection, open_connections
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.host.host import open_swarm
from raft_over_libp2p.raft.single_error import single_error
from raft_over_libp2p.transport.priority import Priority
from raft_over_libp2p.transport.streams import (
    HostAdapter,
    PeerUnreachable,
    StreamBroken,
    is_relayed,
)
from tests.support.long_cases import first_in_ci
from tests.support.waiting import eventually

LOOPBACK = Multiaddr("/ip4/127.0.0.1/tcp/0")
ECHO = "/test/echo"
OLD, NEW = (ClusterSecret.from_hex(digit * 64) for digit in "ab")


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch):
    for name in (
        "CIRCUIT_CHECK_S",
        "CIRCUIT_PAUSE_S",
        "FIRST_DIRECT_PAUSE_S",
        "LONGEST_DIRECT_PAUSE_S",
    ):
        monkeypatch.setattr(limits, name, 0.05)


class World:
    def __init__(self, stack):
        self.stack, self.members, self.public = stack, set(), []

    async def add(
        self, secret=None, previous=None, *, is_member=True, is_public=False, is_relay=True
    ):
        """Start a host that echoes streams, and connect it to the public hosts."""
        swarm = await self.stack.enter_async_context(
            open_swarm(Identity.generate(), secret, previous_secret=previous)
        )
        if is_member:
            self.members.add(name(swarm))
        swarm.use_relays(self.members.__contains__, is_relay=is_relay, call_protocols=[ECHO])
        HostAdapter(swarm.host).serve(echo, ECHO)
        for hub in self.public:
            await swarm.connect(hub.peer_id, hub.listen_addrs)
            await until(lambda hub=hub: hub.dialler.is_connected(swarm.host.get_id()))
        if is_public:
            await swarm.listen([LOOPBACK])
            self.public.append(swarm)
        return swarm


@asynccontextmanager
async def open_world():
    with trio.fail_after(30):
        async with AsyncExitStack() as stack:
            yield World(stack)


def name(swarm):
    return str(swarm.peer_id)


until = partial(eventually, every_s=0.01)


async def hang(_):
    await trio.sleep_forever()


async def echo(stream):
    with suppress(StreamBroken):
        while data := await stream.read():
            await stream.write(data, 30)
    await stream.close()


async def open_echo(one, other):
    return await HostAdapter(one.host, one.dial).open_stream(name(other), 10, ECHO)


async def echoed(stream, data):
    received = bytearray()

    async def write():
        with suppress(StreamBroken):  # The reader notices it, too.
            await stream.write(data, 30)

    with single_error():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(write)
            while len(received) < len(data):
                if not (piece := await stream.read()):
                    raise StreamBroken("the echo ended early")
                received += piece
    return received


async def hop(caller, hub, target):
    """Ask for a circuit by hand. Return the relay's status and the stream."""
    stream = await open_connections(caller._swarm, hub.host.get_id())[0].open_stream()
    request = HopMessage(type=HopMessage.CONNECT, peer={"id": target.peer_id.multihash})
    return (await ask(stream, HOP_PROTOCOL, request)).status, stream


def accept_raw_circuits(target):
    """Let ``target`` accept circuits and never read them. Return the list of their streams."""
    streams = []

    async def accept(stream):
        await receive(stream, StopMessage)
        await stream.write(encode(StopMessage(type=StopMessage.STATUS, status=Status.OK)))
        streams.append(stream)

    target._serve_muxed(STOP_PROTOCOL, accept)
    return streams


@pytest.mark.slow
@pytest.mark.parametrize(
    ("of_hub", "of_one", "of_two"),
    [
        ((), (), ()),
        ((NEW,), (NEW,), (NEW,)),
        ((NEW, OLD), (NEW, OLD), (OLD,)),
        ((NEW, OLD), (OLD,), (NEW, OLD)),
        ((OLD,), (NEW, OLD), (NEW, OLD)),
    ],
)
async def test_more_than_every_window_passes_through_a_relay(of_hub, of_one, of_two):
    async with open_world() as world:
        hub = await world.add(*of_hub, is_public=True)
        one, two = await world.add(*of_one), await world.add(*of_two)
        data = os.urandom(6 * limits.MIB)

        assert data == await echoed(await open_echo(one, two), data)
        assert {name(two): name(hub)} == one.circuits.relays()
        assert {name(one): name(hub)} == two.circuits.relays()
        assert {tuple(sorted((name(one), name(two))))} == hub.relay.pairs()


@pytest.mark.slow
async def test_ends_without_a_common_secret_are_told_so():
    async with open_world() as world:
        hub = await world.add(NEW, OLD, is_public=True)
        one, two = await world.add(NEW), await world.add(OLD)

        with pytest.raises(DialFailed, match=f"through {name(hub)}: .*cluster secret"):
            await one.connect(two.peer_id)


@pytest.mark.slow
async def test_member_that_is_no_relay_carries_and_names_no_circuit():
    async with open_world() as world:
        hub = await world.add(is_public=True, is_relay=False)
        one, two = await world.add(), await world.add()

        with pytest.raises(DialFailed):
            await one.connect(two.peer_id)
        assert [] == hub.circuit_addresses(two.peer_id)


@pytest.mark.slow
async def test_strangers_reach_members_but_not_each_other():
    async with open_world() as world:
        hub = await world.add(is_public=True)
        member = await world.add()
        one, two = await world.add(is_member=False), await world.add(is_member=False)

        assert b"join" == await echoed(await open_echo(one, member), b"join")
        assert (await hop(one, hub, two))[0] == Status.PERMISSION_DENIED
        assert (await hop(member, hub, member))[0] == Status.PERMISSION_DENIED


@pytest.mark.slow
async def test_circuit_of_a_stranger_lasts_only_if_it_joins(monkeypatch):
    async with open_world() as world:
        hub, member = await world.add(is_public=True), await world.add()
        joiner, stranger = await world.add(is_member=False), await world.add(is_member=False)
        accept_raw_circuits(member)
        monkeypatch.setattr(limits, "STRANGER_CIRCUIT_S", 0.1)
        await hop(joiner, hub, member)
        world.members.add(name(joiner))
        await hop(stranger, hub, member)

        await until(lambda: len(hub.relay.pairs()) < 2)
        assert {tuple(sorted((name(joiner), name(member))))} == hub.relay.pairs()


@pytest.mark.slow
async def test_removed_relay_ends_its_circuits_and_another_takes_over():
    async with open_world() as world:
        hubs = [await world.add(is_public=True) for _ in range(2)]
        one, two = await world.add(), await world.add()
        await one.connect(two.peer_id)
        world.members.remove(one.circuits.relays()[name(two)])
        await until(lambda: not one.circuits.relays())

        assert b"again" == await echoed(await open_echo(one, two), b"again")
        assert {name(hub) for hub in hubs} & world.members == {one.circuits.relays()[name(two)]}


@pytest.mark.slow
async def test_silent_relay_does_not_keep_a_working_one_waiting(monkeypatch):
    monkeypatch.setattr(limits, "RELAY_STAGGER_S", 0.05)
    async with open_world() as world:
        silent, working = await world.add(is_public=True), await world.add(is_public=True)
        silent._serve_muxed(HOP_PROTOCOL, hang)
        one, two = await world.add(), await world.add()

        await one.connect(two.peer_id, timeout_s=limits.RELAY_ANSWER_S)

        assert {name(two): name(working)} == one.circuits.relays()


@pytest.mark.slow
async def test_circuits_are_limited_and_strangers_take_no_place_of_members(monkeypatch):
    monkeypatch.setattr(limits, "MAX_CIRCUITS", 1)
    monkeypatch.setattr(limits, "MAX_STRANGER_CIRCUITS", 1)
    async with open_world() as world:
        hub, target = await world.add(is_public=True), await world.add()
        accept_raw_circuits(target)
        callers = [await world.add(is_member=each) for each in (False, False, True, True)]

        statuses = [(await hop(caller, hub, target))[0] for caller in callers]

        assert [Status.OK, Status.RESOURCE_LIMIT_EXCEEDED] * 2 == statuses
        with pytest.raises(DialFailed, match="largest number of circuits"):
            await callers[3].connect(target.peer_id)
        # A caller's new circuit replaces its old one.
        assert (await hop(callers[2], hub, target))[0] == Status.OK


@pytest.mark.slow
async def test_end_that_does_not_read_stops_the_writer_and_no_other_stream():
    async with open_world() as world:
        hub, one, two = await world.add(is_public=True), await world.add(), await world.add()
        accept_raw_circuits(two)
        _, stream = await hop(one, hub, two)
        written = 0
        with trio.move_on_after(1):
            while True:
                await stream.write(bytes(limits.KIB))
                written += limits.KIB

        held_by_target = limits.INITIAL_WINDOW_BYTES
        assert written <= held_by_target + limits.CIRCUIT_WINDOW_BYTES + limits.MAX_DATA_FRAME_BYTES
        for end in (one, two):
            assert b"beat" == await echoed(await open_echo(hub, end), b"beat")
        await stream.reset()
        await until(lambda: not hub.relay.pairs())


@pytest.mark.slow
async def test_busy_circuit_on_a_stalled_link_leaves_the_queue_free_for_heartbeats():
    async with open_world() as world:
        hub, one, two = await world.add(is_public=True), await world.add(), await world.add()
        accept_raw_circuits(two)
        _, stream = await hop(one, hub, two)
        link = direct_connection(hub._swarm, two.host.get_id())
        heartbeats = await open_echo(hub, two)
        await echoed(heartbeats, b"beat")
        for each in link._streams.values():
            each.grow_send_window(16 * limits.MIB)  # A Go peer's windows are this large.
        link.secured_conn.write = hang
        link._direct = None
        with trio.move_on_after(1):
            await stream.write(bytes(16 * limits.MIB))

        assert link.sends.queued_bytes <= limits.MIN_BATCH_BYTES + 100
        heartbeats.set_priority(Priority.URGENT)
        assert heartbeats.write_nowait(b"beat")


@pytest.mark.slow
async def test_direct_connection_replaces_the_circuit():
    async with open_world() as world:
        hub, one, two = await world.add(is_public=True), await world.add(), await world.add()
        await one.connect(two.peer_id)
        await two.listen([LOOPBACK])
        one.remember(two.peer_id, two.listen_addrs)

        await until(lambda: not hub.relay.pairs())

        assert {} == one.circuits.relays() == two.circuits.relays()
        assert b"direct" == await echoed(await open_echo(one, two), b"direct")


@pytest.mark.slow
async def test_new_streams_are_direct_while_a_paused_call_finishes_on_the_circuit():
    async with open_world() as world:
        hub, one, two = await world.add(is_public=True), await world.add(), await world.add()
        transfer, data = await open_echo(one, two), os.urandom(limits.MIB)
        await two.listen([LOOPBACK])
        one.remember(two.peer_id, two.listen_addrs)
        await until(lambda: not one.circuits.relays())

        assert not is_relayed((await open_echo(one, two))._muxed.muxed_conn)
        await trio.sleep(10 * limits.CIRCUIT_CHECK_S)
        assert data == await echoed(transfer, data)
        await transfer.close()
        await until(lambda: not hub.relay.pairs())


@pytest.mark.slow
async def test_altered_handshake_fails_the_dial_and_not_the_host(monkeypatch):
    write = CircuitEnd.write

    async def write_altered(end, data):
        is_noise_answer = len(data) > 150
        await write(end, data[:-1] + bytes([data[-1] ^ 1]) if is_noise_answer else data)

    async with open_world() as world:
        hub, one, two = await world.add(is_public=True), await world.add(), await world.add()
        with monkeypatch.context() as patch:
            patch.setattr(CircuitEnd, "write", write_altered)
            with pytest.raises(DialFailed, match=f"through {name(hub)}: InvalidTag"):
                await one.connect(two.peer_id)

        assert b"alive" == await echoed(await open_echo(one, hub), b"alive")


@pytest.mark.slow
async def test_no_circuit_runs_inside_a_circuit():
    async with open_world() as world:
        hub, one, two = await world.add(is_public=True), await world.add(), await world.add()
        await one.connect(two.peer_id)

        assert (await hop(one, two, hub))[0] == Status.PERMISSION_DENIED
        assert [] == two.circuit_addresses(one.peer_id)


@pytest.mark.slow
async def test_circuit_with_a_limit_is_refused_by_both_ends():
    async def answer_like_go(stream):
        await receive(stream, HopMessage)
        await stream.write(
            encode(HopMessage(type=HopMessage.STATUS, status=Status.OK, limit={"data": 1}))
        )

    async with open_world() as world:
        hub, one, two = await world.add(is_public=True), await world.add(), await world.add()
        hub._serve_muxed(HOP_PROTOCOL, answer_like_go)
        stream = await direct_connection(hub._swarm, two.host.get_id()).open_stream()
        offer = StopMessage(
            type=StopMessage.CONNECT, peer={"id": one.peer_id.multihash}, limit={"data": 1}
        )

        assert (await ask(stream, STOP_PROTOCOL, offer)).status == Status.PERMISSION_DENIED
        with pytest.raises(DialFailed, match="no addresses known"):
            await one.connect(two.peer_id)


@pytest.mark.slow
async def test_no_circuit_is_made_if_the_target_connects_itself():
    async with open_world() as world:
        hub, one, two = await world.add(is_public=True), await world.add(), await world.add()
        await one.listen([LOOPBACK])

        async def dial_back(caller, target):
            assert (name(one), name(two)) == (caller, target)
            await two.dialler.check_address(one.host.get_id(), one.listen_addrs[0], timeout_s=10)
            return True

        hub.relay.connects_itself = dial_back

        assert (await hop(one, hub, two))[0] == Status.NO_RESERVATION
        assert b"direct" == await echoed(await open_echo(one, two), b"direct")
        assert set() == hub.relay.pairs()


async def transfer(one, other, data):
    """A transfer may fail, but it must not return other bytes."""
    with suppress(PeerUnreachable, StreamBroken):
        assert data == await echoed(await open_echo(one, other), data)


async def connect_all(ends, hubs):
    for end in ends:
        for hub in hubs:
            with suppress(DialFailed):
                await end.connect(hub.peer_id)


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(1, range(4)))
async def test_random_losses_change_no_byte_and_leave_no_circuit_behind(seed):
    """The seed chooses the losses and the transfers. The sockets are real, so their timing varies."""
    dice = random.Random(seed)
    async with open_world() as world:
        hubs = [await world.add(NEW, is_public=True) for _ in range(2)]
        ends = [await world.add(NEW) for _ in range(3)]

        async with trio.open_nursery() as nursery:
            for _ in range(40):
                data = dice.randbytes(dice.choice([1, 70_000, 700_000]))
                nursery.start_soon(transfer, *dice.sample(ends, 2), data)
                await trio.sleep(dice.random() / 20)
                victim, share = dice.choice(hubs + ends), dice.random()
                if connections := open_connections(victim._swarm):
                    await connections[int(share * len(connections))].close()
                await connect_all(ends, hubs)

        await trio.sleep(limits.CIRCUIT_PAUSE_S)
        await connect_all(ends, hubs)
        for one, other in zip(ends, [*ends[1:], ends[0]], strict=True):
            while not one.dialler.is_connected(other.host.get_id()):
                with suppress(DialFailed):
                    await one.connect(other.peer_id)
            assert b"after" == await echoed(await open_echo(one, other), b"after")
        for end in ends:
            for connection in filter(is_relayed, open_connections(end._swarm)):
                await connection.close()
        await until(lambda: not any(hub.relay._circuits for hub in hubs))


async def test_two_tasks_ping_one_connection_at_once():
    """Each circuit of a pair pings the direct connection before it closes, and so does Raft."""
    async with open_world() as world:
        hub, one = await world.add(is_public=True), await world.add()
        connection, answers = direct_connection(one._swarm, hub.host.get_id()), []

        async def ping():
            answers.append(await connection.shows_life(10))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(ping)
            nursery.start_soon(ping)

        assert answers == [True, True]
