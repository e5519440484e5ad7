"""What a peer knows about the metrics of the members, and when it raises alerts."""

import json

import msgpack
import pytest
import trio
from libp2p.pubsub.pb.rpc_pb2 import RPC

from keys.identity import Identity
from keys.peer_id import PeerID
from node import limits
from node.content.placement.metric_store import (
    WITHDRAWN,
    Metric,
    MetricStore,
    decode_metric,
    encode_metric,
)
from pinstate.pin import NANOSECONDS_PER_S
from tests.support.cluster_vectors import FIXTURES
from tests.support.node.fake_floodsub import START, FakeFloodsub, metrics_config, wall_clock

A, B, C = (Identity(bytes([n]) * 32).peer_id for n in range(1, 4))


class World:
    """A monitor of the members A and B, and a wall clock that a test can set."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.members = [A, B]
        self.set_forward_s = 0
        self.floodsub = FakeFloodsub()
        self.monitor = MetricStore(
            self.floodsub, lambda: self.members, metrics_config(), clock=self.clock
        )
        nursery.start_soon(self.monitor.run)

    def clock(self) -> int:
        return wall_clock() + self.set_forward_s * NANOSECONDS_PER_S

    async def receive(
        self, peer: PeerID, name: str = "ping", value: str = "", left_s: int = 30
    ) -> None:
        expires = self.clock() + left_s * NANOSECONDS_PER_S
        metric = Metric(name=name, peer=peer, value=value, expires=expires)
        self.floodsub.deliver(peer, encode_metric(metric))
        await trio.testing.wait_all_tasks_blocked()

    def alerts(self) -> list[tuple[str, PeerID]]:
        return [(alert.metric.name, alert.metric.peer) for alert in self.monitor.alerts()]


@pytest.fixture
async def world(nursery: trio.Nursery) -> World:
    return World(nursery)


# -- the encoding


def recorded_metrics() -> list[tuple[PeerID, bytes]]:
    frames = json.loads((FIXTURES / "pubsub-frames.json").read_bytes())
    rpcs = [RPC.FromString(bytes.fromhex(frame["frame"])) for frame in frames]
    return [(PeerID(m.from_id), m.data) for rpc in rpcs for m in rpc.publish]


def test_metrics_of_go_peers_are_encoded_to_the_same_bytes() -> None:
    recorded = recorded_metrics()
    expires = [msgpack.unpackb(data, raw=True)[b"e"] for _, data in recorded]

    metrics = [
        decode_metric(data, publisher, now=expiry - 1)
        for (publisher, data), expiry in zip(recorded, expires, strict=True)
    ]

    assert {"ping", "freespace"} == {metric.name for metric in metrics}
    assert [data for _, data in recorded] == list(map(encode_metric, metrics))


RIGHT = {
    "n": "freespace",
    "p": B.multihash,
    "v": "5",
    "e": START + 30 * NANOSECONDS_PER_S,
    "d": True,
    "w": 5,
}


@pytest.mark.parametrize(
    "changes",
    [
        pytest.param({"p": A.multihash}, id="of another peer"),
        pytest.param({"p": None}, id="of nobody"),
        pytest.param({"d": False}, id="not valid"),
        pytest.param({"n": ""}, id="without a name"),
        pytest.param({"n": 5}, id="a number as the name"),
        pytest.param({"e": None}, id="without expiry"),
        pytest.param({"e": 1 << 63}, id="expiry out of range"),
        pytest.param({"w": 1 << 63}, id="weight out of range"),
        pytest.param({"w": 0.5}, id="a fraction as the weight"),
        pytest.param({"v": {}}, id="a map as the value"),
    ],
)
async def test_wrong_metric_is_ignored_and_logged(
    autojump_clock, caplog, world: World, changes: dict[str, object]
) -> None:
    caplog.set_level("DEBUG", "node.content")
    for fields in (RIGHT | {"v": "4"}, RIGHT | changes):
        world.floodsub.deliver(B, msgpack.packb(fields, use_bin_type=False))
    await trio.testing.wait_all_tasks_blocked()

    assert 1 == caplog.text.count("ignored a metric")
    assert "4" == world.monitor.latest("freespace")[B].value


@pytest.mark.parametrize("data", [b"", b"\x81", b"\xc1", b"\x05", b"\x91" * 2000])
async def test_malformed_metric_is_ignored_and_logged(
    autojump_clock, caplog, world: World, data: bytes
) -> None:
    caplog.set_level("DEBUG", "node.content")
    world.floodsub.deliver(B, data)
    await trio.testing.wait_all_tasks_blocked()

    assert 1 == caplog.text.count("ignored a metric")


def test_bytes_that_are_no_text_are_replaced() -> None:
    """JSON cannot show them."""
    data = msgpack.packb(RIGHT | {"v": b"a\xff"}, use_bin_type=False)

    assert "a\ufffd" == decode_metric(data, B, now=START).value


# -- the newest metrics


async def test_newest_metric_of_each_member_counts_until_it_expires(
    autojump_clock, world: World
) -> None:
    await world.receive(A, value="1")
    await trio.sleep(10)
    await world.receive(B, value="2")
    await world.receive(B, value="3")

    assert {A: "1", B: "3"} == {p: m.value for p, m in world.monitor.latest("ping").items()}
    await trio.sleep(25)
    assert {B} == world.monitor.latest("ping").keys()


async def test_withdrawn_metric_ends_at_once(autojump_clock, world: World) -> None:
    await world.receive(B, "freespace")

    withdrawal = Metric(name="freespace", peer=B, value="5", expires=WITHDRAWN)
    world.floodsub.deliver(B, encode_metric(withdrawal))
    await trio.testing.wait_all_tasks_blocked()

    assert {} == world.monitor.latest("freespace")


async def test_own_metric_is_sent_to_the_members_and_kept(autojump_clock, world: World) -> None:
    expires = START + 30 * NANOSECONDS_PER_S
    metric = Metric(name="ping", peer=A, value="own", expires=expires)

    world.monitor.publish(metric)

    assert [encode_metric(metric)] == world.floodsub.published
    assert {A: metric} == world.monitor.latest("ping")


async def test_metrics_of_a_removed_member_are_forgotten(autojump_clock, world: World) -> None:
    await world.receive(B, "freespace")

    world.members.remove(B)
    assert ({}, []) == (world.monitor.latest("freespace"), world.monitor.names())
    await trio.sleep(16)
    world.members.append(B)
    assert {} == world.monitor.latest("freespace")


async def test_number_of_metrics_of_one_member_is_bounded(autojump_clock, world: World) -> None:
    for number in range(limits.MAX_METRICS_PER_PEER + 10):
        await world.receive(B, f"tag:{number}")
    await world.receive(B, "tag:0", value="new")

    assert limits.MAX_METRICS_PER_PEER == len(world.monitor.names())
    assert "new" == world.monitor.latest("tag:0")[B].value


# -- silent members and alerts


async def ping_for(world: World, seconds: int, *peers: PeerID) -> None:
    for _ in range(seconds // 15):
        for peer in peers:
            await world.receive(peer)
        await trio.sleep(15)


async def test_member_whose_ping_expired_is_silent_until_its_next_ping(
    autojump_clock, world: World
) -> None:
    await ping_for(world, 45, A, B)
    await ping_for(world, 60, A)
    assert {B} == world.monitor.silent_peers()

    await world.receive(B)
    assert set() == world.monitor.silent_peers()


async def test_member_without_a_first_ping_is_silent_after_ten_minutes(
    autojump_clock, world: World
) -> None:
    await world.receive(B, "freespace")
    await ping_for(world, 570, A)
    silent_before = world.monitor.silent_peers()

    await ping_for(world, 120, A)

    assert (set(), {B}) == (silent_before, world.monitor.silent_peers())


async def test_each_expired_metric_raises_one_alert(autojump_clock, world: World) -> None:
    await ping_for(world, 45, A, B)
    await world.receive(B, "freespace")
    await ping_for(world, 300, A)
    await world.receive(B)
    await ping_for(world, 300, A)

    assert [("ping", B), ("freespace", B), ("ping", B)] == world.alerts()
    newest = world.monitor.alerts()[0]
    assert 0 <= newest.triggered - newest.metric.expires <= 15 * NANOSECONDS_PER_S


@pytest.mark.slow
async def test_number_of_alerts_is_bounded(autojump_clock, world: World) -> None:
    for _ in range(limits.MAX_ALERTS // 100 + 1):
        for number in range(100):
            await world.receive(B, f"tag:{number}")
        await trio.sleep(90)

    assert limits.MAX_ALERTS == len(world.alerts())


async def test_suspended_peer_does_not_take_the_others_for_silent(
    autojump_clock, world: World
) -> None:
    """After a suspension, the pings of all members have expired."""
    await ping_for(world, 60, A, B)
    autojump_clock.jump(300)
    await trio.sleep(14)
    await ping_for(world, 60, A, B)
    assert [] == world.alerts()

    await ping_for(world, 60, A)
    assert {B} == world.monitor.silent_peers()


# -- wrong clocks


@pytest.mark.parametrize("offset_s", [-400 * 86_400, -3600, -25, 400 * 86_400])
async def test_member_with_a_wrong_clock_counts_until_it_stops(
    autojump_clock, world: World, offset_s: int
) -> None:
    names = ["ping", "freespace", "pinqueue", "tag:group"]
    for _ in range(5):
        for name in names:
            await world.receive(B, name, left_s=30 + offset_s)
        await trio.sleep(15)
        assert all(B in world.monitor.latest(name) for name in names)
    assert [] == world.alerts()

    await trio.sleep(31)
    assert {B} == world.monitor.silent_peers()


@pytest.mark.parametrize("step_s", [-3600, 3600])
@pytest.mark.parametrize("left_s", [30, 300])
async def test_step_of_the_own_clock_does_not_change_when_a_metric_expires(
    autojump_clock, world: World, step_s: int, left_s: int
) -> None:
    await world.receive(B, "freespace", left_s=left_s)
    world.set_forward_s = step_s

    await trio.sleep(left_s - 1)
    assert {B} == world.monitor.latest("freespace").keys()
    await trio.sleep(2)
    assert {} == world.monitor.latest("freespace")


async def test_arrival_of_a_metric_is_on_trios_clock(autojump_clock, world: World) -> None:
    await trio.sleep(3)
    await world.receive(B, "freespace")
    arrived_at = trio.current_time()
    await trio.sleep(3)

    assert arrived_at == world.monitor.received_at(B, "freespace")
    assert world.monitor.received_at(B, "ping") < 0
