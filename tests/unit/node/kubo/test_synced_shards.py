"""The search for torn files skips a folder only if a finished sync covers all its blocks."""

import inspect
import json
import os
import random
import shutil
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from node.kubo import durability as durability_module
from node.kubo import supervisor, synced_shards
from node.kubo.block_files import MARK_NAME
from node.kubo.durability import Durability
from node.kubo.synced_shards import (
    BUSY_S,
    IDLE_S,
    RECORD_NAME,
    SyncedShards,
    _is_ctime_enough,
    changed_shards,
)
from node.kubo.torn_blocks import remove_torn_blocks
from tests.support.long_cases import first_in_ci
from tests.unit.node.kubo.fakes import Files
from tests.unit.node.kubo.flatfs import write_block

CHECK_S = 2
"""How often the supervisor calls ``remember``."""
QUIET_S = 2 * IDLE_S + 3 * CHECK_S
"""After this time without a change, a folder is in the record."""


@pytest.fixture(autouse=True)
def _without_threads(monkeypatch):
    async def call(work, *arguments):
        with trio.CancelScope(shield=True):
            result = work(*arguments)
            return await result if inspect.isawaitable(result) else result

    monkeypatch.setattr(durability_module, "run_in_thread", call)
    monkeypatch.setattr(synced_shards, "run_in_thread", call)
    monkeypatch.setattr(synced_shards, "_is_ctime_enough", lambda _: True)


@asynccontextmanager
async def supervised(repository, files):
    """Run the syncs and the record. The block's end is a kill."""

    async def supervise():
        while durability.peer_syncs:
            await shards.remember(durability.sync_count)
            await trio.sleep(CHECK_S)

    durability = Durability()
    durability.begin(files)
    shards = SyncedShards(repository, durability.sync)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(durability.run)
        nursery.start_soon(supervise)
        yield
        nursery.cancel_scope.cancel()


async def record(repository):
    async with supervised(repository, Files()):
        await trio.sleep(QUIET_S)


def change_ctime(folder):
    """The kernel's clock has coarse ticks, and the test's clock does not wait for them."""
    before_ns = folder.stat().st_ctime_ns
    while folder.stat().st_ctime_ns == before_ns:
        os.utime(folder)


class Folder:
    """A shard folder on a file system whose clock has coarse ticks, and may be wrong."""

    def __init__(self, name):
        self.name, self.blocks, self.ctime_ns = name, [], 1

    def stat(self):
        return SimpleNamespace(st_ino=1, st_ctime_ns=self.ctime_ns)


@pytest.mark.parametrize("seed", first_in_ci(12, range(200)))
async def test_skipped_folder_has_only_durable_blocks_at_any_moment(
    tmp_path, autojump_clock, monkeypatch, seed
):
    """Ticks of whole seconds repeat after a step of the clock. Finer ones are then shifted."""
    dice, saved, skips = random.Random(seed), {}, []
    folders = [Folder(name) for name in ("AA", "BB", "CC")]
    has_whole_seconds, offset_ns = seed % 4 == 3, 10**15 + 7
    monkeypatch.setattr(synced_shards, "shard_folders", lambda _: folders)
    monkeypatch.setattr(synced_shards, "replace_private_file", saved.__setitem__)
    monkeypatch.setattr(synced_shards, "read_limited", lambda path: saved.get(path, ""))

    def write(files, folder):
        now_ns = int(trio.current_time()) * 10**9 + offset_ns
        folder.ctime_ns = now_ns - now_ns % 10**9 * has_whole_seconds
        folder.blocks.append(block := object())
        files.write(block)

    for _ in range(8):
        files = Files(lambda: dice.choice([0, 0.1, 0.1, 1, 10]))
        for (
            folder
        ) in folders:  # The search has run, and the first sync covers all that it has left.
            files.durable.update(folder.blocks)
        async with supervised(tmp_path, files):
            for _ in range(100):
                folder = dice.choice(folders)
                for _ in range(dice.choice([0, 0, 1, 3])):
                    if files.was_synced is None:
                        write(files, folder)
                    skipped = [each for each in folders if each not in changed_shards(tmp_path)]
                    assert all(files.durable.issuperset(each.blocks) for each in skipped)
                    skips += [each for each in skipped if each.blocks]
                    await trio.sleep(dice.random() / 2)
                await trio.sleep(dice.choice([0.1, 1, 3, 12]))
                files.fails |= dice.random() < 0.01
                if dice.random() < 0.2:
                    offset_ns += dice.randint(-15, 5) * 10**9 + dice.randrange(1, 10**5)

    assert has_whole_seconds != bool(skips)


