"""Learns the size of each copy of this peer.

The IPFS daemon tells the size at the end of a single pin, and a verification reads all blocks anyway. Any
other copy is read once in the background. Invariants:

1. A size comes from all blocks of the copy, and never from the sizes that its root states.
2. Background reads rest during pins and uploads. The copies that a member asks for come first.
3. A copy that cannot be read stays without a size. It is read again only on request, after a start, or when
   it is stored again or healed. So this task comes to rest.
4. Memory is bounded. If too many new copies wait, a search of the record finds them later.
5. Only pinned content gets a size. The record also lists pins that were never made.
"""

import math
from collections.abc import Collection, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass
from itertools import islice
from typing import Final

import trio

from node import limits
from node.account.garbage import SizeTotals
from node.errors import IPFSError
from node.ipfs.checked_reads import Flaw
from node.ipfs.commands import suppress_unless_outage
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.walk import Leaves
from node.pinset.stored_state import look_up
from node.tracker.daemon_state import DaemonState
from node.tracker.integrity.crash_guard import CrashGuard
from node.tracker.integrity.verifier import Result
from node.tracker.ownership.record_tables import RecordTables
from node.tracker.ownership.size_record import COPY_TABLES, Size
from node.tracker.pinning.operation_queue import Operations
from node.tracker.share import Share
from node.work.batches import batched
from node.work.worker import Worker
from pinstate.pin import PinMode
from raft_over_libp2p.errors import StorageError

QUIET_S: Final = 3.0
"""Background reads begin when no upload, pin or unpin of this peer has made progress for this time."""
REST_FACTOR: Final = 19
"""After a background read, the task rests this many times as long, but at most ``_MAX_REST_S``."""
BUSY_REST_FACTOR: Final = 200
"""Pins and uploads prolong a rest up to this factor."""
BUSY_S: Final = 10.0
"""A pin or an upload prolongs a rest by this time. A holder cannot see that another member imports the next
upload."""
_MAX_WAIT_S: Final = 30.0
"""A steady stream of pins or uploads delays a read by at most this time."""
_MAX_REST_S: Final = 5.0
_WORK_S: Final = 0.05
"""The reading between two rests."""
_MAX_WAITING_PINS: Final = 16_384
_GROUP_PINS: Final = 32
"""Small copies that are read together."""


