"""Rule 27: the mark of a fork keeps a server down, and its fork ID survives a reset."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest
import trio

from raft_over_libp2p import (
    Configuration,
    DataFolder,
    DecodingFSM,
    LogForked,
    Raft,
    recover_cluster,
)
from raft_over_libp2p.replicated import Dictionary, Put
from raft_over_libp2p.storage.bootstrap import bootstrap_cluster
from raft_over_libp2p.storage.cluster_store import MemberFile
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
