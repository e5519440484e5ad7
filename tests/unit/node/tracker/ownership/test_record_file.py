"""Whichever page of the record is damaged, the peer pins and unpins again, and does no harm meanwhile."""

import shutil
import sqlite3
from contextlib import asynccontextmanager, closing
from copy import copy
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from node.api.store import AsyncContentStore
from node.ipfs.store import StoreConnector
from node.pinset.database import DatabaseDamaged
from node.tracker.interface import TrackerStatus
from node.tracker.ownership import record_file
from node.tracker.ownership.pin_record import PinRecord
from pinstate.cid import cid_text, parse_cid
from pinstate.pin import PinMode
from raft_over_libp2p.errors import StorageError
from raft_over_libp2p.storage.filesystem import RealFileSystem
from tests.support.kubo.model import KuboPin
from tests.support.kubo.stocked import StockedKubo, stocked_kubo
from tests.support.node.sqlite_damage import SEEDS, Damage, damages, shrink_pages
from tests.support.node.tracker_rig import OWN, cid, pin, recorded, running

PINS = [pin(name) for name in ("whole", "rotten", "old")]
KEPT = {cid(name) for name in ("whole", "rotten", "leftover", "operator's")}


class Store(AsyncContentStore):
    """A content store that keeps its pins in a ``StockedKubo``, so that tests can read them there."""

    def __init__(self, fake: StockedKubo) -> None:
        self._fake = fake

    async def pin(self, cid: str) -> None:
        self._fake.pins[parse_cid(cid)] = KuboPin("recursive")

    async def unpin(self, cid: str) -> None:
        del self._fake.pins[parse_cid(cid)]

    async def list(self):
        return [*map(cid_text, self._fake.pins)]

    async def free_bytes(self) -> int:
        return 2**30

    async def verify(self, cid: str) -> bool:
        return parse_cid(cid) not in self._fake.torn


@pytest.fixture(params=["daemon", "store"])
def _keeper(request, monkeypatch) -> None:
    """Give the tracker an IPFS daemon or a store, in which only the torn copies are damaged."""

    @asynccontextmanager
    async def open_keeper():
        async with stocked_kubo() as (fake, client), trio.open_nursery() as calls:
            store = StoreConnector(client._http, client._config, Store(fake), OWN, calls)
            yield fake, store if request.param == "store" else client

    monkeypatch.setattr("tests.support.node.tracker_rig.stocked_kubo", open_keeper)


async def make_record(folder: Path) -> StockedKubo:
    async with running(folder, *PINS, pin("leftover")) as peer:
        await peer.until_idle()
        peer.ipfs.pins[cid("operator's")] = peer.ipfs.pins[cid("whole")]
        peer.ipfs.torn.add(cid("rotten"))
        await peer.tracker.verify([cid("rotten")], max_age_s=0, wait_s=5, heals=False)
        assert TrackerStatus.PIN_ERROR is await peer.status("rotten")
        await peer.tracker.tables.record.leave(cid("leftover"))
    return peer.ipfs


def fill_all_tables(path: Path) -> None:
    """Add 150 rows to each table with a key. The others hold one row."""
    with closing(sqlite3.connect(path)) as record, record:
        for (table,) in record.execute("SELECT name FROM sqlite_master WHERE type = 'table'"):
            columns = record.execute(f"PRAGMA table_info({table})").fetchall()
            is_empty = not record.execute(f"SELECT 1 FROM {table}").fetchall()  # noqa: S608
            for n in range(150 if any(is_key for *_, is_key in columns) else is_empty):
                values = {"BLOB": cid((table, n)), "TEXT": ""}
                row = [values.get(kind, -n) for _, _, kind, *_ in columns]
                record.execute(f"INSERT INTO {table} VALUES ({','.join('?' * len(row))})", row)  # noqa: S608


def copy_of(ipfs: StockedKubo) -> SimpleNamespace:
    names = "pins", "id", "torn"
    return SimpleNamespace(**{name: copy(getattr(ipfs, name)) for name in names})


