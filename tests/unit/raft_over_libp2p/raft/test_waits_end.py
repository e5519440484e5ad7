"""Calls and iterations end when their server stops or drops its core."""

import math
from contextlib import suppress
from dataclasses import replace
from functools import partial

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from raft_over_libp2p import DiskFull, NotLeader, OutcomeUnknown, ProposalRefused, Role
from raft_over_libp2p.types import Index
from tests.unit.raft_over_libp2p.raft.cluster import running
from tests.unit.raft_over_libp2p.raft.steps import record, send_snapshot


def fill_disk(*_: object) -> None:
    raise DiskFull("no space")


async def test_state_changes_report_leadership_lost_to_a_full_disk(
    autojump_clock, monkeypatch
) -> None:
    roles = []

    async def watch() -> None:
        async for change in raft.state_changes():
            roles.append(change.role)

    async with trio.open_nursery() as nursery, running(1) as cluster:
        raft = (await cluster.leader()).raft
        await raft.barrier()
        nursery.start_soon(watch)
        await wait_all_tasks_blocked()
        monkeypatch.setattr(raft._driver.folder.log, "write", fill_disk)
        with pytest.raises(OutcomeUnknown):
            await raft.apply(b"a")
        await wait_all_tasks_blocked()

        assert [Role.LEADER, Role.FOLLOWER] == roles


@pytest.mark.parametrize("method", ["leadership_transfer", "snapshot"])
async def test_call_ends_when_a_full_disk_drops_the_core(autojump_clock, method: str) -> None:
    async with running() as cluster:
        raft = (await cluster.leader()).raft
        await raft.barrier()
        raft._driver.recovery.note_error(DiskFull("no space"))

        with pytest.raises(OutcomeUnknown, match="disk of this server is full"):
            await getattr(raft, method)()


@pytest.mark.slow
async def test_dropped_core_takes_no_calls_while_no_new_one_can_start(
    autojump_clock, monkeypatch
) -> None:
    async with running() as cluster:
        raft = (await cluster.leader()).raft
        await raft.barrier()
        monkeypatch.setattr(raft._driver.folder.stable, "load", fill_disk)
        raft._driver.recovery.note_error(DiskFull("no space"))
        await wait_all_tasks_blocked()

        assert raft.status().core.role is Role.FOLLOWER
        with pytest.raises(NotLeader):
            await raft.leadership_transfer()
        with pytest.raises(ProposalRefused, match="full"):
            await raft.snapshot()


async def test_transfer_that_shutdown_interrupts_has_an_unknown_outcome(autojump_clock) -> None:
    outcomes: list[object] = []
    async with running() as cluster, trio.open_nursery() as nursery:
        raft = (await cluster.leader()).raft
        await raft.barrier()
        nursery.start_soon(record, outcomes, raft.leadership_transfer)
        await wait_all_tasks_blocked()
        await raft.shutdown()

    assert [OutcomeUnknown] == outcomes


async def test_simultaneous_snapshot_calls_all_return(autojump_clock) -> None:
    outcomes: list[object] = []
    async with running(1) as cluster, trio.open_nursery() as nursery:
        raft = (await cluster.leader()).raft
        index = await raft.barrier()
        for _ in range(3):
            nursery.start_soon(record, outcomes, raft.snapshot)

    assert [index] * 3 == outcomes


@pytest.mark.slow
@pytest.mark.parametrize("method", ["shutdown", "snapshot"])
async def test_call_ends_at_any_step_of_a_snapshot_install(autojump_clock, method: str) -> None:
    for steps in list(range(14)) * 3:  # trio orders the tasks of one step at random
        async with running(2) as cluster:
            leader = await cluster.leader()
            [follower] = cluster.followers(leader)
            await follower.raft.propose(b"a")
            cluster.network.isolate(follower.server_id)
            send_snapshot(follower, leader.server_id, cluster)
            for _ in range(steps):
                await trio.lowlevel.checkpoint()
            with trio.fail_after(1), suppress(ProposalRefused):  # nothing new to snapshot
                await getattr(follower.raft, method)()

        names = follower.fs.listdir("/peer/raft/snapshots")
        assert [] == [name for name in names if name.endswith(".tmp")]


@pytest.mark.slow
async def test_proposal_ends_when_a_snapshot_replaces_its_entry(autojump_clock) -> None:
    outcomes: list[object] = []
    async with running() as cluster, trio.open_nursery() as nursery:
        old = await cluster.leader()
        other = cluster.followers(old)[0]
        await old.raft.barrier()
        cluster.network.isolate(old.server_id)
        nursery.start_soon(record, outcomes, partial(old.raft.propose, b"a", timeout_s=60))
        await trio.sleep(10)
        await other.raft.propose(b"b")
        for node in cluster.followers(old):
            await node.raft.read(list)
            node.raft.reload_config(replace(node.raft.reloadable_config(), trailing_logs=0))
            await node.raft.snapshot()
        cluster.network.heal()
        await trio.sleep(20)

        assert [OutcomeUnknown] == outcomes


async def test_observer_of_a_stopped_server_ends(autojump_clock) -> None:
    async with running(1) as cluster:
        raft = (await cluster.leader()).raft
        await raft.shutdown()

        with raft.observe() as observer, trio.fail_after(1):
            assert [] == [event async for event in observer]


async def test_shielded_call_ends_when_its_server_is_cancelled(autojump_clock) -> None:
    outcomes: list[object] = []
    with trio.CancelScope() as server:
        async with running(1) as cluster:
            raft = (await cluster.leader()).raft
            server.cancel()
            with trio.move_on_after(1, shield=True):
                await record(outcomes, partial(raft.wait_applied, Index(99), timeout_s=math.inf))

    assert [ProposalRefused] == outcomes
