"""The peer syncs each block file that Kubo writes, or else leaves the syncs to Kubo."""

import errno
import os
import shutil
import time
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio
import trio.testing

from node.kubo import block_files, durability
from node.kubo.block_files import (
    LARGE_FILE_BYTES,
    MARK_NAME,
    MAX_SINGLE_FILES,
    BlockFiles,
    has_trusted_syncfs,
)
from node.kubo.commands import sync_path
from node.kubo.durability import can_sync, open_block_files, settle_blocks
from tests.unit.node.kubo.flatfs import write_block

pytestmark = pytest.mark.linux


@pytest.fixture
def synced(monkeypatch):
    """The paths that were synced one by one, and the word "all" for each ``syncfs``."""
    paths = []
    monkeypatch.setattr(
        block_files, "sync_path", lambda path: (sync_path(path), paths.append(path))
    )
    return paths


@pytest.fixture
def files(tmp_path, synced):
    write_block(tmp_path, b"old")
    files = BlockFiles(tmp_path)
    files._libc.syncfs = lambda _: synced.append("all") or 0
    assert [tmp_path / MARK_NAME, tmp_path] == synced
    files.sync()
    assert "all" == synced[-1]  # An ``ipfs`` command may have written the old block.
    synced.clear()
    yield files
    files.close(is_synced=False)


def test_few_blocks_are_synced_with_their_folders_and_nothing_else(tmp_path, files, synced):
    assert not files.has_new
    first, second = write_block(tmp_path, b"first"), write_block(tmp_path, b"second")
    assert files.has_new

    files.sync()

    assert {first, first.parent, second, second.parent, tmp_path / "blocks"} == set(synced)
    assert not files.has_new


@pytest.mark.parametrize("data", [b"old", b"new"], ids=["old folder", "new folder"])
def test_block_that_comes_again_is_synced_again(tmp_path, files, synced, data):
    write_block(tmp_path, data).unlink()
    files.sync()
    synced.clear()

    path = write_block(tmp_path, data)
    files.sync()

    assert {path, path.parent} == set(synced)


def test_many_blocks_share_one_sync(tmp_path, files, synced):
    for number in range(MAX_SINGLE_FILES + 1):
        write_block(tmp_path, b"%d" % number)

    files.sync()

    assert (["all"], False) == (synced, files.has_new)


def test_everything_is_synced_if_no_thread_can_start(tmp_path, files, synced, monkeypatch):
    monkeypatch.setattr("threading.Thread.start", Mock(side_effect=RuntimeError("can't start")))
    write_block(tmp_path, b"new")

    files.sync()

    assert ["all"] == synced


def test_lost_events_sync_everything_and_miss_no_new_folder(tmp_path, files, synced):
    with open("/proc/sys/fs/inotify/max_queued_events") as limit:  # noqa: PTH123
        count = int(limit.read())
    path = write_block(tmp_path, b"old")
    names = [path, path.with_suffix(".other")]
    for number in range(count + count % 2):
        names[number % 2].rename(names[1 - number % 2])
    write_block(tmp_path, b"unreported")
    files.sync()
    assert ["all"] == synced

    path = write_block(tmp_path, b"unreported")
    files.sync()

    assert path in synced


@pytest.mark.parametrize("count", [1, MAX_SINGLE_FILES + 1])
def test_failed_sync_raises_and_covers_nothing(tmp_path, files, monkeypatch, count):
    def fail(_):
        raise OSError(errno.EIO, "Input/output error")

    os.utime(mark := tmp_path / MARK_NAME, (1000, 1000))
    monkeypatch.setattr(block_files, "sync_path", fail)
    files._libc.syncfs = lambda _: -1
    for number in range(count):
        write_block(tmp_path, b"%d" % number)

    with pytest.raises(OSError):
        files.sync()

    assert 1000 == mark.stat().st_mtime


def test_mark_has_the_time_at_which_the_sync_began(tmp_path, files, monkeypatch):
    now_s = [began_s := int(time.time()) + 100]
    monkeypatch.setattr(block_files, "time", SimpleNamespace(time=lambda: now_s[-1]))
    monkeypatch.setattr(block_files, "sync_path", lambda _: now_s.append(began_s + 500))
    write_block(tmp_path, b"new")

    files.sync()

    assert began_s == (tmp_path / MARK_NAME).stat().st_mtime


