"""Import of a Go peer's folder (mixed-cluster rule 3), and export to Go (rule 2)."""

import json
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from raft_over_libp2p.core.ready import HardState
from raft_over_libp2p.errors import CorruptLog, CorruptSnapshot, StorageError
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.storage.filesystem import RealFileSystem
from raft_over_libp2p.storage.go import convert
from raft_over_libp2p.storage.go.bolt_writer import write_bolt_file
from raft_over_libp2p.storage.go.convert import export_to_go, import_go_folder, stored_entries
from raft_over_libp2p.storage.go.folder import GoFolder, GoState
from raft_over_libp2p.storage.go.raft_db import GoStore, uint64_key
from raft_over_libp2p.storage.snapshot_meta import encode_meta, parse_meta
from raft_over_libp2p.storage.snapshot_store import FileSnapshotStore
from raft_over_libp2p.types import Configuration, Index, LogEntry, LogType, Server, Suffrage, Term
from raft_over_libp2p.wire.configuration import encode_peers
from tests.support.raft.entries import entries, entry
from tests.support.raft.fake_filesystem import FakeFileSystem
from tests.support.raft.go_stores import (
    GO_STORES,
    ME,
    MEMBERS,
    OTHER,
    make_snapshot,
    make_store,
    members_entry,
)
from tests.support.raft.snapshots import FIXTURES

GO = "/raft"
OURS = "/ours"
BACK = "/back"
LOG = [members_entry(1), *entries(2, 9), *entries(10, 12, term=3)]


@pytest.fixture
def fs() -> FakeFileSystem:
    made = FakeFileSystem()
    made.mkdir(GO)
    return made


def state_of(fs: FakeFileSystem) -> GoState:
    with GoFolder(fs, GO) as go:
        return go.state


def taken_over(fs: FakeFileSystem) -> DataFolder:
    with GoFolder(fs, GO) as go:
        import_go_folder(fs, go, OURS, ME, segment_bytes=4096)
    return DataFolder.open(OURS, ME, fs=fs, lock_path="/lock", segment_bytes=4096)


def put_fixture(fs: FakeFileSystem, folder: Path) -> None:
    for path in sorted(folder.rglob("*")):
        name = f"{GO}/{path.relative_to(folder)}"
        if path.is_dir():
            fs.mkdir(name)
        else:
            fs.open_file(name, create=True).pwrite(path.read_bytes(), 0)


class TestTermAndVote:
    """The term is the largest one in the folder. A vote counts only if it is of this term."""

    @pytest.mark.parametrize(
        ("current", "vote_term", "candidate", "expected"),
        [
            (5, 5, OTHER, HardState(Term(5), OTHER)),
            (6, 5, OTHER, HardState(Term(6))),
            (5, 6, OTHER, HardState(Term(6), OTHER)),
            (5, 5, None, HardState(Term(5))),
            (5, None, None, HardState(Term(5))),
            (2, 2, OTHER, HardState(Term(3))),
            (None, None, None, HardState(Term(3))),
        ],
    )
    def test_term_and_vote_of_a_go_folder_with_a_log_of_term_3(
        self,
        fs: FakeFileSystem,
        current: int | None,
        vote_term: int | None,
        candidate: str | None,
        expected: HardState,
    ) -> None:
        vote = candidate.encode() if candidate else None
        make_store(fs, f"{GO}/raft.db", LOG, term=current, vote_term=vote_term, vote=vote)
        assert expected == state_of(fs).hard_state

    def test_snapshot_raises_the_term_of_a_go_folder(self, fs: FakeFileSystem) -> None:
        make_store(fs, f"{GO}/raft.db", LOG, term=3, vote_term=3, vote=ME.encode())
        make_snapshot(fs, GO, 20, 7)
        assert HardState(Term(7)) == state_of(fs).hard_state

    def test_vote_that_go_saved_before_its_term_is_reported(self, fs: FakeFileSystem) -> None:
        make_store(fs, f"{GO}/raft.db", LOG, term=5, vote_term=6, vote=OTHER.encode())
        (note,) = state_of(fs).notes
        assert "crashed after it voted in term 6" in note

    def test_go_vote_for_a_cid_is_converted_to_base58(self, fs: FakeFileSystem) -> None:
        cid = "bafzaajaiaejcbcwljbnvv6aq6tzzjzhpgyr7nsxgkc4jhegzxuv7kxsoov3zwbi6"
        make_store(fs, f"{GO}/raft.db", LOG, term=5, vote_term=5, vote=cid.encode())
        vote = state_of(fs).hard_state.vote
        assert vote is not None
        assert vote.startswith("12D3KooW")

    @pytest.mark.parametrize("candidate", [b"not a peer", b"\xff\xfe"])
    def test_go_vote_for_an_invalid_peer_id_is_rejected(
        self, fs: FakeFileSystem, candidate: bytes
    ) -> None:
        make_store(fs, f"{GO}/raft.db", LOG, term=5, vote_term=5, vote=candidate)
        with pytest.raises(CorruptLog, match=r"LastVoteCand is not a peer ID"):
            state_of(fs)


