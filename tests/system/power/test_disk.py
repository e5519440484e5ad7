"""The cut loses what a power failure loses. Otherwise the tests of the members would prove nothing."""

import os

import pytest

from tests.system.power.disk import EMPTY_FILES, WRONG_BYTES, open_disk

pytestmark = [pytest.mark.linux, pytest.mark.root]

_DATA = b"data" * 2000


def test_cut_keeps_a_synced_file_and_loses_a_later_one(tmp_path):
    with open_disk(tmp_path / "disk") as disk:
        with (disk.folder / "synced").open("wb", 0) as file:
            file.write(_DATA)
            os.fsync(file.fileno())
        (disk.folder / "later").write_bytes(_DATA)

        disk.cut_power()

        assert _DATA == (disk.folder / "synced").read_bytes()
        assert not (disk.folder / "later").exists()


@pytest.mark.parametrize(
    ("options", "left"),
    [(EMPTY_FILES, b""), (WRONG_BYTES, bytes(len(_DATA)))],
    ids=["empty", "wrong bytes"],
)
def test_unsynced_file_is_torn_if_another_sync_has_committed_the_journal(tmp_path, options, left):
    with open_disk(tmp_path / "disk", options) as disk:
        (disk.folder / "file").write_bytes(_DATA)
        disk.commit_journal()

        disk.cut_power()

        assert left == (disk.folder / "file").read_bytes()
