"""Compares the pins of the IPFS daemon with the pinset, page by page.

The daemon's list is sorted on disk. It is then read beside the pinset, in the order of the CIDs. A
comparison that *repairs* queues the missing pins, and has the record sorted. Any other only notes them
as *lost*. With a large pinset, the list has only the direct pins, and ``daemon_questions`` finds the
recursive ones. Invariants:

1. While ``is_known``, each pin of this peer has an operation, or is lost, or was held: the daemon
   showed it in a comparison, or has confirmed it since.
2. A comparison says nothing about a CID that was planned or finished after the list was requested. Its
   operation knows better.
3. One comparison runs at a time. All callers that arrive meanwhile share the next one.
4. While no result is known, a repair stops any other comparison. Its callers then wait for the repair.
"""

import heapq
import logging
from bisect import bisect_right
from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import aclosing, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import chain, islice
from operator import itemgetter
from pathlib import Path
from traceback import clear_frames
from typing import Final, TypeAlias

import msgspec
import trio

from node.consensus import Consensus
from node.errors import IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.pinset.reader import Reader
from node.pinset.scratch_tables import ScratchFailed, ScratchTables
from node.pinset.stored_state import reader_of, reading
from node.tracker import limits
from node.tracker.daemon_state import DaemonState
from node.tracker.ownership.owned_pins import OwnedPins
from node.tracker.ownership.pin_search import PinSearch
from node.tracker.ownership.pinset_histories import AFTER_ALL_CIDS
from node.tracker.pinning.daemon_questions import DaemonQuestions, ListNeeded
from node.tracker.pinning.operation_queue import Operations
from node.tracker.pinning.scheduler import Scheduler
from node.tracker.scratch import CidTable
from node.tracker.share import Share
from node.work.backoff import Backoff
from node.work.batches import batched
from node.work.pace import Pace
from node.work.task import TaskFailed
from node.work.worker import Worker
from pinstate.pin import NANOSECONDS_PER_S, PinMode
from pinstate.state import PinState
from raft_over_libp2p.errors import StorageError

logger = logging.getLogger(__name__)

_Page: TypeAlias = Sequence[tuple[bytes, bytes]]
_SCHEMA: Final = "CREATE TABLE blocks (number INTEGER PRIMARY KEY, entries BLOB);"


class DaemonPinList:
    """Sorts the daemon's pins by CID. Add all pins before taking any. Both steps raise ``ScratchFailed``.

    The daemon lists them in no order, and an insert at a random place of a large table is slow. So sorted
    runs go to the disk one after another, and are merged when they are read.
    """

    def __init__(self, folder: Path) -> None:
        self._scratch = ScratchTables(_SCHEMA, folder)
        self._unsorted: list[bytes] = []
        """An entry is a CID and a byte for its mode. No CID is the start of another one."""
        self._runs: list[range] = []
        """The numbers of the blocks of each run."""
        self._merged: Iterator[bytes] | None = None
        self._next: list[bytes] = []

    async def add(self, cids: Sequence[bytes], mode: PinMode, reader: Reader) -> None:
        """Add a page of the daemon's list. A write can wait for a busy disk, so ``reader`` does it."""
        suffix = mode.to_bytes()
        self._unsorted += [cid + suffix for cid in cids]
        if len(self._unsorted) >= limits.SORTED_RUN_PINS:
            await reader.run(self._store_run)

    def _store_run(self) -> None:
        entries, self._unsorted = sorted(self._unsorted), []
        starts = range(0, len(entries), limits.SORTED_BLOCK_PINS)
        first = self._runs[-1].stop if self._runs else 0
        self._runs.append(range(first, first + len(starts)))
        for number, start in zip(self._runs[-1], starts, strict=True):
            block = msgspec.msgpack.encode(entries[start : start + starts.step])
            self._scratch.write("INSERT INTO blocks VALUES (?, ?)", [(number, block)])

    def _read_run(self, numbers: range) -> Iterator[bytes]:
        for number in numbers:
            for (block,) in self._scratch.read(
                "SELECT entries FROM blocks WHERE number = ?", number
            ):
                yield from msgspec.msgpack.decode(block)

    def take(self, last: bytes) -> tuple[dict[bytes, int], bytes]:
        """Return the modes of the next pins up to ``last``, and the CID up to which that is all of them.

        A pin that was listed with both modes is recursive.
        """
        if self._merged is None:
            self._merged = heapq.merge(sorted(self._unsorted), *map(self._read_run, self._runs))
        most = 2 * limits.PAGE_PINS
        self._next += islice(self._merged, most - len(self._next))
        end = bisect_right(self._next, last + b"\xff")
        taken, self._next = self._next[:end], self._next[end:]
        modes = {entry[:-1]: entry[-1] for entry in reversed(taken)}
        return modes, taken[-1][:-1] if end == most else last

    async def aclose(self) -> None:
        """Drop all pins, also if the caller is cancelled."""
        await self._scratch.aclose()


