import fcntl
import json
import subprocess
import sys
from pathlib import Path

import pytest

from raft_over_libp2p.core.ready import HardState
from raft_over_libp2p.errors import CorruptLog, DataDirLocked, DiskFull, StorageError
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.storage.filesystem import RealFileSystem
from raft_over_libp2p.types import Configuration, Index, LogType, ServerID, Term
from raft_over_libp2p.wire.configuration import GoConfigurationCodec
from tests.support.raft.disks import Disk
from tests.support.raft.entries import entries, entry
from tests.support.raft.fake_filesystem import FakeFileSystem

ME = ServerID("12D3KooWMe")
OTHER = ServerID("12D3KooWOther")
CODEC = GoConfigurationCodec()
MEMBERS = Configuration.of_voters(ME, OTHER)
HOLDER = """
import sys
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.storage.filesystem import RealFileSystem
from raft_over_libp2p.types import ServerID
with DataFolder.open(sys.argv[1], ServerID(sys.argv[2]), segment_bytes=4096):
    print("open", flush=True)
    sys.stdin.read()
"""


def open_folder(disk: Disk, server_id: ServerID = ME) -> DataFolder:
    return DataFolder.open(f"{disk.root}/raft", server_id, fs=disk.fs, segment_bytes=4096)


def tree(path: Path) -> dict[str, bytes | None]:
    return {
        str(each.relative_to(path)): each.read_bytes() if each.is_file() else None
        for each in path.rglob("*")
    }


def test_a_new_folder_is_fresh(disk: Disk) -> None:
    with open_folder(disk) as folder:
        assert folder.is_fresh
        assert HardState(Term(0)) == folder.stable.load()
        assert folder.log.last_index() == 0


def test_data_folder_keeps_its_contents_when_it_is_reopened(disk: Disk) -> None:
    with open_folder(disk) as folder:
        folder.stable.save(HardState(Term(2), OTHER))
        folder.log.write(None, entries(1, 3, term=2))
    with open_folder(disk) as folder:
        assert not folder.is_fresh
        assert HardState(Term(2), OTHER) == folder.stable.load()
        assert entries(1, 3, term=2) == list(folder.log.entries(Index(1), Index(3), 1 << 20))


@pytest.mark.parametrize("used", [HardState(Term(1)), HardState(Term(1), OTHER)])
def test_a_folder_with_a_term_or_vote_is_not_fresh(disk: Disk, used: HardState) -> None:
    with open_folder(disk) as folder:
        folder.stable.save(used)
        assert not folder.is_fresh
        with pytest.raises(StorageError, match="already contains Raft state"):
            folder.bootstrap(MEMBERS, CODEC)


def test_bootstrap_writes_entry_one_of_term_one_as_hashicorp_does(disk: Disk) -> None:
    with open_folder(disk) as folder:
        folder.bootstrap(MEMBERS, CODEC)
    expected = entry(1, 1, CODEC.encode(MEMBERS), LogType.CONFIGURATION)
    with open_folder(disk) as folder:
        assert HardState(Term(1)) == folder.stable.load()
        assert [expected] == list(folder.log.entries(Index(1), Index(1), 0))


def test_bootstrapping_twice_is_refused_and_changes_nothing(disk: Disk) -> None:
    with open_folder(disk) as folder:
        folder.bootstrap(MEMBERS, CODEC)
        with pytest.raises(StorageError, match="already contains Raft state"):
            folder.bootstrap(Configuration.of_voters(ME), CODEC)
        assert folder.log.last_index() == 1


@pytest.mark.slow
def test_another_peers_folder_is_refused_by_name_and_left_as_it_is(tmp_path: Path) -> None:
    DataFolder.open(tmp_path / "raft", ME).close()
    before = tree(tmp_path)
    with pytest.raises(StorageError, match=f"raft belongs to peer {ME}, not to {OTHER}"):
        DataFolder.open(tmp_path / "raft", OTHER)
    assert before == tree(tmp_path)


def test_a_newer_format_is_refused(tmp_path: Path) -> None:
    DataFolder.open(tmp_path / "raft", ME).close()
    stamp = tmp_path / "raft" / "FORMAT"
    stamp.write_text(json.dumps({**json.loads(stamp.read_text()), "version": 2}))
    with pytest.raises(
        StorageError, match=r"FORMAT states format 2, and this program supports up to 1"
    ):
        DataFolder.open(tmp_path / "raft", ME)