class TestLog:
    def test_go_log_without_a_snapshot_is_imported_completely(self, fs: FakeFileSystem) -> None:
        make_store(fs, f"{GO}/raft.db", LOG, term=3)
        state = state_of(fs)
        assert (1, 12, Term(3)) == (state.first_index, state.last_index, state.last_term)
        assert (MEMBERS, 1) == (state.configuration, state.configuration_index)

    @pytest.mark.parametrize("kept_from", [1, 9, 10])
    def test_go_log_after_the_snapshot_is_imported(
        self, fs: FakeFileSystem, kept_from: int
    ) -> None:
        make_store(fs, f"{GO}/raft.db", LOG[kept_from - 1 :], term=3)
        make_snapshot(fs, GO, 9, 1)
        state = state_of(fs)
        assert (10, 12, 3) == (state.first_index, state.last_index, state.entry_count)

    def test_go_log_before_the_snapshot_is_ignored(self, fs: FakeFileSystem) -> None:
        make_store(fs, f"{GO}/raft.db", LOG, term=3)
        make_snapshot(fs, GO, 20, 3)
        state = state_of(fs)
        assert (21, 20, 0, ()) == (
            state.first_index,
            state.last_index,
            state.entry_count,
            state.notes,
        )

    def test_gap_in_the_go_log_before_the_snapshot_is_accepted(self, fs: FakeFileSystem) -> None:
        make_store(fs, f"{GO}/raft.db", [*LOG[:5], *entries(21, 23, term=4)], term=4)
        make_snapshot(fs, GO, 20, 3)
        assert (21, 23) == (state_of(fs).first_index, state_of(fs).last_index)

    def test_go_log_with_another_term_at_the_snapshot_is_ignored(self, fs: FakeFileSystem) -> None:
        make_store(fs, f"{GO}/raft.db", LOG, term=3)
        make_snapshot(fs, GO, 9, 2)
        state = state_of(fs)
        assert (10, 9) == (state.first_index, state.last_index)
        assert (
            "conflicts with the newest snapshot (entry 9 has term 1, the snapshot 2)"
            in state.notes[0]
        )

    def test_go_log_with_a_lower_term_after_the_snapshot_is_ignored(
        self, fs: FakeFileSystem
    ) -> None:
        make_store(fs, f"{GO}/raft.db", LOG[9:], term=4)
        make_snapshot(fs, GO, 9, 4)
        state = state_of(fs)
        assert (10, 9) == (state.first_index, state.last_index)
        assert "entry 10 has the older term 3" in state.notes[0]

    @pytest.mark.parametrize(
        ("log", "snapshot", "why"),
        [
            (LOG[3:], None, "there is no snapshot, and the next entry in the log is 4"),
            (
                [*LOG[:4], *LOG[6:]],
                None,
                "the log contains entry 4, and the next entry in the log is 7",
            ),
            (LOG[6:], 5, "the newest snapshot ends at entry 5, and the next entry in the log is 7"),
        ],
    )
    def test_gap_in_the_go_log_is_rejected(
        self, fs: FakeFileSystem, log: list[LogEntry], snapshot: int | None, why: str
    ) -> None:
        make_store(fs, f"{GO}/raft.db", log, term=3)
        if snapshot:
            make_snapshot(fs, GO, snapshot, 1)
        with pytest.raises(StorageError, match=f"{why}.*Nothing was changed"):
            state_of(fs)

    def test_decreasing_terms_in_the_go_log_are_rejected(self, fs: FakeFileSystem) -> None:
        make_store(fs, f"{GO}/raft.db", [*entries(1, 3, term=2), *entries(4, 4)], term=3)
        with pytest.raises(CorruptLog, match=r"entry 4 has term 1, the one before it has 2"):
            state_of(fs)

    def test_go_entry_with_the_wrong_key_is_rejected(self, fs: FakeFileSystem) -> None:
        moved = entry(2)
        moved.index = Index(1)
        make_store(fs, f"{GO}/raft.db", [moved], term=3)
        with pytest.raises(CorruptLog, match=r"the key of entry 2 is 1"):
            state_of(fs)

    def test_malformed_go_entry_is_rejected(self, fs: FakeFileSystem) -> None:
        broken = entry(1)
        broken.encoded = b"\xc1"
        make_store(fs, f"{GO}/raft.db", [broken], term=3)
        with pytest.raises(CorruptLog, match=r"raft.db.*entry 1 is malformed"):
            state_of(fs)

    def test_too_large_go_entry_is_rejected_with_a_workaround(self, fs: FakeFileSystem) -> None:
        make_store(fs, f"{GO}/raft.db", [entry(1, data=bytes((1 << 20) + 1))], term=3)
        with pytest.raises(StorageError, match=r"entry 1 cannot be imported.*until a snapshot"):
            state_of(fs)

    @pytest.mark.parametrize("kind", [LogType.ADD_PEER_DEPRECATED, LogType.REMOVE_PEER_DEPRECATED])
    def test_go_membership_changes_of_protocol_0_are_imported(
        self, fs: FakeFileSystem, kind: LogType
    ) -> None:
        old = entry(2, 1, encode_peers(MEMBERS), kind)
        make_store(fs, f"{GO}/raft.db", [LOG[0], old], term=3)

        assert (MEMBERS, 2) == (state_of(fs).configuration, state_of(fs).configuration_index)

    def test_go_folder_has_its_latest_configuration(self, fs: FakeFileSystem) -> None:
        later = Configuration((*MEMBERS.servers, Server(ME, ME, Suffrage.STAGING)))
        make_store(fs, f"{GO}/raft.db", [*LOG, members_entry(13, 3, later)], term=3)
        make_snapshot(fs, GO, 9, 1)
        assert (later, 13) == (state_of(fs).configuration, state_of(fs).configuration_index)

    def test_unused_go_folder_is_empty(self, fs: FakeFileSystem) -> None:
        make_store(fs, f"{GO}/raft.db")
        state = state_of(fs)
        assert (HardState(Term(0)), 1, 0) == (state.hard_state, state.first_index, state.last_index)


