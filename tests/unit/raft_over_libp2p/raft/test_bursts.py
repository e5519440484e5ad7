"""In a burst of writes, only the followers that a commit needs get each entry at once."""

import pytest
import trio

from raft_over_libp2p.core.messages import ForwardRequest
from raft_over_libp2p.limits import BURST_APPENDS, BURST_S
from tests.unit.raft_over_libp2p.raft.cluster import Cluster, Node, wait_until_equal
from tests.unit.raft_over_libp2p.raft.steps import three

ROUND_TRIP_S = 0.002


async def write(node: Node, count: int) -> list[float]:
    """Write one operation after another, and return the time of each."""
    times_s = []
    for _ in range(count):
        began = trio.current_time()
        await node.raft.propose(b"a")
        times_s.append(round(trio.current_time() - began, 6))
    return times_s


async def begin_burst(cluster: Cluster, leader: Node) -> tuple[Node, Node]:
    """Return the follower that gets each entry at once, and the one that lacks some now."""
    near, far = cluster.followers(leader)
    cluster.network.set_delay(far.server_id, leader.server_id, 0.0015)
    await write(leader, BURST_APPENDS + 4)
    assert far.raft.last_index < near.raft.last_index == leader.raft.last_index
    return near, far


async def test_writes_of_a_quiet_cluster_reach_all_followers_at_once(autojump_clock) -> None:
    async with three() as (cluster, leader, _):
        await begin_burst(cluster, leader)
        await trio.sleep(1)

        for _ in range(BURST_APPENDS):
            await write(leader, 1)
            assert {leader.raft.last_index} == {n.raft.last_index for n in cluster.nodes.values()}


async def test_followers_store_and_apply_a_burst_in_batches(autojump_clock) -> None:
    async with three() as (cluster, leader, _):
        near, far = await begin_burst(cluster, leader)
        writes, applies = far.raft.metrics().writes.count, near.raft.metrics().applies.count

        assert {ROUND_TRIP_S} == set(await write(leader, 100))

        batches = 100 * ROUND_TRIP_S / BURST_S + 1
        assert far.raft.metrics().writes.count - writes <= batches
        assert near.raft.metrics().applies.count - applies <= batches


async def test_all_followers_get_the_end_of_a_burst(autojump_clock) -> None:
    async with three() as (cluster, leader, _):
        near, far = await begin_burst(cluster, leader)
        ended = trio.current_time()

        await trio.sleep(BURST_S)
        assert leader.raft.last_index == far.raft.last_index
        await wait_until_equal([near, far], leader.fsm.applied)
        assert trio.current_time() - ended < BURST_S + 2 * cluster.config.commit_timeout_s + 0.01


async def test_stalled_follower_delays_one_write_of_a_burst(autojump_clock) -> None:
    async with three() as (cluster, leader, _):
        near, _ = await begin_burst(cluster, leader)
        cluster.network.cut(near.server_id, leader.server_id)

        first_s, *later_s = await write(leader, 20)

        assert ROUND_TRIP_S * 2 < first_s < BURST_S + ROUND_TRIP_S * 2
        assert {0.0025} == set(later_s)


@pytest.mark.parametrize("call", ["read", "propose"])
async def test_follower_that_waits_gets_its_entries_at_once(autojump_clock, call: str) -> None:
    async with three() as (cluster, leader, _):
        _, far = await begin_burst(cluster, leader)
        began, written = trio.current_time(), len(leader.fsm.applied)

        await (far.raft.read(list) if call == "read" else far.raft.propose(b"b"))

        assert len(far.fsm.applied) >= written
        assert trio.current_time() - began < 3 * ROUND_TRIP_S


async def test_follower_of_an_earlier_release_gets_its_commit_at_once(
    autojump_clock, monkeypatch
) -> None:
    async with three() as (cluster, leader, _), trio.open_nursery() as nursery:
        monkeypatch.setattr(cluster.network, "serves", lambda _, r: type(r) is not ForwardRequest)
        _, far = await begin_burst(cluster, leader)
        for _ in range(3):
            nursery.start_soon(write, leader, 100)
            await trio.sleep(0.0007)

        assert max(await write(far, 10)) < BURST_S / 4


async def test_transfer_in_a_burst_waits_for_no_batch(autojump_clock) -> None:
    async with three() as (cluster, leader, _):
        _, far = await begin_burst(cluster, leader)
        began = trio.current_time()

        assert far.server_id == await leader.raft.leadership_transfer(far.server_id)
        assert trio.current_time() - began < BURST_S / 2