@pytest.mark.parametrize(
    "text", ["", "{", "[]", "7", '{"version": 1}', '{"version": 1, "peer_id": 5, "folder_id": ""}',
             '{"version": "x", "peer_id": "p", "folder_id": "00"}',
             '{"version": 1, "peer_id": "p", "folder_id": "zz"}']
)  # fmt: skip
def test_a_damaged_format_file_is_refused_by_name(tmp_path: Path, text: str) -> None:
    DataFolder.open(tmp_path / "raft", ME).close()
    (tmp_path / "raft" / "FORMAT").write_text(text)
    with pytest.raises(StorageError, match="raft/FORMAT"):
        DataFolder.open(tmp_path / "raft", ME)


def test_a_go_peers_folder_is_refused_naming_the_command_that_takes_it_over(
    tmp_path: Path,
) -> None:
    (tmp_path / "raft").mkdir(mode=0o700)
    (tmp_path / "raft" / "raft.db").write_bytes(b"bolt")
    before = tree(tmp_path)
    with pytest.raises(StorageError, match="raft-node migrate from-go"):
        DataFolder.open(tmp_path / "raft", ME)
    assert before == tree(tmp_path)


def test_a_folder_of_something_else_is_refused_and_left_as_it_is(tmp_path: Path) -> None:
    (tmp_path / "raft").mkdir(mode=0o700)
    (tmp_path / "raft" / "thesis.txt").write_text("...")
    before = tree(tmp_path)
    with pytest.raises(StorageError, match=r"has no FORMAT file but contains thesis\.txt"):
        DataFolder.open(tmp_path / "raft", ME)
    assert before == tree(tmp_path)


def test_a_folder_that_lost_its_format_file_is_refused(tmp_path: Path) -> None:
    DataFolder.open(tmp_path / "raft", ME).close()
    (tmp_path / "raft" / "FORMAT").unlink()
    with pytest.raises(StorageError, match="has no FORMAT file but contains snapshots, log"):
        DataFolder.open(tmp_path / "raft", ME)


@pytest.mark.parametrize("mode", [0o755, 0o701, 0o777])
def test_a_new_volume_is_made_private_and_used(tmp_path: Path, mode: int) -> None:
    (tmp_path / "raft" / "lost+found").mkdir(parents=True)
    (tmp_path / "raft").chmod(mode)
    with DataFolder.open(tmp_path / "raft", ME) as folder:
        folder.bootstrap(MEMBERS, CODEC)
    (tmp_path / "raft" / "snapshots" / "lost+found").mkdir()
    with DataFolder.open(tmp_path / "raft", ME) as folder:
        assert (1, None) == (folder.log.last_index(), folder.snapshots.newest_restorable())
    assert not (tmp_path / "raft").stat().st_mode & 0o077


def test_a_readable_volume_of_another_owner_is_used(tmp_path: Path, monkeypatch) -> None:
    """A volume of a Kubernetes pod belongs to root, so the peer cannot change its mode."""
    monkeypatch.setattr(RealFileSystem, "make_private", lambda *_: None)
    monkeypatch.setattr(RealFileSystem, "take_group_rights", lambda *_: None)
    tmp_path.chmod(0o775)
    for _ in range(2):
        DataFolder.open(tmp_path, ME).close()
    assert not [path for path in tmp_path.rglob("*") if path.stat().st_mode & 0o077]


@pytest.mark.parametrize("mode", [0o702, 0o777])
def test_a_folder_that_others_can_write_to_is_refused(tmp_path: Path, mode: int) -> None:
    DataFolder.open(tmp_path / "raft", ME).close()
    (tmp_path / "raft").chmod(mode)
    with pytest.raises(StorageError, match=f"chmod 700 {tmp_path}/raft"):
        DataFolder.open(tmp_path / "raft", ME)


@pytest.mark.slow
def test_opening_takes_the_rights_of_the_group_off_but_follows_no_link(tmp_path: Path) -> None:
    data, outside = tmp_path / "raft", tmp_path / "outside"
    DataFolder.open(data, ME).close()
    paths = [data, *data.rglob("*")]
    outside.touch()
    for path in (*paths, outside):
        path.chmod(0o2770 if path.is_dir() else 0o660)
    (data / "link").symlink_to(outside)
    DataFolder.open(data, ME).close()
    assert [path for path in (*paths, outside) if path.stat().st_mode & 0o070] == [outside]