class TestDamage:
    def test_raft_db_with_a_damaged_meta_page_is_rejected(self, fs: FakeFileSystem) -> None:
        make_store(fs, f"{GO}/raft.db", LOG, term=3)
        fs.flip_bit(f"{GO}/raft.db", 4096 + 40)
        with pytest.raises(
            CorruptLog, match=r"page 1: its checksum is wrong. The last transaction"
        ):
            state_of(fs)

    @pytest.mark.parametrize("name", ["logs", "conf"])
    def test_raft_db_without_its_buckets_is_rejected(self, fs: FakeFileSystem, name: str) -> None:
        there = {b"logs": b"conf", b"conf": b"logs"}[name.encode()]
        write_bolt_file(fs, f"{GO}/raft.db", {there: ()})
        with pytest.raises(CorruptLog, match=f"bucket '{name}' is missing"):
            state_of(fs)

    def test_go_term_of_the_wrong_size_is_rejected(self, fs: FakeFileSystem) -> None:
        write_bolt_file(fs, f"{GO}/raft.db", {b"logs": (), b"conf": [(b"CurrentTerm", b"1")]})
        with pytest.raises(CorruptLog, match=r"CurrentTerm has 1 bytes, not 8"):
            state_of(fs)

    def test_go_folder_with_a_damaged_newest_snapshot_is_rejected(self, fs: FakeFileSystem) -> None:
        make_store(fs, f"{GO}/raft.db", LOG, term=3)
        make_snapshot(fs, GO, 5, 1)
        make_snapshot(fs, GO, 9, 1)
        fs.flip_bit(f"{GO}/snapshots/1-9-1700000000000/state.bin", 0)
        with pytest.raises(CorruptSnapshot, match=r"1-9-1700000000000/state.bin"):
            state_of(fs)

    def test_go_folder_with_a_newest_snapshot_without_meta_json_is_rejected(
        self, fs: FakeFileSystem
    ) -> None:
        make_store(fs, f"{GO}/raft.db", LOG, term=3)
        make_snapshot(fs, GO, 5, 1)
        make_snapshot(fs, GO, 9, 1)
        fs.unlink(f"{GO}/snapshots/1-9-1700000000000/meta.json")
        with pytest.raises(CorruptSnapshot, match=r"newest snapshot is unusable.*1-9-"):
            state_of(fs)

    def test_damaged_older_go_snapshot_is_accepted(self, fs: FakeFileSystem) -> None:
        make_store(fs, f"{GO}/raft.db", LOG, term=3)
        make_snapshot(fs, GO, 5, 1)
        make_snapshot(fs, GO, 9, 1)
        fs.unlink(f"{GO}/snapshots/1-5-1700000000000/meta.json")
        state = state_of(fs)
        assert state.snapshot is not None
        assert 9 == state.snapshot.meta.index
        assert "older snapshot" in state.notes[0]

    def test_unfinished_go_snapshot_is_ignored_and_kept(self, fs: FakeFileSystem) -> None:
        make_store(fs, f"{GO}/raft.db", LOG, term=3)
        make_snapshot(fs, GO, 9, 1)
        fs.mkdir(f"{GO}/snapshots/9-999-1700000000000.tmp")
        assert 10 == state_of(fs).first_index
        assert fs.exists(f"{GO}/snapshots/9-999-1700000000000.tmp")


