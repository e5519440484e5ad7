"""A server without a log helps to elect no leader that lacks an acknowledged write."""

from contextlib import suppress

import pytest
import trio

from raft_over_libp2p import (
    Configuration,
    DiskFull,
    LocalProtocolError,
    NoLeader,
    OutcomeUnknown,
    PeerNotAdded,
    RaftConfig,
    bootstrap_cluster,
)
from raft_over_libp2p.core.ready import Alarm
from raft_over_libp2p.replicated import Dictionary, Put
from raft_over_libp2p.storage.cluster_store import ClusterRecord
from raft_over_libp2p.testing import memory_cluster
from raft_over_libp2p.types import LogPosition
from tests.unit.raft_over_libp2p.gate.clusters import grown, ids, read, wipe


@pytest.mark.slow
@pytest.mark.parametrize("pre_vote_disabled", [False, True])
@pytest.mark.parametrize(("founders", "keeps_member_file"), [(1, True), (1, False), (3, False)])
async def test_wiped_voter_elects_no_server_that_lacks_a_write(
    autojump_clock, founders, keeps_member_file, pre_vote_disabled
) -> None:
    config = RaftConfig(pre_vote_disabled=pre_vote_disabled)
    async with grown(founders=founders, config=config) as (cluster, a, b, c):
        await cluster.stop(c)
        await a.raft.propose(Put("acknowledged", 1))
        await cluster.stop(a)
        await wipe(cluster, b, keeps_member_file=keeps_member_file)
        await cluster.start(b)
        await cluster.start(c)

        with pytest.raises(NoLeader, match="does not vote"):
            await b.raft.wait_for_leader(timeout_s=20)

        await cluster.start(a)
        assert "acknowledged" in await read(c)


@pytest.mark.slow
@pytest.mark.parametrize("is_led_by_go", [False, True])
async def test_wiped_voter_that_caught_up_halfway_does_not_vote_after_a_restart(
    autojump_clock,
    is_led_by_go,
) -> None:
    async with grown(config=RaftConfig(max_append_entries=1)) as (cluster, a, b, c):
        await a.raft.apply_many([Put("n", n) for n in range(40)])
        await cluster.catch_up()
        await cluster.stop(c)
        await a.raft.apply_many([Put("acknowledged", n) for n in range(40)])
        c.stores.log.failure = DiskFull  # It confirms the leader, but gets no entries.
        await cluster.start(c)
        await wipe(cluster, b, keeps_member_file=False)
        if is_led_by_go:
            cluster.network.speak_only_go(a.server_id)
        await cluster.start(b)
        await cluster.wait_until(lambda: b.raft.last_index > c.raft.last_index)
        await cluster.stop(a)
        c.stores.log.failure = None
        await cluster.restart(b)
        assert b.raft.last_index < a.stores.log.last_index()

        with pytest.raises(NoLeader):
            await b.raft.wait_for_leader(timeout_s=20)


@pytest.mark.slow
async def test_voter_with_only_its_key_votes_again_when_it_has_caught_up(autojump_clock) -> None:
    async with grown() as (cluster, a, b, c):
        await wipe(cluster, b, keeps_member_file=False)
        await cluster.start(b)
        await cluster.catch_up()
        await cluster.stop(a)

        assert {"first": 1} == await read(c)
        assert 1 == len(ids([b, c]))


@pytest.mark.slow
async def test_leader_that_no_other_voter_confirms_commits_nothing_with_a_wiped_voter(
    autojump_clock,
) -> None:
    async with grown() as (cluster, a, b, c):
        cluster.isolate(c)  # For all that ``a`` knows, ``b`` has elected it.
        await wipe(cluster, b, keeps_member_file=False)
        await cluster.start(b)

        with pytest.raises(OutcomeUnknown):
            await a.raft.apply(Put("stale", 1))

        assert 0 == b.raft.last_index


@pytest.mark.slow
@pytest.mark.parametrize("add", ["join", "add_voter"])
async def test_server_that_knows_of_its_loss_waits_until_it_is_removed_and_added(
    autojump_clock, add
) -> None:
    async with grown() as (cluster, a, b, c):
        await wipe(cluster, b, keeps_member_file=True)
        await cluster.start(b)
        await trio.sleep(5)
        assert (0, True) == (b.raft.last_index, b.raft.status().has_lost_state)
        assert "remove_server('n2')" in b.raft.status().obstacle
        assert {"n2": "has lost its Raft state"} == c.raft.status().unusable
        with pytest.raises(PeerNotAdded, match="Remove it first"):
            await getattr(a.raft, add)(b.server_id)

        await a.raft.remove_server(b.server_id)
        await getattr(a.raft, add)(b.server_id)

        assert {"first": 1} == await read(b)
        await cluster.stop(a)
        assert {"first": 1} == await read(c)
        assert ({}, False) == (c.raft.status().unusable, b.raft.status().has_lost_state)


@pytest.mark.slow
async def test_go_leader_gets_a_lost_server_back_only_after_a_confirmed_removal(
    autojump_clock,
) -> None:
    async with grown() as (cluster, a, b, c):
        await wipe(cluster, b, keeps_member_file=True)
        cluster.network.speak_only_go(a.server_id)
        await cluster.start(b)
        await trio.sleep(5)
        with pytest.raises(LocalProtocolError, match="still a member"):
            await b.raft.confirm_removal(c.raft.configuration().ids)
        assert 0 == b.raft.last_index

        await a.raft.remove_server(b.server_id)
        await b.raft.confirm_removal(a.raft.configuration().ids)
        await b.raft.wait_applied(await a.raft.add_voter(b.server_id))

        assert {"first": 1} == b.state_machine.data


