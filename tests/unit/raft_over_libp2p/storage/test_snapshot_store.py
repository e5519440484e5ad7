"""The contract of ``SnapshotStore``, Go's snapshots, damaged snapshots, and simulated faults."""

import base64
import errno
import os
import threading
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raft_over_libp2p import limits
from raft_over_libp2p.errors import (
    CorruptSnapshot,
    DiskFull,
    DurabilityLost,
    LocalProtocolError,
    StorageError,
    TooManyOpenFiles,
)
from raft_over_libp2p.raft.snapshots import write_snapshot
from raft_over_libp2p.storage import snapshot_store
from raft_over_libp2p.storage.filesystem import RealFileSystem
from raft_over_libp2p.storage.interface import SnapshotInfo, SnapshotStore
from raft_over_libp2p.storage.snapshot_meta import encode_meta, parse_meta, with_checksum
from raft_over_libp2p.storage.snapshot_store import FileSnapshotStore, open_snapshot_folder
from raft_over_libp2p.types import Index
from tests.support.raft.disks import Disk
from tests.support.raft.fake_filesystem import FakeFileSystem
from tests.support.raft.snapshots import (
    FIXTURES,
    GO_FOLDERS,
    GO_LIST,
    GO_SNAPSHOTS,
    get,
    meta,
    open_store,
    put,
    put_go_folder,
    read_all,
    take,
)


@pytest.fixture
def store(disk: Disk) -> FileSnapshotStore:
    return open_store(disk)


def names(disk: Disk) -> list[str]:
    return disk.fs.listdir(f"{disk.root}/snapshots")