async def use(folder: Path, ipfs) -> None:
    async with running(folder, *PINS, ipfs=ipfs) as peer:

        async def until(name: str, status: TrackerStatus) -> None:
            with trio.fail_after(60):
                while True:
                    assert TrackerStatus.PINNED is not await peer.status("rotten")
                    assert ipfs.pins.keys() >= KEPT
                    if await peer.status(name) is status:
                        return
                    await trio.sleep(0.5)

        peer.consensus.pin(pin("new"))
        for name in "new", "whole", "old":
            await until(name, TrackerStatus.PINNED)
        await until("rotten", TrackerStatus.PIN_ERROR)
        peer.consensus.unpin(pin("new"), pin("old"))
        for name in "new", "old":
            await until(name, TrackerStatus.UNPINNED)
            if "adopt=True, and then unpin it" in (await peer.tracker.status(cid(name))).error:
                async with peer.tracker.owned_pins.adopting(pin(name), float("inf")) as adopt:
                    peer.consensus.pin(pin(name))
                    await adopt()
                peer.consensus.unpin(pin(name))
                await until(name, TrackerStatus.UNPINNED)
        assert KEPT == ipfs.pins.keys()


@pytest.mark.slow
@pytest.mark.timeout(180)
@pytest.mark.usefixtures("_keeper")
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(
    ("_keeper", "finder"),
    [
        ("daemon", "start"),
        ("store", "running peer"),
        pytest.param("store", "start", marks=pytest.mark.long),
        pytest.param("daemon", "running peer", marks=pytest.mark.long),
    ],
    indirect=["_keeper"],
)
async def test_damaged_page_of_the_record_is_cured(
    tmp_path, autojump_clock, monkeypatch, finder, seed
) -> None:
    path = tmp_path / "intact/pinned"
    intact = await make_record(path.parent)
    fill_all_tables(path)
    shrink_pages(path)
    cases = damages(path, seed)
    assert {"root", "inner", "leaf"} == {damage.level for damage in cases}
    assert not record_file._damage_of(path)
    if finder != "start":  # Only the check of a start notices every changed bit.
        monkeypatch.setattr(record_file, "_damage_of", lambda _: "")
        cases = [damage for damage in cases if damage.kind != "bit"]
        cases = cases if seed else cases[::4]  # The long seeds try all.

    for number, damage in enumerate(cases):
        print(damage)  # noqa: T201 - pytest shows it after a failure
        folder, ipfs = shutil.copytree(path.parent, tmp_path / str(number)), copy_of(intact)
        damage.apply(folder / path.name)
        try:
            await use(folder, ipfs)
        except* DatabaseDamaged:
            assert finder != "start" or "forgotten" in damage.tree or damage.tree == "scrub_stored"
            await use(folder, ipfs)


def offset_in(path: Path, table: str, text: bytes = b"") -> int:
    """Return where ``text`` is in the root page of ``table``."""
    with closing(sqlite3.connect(path)) as record:
        [(root,)] = record.execute("SELECT rootpage FROM sqlite_master WHERE name = ?", (table,))
    return path.read_bytes().index(text, (root - 1) * 4096)


def flip(path: Path, offset: int, bit: int = 1) -> None:
    Damage("", "", "bit", offset, bytes([path.read_bytes()[offset] ^ bit])).apply(path)


SILENT = {
    "mark": lambda path: flip(path, offset_in(path, "damaged", cid("rotten")) + 20),
    "leftover": lambda path: flip(path, offset_in(path, "pins", cid("leftover")) + 36),
    "borrowed": lambda path: flip(path, offset_in(path, "borrowed", cid("operator's")) + 20),
    "trigger": lambda path: flip(path, path.read_bytes().index(b"SET pins = pins + 1") + 4),
    "write version": lambda path: flip(path, 18),
    "empty file": lambda path: path.write_bytes(b""),
}


@pytest.mark.slow
@pytest.mark.usefixtures("_keeper")
@pytest.mark.parametrize("change", SILENT.values(), ids=SILENT)
async def test_damage_that_leaves_valid_pages_is_cured(tmp_path, autojump_clock, change) -> None:
    ipfs = await make_record(tmp_path)
    with closing(sqlite3.connect(tmp_path / "pinned")) as record:  # History 2 is one bit from 3.
        record.execute("INSERT INTO borrowed VALUES (?)", (cid("operator's"),))
        record.executescript(
            "UPDATE history SET number = 3; UPDATE pins SET history = 2 + (history > 0); VACUUM"
        )
    change(tmp_path / "pinned")

    await use(tmp_path, ipfs)

    assert (tmp_path / "pinned.damaged").exists()