class TestTakingOver:
    @pytest.mark.parametrize("snapshot", [None, 9, 12, 20])
    def test_imported_folder_has_the_state_of_the_go_folder(
        self, fs: FakeFileSystem, snapshot: int | None
    ) -> None:
        make_store(fs, f"{GO}/raft.db", LOG, term=5, vote_term=5, vote=OTHER.encode())
        if snapshot:
            make_snapshot(fs, GO, snapshot, 1 if snapshot < 10 else 3, [b"a" * 100, b"b"])
        first = (snapshot or 0) + 1
        with taken_over(fs) as folder:
            assert HardState(Term(5), OTHER) == folder.stable.load()
            assert LOG[first - 1 :] == list(stored_entries(folder, Index(first)))
            newest = folder.snapshots.newest_restorable()
            assert snapshot == (newest.meta.index if newest else None)
            if newest:
                assert b"a" * 100 + b"b" == folder.snapshots.open(newest).read(1000)

    @pytest.mark.parametrize(
        "folder",
        sorted({path.parent for path in GO_STORES if path.name == "raft.db"}),
        ids=lambda path: path.name,
    )
    def test_recorded_go_folders_survive_import_and_export(
        self, fs: FakeFileSystem, folder: Path
    ) -> None:
        put_fixture(fs, folder)
        before = state_of(fs)
        with GoFolder(fs, GO) as go:
            log = list(go.entries())
        with taken_over(fs) as ours:
            export_to_go(fs, ours, BACK)
        with GoFolder(fs, BACK) as go:
            after = go.state
            assert log == list(go.entries())
        assert (before.hard_state, before.snapshot) == (after.hard_state, after.snapshot)
        assert (before.configuration, before.last_index) == (after.configuration, after.last_index)

    def test_recorded_go_cluster_has_the_state_that_go_reported(self) -> None:
        told = json.loads((FIXTURES / "raft/cluster-data/state.json").read_text())
        for name, peer in told.items():
            with GoFolder(RealFileSystem(), str(FIXTURES / "raft/cluster-data" / name)) as go:
                entries_told = [
                    each for each in peer["log"]["entries"] if each["index"] >= go.state.first_index
                ]
                data = [
                    (each.index, each.term, each.data.hex())
                    for each in go.entries()
                    if each.type == 0
                ]
            status = peer["status"]
            assert status["last_log_index"] == go.state.last_index
            assert status["last_log_term"] == go.state.last_term
            assert [server["id"] for server in status["config"]] == list(go.state.configuration.ids)
            assert [
                (each["index"], each["term"], each["data_hex"])
                for each in entries_told
                if each["type"] == "LogCommand"
            ] == data

    def test_imported_folder_is_durable_except_its_name(self, fs: FakeFileSystem) -> None:
        make_store(fs, f"{GO}/raft.db", LOG, term=3)
        make_snapshot(fs, GO, 9, 1)
        with GoFolder(fs, GO) as go:
            import_go_folder(fs, go, OURS, ME, segment_bytes=4096)
        fs.sync_directory("/")
        fs.sync_directory(GO)
        assert not fs.has_unsynced()

    def test_go_cannot_start_on_an_imported_folder(self, fs: FakeFileSystem) -> None:
        make_store(fs, f"{GO}/raft.db", LOG, term=3)
        taken_over(fs).close()
        assert fs.is_directory(f"{OURS}/raft.db")

    def test_data_folder_with_a_go_log_is_rejected(self, fs: FakeFileSystem) -> None:
        make_store(fs, f"{GO}/raft.db", LOG, term=3)
        with pytest.raises(StorageError, match=r"migrate from-go"):
            DataFolder.open(GO, ME, fs=fs)