@dataclass(eq=False, repr=False)
class CopySizes:
    """The sizes of the copies on this peer's IPFS daemon. A program's store tells none."""

    _ipfs: IPFSDaemon
    _tables: RecordTables
    _share: Share
    _operations: Operations
    _guard: CrashGuard
    _daemon: DaemonState

    def __post_init__(self) -> None:
        self._record = self._tables.sizes
        self._new: dict[bytes, None] = {}
        """The copies that were stored or read since the last step, and may lack a size."""
        self._told: dict[bytes, int] = {}
        """The recursive sizes that other work has found for some of them."""
        self._requested: dict[bytes, trio.Event] = {}
        self._is_requested = trio.Event()
        self._cursors = dict.fromkeys(COPY_TABLES, b"")
        """How far the search for copies without a size has come in each table that it has not finished."""
        self._must_search_again = False
        self._changed_at = self._idle_until = trio.current_time()
        self._rested_at = self._stepped_at = -math.inf
        self._worker = Worker("pin-sizes", self._step, queue_length=lambda: len(self._new))
        self.tasks = (self._worker,) if self._ipfs.has_daemon else ()
        self._operations.succeeded.listen(self._note_change)
        self._tables.found.listen(self._note_found)
        # A daemon that has stopped may return without the copies whose sizes are not recorded yet.
        self._daemon.stopped.listen(self._told.clear)

    # -- what other work finds

    def _note_change(self, cid: bytes) -> None:
        """Note that a pin or an unpin of ``cid`` has succeeded."""
        self._changed_at = trio.current_time()
        self._add(cid)

    def _note_found(self, cids: Sequence[bytes]) -> None:
        """Queue ``cids`` for measuring. The IPFS daemon had these pins before this peer recorded them."""
        for cid in cids:
            self._add(cid)

    def note_verification(self, cid: bytes, result: Result) -> None:
        """Measure a copy after it was healed, because verifying a direct pin does not compute its size."""
        if result.has_healed:
            self._add(cid)

    def note_size(self, cid: bytes, size_bytes: int) -> None:
        """Note the size of the whole DAG of ``cid``, which need not be a copy."""
        if self._add(cid):
            self._told[cid] = size_bytes

    def _add(self, cid: bytes) -> bool:
        if len(self._new) >= _MAX_WAITING_PINS:
            self._must_search_again = True
            return False
        if not self._new:
            self._idle_until = trio.current_time()
            self._worker.wake()
        self._new[cid] = None
        return True

    # -- questions

    @property
    def totals(self) -> SizeTotals | None:
        """The sum of all copies; None without an IPFS daemon, or while the record cannot be read."""
        with suppress(StorageError):
            return self._record.totals() if self.tasks else None
        return None

    def largest(self, count: int) -> list[tuple[bytes, int]]:
        """Return the CIDs and sizes of the ``count`` largest copies. Raises ``StorageError``."""
        return self._record.largest(count)

    async def of(
        self, cids: Sequence[bytes], *, measures: bool = False, wait_s: float = 0
    ) -> tuple[dict[bytes, int], bool]:
        """Return the known sizes of a page of ``cids``, and whether some are still being measured.

        With ``measures``, the unknown sizes are measured next. This waits up to ``wait_s`` for requested
        sizes. Raises ``StorageError``.
        """
        self._share.catch_up()
        if measures and not self._daemon.outage:
            unknown = await self._unknown(cids, is_requested=True)
            for cid in unknown[: max(0, _MAX_WAITING_PINS - len(self._requested))]:
                self._requested.setdefault(cid, trio.Event())
                self._is_requested.set()
                self._worker.wake()
        with trio.move_on_after(wait_s):
            for measured in [self._requested[cid] for cid in cids if cid in self._requested]:
                await measured.wait()
        is_pending = any(cid in self._requested for cid in cids)
        return await self._known(cids), is_pending

    async def _known(self, cids: Sequence[bytes]) -> dict[bytes, int]:
        """Return the recorded sizes that fit the present modes of the pins."""
        await look_up(self._share.state, cids)
        found = self._record.among(cids).items()
        return {cid: s.size_bytes for cid, s in found if s.is_recursive == self._is_recursive(cid)}

    async def _unknown(self, cids: Sequence[bytes], *, is_requested: bool) -> list[bytes]:
        """Return those of ``cids`` that may have a whole copy, but have no size.

        Background reads skip each queued pin. A request skips only the pins that have failed or lack their
        root, because a stored pin is queued again after each write.
        """
        copies = self._tables.record.copies_among(cids)
        copies -= {
            cid
            for cid, each in self._operations.among(cids).items()
            if each.is_pin and (each.error or each.lacks_root or not is_requested)
        }
        stored = [cid for cid in cids if cid in copies]
        known = await self._known(stored)
        return [cid for cid in stored if cid not in known]

    def _is_recursive(self, cid: bytes) -> bool:
        if pin := self._share.state.get(cid):
            return bool(pin.max_depth)
        entry = self._tables.record.get(cid)  # The pinset does not have a leftover.
        return entry is None or entry.mode != PinMode.DIRECT

    # -- measuring

    async def _step(self) -> float:
        """Measure one page of copies. Return the time until the next step."""
        now = trio.current_time()
        if now - self._stepped_at > _WORK_S:  # The task has waited since its last step.
            self._rested_at = now
        if not self._cursors and self._must_search_again:
            self._cursors, self._must_search_again = dict.fromkeys(COPY_TABLES, b""), False
        if not (self._requested or self._new or self._cursors):
            return math.inf
        if self._daemon.outage:
            self._end_requests(list(self._requested))
            return limits.IPFS_CHECK_INTERVAL_S
        if cids := list(islice(self._requested, limits.RECORD_PAGE_PINS)):
            try:
                await self._measure(cids, is_requested=True)
            finally:
                self._end_requests(cids)
        elif (wait_s := min(self._busy_at + QUIET_S, self._idle_until + _MAX_WAIT_S) - now) > 0:
            return wait_s
        elif cids := list(islice(self._new, limits.RECORD_PAGE_PINS)):
            await self._measure_new(cids)
        else:
            await self._search()
        await self._rest()
        self._stepped_at = trio.current_time()
        return 0

    def _end_requests(self, cids: Sequence[bytes]) -> None:
        for cid in cids:
            self._requested.pop(cid).set()
        if not self._requested:
            self._is_requested = trio.Event()

    async def _measure_new(self, cids: Sequence[bytes]) -> None:
        for cid in cids:  # A copy that is stored again during the reads gets another turn.
            del self._new[cid]
        try:
            await self._measure(cids)
        except IPFSError, StorageError:
            self._new |= dict.fromkeys(cids)
            raise

    async def _search(self) -> None:
        """Measure the copies without a size in the next page of the record.

        The size of a direct pin is checked too. That pin may have become recursive just before a stop.
        """
        table, after = next(iter(self._cursors.items()))
        page = self._record.page_after(table, after)
        await self._measure([cid for cid, has_size in page if not has_size])
        if page:
            self._cursors[table] = page[-1][0]
        else:
            del self._cursors[table]

    async def _measure(self, cids: Sequence[bytes], *, is_requested: bool = False) -> None:
        await self._store_told(cids)
        for group in batched(await self._unknown(cids, is_requested=is_requested), _GROUP_PINS):
            await self._read_group(group)

    async def _store_told(self, cids: Sequence[bytes]) -> None:
        told = {cid: self._told.pop(cid) for cid in cids if cid in self._told}
        # A told size replaces a recorded one. A pin counts an emptied block as 0 bytes, and healing
        # corrects that.
        known = await self._known(list(told))
        await self._store(
            {c: Size(n) for c, n in told.items() if n != known.get(c) and self._is_recursive(c)}
        )

    async def _store(self, sizes: Mapping[bytes, Size]) -> None:
        """Save ``sizes``. If the write fails, keep them in memory, so that no copy is read again."""
        try:
            unpinned = await self._unpinned_among(sizes)
            await self._record.store({c: size for c, size in sizes.items() if c not in unpinned})
        except StorageError:
            self._told |= {cid: size.size_bytes for cid, size in sizes.items() if size.is_recursive}
            raise

    async def _unpinned_among(self, sizes: Mapping[bytes, Size]) -> set[bytes]:
        """Return the recorded CIDs that Kubo has not pinned. A direct pin does not count for a DAG's size.

        Kubo is not asked about finished pins. If the request fails, its CIDs count as unpinned, and stay
        without a size.
        """
        cids = list(sizes)
        unfinished = self._operations.among(cids)
        doubtful = self._tables.record.copies_among(
            [cid for cid in cids if cid in unfinished or not self._share.wanted(cid)]
        )
        with suppress_unless_outage():
            for cid, mode in (await self._ipfs.pinned_among(sorted(doubtful))).items():
                if mode is PinMode.RECURSIVE or not sizes[cid].is_recursive:
                    doubtful.remove(cid)
        return doubtful

    async def _read_group(self, cids: Collection[bytes]) -> None:
        """Read and record the sizes of ``cids``. Raises ``IPFSUnavailable``, but no error of one copy."""
        deaths = self._tables.damage.deaths
        # The verifier reads a pin under which the daemon has died, and then tells its size.
        modes = {cid: self._is_recursive(cid) for cid in cids if not deaths.count(cid)}
        sizes: dict[bytes, Size] = {}
        if len(group := [cid for cid in modes if modes[cid]]) > 1:
            with suppress_unless_outage():
                async with self._guard.reading(*group):
                    found = await self._ipfs.sizes_of_small(group)
                sizes = {cid: Size(size_bytes) for cid, size_bytes in found.items()}
        await self._store(sizes)
        for cid in [cid for cid in modes if cid not in sizes]:
            with suppress_unless_outage():
                async with self._guard.reading(cid):
                    size = await self._read(cid, is_recursive=modes[cid])
                await self._store({cid: size} if size else {})
        await self._rest()

    async def _read(self, cid: bytes, *, is_recursive: bool) -> Size | None:
        """Return None if the copy was removed meanwhile, or if a verification has told its size."""
        size_bytes = 0
        async with aclosing(self._ipfs.walk(cid, Leaves.READ)) as visits:
            async for block, found in visits:
                if isinstance(found, Flaw):
                    raise IPFSError(f"a block {found}")
                if not (found or await self._ipfs.is_intact(block, found)):
                    raise IPFSError("a block is empty")  # A power cut can empty a file.
                size_bytes += len(found)
                if not is_recursive:
                    break
                if await self._rest():
                    # This read may take hours, so the sizes that are told meanwhile do not wait for it.
                    await self._store_told(list(islice(self._told, limits.RECORD_PAGE_PINS)))
                    if not await self._unknown([cid], is_requested=True):
                        return None
        return Size(size_bytes, is_recursive)

    @property
    def _busy_at(self) -> float:
        ipfs = self._ipfs
        return max(self._changed_at, ipfs.gate.uploaded_at, ipfs.activity.progressed_at)

    async def _rest(self) -> bool:
        """Rest in proportion to the work since the last rest, unless a member waits for a size.

        Return whether a rest was due.
        """
        now = trio.current_time()
        if (worked_s := now - self._rested_at) >= _WORK_S:
            until = now + min(REST_FACTOR * worked_s, _MAX_REST_S)
            latest = now + min(BUSY_REST_FACTOR * worked_s, _MAX_WAIT_S)
            while trio.current_time() < until and not self._is_requested.is_set():
                with trio.move_on_at(until):
                    await self._is_requested.wait()
                until = min(self._busy_at + BUSY_S, latest)
            self._rested_at = trio.current_time()
        return worked_s >= _WORK_S