class TestSnapshotStoreContract:
    def test_new_store_has_no_snapshots(self, store: SnapshotStore) -> None:
        assert ((), ()) == (store.list(), store.skipped)

    def test_finished_snapshot_is_listed_and_readable(self, store: SnapshotStore) -> None:
        sink = store.create(meta(7, 2), 1000)
        for chunk in (b"one ", b"", b"two"):
            sink.write(chunk)
        assert sink.size_bytes == 7
        info = sink.finish()
        assert (meta(7, 2), 7, "2-7-1000") == (info.meta, info.size_bytes, info.snapshot_id)
        assert (info,) == store.list()
        assert b"one two" == read_all(store, info)

    def test_empty_snapshot_is_valid(self, store: SnapshotStore) -> None:
        info = store.create(meta(7), 1000).finish()
        assert (b"", bytes(8)) == (read_all(store, info), info.checksum)

    def test_snapshot_exists_after_the_store_is_reopened(
        self, disk: Disk, store: SnapshotStore
    ) -> None:
        info = take(store, 7, data=b"kept")
        again = open_store(disk)
        assert info == again.newest_restorable()
        assert b"kept" == read_all(again, info)

    def test_unfinished_snapshot_is_not_listed(self, store: SnapshotStore) -> None:
        store.create(meta(7), 1000).write(b"half")
        assert ((), ()) == (store.list(), store.skipped)

    def test_cancelled_snapshot_leaves_no_files(self, disk: Disk, store: SnapshotStore) -> None:
        sink = store.create(meta(7), 1000)
        sink.write(b"half")
        sink.cancel()
        sink.cancel()
        assert [] == names(disk)

    def test_cancelling_a_finished_snapshot_has_no_effect(self, store: SnapshotStore) -> None:
        sink = store.create(meta(7), 1000)
        info = sink.finish()
        sink.cancel()
        assert (info,) == store.list()

    def test_finished_or_cancelled_snapshot_rejects_writes(self, store: SnapshotStore) -> None:
        finished, cancelled = store.create(meta(7), 1000), store.create(meta(8), 1000)
        finished.finish()
        cancelled.cancel()
        for sink in (finished, cancelled):
            with pytest.raises(LocalProtocolError, match="finished or cancelled"):
                sink.write(b"more")
            with pytest.raises(LocalProtocolError, match="finished or cancelled"):
                sink.finish()

    def test_two_snapshots_can_be_written_in_the_same_millisecond(
        self, store: SnapshotStore
    ) -> None:
        first, second = store.create(meta(7), 1000), store.create(meta(7), 1000)
        first.write(b"first")
        second.write(b"second")
        infos = (second.finish(), first.finish())
        assert ["1-7-1001", "1-7-1000"] == [info.snapshot_id for info in infos]
        assert [b"second", b"first"] == [read_all(store, info) for info in infos]
        third = store.create(meta(7), 1000).finish()
        assert third.snapshot_id == "1-7-1002"

    def test_snapshots_are_ordered_by_term_index_and_id(self, store: SnapshotStore) -> None:
        for index, term, unix_ms in ((10, 2, 5), (9, 2, 7), (50, 1, 9), (10, 2, 11), (10, 2, 12)):
            take(store, index, term, unix_ms=unix_ms)
        expected = ["2-10-5", "2-10-12", "2-10-11", "2-9-7", "1-50-9"]
        assert expected == [info.snapshot_id for info in store.list()]

    def test_snapshot_reads_return_at_most_max_bytes(self, store: SnapshotStore) -> None:
        reader = store.open(take(store, 7, data=b"abcde"))
        assert (5, [b"abc", b"de", b""]) == (reader.size_bytes, [reader.read(3) for _ in range(3)])
        reader.close()
        reader.close()

    def test_oldest_snapshots_beyond_the_limit_are_removed(self, disk: Disk) -> None:
        store = open_store(disk, retain=2)
        for index in (1, 2, 3, 4):
            take(store, index)
        assert ["1-3-1000", "1-4-1000"] == names(disk)

    def test_finishing_a_snapshot_with_a_lower_index_does_not_remove_it(self, disk: Disk) -> None:
        store = open_store(disk, retain=1)
        take(store, 20)
        take(store, 10)
        assert ["1-10-1000", "1-20-1000"] == names(disk)
        take(store, 30)
        assert ["1-30-1000"] == names(disk)

    def test_snapshot_can_be_read_while_it_is_removed(self, disk: Disk) -> None:
        store = open_store(disk, retain=1)
        reader = store.open(take(store, 7, data=b"still here"))
        take(store, 8)
        assert ["1-8-1000"] == names(disk)
        assert b"still here" == reader.read(100)
        reader.close()

    def test_opening_a_removed_snapshot_is_an_error(self, disk: Disk) -> None:
        store = open_store(disk, retain=1)
        old = take(store, 7)
        take(store, 8)
        with pytest.raises(StorageError, match="snapshots/1-7-1000"):
            store.open(old)

    def test_snapshot_store_must_retain_at_least_one(self, disk: Disk) -> None:
        with pytest.raises(LocalProtocolError, match="cannot retain 0 snapshots"):
            open_store(disk, retain=0)

    @pytest.mark.slow
    @given(chunks=st.lists(st.binary(max_size=300), max_size=6), max_bytes=st.integers(1, 400))
    def test_chunk_sizes_do_not_affect_the_snapshot(
        self, chunks: list[bytes], max_bytes: int
    ) -> None:
        fs = FakeFileSystem()
        fs.mkdir("/root")
        store = open_store(Disk(fs, "/root"))
        sink = store.create(meta(7), 1000)
        for chunk in chunks:
            sink.write(chunk)
        info = sink.finish()
        whole = b"".join(chunks)
        assert whole == read_all(store, info, max_bytes)
        assert replace(info, snapshot_id="") == replace(
            take(store, 7, data=whole, unix_ms=2), snapshot_id=""
        )


