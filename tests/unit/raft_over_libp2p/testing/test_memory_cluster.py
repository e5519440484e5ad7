"""Tests ``memory_cluster``, which applications use in their own tests."""

import pytest
import trio

from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.errors import (
    DiskFull,
    DurabilityLost,
    LocalProtocolError,
    NotLeader,
    OutcomeUnknown,
)
from raft_over_libp2p.testing import ContractBroken, MemoryCluster, memory_cluster
from tests.support.raft.counting import Add, AddCodec, Counters

ONE = Add("a", 1)


def cluster_of(size: int, **options: object):
    return memory_cluster(size, state_machine=Counters, codec=AddCodec(), **options)


@pytest.mark.slow
async def test_a_cluster_elects_a_leader_and_agrees(autojump_clock) -> None:
    async with cluster_of(3) as cluster:
        leader = await cluster.leader()

        assert 1 == await leader.raft.apply(ONE, timeout_s=5)


@pytest.mark.slow
async def test_all_servers_catch_up_with_what_was_applied_anywhere(autojump_clock) -> None:
    async with cluster_of(3) as cluster:
        leader = await cluster.leader()
        await leader.raft.apply(ONE, timeout_s=5)

        await cluster.catch_up()

        assert [{"a": 1}] * 3 == [s.state_machine.counts for s in cluster.servers.values()]


@pytest.mark.slow
async def test_stopped_leader_is_replaced_and_catches_up_after_its_restart(autojump_clock) -> None:
    async with cluster_of(3) as cluster:
        old = await cluster.leader()
        await old.raft.apply(ONE, timeout_s=5)
        await cluster.stop(old)
        new = await cluster.leader()
        await new.raft.apply(ONE, timeout_s=5)

        await cluster.start(old)

        await cluster.catch_up()
        assert {"a": 2} == old.state_machine.counts


@pytest.mark.slow
async def test_single_server_keeps_its_operations_after_a_restart(autojump_clock) -> None:
    async with cluster_of(1) as cluster:
        server = await cluster.leader()
        await server.raft.apply(ONE, timeout_s=5)

        await cluster.stop(server)
        await cluster.start(server)

        await (await cluster.leader()).raft.barrier(timeout_s=5)
        assert {"a": 1} == server.state_machine.counts


async def test_a_restarted_server_starts_from_its_snapshot(autojump_clock) -> None:
    async with cluster_of(1, config=RaftConfig(trailing_logs=0)) as cluster:
        server = await cluster.leader()
        await server.raft.apply(ONE, timeout_s=5)
        await server.raft.snapshot(timeout_s=5)

        await cluster.restart(server)

        assert {"a": 1} == server.state_machine.counts


@pytest.mark.slow
async def test_a_partition_leaves_the_minority_without_a_majority(autojump_clock) -> None:
    async with cluster_of(5) as cluster:
        old = await cluster.leader()
        near, *far = cluster.others(old)
        cluster.partition([old, near], far)

        with pytest.raises((OutcomeUnknown, NotLeader)):
            await old.raft.apply(ONE, timeout_s=5)
        new = await cluster.leader(among=far)

        assert new in far
        assert 1 == await new.raft.apply(ONE, timeout_s=5)


@pytest.mark.slow
async def test_a_healed_cluster_agrees_again(autojump_clock) -> None:
    async with cluster_of(3) as cluster:
        old = await cluster.leader()
        cluster.isolate(old)
        new = await cluster.leader(among=cluster.others(old))
        await new.raft.apply(ONE, timeout_s=5)

        cluster.heal()

        await cluster.catch_up()
        assert {"a": 1} == old.state_machine.counts


@pytest.mark.slow
async def test_a_server_that_is_added_learns_and_votes(autojump_clock) -> None:
    async with cluster_of(3) as cluster:
        leader = await cluster.leader()
        await leader.raft.apply(ONE, timeout_s=5)

        added = await cluster.add_server()
        await leader.raft.join(added.server_id, timeout_s=30)

        await cluster.catch_up()
        assert {"a": 1} == added.state_machine.counts
        assert leader.raft.configuration().is_voter(added.server_id)


