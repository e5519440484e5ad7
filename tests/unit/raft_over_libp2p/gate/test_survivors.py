"""Recovered servers end up with one state, in whichever order they start."""

from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from itertools import permutations

import pytest
import trio

from raft_over_libp2p import (
    Configuration,
    DecodingFSM,
    DiskFull,
    NoLeader,
    OutcomeUnknown,
    RaftConfig,
    Server,
    Suffrage,
    recover_cluster,
)
from raft_over_libp2p.core.ready import Alarm
from raft_over_libp2p.replicated import Dictionary, Put
from raft_over_libp2p.types import LogPosition
from tests.unit.raft_over_libp2p.gate.clusters import grown, read

EARLY = {"first": 1}
ALL = EARLY | {"missed": 1}


def recover(*voters, non_voters=()) -> None:
    members = Configuration(
        tuple(Server(each.server_id, each.server_id) for each in voters)
        + tuple(Server(each.server_id, each.server_id, Suffrage.NONVOTER) for each in non_voters)
    )
    for server in (*voters, *non_voters):
        recover_cluster(server.stores, DecodingFSM(Dictionary()), members)


async def stop_all(cluster) -> None:
    for server in cluster.running:
        await cluster.stop(server)


@asynccontextmanager
async def lagging(config: RaftConfig | None = None):
    """Yield a stopped cluster of five, a server with all writes, and two that missed a term."""
    async with grown(5, config=config) as (cluster, a, b, c, newest, _):
        await cluster.stop(b)
        await cluster.stop(c)
        await a.raft.leadership_transfer(newest.server_id)
        await newest.raft.propose(Put("missed", 1))
        await stop_all(cluster)
        yield cluster, newest, b, c


@asynccontextmanager
async def conflicting(uncommitted: int, committed: int):
    """Yield a stopped cluster, a deposed leader with uncommitted writes, and the next leader."""
    async with grown() as (cluster, deposed, *others):
        cluster.isolate(deposed)
        for number in range(uncommitted):
            with suppress(OutcomeUnknown):
                await deposed.raft.propose(Put("uncommitted", number), timeout_s=0.02)
        await cluster.wait_until(lambda: any(each.raft.is_leader for each in others))
        newest = next(each for each in others if each.raft.is_leader)
        for _ in range(committed):
            await newest.raft.propose(Put("missed", 1))
        await stop_all(cluster)
        cluster.heal()
        yield cluster, deposed, newest


async def assert_all_have(expected: dict, *servers) -> None:
    await servers[0].raft.propose(Put("later", 1), timeout_s=60)
    for server in servers:
        await server.raft.wait_for_sync(timeout_s=60)
        assert expected | {"later": 1} == await read(server)


@pytest.mark.slow
@pytest.mark.parametrize("order", list(permutations(range(3))), ids=str)
async def test_survivors_keep_all_writes_in_any_order_of_starts(autojump_clock, order) -> None:
    async with lagging() as (cluster, *survivors):
        recover(*survivors)
        for position in order:
            await cluster.start(survivors[position])
            await trio.sleep(5)

        await assert_all_have(ALL, *survivors)


@pytest.mark.slow
async def test_survivors_name_the_missing_voter_and_can_go_on_without_it(autojump_clock) -> None:
    async with lagging() as (cluster, newest, b, c):
        recover(newest, b, c)
        await cluster.start(b)
        await cluster.start(c)
        waiting = f"the recovery waits for {newest.server_id}. Its first election needs all voters"
        with b.raft.observe(lambda each: isinstance(each, Alarm)) as alarms:
            with pytest.raises(NoLeader, match=waiting):
                await b.raft.propose(Put("early", 1), timeout_s=10)
            assert waiting in (await anext(alarms)).message
        assert waiting in c.raft.status().obstacle

        await stop_all(cluster)
        recover(b, c)
        for server in (newest, b, c):
            await cluster.start(server)

        await assert_all_have(EARLY, b, c)
        assert ("", None) == (b.raft.status().obstacle, newest.raft.leader())


@pytest.mark.slow
async def test_survivor_that_was_not_recovered_is_named_and_does_not_count(autojump_clock) -> None:
    async with lagging() as (cluster, newest, b, c):
        members = Configuration.of_voters(newest.server_id, b.server_id, c.server_id)
        for server in (b, c):
            recover_cluster(server.stores, DecodingFSM(Dictionary()), members)
        for server in (newest, b, c):
            await cluster.start(server)
        await trio.sleep(10)

        assert f"{newest.server_id} (not recovered with these members)" in b.raft.status().obstacle