class TestGosSnapshots:
    @pytest.mark.parametrize("folder", GO_FOLDERS, ids=lambda path: path.name)
    def test_go_snapshots_are_listed_and_readable(self, disk: Disk, folder: Path) -> None:
        put_go_folder(disk, folder)
        store = open_store(disk)
        found = {info.snapshot_id: read_all(store, info) for info in store.list()}
        expected = [path for path in GO_SNAPSHOTS if folder in path.parents]
        assert {path.name: (path / "state.bin").read_bytes() for path in expected} == found
        assert store.skipped == ()

    def test_go_snapshots_have_the_order_of_go(self, disk: Disk) -> None:
        put_go_folder(disk, FIXTURES / "raft" / "snapshot-dir")
        listed = open_store(disk).list()
        assert [each["ID"] for each in GO_LIST] == [info.snapshot_id for info in listed]
        for expected, info in zip(GO_LIST, listed, strict=True):
            assert (expected["Index"], expected["Term"], expected["Size"]) == (
                info.meta.index, info.meta.term, info.size_bytes,
            )  # fmt: skip
            assert expected["Configuration"]["Servers"] == [
                {"Suffrage": s.suffrage, "ID": s.id, "Address": s.address}
                for s in info.meta.configuration.servers
            ]

    @pytest.mark.parametrize("path", GO_SNAPSHOTS, ids=lambda path: path.name)
    def test_snapshot_files_are_identical_to_those_of_go(self, disk: Disk, path: Path) -> None:
        """The only difference is one more key at the end of ``meta.json``, which Go ignores."""
        info = parse_meta((path / "meta.json").read_bytes())
        sink = open_store(disk).create(info.meta, int(path.name.rpartition("-")[2]))
        data = (path / "state.bin").read_bytes()
        for start in range(0, len(data), 999):
            sink.write(data[start : start + 999])
        sink.finish()
        assert [path.name] == names(disk)
        files = sorted(disk.fs.listdir(f"{disk.root}/snapshots/{path.name}"))
        assert files == sorted(each.name for each in path.iterdir())
        assert data == get(disk, f"snapshots/{path.name}/state.bin")
        expected = with_checksum((path / "meta.json").read_bytes())
        assert expected == get(disk, f"snapshots/{path.name}/meta.json")

    def test_unfinished_go_snapshot_is_removed(self, disk: Disk) -> None:
        put_go_folder(disk, FIXTURES / "raft" / "snapshot-dir")
        assert any(name.endswith(".tmp") for name in names(disk))
        open_store(disk)
        assert not any(name.endswith(".tmp") for name in names(disk))


