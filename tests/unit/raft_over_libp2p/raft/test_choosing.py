"""``Raft.apply_chosen`` appends its operations directly after the entries that the choice has seen."""

import threading

import pytest
import trio

from raft_over_libp2p import limits
from raft_over_libp2p.errors import NotLeader, ProposalRefused
from tests.support.waiting import eventually
from tests.unit.raft_over_libp2p.raft.cluster import Cluster
from tests.unit.raft_over_libp2p.raft.steps import record, send_snapshot, three


async def write_soon(raft, *data: bytes) -> None:
    """Append ``data`` and a barrier while the leader confirms its leadership for a choice."""
    await trio.sleep(0.001)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(record, [], lambda: raft.apply_many(data))
        nursery.start_soon(record, [], raft.barrier)


@pytest.mark.parametrize("chosen", [[b"chosen"], []])
async def test_choice_sees_the_unapplied_commands_and_returns_after_their_commit(
    autojump_clock, chosen: list[bytes]
) -> None:
    def choose(entries) -> list[bytes]:
        seen.append((leader.fsm.applied.copy(), [entry.data for entry in entries]))
        return chosen

    seen = []
    async with three() as (_, leader, _), trio.open_nursery() as nursery:
        await leader.raft.apply(b"applied")
        nursery.start_soon(write_soon, leader.raft, b"a", b"b")

        results = await leader.raft.apply_chosen(choose, timeout_s=1)

        assert [([b"applied"], [b"a", b"b"])] == seen
        assert ([3] * len(chosen), [b"applied", b"a", b"b", *chosen]) == (
            results,
            leader.fsm.applied,
        )


@pytest.mark.parametrize(("timeout_s", "error"), [(0.1, ProposalRefused), (9, NotLeader)])
async def test_empty_choice_fails_if_the_entries_that_it_saw_are_not_committed(
    autojump_clock, timeout_s: float, error: type[Exception]
) -> None:
    def choose(entries) -> list[bytes]:
        assert entries
        cluster.network.isolate(leader.server_id)
        return []

    async with three() as (cluster, leader, _), trio.open_nursery() as nursery:
        nursery.start_soon(write_soon, leader.raft, b"a")

        with pytest.raises(error):
            await leader.raft.apply_chosen(choose, timeout_s=timeout_s)


@pytest.mark.parametrize("is_leader", [False, True], ids=["follower", "isolated leader"])
async def test_only_a_confirmed_leader_chooses(autojump_clock, is_leader: bool) -> None:
    async with three() as (cluster, leader, follower):
        if is_leader:
            cluster.network.isolate(leader.server_id)

        with pytest.raises((NotLeader, ProposalRefused)):
            await (leader if is_leader else follower).raft.apply_chosen(pytest.fail, timeout_s=0.1)


@pytest.mark.parametrize("count", [1, limits.MAX_APPEND_ENTRIES + 1])
async def test_server_tells_whether_an_unapplied_entry_may_contain_a_text(
    autojump_clock, count: int
) -> None:
    async with three() as (cluster, leader, _), trio.open_nursery() as nursery:
        await leader.raft.apply(b"applied")
        cluster.network.isolate(leader.server_id)
        nursery.start_soon(leader.raft.apply_many, [b"is waiting"] * count)
        await trio.sleep(0.001)

        found = [leader.raft.may_apply_soon(text) for text in (b"waiting", b"applied")]

        assert [True, count > 1] == found
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("step", ["rename", "decode_snapshot"])
async def test_snapshot_that_is_not_loaded_yet_may_contain_any_text(monkeypatch, step: str) -> None:
    """The core has dropped its log for the snapshot, and the state machine still has the old state."""
    monkeypatch.setattr(limits, "DECODE_BEFORE_ADOPTION_S", 0)
    cluster, may_end = Cluster(2), threading.Event()
    node, sender = cluster.nodes.values()
    async with node.open(cluster.network, cluster.config, sync_inline=False) as raft:
        owner = node.fs if step == "rename" else node.fsm
        work = getattr(owner, step)
        setattr(owner, step, lambda *arguments: may_end.wait() and work(*arguments))
        try:
            send_snapshot(node, sender.server_id, cluster)
            await eventually(lambda: raft.last_index > 1, within_s=30, every_s=0.001)

            assert raft.may_apply_soon(b"anything")
        finally:
            may_end.set()
