"""When a disk counts as low or as full."""

import math
import os
import shutil
from types import SimpleNamespace

import pytest

from node.account.space import SpaceAccount
from node.space.disk_space import DiskSpace, content_disk, floor_bytes, slack_bytes
from node.work.task import TaskFailed

MIB = 2**20


def consensus_with(database: SimpleNamespace | None) -> SimpleNamespace:
    return SimpleNamespace(database=database, raft=SimpleNamespace(is_disk_full=False))


@pytest.fixture
def disks(monkeypatch) -> dict:
    """A fake of ``disk_usage``. A test maps each folder to its disk's size and free space, in MiB."""
    sizes = {}

    def disk_usage(folder):
        if folder not in sizes:
            raise FileNotFoundError(folder)
        total, free = (size * MIB for size in sizes[folder])
        return SimpleNamespace(total=total, used=total - free, free=free)

    monkeypatch.setattr(shutil, "disk_usage", disk_usage)
    return sizes


@pytest.mark.parametrize(
    ("total", "free", "database", "state"),
    [
        (10**6, 1100, 0, "ok"), (10**6, 1000, 0, "low"),
        (2000, 210, 0, "ok"), (2000, 190, 0, "low"),
        (200, 70, 0, "ok"), (200, 60, 0, "low"),
        (10**6, 5000, 5000, "low"), (200, 0, 0, "full"), (0, 0, 0, "ok"),
    ],
)  # fmt: skip
def test_fullest_disk_of_a_peer_decides(tmp_path, disks, total, free, database, state) -> None:
    disks |= {"roomy": (10**7, 10**6), tmp_path: (total, free)}
    with (tmp_path / "pinset.sqlite").open("wb") as file:
        file.truncate(database * MIB)

    disk = DiskSpace(None, ["roomy", "missing"])._measure(tmp_path / "pinset.sqlite")

    assert ("full" if disk.is_full else "low" if disk.is_low else "ok") == state
    assert disk.free_bytes == (free if total else 10**6) * MIB


@pytest.mark.parametrize(
    ("user", "reserved", "is_full"), [(0, 16, True), (0, 500, False), (1000, 500, True)]
)
def test_root_can_use_the_reserved_blocks_but_the_last(
    monkeypatch, user, reserved, is_full
) -> None:
    disk = SimpleNamespace(total=10**4 * MIB, used=(10**4 - reserved) * MIB, free=0)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: disk)
    monkeypatch.setattr("os.geteuid", lambda: user)

    assert is_full == DiskSpace(None, ["folder"])._measure(None).is_full


def test_disk_at_the_limit_stays_low(disks) -> None:
    space, lows = DiskSpace(None, ["folder"]), []
    for free in (201, 199, 201, 230):
        disks["folder"] = 2000, free
        space._measured = space._measure(None)
        lows.append(space._measured.is_low)

    assert lows == [False, True, True, False]


@pytest.mark.parametrize(("log", "database"), [(True, False), (False, True), (False, False)])
def test_failed_write_means_full_although_the_disk_shows_space(log, database) -> None:
    consensus = SimpleNamespace(
        raft=SimpleNamespace(is_disk_full=log), database=SimpleNamespace(is_disk_full=database)
    )

    assert DiskSpace(consensus, []).report().is_full == (log or database)


async def test_folder_that_cannot_be_measured_fails_the_task_and_hides_no_other(disks) -> None:
    consensus = consensus_with(None)
    space, disks["full"] = DiskSpace(consensus, ["missing", "full"]), (200, 0)

    with pytest.raises(TaskFailed, match="missing"):
        await space._check()
    assert space.report().is_full

    disks["missing"] = 200, 100
    await space._check()


@pytest.mark.parametrize(
    ("total", "pinset", "floor"), [(200, 0, 64), (5000, 0, 500), (10**7, 0, 1024), (200, 10, 84)]
)
def test_floor_suits_the_disk_and_the_pinset(total, pinset, floor) -> None:
    assert floor * MIB == floor_bytes(total * MIB, pinset * MIB)


@pytest.mark.parametrize(
    ("inodes", "free_inodes", "free"), [(9000, 8000, 150), (9000, 2048, 64), (0, 0, 150)]
)
def test_disk_is_at_its_floor_before_its_last_inodes(
    monkeypatch, inodes, free_inodes, free
) -> None:
    disk = SimpleNamespace(
        f_frsize=MIB, f_blocks=200, f_bavail=150, f_files=inodes, f_favail=free_inodes
    )
    monkeypatch.setattr("os.statvfs", lambda _: disk)

    assert (200 * MIB, free * MIB) == content_disk("repo")


@pytest.mark.parametrize(("folders", "files"), [(0, 0), (3, 40), (100, 2)])
def test_slack_covers_a_page_for_each_block_and_for_no_other_file(tmp_path, folders, files) -> None:
    assert 0 == slack_bytes(tmp_path)
    (tmp_path / "blocks").mkdir()
    (tmp_path / "blocks/SHARDING").touch()
    for folder in range(folders):
        (tmp_path / f"blocks/{folder}").mkdir()
        for file in range(files):
            (tmp_path / f"blocks/{folder}/{file}.data").touch()

    pages = slack_bytes(tmp_path) / os.statvfs(tmp_path).f_frsize

    assert folders * files <= pages <= 1.3 * folders * files


async def test_check_tells_the_slack_to_a_managed_kubo(tmp_path) -> None:
    (tmp_path / "blocks/AA").mkdir(parents=True)
    (tmp_path / "blocks/AA/block.data").touch()
    account = SpaceAccount(is_enforced=True)

    await DiskSpace(consensus_with(None), [], (tmp_path, account))._check()

    assert 0 < account.slack_bytes == slack_bytes(tmp_path)


async def test_slack_is_sampled_again_only_after_the_repository_has_changed(
    tmp_path, mock_clock
) -> None:
    account = SpaceAccount(is_enforced=True)
    space = DiskSpace(consensus_with(None), [], (tmp_path, account))
    await space._check()  # This sample fails, because the folder of blocks is missing.
    (tmp_path / "blocks/AA").mkdir(parents=True)
    samples = []

    for name in "abc":
        (tmp_path / f"blocks/AA/{name}.data").touch()
        if name == "c":
            account.note_size(1, 10**9)
        mock_clock.jump(60)
        await space._check()
        samples.append(account.slack_bytes)

    assert 0 < samples[0] == samples[1] < samples[2]


@pytest.mark.parametrize("has_sizes", [True, False])
async def test_measurement_tells_the_account_the_free_space_above_the_floor(
    tmp_path, monkeypatch, has_sizes
) -> None:
    total_bytes, free_bytes = 2**33 * has_sizes, 2**31 * has_sizes
    monkeypatch.setattr("node.space.disk_space.content_disk", lambda _: (total_bytes, free_bytes))
    (database := tmp_path / "pins.sqlite").write_bytes(bytes(1000))
    account = SpaceAccount(is_enforced=True)
    consensus = consensus_with(SimpleNamespace(path=database, is_disk_full=False))

    await DiskSpace(consensus, [], (tmp_path, account))._check()

    assert (2**31 - 2**33 // 10 - 2000 if has_sizes else math.inf) == account.above_floor_bytes
