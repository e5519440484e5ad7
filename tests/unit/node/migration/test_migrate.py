"""``raft-node migrate`` on real folders: what it says, what it does, and what it refuses."""

import fcntl
import json
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from keys.identity import Identity
from node.config import Folder, load_config
from node.migration.steps import Migration, begin
from node.tracker.ownership.pin_record import PinRecord
from raft_over_libp2p.errors import DiskFull, DurabilityLost, StorageError
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.storage.filesystem import RealFileSystem
from raft_over_libp2p.storage.go.convert import stored_entries
from raft_over_libp2p.storage.go.folder import GoFolder
from raft_over_libp2p.types import Index, ServerID
from tests.support.node.cli_runner import Run
from tests.support.node.tracker_rig import recorded
from tests.support.raft.entries import entries
from tests.support.raft.go_stores import make_snapshot, make_store, members_entry, of_version
from tests.unit.node.migration.go_folder import (
    CLUSTER,
    GO_ID,
    LEADER_ID,
    change_settings,
    data_of,
    look,
    make_go_peer,
)


@pytest.fixture(params=["raft-folder-removed-peer", "raft-folder-log-only"])
def go_peer(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    return make_go_peer(tmp_path / "go", CLUSTER / request.param)


class TestFromGo:
    def test_migrate_dry_run_prints_the_steps_and_changes_nothing(
        self, run: Run, go_peer: Path
    ) -> None:
        before = look(go_peer)
        ran = run("migrate", "from-go", str(go_peer), "--dry-run")
        assert 0 == ran.code, ran.err
        assert before == look(go_peer)
        lines = {line.split("  ")[0].strip(): line for line in ran.out.splitlines()}
        assert GO_ID in lines["peer ID"]
        assert "2, no vote" in lines["term"]
        assert LEADER_ID in lines["member 1"]
        assert "voter (this peer)" in lines["member 2"]
        assert "nothing was changed" in lines["dry run"]
        assert {"snapshot", "log", "pins", "raft.db", "step 1", "step 5"} <= set(lines)

    def test_migrate_gives_the_log_to_no_other_identity(self, run: Run, go_peer: Path) -> None:
        (go_peer / "identity.json").write_text(Identity.generate().to_json())

        ran = run("migrate", "from-go", str(go_peer))

        assert (2, True) == (ran.code, (go_peer / "raft/raft.db").is_file())
        assert "CLUSTER_ID and CLUSTER_PRIVATEKEY" in ran.err

    @pytest.mark.slow
    def test_migrate_from_go_in_place_keeps_the_data(self, run: Run, go_peer: Path) -> None:
        kept = {
            name: data_of(go_peer / name) for name in ("identity.json", "service.json", "peerstore")
        }
        with GoFolder(RealFileSystem(), str(go_peer / "raft")) as go:
            state, log = go.state, list(go.entries())
        ran = run("migrate", "from-go", str(go_peer))
        assert 0 == ran.code, ran.err
        assert kept == {name: data_of(go_peer / name) for name in kept}
        with DataFolder.open(go_peer / "raft", ServerID(GO_ID)) as ours:
            assert state.hard_state == ours.stable.load()
            assert log == list(stored_entries(ours, state.first_index))
            assert state.snapshot == ours.snapshots.newest_restorable()
        assert "equal the old data" in ran.out
        assert f"raft-node daemon -c {go_peer}" in ran.out

    @pytest.mark.slow
    @pytest.mark.parametrize("is_in_place", [True, False])
    def test_migrate_from_go_lists_what_the_go_peer_pinned(
        self, run: Run, go_peer: Path, tmp_path: Path, *, is_in_place: bool
    ) -> None:
        folder = go_peer if is_in_place else tmp_path / "new"

        run("migrate", "from-go", str(go_peer), *([] if is_in_place else ["-c", str(folder)]))

        with PinRecord.open(Folder(folder).ipfs_pins) as record:
            assert recorded(record)

    @pytest.mark.slow
    def test_migrate_from_go_keeps_a_backup(self, run: Run, go_peer: Path) -> None:
        before = look(go_peer / "raft")
        run("migrate", "from-go", str(go_peer))
        (backup,) = go_peer.glob("raft.taken-over-*")
        after = look(backup)
        assert list(before.values()) == list(after.values())

    @pytest.mark.slow
    def test_go_cannot_start_in_the_old_folder_after_migration_to_a_new_one(
        self, run: Run, go_peer: Path, tmp_path: Path
    ) -> None:
        ran = run("migrate", "from-go", str(go_peer), "-c", str(tmp_path / "ours"))
        assert 0 == ran.code, ran.err
        ours = Folder(tmp_path / "ours")
        assert GO_ID == str(Identity.load(ours.identity_json).peer_id)
        assert ours.raft == load_config(ours, {}).data_folder
        assert data_of(CLUSTER / "service" / "peerstore") == data_of(ours.peerstore)
        assert (ours.raft / "FORMAT").is_file()
        assert (go_peer / "raft").is_file()
        assert not (go_peer / "identity.json").exists()
        open_to_others = [p for p in ours.path.rglob("*") if p.stat().st_mode & 0o077]
        assert [] == open_to_others

    def test_migrate_dry_run_does_not_create_the_new_folder(
        self, run: Run, go_peer: Path, tmp_path: Path
    ) -> None:
        before = look(tmp_path)
        ran = run("migrate", "from-go", str(go_peer), "-c", str(tmp_path / "ours"), "-n")
        assert 0 == ran.code, ran.err
        assert f"put a file at {go_peer / 'raft'}" in ran.out
        assert before == look(tmp_path)

    @pytest.mark.slow
    @pytest.mark.parametrize("is_moved", [False, True])
    def test_migrate_from_go_keeps_the_addresses_that_only_go_uses(
        self, run: Run, go_peer: Path, tmp_path: Path, is_moved: bool
    ) -> None:
        tcp, quic = "/ip4/0.0.0.0/tcp/9096", "/ip4/0.0.0.0/udp/9096/quic"
        change_settings(go_peer, "cluster", listen_multiaddress=[tcp, quic])
        known = f"{quic}-v1/p2p/{LEADER_ID}\n".encode() + data_of(go_peer / "peerstore")
        (go_peer / "peerstore").write_bytes(known)
        ours = tmp_path / "ours" if is_moved else go_peer
        ran = run("migrate", "from-go", str(go_peer), *(["-c", str(ours)] if is_moved else []))
        assert 0 == ran.code, ran.err
        assert quic in (ours / "service.json").read_text()
        assert (tcp,) == load_config(Folder(ours), {}).cluster.listen_multiaddrs
        assert known == data_of(ours / "peerstore")

    @pytest.mark.parametrize(
        ("error", "code"), [(DiskFull("no space."), 1), (DurabilityLost("the disk failed."), 74)]
    )
    def test_migrate_reports_a_disk_failure_and_leaves_the_old_data(
        self,
        run: Run,
        go_peer: Path,
        monkeypatch: pytest.MonkeyPatch,
        error: StorageError,
        code: int,
    ) -> None:
        def fail(*_: object, **__: object) -> None:
            raise error

        monkeypatch.setattr("node.migration.from_go.import_go_folder", fail)
        before = set(look(go_peer))
        ran = run("migrate", "from-go", str(go_peer))
        assert code == ran.code
        assert "The old data is unchanged" in ran.err
        assert before == set(look(go_peer))

    @pytest.mark.slow
    def test_migrating_a_moved_peer_again_names_its_new_folder(
        self, run: Run, go_peer: Path, tmp_path: Path
    ) -> None:
        run("migrate", "from-go", str(go_peer), "-c", str(tmp_path / "ours"))
        before = look(tmp_path)
        ran = run("migrate", "from-go", str(go_peer), "-c", str(tmp_path / "more"))
        assert 2 == ran.code
        assert f"moved to {tmp_path / 'ours'}" in ran.err
        assert before == look(tmp_path)

    @pytest.mark.slow
    def test_migrating_in_place_twice_is_refused(self, run: Run, go_peer: Path) -> None:
        run("migrate", "from-go", str(go_peer))
        ran = run("migrate", "from-go", str(go_peer))
        assert 2 == ran.code
        assert "is already converted to this program" in ran.err

    @pytest.mark.slow
    def test_programs_are_told_in_json(self, run: Run, go_peer: Path) -> None:
        ran = run("migrate", "from-go", str(go_peer), "--json")
        told = json.loads(ran.out)
        assert (GO_ID, 2, None, False) == (told["id"], told["term"], told["vote"], told["dry_run"])
        assert [LEADER_ID, GO_ID] == [member["id"] for member in told["members"]]
        assert told["last_index"] == 8
        assert told["entries"] == told["last_index"] - told["first_index"] + 1
        assert Path(told["backup"]).is_dir()

    @pytest.mark.slow
    def test_migrate_converts_a_separate_data_folder_in_place(
        self, run: Run, go_peer: Path, tmp_path: Path
    ) -> None:
        (tmp_path / "data").mkdir()
        shutil.move(go_peer / "raft", tmp_path / "data/consensus")
        service = json.loads(data_of(go_peer / "service.json"))
        service["consensus"]["raft"]["data_folder"] = str(tmp_path / "data/consensus")
        (go_peer / "service.json").write_text(json.dumps(service))
        ran = run("migrate", "from-go", str(go_peer))
        assert 0 == ran.code, ran.err
        assert (tmp_path / "data/consensus/FORMAT").is_file()
        ran = run("migrate", "-c", str(go_peer), "to-go", str(tmp_path / "back"))
        assert 2 == ran.code  # -c belongs to the subcommand
        ran = run("migrate", "to-go", str(tmp_path / "back"), "-c", str(go_peer))
        assert 0 == ran.code, ran.err
        back = Folder(tmp_path / "back")
        assert back.raft == load_config(back, {}).data_folder
        assert (back.raft / "raft.db").is_file()


class TestRefused:
    def refused(self, run: Run, folder: Path, *arguments: str) -> str:
        before = look(folder.parent)
        ran = run("migrate", "from-go", str(folder), *arguments)
        assert 2 == ran.code, ran.out
        assert before == look(folder.parent)
        return ran.err

    @pytest.mark.parametrize("dry", [(), ("--dry-run",)])
    def test_migrate_is_refused_while_a_go_peer_has_its_log_open(
        self, run: Run, go_peer: Path, dry: tuple[str]
    ) -> None:
        with (go_peer / "raft/raft.db").open("rb") as held:
            fcntl.flock(held, fcntl.LOCK_EX | fcntl.LOCK_NB)
            assert "raft.db is locked" in self.refused(run, go_peer, *dry)

    @pytest.mark.parametrize("dry", [(), ("--dry-run",)])
    def test_migrate_is_refused_while_a_daemon_has_locked_the_folder(
        self, run: Run, go_peer: Path, dry: tuple[str]
    ) -> None:
        hold = (
            "import fcntl, sys; file = open(sys.argv[1], 'r+'); fcntl.lockf(file, fcntl.LOCK_EX);"
            "print('held', flush=True); sys.stdin.read()"
        )
        with subprocess.Popen(
            [sys.executable, "-c", hold, str(go_peer / "cluster.lock")],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        ) as holder:
            assert holder.stdout is not None
            assert holder.stdin is not None
            holder.stdout.readline()
            assert "cluster.lock is locked" in self.refused(run, go_peer, *dry)
            holder.stdin.close()

    def test_migrate_refuses_a_missing_folder(self, run: Run, tmp_path: Path) -> None:
        (tmp_path / "empty").mkdir()
        assert "is not a folder" in self.refused(run, tmp_path / "none")
        assert "identity.json does not exist" in self.refused(run, tmp_path / "empty")

    def test_migrate_refuses_a_peer_without_raft_data(self, run: Run, go_peer: Path) -> None:
        shutil.rmtree(go_peer / "raft")
        assert "has no Raft data of a Go peer" in self.refused(run, go_peer)

    def test_migrate_refuses_an_existing_target(
        self, run: Run, go_peer: Path, tmp_path: Path
    ) -> None:
        (tmp_path / "ours").mkdir()
        assert "exists" in self.refused(run, go_peer, "-c", str(tmp_path / "ours"))

    def test_migrate_refuses_a_target_without_a_parent(
        self, run: Run, go_peer: Path, tmp_path: Path
    ) -> None:
        assert "is not a folder" in self.refused(run, go_peer, "-c", str(tmp_path / "a/b"))

    def test_migrate_refuses_a_target_inside_the_old_data_folder(
        self, run: Run, go_peer: Path
    ) -> None:
        assert "is inside" in self.refused(run, go_peer, "-c", str(go_peer / "raft/ours"))

    @pytest.mark.parametrize(
        ("change", "why"),
        [
            (lambda db: db.write_bytes(data_of(db)[:9000]), "the file ends after"),
            (
                lambda db: db.write_bytes(b"\0" * 8192 + data_of(db)[8192:]),
                "both meta pages are damaged",
            ),
            (lambda db: db.write_bytes(b""), "the file has only 0 bytes"),
            (lambda db: db.write_bytes(data_of(db)[:12288] + bytes(1 << 16)), "damaged at byte"),
            (lambda db: db.write_bytes(of_version(data_of(db), 3, 4096)), "format version 3"),
        ],
    )
    def test_a_damaged_log(
        self, run: Run, go_peer: Path, change: Callable[[Path], object], why: str
    ) -> None:
        change(go_peer / "raft/raft.db")
        told = self.refused(run, go_peer)
        assert why in told
        assert str(go_peer / "raft/raft.db") in told

    def test_migrate_refuses_a_snapshot_that_is_not_a_pinset(self, run: Run, go_peer: Path) -> None:
        shutil.rmtree(go_peer / "raft")
        (go_peer / "raft").mkdir()
        fs = RealFileSystem()
        make_store(fs, str(go_peer / "raft/raft.db"), [members_entry(1)], term=1)
        make_snapshot(fs, str(go_peer / "raft"), 1, 1, [b"\xc1 no pinset"])
        assert "is not a pinset" in self.refused(run, go_peer)

    def test_migrate_refuses_an_identity_that_other_users_can_read(
        self, run: Run, go_peer: Path
    ) -> None:
        (go_peer / "identity.json").chmod(0o644)
        assert "chmod 600" in self.refused(run, go_peer)

    def test_migrate_refuses_a_peer_that_listens_only_on_quic(
        self, run: Run, go_peer: Path
    ) -> None:
        change_settings(go_peer, "cluster", listen_multiaddress="/ip4/0.0.0.0/udp/9096/quic-v1")
        assert "not only QUIC" in self.refused(run, go_peer)

    def test_migrate_refuses_a_folder_with_a_malformed_raft_file(
        self, run: Run, go_peer: Path
    ) -> None:
        shutil.rmtree(go_peer / "raft")
        (go_peer / "raft").write_bytes(b"\xff")
        (go_peer / "identity.json").unlink()
        assert "is not a peer's folder" in self.refused(run, go_peer)

    def test_migrate_refuses_a_peerstore_that_is_too_large(self, run: Run, go_peer: Path) -> None:
        (go_peer / "peerstore").write_bytes(bytes((1 << 20) + 1))
        assert "peerstore is larger than" in self.refused(run, go_peer)

    def test_migrate_refuses_a_malformed_journal(self, run: Run, go_peer: Path) -> None:
        (go_peer / "migration.json").write_text("{")
        assert "docs/guide/beside-go.md" in self.refused(run, go_peer)


class TestUnfinished:
    @pytest.fixture
    def begun(self, go_peer: Path, tmp_path: Path) -> Migration:
        """Broken off when the old data had been renamed and nothing else."""
        migration = Migration(
            direction="from-go", peer_id=GO_ID, stamp="20260102T030405Z", base=str(go_peer),
            raft=str(go_peer / "raft"), target=str(tmp_path / "ours"),
        )  # fmt: skip
        Path(migration.staged).mkdir()
        (Path(migration.staged) / "raft").mkdir()
        begin(RealFileSystem(), migration)
        Path(migration.identity).rename(migration.hidden_identity)
        Path(migration.raft).rename(migration.backup)
        return migration

    def test_same_command_finishes_an_interrupted_migration(
        self, run: Run, begun: Migration
    ) -> None:
        ran = run("migrate", "from-go", begun.base, "-c", str(begun.target))
        assert 0 == ran.code, ran.err
        assert f"the migration begun at {begun.stamp}" in ran.out
        assert Path(str(begun.target)).is_dir()
        assert Path(begun.raft).is_file()
        assert not Path(begun.journal).exists()

    def test_programs_are_told_in_json(self, run: Run, begun: Migration) -> None:
        ran = run("migrate", "from-go", begun.base, "-c", str(begun.target), "--json")
        told = json.loads(ran.out)
        assert (GO_ID, begun.stamp) == (told["id"], told["resumed"])
        assert begun.backup == told["backup"]

    @pytest.mark.parametrize(
        "other", [["from-go", "{base}"], ["to-go", "-c", "{base}"], ["from-go", "{base}", "-n"]]
    )
    def test_other_migrate_commands_are_refused_during_an_unfinished_migration(
        self, run: Run, begun: Migration, other: list[str], tmp_path: Path
    ) -> None:
        before = look(tmp_path)
        ran = run("migrate", *(word.format(base=begun.base) for word in other))
        assert 2 == ran.code
        assert "is not finished" in ran.err
        assert before == look(tmp_path)

    @pytest.mark.parametrize("command", [["daemon"], ["init"], ["init", "--force"]])
    def test_daemon_and_init_are_refused_during_an_unfinished_migration(
        self, run: Run, begun: Migration, command: list[str], tmp_path: Path
    ) -> None:
        """An identity made anew would stand in the way of the peer's own."""
        before = look(tmp_path)
        ran = run(*command, "-c", begun.base)
        assert 2 == ran.code
        assert "migration of this folder is not finished" in ran.err
        assert before == look(tmp_path)

    def test_identity_created_during_a_migration_does_not_replace_the_old_one(
        self, run: Run, begun: Migration
    ) -> None:
        own = data_of(Path(begun.hidden_identity))
        Identity.generate().save(begun.identity)
        ran = run("migrate", "from-go", begun.base, "-c", str(begun.target))
        assert 1 == ran.code
        assert "Move the first one away" in ran.err
        assert own == data_of(Path(begun.hidden_identity))

    def test_unfinished_migration_is_not_resumed_while_the_old_log_is_open(
        self, run: Run, begun: Migration
    ) -> None:
        with (Path(begun.backup) / "raft.db").open("rb") as held:
            fcntl.flock(held, fcntl.LOCK_EX | fcntl.LOCK_NB)
            ran = run("migrate", "from-go", begun.base, "-c", str(begun.target))
        assert 2 == ran.code
        assert "is locked" in ran.err
        assert Path(begun.journal).exists()


class TestToGo:
    @pytest.fixture
    def ours(self, run: Run, go_peer: Path) -> Path:
        run("migrate", "from-go", str(go_peer))
        with DataFolder.open(go_peer / "raft", ServerID(GO_ID)) as folder:
            folder.log.write(None, entries(9, 12, term=2))
        return go_peer

    @pytest.mark.slow
    def test_migrate_to_go_keeps_the_data(self, run: Run, ours: Path) -> None:
        with DataFolder.open(ours / "raft", ServerID(GO_ID)) as folder:
            log = list(stored_entries(folder, folder.log.first_index()))
            state, snapshot = folder.stable.load(), folder.snapshots.newest_restorable()
        ran = run("migrate", "to-go", "-c", str(ours))
        assert 0 == ran.code, ran.err
        with GoFolder(RealFileSystem(), str(ours / "raft")) as go:
            assert (state, snapshot) == (go.state.hard_state, go.state.snapshot)
            assert log == list(go.entries())
        assert f"ipfs-cluster-service --config {ours} daemon" in ran.out

    @pytest.mark.slow
    @pytest.mark.parametrize("is_moved", [False, True])
    def test_migrate_to_go_adds_the_informer_that_go_needs(
        self, run: Run, tmp_path: Path, is_moved: bool
    ) -> None:
        made, back = tmp_path / "made", tmp_path / "back"
        run("init", "-c", str(made), "--consensus", "raft")
        service = json.loads(data_of(made / "service.json"))
        del service["informer"]  # As in folders of earlier versions.
        (made / "service.json").write_text(json.dumps(service))
        peer_id = Identity.load(made / "identity.json").peer_id
        DataFolder.open(made / "raft", ServerID(str(peer_id))).close()
        ran = run("migrate", "to-go", *([str(back)] if is_moved else []), "-c", str(made))
        assert 0 == ran.code, ran.err
        assert "service.json has no informer" in ran.err
        service = json.loads(data_of((back if is_moved else made) / "service.json"))
        assert "freespace" == service["informer"]["disk"]["metric_type"]

    @pytest.mark.slow
    @pytest.mark.parametrize("is_moved", [False, True])
    def test_migrate_to_go_removes_an_api_that_go_would_open(
        self, run: Run, tmp_path: Path, is_moved: bool
    ) -> None:
        made, back = tmp_path / "made", tmp_path / "back"
        run("init", "-c", str(made), "--consensus", "raft", "--pinning-listen", "none")
        peer_id = Identity.load(made / "identity.json").peer_id
        DataFolder.open(made / "raft", ServerID(str(peer_id))).close()
        ran = run("migrate", "to-go", *([str(back)] if is_moved else []), "-c", str(made))
        assert "api.pinsvcapi has no address" in ran.err
        service = json.loads(data_of((back if is_moved else made) / "service.json"))
        assert ["restapi"] == list(service["api"])

    @pytest.mark.slow
    def test_daemon_cannot_start_after_migration_to_go(
        self, run: Run, ours: Path, tmp_path: Path
    ) -> None:
        assert 0 == run("migrate", "to-go", str(tmp_path / "back"), "-c", str(ours)).code
        assert 2 == run("daemon", "-c", str(ours)).code
        assert 2 == run("daemon", "-c", str(tmp_path / "back")).code

    @pytest.mark.slow
    def test_migrate_to_go_dry_run_leaves_the_data(self, run: Run, ours: Path) -> None:
        ran = run("migrate", "to-go", "-c", str(ours), "--dry-run", "--json")
        assert 0 == ran.code, ran.err
        assert json.loads(ran.out)["last_index"] == 12
        with DataFolder.open(ours / "raft", ServerID(GO_ID)) as folder:
            assert Index(12) == folder.log.last_index()
        assert {"raft", "identity.json"} <= {path.name for path in ours.iterdir()}
        assert [] == list(ours.glob("raft.hand*"))

    def test_migrate_to_go_refuses_a_go_folder(self, run: Run, go_peer: Path) -> None:
        before = look(go_peer)
        ran = run("migrate", "to-go", "-c", str(go_peer))
        assert 2 == ran.code
        assert "is not a data folder of this program" in ran.err
        assert before == look(go_peer)

    @pytest.mark.slow
    def test_a_running_peer_is_refused(self, run: Run, ours: Path) -> None:
        with DataFolder.open(ours / "raft", ServerID(GO_ID)):
            ran = run("migrate", "to-go", "-c", str(ours))
        assert 2 == ran.code
        assert "is locked" in ran.err

    @pytest.mark.slow
    def test_repeated_migrations_each_keep_a_backup(self, run: Run, ours: Path) -> None:
        """Also within one second: each has a backup of its own."""
        for _ in range(2):
            assert 0 == run("migrate", "to-go", "-c", str(ours)).code
            assert 0 == run("migrate", "from-go", str(ours)).code
        assert 3 == len(list(ours.glob("raft.taken-over-*")))
        assert 2 == len(list(ours.glob("raft.handed-over-*")))
