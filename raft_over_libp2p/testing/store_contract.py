"""Check whether stores fulfil the contract in ``storage.interface``.

Use this to test your own implementation::

    def test_my_log() -> None:
        check_log_store(lambda: MyLog(fresh_table()), reopen=lambda log: MyLog(log.table))

``make`` returns a new, empty store. ``reopen`` opens an existing store again, as after a restart.
Without it, the checks do not cover restarts. They cannot cover crashes and full disks; test those
with a faulty disk.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, TypeAlias

from raft_over_libp2p.core.ready import HardState, SnapshotMeta
from raft_over_libp2p.errors import LocalProtocolError
from raft_over_libp2p.storage.interface import (
    LogStore,
    SnapshotInfo,
    SnapshotStore,
    StableStore,
)
from raft_over_libp2p.testing.contract import ContractBroken, check_equal
from raft_over_libp2p.types import (
    CONFIGURATION_TYPES,
    NO_TERM,
    Configuration,
    Index,
    LogEntry,
    LogPosition,
    LogType,
    ServerID,
    Term,
)
from raft_over_libp2p.wire.configuration import GoConfigurationCodec
from raft_over_libp2p.wire.log_entry import encode_entry

_ReopenLog: TypeAlias = Callable[[], LogStore]
_ReopenStable: TypeAlias = Callable[[], StableStore]
_ReopenSnapshots: TypeAlias = Callable[[], SnapshotStore]

_ALL: Final = 1 << 30
_MEMBERS: Final = Configuration.of_voters(ServerID("a"), ServerID("b"))


def check_log_store[LogT: LogStore](
    make: Callable[[], LogT], reopen: Callable[[LogT], LogStore] = lambda log: log
) -> None:
    """Run every check of a ``LogStore``.

    Raises:
        ContractBroken: a check failed.

    """
    for check in LOG_STORE_CHECKS:
        log = make()
        check(log, partial(reopen, log))


def check_stable_store[StableT: StableStore](
    make: Callable[[], StableT], reopen: Callable[[StableT], StableStore] = lambda stable: stable
) -> None:
    """Run every check of a ``StableStore``. Raises the errors of :func:`check_log_store`."""
    for check in STABLE_STORE_CHECKS:
        stable = make()
        check(stable, partial(reopen, stable))


def check_snapshot_store[SnapshotsT: SnapshotStore](
    make: Callable[[], SnapshotsT],
    reopen: Callable[[SnapshotsT], SnapshotStore] = lambda snapshots: snapshots,
) -> None:
    """Run every check of a ``SnapshotStore``, which must keep at least two snapshots."""
    for check in SNAPSHOT_STORE_CHECKS:
        snapshots = make()
        check(snapshots, partial(reopen, snapshots))


def _check_rejected(what: str, call: Callable[[], object]) -> None:
    try:
        call()
    except LocalProtocolError:
        return
    raise ContractBroken(f"{what}: expected LocalProtocolError, but the call succeeded")


def _entry(index: int, term: int = 1, kind: LogType = LogType.COMMAND) -> LogEntry:
    data = b"entry %d of %d" % (index, term)
    if kind in CONFIGURATION_TYPES:
        data = GoConfigurationCodec().encode(_MEMBERS)
    made = LogEntry(Index(index), Term(term), kind, data, b"extensions")
    encode_entry(made)
    return made


def _entries(first: int, last: int, term: int = 1) -> list[LogEntry]:
    return [_entry(index, term) for index in range(first, last + 1)]


def _check_log(what: str, log: LogStore, expected: Sequence[LogEntry], first: int = 1) -> None:
    """Compare the whole log with ``expected``, with each method that reads it."""
    bounds = (log.first_index(), log.last_index())
    check_equal(f"{what}, first and last index", (first, first + len(expected) - 1), bounds)
    found = list(log.entries(*bounds, _ALL))
    check_equal(f"{what}, entries", list(expected), found)
    check_equal(f"{what}, encoded", [e.encoded for e in expected], [e.encoded for e in found])
    check_equal(f"{what}, terms", [e.term for e in expected], [log.term(e.index) for e in expected])


def _log_starts_empty(log: LogStore, reopen: _ReopenLog) -> None:
    _check_log("a new log", log, [])
    check_equal("configurations of a new log", (), log.configuration_entries())
    _check_log("an empty log opened again", reopen(), [])


def _log_returns_written_entries(log: LogStore, reopen: _ReopenLog) -> None:
    log.write(None, _entries(1, 3))
    log.write(None, _entries(4, 5, term=7))
    expected = _entries(1, 3) + _entries(4, 5, term=7)
    _check_log("two writes", log, expected)
    check_equal("a part of it", expected[1:4], list(log.entries(Index(2), Index(4), _ALL)))
    check_equal("no entries", [], list(log.entries(Index(4), Index(3), _ALL)))
    _check_log("two writes, opened again", reopen(), expected)


def _log_limits_entries_to_max_bytes(log: LogStore, _reopen: _ReopenLog) -> None:
    made = _entries(1, 9)
    log.write(None, made)
    size = len(made[0].encoded or b"")
    limits = (0, size, 2 * size + 1, _ALL)
    counts = [len(log.entries(Index(2), Index(9), limit)) for limit in limits]
    check_equal("entries within max_bytes, at least one", [1, 1, 2, 8], counts)


def _log_replaces_a_suffix(log: LogStore, reopen: _ReopenLog) -> None:
    log.write(None, _entries(1, 10))
    log.write(Index(4), _entries(4, 5, term=2))
    _check_log("a suffix replaced", log, _entries(1, 3) + _entries(4, 5, term=2))
    log.write(Index(3), ())
    _check_log("a suffix removed", log, _entries(1, 2))
    log.write(Index(3), ())
    _check_log("truncated after its end", log, _entries(1, 2))
    log.write(Index(1), ())
    log.write(None, _entries(1, 2, term=3))
    _check_log("all of it replaced, opened again", reopen(), _entries(1, 2, term=3))


def _log_rejects_gaps(log: LogStore, _reopen: _ReopenLog) -> None:
    log.write(None, _entries(1, 3))
    for place in (0, 5):
        what = f"a log to 3 truncated from {place}"
        _check_rejected(what, partial(log.write, Index(place), ()))
    _check_rejected("entry 5 after 3", lambda: log.write(None, [_entry(5)]))
    bare = LogEntry(Index(4), Term(1))
    _check_rejected("an entry without encoded", lambda: log.write(None, [bare]))
    _check_log("after what was refused", log, _entries(1, 3))


def _log_rejects_reads_of_missing_entries(log: LogStore, _reopen: _ReopenLog) -> None:
    log.write(None, _entries(1, 3))
    for index in (Index(0), Index(4)):
        _check_rejected(f"term of {index}", partial(log.term, index))
        _check_rejected(f"place of {index}", partial(log.place, index))
        _check_rejected(f"entry {index}", partial(log.entries, index, index, _ALL))


def _log_lists_configurations(log: LogStore, reopen: _ReopenLog) -> None:
    made = _entries(1, 9)
    for index, kind in zip((1, 4, 8), CONFIGURATION_TYPES, strict=True):
        made[index - 1] = _entry(index, kind=kind)
    log.write(None, made)
    check_equal("configurations", (made[0], made[3], made[7]), log.configuration_entries())
    log.write(Index(8), ())
    check_equal("without the truncated one", (made[0], made[3]), log.configuration_entries())
    again = reopen()
    check_equal("opened again", (made[0], made[3]), again.configuration_entries())
    again.reset(Index(20))
    check_equal("configurations of an empty log", (), again.configuration_entries())


def _log_removes_a_prefix(log: LogStore, reopen: _ReopenLog) -> None:
    made = _entries(1, 9)
    log.write(None, made)
    upto = Index(4)
    first = log.remove_prefix(upto)
    if not 1 <= first <= upto + 1:
        raise ContractBroken(f"remove_prefix(4): expected a first index from 1 to 5, found {first}")
    _check_log("after the removed entries", log, made[first - 1 :], first)
    again = reopen()
    # Removed entries may reappear after a restart, but no other entry may be missing.
    begins = again.first_index()
    if begins > first:
        raise ContractBroken(f"opened again: expected a first index up to {first}, found {begins}")
    _check_log("opened again", again, made[begins - 1 :], begins)


def _log_can_be_reset(log: LogStore, reopen: _ReopenLog) -> None:
    log.write(None, _entries(1, 10))
    log.reset(Index(5))
    _check_log("reset to 5", log, [], first=5)
    log.reset(Index(21))
    _check_log("reset to 21", log, [], first=21)
    _check_rejected("a write before 21", lambda: log.write(Index(20), ()))
    _check_rejected("a log from 0 on", lambda: log.reset(Index(0)))
    log.write(None, _entries(21, 23, term=4))
    _check_log(
        "written to after a reset, opened again", reopen(), _entries(21, 23, term=4), first=21
    )


def _log_check_space_changes_nothing(log: LogStore, reopen: _ReopenLog) -> None:
    log.check_space()
    log.write(None, _entries(1, 3))
    log.check_space()
    _check_log("after check_space", log, _entries(1, 3))
    log.write(None, _entries(4, 4))
    _check_log("after check_space, opened again", reopen(), _entries(1, 4))


def _store_can_be_closed_twice(store: LogStore | StableStore, _reopen: object) -> None:
    store.close()
    store.close()


LOG_STORE_CHECKS: Final = (
    _log_starts_empty,
    _log_returns_written_entries,
    _log_limits_entries_to_max_bytes,
    _log_replaces_a_suffix,
    _log_rejects_gaps,
    _log_rejects_reads_of_missing_entries,
    _log_lists_configurations,
    _log_removes_a_prefix,
    _log_can_be_reset,
    _log_check_space_changes_nothing,
    _store_can_be_closed_twice,
)
"""Each check receives a new, empty log and a function to open it again."""


def _stable_starts_at_term_0(stable: StableStore, reopen: _ReopenStable) -> None:
    check_equal("a new one", HardState(NO_TERM), stable.load())
    check_equal("a new one opened again", HardState(NO_TERM), reopen().load())


def _stable_keeps_last_state(stable: StableStore, reopen: _ReopenStable) -> None:
    states = [HardState(Term(3), ServerID("a")), HardState(Term(3), ServerID("b" * 52))]
    for state in [*states, HardState(Term(2**40))]:
        stable.save(state)
        check_equal("what was saved", state, stable.load())
    stable.save(HardState(Term(2**40), ServerID("c")))
    check_equal("opened again", HardState(Term(2**40), ServerID("c")), reopen().load())


def _stable_rejects_lower_term(stable: StableStore, reopen: _ReopenStable) -> None:
    state = HardState(Term(5), ServerID("a"))
    stable.save(state)
    _check_rejected("term 4 after 5", lambda: stable.save(HardState(Term(4))))
    check_equal("after what was refused", state, stable.load())
    check_equal("after what was refused, opened again", state, reopen().load())


def _stable_keeps_catch_up_position(stable: StableStore, reopen: _ReopenStable) -> None:
    state = HardState(Term(5), ServerID("a"), LogPosition(Term(4), Index(2**40)))
    stable.save(state)
    again = reopen()
    check_equal("opened again", state, again.load())
    again.save(HardState(Term(5), ServerID("a")))
    check_equal("the position after one without it was saved", None, again.load().catch_up_to)


STABLE_STORE_CHECKS: Final = (
    _stable_starts_at_term_0,
    _stable_keeps_last_state,
    _stable_rejects_lower_term,
    _stable_keeps_catch_up_position,
    _store_can_be_closed_twice,
)
"""Each check receives a new, empty store and a function to open it again."""


def _meta(index: int, term: int = 1) -> SnapshotMeta:
    return SnapshotMeta(
        index=Index(index), term=Term(term), configuration=_MEMBERS, configuration_index=Index(1)
    )


def _taken(store: SnapshotStore, index: int, term: int) -> SnapshotInfo:
    sink = store.create(_meta(index, term), 1000)
    sink.write(b"state")
    return sink.finish()


def _content(store: SnapshotStore, info: SnapshotInfo) -> bytes:
    reader = store.open(info)
    try:
        return b"".join(iter(lambda: reader.read(3), b""))
    finally:
        reader.close()
        reader.close()


def _snapshots_start_empty(store: SnapshotStore, reopen: _ReopenSnapshots) -> None:
    for each in (store, reopen()):
        found = (each.list(), each.newest_restorable(), each.skipped)
        check_equal("a new store", ((), None, ()), found)


def _snapshots_return_written_data(store: SnapshotStore, reopen: _ReopenSnapshots) -> None:
    sink = store.create(_meta(7, 2), 1000)
    for chunk in (b"one ", b"", b"two"):
        sink.write(chunk)
    check_equal("bytes written", 7, sink.size_bytes)
    info = sink.finish()
    described = (info.meta, info.size_bytes, info.snapshot_id)
    check_equal("its description", (_meta(7, 2), 7, "2-7-1000"), described)
    check_equal("its CRC-64", "7c23588b95643238", info.checksum.hex())
    again = reopen()
    check_equal("what is listed", ((info,), info), (again.list(), again.newest_restorable()))
    check_equal("its bytes", b"one two", _content(again, info))


def _snapshots_are_hidden_until_finished(store: SnapshotStore, reopen: _ReopenSnapshots) -> None:
    unfinished, cancelled = store.create(_meta(7), 1000), store.create(_meta(8), 1000)
    unfinished.write(b"half")
    cancelled.cancel()
    cancelled.cancel()
    check_equal("while one is written", (), store.list())
    _check_rejected("writing on", lambda: cancelled.write(b"more"))
    _check_rejected("finishing it", cancelled.finish)
    check_equal("opened again", (), reopen().list())


def _snapshots_have_unique_ids(store: SnapshotStore, _reopen: _ReopenSnapshots) -> None:
    first, second = store.create(_meta(7), 1000), store.create(_meta(7), 1000)
    first.write(b"first")
    second.write(b"second")
    infos = (second.finish(), first.finish())
    check_equal("their names", ["1-7-1001", "1-7-1000"], [info.snapshot_id for info in infos])
    check_equal("their bytes", [b"second", b"first"], [_content(store, info) for info in infos])
    first.cancel()
    check_equal("cancelled after its end", 2, len(store.list()))


def _snapshots_are_listed_newest_first(store: SnapshotStore, _reopen: _ReopenSnapshots) -> None:
    old = _taken(store, 50, term=1)
    new = _taken(store, 9, term=2)
    check_equal("by term, then index", (new, old), store.list()[:2])
    newer = _taken(store, 10, term=2)
    check_equal("the newest", newer, store.newest_restorable())
    one_for_a_lower_index = _taken(store, 3, term=1)
    if one_for_a_lower_index not in store.list():
        raise ContractBroken("a snapshot must not be removed by its own finish")


def _snapshots_are_hidden_while_sealed(store: SnapshotStore, reopen: _ReopenSnapshots) -> None:
    sink = store.create(_meta(7), 1000)
    sink.write(b"kept")
    reader = sink.seal()
    _check_rejected("writing to a sealed snapshot", lambda: sink.write(b"more"))
    check_equal("while it is only sealed", (), store.list())
    info = sink.finish()
    check_equal("read through the finish", b"kept", reader.read(100))
    reader.close()
    check_equal("when it is finished", (info,), store.list())
    store.create(_meta(8), 1000).seal().close()
    check_equal("opened again with one that was only sealed", (info,), reopen().list())


SNAPSHOT_STORE_CHECKS: Final = (
    _snapshots_start_empty,
    _snapshots_return_written_data,
    _snapshots_are_hidden_until_finished,
    _snapshots_have_unique_ids,
    _snapshots_are_listed_newest_first,
    _snapshots_are_hidden_while_sealed,
)
"""Each check receives a new, empty store and a function to open it again."""
