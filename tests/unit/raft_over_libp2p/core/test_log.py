import pytest
from hypothesis import given
from hypothesis import strategies as st

from raft_over_libp2p import limits
from raft_over_libp2p.core.log import Log
from raft_over_libp2p.core.ready import SnapshotMeta, Write
from raft_over_libp2p.types import Configuration, Index, LogEntry, Term, WriteID
from tests.support.raft.logs import MemoryLog, entry


def log_of(*terms: int) -> Log:
    return Log(MemoryLog([entry(i, t) for i, t in enumerate(terms, 1)]), None)


def test_an_opened_log_is_durable() -> None:
    log = log_of(1, 1, 2)
    assert (log.first_index, log.last_index, log.durable_index, log.last_term) == (1, 3, 3, 2)
    assert not log.has_unwritten


def test_an_empty_log_ends_at_index_0_in_term_0() -> None:
    log = log_of()
    assert (log.last_index, log.last_term, log.term(Index(0))) == (0, 0, 0)


def test_terms_outside_the_log_are_unknown() -> None:
    assert log_of(1, 1).term(Index(3)) is None


def test_entries_come_from_the_disk_and_then_from_memory() -> None:
    log = log_of(1, 1)
    log.append([entry(3, 2), entry(4, 2)])
    assert [e.index for e in log.entries(Index(1), 10, 10**6)[0]] == [1, 2]
    assert [e.index for e in log.entries(Index(3), 10, 10**6)[0]] == [3, 4]
    assert [e.index for e in log.entries(Index(4), 1, 10**6)[0]] == [4]


def test_entries_are_cut_at_the_bytes_but_one_always_comes() -> None:
    log = log_of()
    log.append([LogEntry(Index(i), Term(1), data=bytes(100)) for i in range(1, 6)])
    size = log.entries(Index(1), 1, 1)[1]
    assert len(log.entries(Index(1), 5, 1)[0]) == 1
    assert len(log.entries(Index(1), 5, 3 * size)[0]) == 3
    assert len(log.entries(Index(2), 5, 3 * size - 1)[0]) == 2
    assert log.entries(Index(2), 5, 3 * size)[1] == 3 * size


def test_a_slice_is_not_remembered_over_a_truncation() -> None:
    log = log_of(1)
    log.append([entry(2, 1), entry(3, 1)])
    log.entries(Index(2), 2, 10**6)
    log.truncate(Index(3))
    log.append([entry(3, 2)])
    assert [e.term for e in log.entries(Index(2), 2, 10**6)[0]] == [1, 2]


def test_a_truncation_of_what_was_never_written_needs_no_disk() -> None:
    log = log_of(1)
    log.append([entry(2, 1), entry(3, 1)])
    log.truncate(Index(3))
    assert log.take_unwritten(WriteID(1)).truncate_from is None


def test_a_truncation_reaches_the_disk_once_from_its_lowest_index() -> None:
    log = log_of(1, 1, 1, 1)
    log.truncate(Index(4))
    log.truncate(Index(2))
    log.append([entry(2, 2)])
    change = log.take_unwritten(WriteID(1))
    assert change.truncate_from == 2
    assert [e.term for e in change.append] == [2]
    assert not log.has_unwritten


def test_durable_falls_with_a_truncation_and_rises_with_the_write() -> None:
    log = log_of(1, 1, 1)
    log.truncate(Index(2))
    log.append([entry(2, 2)])
    log.take_unwritten(WriteID(1))
    assert log.durable_index == 1
    log.persisted(WriteID(1))
    assert log.durable_index == 2


def test_the_cache_is_bounded_and_drops_only_durable_entries() -> None:
    disk = MemoryLog()
    log = Log(disk, None)
    block = bytes(1024 * 1024)
    for number in range(1, 41):
        log.append([LogEntry(Index(number), Term(1), data=block)])
        disk.write(log.take_unwritten(WriteID(number)))
    log.persisted(WriteID(5))
    assert [e.index for e in log.entries(Index(6), 40, 10**9)[0]] == list(range(6, 41))
    assert log.undurable_bytes > 35 * len(block)
    log.persisted(WriteID(40))
    assert log.undurable_bytes == 0
    cached = log.entries(Index(40), 1, 10**9)[1] * len(log._recent)
    assert cached <= limits.MAX_LOG_CACHE_BYTES
    assert [e.index for e in log.entries(Index(1), 2, 10**9)[0]] == [1, 2]
    assert log.term(Index(3)) == 1


