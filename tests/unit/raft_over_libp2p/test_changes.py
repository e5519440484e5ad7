"""Subscriptions to the changes of any state machine."""

import pytest

from raft_over_libp2p import Change, Changes, ProposalRefused, RaftConfig, limits
from raft_over_libp2p.replicated import Add, Counters
from raft_over_libp2p.testing import memory_cluster


@pytest.mark.slow
async def test_subscriber_gets_the_state_and_then_operations_with_results(autojump_clock) -> None:
    async with memory_cluster(3, state_machine=Counters) as cluster:
        leader = await cluster.leader()
        follower = cluster.others(leader)[0]
        changes = follower.raft.changes(lambda: follower.state_machine.counts.get("a"))
        assert Change(None, None) == await anext(changes)

        await leader.raft.apply_many([Add("a"), Add("a", 2)])

        assert Change(3, (Add("a"), Add("a", 2)), (1, 3)) == await anext(changes)


@pytest.mark.slow
async def test_subscription_continues_across_an_installed_snapshot(autojump_clock) -> None:
    config = RaftConfig(trailing_logs=0)
    async with memory_cluster(3, state_machine=Counters, config=config) as cluster:
        leader = await cluster.leader()
        follower = cluster.others(leader)[0]
        changes = follower.raft.changes(lambda: follower.state_machine.counts.get("a"))
        await anext(changes)
        cluster.isolate(follower)
        await leader.raft.propose(Add("a"))
        await leader.raft.snapshot()
        cluster.heal()

        assert Change(1, None) == await anext(changes)
        await leader.raft.propose(Add("a"))
        assert Change(2, (Add("a"),), (2,)) == await anext(changes)


@pytest.mark.parametrize(("limit", "value"), [("MAX_CHANGE_OPS", 2), ("MAX_CHANGE_BYTES", 80)])
async def test_subscriber_beyond_a_limit_gets_only_the_current_state(
    autojump_clock, monkeypatch: pytest.MonkeyPatch, limit: str, value: int
) -> None:
    monkeypatch.setattr(limits, limit, value)
    async with memory_cluster(1, state_machine=Counters) as cluster:
        server = await cluster.leader()
        changes = server.raft.changes(lambda: server.state_machine.counts.get("a"))
        await anext(changes)

        for _ in range(4):
            await server.raft.propose(Add("a"))

        assert Change(4, None) == await anext(changes)


async def test_subscriber_gets_an_operation_that_was_applied_just_before_the_shutdown() -> None:
    last_ops = ["last"]

    async def apply_and_shut_down() -> None:
        if last_ops:
            changes.add([last_ops.pop()])
        raise ProposalRefused("this server is shut down")

    changes = Changes(int, apply_and_shut_down)

    assert [None, ("last",)] == [change.ops async for change in changes]
