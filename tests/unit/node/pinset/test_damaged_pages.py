"""Whichever page of the pinset's database is damaged, the user gets all pins after at most one restart."""

import shutil
from contextlib import closing, suppress
from copy import deepcopy
from pathlib import Path

import pytest
import trio

from node.pinset import limits
from node.pinset.backfill import Backfill
from node.pinset.completion import IndexesUnfinished
from node.pinset.database import DatabaseDamaged
from node.pinset.loading import load
from node.pinset.scratch_tables import ScratchFailed, ScratchTables
from node.pinset.search import PinSearch
from node.pinset.stored_state import StoredPinState
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import RaftError
from tests.support.kubo.stocked import cid
from tests.support.node.sqlite_damage import SEEDS, Damage, damages, shrink_pages
from tests.support.node.tracker_rig import running
from tests.support.node.world import PEERS, a_world
from tests.unit.node.pinset.database_rig import alone, execute

pytestmark = pytest.mark.slow

PINS = [Pin.of(cid(n), name=f"pin {n:030}", timestamp=10**18) for n in range(150)]
SEARCHES = PinSearch(), PinSearch(name_prefix="pin"), PinSearch(holder=PEERS[0].multihash)


async def write(peer, pins) -> None:
    async def write_one(pin) -> None:
        with suppress(RaftError):  # The peer stops.
            await peer.log_pin(pin)

    async with trio.open_nursery() as nursery:
        for pin in pins:
            nursery.start_soon(write_one, pin)
    await trio.sleep(2)


async def fill_all_tables(world, folder, *, is_indexed: bool) -> None:
    async with alone(world, folder) as peer:
        await peer.ready()
        await write(peer, PINS)
    with pytest.MonkeyPatch.context() as patch:
        if not is_indexed:  # Only such a file has the table "outdated".
            shutil.rmtree(folder)
            patch.setattr(limits, "MAX_SMALL_PINS", 0)
            patch.setattr(Backfill, "run", staticmethod(trio.sleep_forever))
        async with alone(world, folder) as peer:
            await peer.ready()
            _keeps_replaced_rows = peer.state()
            await write(peer, PINS[:100])


async def read(peer, *, may_miss: bool = False) -> None:
    names = sorted(pin.name for pin in PINS)
    assert names == sorted(pin.name for pin in peer.state().list())
    assert all(pin.cid in peer.state() for pin in PINS)
    for search in SEARCHES:
        found = [hit.pin.name async for page in peer.index.find(search) for hit in page]
        assert may_miss or names == sorted(found)


async def use(world, folder, *, may_miss: bool = False, reads_first: bool = True) -> None:
    """List, search and replace all pins. With ``may_miss``, a search may lack pins before the writes."""
    async with alone(world, folder) as peer:
        try:
            await peer.ready()
            if reads_first:
                await read(peer, may_miss=may_miss)
            await write(peer, [pin.replace(timestamp=11 * 10**17) for pin in PINS])
            await read(peer)
        except DatabaseDamaged, IndexesUnfinished:
            await trio.sleep(5)
            pytest.fail("the peer goes on with a damaged database")


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(
    "file", ["small", "unindexed", pytest.param("large", marks=pytest.mark.long)]
)
async def test_damaged_page_of_the_pinset_is_cured(
    tmp_path, autojump_clock, monkeypatch, file, seed
) -> None:
    async with a_world() as world:
        await fill_all_tables(world, tmp_path / "intact", is_indexed=file != "unindexed")
        [path], disk = tmp_path.glob("intact/*.sqlite"), world.disks[PEERS[0]]
        shrink_pages(path)
        if file != "small":  # The start does not read it, so the running peer meets the damage.
            monkeypatch.setattr(limits, "MAX_VERIFIED_BYTES", 0)
        cases = damages(path, seed)
        assert {"root", "inner", "leaf"} == {damage.level for damage in cases}

        for number, damage in enumerate(cases):
            print(damage)  # noqa: T201 - pytest shows it after a failure
            folder = shutil.copytree(path.parent, tmp_path / str(number))
            world.disks[PEERS[0]] = deepcopy(disk)
            damage.apply(folder / path.name)
            try:
                may_miss = file != "small" and damage.kind == "bit"
                await use(world, folder, may_miss=may_miss, reads_first=(number + seed) % 2 == 0)
            except DatabaseDamaged:
                await use(world, folder)


@pytest.mark.parametrize(
    "change",
    [
        "UPDATE times SET cid = x'00'",
        "UPDATE terms SET created = created + 0.5",
        "UPDATE pins SET created = 'text'",
        "DELETE FROM terms",
    ],
)
async def test_wrong_index_of_a_large_file_is_noticed_where_it_is_met(
    tmp_path, autojump_clock, monkeypatch, change
) -> None:
    monkeypatch.setattr(limits, "MAX_VERIFIED_BYTES", 0)
    async with a_world() as world:
        await fill_all_tables(world, tmp_path, is_indexed=True)
        execute(tmp_path, change)

        with pytest.raises(DatabaseDamaged):
            await use(world, tmp_path, may_miss=change.startswith("DELETE"))
        await use(world, tmp_path)


async def test_file_that_a_changed_bit_makes_read_only_is_rebuilt(tmp_path, autojump_clock) -> None:
    async with a_world() as world:
        await fill_all_tables(world, tmp_path, is_indexed=True)
        [path] = tmp_path.glob("*.sqlite")
        Damage("sqlite_master", "root", "bit", 18, b"\3").apply(path)

        await use(world, tmp_path)

        assert not path.exists()


async def test_deleting_the_folder_cures_a_search(tmp_path, autojump_clock) -> None:
    async with a_world() as world:
        await fill_all_tables(world, tmp_path, is_indexed=True)
        execute(tmp_path, "DELETE FROM terms")

        shutil.rmtree(tmp_path)

        await use(world, tmp_path)


async def test_pin_that_damage_hides_is_not_unpinned(tmp_path, autojump_clock) -> None:
    async with running(tmp_path, *PINS[:3]) as before:
        await before.until_idle()
    with closing(load(tmp_path / "pinset", PinState(PINS[:3])._items())) as database:
        database.read("UPDATE pins SET born = 64 WHERE cid = (SELECT min(cid) FROM pins)")

        async with running(tmp_path, ipfs=before.ipfs) as peer:
            peer.consensus.pins = StoredPinState(database.newest())
            await trio.sleep(30)

            assert "it lacks pins" in peer.tracker.outage
            assert 3 == len(peer.ipfs.pinned)


def test_damaged_scratch_file_counts_as_lost(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(Path, "unlink", lambda _: None)
    with closing(ScratchTables("CREATE TABLE t (value)", tmp_path)) as tables:
        tables.write("INSERT INTO t VALUES (?)", [(bytes(1000),)] * 4000)
        [path] = tmp_path.iterdir()
        path.write_bytes(bytes(path.stat().st_size))

        with pytest.raises(ScratchFailed, match="malformed"):
            tables.read("SELECT * FROM t")
