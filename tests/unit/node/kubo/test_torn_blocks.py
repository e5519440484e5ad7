"""After a power failure, the peer removes Kubo's torn block files, and no others."""

import errno
import os
import time
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from node.kubo import torn_blocks
from node.kubo.block_files import MARK_NAME, remove_block_file
from node.kubo.torn_blocks import remove_torn_blocks
from pinstate.cid import raw_sha256_cid
from tests.unit.node.kubo.flatfs import write_block

HOUR_S = 3600


def search(repository, monkeypatch, *, synced_s=0, written_s=0, now_s=0):
    """Each time is relative to the moment at which the test has written its files."""
    base_s = time.time()
    (repository / MARK_NAME).touch()
    os.utime(repository / MARK_NAME, (base_s + synced_s,) * 2)
    os.utime(repository / "blocks/.temp", (base_s + written_s,) * 2)
    monkeypatch.setattr(torn_blocks, "time", SimpleNamespace(time=lambda: base_s + now_s))
    remove_torn_blocks(repository)


@pytest.mark.parametrize("stored", [b"", b"da", b"\0\0\0\0"], ids=["empty", "short", "zeros"])
def test_new_file_with_a_wrong_hash_is_removed(tmp_path, monkeypatch, caplog, stored):
    torn, whole = write_block(tmp_path, b"data", stored=stored), write_block(tmp_path, b"whole")

    search(tmp_path, monkeypatch)

    assert (False, True) == (torn.exists(), whole.exists())
    assert "had torn them: 1" in caplog.text


def test_old_file_in_a_changed_folder_is_removed_only_if_it_is_wrongly_empty(tmp_path, monkeypatch):
    emptied = write_block(tmp_path, b"data", stored=b"")
    altered, empty = write_block(tmp_path, b"other", stored=b"othes"), write_block(tmp_path, b"")

    search(tmp_path, monkeypatch, synced_s=HOUR_S, written_s=HOUR_S, now_s=HOUR_S)

    assert [False, True, True] == [path.exists() for path in (emptied, altered, empty)]


@pytest.mark.parametrize(
    "times_s",
    [(HOUR_S, 0, 2 * HOUR_S), (HOUR_S, HOUR_S, 0), (30, 30, 30)],
    ids=["before the last write", "since the last write", "a small step"],
)
def test_step_back_of_the_clock_hides_no_torn_file(tmp_path, monkeypatch, times_s):
    torn = write_block(tmp_path, b"data", stored=b"da")

    search(tmp_path, monkeypatch, synced_s=times_s[0], written_s=times_s[1], now_s=times_s[2])

    assert not torn.exists()


def test_file_that_got_its_name_long_after_its_data_is_new(tmp_path, monkeypatch):
    os.utime(torn := write_block(tmp_path, b"data", stored=b"da"), (1000, 1000))

    search(tmp_path, monkeypatch)

    assert not torn.exists()


def test_file_that_cannot_be_checked_stays(tmp_path, monkeypatch, caplog):
    unknown = write_block(tmp_path, b"data", multihash=b"\x7f\x20" + bytes(32))
    strangers = [unknown.with_name(name) for name in ("notes.txt", "1.data", "ä.data", ".data")]
    strangers.append(write_block(tmp_path, b"damaged").with_suffix(".damaged"))
    for path in strangers:
        path.write_text("")
    (unreadable := write_block(tmp_path, b"folder")).unlink()
    unreadable.mkdir()

    search(tmp_path, monkeypatch)

    assert all(path.exists() for path in (unknown, unreadable, *strangers))
    assert not [record for record in caplog.records if record.levelname == "WARNING"]


@pytest.mark.linux
def test_file_is_read_from_the_disk_and_not_from_the_cache(tmp_path, monkeypatch):
    path = write_block(tmp_path, b"data")
    monkeypatch.setattr(os, "posix_fadvise", lambda *_: path.write_bytes(b"disk"))

    search(tmp_path, monkeypatch)

    assert not path.exists()


