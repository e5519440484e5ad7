"""A server whose files are deleted or replaced under it acknowledges nothing more, and keeps what it has."""

import shutil
import subprocess
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random

import pytest
import trio

from raft_over_libp2p import (
    Configuration,
    CorruptLog,
    DataFolder,
    DiskFull,
    FilesLost,
    Raft,
    RaftConfig,
    StorageError,
)
from raft_over_libp2p.core.ready import HardState
from raft_over_libp2p.storage.recovery import load_initial_state
from raft_over_libp2p.storage.rescue import Loss, find_loss, rescue
from raft_over_libp2p.transport.memory import MemoryNetwork
from raft_over_libp2p.types import Term
from raft_over_libp2p.wire.configuration import GoConfigurationCodec
from tests.support.raft.entries import entry
from tests.support.raft.fake_filesystem import FakeFileSystem
from tests.unit.raft_over_libp2p.raft.cluster import IDS, ListFSM, running, wait_until_equal

OLD = [b"%d" % number + bytes(400) for number in range(12)]
SHORT_LOG = RaftConfig(trailing_logs=1)


@asynccontextmanager
async def alone(path: Path):
    fsm = ListFSM()
    with DataFolder.open(path, IDS[0], segment_bytes=2048) as folder:
        folder.extra_names = ["peerstore"]
        if folder.is_fresh:
            folder.bootstrap(Configuration.of_voters(IDS[0]), GoConfigurationCodec())
        transport = MemoryNetwork().transport(IDS[0])
        async with Raft.open_fsm(
            folder=folder, transport=transport, fsm=fsm, config=SHORT_LOG, sync_inline=True
        ) as raft:
            await raft.wait_for_sync()
            yield raft, fsm


async def write_old(raft: Raft) -> None:
    """Leave a snapshot, and a compacted log of several segments."""
    for data in OLD:
        await raft.apply(data)
        if data is OLD[5]:
            await raft.snapshot()


async def restarted(path: Path) -> list[bytes]:
    async with alone(path) as (_, fsm):
        return fsm.applied


def shell(command: str, folder: Path) -> None:
    subprocess.run(command, shell=True, check=True, cwd=folder)  # noqa: S602


async def run_and_meddle(folder: Path, command: str, *, writes: bool, before: str = ":") -> None:
    async with alone(folder / "raft") as (raft, _):
        shell(before, folder)
        await write_old(raft)
        shell(command, folder)
        if writes:
            await raft.apply(b"lost")
            pytest.fail("the write was acknowledged")
        await trio.sleep(2)
        pytest.fail("the server goes on")


@pytest.mark.parametrize(
    ("command", "writes"),
    [
        *((f"rm -r {part}", True) for part in ("raft", "raft/*", "raft/log", '"$PWD"')),
        *((f"rm -r raft{part}", False) for part in ("", "/vote", "/FORMAT", "/CLUSTER")),
        ("rm $(ls raft/log/* | head -1)", False),
    ],
)
async def test_deleted_files_are_written_again(
    tmp_path: Path, autojump_clock, command: str, writes: bool
) -> None:
    with pytest.raises(FilesLost, match=r"deleted under the running server\. It has written them"):
        await run_and_meddle(tmp_path, command, writes=writes)

    assert OLD == (await restarted(tmp_path / "raft"))[: len(OLD)]


async def test_a_stop_right_after_the_deletion_keeps_the_files(
    tmp_path: Path, autojump_clock, caplog
) -> None:
    async with alone(tmp_path / "raft") as (raft, _):
        await write_old(raft)
        (tmp_path / "raft" / "peerstore").write_text("addresses")
        await trio.sleep(1.5)
        shutil.rmtree(tmp_path / "raft")

    assert "addresses" == (tmp_path / "raft" / "peerstore").read_text()
    assert "deleted under the running server" in caplog.text
    assert OLD == await restarted(tmp_path / "raft")


@pytest.mark.parametrize("writes", [True, False])
@pytest.mark.parametrize("command", ["rm -r raft; cp -a copy raft", "mv raft elsewhere"])
async def test_no_server_starts_on_a_replaced_folder_until_the_operator_has_chosen(
    tmp_path: Path, autojump_clock, command: str, writes: bool
) -> None:
    with pytest.raises(FilesLost, match=r"saved its own files in .*/raft\.rescued"):
        await run_and_meddle(tmp_path, command, writes=writes, before="cp -a raft copy")
    with pytest.raises(StorageError, match="may lack acknowledged writes"):
        await restarted(tmp_path / "raft")

    shell("mkdir -p raft; mv raft.rescued raft", tmp_path)
    with pytest.raises(StorageError, match="own files are in .*/raft/raft.rescued"):  # noqa: RUF043
        await restarted(tmp_path / "raft")

    shell("mv raft old; mv old/raft.rescued raft", tmp_path)
    assert OLD == (await restarted(tmp_path / "raft"))[: len(OLD)]


@pytest.mark.parametrize("writes", [True, False])
async def test_an_overwritten_log_is_refused_and_the_state_is_saved(
    tmp_path: Path, autojump_clock, writes: bool
) -> None:
    async def overwrite() -> None:
        async with alone(tmp_path / "raft") as (raft, _):
            shell("cp -a raft copy", tmp_path)
            await raft.apply(b"kept")
            shell("cp -a copy/. raft", tmp_path)
            if writes:
                await raft.apply(b"lost")
            else:
                await trio.sleep(2)
            pytest.fail("the server goes on")

    with pytest.raises(FilesLost, match=r"overwritten .* saved its state as") as raised:
        await overwrite()

    saved = Path(str(raised.value).split(" as ")[1].split(". ")[0]) / "state.bin"
    assert [b"kept"] == ListFSM().decode_snapshot([saved.read_bytes()])
    with pytest.raises(CorruptLog):
        await restarted(tmp_path / "raft")