class TestBadSnapshots:
    @pytest.fixture
    def good(self, store: FileSnapshotStore) -> str:
        return take(store, 5).snapshot_id

    def check_skipped(self, disk: Disk, good: str, name: str, why: str) -> None:
        store = open_store(disk)
        assert [good] == [info.snapshot_id for info in store.list()]
        (skipped,) = store.skipped
        assert f"{disk.root}/snapshots/{name}" == skipped.path
        assert why in skipped.why

    def test_snapshot_without_meta_json_is_skipped_and_reported(
        self, disk: Disk, good: str
    ) -> None:
        put(disk, "snapshots/9-9-9/state.bin", b"state")
        self.check_skipped(disk, good, "9-9-9", "No such file")

    @pytest.mark.parametrize("data", [b"", b"{", b"null"])
    def test_snapshot_with_a_damaged_meta_json_is_skipped_and_reported(
        self, disk: Disk, good: str, data: bytes
    ) -> None:
        put(disk, "snapshots/9-9-9/meta.json", data)
        self.check_skipped(disk, good, "9-9-9", "it is not")

    def test_snapshot_of_a_newer_version_is_skipped_and_reported(
        self, disk: Disk, good: str
    ) -> None:
        ours = get(disk, f"snapshots/{good}/meta.json").replace(b'"Version":1', b'"Version":2')
        data = with_checksum(ours.rpartition(b',"MetaCRC"')[0])
        put(disk, "snapshots/9-9-9/meta.json", data)
        self.check_skipped(disk, good, "9-9-9", "version 2")

    def test_error_names_the_snapshots_if_all_have_a_newer_version(
        self, disk: Disk, good: str
    ) -> None:
        ours = get(disk, f"snapshots/{good}/meta.json").replace(b'"Version":1', b'"Version":2')
        put(disk, f"snapshots/{good}/meta.json", with_checksum(ours.rpartition(b',"MetaCRC"')[0]))
        why = f"{disk.root}/snapshots/{good}: it has version 2; this program supports up to 1"
        with pytest.raises(CorruptSnapshot, match=why):
            open_store(disk).newest_restorable()

    def test_renamed_snapshot_is_skipped_and_reported(self, disk: Disk, good: str) -> None:
        put(disk, "snapshots/backup/meta.json", get(disk, f"snapshots/{good}/meta.json"))
        self.check_skipped(disk, good, "backup", f"describes snapshot {good}")

    @pytest.mark.parametrize("bit", [0, 1, 2])
    def test_snapshot_with_a_flipped_bit_in_its_index_is_skipped_and_reported(
        self, disk: Disk, good: str, bit: int
    ) -> None:
        """Go's ``meta.json`` has no checksum, but the snapshot's name also contains term and index."""
        info = parse_meta(get(disk, f"snapshots/{good}/meta.json"))
        flipped = replace(info.meta, index=Index(info.meta.index ^ (1 << bit)))
        name = f"{info.meta.term}-{info.meta.index}-5000"
        put(disk, f"snapshots/{name}/state.bin", get(disk, f"snapshots/{good}/state.bin"))
        damaged = replace(info, snapshot_id=name, meta=flipped)
        put(disk, f"snapshots/{name}/meta.json", encode_meta(damaged))

        self.check_skipped(disk, good, name, f"states entry {flipped.index}")

    def test_too_large_snapshot_is_skipped_and_reported(self, disk: Disk, good: str) -> None:
        info = replace(parse_meta(get(disk, f"snapshots/{good}/meta.json")), snapshot_id="1-5-9")
        data = encode_meta(replace(info, size_bytes=limits.MAX_SNAPSHOT_BYTES + 1))
        put(disk, "snapshots/1-5-9/meta.json", data)
        self.check_skipped(disk, good, "1-5-9", "274877906945 bytes exceed the limit")

    def test_snapshot_with_a_too_large_meta_json_is_skipped_and_reported(
        self, disk: Disk, good: str
    ) -> None:
        put(disk, "snapshots/9-9-9/meta.json", bytes(limits.MIB * 4 + 1))
        self.check_skipped(disk, good, "9-9-9", "exceeds 4194304 bytes")

    def test_files_beside_the_snapshots_are_left_alone(self, disk: Disk, good: str) -> None:
        put(disk, "snapshots/permTest", b"")
        put(disk, "snapshots/notes.tmp/why/text", b"mine")
        store = open_store(disk)
        assert ([good], ()) == ([info.snapshot_id for info in store.list()], store.skipped)
        assert [good, "notes.tmp", "permTest"] == names(disk)

    def test_foreign_files_in_an_unfinished_snapshot_are_kept(self, disk: Disk, good: str) -> None:
        put(disk, "snapshots/9-9-9.tmp/mine/text", b"mine")
        put(disk, "snapshots/9-9-9.tmp/state.bin", b"")
        open_store(disk)
        assert ["mine"] == disk.fs.listdir(f"{disk.root}/snapshots/9-9-9.tmp")

    @pytest.mark.parametrize(
        ("data", "why"),
        [
            (b"", "has 0 bytes, expected 5"),
            (b"stat", "has 4 bytes, expected 5"),
            (b"state.", "has 6 bytes, expected 5"),
            (b"State", "has the CRC-64 .*, expected"),
        ],
    )
    def test_damaged_snapshot_is_not_opened(
        self, disk: Disk, store: FileSnapshotStore, data: bytes, why: str
    ) -> None:
        info = take(store, 5)
        put(disk, "snapshots/1-5-1000/state.bin", data)
        with pytest.raises(CorruptSnapshot, match=rf"snapshots/1-5-1000/state\.bin {why}"):
            store.open(info)

    def test_go_snapshot_without_a_checksum_is_not_opened(self, disk: Disk) -> None:
        name = "9-999-1795392494448"
        source = FIXTURES / "raft" / "snapshot-dir" / "snapshots" / f"{name}.tmp"
        for file in source.iterdir():
            put(disk, f"snapshots/{name}/{file.name}", file.read_bytes())
        store = open_store(disk)
        (info,) = store.list()
        with pytest.raises(CorruptSnapshot, match=f"{name}.* expected a checksum"):
            store.open(info)

    def test_truncation_of_a_snapshot_during_a_read_is_an_error(
        self, disk: Disk, store: FileSnapshotStore
    ) -> None:
        reader = store.open(take(store, 5))
        disk.truncate("snapshots/1-5-1000/state.bin", 3)
        with pytest.raises(CorruptSnapshot, match=r"state\.bin was truncated from 5 to 3 bytes"):
            reader.read(100)


