"""The cut loses what a power failure loses. Otherwise the tests of the members would prove nothing."""

import json
import math
import os
import re

import pytest

from node.kubo.commands import sync_path
from node.kubo.synced_shards import RECORD_NAME, _entries, _observe, changed_shards
from tests.support.long_cases import first_in_ci
from tests.system.power.disk import BTRFS, EMPTY_FILES, WRONG_BYTES, XFS, Kind, open_disk

pytestmark = [pytest.mark.linux, pytest.mark.root]

_DATA = b"data" * 2000


def test_cut_keeps_a_synced_file_and_loses_a_later_one(tmp_path, kind):
    with open_disk(tmp_path / "disk", kind) as disk:
        with (disk.folder / "synced").open("wb", 0) as file:
            file.write(_DATA)
            os.fsync(file.fileno())
        (disk.folder / "later").write_bytes(_DATA)

        disk.cut_power()

        assert _DATA == (disk.folder / "synced").read_bytes()
        assert not (disk.folder / "later").exists()


@pytest.mark.parametrize(
    ("kind", "left"),
    first_in_ci(
        2, [(EMPTY_FILES, b""), (WRONG_BYTES, bytes(len(_DATA))), (XFS, b""), (BTRFS, b"")]
    ),
    ids=["empty", "wrong bytes", "XFS", "Btrfs"],
)
def test_unsynced_file_is_torn_if_another_sync_has_committed_the_journal(tmp_path, kind, left):
    with open_disk(tmp_path / "disk", kind) as disk:
        (disk.folder / "file").write_bytes(_DATA)
        disk.commit_journal()

        disk.cut_power()

        assert left == (disk.folder / "file").read_bytes()


@pytest.mark.parametrize(
    ("kind", "entry"),
    [
        (Kind("ext4", creation=("-I", "256")), r"\d+ \d+ \w{16}"),
        (Kind("ext4", creation=("-I", "256", "-O", "fast_commit")), r"\d+ \d+ \w{16}"),
        (Kind("ext4", creation=("-I", "128")), ""),
        (Kind("ext4", creation=("-I", "256", "-O", "^has_journal")), r"\d+ \d+ \w{16}"),
        pytest.param(XFS, r"\d+ \d+ -", marks=pytest.mark.long),
        pytest.param(BTRFS, r"\d+ \d+ \w{16}", marks=pytest.mark.long),
    ],
    ids=["ext4", "fast commit", "whole seconds", "no journal", "XFS", "Btrfs"],
)
def test_ctime_suffices_only_where_it_shows_each_new_block(tmp_path, kind, entry):
    with open_disk(tmp_path / "disk", kind) as disk:
        (disk.folder / "AA").mkdir()

        entries = dict(_entries(disk.folder, _observe(disk.folder), math.inf))

    assert re.fullmatch(entry, entries.get("AA", ""))


@pytest.mark.long
def test_torn_file_that_the_log_of_btrfs_brings_back_is_noticed(tmp_path):
    """The fsync log of Btrfs records a rename out of a new folder, but not the target folder's new ctime."""
    with open_disk(tmp_path / "disk", BTRFS) as disk:
        blocks = disk.folder / "blocks"
        (shard := blocks / "AA").mkdir(parents=True)
        disk.sync()
        record = dict(_entries(blocks, _observe(blocks), math.inf))
        (disk.folder / RECORD_NAME).write_text(json.dumps(record))
        disk.sync()
        (blocks / ".temp").mkdir()
        for name, target in (("size", blocks / "size"), ("torn", shard / "torn")):
            (temporary := blocks / ".temp" / name).write_bytes(_DATA)
            if name == "size":
                sync_path(temporary)
            temporary.rename(target)
        sync_path(blocks / "size")
        (disk.folder / "log").write_bytes(_DATA)
        sync_path(disk.folder / "log")

        disk.cut_power()

        assert b"" == (shard / "torn").read_bytes()
        assert [shard] == changed_shards(disk.folder)
