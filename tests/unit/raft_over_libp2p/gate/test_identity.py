"""All members get one cluster ID, and no server follows another cluster."""

from dataclasses import replace

import pytest
import trio

from raft_over_libp2p import (
    Configuration,
    DecodingFSM,
    DiskFull,
    OutcomeUnknown,
    PeerNotAdded,
    RaftConfig,
    StateLost,
    bootstrap_cluster,
    recover_cluster,
)
from raft_over_libp2p.raft.recover_cluster import restore_chunks
from raft_over_libp2p.raft.serving import _explain_membership
from raft_over_libp2p.replicated import Dictionary, Put
from raft_over_libp2p.storage.cluster_store import FOUNDER, NO_FLOOR, ClusterRecord
from tests.unit.raft_over_libp2p.gate.clusters import downgrade, grown, ids, read, wipe


async def another_cluster(cluster):
    """Return a server in the network of ``cluster`` that is a cluster of its own."""
    other = await cluster.add_server()
    await cluster.stop(other)
    bootstrap_cluster(other.stores, Configuration.of_voters(other.server_id))
    await cluster.start(other)
    await other.raft.propose(Put("first", "other"))
    return other


@pytest.mark.slow
@pytest.mark.parametrize("founders", [1, 3])
async def test_clusters_with_the_same_founders_have_different_ids(autojump_clock, founders) -> None:
    found = []
    for _ in range(2):
        async with grown(founders=founders) as (_, *servers):
            found += ids(servers)
            assert all(server.stores.cluster.record.is_settled for server in servers)

    assert 2 == len(found) == len(set(found) - {""})


@pytest.mark.slow
async def test_existing_cluster_gets_its_id_from_its_next_leader_and_a_late_member_follows(
    autojump_clock,
) -> None:
    async with grown() as (cluster, a, b, c):
        await downgrade(cluster)
        await cluster.start(a)
        await trio.sleep(5)
        assert {""} == ids([a])
        await cluster.start(b)
        await read(b)
        await cluster.start(c)

        assert {"first": 1} == await read(c)
        await trio.sleep(2)
        assert [32] == [len(each) for each in ids([a, b, c])]


@pytest.mark.slow
async def test_ids_of_two_leaders_of_one_cluster_become_one(autojump_clock) -> None:
    async with grown() as (cluster, *servers):
        await downgrade(cluster)
        for server, digit in zip(servers, "cab", strict=True):
            server.stores.cluster.save(ClusterRecord(floor=NO_FLOOR, cluster_id=digit * 32))
            await cluster.start(server)

        assert [{"first": 1}] * 3 == [await read(server) for server in servers]
        assert {"a" * 32} == ids(servers)


@pytest.mark.slow
async def test_id_is_not_settled_while_a_member_may_have_another(autojump_clock) -> None:
    async with grown() as (cluster, a, b, _):
        await downgrade(cluster)
        await cluster.start(a)
        await cluster.start(b)
        await trio.sleep(10)

        assert "" not in ids([a, b])
        assert not any(server.stores.cluster.record.is_settled for server in (a, b))


@pytest.mark.slow
@pytest.mark.parametrize("add", ["join", "add_voter", "add_nonvoter"])
async def test_server_of_another_cluster_is_not_added(autojump_clock, add) -> None:
    async with grown(1) as (cluster, a):
        other, before = await another_cluster(cluster), a.raft.last_index

        with pytest.raises(PeerNotAdded, match="belongs to another cluster"):
            await getattr(a.raft, add)(other.server_id)

        assert (before, {"first": "other"}) == (a.raft.last_index, await read(other))


@pytest.mark.slow
async def test_learner_that_starts_late_with_another_log_is_removed_again(
    autojump_clock, nursery
) -> None:
    async def start_later() -> None:
        await trio.sleep(2)
        await cluster.start(other)

    async with grown(1) as (cluster, a):
        other = await another_cluster(cluster)
        await cluster.stop(other)
        nursery.start_soon(start_later)

        with pytest.raises(PeerNotAdded, match="belongs to another cluster"):
            await a.raft.join(other.server_id)

        assert (("n1",), {"first": "other"}) == (a.raft.configuration().ids, await read(other))


@pytest.mark.slow
async def test_member_on_the_folder_of_another_cluster_with_the_same_members_is_refused(
    autojump_clock,
) -> None:
    async with grown(founders=3) as (cluster, a, b, _):
        await cluster.stop(b)
        b.stores.cluster.save(replace(b.stores.cluster.record, cluster_id="f" * 32))
        await cluster.start(b)
        await a.raft.propose(Put("second", 2))
        await trio.sleep(5)

        assert (None, {}) == (b.raft.leader(), b.state_machine.data)
        assert {b.server_id: "belongs to another cluster"} == a.raft.status().unusable


@pytest.mark.slow
@pytest.mark.parametrize("old_cluster", ["trusted", "untrusted", "unsettled", "go"])
async def test_sole_founder_with_only_its_key_stops_when_its_old_cluster_calls(
    autojump_clock, old_cluster
) -> None:
    founder = []

    async def run() -> None:
        has_secret = old_cluster in {"trusted", "go"}
        config = RaftConfig(trusted_peers=None if has_secret else frozenset({"n1"}))
        async with grown(config=config) as (cluster, a, b, c):
            cluster.isolate(a)
            await wipe(cluster, a, keeps_member_file=False)
            for server in (b, c) if old_cluster == "unsettled" else ():
                server.stores.cluster.save(replace(server.stores.cluster.record, is_settled=False))
                await cluster.restart(server)
            for server in (b, c) if old_cluster == "go" else ():
                cluster.network.speak_only_go(server.server_id)
            await cluster.start(a)
            assert {} == await read(a)
            founder.append(a)
            cluster.heal()
            await trio.sleep(5)

    async def run_again() -> None:
        async with grown(1) as (cluster, a):
            await cluster.stop(a)
            a.stores = founder[0].stores
            await cluster.start(a)

    for attempt in (run, run_again):
        with pytest.raises(StateLost, match=r"voter of another cluster.*remove_server"):
            await attempt()


