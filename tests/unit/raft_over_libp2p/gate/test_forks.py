"""Rule 27: the mark of a fork keeps a server down, and its fork ID survives a reset."""

from dataclasses import replace
from random import Random
from unittest.mock import Mock

import pytest
import trio

from raft_over_libp2p import (
    Configuration,
    DataFolder,
    DecodingFSM,
    LogForked,
    Raft,
    RaftConfig,
    recover_cluster,
)
from raft_over_libp2p.errors import DiskFull
from raft_over_libp2p.replicated import Dictionary, Put
from raft_over_libp2p.storage.bootstrap import bootstrap_cluster
from raft_over_libp2p.storage.cluster_store import MemberFile
from raft_over_libp2p.testing import memory_cluster
from raft_over_libp2p.transport.memory import MemoryNetwork
from tests.support.raft.fake_filesystem import FakeFileSystem
from tests.unit.raft_over_libp2p.gate.clusters import grown, read

ALONE = Configuration.of_voters("a")


async def run(files: FakeFileSystem) -> None:
    with DataFolder.open("/raft", "a", fs=files) as folder:
        transport, fsm = MemoryNetwork().transport("a"), DecodingFSM(Dictionary())
        async with Raft.open_fsm(
            folder=folder, transport=transport, fsm=fsm, sync_inline=True
        ) as raft:
            await raft.wait_for_sync()


async def test_marked_folder_runs_only_after_a_recovery(autojump_clock) -> None:
    files = FakeFileSystem()
    with DataFolder.open("/raft", "a", fs=files) as folder:
        bootstrap_cluster(folder, ALONE)
        folder.cluster.save(replace(folder.cluster.record, fork="the proof"))

    with pytest.raises(LogForked, match="the proof"):
        await run(files)
    with DataFolder.open("/raft", "a", fs=files) as folder:
        recover_cluster(folder, DecodingFSM(Dictionary()), ALONE)
    await run(files)


def test_fork_id_survives_a_power_failure_and_an_empty_folder() -> None:
    files = FakeFileSystem()
    with DataFolder.open("/raft", "a", fs=files) as before:
        before.cluster.note_contradiction()
    files = files.crash(Random(1))
    files.rename("/raft", "/raft.old")

    with DataFolder.open("/raft", "a", fs=files) as after:
        assert before.cluster.fork_id != after.cluster.fork_id == before.cluster.next_fork_id


@pytest.mark.parametrize("was_applied", [True, False])
async def test_replaced_entry_changes_the_fork_id_only_if_it_was_applied(
    autojump_clock, was_applied: bool
) -> None:
    async with grown(founders=3) as (cluster, witness, *others):
        await witness.raft.propose(Put("late", 1))
        await trio.sleep(1)
        store, index = witness.stores.cluster, witness.raft.applied_index
        store.member_file = MemberFile(
            "", applied_index=lambda: index if was_applied else index - 1
        )
        for server in (witness, *others):
            await cluster.stop(server)
        for server in others:
            server.stores.log.write(index, [])
            await cluster.start(server)
        await read(others[0])

        await cluster.start(witness)

        assert ({"first": 1}, was_applied) == (await read(witness), bool(store.fork_id))


async def forget_write(cluster):
    """Let a majority forget a committed write. Return the isolated server that has it, and the new leader."""
    witness = await cluster.leader()
    await witness.raft.propose(Put("late", 1))
    cluster.isolate(witness)
    others = cluster.others(witness)
    for server in others:
        await cluster.stop(server)
        server.stores.log.write(witness.raft.applied_index, [])
        await cluster.start(server)
    await read(others[0])
    return witness, await cluster.leader(among=others)


@pytest.mark.parametrize("full_disk_at", ["", "note_contradiction", "save"])
async def test_contradicted_server_stores_the_proof_and_stops_with_its_log_unchanged(
    autojump_clock, full_disk_at: str
) -> None:
    with pytest.raises(LogForked, match="contradicts"):  # noqa: PT012 - it ends the cluster
        async with memory_cluster(3, state_machine=Dictionary) as cluster:
            witness, _ = await forget_write(cluster)
            store, log = witness.stores.cluster, witness.stores.log
            last = log.entries(log.last_index(), 1, 1000)
            if full_disk_at:
                fail_once(store, full_disk_at)
            cluster.heal()
            await trio.sleep(30)

    assert "" not in {store.record.fork, store.next_fork_id}
    assert last == log.entries(log.last_index(), 1, 1000)


def fail_once(store, method: str) -> None:
    def fail(*_) -> None:
        delattr(store, method)
        raise DiskFull("no space")

    setattr(store, method, fail)


async def test_snapshot_that_replaces_an_applied_entry_changes_the_fork_id(autojump_clock) -> None:
    config = RaftConfig(trailing_logs=0)
    async with memory_cluster(3, state_machine=Dictionary, config=config) as cluster:
        witness, leader = await forget_write(cluster)
        store, index = witness.stores.cluster, witness.raft.applied_index
        store.member_file = MemberFile("", applied_index=lambda: index)
        assert index == await leader.raft.snapshot()
        await cluster.restart(witness)

        cluster.heal()

        assert ({}, True) == (await read(witness), bool(store.fork_id))


async def test_forked_server_that_cannot_store_the_proof_follows_no_leader(autojump_clock) -> None:
    async with memory_cluster(3, state_machine=Dictionary) as cluster:
        witness, _ = await forget_write(cluster)
        witness.stores.cluster.note_contradiction = Mock(side_effect=DiskFull("no space"))

        cluster.heal()
        await cluster.wait_until(lambda: "has forked" in witness.raft.status().obstacle)

        assert (None, False) == (witness.raft.leader(), witness.raft.is_in_sync)
