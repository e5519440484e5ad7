"""The cut loses what a power failure loses. Otherwise the tests of the members would prove nothing."""

import math
import os
import re

import pytest

from node.kubo.synced_shards import _entries, _observe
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
    ("creation", "entry"),
    [("-I 256", r"\d+ \d+ -"), ("-I 128", ""), ("-I 256 -O ^has_journal", r"\d+ \d+ \w{16}")],
    ids=["default", "whole seconds", "no journal"],
)
def test_ctime_suffices_only_where_it_shows_each_new_block(tmp_path, creation, entry):
    with open_disk(tmp_path / "disk", Kind("ext4", creation=tuple(creation.split()))) as disk:
        (disk.folder / "AA").mkdir()

        entries = dict(_entries(disk.folder, _observe(disk.folder), math.inf))

    assert re.fullmatch(entry, entries.get("AA", ""))