@pytest.mark.slow
async def test_a_condition_that_never_holds_ends_in_time(autojump_clock) -> None:
    async with cluster_of(1) as cluster:
        with pytest.raises(trio.TooSlowError):
            await cluster.wait_until(lambda: False, timeout_s=5)


async def test_stopped_server_has_no_raft_object(autojump_clock) -> None:
    async with cluster_of(1) as cluster:
        server = await cluster.leader()
        await cluster.stop(server)

        with pytest.raises(LocalProtocolError, match="n1 is stopped"):
            _ = server.raft


async def test_a_running_server_is_not_started_twice(autojump_clock) -> None:
    async with cluster_of(1) as cluster:
        with pytest.raises(LocalProtocolError, match="n1 is already running"):
            await cluster.start(cluster.servers["n1"])


async def test_server_name_can_be_used_only_once(autojump_clock) -> None:
    async with cluster_of(1) as cluster:
        with pytest.raises(LocalProtocolError, match="n1 exists already"):
            await cluster.add_server("n1")


async def test_storage_error_of_a_server_ends_the_cluster(autojump_clock) -> None:
    async def run() -> None:
        async with cluster_of(1) as cluster:
            server = await cluster.leader()
            server.stores.log.failure = DurabilityLost
            await server.raft.apply(ONE, timeout_s=5)

    with pytest.raises(DurabilityLost):
        await run()


async def test_server_accepts_operations_again_after_its_disk_was_full(autojump_clock) -> None:
    async with cluster_of(1) as cluster:
        server = await cluster.leader()
        server.stores.log.failure = DiskFull
        with pytest.raises(OutcomeUnknown, match="disk of this server is full"):
            await server.raft.apply(ONE, timeout_s=5)

        server.stores.log.failure = None
        await trio.sleep(5)
        assert 1 == await (await cluster.leader()).raft.apply(Add("b", 1), timeout_s=5)


async def test_a_failed_assertion_comes_out_as_it_is(autojump_clock) -> None:
    async def run() -> None:
        async with cluster_of(3):
            raise ContractBroken("of the test")

    with pytest.raises(ContractBroken, match="of the test"):
        await run()


async def history(cluster: MemoryCluster[Add, Counters]) -> list[object]:
    """Restart the leader three times. Return the leaders, terms and results that a client sees."""
    seen: list[object] = []
    for _ in range(3):
        leader = await cluster.leader()
        seen.append(
            (leader.server_id, leader.raft.current_term, await leader.raft.apply(ONE, timeout_s=5))
        )
        await cluster.stop(leader)
        seen.append((await cluster.leader()).server_id)
        await cluster.start(leader)
        await cluster.catch_up()
    return seen


@pytest.mark.slow
async def test_a_seed_makes_the_same_elections_each_time(autojump_clock) -> None:
    seen = []
    for _ in range(3):
        async with cluster_of(3, seed=7) as cluster:
            seen.append(await history(cluster))

    assert [seen[0]] * 3 == seen


@pytest.mark.slow
async def test_another_seed_makes_other_elections(autojump_clock) -> None:
    seen = []
    for seed in range(4):
        async with cluster_of(3, seed=seed) as cluster:
            seen.append(await history(cluster))

    assert any(other != seen[0] for other in seen)


@pytest.mark.slow
async def test_catch_up_waits_for_operations_that_only_the_stopped_leader_had_applied(
    autojump_clock,
) -> None:
    async with memory_cluster(3, state_machine=Counters) as cluster:
        leader = await cluster.leader()
        await leader.raft.apply(Add("a", 1))
        await cluster.stop(leader)

        await cluster.catch_up()

        assert [{"a": 1}] * 2 == [server.state_machine.counts for server in cluster.running]