async def test_search_leaves_an_unchanged_folder_to_the_scrub(tmp_path, autojump_clock):
    old, other = write_block(tmp_path, b"old", stored=b""), write_block(tmp_path, b"other")
    await record(tmp_path)
    torn, new = (write_block(tmp_path, data, stored=b"") for data in (b"other", b"new"))
    change_ctime(other.parent)
    (tmp_path / MARK_NAME).touch()

    remove_torn_blocks(tmp_path)

    assert [True, False, False] == [path.exists() for path in (old, torn, new)]


async def test_copy_of_a_folder_is_searched_even_with_the_same_ctime(
    tmp_path, autojump_clock, monkeypatch
):
    shard = write_block(tmp_path, b"data").parent
    await record(tmp_path)
    status = shard.stat()
    assert [] == changed_shards(tmp_path)

    copy = SimpleNamespace(st_ino=status.st_ino + 1, st_ctime_ns=status.st_ctime_ns)
    with monkeypatch.context() as patch:
        patch.setattr(Path, "stat", lambda _: copy)
        changed = changed_shards(tmp_path)

    assert [shard] == changed


@pytest.mark.parametrize("data", [b"data", b"other"], ids=["old name", "new name"])
async def test_name_that_reaches_the_disk_before_the_ctime_is_noticed(
    tmp_path, autojump_clock, monkeypatch, data
):
    shard = write_block(tmp_path, b"data").parent
    monkeypatch.setattr(synced_shards, "_is_ctime_enough", lambda _: False)
    monkeypatch.setattr(synced_shards, "_observe", lambda _: {shard.name: "1 1"})
    await record(tmp_path)
    assert [] == changed_shards(tmp_path)

    path = write_block(tmp_path, data, stored=b"")
    path.rename(shard / path.name)

    assert shard in changed_shards(tmp_path)


async def test_entry_without_a_hash_is_distrusted_and_replaced_where_the_ctime_is_not_enough(
    tmp_path, autojump_clock, monkeypatch
):
    shard = write_block(tmp_path, b"data").parent
    await record(tmp_path)
    monkeypatch.setattr(synced_shards, "_is_ctime_enough", lambda _: False)
    assert [shard] == changed_shards(tmp_path)

    await record(tmp_path)

    assert [] == changed_shards(tmp_path)


@pytest.mark.parametrize("file_system", ["xfs", "ext4", "btrfs", "unknown"])
def test_ctime_is_enough_only_on_xfs(tmp_path, monkeypatch, file_system):
    number = tmp_path.stat().st_dev
    (links := tmp_path / "sys/dev/block").mkdir(parents=True)
    (links / f"{os.major(number)}:{os.minor(number)}").symlink_to("../../devices/vda")
    (device := tmp_path / "sys/fs" / file_system / "vda").mkdir(parents=True)
    (device / "journal_task").write_text("123")
    monkeypatch.setattr(
        synced_shards, "Path", lambda root, *rest: tmp_path.joinpath(root[1:], *rest)
    )

    assert (file_system == "xfs") == _is_ctime_enough(tmp_path)


