"""``raft-node snapshot save`` and ``inspect``: a backup is complete, or there is none."""

import json
from pathlib import Path

import pytest

from pinstate.cid import parse_cid
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.errors import NoLeader
from tests.support.node.cli_runner import Run
from tests.support.node.fakes import CID_V0, A, B, C, FakeConsensus
from tests.support.releases import extract_archive
from tests.unit.node.maintenance.restored_peer import GO_SNAPSHOT, Peer


@pytest.fixture
def saved(run: Run, consensus: FakeConsensus, url: str, tmp_path: Path) -> Path:
    """A backup of one pin."""
    consensus.pins = PinState([Pin.of(parse_cid(CID_V0), name="kept", timestamp=0)])
    ran = run("snapshot", "save", str(tmp_path / "backup.tar"), "--host", url)
    assert 0 == ran.code, ran.err
    assert "up to entry 7 of term 3" in ran.out
    return tmp_path / "backup.tar"


def test_snapshot_inspect_describes_a_saved_snapshot(run: Run, saved: Path) -> None:
    shown = json.loads(run("snapshot", "inspect", str(saved), "--json").out)

    assert shown.pop("size_bytes") > 0
    assert {
        "id": "3-7-1765000000000",
        "peer": A,
        "taken_at": "2025-12-06T05:46:40Z",
        "index": 7,
        "term": 3,
        "members": [{"id": peer, "suffrage": "voter"} for peer in (A, B, C)],
        "pins": 1,
    } == shown


@pytest.mark.slow
def test_pins_of_a_saved_snapshot_can_be_added_again(
    run: Run, saved: Path, consensus: FakeConsensus, url: str, tmp_path: Path
) -> None:
    consensus.pins = PinState()
    (tmp_path / "list").write_text(run("snapshot", "inspect", "--pins", str(saved)).out)

    ran = run("--host", url, "pin", "import", str(tmp_path / "list"))

    assert "1 added\n" == ran.out
    assert ["kept"] == [pin.name for pin in consensus.state().list()]


def test_pin_import_refuses_a_saved_snapshot_and_says_how_to_list_its_pins(
    run: Run, saved: Path, url: str
) -> None:
    ran = run("--host", url, "pin", "import", str(saved))

    assert 2 == ran.code
    assert "raft-node snapshot inspect --pins FILE" in ran.err


@pytest.mark.slow
def test_snapshot_restore_accepts_a_saved_file(run: Run, saved: Path, tmp_path: Path) -> None:
    ran = Peer(run, tmp_path / "new").restore(saved)

    assert 0 == ran.code, ran.err
    assert "1 pins, up to entry 7" in ran.out
    assert "expire" not in ran.err


@pytest.mark.slow
def test_snapshot_restore_warns_of_pins_that_expire(
    run: Run, consensus: FakeConsensus, url: str, tmp_path: Path
) -> None:
    consensus.pins = PinState([Pin.of(parse_cid(CID_V0)).replace(expire_at=10**18)])
    run("snapshot", "save", str(tmp_path / "backup.tar"), "--host", url)

    ran = Peer(run, tmp_path / "new").restore(tmp_path / "backup.tar")

    assert (0, True) == (ran.code, "1 of the pins expire at the time in the backup" in ran.err)


def test_tar_unpacks_a_saved_file_to_a_snapshot_folder(
    run: Run, saved: Path, tmp_path: Path
) -> None:
    extract_archive(saved, tmp_path)

    ran = run("snapshot", "inspect", str(tmp_path / "3-7-1765000000000"))

    assert 0 == ran.code, ran.err
    assert "correct" in ran.out


def test_snapshot_inspect_accepts_the_snapshot_folder_of_a_go_peer(run: Run) -> None:
    ran = run("snapshot", "inspect", str(GO_SNAPSHOT))

    assert 0 == ran.code, ran.err
    assert "3, in" in ran.out


@pytest.mark.parametrize(
    ("position", "why"),
    [(600, "does not match its checksum"), (100, "is not a snapshot"), (-1536, "have the CRC-64")],
)
def test_snapshot_inspect_reports_a_changed_byte(
    run: Run, saved: Path, position: int, why: str
) -> None:
    data = bytearray(saved.read_bytes())
    data[position] ^= 1
    saved.write_bytes(data)

    ran = run("snapshot", "inspect", str(saved))

    assert 2 == ran.code
    assert str(saved) in ran.err
    assert why in ran.err


def test_snapshot_inspect_reports_a_truncated_file(run: Run, saved: Path) -> None:
    saved.write_bytes(saved.read_bytes()[:-1500])

    ran = run("snapshot", "inspect", str(saved))

    assert 2 == ran.code
    assert f"{saved} is incomplete" in ran.err


def test_failed_save_keeps_the_earlier_backup(
    run: Run, consensus: FakeConsensus, url: str, saved: Path
) -> None:
    before = saved.read_bytes()
    consensus.error = NoLeader("no leader")

    ran = run("snapshot", "save", str(saved), "--host", url)

    assert 4 == ran.code
    assert "Use --stale" in ran.err
    assert before == saved.read_bytes()


def test_stale_save_needs_no_leader(
    run: Run, consensus: FakeConsensus, url: str, tmp_path: Path
) -> None:
    consensus.role, consensus.leader = Role.FOLLOWER, None
    consensus.error = NoLeader("no leader")

    ran = run("snapshot", "save", "--stale", str(tmp_path / "backup.tar"), "--host", url)

    assert 0 == ran.code, ran.err


def test_save_into_a_missing_folder_names_the_file(run: Run, url: str, tmp_path: Path) -> None:
    ran = run("snapshot", "save", str(tmp_path / "none/backup.tar"), "--host", url)

    assert 1 == ran.code
    assert "cannot write" in ran.err
    assert "No such file or directory" in ran.err
