"""What a peer publishes about itself, with and without an IPFS daemon."""

import json
from itertools import pairwise
from types import SimpleNamespace

import pytest
import trio

from keys.identity import Identity
from node.content.placement.informer import Informer
from node.content.placement.metric_store import WITHDRAWN, Metric
from node.ipfs.daemon import IPFSDaemon
from node.kubo.health import Health
from node.work.notice import Notice
from node.work.task import run_all
from pinstate.pin import NANOSECONDS_PER_S
from tests.support.kubo.client import CONFIG, KuboClient
from tests.support.kubo.scripted import ScriptedKubo
from tests.support.node.fake_floodsub import FakeFloodsub, metrics_config, wall_clock

OWN = Identity(bytes([1]) * 32).peer_id


class World:
    """An informer, the peer around it, and the metrics that it published."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self.floodsub = FakeFloodsub()
        kubo = self.kubo = ScriptedKubo()
        kubo.addresses = [f"/ip4/{ip}/tcp/4001" for ip in ("127.0.0.1", "10.1.2.3", "8.8.8.8")]
        kubo.overhead_bytes, kubo.limit_bytes = 100, 1000
        self.ipfs = IPFSDaemon(KuboClient(kubo), CONFIG)
        self.queue_length = 0
        self.is_draining = self.is_full = self.is_disk_full = self.is_measured = False
        self.account, self.durability = self, SimpleNamespace(error="")
        self.changed, self.closed = Notice(), Notice()
        self.published: list[Metric] = []

    async def repo_stat(self, _wait_s: float):
        """Replace ``IPFSSpace.repo_stat``."""
        return await self.ipfs.repo_stat()

    def publish(self, metric: Metric) -> None:
        """Replace ``MetricStore.publish``."""
        self.published.append(metric)

    async def run(self, seconds: float, **config: object) -> None:
        """Start the informer, and let it run for ``seconds``."""
        informer = self.informer = Informer(
            self,
            self.floodsub,
            SimpleNamespace(identity=self.ipfs.identity, health=Health()),
            self,
            self,
            self,
            metrics_config(**config),
            peer_id=OWN,
            peername="node0",
            clock=wall_clock,
            durability=self.durability,
        )
        self._nursery.start_soon(run_all, informer.tasks)
        await trio.sleep(seconds)

    def names(self) -> list[str]:
        """Return the names of the metrics that were published since the last call."""
        names = [metric.name for metric in self.published]
        self.published.clear()
        return names


@pytest.fixture
async def world(nursery: trio.Nursery) -> World:
    return World(nursery)


ALL = ["ping", "tag:group", "pinqueue", "freespace"]


async def test_metrics_have_the_values_of_ipfs_cluster(autojump_clock, world: World) -> None:
    world.queue_length = 250_000
    await world.run(1)

    ping, tag, queue, space = world.published
    addresses = [f"/ip4/{ip}/tcp/4001/p2p/{world.kubo.id}" for ip in ("10.1.2.3", "8.8.8.8")]
    assert {
        "peer_name": "node0",
        "ipfs_id": world.kubo.id,
        "ipfs_addresses": addresses,
    } == json.loads(ping.value)
    assert ("default", 0, True) == (tag.value, tag.weight, tag.is_partitionable)
    assert ("250000", -2, False) == (queue.value, queue.weight, queue.is_partitionable)
    assert ("900", 900, False) == (space.value, space.weight, space.is_partitionable)
    assert {30 * NANOSECONDS_PER_S} == {m.expires - m.received for m in world.published}


async def test_metrics_are_published_again_before_they_expire(autojump_clock, world: World) -> None:
    await world.run(44, disk_metric_ttl_s=60)

    assert ALL * 3 == world.names()


async def test_shortest_lifetime_decides_how_often_metrics_are_published(
    autojump_clock, world: World
) -> None:
    await world.run(9, disk_metric_ttl_s=10)

    assert ALL * 2 == world.names()


async def test_repository_size_is_published_if_configured(autojump_clock, world: World) -> None:
    await world.run(1, disk_metric_type="reposize")

    assert ("reposize", "100", -100) == (
        world.published[-1].name,
        world.published[-1].value,
        world.published[-1].weight,
    )


async def test_peer_with_a_full_repository_publishes_no_free_space(
    autojump_clock, world: World
) -> None:
    world.kubo.overhead_bytes = 1001
    await world.run(1)

    assert ALL[:-1] == world.names()


@pytest.mark.parametrize("metric", ["freespace", "reposize"])
async def test_full_peer_says_so_in_its_ping_and_withdraws_its_disk_metric_at_once(
    autojump_clock, world: World, metric: str
) -> None:
    await world.run(2.5, disk_metric_type=metric)
    world.names()
    world.is_full, world.kubo.overhead_bytes = True, 1000

    world.changed.send()

    ping, disk = world.published
    assert json.loads(ping.value)["ipfs_full"] is True
    assert (metric, WITHDRAWN) == (disk.name, disk.expires)
    world.names()
    await trio.sleep(15)
    assert ALL[:-1] == world.names()


async def test_disk_metric_returns_within_a_second_when_there_is_room(
    autojump_clock, world: World
) -> None:
    world.is_full, world.kubo.overhead_bytes = True, 1000
    await world.run(2.5)
    world.names()

    world.is_full, world.kubo.overhead_bytes = False, 1
    await trio.sleep(1)

    assert "ipfs_full" not in json.loads(world.published[0].value)
    assert ALL == world.names()


# -- without an answer of the IPFS daemon


async def test_peer_without_an_ipfs_daemon_publishes_only_its_name(
    autojump_clock, world: World
) -> None:
    world.kubo.stop()
    await world.run(1)

    (ping,) = world.published
    assert '{"peer_name":"node0"}' == ping.value


async def test_ping_keeps_the_identity_of_an_ipfs_daemon_that_went_down(
    autojump_clock, world: World
) -> None:
    await world.run(1)
    before = world.published[0]
    world.published.clear()
    world.kubo.stop()
    await trio.sleep(15)

    (ping,) = world.published
    assert before.value == ping.value


async def test_ping_does_not_expire_while_the_ipfs_daemon_hangs(
    autojump_clock, world: World
) -> None:
    await world.run(20)
    world.kubo.freeze()
    await trio.sleep(300)
    world.kubo.start()
    await trio.sleep(30)

    pings = [metric for metric in world.published if metric.name == "ping"]
    assert len(pings) > 20
    assert all(new.received < old.expires for old, new in pairwise(pings))
    assert ALL == world.names()[-4:]


# -- new subscribers


async def test_new_subscriber_gets_all_metrics_at_once(autojump_clock, world: World) -> None:
    await world.run(5)
    world.names()

    world.floodsub.add_subscriber()
    await trio.sleep(0.1)

    assert ALL == world.names()


async def test_subscriber_during_a_publication_gets_the_next_one_soon(
    autojump_clock, world: World
) -> None:
    await world.run(0.5)
    world.names()

    world.floodsub.add_subscriber()
    await trio.sleep(1)

    assert ALL == world.names()


async def test_many_subscriptions_do_not_cause_many_publications(
    autojump_clock, world: World
) -> None:
    await world.run(2)
    world.names()

    for _ in range(100):
        world.floodsub.add_subscriber()
        await trio.sleep(0.1)

    assert 9 <= len(world.names()) / len(ALL) <= 11


async def test_drained_member_withdraws_all_metrics_but_its_ping(
    autojump_clock, world: World
) -> None:
    await world.run(2.5)
    world.is_draining = True

    for seconds in (2, 60):
        await trio.sleep(seconds)
        latest = {metric.name: metric.expires for metric in world.published}
        assert ["ping"] == [name for name, expires in latest.items() if expires != WITHDRAWN]


async def test_member_offers_no_space_between_a_failed_sync_and_the_restart_of_kubo(
    autojump_clock, world: World
) -> None:
    await world.run(2.5)

    for error, offered in (("I/O error", ["ping"]), ("", ALL)):
        world.durability.error = error
        await trio.sleep(2)
        latest = {metric.name: metric.expires for metric in world.published}
        assert set(offered) == {name for name, expires in latest.items() if expires != WITHDRAWN}


async def test_metrics_are_withdrawn_at_once_while_the_ipfs_daemon_hangs(
    autojump_clock, world: World
) -> None:
    await world.run(2.5)
    world.names()
    world.is_draining = True
    world.kubo.freeze()

    world.closed.send()

    assert dict.fromkeys(ALL[1:], WITHDRAWN) == {m.name: m.expires for m in world.published}


@pytest.mark.parametrize(
    ("informer", "metric"), [("disk", "freespace"), ("tags", "tag:group"), ("pinqueue", "pinqueue")]
)
async def test_only_configured_informers_publish(
    autojump_clock, world: World, informer: str, metric: str
) -> None:
    await world.run(1, informers={informer})

    assert ["ping", metric] == world.names()