def test_step_back_of_the_clock_is_on_the_disk_before_the_sync(tmp_path, files, monkeypatch):
    mark, times_s = tmp_path / MARK_NAME, []
    monkeypatch.setattr(block_files, "time", SimpleNamespace(time=lambda: 1000))
    monkeypatch.setattr(
        block_files, "sync_path", lambda p: times_s.append((p, mark.stat().st_mtime))
    )
    write_block(tmp_path, b"new")

    files.sync()

    assert (mark, 1000) == times_s[0]


@pytest.mark.parametrize("is_synced", [True, False])
def test_next_start_searches_unless_the_last_sync_has_ended(tmp_path, monkeypatch, is_synced):
    monkeypatch.setattr(durability, "has_trusted_syncfs", lambda _: True)
    torn = write_block(tmp_path, b"data", stored=b"")
    open_block_files(tmp_path).close(is_synced=is_synced)

    open_block_files(tmp_path).close(is_synced=True)

    assert is_synced == torn.exists()


@pytest.mark.parametrize("cause", ["file system", "inotify", "failed sync"])
def test_kubo_syncs_itself_where_the_peer_cannot(tmp_path, monkeypatch, caplog, cause):
    def fail(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(durability, "has_trusted_syncfs", lambda _: cause != "file system")
    if cause == "inotify":
        monkeypatch.setattr(BlockFiles, "_watch", fail)
    syncs = []
    monkeypatch.setattr(durability, "sync_file_system", syncs.append)
    torn = write_block(tmp_path, b"data", stored=b"")
    (tmp_path / MARK_NAME).touch()

    assert open_block_files(tmp_path, has_failed=cause == "failed sync") is None

    assert (False, False) == (torn.exists(), (tmp_path / MARK_NAME).exists())
    assert [tmp_path / "blocks"] == syncs  # It may be a link to another disk.
    assert (cause == "inotify") == ("fs.inotify.max_user_watches" in caplog.text)


@pytest.mark.parametrize(
    ("release", "magic", "is_trusted"),
    [
        ("5.8.0-1-amd64", 0xEF53, True),
        ("10.1", 0x9123683E, True),
        ("5.4.0-216-generic", 0xEF53, False),
        ("6.1.0", 0x65735546, False),
        ("6.1.0", 0x6969, False),
    ],
    ids=["ext4", "Btrfs", "old Linux", "FUSE", "NFS"],
)
def test_syncfs_is_trusted_only_where_it_reports_errors(
    tmp_path, monkeypatch, release, magic, is_trusted
):
    def statfs(_path, result):
        result[0] = magic

    monkeypatch.setattr(os, "uname", lambda: SimpleNamespace(release=release))
    monkeypatch.setattr(block_files.ctypes, "CDLL", lambda _: SimpleNamespace(statfs=statfs))

    assert is_trusted == has_trusted_syncfs(tmp_path)


def test_kubos_other_files_cause_no_sync(tmp_path, files, synced):
    shutil.rmtree(tmp_path / "blocks/.temp")  # Kubo makes this folder anew at each start.
    (tmp_path / "blocks/.temp").mkdir()
    (tmp_path / "blocks/.temp/unfinished").touch()
    (tmp_path / "blocks/diskUsage.cache").touch()
    [old] = tmp_path.glob("blocks/*/*.data")
    old.rename(old.with_suffix(".damaged"))  # A sync of it could fail.

    files.sync()

    assert [] == synced


async def test_wait_ends_at_a_start_and_at_the_next_block(tmp_path):
    write_block(tmp_path, b"old")
    descriptors = os.listdir("/proc/self/fd")  # noqa: PTH208
    files = BlockFiles(tmp_path)
    files._libc.syncfs = lambda _: 0
    assert files.has_new
    await files.wait_for_new()
    files.sync()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(files.wait_for_new)
        await trio.testing.wait_all_tasks_blocked()
        assert nursery.child_tasks
        write_block(tmp_path, b"old")
    files.close(is_synced=True)

    assert set(os.listdir("/proc/self/fd")) <= set(descriptors)  # noqa: PTH208


@pytest.mark.parametrize("known_files", [1000, 10])
def test_many_large_blocks_are_not_flushed_at_once(
    tmp_path, files, synced, monkeypatch, known_files
):
    monkeypatch.setattr(block_files, "_MAX_KNOWN_FILES", known_files)
    contents = [b"%d" % number for number in range(MAX_SINGLE_FILES + 1)]
    for data in contents:
        write_block(tmp_path, data).unlink()
    files.sync()
    synced.clear()
    paths = {write_block(tmp_path, data, stored=bytes(LARGE_FILE_BYTES)) for data in contents}

    files.sync()

    is_known = known_files > len(paths)
    assert (paths | {path.parent for path in paths} if is_known else {"all"}) == set(synced)


def test_sync_of_a_path_reaches_the_kernel(tmp_path, monkeypatch):
    inodes, file = [], write_block(tmp_path, b"data")
    monkeypatch.setattr(os, "fsync", lambda descriptor: inodes.append(os.fstat(descriptor).st_ino))

    sync_path(file)
    sync_path(file.parent)

    assert [file.stat().st_ino, file.parent.stat().st_ino] == inodes


@pytest.mark.parametrize("fault", ["none", "write error", "read-only", "full thin volume"])
def test_disk_works_again_only_if_it_takes_a_write_and_a_sync(tmp_path, monkeypatch, fault):
    libc = SimpleNamespace(syncfs=lambda _: -1 if fault == "write error" else 0)
    monkeypatch.setattr(block_files.ctypes, "CDLL", lambda *_, **__: libc)
    if fault == "read-only":
        monkeypatch.setattr(os, "utime", Mock(side_effect=OSError(errno.EROFS, "Read-only")))
    if fault == "full thin volume":
        monkeypatch.setattr(os, "fsync", Mock(side_effect=OSError(errno.ENOSPC, "No space")))

    (tmp_path / "blocks").mkdir()

    assert (fault == "none") == can_sync(tmp_path)


def test_trial_write_leaves_the_last_space_to_raft(tmp_path, monkeypatch):
    (tmp_path / "blocks").mkdir()
    monkeypatch.setattr(durability, "sync_file_system", Mock())
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=10**7))
    monkeypatch.setattr(os, "fsync", sync := Mock())

    assert (True, False) == (can_sync(tmp_path), sync.called)