def test_undurable_bytes_are_the_entries_after_the_durable_one() -> None:
    log = log_of(1)
    log.append([entry(2, 1)])
    log.take_unwritten(WriteID(1))
    log.append([entry(3, 1), entry(4, 1)])
    assert log.undurable_bytes == sum(entry(i, 1).size for i in (2, 3, 4))
    log.persisted(WriteID(1))
    assert log.undurable_bytes == sum(entry(i, 1).size for i in (3, 4))
    log.truncate(Index(4))
    assert log.undurable_bytes == entry(3, 1).size


def test_a_log_behind_a_snapshot_starts_after_it() -> None:
    meta = SnapshotMeta(
        index=Index(10), term=Term(3), configuration=Configuration(), configuration_index=Index(1)
    )
    log = Log(MemoryLog([], first=11), meta)
    assert (log.first_index, log.last_index, log.last_term) == (11, 10, 3)
    assert log.term(Index(10)) == 3
    assert log.term(Index(9)) is None
    assert not log.has(Index(10))
    log.append([entry(11, 4)])
    assert log.has(Index(11))


@pytest.mark.slow
@given(st.lists(st.integers(1, 4), max_size=12), st.integers(0, 5), st.integers(0, 14))
def test_the_hint_is_the_last_index_before_whose_term_is_not_larger(steps, term, before) -> None:
    terms = sorted(steps)
    naive = max((i for i, t in enumerate(terms, 1) if i < before and t <= term), default=0)
    assert log_of(*terms).last_with_term_at_most(Term(term), Index(before)) == naive


class Model:
    """A naive model of a log in memory, its disk, and the pending writes."""

    def __init__(self) -> None:
        self.disk = MemoryLog()
        self.log = Log(self.disk, None)
        self.memory: dict[int, LogEntry] = {}
        self.writes: list[Write] = []
        self.newest_write = 0

    def do(self, step: str, number: int, term: int) -> None:
        log = self.log
        if step == "append" and number:
            new = [entry(log.last_index + 1 + i, term) for i in range(number)]
            log.append(new)
            self.memory.update({e.index: e for e in new})
        elif step == "truncate" and number < log.last_index - log.snapshot_index:
            first_removed = log.last_index - number
            log.truncate(Index(first_removed))
            self.memory = {i: e for i, e in self.memory.items() if i < first_removed}
        elif step == "snapshot":
            index = Index(log.durable_index - number)
            if index > log.snapshot_index:
                log.cover(index, self.memory[index].term)
        elif step == "compact":
            upto = Index(min(log.snapshot_index - number, log.durable_index))
            if upto >= log.first_index:
                log.remove_prefix(upto)
                self.memory = {i: e for i, e in self.memory.items() if i > upto}
        elif step == "reset":
            index = max(log.snapshot_index + 1, log.last_index + number - 3)
            log.reset(Index(index), Term(term))
            self.memory.clear()
        elif step == "write" and log.has_unwritten:
            self.newest_write += 1
            self.writes.append(log.take_unwritten(WriteID(self.newest_write)))
        elif step == "persist" and self.writes:
            write = self.writes.pop(0)
            self.disk.write(write)
            log.persisted(write.id)

    def check(self) -> None:
        log = self.log
        held = range(log.first_index, log.last_index + 1)
        assert list(self.memory) == list(held)
        assert [log.term(Index(i)) for i in held] == [e.term for e in self.memory.values()]
        safe = [i for i in held if log.snapshot_index < i <= log.durable_index]
        on_disk = {e.index: e for e in self.disk.kept}
        assert [on_disk[Index(i)] for i in safe] == [self.memory[i] for i in safe]


STEPS = ["append", "append", "truncate", "snapshot", "compact", "reset", "write", "persist"]


@pytest.mark.slow
@given(st.lists(st.tuples(st.sampled_from(STEPS), st.integers(0, 5)), max_size=40))
def test_what_is_called_durable_is_on_the_disk_or_in_a_snapshot(steps) -> None:
    """Rules 8 and 12, for any order of changes, writes and completions."""
    model = Model()
    for term, (step, number) in enumerate(steps, 1):
        model.do(step, number, term)
        model.check()
    for _ in range(len(model.writes) + 1):
        model.do("persist", 0, 0)
    model.do("write", 0, 0)
    model.do("persist", 0, 0)
    model.check()
    assert model.log.durable_index == model.log.last_index
    assert model.disk.kept == list(model.memory.values())