@pytest.mark.slow
async def test_founder_that_several_members_claim_at_once_raises_one_error(autojump_clock) -> None:
    async def slow_disk(work) -> None:
        with trio.CancelScope(shield=True):  # like a thread
            await trio.sleep(3)
        work()

    async def run() -> None:
        async with grown() as (cluster, a, b, _):
            await a.raft.leadership_transfer(b.server_id)
            cluster.network.speak_only_go(b.server_id)  # It sends requests, and the third greets.
            cluster.isolate(a)
            await wipe(cluster, a, keeps_member_file=False)
            await cluster.start(a)
            a.raft._driver.standing._run_on_disk = slow_disk
            cluster.heal()
            await trio.sleep(20)

    with pytest.raises(StateLost):
        await run()


@pytest.mark.slow
async def test_founder_that_was_removed_before_it_got_the_id_joins_again(autojump_clock) -> None:
    async with grown(founders=3) as (cluster, a, b, _):
        await cluster.stop(b)
        b.stores.cluster.save(FOUNDER)
        await a.raft.remove_server(b.server_id)
        await cluster.start(b)

        await a.raft.join(b.server_id)

        await trio.sleep(3)
        assert ids([a]) == ids([b])


@pytest.mark.slow
async def test_last_founder_of_a_cluster_that_shrank_is_not_told_to_delete_its_folder(
    autojump_clock, caplog
) -> None:
    async with grown(2, founders=2) as (_, a, b):
        await a.raft.remove_server(b.server_id)

        _explain_membership(a.raft._driver, a.initial_configuration)

        assert "delete" not in caplog.text


@pytest.mark.slow
async def test_leader_that_only_commits_its_own_removal_creates_no_id(autojump_clock) -> None:
    async with grown(2) as (cluster, a, b):
        b.stores.log.failure = DiskFull
        with pytest.raises(OutcomeUnknown):
            await a.raft.remove_server(a.server_id)
        await downgrade(cluster)
        await cluster.start(a)
        await cluster.start(b)
        await cluster.wait_until(lambda: a.raft.is_leader)
        await trio.sleep(2)

        assert {""} == ids([a, b])


@pytest.mark.slow
async def test_stranger_cannot_stop_a_founder_by_counting_it_as_a_voter(autojump_clock) -> None:
    async with grown() as (cluster, a, *_):
        other = await another_cluster(cluster)
        await cluster.stop(other)
        both = Configuration.of_voters(other.server_id, a.server_id)
        recover_cluster(other.stores, DecodingFSM(Dictionary()), both)
        await cluster.start(other)
        await trio.sleep(10)

        assert {"n1": "belongs to another cluster"} == other.raft.status().unusable
        assert a.raft.is_leader


@pytest.mark.slow
async def test_recovered_cluster_has_one_new_id_and_refuses_a_lost_server(autojump_clock) -> None:
    async with grown() as (cluster, a, b, c):
        for server in (a, b, c):
            await cluster.stop(server)
        for server, order in [(a, "12"), (b, "21"), (b, "12")]:
            members = Configuration.of_voters(*(f"n{n}" for n in order))
            recover_cluster(server.stores, DecodingFSM(Dictionary()), members)
        for server in (a, b, c):
            await cluster.start(server)
        leader = await cluster.leader()

        with pytest.raises(PeerNotAdded, match="another cluster"):
            await leader.raft.join(c.server_id)

        assert (1, 2) == (len(ids([a, b])), len(ids([a, b, c])))


@pytest.mark.slow
async def test_restored_backup_is_a_new_cluster_that_the_old_one_does_not_stop(
    autojump_clock,
) -> None:
    async with grown() as (cluster, a, b, _):
        await a.raft.snapshot()
        backup = a.stores.snapshots.list()[0].meta
        await wipe(cluster, a, keeps_member_file=True)
        restore_chunks(a.stores, DecodingFSM(Dictionary()).snapshot(), backup)
        await cluster.start(a)
        await trio.sleep(10)

        with pytest.raises(PeerNotAdded, match="another cluster"):
            await a.raft.join(b.server_id)


@pytest.mark.slow
async def test_stores_of_an_application_without_a_record_are_never_a_mismatch(
    autojump_clock,
) -> None:
    async with grown() as (cluster, a, b, _):
        await cluster.stop(b)
        del b.stores.cluster
        await cluster.start(b)
        await read(b)
        await a.raft.leadership_transfer(b.server_id)

        assert ({"first": 1}, {""}) == (await read(a), ids([b]))


@pytest.mark.slow
async def test_each_recovery_of_a_sole_survivor_has_a_new_id(autojump_clock) -> None:
    async with grown(1) as (cluster, a):
        found = ids([a])
        for _ in range(2):
            await cluster.stop(a)
            recover_cluster(a.stores, DecodingFSM(Dictionary()), Configuration.of_voters("n1"))
            await cluster.start(a)
            found |= ids([a])

    assert 3 == len(found)
