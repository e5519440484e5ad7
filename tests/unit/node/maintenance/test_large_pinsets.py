"""The offline commands when a snapshot counts as large. The tests lower that limit to 0."""

import json
import tarfile
from dataclasses import replace
from pathlib import Path

import pytest

from node.maintenance.snapshot_file import archive_parts, open_snapshot
from pinstate.snapshot import read_records
from raft_over_libp2p import limits
from raft_over_libp2p.storage.filesystem import RealFileSystem
from raft_over_libp2p.storage.progress import snapshot_chunks
from tests.support.node.cli_runner import Run
from tests.unit.node.maintenance.restored_peer import GO_SNAPSHOT, Peer
from tests.unit.node.migration.go_folder import CLUSTER, look, make_go_peer


@pytest.fixture(autouse=True)
def _all_are_large(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SMALL_SNAPSHOT_BYTES", 0)
    monkeypatch.setattr(limits, "PROGRESS_INTERVAL_S", 0)


def fill_the_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(RealFileSystem, "free_bytes", lambda *_: limits.RESERVED_DISK_BYTES)


def newest_pins(peer: Peer) -> dict[bytes, bytes]:
    with peer.open() as stores:
        reader = stores.snapshots.open(stores.snapshots.list()[0])
        pins = dict(read_records(snapshot_chunks(reader, "reading")))
        reader.close()
    return pins


def recovery_of(peer: Peer, tmp_path: Path) -> list[str]:
    (tmp_path / "peers.json").write_text(json.dumps([{"id": peer.id, "address": peer.id}]))
    return ["recover-cluster", str(tmp_path / "peers.json"), "-c", str(peer.folder.path)]


def test_inspect_lists_the_same_pins_without_sorting_them(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    large = run("snapshot", "inspect", "--pins", str(GO_SNAPSHOT))
    monkeypatch.setattr(limits, "SMALL_SNAPSHOT_BYTES", limits.MIB)
    small = run("snapshot", "inspect", "--pins", str(GO_SNAPSHOT))

    assert len(large.out.splitlines()) == 3
    assert sorted(large.out.splitlines()) == sorted(small.out.splitlines())
    assert f"reading snapshot {GO_SNAPSHOT.name}: 0 of 0 MiB" in large.err


@pytest.mark.slow
def test_a_recovery_keeps_the_pins_and_deletes_the_database_of_a_killed_one(
    run: Run, tmp_path: Path
) -> None:
    peer = Peer(run, tmp_path)
    peer.restore()
    before = newest_pins(peer)
    (peer.data / "scratch.tmp" / "old").mkdir(parents=True)

    ran = run(*recovery_of(peer, tmp_path))

    assert ran.code == 0, ran.err
    assert len(list((peer.data / "snapshots").iterdir())) == 2
    assert (len(before), newest_pins(peer)) == (3, before)
    assert not (peer.data / "scratch.tmp").exists()


@pytest.mark.slow
def test_a_migration_gives_the_same_result_with_a_database_as_in_memory(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def there_and_back(name: str) -> tuple[object, ...]:
        base = make_go_peer(tmp_path / name, CLUSTER / "raft-folder-removed-peer")
        there = json.loads(run("migrate", "from-go", str(base), "--json").out)
        (base / "raft" / "pinset").mkdir()
        (base / "raft" / "pinset" / "cache.sqlite").touch()
        back = json.loads(run("migrate", "to-go", "-c", str(base), "--json").out)
        assert sorted(path.name for path in (base / "raft").iterdir()) == ["raft.db", "snapshots"]
        assert list(base.glob("*.tmp*")) == []
        pinned = (base / "pinned-by-go").read_text()
        assert pinned
        return there["pins_in_snapshot"], there["pins"], back["pins"], pinned

    large = there_and_back("large")
    monkeypatch.setattr(limits, "SMALL_SNAPSHOT_BYTES", limits.MIB)
    assert large == there_and_back("small")


@pytest.mark.slow
@pytest.mark.parametrize("command", ["restore", "recover", "from-go", "to-go"])
def test_a_command_is_refused_before_it_begins_if_the_disk_lacks_the_space(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    peer = Peer(run, tmp_path, "--consensus", "raft")
    go = make_go_peer(tmp_path / "go", CLUSTER / "raft-folder-removed-peer")
    if command != "restore":
        peer.restore()
    arguments = {
        "restore": ["snapshot", "restore", str(GO_SNAPSHOT), "-c", str(peer.folder.path)],
        "recover": recovery_of(peer, tmp_path),
        "from-go": ["migrate", "from-go", str(go)],
        "to-go": ["migrate", "to-go", "-c", str(peer.folder.path)],
    }[command]
    before = look(go), sorted(peer.folder.path.rglob("*"))
    fill_the_disk(monkeypatch)

    ran = run(*arguments)

    assert ran.code == 1
    assert "and the database of its pins: about 64 MiB are needed" in ran.err
    assert before == (look(go), sorted(peer.folder.path.rglob("*")))


def test_a_backup_that_does_not_fit_is_refused(
    run: Run, url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fill_the_disk(monkeypatch)
    ran = run("snapshot", "save", str(tmp_path / "backup.tar"), "--host", url)

    assert (ran.code, "no space for the backup" in ran.err) == (1, True)
    assert list(tmp_path.glob("*backup*")) == []


def test_an_archive_can_state_the_largest_size() -> None:
    reader = open_snapshot(GO_SNAPSHOT)
    reader.close()
    head, _ = archive_parts(replace(reader.info, size_bytes=limits.MAX_SNAPSHOT_BYTES), "")

    header = tarfile.TarInfo.frombuf(head[-tarfile.BLOCKSIZE :], "utf-8", "strict")
    assert header.size == limits.MAX_SNAPSHOT_BYTES