def _without_last(made: Callable[..., Iterator[list[LogEntry]]]) -> Callable[..., object]:
    return lambda log: made(list(log)[:-1])


def _with_another(made: Callable[..., Iterator[list[LogEntry]]]) -> Callable[..., object]:
    return lambda log: made([*list(log)[:-1], entry(12, 3, b"another")])


class TestTheCheck:
    """Import and export compare the copy with its source."""

    @pytest.mark.parametrize(
        ("fault", "why"),
        [
            (_without_last, "differs from its source"),
            (_with_another, "differs from its source: LogEntry"),
        ],
    )
    def test_import_detects_a_lost_or_changed_entry(
        self,
        fs: FakeFileSystem,
        monkeypatch: pytest.MonkeyPatch,
        fault: Callable[..., Callable[..., object]],
        why: str,
    ) -> None:
        monkeypatch.setattr(convert, "_batches", fault(convert._batches))
        make_store(fs, f"{GO}/raft.db", LOG, term=3)
        with pytest.raises(StorageError, match=why):
            taken_over(fs)

    def test_import_detects_a_changed_snapshot(
        self, fs: FakeFileSystem, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        def copy(*_: object) -> None:
            make_snapshot(fs, OURS, 9, 1, [b"another"])

        monkeypatch.setattr(convert, "copy_snapshot", copy)
        make_store(fs, f"{GO}/raft.db", LOG, term=3)
        make_snapshot(fs, GO, 9, 1)
        with pytest.raises(StorageError, match=r"differs from its source: .*SnapshotInfo"):
            taken_over(fs)

    def test_go_snapshot_with_the_wrong_index_in_its_name_is_rejected(
        self, fs: FakeFileSystem
    ) -> None:
        make_store(fs, f"{GO}/raft.db", LOG, term=3)
        make_snapshot(fs, GO, 9, 1)
        renamed(fs, "1-9-1700000000000", "1-8-1700000000000")
        with pytest.raises(StorageError, match=r"1-8-1700000000000"):
            taken_over(fs)

    def test_snapshot_copy_with_another_name_is_rejected(self, fs: FakeFileSystem) -> None:
        make_store(fs, f"{GO}/raft.db", LOG, term=3)
        make_snapshot(fs, GO, 9, 1)
        with GoFolder(fs, GO) as go:
            snapshot = go.open_snapshot()
        assert snapshot is not None
        with pytest.raises(StorageError, match=r"the copy of snapshot .* differs"):
            convert.copy_snapshot(snapshot, FileSnapshotStore(fs, GO))

    def test_go_snapshot_with_an_unknown_name_is_rejected(self, fs: FakeFileSystem) -> None:
        make_store(fs, f"{GO}/raft.db", LOG, term=3)
        make_snapshot(fs, GO, 9, 1)
        renamed(fs, "1-9-1700000000000", "1-9-mine")
        with pytest.raises(CorruptSnapshot, match="has a name that Go does not generate"):
            state_of(fs)

    def test_export_detects_a_lost_vote(
        self, fs: FakeFileSystem, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr(convert, "_conf", lambda _: [(b"CurrentTerm", bytes(8))])
        make_store(fs, f"{GO}/raft.db", LOG, term=5, vote_term=5, vote=OTHER.encode())
        with taken_over(fs) as ours, pytest.raises(StorageError, match="differs from its source"):
            export_to_go(fs, ours, BACK)

    def test_export_detects_a_changed_entry(
        self, fs: FakeFileSystem, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        changed = [*LOG[:11], entry(12, 3, b"another")]
        logs = [(uint64_key(each.index), each.encoded) for each in changed]
        monkeypatch.setattr(convert, "_logs", lambda _: logs)
        make_store(fs, f"{GO}/raft.db", LOG, term=5)
        with (
            taken_over(fs) as ours,
            pytest.raises(StorageError, match="differs from its source: LogEntry"),
        ):
            export_to_go(fs, ours, BACK)

    def test_go_entry_with_an_invalid_key_is_rejected(self, fs: FakeFileSystem) -> None:
        write_bolt_file(fs, f"{GO}/raft.db", {b"logs": [(b"short", b"")], b"conf": ()})
        with pytest.raises(CorruptLog, match="the key 73686f7274 of an entry has 5 bytes, not 8"):
            state_of(fs)

    @pytest.mark.slow
    def test_import_writes_large_entries_in_several_batches(self, fs: FakeFileSystem) -> None:
        large = entries(2, 9, size=1 << 20)
        make_store(fs, f"{GO}/raft.db", [LOG[0], *large], term=1)
        with taken_over(fs) as ours:
            assert [LOG[0], *large] == list(stored_entries(ours, Index(1)))


def renamed(fs: FakeFileSystem, old: str, new: str) -> None:
    """Rename the directory of a snapshot, and change the ID in its ``meta.json``."""
    fs.rename(f"{GO}/snapshots/{old}", f"{GO}/snapshots/{new}")
    file = fs.open_file(f"{GO}/snapshots/{new}/meta.json")
    info = parse_meta(file.pread(file.size(), 0))
    file.truncate(0)
    file.pwrite(encode_meta(replace(info, snapshot_id=new)), 0)


class TestGivingBack:
    def test_exported_folder_has_term_vote_log_and_snapshot(self, fs: FakeFileSystem) -> None:
        make_store(fs, f"{GO}/raft.db", LOG, term=3)
        make_snapshot(fs, GO, 9, 1)
        with taken_over(fs) as ours:
            ours.stable.save(HardState(Term(8), ME))
            ours.log.write(Index(11), entries(11, 30, term=7))
            export_to_go(fs, ours, BACK)
        with closing(GoStore(fs, f"{BACK}/raft.db")) as store:
            vote = store.vote()
            assert (8, 8, ME) == (vote.current_term, vote.last_vote_term, vote.last_vote_candidate)
            assert [LOG[9], *entries(11, 30, term=7)] == list(store.entries(Index(1)))
        assert ["1-9-1700000000000"] == fs.listdir(f"{BACK}/snapshots")

    @pytest.mark.slow
    def test_export_includes_entries_before_the_snapshot(self, fs: FakeFileSystem) -> None:
        with DataFolder.open(OURS, ME, fs=fs, lock_path="/lock") as ours:
            ours.stable.save(HardState(Term(3)))
            ours.log.write(None, LOG)
            make_snapshot(fs, OURS, 9, 1)
            export_to_go(fs, ours, BACK)
        with closing(GoStore(fs, f"{BACK}/raft.db")) as store:
            assert LOG == list(store.entries(Index(1)))
            assert store.vote().last_vote_candidate is None