@pytest.mark.parametrize("renames", [0, 1, 2])
async def test_interrupted_replacement_keeps_the_entries_and_the_doubt(
    tmp_path, monkeypatch, renames
) -> None:
    path, replace, done = tmp_path / "record", Path.replace, []

    def rename(source: Path, target: Path) -> None:
        if len(done) < renames:
            done.append(replace(source, target))
        if len(done) == renames:
            raise OSError("killed")

    with PinRecord.open(path) as record:
        await record.adopt(cid("a"), PinMode.RECURSIVE, "mine", is_upload=False)
        entry = record.get(cid("a"))
    flip(path, offset_in(path, "damaged"))
    with monkeypatch.context() as patch:
        patch.setattr(Path, "replace", rename)
        with pytest.raises(StorageError, match="killed"), PinRecord.open(path):
            pass

    with PinRecord.open(path) as record:
        assert ({cid("a")}, entry) == (recorded(record), record.get(cid("a")))
        assert record.has_lost_marks
        await record.end_lost_marks()
    with PinRecord.open(path) as record:
        assert not record.has_lost_marks


def test_removal_of_the_old_log_is_synced_before_the_new_record_gets_its_name(
    tmp_path, monkeypatch
) -> None:
    """Otherwise a power failure could leave the old write-ahead log beside the new record."""
    synced = []

    def note_names(_self, folder: str) -> None:
        synced.append({file.name for file in Path(folder).iterdir()})

    for name in "record.new", "record-wal":  # A kill during a replacement leaves these files.
        (tmp_path / name).touch()
    monkeypatch.setattr(RealFileSystem, "sync_directory", note_names)

    record_file.replace_if_damaged(tmp_path / "record")

    assert {"record.new"} in synced


async def test_new_record_is_one_synced_file_before_it_is_closed(tmp_path, monkeypatch) -> None:
    """SQLite reports no error if it fails to merge a write-ahead log while it closes a file."""
    levels = []

    class CopiedBeforeClose(sqlite3.Connection):
        def close(self) -> None:
            levels.extend(self.execute("PRAGMA synchronous").fetchone())
            shutil.copy(tmp_path / "record.new", tmp_path / "copy")
            super().close()

    with PinRecord.open(path := tmp_path / "record", inline=True) as record:
        await record.add_found([cid("a")])
    record_file.condemn(path)
    with monkeypatch.context() as patch:
        patch.setattr(sqlite3, "connect", partial(sqlite3.connect, factory=CopiedBeforeClose))
        record_file.replace_if_damaged(path)

    assert [2] == levels, "SQLite reports synchronous = FULL as 2"
    with PinRecord.open(tmp_path / "copy", inline=True) as record:
        assert ({cid("a")}, True) == (recorded(record), record.has_lost_marks)


def limit_pages(patch: pytest.MonkeyPatch, pages: int) -> None:
    """Make SQLite report a full disk when a file would grow beyond ``pages``."""
    connect = sqlite3.connect

    def limited(database, **options) -> sqlite3.Connection:
        connection = connect(database, **options)
        if database != ":memory:":
            connection.executescript(f"PRAGMA max_page_count = {pages}; PRAGMA cache_size = 5")
        return connection

    patch.setattr(sqlite3, "connect", limited)


@pytest.mark.slow
@pytest.mark.parametrize("is_foreseen", [True, False])
async def test_mirrors_wait_for_a_start_with_room(tmp_path, monkeypatch, is_foreseen) -> None:
    path, mirror = tmp_path / "record", "SELECT 1 FROM sqlite_master WHERE name = 'pins_mirror'"
    with PinRecord.open(path) as record:
        await record.add_found([cid(n) for n in range(5000)])
    with closing(sqlite3.connect(path)) as old:
        old.executescript("DROP INDEX pins_mirror; DROP TABLE recheck; VACUUM")

    with monkeypatch.context() as patch:
        if is_foreseen:
            patch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=40 * 4096))
        else:
            limit_pages(patch, path.stat().st_size // 4096 + 40)
        with PinRecord.open(path) as record:
            assert (tmp_path / "record-wal").stat().st_size < 10 * 4096
            await record.remove(cid(0))
            assert [] == record.read(mirror) == record.read("SELECT * FROM recheck")

    with PinRecord.open(path) as record:
        assert (4999, False) == (len(recorded(record)), record.has_lost_marks)
        assert record.read(mirror)


@pytest.mark.parametrize("has_header", [False, True])
def test_interrupted_first_start_is_no_damage(tmp_path, monkeypatch, has_header) -> None:
    path = tmp_path / "record"
    with monkeypatch.context() as patch:
        if has_header:
            limit_pages(patch, 1)
        else:
            patch.setattr(sqlite3, "connect", Mock(side_effect=OSError("killed")))
        with pytest.raises(StorageError, match=r"killed|full"), PinRecord.open(path):
            pass

    with PinRecord.open(path) as record:
        assert not record.has_lost_marks
    assert ([path], 0o600) == (list(tmp_path.iterdir()), path.stat().st_mode & 0o777)
