"""The indexes of a snapshot are built while the peer writes, and no search sees them unfinished."""

import shutil
from contextlib import closing
from itertools import islice
from random import Random
from types import SimpleNamespace

import pytest
import trio

from node.pinset import backfill, limits
from node.pinset.backfill import Backfill, index_steps
from node.pinset.completion import Completion, IndexesUnfinished
from node.pinset.database import Database, DatabaseDamaged
from node.pinset.search import PinSearch
from pinstate.state import PinState
from raft_over_libp2p.errors import DiskFull
from tests.support.node.digests import read_head
from tests.support.node.world import a_world
from tests.unit.node.pinset.database_rig import PINS, alone, fill, hits_of
from tests.unit.node.pinset.entries import check_entries
from tests.unit.node.pinset.indexed_pinset import Pinset
from tests.unit.node.pinset.random_pins import HOLDERS, random_op


@pytest.fixture(autouse=True)
def _every_pinset_is_large(monkeypatch) -> None:
    monkeypatch.setattr(limits, "MAX_SMALL_PINS", 0)
    monkeypatch.setattr(limits, "BACKFILL_READ_PINS", 7)
    monkeypatch.setattr(limits, "BACKFILL_WRITE_ENTRIES", 20)
    monkeypatch.setattr(limits, "BACKFILL_PAUSE_S", 1)


def steps_of(database):
    return closing(index_steps(database, lambda: None))


def build_during_writes(seed: int, folder) -> None:
    rng = Random(seed)
    first = PinState().apply([random_op(rng) for _ in range(150)])
    with closing(Pinset(folder, first.list())) as pinset:
        for most_steps in (rng.randrange(14), None):  # The first attempt is given up.
            assert not pinset.database.is_indexed
            with steps_of(pinset.database) as steps:
                for _ in islice(steps, most_steps):
                    pinset.apply(*[random_op(rng) for _ in range(rng.randrange(4))])
                    pinset.writer.write(pinset.writer.added_steps)
        check_entries(pinset.database)
        pinset.apply(*[random_op(rng) for _ in range(20)])
        pinset.writer.write(pinset.writer.added_steps)
        check_entries(pinset.database)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_indexes_that_are_built_during_writes_have_exactly_the_pins(seed, tmp_path) -> None:
    build_during_writes(seed, tmp_path)


def test_a_backfill_that_ignores_replaced_pins_is_caught(tmp_path, monkeypatch) -> None:
    faulty = backfill._COPY.replace("AND created NOT IN main.outdated", "")
    monkeypatch.setattr(backfill, "_COPY", faulty)
    with pytest.raises(AssertionError, match="an index is wrong"):
        build_during_writes(0, tmp_path)


@pytest.mark.slow
def test_a_file_has_the_format_of_0_3_only_with_all_its_entries(tmp_path) -> None:
    """Each copy is the folder after a kill."""
    copies = []
    with closing(Pinset(tmp_path / "peer", PINS)) as pinset:
        created = pinset.database.read("SELECT cid, created FROM pins")
        with steps_of(pinset.database) as steps:
            for n, _ in enumerate(islice(steps, 0, None, 3)):
                copies.append(shutil.copytree(tmp_path / "peer", tmp_path / str(n)))
    for copy in copies:
        path = next(copy.glob("*.sqlite"))
        assert read_head(path)["format"] != 1
        with closing(Database(path)) as database, steps_of(database) as steps:
            list(steps)
            check_entries(database)
            assert database.read("SELECT cid, created FROM pins") == created
        assert read_head(path)["format"] == 1
        assert list(copy.iterdir()) == [path]


