"""Where SQLite sorts, and how a peer's files are synced on macOS. A stand-in replaces F_FULLFSYNC."""

import errno
import fcntl
import os
import sqlite3
from contextlib import closing, suppress
from pathlib import Path

import pytest

from keys.identity import Identity
from node.cli.folder_owner import as_owner
from node.config import Folder
from node.maintenance.whole_file import write_whole_file
from node.pinset import connections, limits, loading
from node.tracker.ownership.pin_record import PinRecord
from pinstate.pin_protobuf import encode_pin
from raft_over_libp2p.errors import DurabilityLost
from raft_over_libp2p.storage.filesystem import RealFileSystem, replace_file
from tests.unit.node.maintenance.stopped_peer import pin

F_FULLFSYNC = 51


def stand_in(monkeypatch: pytest.MonkeyPatch, error: int = 0) -> list[int]:
    """Add F_FULLFSYNC to ``fcntl``, and return the inodes for which it is called."""
    synced: list[int] = []

    def control(descriptor: int, command: int) -> None:
        assert F_FULLFSYNC == command
        if error:
            raise OSError(error, os.strerror(error))
        synced.append(os.fstat(descriptor).st_ino)

    monkeypatch.setattr(fcntl, "F_FULLFSYNC", F_FULLFSYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", control)
    return synced


def test_own_files_and_their_names_get_a_full_sync(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced = stand_in(monkeypatch)
    Identity.generate().save(tmp_path / "key")
    write_whole_file(tmp_path / "export", [b"pins"])
    replace_file(RealFileSystem(), f"{tmp_path}/vote", b"vote")
    with closing(loading.load(tmp_path, [])) as database:
        names = ["key", ".", "export", ".", "vote", ".", database.path]
        assert [(tmp_path / name).stat().st_ino for name in names] == synced


def test_file_system_without_full_sync_is_usable_but_a_failed_sync_is_an_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stand_in(monkeypatch, errno.ENOTSUP)
    Identity.generate().save(tmp_path / "key")
    replace_file(RealFileSystem(), f"{tmp_path}/vote", b"vote")

    stand_in(monkeypatch, errno.EIO)
    with pytest.raises(OSError, match="Input/output"):
        Identity.generate().save(tmp_path / "other")
    with pytest.raises(DurabilityLost):
        replace_file(RealFileSystem(), f"{tmp_path}/vote", b"vote")


def test_each_connection_to_a_durable_database_asks_for_full_syncs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings: list[tuple[int]] = []
    connect = sqlite3.connect

    class Watched(sqlite3.Connection):
        def close(self) -> None:
            if self.execute("PRAGMA database_list").fetchone()[2]:
                settings.extend(self.execute("PRAGMA fullfsync"))
            super().close()

    monkeypatch.setattr(sqlite3, "connect", lambda *a, **k: connect(*a, **k, factory=Watched))
    loading.load(tmp_path, []).close()
    of_pinset = len(settings)
    record = PinRecord(tmp_path / "record", lambda: 0, inline=True)
    record._reader.close()
    record._writer.close()

    assert of_pinset > 2
    # The record has a reader, a writer, and a connection that creates its file.
    assert [(1,)] * (of_pinset + 3) == settings


def open_files_without_a_name() -> set[Path]:
    """SQLite deletes a temporary file when it has opened it. Recent releases use O_TMPFILE instead."""
    paths = set()
    for descriptor in Path("/proc/self/fd").iterdir():
        with suppress(OSError):
            paths.add(descriptor.readlink())
    return {path for path in paths if path.match("etilqs_*") or path.match("#* (deleted)")}


def places_of_sorts(folder: Path, monkeypatch: pytest.MonkeyPatch) -> set[Path]:
    """Build a database in ``folder``, and return where SQLite had temporary files meanwhile."""
    monkeypatch.setattr(limits, "SORT_KIB", 1)
    monkeypatch.setattr(limits, "STEPS_BETWEEN_CHECKS", 1000)
    places: set[Path] = set()
    chosen, earlier = temporary_folder(), open_files_without_a_name()

    def note_temporary_files() -> None:
        assert chosen == temporary_folder()  # The program and its other peers share this setting.
        places.update(path.parent for path in open_files_without_a_name() - earlier)

    pins = [pin(str(number), metadata={"long": "x" * 8000}) for number in range(300)]
    records = [(each.cid, encode_pin(each)) for each in pins]
    loading.load(folder, records, note_temporary_files).close()
    return places


def temporary_folder(assignment: str = "") -> list[tuple[str]]:
    with closing(sqlite3.connect(":memory:")) as connection:
        return connection.execute(f"PRAGMA temp_store_directory {assignment}").fetchall()


@pytest.fixture
def _no_place_is_chosen(monkeypatch: pytest.MonkeyPatch) -> None:
    if not Path("/proc/self/fd").is_dir():
        pytest.skip("lists the open files in /proc")
    monkeypatch.delenv("SQLITE_TMPDIR", raising=False)
    temporary_folder("= ''")  # A command in this process may have set it.


@pytest.mark.slow
@pytest.mark.usefixtures("_no_place_is_chosen")
def test_command_sorts_in_the_folder_of_the_peer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with as_owner(Folder(tmp_path)):
        assert {tmp_path} == places_of_sorts(tmp_path / "pinset", monkeypatch)


@pytest.mark.slow
@pytest.mark.usefixtures("_no_place_is_chosen")
def test_library_keeps_the_programs_temporary_folder_and_also_works_without_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    [place] = places_of_sorts(tmp_path, monkeypatch)
    assert tmp_path != place

    monkeypatch.delenv("TMPDIR", raising=False)
    monkeypatch.setattr(connections, "_TEMPORARY_FOLDERS", (str(tmp_path / "missing"),))
    assert set() == places_of_sorts(tmp_path, monkeypatch)