async def test_stop_of_the_peer_ends_the_search(tmp_path):
    def stop_and_search():
        trio.from_thread.run_sync(stop.cancel)
        remove_torn_blocks(tmp_path)

    torn = write_block(tmp_path, b"data", stored=b"")
    (tmp_path / MARK_NAME).touch()

    with trio.CancelScope() as stop:
        await trio.to_thread.run_sync(stop_and_search)

    assert stop.cancelled_caught
    assert torn.exists()


def test_folder_that_cannot_be_listed_keeps_no_other_from_the_search(tmp_path, monkeypatch, caplog):
    def scandir(path, real=os.scandir):
        if path == unlisted.parent:
            raise OSError(errno.EIO, "Input/output error")
        return real(path)

    unlisted, torn = write_block(tmp_path, b"other"), write_block(tmp_path, b"data", stored=b"")
    monkeypatch.setattr(os, "scandir", scandir)

    search(tmp_path, monkeypatch)

    assert not torn.exists()
    assert f"cannot look for torn files in {unlisted.parent}" in caplog.text


@pytest.mark.parametrize("number", [errno.EACCES, errno.EMFILE, errno.ENOENT])
def test_search_fails_if_it_misses_a_folder_that_kubo_may_read_later(tmp_path, monkeypatch, number):
    def scandir(path, real=os.scandir):
        if path == torn.parent:
            raise OSError(number, "cured later")
        return real(path)

    torn = write_block(tmp_path, b"data", stored=b"")
    monkeypatch.setattr(os, "scandir", scandir)

    with pytest.raises(OSError, match="cured later"):
        search(tmp_path, monkeypatch)


def test_search_fails_if_it_misses_a_file_that_kubo_may_read_later(tmp_path, monkeypatch):
    write_block(tmp_path, b"data", stored=b"")
    monkeypatch.setattr(torn_blocks, "_read_from_disk", Mock(side_effect=OSError(errno.EMFILE, "")))

    with pytest.raises(OSError):
        search(tmp_path, monkeypatch)


def test_new_file_on_a_bad_sector_stays_and_is_reported(tmp_path, monkeypatch, caplog):
    path = write_block(tmp_path, b"data")
    monkeypatch.setattr(torn_blocks, "_read_from_disk", Mock(side_effect=OSError(errno.EIO, "")))

    search(tmp_path, monkeypatch)

    assert (True, True) == (path.exists(), "cannot be read: 1" in caplog.text)


def test_search_fails_if_the_disk_is_unmounted_before_it_has_listed_the_folders(
    tmp_path, monkeypatch
):
    def unmount_and_list(repository, real=torn_blocks.changed_shards):
        (repository / "blocks").rename(repository / "real")
        (repository / "blocks").mkdir()
        return real(repository)

    write_block(tmp_path, b"data", stored=b"")
    monkeypatch.setattr(torn_blocks, "changed_shards", unmount_and_list)

    with pytest.raises(OSError, match="unmounted during the search"):
        search(tmp_path, monkeypatch)


def test_lost_and_found_of_a_mount_point_is_not_searched(tmp_path, monkeypatch):
    found = write_block(tmp_path, b"data", stored=b"")
    folder = found.parent.rename(tmp_path / "blocks/lost+found")

    search(tmp_path, monkeypatch)

    assert (folder / found.name).exists()


def test_block_is_removed_by_the_name_that_kubo_gives_it(tmp_path):
    name = "blocks/X3/CIQFTFEEHEDF6KLBT32BFAGLXEZL4UWFNWM4LFTLMXQBCERZ6CMLX3Y.data"
    empty_folder = b"\x0a\x02\x08\x01"
    assert tmp_path / name == write_block(tmp_path, empty_folder)

    remove_block_file(tmp_path, raw_sha256_cid(empty_folder)[2:])

    assert not (tmp_path / name).exists()