class TestASnapshotFolderAnywhere:
    @pytest.mark.parametrize("path", GO_SNAPSHOTS, ids=lambda path: path.name)
    def test_a_snapshot_of_go_is_opened_by_its_path(self, path: Path) -> None:
        reader = open_snapshot_folder(RealFileSystem(), str(path))

        assert path.name == reader.info.snapshot_id
        assert (path / "state.bin").read_bytes() == reader.read(limits.MIB)
        reader.close()

    def test_wrong_bytes_are_refused_with_their_path(
        self, disk: Disk, store: FileSnapshotStore
    ) -> None:
        take(store, 5)
        put(disk, "snapshots/1-5-1000/state.bin", b"State")

        with pytest.raises(CorruptSnapshot, match=r"1-5-1000/state\.bin has the CRC-64"):
            open_snapshot_folder(disk.fs, f"{store.path}/1-5-1000")

    def test_a_renamed_folder_is_refused_with_its_old_name(
        self, disk: Disk, store: FileSnapshotStore
    ) -> None:
        take(store, 5)
        disk.fs.rename(f"{store.path}/1-5-1000", f"{store.path}/monday")

        with pytest.raises(CorruptSnapshot, match=r"monday is unusable: .* 1-5-1000; rename"):
            open_snapshot_folder(disk.fs, f"{store.path}/monday")


class TestNewestRestorable:
    def test_no_snapshot_is_restorable_in_an_empty_store(self, store: FileSnapshotStore) -> None:
        assert store.newest_restorable() is None

    def test_damaged_newer_snapshots_are_skipped_and_reported(
        self, disk: Disk, store: FileSnapshotStore
    ) -> None:
        good = take(store, 5)
        for index in (6, 7):
            take(store, index)
        put(disk, "snapshots/1-6-1000/state.bin", b"other")
        disk.fs.unlink(f"{disk.root}/snapshots/1-7-1000/state.bin")
        put(disk, "snapshots/1-8-1000/meta.json", b"{")
        again = open_store(disk)
        assert good == again.newest_restorable()
        assert ["1-8-1000", "1-7-1000", "1-6-1000"] == [
            Path(each.path).name for each in again.skipped
        ]

    def test_error_names_all_snapshots_if_none_is_restorable(
        self, disk: Disk, store: FileSnapshotStore
    ) -> None:
        take(store, 5)
        put(disk, "snapshots/1-5-1000/state.bin", b"other")
        put(disk, "snapshots/1-6-1000/meta.json", b"{")
        paths = f"{disk.root}/snapshots/1-6-1000: .*{disk.root}/snapshots/1-5-1000: .*CRC-64"
        with pytest.raises(CorruptSnapshot, match=paths):
            open_store(disk).newest_restorable()

    def test_verified_snapshot_is_not_read_again(
        self, disk: Disk, store: FileSnapshotStore
    ) -> None:
        info = take(store, 5)
        put(disk, "snapshots/1-5-1000/state.bin", b"other")
        assert info == store.newest_restorable()


