"""A server with a full disk stops leading, and takes no entries until there is space (rule 9)."""

import pytest
import trio

from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.errors import OutcomeUnknown, ProposalRefused
from tests.unit.raft_over_libp2p.raft.cluster import Node, running, wait_until_equal


async def overfill(node: Node) -> None:
    """Propose more data to a leader than its disk can store."""
    node.fs.capacity_bytes = 0
    with pytest.raises((OutcomeUnknown, ProposalRefused)):
        await node.raft.apply_many([bytes(60000)] * 8, timeout_s=5)


async def apply_for_ever(node: Node) -> None:
    while True:
        await node.raft.apply(bytes(4000), timeout_s=5)


async def test_rule_9_a_leader_whose_disk_is_full_leaves_its_term_at_once(autojump_clock) -> None:
    """Mixed-cluster rule 9: otherwise, the leader could write other entries at the same indexes."""
    async with running() as cluster:
        leader = await cluster.leader()

        await overfill(leader)

        assert not leader.raft.is_leader


@pytest.mark.slow
async def test_rule_9_a_cluster_goes_on_when_its_leader_has_no_room(autojump_clock) -> None:
    async with running() as cluster:
        old = await cluster.leader()
        term = old.raft.status().core.term
        await overfill(old)

        with trio.fail_after(60):
            new = await cluster.leader()
            while new.raft.status().core.term == term:
                await new.raft.changed()
                new = await cluster.leader()

        await new.raft.apply(b"small", timeout_s=20)
        assert [b"small"] == new.fsm.applied


@pytest.mark.slow
async def test_rule_9_a_server_takes_part_again_when_its_disk_has_room(autojump_clock) -> None:
    async with running() as cluster:
        old = await cluster.leader()
        await overfill(old)
        old.fs.capacity_bytes = None
        with trio.fail_after(60):
            new = await cluster.leader()

        await new.raft.apply_many([bytes(60000)] * 8, timeout_s=20)

        await wait_until_equal([old], new.fsm.applied)


@pytest.mark.slow
async def test_rule_9_a_server_waits_for_space_where_its_log_cannot_be_begun_behind_a_snapshot(
    autojump_clock,
) -> None:
    """The snapshot is durable. The old log does not match it, and there is no space for an empty one."""
    async with running(config=RaftConfig(trailing_logs=0)) as cluster:
        leader = await cluster.leader()
        behind = next(node for node in cluster.nodes.values() if node is not leader)
        cluster.network.isolate(behind.server_id)
        await leader.raft.apply_many([b"%d" % number for number in range(30)], timeout_s=5)
        await leader.raft.snapshot(timeout_s=5)

        def fill_up_when_it_is_there() -> None:
            snapshots = behind.fs.listdir("/peer/raft/snapshots")
            if any(not name.endswith(".tmp") for name in snapshots):
                behind.fs.capacity_bytes = 0
                behind.fs.full_writes = set(range(behind.fs.writes, behind.fs.writes + 100_000))

        behind.fs.after_change = fill_up_when_it_is_there
        cluster.network.heal()
        await trio.sleep(20)
        with pytest.raises(ProposalRefused, match="full"):
            await behind.raft.apply(b"x", timeout_s=1)

        behind.fs.after_change = behind.fs.capacity_bytes = None
        behind.fs.full_writes = set()
        await wait_until_equal([behind], leader.fsm.applied)


@pytest.mark.slow
async def test_rule_9_a_disk_that_stays_full_causes_no_elections(autojump_clock) -> None:
    async with running(size=1) as cluster:
        node = await cluster.leader()
        node.fs.capacity_bytes = 0
        with pytest.raises((OutcomeUnknown, ProposalRefused)):
            await apply_for_ever(node)
        term = node.raft.current_term

        for _ in range(300):
            await trio.sleep(1)
            with pytest.raises(ProposalRefused, match="full"):
                await node.raft.apply(b"x", timeout_s=0.5)

        assert term == node.raft.current_term
        assert node.raft._driver.disk_writer._generation == 1, (
            "the core was started again more than once"
        )

        node.fs.capacity_bytes = None
        with trio.fail_after(10):
            await cluster.leader()
