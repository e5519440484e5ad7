"""A server is in sync only when it has applied what its leader had committed."""

from dataclasses import replace

import pytest
import trio

from raft_over_libp2p import NoLeader, ProposalRefused, RaftConfig
from raft_over_libp2p.core.events import RequestReceived
from raft_over_libp2p.core.messages import AppendEntriesRequest
from raft_over_libp2p.core.ready import Call
from raft_over_libp2p.replicated import Add, Counters
from raft_over_libp2p.testing import memory_cluster
from raft_over_libp2p.types import CallID
from tests.support.raft.logs import entry
from tests.unit.raft_over_libp2p.core.solo import Solo, append, heartbeat, snapshot
from tests.unit.raft_over_libp2p.raft.steps import FIRST_CALL, three

SLOW = RaftConfig(max_append_entries=1, max_inflight_appends=1)


def lead_like_go(cluster, leader) -> None:
    """Make ``leader`` refuse reads, and send its whole commit index."""
    cluster.network.speak_only_go(leader.server_id)
    transport = cluster.network.running(leader.server_id)
    send = transport.send

    def uncapped(output):
        request = output.request if isinstance(output, Call) else None
        if not isinstance(request, AppendEntriesRequest) or request.is_heartbeat:
            return output
        return replace(
            output, request=replace(request, leader_commit_index=leader.raft.commit_index)
        )

    transport.send = lambda outputs: send(list(map(uncapped, outputs)))


@pytest.mark.slow
@pytest.mark.parametrize("is_led_by_go", [False, True])
async def test_server_is_not_in_sync_halfway_through_catching_up(
    autojump_clock, is_led_by_go
) -> None:
    async with memory_cluster(3, state_machine=Counters, config=SLOW, delay_s=0.01) as cluster:
        leader = await cluster.leader()
        late = cluster.others(leader)[0]
        await cluster.catch_up()
        await cluster.stop(late)
        await leader.raft.apply_many([Add("n")] * 100)
        if is_led_by_go:
            lead_like_go(cluster, leader)
        await cluster.start(late)

        with pytest.raises(ProposalRefused, match=r"applied \d\d of 102 entries"):
            await late.raft.wait_for_sync(timeout_s=1)
        assert not late.raft.is_in_sync
        await late.raft.wait_for_sync()

        assert (102, True) == (late.raft.applied_index, late.raft.is_in_sync)


@pytest.mark.slow
async def test_server_that_is_cut_off_is_not_in_sync(autojump_clock) -> None:
    async with memory_cluster(3, state_machine=Counters) as cluster:
        follower = cluster.others(await cluster.leader())[0]
        await follower.raft.wait_for_sync()
        cluster.isolate(follower)

        with pytest.raises(NoLeader):
            await follower.raft.wait_for_sync()
        cluster.heal()
        await trio.sleep(1)

        assert not follower.raft.is_in_sync


def test_commit_index_of_a_go_leader_counts_once_it_covers_an_entry_of_its_term() -> None:
    solo = Solo("a", "b", "c", log=[entry(2, 1)])
    known = []

    for request in [
        heartbeat(2),
        append(2, (2, 1), [entry(3, 1), entry(4, 2)], commit=2),
        append(2, (4, 2), [entry(5, 2)], commit=9),
        heartbeat(2),
        heartbeat(3),
    ]:
        solo.answered("b", request)
        known.append(solo.machine.leader_commit_index)

    assert [0, 0, 9, 9, 0] == known


def back_off(cluster, follower, *, after: int = 0) -> None:
    """Deliver ``after`` more requests with the present commit index, and then only heartbeats."""
    transport = cluster.network.running(follower.server_id)
    arrives = transport.request_arrives
    stale = [follower.raft.commit_index] * after

    def only_heartbeats(stream, call, request, snapshot) -> None:
        if not isinstance(request, AppendEntriesRequest):
            arrives(stream, call, request, snapshot)
        elif not request.prev_log_index:
            commit = stale.pop() if stale else 0
            arrives(stream, call, replace(request, leader_commit_index=commit), snapshot)

    transport.request_arrives = only_heartbeats


def resume(cluster, follower) -> None:
    del cluster.network.running(follower.server_id).request_arrives


@pytest.mark.slow
@pytest.mark.parametrize("in_flight", [0, 2])
async def test_server_is_not_in_sync_while_a_go_leader_sends_only_heartbeats(
    autojump_clock, in_flight
) -> None:
    async with memory_cluster(3, state_machine=Counters, config=SLOW, delay_s=0.01) as cluster:
        leader = await cluster.leader()
        late = cluster.others(leader)[0]
        lead_like_go(cluster, leader)
        await late.raft.wait_for_sync()
        await trio.sleep(5)
        assert late.raft.is_in_sync
        back_off(cluster, late)
        await leader.raft.apply_many([Add("n")] * 20)

        async with trio.open_nursery() as nursery:

            @nursery.start_soon
            async def deliver_requests_from_before_the_writes() -> None:
                await trio.sleep(1)
                resume(cluster, late)
                back_off(cluster, late, after=in_flight)

            with pytest.raises(ProposalRefused, match="does not know how many are committed"):
                await late.raft.wait_for_sync(timeout_s=4)
        resume(cluster, late)

        with trio.fail_after(60):
            while late.raft.applied_index < leader.raft.applied_index:
                assert not late.raft.is_in_sync
                await late.raft.changed()
        assert late.raft.is_in_sync


async def test_follower_waits_for_a_go_leader_whose_appends_pause(autojump_clock) -> None:
    config = RaftConfig(heartbeat_timeout_s=0.2, election_timeout_s=0.2, leader_lease_timeout_s=0.2)
    async with memory_cluster(2, state_machine=Counters, config=config) as cluster:
        leader = await cluster.leader()
        [follower] = cluster.others(leader)
        lead_like_go(cluster, leader)
        await follower.raft.wait_for_sync()
        assert follower.raft.is_in_sync

        back_off(cluster, follower)

        with pytest.raises(ProposalRefused, match="does not know how many are committed"):
            await follower.raft.wait_for_sync(timeout_s=0.35)
        assert (leader.server_id, False) == (follower.raft.leader(), follower.raft.is_in_sync)


async def test_sync_with_one_leader_does_not_count_for_the_next(autojump_clock) -> None:
    async with three() as (cluster, leader, follower):
        await follower.raft.wait_for_sync()
        assert follower.raft.is_in_sync

        await leader.raft.leadership_transfer(cluster.followers(leader)[1].server_id)
        await cluster.leader()

        assert not follower.raft.is_in_sync


@pytest.mark.parametrize("event", ["sends a snapshot", "contradicts the snapshot"])
async def test_server_is_not_in_sync_once_its_leader_wants_to_replace_its_state(
    autojump_clock, event: str
) -> None:
    async with three() as (_, leader, follower):
        await leader.raft.apply(b"a")
        await follower.raft.wait_for_sync()
        index, term = await follower.raft.snapshot(), leader.raft.current_term
        driver, call, sender = follower.raft._driver, CallID(FIRST_CALL), leader.server_id
        assert follower.raft.is_in_sync

        if event == "sends a snapshot":
            request = snapshot(term, (index + 5, term), "n1", "n2", "n3", leader=sender)
            assert driver.snapshots.spool(call, sender, request)
        else:
            request = append(term, (index, term - 1), leader=sender)
            driver.inbox.deliver(RequestReceived(call, sender, request))
            await trio.sleep(0.0001)

        assert not follower.raft.is_in_sync