async def test_large_repository_is_recorded_in_steps(tmp_path, autojump_clock, monkeypatch):
    for data in (b"first", b"second", b"third"):
        write_block(tmp_path, data)
    with monkeypatch.context() as patch:
        patch.setattr(synced_shards, "attempts", lambda _: [None])
        async with supervised(tmp_path, Files()):
            await trio.sleep(IDLE_S + 1)
            assert 1 == len(json.loads((tmp_path / RECORD_NAME).read_text()))
            await trio.sleep(2 * IDLE_S)

    assert [] == changed_shards(tmp_path)


async def test_folder_is_recorded_again_after_a_garbage_collection(tmp_path, autojump_clock):
    path = write_block(tmp_path, b"data")
    async with supervised(tmp_path, Files()):
        await trio.sleep(QUIET_S)
        path.unlink()
        change_ctime(path.parent)
        assert [path.parent] == changed_shards(tmp_path)
        await trio.sleep(QUIET_S)

    assert [] == changed_shards(tmp_path)


@pytest.mark.parametrize(
    "damage",
    [
        lambda _: b"",
        lambda data: data[:-2],
        lambda data: bytes(len(data)),
        lambda _: b"[1]",
        lambda _: b"7",
        lambda _: b"[" * 100_000,
        lambda data: data + b" " * 2**25,
    ],
    ids=["empty", "cut off", "zeros", "list", "number", "nested", "huge"],
)
async def test_all_folders_are_searched_without_a_whole_record(tmp_path, autojump_clock, damage):
    shard, path = write_block(tmp_path, b"data").parent, tmp_path / RECORD_NAME
    await record(tmp_path)

    path.write_bytes(damage(path.read_bytes()))

    assert [shard] == changed_shards(tmp_path)


@pytest.mark.parametrize("cause", ["failed sync", "endless sync"])
async def test_folder_is_not_recorded_without_a_sync_that_can_be_trusted(
    tmp_path, autojump_clock, cause
):
    write_block(tmp_path, b"data")
    files = Files(lambda: 1000 if cause == "endless sync" else IDLE_S + 1)
    files.fails = cause == "failed sync"
    files.write("data")

    async with supervised(tmp_path, files):
        await trio.sleep(100)
        assert not (tmp_path / RECORD_NAME).exists()


@pytest.mark.parametrize("peer_syncs", [True, False])
async def test_supervisor_records_only_the_folders_that_it_syncs(
    autojump_clock, kubo, monkeypatch, peer_syncs
):
    shard = write_block(kubo.config.repository, b"data").parent
    if not peer_syncs:
        monkeypatch.setattr(supervisor, "open_block_files", Mock(return_value=None))
        kubo.prepared_for = kubo.files

    await kubo.run_until_power_fails(partial(trio.sleep, QUIET_S))

    assert ([] if peer_syncs else [shard]) == changed_shards(kubo.config.repository)


async def test_record_is_written_rarely_while_blocks_arrive_and_never_while_idle(
    tmp_path, autojump_clock, monkeypatch
):
    write = Mock(wraps=synced_shards.replace_private_file)
    monkeypatch.setattr(synced_shards, "replace_private_file", write)
    write_block(tmp_path, b"first")

    async with supervised(tmp_path, files := Files(lambda: 0.01)):
        for number in range(int(4 * BUSY_S) + 10):
            files.write(write_block(tmp_path, b"%d" % number))
            await trio.sleep(1)
        assert 3 <= write.call_count <= 4
        await trio.sleep(QUIET_S)
        write.reset_mock()
        await trio.sleep(BUSY_S)

    assert not write.called


async def test_record_is_written_once_the_disk_is_back(tmp_path, autojump_clock):
    async with supervised(tmp_path, Files()):
        await trio.sleep(QUIET_S)
        write_block(tmp_path, b"data")
        (tmp_path / RECORD_NAME).mkdir()  # Each write of the record fails.
        await trio.sleep(QUIET_S)
        shutil.rmtree(tmp_path / RECORD_NAME)
        await trio.sleep(QUIET_S)

    assert [] == changed_shards(tmp_path)
