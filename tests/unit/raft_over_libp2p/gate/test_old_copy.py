"""A server does not start on a log that ends before an entry which its program has applied."""

from random import Random

import pytest

from raft_over_libp2p import Configuration, DataFolder, DecodingFSM, Raft, recover_cluster
from raft_over_libp2p.errors import StateLost
from raft_over_libp2p.replicated import Dictionary
from raft_over_libp2p.storage.bootstrap import bootstrap_cluster
from raft_over_libp2p.storage.cluster_store import MemberFile
from raft_over_libp2p.transport.memory import MemoryNetwork
from tests.support.raft.fake_filesystem import FakeFileSystem

ALONE = Configuration.of_voters("a")


async def run(files: FakeFileSystem, applied: dict[str, int]) -> None:
    """Commit the first entry of a term, and note its index in ``applied``."""
    file = MemberFile("/raft.member", applied_from_log=lambda name: applied.get(name, 0))
    with DataFolder.open("/raft", "a", fs=files, member_file=file) as folder:
        if folder.is_fresh:
            bootstrap_cluster(folder, ALONE)
        transport, fsm = MemoryNetwork().transport("a"), DecodingFSM(Dictionary())
        async with Raft.open_fsm(
            folder=folder, transport=transport, fsm=fsm, sync_inline=True
        ) as raft:
            await raft.wait_for_sync()
            applied[folder.cluster.log_name] = raft.applied_index


async def old_copy(applied: dict[str, int]) -> FakeFileSystem:
    files = FakeFileSystem()
    await run(files, applied)
    copy = files.crash(Random(1))
    await run(copy.crash(Random(1)), applied)
    return copy


async def test_old_copy_is_refused_at_every_start_until_it_is_recovered(autojump_clock) -> None:
    files = await old_copy(applied := {})

    for _ in range(2):
        with pytest.raises(StateLost, match=r"old copy: .* ends at entry 2, .* applied entry 3"):
            await run(files, applied)
    with DataFolder.open("/raft", "a", fs=files) as folder:
        recover_cluster(folder, DecodingFSM(Dictionary()), ALONE)
    await run(files, applied)


async def test_log_that_a_leader_has_contradicted_may_be_shorter(autojump_clock) -> None:
    files = await old_copy(applied := {})
    with DataFolder.open("/raft", "a", fs=files) as folder:
        folder.cluster.note_contradiction()

    await run(files, applied)


async def test_new_folder_is_no_old_copy(autojump_clock) -> None:
    await old_copy(applied := {})

    await run(FakeFileSystem(), applied)
