"""All stores of this project fulfil their contracts, and the checks reject faulty stores."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

import pytest

from raft_over_libp2p.core.ready import HardState, SnapshotMeta
from raft_over_libp2p.errors import LocalProtocolError, StorageError
from raft_over_libp2p.storage.interface import SnapshotInfo
from raft_over_libp2p.storage.log_store import SegmentedLog
from raft_over_libp2p.storage.memory import (
    MemoryLog,
    MemorySnapshotReader,
    MemorySnapshots,
    MemorySnapshotSink,
    MemoryStable,
)
from raft_over_libp2p.storage.snapshot_store import FileSnapshotStore
from raft_over_libp2p.storage.vote_store import VoteStore
from raft_over_libp2p.testing.contract import ContractBroken
from raft_over_libp2p.testing.store_contract import (
    LOG_STORE_CHECKS,
    SNAPSHOT_STORE_CHECKS,
    STABLE_STORE_CHECKS,
    check_log_store,
    check_snapshot_store,
    check_stable_store,
)
from raft_over_libp2p.types import Index, LogEntry, Term
from tests.support.raft.disks import Disk
from tests.support.raft.snapshots import meta

FOLDER_ID = b"folder id 16 byt"


class Folders:
    """Opens stores in new directories of one disk."""

    def __init__(self, disk: Disk) -> None:
        self.disk = disk
        self.count = 0

    def new(self) -> str:
        self.count += 1
        path = f"{self.disk.root}/{self.count}"
        self.disk.fs.mkdir(path)
        return path

    def log(self, path: str | None = None) -> SegmentedLog:
        return SegmentedLog(self.disk.fs, path or self.new(), FOLDER_ID, segment_bytes=256)

    def log_again(self, log: SegmentedLog) -> SegmentedLog:
        log.close()
        return self.log(log.end[0].rpartition("/")[0])

    def stable(self) -> VoteStore:
        path = self.new()
        VoteStore.create(self.disk.fs, path)
        return VoteStore(self.disk.fs, path, lambda: 0)

    def stable_again(self, stable: VoteStore) -> VoteStore:
        stable.close()
        return VoteStore(self.disk.fs, stable.path.rpartition("/")[0], lambda: 0)

    def snapshots(self) -> FileSnapshotStore:
        return FileSnapshotStore(self.disk.fs, self.new(), retain=2)

    def snapshots_again(self, snapshots: FileSnapshotStore) -> FileSnapshotStore:
        return FileSnapshotStore(self.disk.fs, snapshots.path.rpartition("/")[0], retain=2)


class TestFiles:
    def test_the_log(self, disk: Disk) -> None:
        folders = Folders(disk)
        check_log_store(folders.log, folders.log_again)

    def test_term_and_vote(self, disk: Disk) -> None:
        folders = Folders(disk)
        check_stable_store(folders.stable, folders.stable_again)

    def test_snapshots(self, disk: Disk) -> None:
        folders = Folders(disk)
        check_snapshot_store(folders.snapshots, folders.snapshots_again)


class TestMemory:
    def test_the_log(self) -> None:
        check_log_store(MemoryLog)

    def test_term_and_vote(self) -> None:
        check_stable_store(MemoryStable)

    def test_snapshots(self) -> None:
        check_snapshot_store(MemorySnapshots)

    def test_the_oldest_snapshots_beyond_the_limit_go(self) -> None:
        store = MemorySnapshots(retain=1)
        for index in (7, 8):
            store.create(meta(index), 1000).finish()
        assert [8] == [info.meta.index for info in store.list()]

    def test_a_snapshot_over_the_limit_is_not_kept(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr("raft_over_libp2p.limits.MAX_SNAPSHOT_BYTES", 3)
        monkeypatch.setattr("raft_over_libp2p.limits.MAX_SNAPSHOT_IN_MEMORY_BYTES", 3)
        sink = MemorySnapshots().create(meta(7), 1000)
        with pytest.raises(StorageError, match="exceeds the limit of 3 bytes"):
            sink.write(b"four")
        with pytest.raises(LocalProtocolError, match="finished or cancelled"):
            sink.finish()

    def test_at_least_one_snapshot_is_retained(self) -> None:
        with pytest.raises(LocalProtocolError, match="retain at least 1"):
            MemorySnapshots(retain=0)


# -- stores with one fault each


class _BornWithAnEntry(MemoryLog):
    def first_index(self) -> Index:
        return Index(2) if not self._entries and self._first == 1 else super().first_index()


class _LosesExtensions(MemoryLog):
    def entries(self, low: Index, high: Index, max_bytes: int) -> Sequence[LogEntry]:
        return [
            LogEntry(e.index, e.term, e.type, e.data, encoded=e.encoded)
            for e in super().entries(low, high, max_bytes)
        ]


class _GivesNothingForNoBytes(MemoryLog):
    def entries(self, low: Index, high: Index, max_bytes: int) -> Sequence[LogEntry]:
        found = super().entries(low, high, max_bytes)
        return found if sum(len(e.encoded or b"") for e in found) <= max_bytes else found[:-1]


class _OverwritesInPlace(MemoryLog):
    def write(self, truncate_from: Index | None, entries: Sequence[LogEntry]) -> None:
        rest = []
        if truncate_from is not None and entries:
            rest = self._entries[entries[-1].index - self._first + 1 :]
        super().write(truncate_from, [*entries, *rest])


class _WritesBeforeItLooks(MemoryLog):
    def write(self, truncate_from: Index | None, entries: Sequence[LogEntry]) -> None:
        try:
            super().write(truncate_from, entries)
        except LocalProtocolError:
            self._entries.extend(entries)
            raise


class _ReadsWhatItLacks(MemoryLog):
    def term(self, index: Index) -> Term:
        return super().term(index) if self.first_index() <= index <= self.last_index() else Term(0)


class _RemembersConfigurations(MemoryLog):
    def __init__(self) -> None:
        super().__init__()
        self.listed: list[LogEntry] = []

    def configuration_entries(self) -> tuple[LogEntry, ...]:
        self.listed = self.listed or list(super().configuration_entries())
        return tuple(self.listed)


class _RemovesOneTooMany(MemoryLog):
    def remove_prefix(self, upto: Index) -> Index:
        return super().remove_prefix(Index(upto + 1))


class _ResetsToTheEnd(MemoryLog):
    def reset(self, next_index: Index) -> None:
        super().reset(Index(max(next_index, self.last_index() + 1)))


class _ClosesOnce(MemoryLog):
    def __init__(self) -> None:
        super().__init__()
        self.is_closed = False

    def close(self) -> None:
        if self.is_closed:
            raise ContractBroken("closed twice")
        self.is_closed = True


class _ChecksSpaceWithAnEntry(MemoryLog):
    def check_space(self) -> None:
        if self._entries:
            self.write(None, [LogEntry(Index(self.last_index() + 1), Term(1), encoded=b"")])


LOG_FAULTS = (
    _BornWithAnEntry,
    _LosesExtensions,
    _GivesNothingForNoBytes,
    _OverwritesInPlace,
    _WritesBeforeItLooks,
    _ReadsWhatItLacks,
    _RemembersConfigurations,
    _RemovesOneTooMany,
    _ResetsToTheEnd,
    _ChecksSpaceWithAnEntry,
    _ClosesOnce,
)
"""One faulty store for each check, in the same order."""


class _BeginsInTermOne(MemoryStable):
    def load(self) -> HardState:
        state = super().load()
        return state if state.term else HardState(Term(1))


class _KeepsTheFirstVote(MemoryStable):
    def save(self, state: HardState) -> None:
        known = self.load()
        super().save(replace(state, vote=known.vote) if known.term == state.term else state)


class _GoesBack(MemoryStable):
    def save(self, state: HardState) -> None:
        self._state = state


class _ClosesItsFileOnce(MemoryStable):
    def __init__(self) -> None:
        super().__init__()
        self.files = ["vote"]

    def close(self) -> None:
        if not self.files:
            raise ContractBroken("closed twice")
        self.files.pop()


class _ForgetsThePosition(MemoryStable):
    def save(self, state: HardState) -> None:
        super().save(HardState(state.term, state.vote))


STABLE_FAULTS = (
    _BeginsInTermOne,
    _KeepsTheFirstVote,
    _GoesBack,
    _ForgetsThePosition,
    _ClosesItsFileOnce,
)
"""One faulty store for each check, in the same order."""


class _SkipsOne(MemorySnapshots):
    def newest_restorable(self) -> SnapshotInfo | None:
        return _NOBODYS


class _WrongChecksum(MemorySnapshots):
    def list(self) -> tuple[SnapshotInfo, ...]:
        return tuple(replace(info, checksum=bytes(8)) for info in super().list())


class _ShowsUnfinished(MemorySnapshots):
    def create(self, meta: SnapshotMeta, unix_ms: int) -> MemorySnapshotSink:
        self._kept[_NOBODYS] = b""
        return super().create(meta, unix_ms)


class _TakesANameTwice(MemorySnapshots):
    def create(self, meta: SnapshotMeta, unix_ms: int) -> MemorySnapshotSink:
        self._ids.clear()
        return super().create(meta, unix_ms)


class _ListsByIndex(MemorySnapshots):
    def list(self) -> tuple[SnapshotInfo, ...]:
        return tuple(sorted(super().list(), key=lambda info: -info.meta.index))


class _ShowsSealed(MemorySnapshots):
    def create(self, meta: SnapshotMeta, unix_ms: int) -> MemorySnapshotSink:
        return _FinishesWhenSealed(super().create(meta, unix_ms))


class _FinishesWhenSealed(MemorySnapshotSink):
    def __init__(self, sink: MemorySnapshotSink) -> None:
        super().__init__(sink._id, sink._meta, sink._finished)

    def seal(self) -> MemorySnapshotReader:
        reader = super().seal()
        self._finished(reader.info, bytes(self._data))
        return reader


_NOBODYS = SnapshotInfo(snapshot_id="1-1-1", meta=meta(1), size_bytes=0, checksum=bytes(8))

SNAPSHOT_FAULTS = (
    _SkipsOne,
    _WrongChecksum,
    _ShowsUnfinished,
    _TakesANameTwice,
    _ListsByIndex,
    _ShowsSealed,
)
"""One faulty store for each check, in the same order."""


@pytest.mark.parametrize(
    ("check", "make"),
    [
        *zip(LOG_STORE_CHECKS, LOG_FAULTS, strict=True),
        *zip(STABLE_STORE_CHECKS, STABLE_FAULTS, strict=True),
        *zip(SNAPSHOT_STORE_CHECKS, SNAPSHOT_FAULTS, strict=True),
    ],
)
def test_each_contract_check_rejects_a_faulty_store(
    check: Callable[[object, object], None], make: Callable[[], object]
) -> None:
    store = make()
    with pytest.raises(ContractBroken):
        check(store, lambda: store)


@pytest.mark.parametrize("form", ["log", "stable", "snapshots"])
def test_contract_checks_detect_data_lost_in_a_restart(form: str) -> None:
    forgets = {
        "log": partial(check_log_store, MemoryLog, lambda _log: MemoryLog()),
        "stable": partial(check_stable_store, MemoryStable, lambda _stable: MemoryStable()),
        "snapshots": partial(
            check_snapshot_store, MemorySnapshots, lambda _snapshots: MemorySnapshots()
        ),
    }
    with pytest.raises(ContractBroken, match=r"opened again|what is listed"):
        forgets[form]()