@pytest.mark.slow
async def test_survivor_that_missed_the_first_election_helps_in_a_later_one(autojump_clock) -> None:
    async with lagging() as (cluster, newest, b, c):
        recover(newest, b, c)
        for server in (newest, b, c):
            await cluster.start(server)
        await trio.sleep(0.5)
        await cluster.stop(c)
        await assert_all_have(ALL, newest, b)
        await cluster.stop(newest)
        await cluster.start(c)

        await assert_all_have(ALL, b, c)


@pytest.mark.slow
@pytest.mark.parametrize("go_peer", [0, 1], ids=["newest", "lagging"])
async def test_survivor_without_greetings_counts_when_it_asks_for_votes(
    autojump_clock, monkeypatch, go_peer
) -> None:
    """Rule 26: like a Go peer or release 0.3, that survivor keeps its term and does not wait."""
    async with lagging() as (cluster, *survivors):
        old = survivors[go_peer]
        members = Configuration.of_voters(*(each.server_id for each in survivors))
        for server in survivors:
            with monkeypatch.context() as patch:
                if server is old:
                    patch.setattr("raft_over_libp2p.raft.recover_cluster.TERM_GAP", 0)
                recover_cluster(server.stores, DecodingFSM(Dictionary()), members)
        cluster.network.speak_only_go(old.server_id)
        for server in reversed(survivors):
            await cluster.start(server)
            if server is old:
                survivors_of_old = old.raft._driver.standing._survivors
                monkeypatch.setattr(survivors_of_old, "refusal", lambda *_: "")
            await trio.sleep(5)
        await cluster.leader()
        await cluster.catch_up()

        assert [ALL] * 3 == [dict(server.state_machine.data) for server in survivors]


@pytest.mark.slow
async def test_survivors_without_pre_votes_and_cluster_records_wait_too(autojump_clock) -> None:
    async with lagging(RaftConfig(pre_vote_disabled=True)) as (cluster, *survivors):
        for server in survivors:
            del server.stores.cluster
        recover(*survivors)
        for server in reversed(survivors):
            await cluster.start(server)
            await trio.sleep(10)
        quick = replace(survivors[1].raft.reloadable_config(), heartbeat_timeout_s=0.5)
        survivors[1].raft.reload_config(replace(quick, election_timeout_s=0.5))

        await assert_all_have(ALL, *survivors)


@pytest.mark.slow
@pytest.mark.parametrize("uncommitted", [1, 2, 6])
async def test_uncommitted_writes_that_conflict_are_replaced(autojump_clock, uncommitted) -> None:
    async with conflicting(uncommitted, 1) as (cluster, deposed, newest):
        recover(deposed, newest)
        await cluster.start(deposed)
        await cluster.start(newest)

        await assert_all_have(ALL, newest, deposed)


@pytest.mark.slow
@pytest.mark.parametrize(("uncommitted", "committed"), [(6, 1), (1, 6)])
async def test_non_voter_with_a_later_term_takes_the_state_of_the_voters_for_good(
    autojump_clock, uncommitted, committed
) -> None:
    async with conflicting(uncommitted, committed) as (cluster, voter, non_voter):
        recover(voter, non_voters=[non_voter])
        await cluster.start(voter)
        await cluster.start(non_voter)
        await assert_all_have(EARLY | {"uncommitted": uncommitted - 1}, voter, non_voter)
        await stop_all(cluster)
        await cluster.start(non_voter)

        assert "missed" not in non_voter.state_machine.data


@pytest.mark.slow
async def test_sole_survivor_that_had_not_caught_up_leads(autojump_clock) -> None:
    async with grown(2) as (cluster, _, b):
        await stop_all(cluster)
        b.stores.stable.save(replace(b.stores.stable.load(), catch_up_to=LogPosition(2, 99)))
        recover(b)
        await cluster.start(b)

        await assert_all_have(EARLY, b)


@pytest.mark.slow
async def test_survivors_without_greetings_wait_and_elect_the_newest_log(autojump_clock) -> None:
    async with lagging() as (cluster, newest, b, c):
        transport_of = cluster.network.transport

        def without_greetings(server_id):
            transport = transport_of(server_id)
            del transport.greeting_key
            return transport

        cluster.network.transport = without_greetings
        recover(newest, b, c)
        for server in (b, c):
            await cluster.start(server)
        await trio.sleep(20)
        assert (None, None) == (b.raft.leader(), c.raft.leader())
        await cluster.start(newest)

        assert [ALL] * 3 == [await read(server) for server in (newest, b, c)]


@pytest.mark.slow
async def test_recovery_whose_snapshot_fails_leaves_the_term(autojump_clock) -> None:
    class Failing(DecodingFSM):
        def snapshot(self):
            yield b"{"
            raise DiskFull("no space")

    async with lagging() as (_, server, *_others):
        before = server.stores.stable.load()
        members = Configuration.of_voters(server.server_id)
        with pytest.raises(DiskFull):
            recover_cluster(server.stores, Failing(Dictionary()), members)

        assert before == server.stores.stable.load()