@pytest.mark.parametrize("bad", ["", "blocks"], ids=["repository", "blocks"])
def test_disks_work_again_only_if_both_do(tmp_path, monkeypatch, bad):
    def sync(folder):
        if folder == tmp_path / bad:
            raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(durability, "sync_file_system", sync)

    assert not can_sync(tmp_path)


@pytest.mark.parametrize("start", [open_block_files, settle_blocks])
@pytest.mark.parametrize("stand_in", ["link", "mount point", "nothing"])
def test_search_waits_for_the_disk_of_the_blocks(tmp_path, start, stand_in):
    torn, blocks = write_block(tmp_path, b"data", stored=b""), tmp_path / "blocks"
    (tmp_path / MARK_NAME).touch()
    real = blocks.rename(tmp_path / "elsewhere")
    if stand_in == "link":
        blocks.symlink_to("unmounted/blocks")
    elif stand_in == "mount point":
        blocks.mkdir()

    with pytest.raises(OSError, match="is its disk mounted"):
        start(tmp_path)

    if stand_in == "link":
        blocks.unlink()
    real.rename(blocks)
    settle_blocks(tmp_path)
    assert not torn.exists()


def test_kubo_does_not_start_in_an_empty_mount_point_after_an_orderly_stop(tmp_path):
    assert open_block_files(tmp_path) is None  # A repository with another datastore.
    (tmp_path / "blocks").mkdir()

    with pytest.raises(OSError, match="is its disk mounted"):
        open_block_files(tmp_path)


@pytest.mark.parametrize("is_back", [True, False], ids=["mounted anew", "unmounted"])
def test_sync_fails_if_kubo_writes_to_another_folder_than_the_watched_one(tmp_path, files, is_back):
    (tmp_path / "blocks").rename(tmp_path / "old")
    if is_back:
        write_block(tmp_path, b"unreported")

    assert files.has_new
    with pytest.raises(OSError, match="was replaced or unmounted"):
        files.sync()


def test_mark_stays_if_the_last_sync_before_kubos_own_fails(tmp_path, monkeypatch):
    write_block(tmp_path, b"data")
    (tmp_path / MARK_NAME).touch()
    monkeypatch.setattr(durability, "sync_file_system", Mock(side_effect=OSError(errno.EIO, "I/O")))

    with pytest.raises(OSError, match="I/O"):
        settle_blocks(tmp_path)

    assert (tmp_path / MARK_NAME).exists()


def test_system_without_syncfs_syncs_all_its_disks(tmp_path, monkeypatch):
    monkeypatch.setattr(block_files, "sys", SimpleNamespace(platform="darwin"))
    libc = SimpleNamespace(statfs=lambda _path, result: result.__setitem__(0, 0xEF53))
    monkeypatch.setattr(block_files.ctypes, "CDLL", lambda *_, **__: libc)
    monkeypatch.setattr(os, "sync", sync := Mock())

    block_files.sync_file_system(tmp_path)

    assert (False, 1) == (has_trusted_syncfs(tmp_path), sync.call_count)