def test_a_file_in_the_folders_place_is_refused(tmp_path: Path) -> None:
    (tmp_path / "raft").touch()
    with pytest.raises(StorageError, match=f"{tmp_path}/raft is not a directory"):
        DataFolder.open(tmp_path / "raft", ME)


def test_data_folder_is_private(tmp_path: Path) -> None:
    DataFolder.open(tmp_path / "raft", ME).close()
    open_to_others = [each for each in tmp_path.rglob("*") if each.stat().st_mode & 0o077]
    assert [] == open_to_others


def test_a_second_opening_in_one_process_is_refused_and_the_first_stays_locked(
    tmp_path: Path,
) -> None:
    (tmp_path / "service.json").touch()
    with DataFolder.open(tmp_path / "raft", ME):
        with pytest.raises(DataDirLocked, match=f"{tmp_path}/raft/LOCK is locked"):
            DataFolder.open(tmp_path / "raft", ME)
        script = "import fcntl, sys; fcntl.lockf(open(sys.argv[1], 'r+'), 6)"
        locked = subprocess.run(
            [sys.executable, "-c", script, str(tmp_path / "cluster.lock")],
            stderr=subprocess.DEVNULL,
        )
    assert locked.returncode == 1


@pytest.mark.slow
def test_a_second_owner_in_another_process_is_refused_until_the_first_ends(tmp_path: Path) -> None:
    path = str(tmp_path / "raft")
    with subprocess.Popen(
        [sys.executable, "-c", HOLDER, path, ME], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as holder:
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"open\n"
        before = tree(tmp_path)
        with pytest.raises(DataDirLocked, match="another peer, Python or Go, is running"):
            DataFolder.open(path, ME, segment_bytes=4096)
        assert before == tree(tmp_path)
        holder.kill()
    DataFolder.open(path, ME, segment_bytes=4096).close()


@pytest.mark.slow
def test_folders_side_by_side_are_open_in_several_processes_at_once(tmp_path: Path) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", HOLDER, str(tmp_path / "a"), ME],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as holder:
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"open\n"
        DataFolder.open(tmp_path / "b", ME, segment_bytes=4096).close()
        holder.kill()

    assert ["a", "b"] == sorted(each.name for each in tmp_path.iterdir())


def test_a_go_daemons_lock_on_cluster_lock_is_respected(tmp_path: Path) -> None:
    (tmp_path / "service.json").touch()
    script = (
        "import fcntl, sys\nf = open(sys.argv[1], 'w')\nfcntl.lockf(f, fcntl.LOCK_EX)\n"
        "print('locked', flush=True)\nsys.stdin.read()"
    )
    with subprocess.Popen(
        [sys.executable, "-c", script, str(tmp_path / "cluster.lock")],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as daemon:
        assert daemon.stdout is not None
        assert daemon.stdout.readline() == b"locked\n"
        with pytest.raises(DataDirLocked, match=f"{tmp_path}/cluster.lock is locked"):
            DataFolder.open(tmp_path / "raft", ME)
        daemon.kill()


def test_a_folder_of_another_lock_path_leaves_cluster_lock_alone(tmp_path: Path) -> None:
    lock_path = str(tmp_path / "other.lock")
    DataFolder.open(tmp_path / "raft", ME, lock_path=lock_path).close()
    assert ["other.lock", "raft"] == sorted(each.name for each in tmp_path.iterdir())


def test_closed_data_folder_can_be_opened_again(disk: Disk) -> None:
    folder = open_folder(disk)
    folder.close()
    folder.close()
    open_folder(disk).close()


def test_failure_to_open_a_data_folder_releases_its_locks(tmp_path: Path) -> None:
    DataFolder.open(tmp_path / "raft", ME).close()
    (tmp_path / "raft" / "vote").write_bytes(b"")
    with pytest.raises(CorruptLog, match="raft/vote"):
        DataFolder.open(tmp_path / "raft", ME)
    with (tmp_path / "raft" / "LOCK").open("r+") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)


def test_data_folder_can_be_created_after_a_full_disk() -> None:
    fs = FakeFileSystem(capacity_bytes=1000)
    with pytest.raises(DiskFull):
        open_folder(Disk(fs, ""))
    fs.capacity_bytes = None
    with open_folder(Disk(fs, "")) as folder:
        assert folder.is_fresh
