"""Snapshots that are large for the disk. The tests scale the limits down from MiB to KiB."""

import pytest
import trio

from raft_over_libp2p import limits
from raft_over_libp2p.core.ready import HardState
from raft_over_libp2p.errors import CorruptSnapshot, DiskFull
from raft_over_libp2p.raft.snapshots import write_snapshot
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.storage.recovery import load_initial_state
from raft_over_libp2p.storage.snapshot_store import FileSnapshotStore
from raft_over_libp2p.types import ServerID, Term
from raft_over_libp2p.wire.configuration import GoConfigurationCodec
from tests.support.raft.entries import entry
from tests.support.raft.fake_filesystem import FakeFileSystem
from tests.support.raft.snapshots import meta, scale_down

KIB = limits.KIB


@pytest.fixture(autouse=True)
def _small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    scale_down(monkeypatch)


def new_store(capacity_bytes: int | None = None) -> tuple[FakeFileSystem, FileSnapshotStore]:
    fs = FakeFileSystem(capacity_bytes=capacity_bytes)
    fs.mkdir("/raft")
    return fs, FileSnapshotStore(fs, "/raft")


def test_a_snapshot_is_synced_as_it_is_written() -> None:
    fs, store = new_store()
    sink = store.create(meta(5), 1)
    for _ in range(81):
        sink.write(bytes(KIB))
    assert fs.syncs == 10


def test_a_snapshot_ends_before_it_takes_the_space_of_the_log() -> None:
    fs, store = new_store(capacity_bytes=200 * KIB)
    with pytest.raises(DiskFull, match="the log needs the rest"):
        write_snapshot(store, meta(5), [bytes(KIB)] * 150, 1)
    assert fs.listdir(store.path) == []


def test_the_database_counts_only_for_a_snapshot_that_is_decoded() -> None:
    _, store = new_store(capacity_bytes=400 * KIB)
    store.state_size_ratio = 2.5
    store.check_space(100 * KIB, is_decoded=False)
    store.check_space(96 * KIB, is_decoded=True)
    with pytest.raises(DiskFull, match="and its database"):
        store.check_space(97 * KIB, is_decoded=True)


def test_a_start_checks_only_the_size_of_a_very_large_snapshot() -> None:
    fs, store = new_store()
    info = write_snapshot(store, meta(5), [bytes(300 * KIB)], 1)
    file = fs.open_file(f"{store.path}/{info.snapshot_id}/state.bin")
    file.pwrite(b"x", 7)
    store = FileSnapshotStore(fs, "/raft")
    assert store.newest_restorable() == info
    with pytest.raises(CorruptSnapshot, match="CRC-64"):
        store.open(info)
    file.pwrite(b"x", info.size_bytes)
    with pytest.raises(CorruptSnapshot, match="bytes, expected"):
        store.newest_restorable()


async def test_verifying_ends_when_its_caller_is_cancelled() -> None:
    fs, store = new_store()
    info = write_snapshot(store, meta(5), [b"state"], 1)

    def verify() -> None:
        trio.from_thread.run_sync(scope.cancel)
        store.open(info)

    with trio.CancelScope() as scope:
        await trio.to_thread.run_sync(verify)
    assert scope.cancelled_caught
    assert fs.listdir(store.path) == [info.snapshot_id]


def test_a_restart_knows_how_much_the_log_has_grown_since_the_snapshot() -> None:
    with DataFolder.open("/raft", ServerID("a"), fs=FakeFileSystem(), segment_bytes=KIB) as folder:
        folder.stable.save(HardState(Term(1), None))
        entries = [entry(index, 1, bytes(1000 if index > 50 else 5)) for index in range(1, 301)]
        folder.log.write(None, entries)
        write_snapshot(folder.snapshots, meta(50), [bytes(20 * KIB)], 1)
        initial = load_initial_state(folder, GoConfigurationCodec())
    assert initial.snapshot_bytes == 20 * KIB
    assert list(initial.entry_sizes) == [len(each.encoded) for each in entries]