async def test_an_emptied_older_segment_is_noticed(tmp_path: Path, autojump_clock) -> None:
    with pytest.raises(FilesLost, match=r"overwritten .* saved its state"):
        await run_and_meddle(tmp_path, ": > $(ls raft/log/* | head -1)", writes=False)


async def test_an_emptied_snapshot_is_replaced(tmp_path: Path, autojump_clock) -> None:
    async with alone(tmp_path / "raft") as (raft, _):
        await write_old(raft)
        shell(": > $(ls raft/snapshots/*/state.bin)", tmp_path)
        await trio.sleep(2)

    assert OLD == await restarted(tmp_path / "raft")


def test_a_rescue_needs_only_the_space_of_the_deleted_files() -> None:
    fs = FakeFileSystem()
    with DataFolder.open("/raft", IDS[0], fs=fs, segment_bytes=1024) as folder:
        folder.log.write(None, [entry(1, 1, bytes(300))])
        tail, happened = folder.log.files()[0], []
        close, tail.close = tail.close, lambda: (happened.append("closed"), close())
        fs.delete("/raft/log")
        fs.after_change = lambda: happened.append("written")
        rescue(folder, Loss.DELETED, {})

    assert "closed" == happened[0]


async def test_the_state_is_saved_if_the_log_cannot_be(
    tmp_path: Path, autojump_clock, monkeypatch
) -> None:
    def refuse(*_):
        raise DiskFull("no space")

    monkeypatch.setattr("raft_over_libp2p.storage.rescue.replace_file", refuse)
    with pytest.raises(FilesLost, match=r"deleted .* saved its state as"):
        await run_and_meddle(tmp_path, "rm raft/log/*", writes=False)

    newest = max((tmp_path / "raft/snapshots").iterdir(), key=lambda p: int(p.name.split("-")[1]))
    assert OLD == ListFSM().decode_snapshot([(newest / "state.bin").read_bytes()])


def test_a_vote_in_a_deleted_file_is_not_durable(tmp_path: Path) -> None:
    with DataFolder.open(tmp_path / "raft", IDS[0], segment_bytes=2048) as folder:
        (tmp_path / "raft" / "vote").unlink()
        with pytest.raises(FilesLost):
            folder.stable.save(HardState(Term(2), IDS[1]))


@pytest.mark.parametrize("part", ["/raft", "/raft/log"])
def test_an_interrupted_rescue_leaves_no_folder_with_a_part_of_the_log(part: str) -> None:
    fs, rng, images = FakeFileSystem(), Random(1), []
    with DataFolder.open("/raft", IDS[0], fs=fs, segment_bytes=1024) as folder:
        folder.stable.save(HardState(Term(1), None))
        for index in range(1, 9):
            folder.log.write(None, [entry(index, 1, bytes(300))])
        fs.delete(part)
        fs.after_change = lambda: images.extend(fs.crash(rng) for _ in range(3))
        assert find_loss(folder) is Loss.DELETED
        rescue(folder, Loss.DELETED, {})

    lengths = set()
    for image in images:
        try:
            with DataFolder.open("/raft", IDS[0], fs=image, segment_bytes=1024) as folder:
                load_initial_state(folder, GoConfigurationCodec())
                lengths.add(folder.log.last_index())
        except StorageError:
            lengths.add(None)
    # An empty folder counts as lost.
    assert {None, 8} == lengths - {0}


async def strand_a_member(cluster):
    """Return the leader and a member that needs its snapshot, once that member is connected again."""
    leader = await cluster.leader()
    absent = cluster.followers(leader)[0]
    cluster.network.isolate(absent.server_id)
    await leader.raft.apply_many(OLD)
    await trio.sleep(1)
    for node in cluster.nodes.values():
        if node is not absent:
            await node.raft.snapshot()
    (name,) = leader.fs.listdir("/peer/raft/snapshots")
    return leader, absent, f"/peer/raft/snapshots/{name}/state.bin"


@pytest.mark.parametrize("is_deleted", [True, False])
async def test_an_idle_leader_replaces_a_lost_snapshot(autojump_clock, is_deleted: bool) -> None:
    async with running(config=SHORT_LOG) as cluster:
        leader, absent, path = await strand_a_member(cluster)
        leader.fs.delete("/peer/raft/snapshots") if is_deleted else leader.fs.flip_bit(path, 5)
        cluster.network.heal()

        await wait_until_equal([absent], OLD)
        assert leader.raft.is_leader
        assert 1 == len(leader.fs.listdir("/peer/raft/snapshots"))


async def test_a_leader_that_cannot_take_the_snapshot_hands_over(autojump_clock) -> None:
    def refuse():
        raise ValueError("no snapshot today")

    async with running(config=SHORT_LOG) as cluster:
        leader, absent, path = await strand_a_member(cluster)
        leader.fs.flip_bit(path, 5)
        leader.fsm.snapshot = refuse
        cluster.network.heal()

        await wait_until_equal([absent], OLD)
        assert not leader.raft.is_leader
