import threading
from collections.abc import Sequence

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from raft_over_libp2p import limits
from raft_over_libp2p.core.ready import HardState, Write
from raft_over_libp2p.raft.disk_writer import DiskWriter, DiskWriterThread, merge_writes
from raft_over_libp2p.storage.memory import MemoryLog, MemoryStable
from raft_over_libp2p.types import Index, LogEntry, ServerID, Term, WriteID
from raft_over_libp2p.wire.log_entry import encode_entry


def applied_in_order(disk: list[LogEntry], writes: list[Write]) -> list[LogEntry]:
    """Return the log after each write has been applied individually."""
    log = list(disk)
    for write in writes:
        if write.reset_to is not None:
            log = []
        if write.truncate_from is not None:
            log = [entry for entry in log if entry.index < write.truncate_from]
        log.extend(write.append)
        if write.remove_prefix is not None:
            log = [entry for entry in log if entry.index > write.remove_prefix]
    return log


@st.composite
def runs_of_writes(draw: st.DrawFn) -> tuple[list[LogEntry], list[Write]]:
    """Draw a log, and a sequence of writes that are valid for it."""
    first = 1
    disk = [LogEntry(Index(i + 1), Term(1)) for i in range(draw(st.integers(0, 6)))]
    log, writes = list(disk), []
    for number in range(1, draw(st.integers(1, 6)) + 1):
        reset = draw(st.none() | st.none() | st.integers(1, 9))
        if reset is not None:
            first, log = reset, []
        cut = draw(st.none() | st.integers(first, first + len(log)))
        if cut is not None:
            log = log[: cut - first]
        append = tuple(
            LogEntry(Index(first + len(log) + i), Term(number + 1))
            for i in range(draw(st.integers(0, 3)))
        )
        log.extend(append)
        drop = draw(st.none() | st.integers(first, first + len(log) - 1)) if log else None
        if drop is not None:
            log, first = log[drop + 1 - first :], drop + 1
        state = draw(st.none() | st.builds(HardState, st.integers(1, 9).map(Term)))
        writes.append(
            Write(
                id=WriteID(number),
                hard_state=state,
                truncate_from=None if cut is None else Index(cut),
                append=append,
                reset_to=None if reset is None else Index(reset),
                remove_prefix=None if drop is None else Index(drop),
            )
        )
    return disk, writes


@pytest.mark.slow
@given(runs_of_writes())
def test_merged_writes_leave_the_log_that_the_single_ones_would(
    run: tuple[list[LogEntry], list[Write]],
) -> None:
    disk, writes = run

    assert applied_in_order(disk, writes) == applied_in_order(disk, [merge_writes(writes)])


@pytest.mark.slow
@given(runs_of_writes())
def test_merged_writes_keep_the_newest_hard_state_and_id(
    run: tuple[list[LogEntry], list[Write]],
) -> None:
    _, writes = run
    merged = merge_writes(writes)
    states = [write.hard_state for write in writes if write.hard_state is not None]

    assert (states[-1] if states else None, writes[-1].id) == (
        merged.hard_state,
        merged.id,
    )


def write_of(*indexes: int, term: int = 2, **changes: int) -> Write:
    return Write(
        id=WriteID(1), append=tuple(LogEntry(Index(i), Term(term)) for i in indexes), **changes
    )


@pytest.mark.parametrize(
    "writes",
    [
        pytest.param([write_of(5), write_of(6)], id="appends"),
        pytest.param([write_of(5, 6), write_of(6, term=3, truncate_from=6)], id="new entry cut"),
        pytest.param([write_of(5), write_of(3, term=3, truncate_from=3)], id="old entry cut"),
        pytest.param(
            [write_of(4, truncate_from=4), write_of(2, term=3, truncate_from=2)], id="lower cut"
        ),
        pytest.param(
            [write_of(2, 3, truncate_from=2), write_of(3, term=3, truncate_from=3)], id="higher cut"
        ),
        pytest.param([write_of(truncate_from=2), write_of(2), write_of(3)], id="cut and appends"),
        pytest.param([write_of(5), write_of(9, reset_to=9), write_of(10)], id="reset"),
        pytest.param(
            [write_of(remove_prefix=1), write_of(remove_prefix=2), write_of(5)], id="compactions"
        ),
    ],
)
def test_one_group_of_writes_leaves_the_log_that_the_single_ones_would(writes: list[Write]) -> None:
    disk = [LogEntry(Index(index), Term(1)) for index in (1, 2, 3, 4)]

    merged = merge_writes(writes)

    assert applied_in_order(disk, writes) == applied_in_order(disk, [merged])
    assert merged.hard_state is None


def test_newest_vote_of_one_group_of_writes_is_stored_before_the_group_is_reported() -> None:
    stable, reports = MemoryStable(), []
    writer = DiskWriter(
        MemoryLog(),
        stable,
        persisted=lambda write: reports.append((write, stable.load())),
        failed=pytest.fail,
    )
    newest = HardState(Term(3), ServerID("c"))
    for number, state in enumerate([HardState(Term(2), ServerID("b")), newest, None], 1):
        writer.submit(Write(id=WriteID(number), hard_state=state))

    writer.flush()

    assert [(3, newest)] == reports


class SlowLog(MemoryLog):
    """A log that finishes a write only when ``may_end`` is set."""

    def __init__(self) -> None:
        super().__init__()
        self.has_begun, self.may_end = threading.Event(), threading.Event()

    def write(self, truncate_from: Index | None, entries: Sequence[LogEntry]) -> None:
        self.has_begun.set()
        self.may_end.wait(10)
        super().write(truncate_from, entries)


class Awaited:
    """A lock that lets the current write finish when this thread waits for the lock."""

    def __init__(self, log: SlowLog) -> None:
        self.log, self.lock, self.thread = log, threading.Lock(), threading.current_thread()

    def __enter__(self) -> None:
        if threading.current_thread() is self.thread:
            self.log.may_end.set()
        self.lock.acquire()

    def __exit__(self, *_: object) -> None:
        self.lock.release()


async def test_writes_of_a_dropped_core_end_before_the_next_core_reads_the_log(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """If only a snapshot found the disk full, the log thread has not failed, and may still write."""

    def ignore(*_: object) -> None:
        pass

    log = SlowLog()
    writer = DiskWriterThread(log, MemoryStable(), persisted=ignore, failed=ignore)
    monkeypatch.setattr(writer, "_is_writing", Awaited(log))
    writer.start()
    for index in (1, 2):
        entry = LogEntry(Index(index), Term(1))
        encode_entry(entry)
        writer.submit(Write(id=WriteID(index), append=(entry,)))
        log.has_begun.wait(10)

    writer.next_generation()
    found = log.last_index()
    writer.close()

    assert (1, 1) == (found, log.last_index())


@pytest.mark.parametrize("is_hung", [False, True])
async def test_flush_waits_for_a_fast_disk_but_not_for_a_hung_one(
    is_hung: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    resumed, persisted = threading.Event(), trio.Event()

    class Stable(MemoryStable):
        def save(self, state: HardState) -> None:
            resumed.wait()

    if not is_hung:
        monkeypatch.setattr(limits, "MAX_DISK_WAIT_S", 30)
        resumed.set()
    writer = DiskWriterThread(
        MemoryLog(), Stable(), persisted=lambda _: persisted.set(), failed=pytest.fail
    )
    writer.start()
    writer.submit(Write(id=WriteID(1), hard_state=HardState(Term(1))))

    writer.flush()

    was_reported = persisted.is_set()
    resumed.set()
    await persisted.wait()
    writer.close()
    assert was_reported is not is_hung