class TestFaults:
    """Only the fake file system can simulate these faults."""

    @pytest.fixture
    def fs(self) -> FakeFileSystem:
        fs = FakeFileSystem()
        fs.mkdir("/root")
        return fs

    @pytest.fixture
    def disk(self, fs: FakeFileSystem) -> Disk:
        return Disk(fs, "/root")

    @pytest.fixture
    def old(self, store: FileSnapshotStore) -> str:
        return take(store, 5).snapshot_id

    def test_full_disk_during_a_snapshot_write_keeps_older_snapshots(
        self, fs: FakeFileSystem, disk: Disk, store: FileSnapshotStore, old: str
    ) -> None:
        sink = store.create(meta(9), 1000)
        sink.write(b"begun")
        fs.full_writes, fs.partial_bytes = {fs.writes + 1}, 3
        with pytest.raises(DiskFull):
            sink.write(b"and no space")
        sink.cancel()
        assert [old] == names(disk)
        assert b"state" == read_all(store, take(store, 9))

    def test_full_disk_when_a_snapshot_is_finished_keeps_older_snapshots(
        self, fs: FakeFileSystem, disk: Disk, store: FileSnapshotStore, old: str
    ) -> None:
        sink = store.create(meta(9), 1000)
        sink.write(b"all of it")
        fs.full_writes, fs.partial_bytes = {fs.writes + 1}, 30
        with pytest.raises(DiskFull):
            sink.finish()
        assert [old] == names(disk)

    def test_full_disk_when_a_snapshot_is_created_leaves_no_files(
        self, fs: FakeFileSystem, disk: Disk, store: FileSnapshotStore,
        old: str, monkeypatch: pytest.MonkeyPatch,
    ) -> None:  # fmt: skip
        def full(path: str, *, create: bool = False) -> None:
            raise DiskFull(f"no space to create {path}")

        monkeypatch.setattr(fs, "open_file", full)
        with pytest.raises(DiskFull):
            store.create(meta(9), 1000)
        assert [old] == names(disk)

    @pytest.mark.parametrize("step", [1, 2, 3])
    def test_too_many_open_files_leave_what_was_there(
        self, fs: FakeFileSystem, disk: Disk, store: FileSnapshotStore, old: str, step: int
    ) -> None:
        fs.refused_opens = {fs.opens + step}
        with pytest.raises(TooManyOpenFiles):
            take(store, 9)
        assert [old] == names(disk)

    def test_the_newest_snapshot_is_not_passed_over_because_it_cannot_be_opened(
        self, fs: FakeFileSystem, disk: Disk, old: str
    ) -> None:
        """The log may begin after it. With an older snapshot, the server would refuse its folder."""
        again = open_store(disk)
        needed = fs.opens
        again.newest_restorable()
        for step in range(1, fs.opens - needed + 1):
            fs.refused_opens = {fs.opens + step}
            with pytest.raises(TooManyOpenFiles):
                open_store(disk).newest_restorable()

    @pytest.mark.parametrize("step", ["rename", "reap"])
    def test_full_disk_when_a_snapshot_is_renamed_cancels_it(
        self, fs: FakeFileSystem, disk: Disk, monkeypatch: pytest.MonkeyPatch, step: str
    ) -> None:
        """If the new snapshot cannot be renamed, ``finish`` fails. An old one is removed the next time."""
        store = open_store(disk, retain=1)
        take(store, 5)
        rename = fs.rename

        def full(old: str, new: str) -> None:
            if new.endswith(".tmp") == (step == "reap"):
                raise DiskFull(f"no space to rename to {new}")
            rename(old, new)

        sink = store.create(meta(9), 1000)
        monkeypatch.setattr(fs, "rename", full)
        if step == "rename":
            with pytest.raises(DiskFull):
                sink.finish()
            assert ["1-5-1000"] == names(disk)
        else:
            sink.finish()
            assert ["1-5-1000", "1-9-1000"] == names(disk)

    def test_a_failed_sync_is_fatal_and_the_snapshot_is_not_seen(
        self, fs: FakeFileSystem, disk: Disk, store: FileSnapshotStore, old: str
    ) -> None:
        sink = store.create(meta(9), 1000)
        fs.failing_syncs = {fs.syncs + 1}
        with pytest.raises(DurabilityLost):
            sink.finish()
        assert [old] == [info.snapshot_id for info in store.list()]

    def test_snapshot_that_reads_back_differently_is_not_finished(
        self, fs: FakeFileSystem, disk: Disk, store: FileSnapshotStore, old: str
    ) -> None:
        sink = store.create(meta(9), 1000)
        sink.write(b"state")
        fs.flip_bit("/root/snapshots/1-9-1000.tmp/state.bin", 2)
        with pytest.raises(CorruptSnapshot, match="1-9-1000"):
            sink.finish()
        assert [old] == names(disk)

    def test_a_snapshot_over_the_limit_is_not_written(
        self, disk: Disk, store: FileSnapshotStore, old: str, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr(snapshot_store.limits, "MAX_SNAPSHOT_BYTES", 10)
        sink = store.create(meta(9), 1000)
        sink.write(b"0123456789")
        with pytest.raises(StorageError, match="exceeds the limit of 10 bytes"):
            sink.write(b"x")
        assert [old] == names(disk)


def test_snapshot_files_are_private(tmp_path: Path) -> None:
    take(FileSnapshotStore(RealFileSystem(), str(tmp_path)), 7)
    assert [] == [each for each in tmp_path.rglob("*") if each.stat().st_mode & 0o077]


def test_snapshot_checksum_has_the_form_of_go(store: FileSnapshotStore) -> None:
    assert "mV3Ju98ZOfo=" == base64.b64encode(take(store, 1, data=b"123456789").checksum).decode()


def test_two_threads_may_finish_snapshots_at_the_same_time(
    disk: Disk, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A server can install a leader's snapshot while it writes its own. Both remove old ones."""
    store = open_store(disk, retain=1)
    store.create(meta(1), 1000).finish()
    own, installed = store.create(meta(2), 1000), store.create(meta(3), 1000)
    errors: list[StorageError] = []

    def install() -> None:
        try:
            installed.finish()
        except StorageError as error:
            errors.append(error)

    other = threading.Thread(target=install)
    list_snapshots = store.list

    def list_while_other_thread_finishes() -> tuple[SnapshotInfo, ...]:
        found = list_snapshots()
        if other.ident is None:
            other.start()
            other.join(0.3)  # The other thread ends in this time unless it waits for this one.
        return found

    monkeypatch.setattr(store, "list", list_while_other_thread_finishes)
    own.finish()
    other.join()

    assert [] == errors
    assert [3] == [info.meta.index for info in list_snapshots()]


def test_an_old_snapshot_is_removed_where_a_folder_cannot_be_renamed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """overlayfs refuses to rename a folder of its lower layer."""
    store = FileSnapshotStore(RealFileSystem(), str(tmp_path), retain=1)
    lower, rename = write_snapshot(store, meta(1), [b"old"], 1), os.rename

    def rename_upper(old: str, new: str) -> None:
        if old.endswith(lower.snapshot_id):
            raise OSError(errno.EXDEV, os.strerror(errno.EXDEV))
        rename(old, new)

    monkeypatch.setattr(os, "rename", rename_upper)
    new = write_snapshot(store, meta(2), [b"new"], 2)

    assert [new.snapshot_id] == [path.name for path in (tmp_path / "snapshots").iterdir()]