def test_a_small_pinset_has_its_indexes_at_once(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(limits, "MAX_SMALL_PINS", len(PINS))
    with closing(Pinset(tmp_path, PINS)) as pinset:
        assert pinset.database.is_indexed
        check_entries(pinset.database)


@pytest.mark.slow
@pytest.mark.parametrize("schema", ["main", "scratch"])
def test_a_full_disk_is_no_damage_and_stops_no_writer(schema, tmp_path, monkeypatch) -> None:
    pins = [pin.replace(metadata={str(n): "" for n in range(20)}) for pin in PINS]
    with closing(Pinset(tmp_path, pins)) as pinset:
        with monkeypatch.context() as full:
            full.setattr(backfill, "_SETUP", f"{backfill._SETUP} PRAGMA {schema}.max_page_count=1")
            with pytest.raises(DiskFull), steps_of(pinset.database) as steps:
                list(steps)
        assert not list(tmp_path.glob("*.entries"))
        pinset.apply(random_op(Random(0)))
        pinset.writer.write(pinset.writer.added_steps)
        with steps_of(pinset.database) as steps:
            list(steps)
        check_entries(pinset.database)


def test_a_damaged_pin_ends_the_backfill(tmp_path) -> None:
    with closing(Pinset(tmp_path, PINS)) as pinset:
        pinset.database.read("UPDATE pins SET crc = 0 WHERE cid = ?", PINS[3].cid)
        with pytest.raises(DatabaseDamaged), steps_of(pinset.database) as steps:
            list(steps)


def test_a_sort_that_is_stopped_is_no_damage(tmp_path, monkeypatch) -> None:
    def stop() -> None:
        raise TimeoutError

    monkeypatch.setattr(limits, "STEPS_BETWEEN_CHECKS", 10)
    with closing(Pinset(tmp_path, PINS)) as pinset:
        with pytest.raises(TimeoutError):
            list(index_steps(pinset.database, stop))
        assert not pinset.database.damage


@pytest.mark.slow
async def test_a_search_waits_for_the_newer_of_two_snapshots(tmp_path, monkeypatch) -> None:
    """This one uses threads."""
    monkeypatch.setattr(limits, "BACKFILL_PAUSE_S", 0.001)
    with closing(Pinset(tmp_path, PINS)) as old, closing(Pinset(tmp_path, PINS[1:])) as new:
        completion = Completion()
        filling = Backfill(completion, is_inline=False)
        filling.turn_to(old.database)
        async with trio.open_nursery() as running:
            running.start_soon(filling.run)
            while filling.busy is None:
                await trio.lowlevel.checkpoint()
            filling.turn_to(new.database)
            await completion.wait()
            running.cancel_scope.cancel()
        assert not old.database.is_indexed
        check_entries(new.database)
        assert not list(tmp_path.glob("*.entries"))


@pytest.mark.slow
async def test_a_peer_serves_by_cid_while_its_searches_wait(tmp_path, autojump_clock) -> None:
    async with a_world() as world:
        await fill(world, tmp_path / "first")
        async with alone(world, tmp_path / "second") as peer:
            await peer.ready()
            await peer.log_unpin(PINS[0])
            assert peer.state() == PinState(PINS[1:])
            created_ms = (await peer.index.get(PINS[1].cid)).created_ms
            with pytest.raises(IndexesUnfinished, match="still building"):
                peer.index.check_complete()
            for call in (
                lambda: hits_of(peer),
                lambda: peer.index.count(PinSearch(holder=HOLDERS[0])),
                peer.index.allocated_peers,
            ):
                with pytest.raises(trio.TooSlowError), trio.fail_after(1):
                    await call()
        async with alone(world, tmp_path / "second") as peer:  # The restart goes on with the file.
            assert not peer.index.completion.is_complete
            hits = await hits_of(peer)
            assert PinState(hit.pin for hit in hits) == PinState(PINS[1:])
            assert (PINS[1].cid, created_ms) in [(hit.pin.cid, hit.created_ms) for hit in hits]


@pytest.mark.slow
async def test_without_space_a_search_fails_until_there_is_some(
    tmp_path, autojump_clock, monkeypatch, caplog
) -> None:
    async with a_world() as world:
        await fill(world, tmp_path / "first")
        disk = SimpleNamespace(total=10**9, free=10**6)
        monkeypatch.setattr(backfill, "shutil", SimpleNamespace(disk_usage=lambda _: disk))
        async with alone(world, tmp_path / "second") as peer:
            with pytest.raises(IndexesUnfinished, match="needs 64 MiB of free space"):
                await hits_of(peer)
            await peer.log_unpin(PINS[0])
            await trio.sleep(60)
            disk.free = 10**8
            await trio.sleep(limits.BACKFILL_RETRY_S)
            assert len(await hits_of(peer)) == len(PINS) - 1
    assert caplog.text.count("the search indexes are not built yet") == 1