@pytest.mark.slow
@pytest.mark.parametrize("fails_at_once", [False, True])
async def test_cluster_that_was_bootstrapped_on_one_server_elects(
    autojump_clock, fails_at_once
) -> None:
    async with memory_cluster(0, state_machine=Dictionary) as cluster:
        a, b, c = [await cluster.add_server() for _ in range(3)]
        await cluster.stop(a)
        bootstrap_cluster(a.stores, Configuration.of_voters(*cluster.servers))
        await cluster.start(a)
        await a.raft.wait_for_leader()
        if fails_at_once:  # Its log is longer than the first entry, and the others have none.
            await cluster.restart(a)
            assert (2, 0, 0) == tuple(each.raft.last_index for each in (a, b, c))

        await b.raft.propose(Put("k", 1))

        assert {"k": 1} == await read(c)


@pytest.mark.slow
async def test_second_voter_that_starts_after_its_addition_elects_the_first(autojump_clock) -> None:
    async with grown(1) as (cluster, a):
        with suppress(OutcomeUnknown):
            await a.raft.add_voter("n2")
        assert not a.raft.is_leader

        assert {"first": 1} == await read(await cluster.add_server())


@pytest.mark.slow
@pytest.mark.parametrize("has_snapshot", [False, True])
async def test_second_voter_elects_the_first_beside_a_learner_and_after_restarts(
    autojump_clock, has_snapshot
) -> None:
    async with grown(1, config=RaftConfig(trailing_logs=0)) as (cluster, a):
        await a.raft.add_nonvoter("n3")
        if has_snapshot:
            await a.raft.snapshot()
        with suppress(OutcomeUnknown):
            await a.raft.add_voter("n2")
        await cluster.restart(a)
        b = await cluster.add_server()
        await a.raft.wait_for_leader()
        await cluster.restart(a)  # Its log ends in a later term now.
        assert 0 == b.raft.last_index

        assert {"first": 1} == await read(b)


@pytest.mark.slow
async def test_wiped_voter_does_not_elect_a_server_that_missed_the_third_voter(
    autojump_clock, nursery
) -> None:
    async with grown(1) as (cluster, c):
        a, b = await cluster.add_server(), await cluster.add_server()
        await c.raft.join(a.server_id)
        await c.raft.leadership_transfer(a.server_id)
        nursery.start_soon(a.raft.add_voter, b.server_id)
        while not a.raft.is_member(b.server_id):
            await a.raft.changed()
        cluster.isolate(c)
        await a.raft.propose(Put("acknowledged", 1))
        await cluster.stop(b)
        await wipe(cluster, a, keeps_member_file=False)
        await cluster.start(a)
        cluster.heal()
        assert 2 == len(c.raft.configuration().voters)

        with pytest.raises(NoLeader, match="does not vote"):
            await a.raft.wait_for_leader(timeout_s=20)


@pytest.mark.slow
async def test_restarts_between_admission_and_the_first_entry_are_no_loss(autojump_clock) -> None:
    async with grown(2) as (cluster, a, _):
        new = await cluster.add_server()
        new.stores.log.failure = DiskFull
        await a.raft.add_voter(new.server_id)
        await cluster.wait_until(lambda: new.stores.cluster.record.floor is not None)
        new.stores.cluster.member_of = ""
        for _ in range(2):
            await cluster.restart(new)
            assert (0, False) == (new.raft.last_index, new.raft.status().has_lost_state)
        new.stores.log.failure = None

        assert {"first": 1} == await read(new)


@pytest.mark.slow
async def test_second_voter_that_does_not_trust_the_first_says_so(autojump_clock) -> None:
    async with grown(1, config=RaftConfig(trusted_peers=frozenset())) as (cluster, a):
        with suppress(OutcomeUnknown):
            await a.raft.add_voter("n2")
        b = await cluster.add_server()

        with b.raft.observe(lambda seen: isinstance(seen, Alarm)) as alarms, trio.fail_after(10):
            assert "add it to trusted_peers" in (await anext(alarms)).message


@pytest.mark.slow
async def test_two_wiped_founders_elect_nobody_beside_the_third(autojump_clock) -> None:
    async with grown(founders=3) as (cluster, a, b, c):
        for server in (b, c):
            await wipe(cluster, server, keeps_member_file=False)
        for server in (b, c):
            await cluster.start(server)

        await trio.sleep(20)

        assert [1, 1] == [server.raft.last_index for server in (b, c)]
        assert a.raft.leader() is None


@pytest.mark.slow
async def test_second_admission_after_a_restart_does_not_lower_the_floor(autojump_clock) -> None:
    async with grown() as (cluster, a, b, _):
        await wipe(cluster, b, keeps_member_file=False)
        floor = LogPosition(a.raft.current_term, a.raft.last_index + 5)
        b.stores.cluster.save(ClusterRecord(floor=floor))
        await cluster.start(b)
        await cluster.catch_up()

        assert floor == b.stores.cluster.record.floor
