"""The cluster record and the member file, on real files."""

import shutil
from dataclasses import replace
from random import Random

import pytest

from raft_over_libp2p import (
    Configuration,
    DataFolder,
    MemberFile,
    Raft,
    StateLost,
    StorageError,
    bootstrap_cluster,
)
from raft_over_libp2p.replicated import Add, Counters
from raft_over_libp2p.storage.cluster_store import FOUNDER
from raft_over_libp2p.storage.filesystem import RealFileSystem
from raft_over_libp2p.storage.go.convert import export_to_go
from raft_over_libp2p.testing import MemoryNetwork
from raft_over_libp2p.types import LogPosition
from tests.support.raft.fake_filesystem import FakeFileSystem


async def run(path, server_id="a", **options) -> tuple[str, int]:
    """Run a cluster of one, and return its ID and the number of its runs."""
    with DataFolder.open(path, server_id, **options) as folder:
        if folder.is_fresh:
            bootstrap_cluster(folder, Configuration.of_voters(server_id))
        transport = MemoryNetwork().transport(server_id)
        async with Raft.open(
            folder=folder, transport=transport, state_machine=Counters(), sync_inline=True
        ) as raft:
            return raft.status().cluster_id, await raft.propose(Add("runs"))


@pytest.mark.slow
async def test_cluster_keeps_its_id_and_writes_a_missing_member_file_again(
    autojump_clock, tmp_path
) -> None:
    cluster_id, _ = await run(tmp_path / "raft")
    (tmp_path / "raft.member").unlink()

    assert (cluster_id, 2) == await run(tmp_path / "raft")
    assert (
        f'{{"peer_id":"a","cluster_id":"{cluster_id}"}}\n' == (tmp_path / "raft.member").read_text()
    )


@pytest.mark.slow
@pytest.mark.parametrize("damage", [None, b"", b"\xff\xfe{"])
async def test_former_member_founds_only_after_its_member_file_is_deleted(
    autojump_clock, tmp_path, damage
) -> None:
    old_id, _ = await run(tmp_path / "raft")
    shutil.rmtree(tmp_path / "raft")
    if damage is not None:
        (tmp_path / "raft.member").write_bytes(damage)

    for _ in range(2):
        with pytest.raises(StateLost, match=r"lost its Raft state.*delete .*raft\.member"):
            await run(tmp_path / "raft")

    (tmp_path / "raft.member").unlink()
    assert old_id != (await run(tmp_path / "raft"))[0]


async def test_member_file_of_another_key_does_not_count(autojump_clock, tmp_path) -> None:
    await run(tmp_path / "raft")
    shutil.rmtree(tmp_path / "raft")

    assert 1 == (await run(tmp_path / "raft", "b"))[1]


@pytest.mark.slow
async def test_folder_of_another_cluster_than_the_member_file_names_is_refused(
    autojump_clock, tmp_path
) -> None:
    await run(tmp_path / "raft")
    await run(tmp_path / "other")

    with pytest.raises(StateLost, match="contains the cluster"):
        await run(tmp_path / "other", member_file=MemberFile(f"{tmp_path}/raft.member"))


async def test_server_runs_and_warns_if_it_cannot_write_the_member_file(
    autojump_clock, tmp_path, caplog
) -> None:
    await run(tmp_path / "raft", member_file=MemberFile(f"{tmp_path}/missing/raft.member"))

    assert 1 == caplog.text.count("harder to detect")


@pytest.mark.slow
@pytest.mark.parametrize("data", [b"", b'{"cluster_id": "\\u001b"}', b'{"floor": 1}'])
async def test_damaged_record_is_refused(autojump_clock, tmp_path, data) -> None:
    await run(tmp_path / "raft")
    (tmp_path / "raft/CLUSTER").write_bytes(data)

    with pytest.raises(StorageError, match=r"CLUSTER is damaged.*Never use an old copy"):
        await run(tmp_path / "raft")


@pytest.mark.parametrize("lost", ["log/*", "vote"])
def test_folder_that_lost_a_part_is_refused(tmp_path, lost) -> None:
    DataFolder.open(tmp_path / "raft", "a").close()  # Its vote names no batch, as after a join.
    for file in (tmp_path / "raft").glob(lost):
        file.unlink()

    with pytest.raises(StorageError, match=r"missing.*add it again with an empty folder"):
        DataFolder.open(tmp_path / "raft", "a")


@pytest.mark.slow
async def test_joined_peer_is_converted_for_go_only_when_it_has_caught_up(
    autojump_clock, tmp_path
) -> None:
    await run(tmp_path / "raft")
    with DataFolder.open(tmp_path / "raft", "a") as folder:
        folder.stable.save(replace(folder.stable.load(), vote=None, catch_up_to=LogPosition(2, 3)))
        export_to_go(RealFileSystem(), folder, f"{tmp_path}/caught-up")
        folder.cluster.save(replace(folder.cluster.record, floor=LogPosition(2, 4)))
        with pytest.raises(StorageError, match="has not caught up"):
            export_to_go(RealFileSystem(), folder, f"{tmp_path}/behind")
    shutil.rmtree(tmp_path / "raft")

    with (
        DataFolder.open(tmp_path / "raft", "a") as folder,
        pytest.raises(StorageError, match="has lost"),
    ):
        export_to_go(RealFileSystem(), folder, f"{tmp_path}/lost")


def test_start_after_a_contradiction_leaves_no_change_of_the_fork_id_pending() -> None:
    """A leader's snapshot makes ``next_fork_id`` current. It must not bring back the old history's ID."""
    files = FakeFileSystem()
    with DataFolder.open("/raft", "a", fs=files) as folder:
        folder.cluster.note_contradiction()
        new_id = folder.cluster.next_fork_id

    with DataFolder.open("/raft", "a", fs=files) as folder:
        assert new_id == folder.cluster.fork_id == folder.cluster.next_fork_id != ""


def test_replaced_log_gets_a_new_id_that_survives_a_power_failure() -> None:
    files = FakeFileSystem()
    with DataFolder.open("/raft", "a", fs=files) as folder:
        old = folder.cluster.log_identity
        folder.cluster.begin_history()
        new = folder.cluster.log_identity

    with DataFolder.open("/raft", "a", fs=files.crash(Random(1))) as folder:
        assert old.log_id != new.log_id
        assert new == folder.cluster.log_identity


@pytest.mark.parametrize("is_settled", [False, True])
def test_member_that_has_lost_its_folder_founds_no_new_cluster(is_settled: bool) -> None:
    files, cluster_id = FakeFileSystem(), "ab" * 16
    with DataFolder.open("/raft", "a", fs=files) as folder:
        folder.cluster.save(replace(FOUNDER, cluster_id=cluster_id, is_settled=is_settled))
    files.rename("/raft", "/raft.old")

    with DataFolder.open("/raft", "a", fs=files) as folder:
        assert (cluster_id if is_settled else "") == folder.cluster.member_of
        with pytest.raises(StateLost):
            folder.cluster.check_may_found()