@dataclass(slots=True)
class Comparison:
    """One comparison, and those who wait for it."""

    touched: CidTable
    """The CIDs of invariant 2."""
    lost: CidTable
    repairs: bool = False
    callers: int = 0
    doubts: int = 0
    """``DaemonComparisons._doubts`` when it began."""
    missing: int = 0
    error: IPFSError | StorageError | None = None
    ended: trio.Event = field(default_factory=trio.Event)
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)

    def maybe_held(self, modes: Mapping[bytes, int], cids: Sequence[bytes]) -> Container[bytes]:
        """Return those of ``cids`` that the daemon may have pinned. ``modes`` is its list for them."""
        return modes.keys() | self.touched.among([cid for cid in cids if cid not in modes])


@dataclass(eq=False, repr=False)
class DaemonComparisons:
    """Runs comparisons on request, and keeps the result of the latest one."""

    _consensus: Consensus
    _owned_pins: OwnedPins
    _search: PinSearch
    _ipfs: IPFSDaemon
    _share: Share
    _operations: Operations
    _scheduler: Scheduler
    _daemon: DaemonState
    _scratch: Path

    def __post_init__(self) -> None:
        self._histories, self._tables = self._owned_pins.histories, self._owned_pins.tables
        self._new_table = partial(CidTable, self._scratch, self._daemon.report_loss)
        self.lost = self._new_table()
        """The pins of this peer that the daemon lacks, and that have no operation."""
        self._doubts = 1
        """The number of events so far that require a comparison."""
        self._known_doubts = self._repaired_doubts = 0
        self._running: Comparison | None = None
        self._next: Comparison | None = None
        self._requests = trio.lowlevel.ParkingLot()
        no_pause = Backoff(0, 0)  # The callers wait, and decide when to retry.
        self.tasks = (
            Worker("ipfs-comparison", self._run_next, errors=(), interval_s=0, retry=no_pause),
        )
        self._operations.planned.listen(self._touch)
        self._operations.succeeded.listen(self._touch)
        self._daemon.stopped.listen(self.doubt)
        self._daemon.table_lost.listen(self._abort)

    @property
    def is_known(self) -> bool:
        """Whether a comparison began after the last :meth:`doubt`, and has ended."""
        return self._known_doubts == self._doubts

    @property
    def is_due(self) -> bool:
        """Whether :meth:`repair` is needed."""
        return self._repaired_doubts != self._doubts or not self._histories.is_sorted

    def doubt(self) -> None:
        """Note that the daemon or the pinset may have changed in an unknown way."""
        self._doubts += 1

    def _touch(self, cid: bytes) -> None:
        """Note that ``cid`` was planned anew, or that its operation has ended."""
        self.lost.discard(cid)
        if self._running is not None:
            self._running.touched.add([cid])
            self._running.lost.discard(cid)

    def _abort(self, error: StorageError) -> None:
        """Let the running comparison fail."""
        if self._running is not None:
            self._running.error = error
            self._running.scope.cancel()

    @contextmanager
    def request(self, *, is_fresh: bool) -> Iterator[Comparison]:
        """Yield a comparison, which stops if all its callers leave. A fresh one has not begun yet."""
        comparison = self._running
        if (
            is_fresh
            or comparison is None
            or comparison.doubts != self._doubts
            or comparison.scope.cancel_called
        ):
            self._next = comparison = self._next or Comparison(self._new_table(), self._new_table())
            self._requests.unpark()
        comparison.callers += 1
        try:
            yield comparison
        finally:
            comparison.callers -= 1
            if not comparison.callers:
                comparison.scope.cancel()
                if comparison is self._next:
                    self._next = None

    async def repair(self) -> None:
        """Queue the pins that the daemon lacks, and those that it must not hold any more."""
        with self.request(is_fresh=True) as comparison:
            comparison.repairs = True
            if (running := self._running) and not (running.repairs or self.is_known):
                running.scope.cancel()
                running.ended.set()
            await comparison.ended.wait()
        if comparison.error is not None:
            raise comparison.error

    async def _run_next(self) -> None:
        while (comparison := self._next) is None:
            await self._requests.park()
        self._share.catch_up()
        self._running, self._next, comparison.doubts = comparison, None, self._doubts
        try:
            with comparison.scope:
                await self._compare(comparison)
                self.lost, comparison.lost = comparison.lost, self.lost
                self._known_doubts = comparison.doubts
                if comparison.repairs:
                    self._repaired_doubts = comparison.doubts
                comparison.ended.set()
        except (IPFSError, StorageError) as error:
            if isinstance(error, ScratchFailed):
                self._daemon.report_loss(error)
            # Its frames refer to the comparison. That cycle would hold their pinset for a long time.
            clear_frames(error.__traceback__)
            comparison.error = error
        finally:
            self._running, failure = None, comparison.error
            if not comparison.ended.is_set():
                comparison.error = comparison.error or StorageError("the pin tracker does not run")
                comparison.ended.set()
            await comparison.touched.aclose()
            await comparison.lost.aclose()
        if failure is not None:
            raise TaskFailed(str(failure))

    async def _compare(self, comparison: Comparison) -> None:
        ipfs = self._ipfs
        is_large = len(self._share.state) > limits.MAX_LISTED_PINS and not ipfs.is_store
        # Only a list shows the pins that have this peer's name, and are in neither record nor pinset.
        if is_large and not (comparison.repairs and self._search.must_search):
            with_forgotten = comparison.repairs and ipfs.tells_names
            questions = DaemonQuestions(
                ipfs, self._tables.record, self._share, self._operations, with_forgotten
            )
            with suppress(ListNeeded):
                questions.check_worth()
                async with aclosing(DaemonPinList(self._scratch)) as listed:
                    await self._compare_with(comparison, listed, questions)
                ipfs.activity.pins[PinMode.RECURSIVE] = questions.pinned_count
                return
        async with aclosing(DaemonPinList(self._scratch)) as listed:
            await self._compare_with(comparison, listed, None)

    async def _compare_with(
        self, comparison: Comparison, listed: DaemonPinList, questions: DaemonQuestions | None
    ) -> None:
        state, first, after = self._share.state, self._histories.first_pinset, b""
        pace = Pace(self._consensus.raft)
        await self._list_daemon(
            comparison, listed, [PinMode.DIRECT] if questions else PinMode, pace
        )
        async for page, modes, last in reading(state, _side_by_side(state, listed)):
            if questions:
                pinned = await questions.pinned_between(after, last, page, modes)
                modes.update(dict.fromkeys(pinned, int(PinMode.RECURSIVE)))
                for cids in batched(pinned, limits.PAGE_PINS):
                    await self._search_forgotten(comparison, cids)
            await self._mark_unrecorded(page, modes)
            held = partial(comparison.maybe_held, modes)
            if comparison.repairs:
                # The sizes go before the missing pins are queued, because a queued pin counts as held.
                await self._tables.sizes.forget_lost(after, last, held)
            wanted = self._compare_page(comparison, page, modes)
            await pace.rest()
            if comparison.repairs:
                await self._tables.not_owned.review(after, last, wanted)
                unrecorded = await self._histories.sort(
                    after, last, first, wanted=wanted, held=held
                )
                not_owned = sorted(cid for cid in unrecorded if cid in modes)
                self._tables.found.send(await self._tables.not_owned.add(not_owned))
            after = last
        if comparison.repairs:
            await self._drop_outdated_errors(pace)
        await trio.lowlevel.checkpoint()  # A table may have been lost.
        if comparison.repairs:
            self._histories.end_sorting(first)
            if comparison.missing:
                logger.info("the IPFS daemon lacks %d pins; pinning them", comparison.missing)

    async def _mark_unrecorded(self, page: _Page, modes: Mapping[bytes, int]) -> None:
        """Have this peer's pins in ``page`` verified if the daemon lists them, and the record does not."""
        verdicts = self._owned_pins.verdicts
        if unrecorded := set(verdicts.unrecorded_among([cid for cid, _ in page if cid in modes])):
            ours = self._share.of_page([row for row in page if row[0] in unrecorded])
            await verdicts.mark_unrecorded(list(ours))

    async def _list_daemon(
        self, comparison: Comparison, listed: DaemonPinList, modes: Iterable[PinMode], pace: Pace
    ) -> None:
        searches = comparison.repairs and self._search.must_search
        for mode in modes:
            async with aclosing(self._ipfs.pin_pages(mode, with_names=searches)) as pages:
                async for page in pages:
                    cids = [cid for cid, _ in page]
                    await listed.add(cids, mode, reader_of(self._share.state))
                    if searches:
                        await self._search.search(page)
                    else:
                        await self._search_forgotten(comparison, cids)
                    await pace.rest()
        if searches:
            await self._tables.record.end_search()

    async def _search_forgotten(self, comparison: Comparison, cids: Sequence[bytes]) -> None:
        if comparison.repairs and self._ipfs.tells_names:
            await self._search.search_forgotten(cids)

    def _compare_page(
        self, comparison: Comparison, page: _Page, modes: Mapping[bytes, int]
    ) -> Collection[bytes]:
        """Compare a page of the pinset. For a repair, return its CIDs that this peer must store."""
        operations = self._operations.among([cid for cid, _ in page])
        recursive, direct = int(PinMode.RECURSIVE), int(PinMode.DIRECT)
        if not comparison.repairs:  # Most pins need not be decoded.
            page = [row for row in page if modes.get(row[0]) != recursive or row[0] in operations]
        ours = self._share.of_page(page)
        lacking = {
            cid
            for cid, pin in ours.items()
            if (mode := modes.get(cid)) != recursive and (mode != direct or pin.max_depth)
        }
        touched = comparison.touched.among(list(lacking | operations.keys()))
        missing = sorted(lacking - touched - operations.keys())
        lacking |= touched
        if comparison.repairs:
            comparison.missing += len(missing)
            self._scheduler.plan_missing(
                [(c, ours[c].timestamp * NANOSECONDS_PER_S) for c in missing]
            )
        else:
            comparison.lost.add(missing)
        for cid in sorted(operations):
            operation = operations[cid]
            if cid in ours and operation.is_pin and (operation.awaits_worker or operation.is_held):
                if cid not in touched:
                    self._note_held(cid, was_held=operation.is_held, is_held=cid not in lacking)
            elif comparison.repairs and not (operation.may_kill_daemon and cid in lacking):
                # The pinset may have changed since the comparison began.
                self._scheduler.plan(cid, self._share.wanted(cid), keeps_error=cid in lacking)
        return ours

    def _note_held(self, cid: bytes, *, was_held: bool, is_held: bool) -> None:
        if is_held != was_held and (operation := self._operations.get(cid)):
            operation.note_listing(is_held=is_held)
            self._operations.save(operation)

    async def _drop_outdated_errors(self, pace: Pace) -> None:
        """Plan anew for failed pins that a snapshot has removed from the pinset."""
        after = b""
        while cids := self._operations.after(after, with_queued=False):
            for cid in cids:
                operation = self._operations.get(cid)
                if operation and operation.is_error and cid not in self._share.state:
                    self._scheduler.plan(cid, None)
            after = cids[-1]
            await pace.rest()


def _side_by_side(
    state: PinState, listed: DaemonPinList
) -> Iterator[tuple[_Page, dict[bytes, int], bytes]]:
    """Divide all CIDs into small ranges. Yield the pins of both lists in each range, and its last CID."""
    for page in chain(state.pages(), [()]):
        end, last, start = page[-1][0] if page else AFTER_ALL_CIDS, b"", 0
        while last != end:
            modes, last = listed.take(end)
            stop = bisect_right(page, last, key=itemgetter(0))
            yield page[start:stop], modes, last
            start = stop
