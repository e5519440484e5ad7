"""Stores the content that is allocated to this peer on its IPFS daemon."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from time import time_ns
from typing import TYPE_CHECKING, Final, TypeAlias

import trio

from node import limits
from node.config.settings import TrackerConfig
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.daemon import HeldPin, IPFSDaemon, NoProviderError
from node.peer_description import IPFSDescription
from node.tracker.backlog import Backlog
from node.tracker.custody import Custody, covers, mode_of
from node.tracker.interface import QUEUED, PinInfo, TrackerStatus
from node.tracker.operations import Operation, OperationQueue
from node.tracker.releases import Releases, Witnesses
from pinstate.log_op import LogOp, LogOpType
from pinstate.pin import NANOSECONDS_PER_S, Pin, PinMode, PinType
from pinstate.state import PinState
from raft_over_libp2p.changes import Change, Changes
from raft_over_libp2p.errors import ProposalRefused, RaftError, StorageError

if TYPE_CHECKING:
    from node.consensus import Consensus

logger = logging.getLogger(__name__)

_Held: TypeAlias = Mapping[bytes, PinMode]
"""The pins of the IPFS daemon."""

_KNOWN_BY_DAEMON: Final = (
    TrackerStatus.PINNED
    | TrackerStatus.UNEXPECTEDLY_UNPINNED
    | TrackerStatus.CLUSTER_ERROR
    | TrackerStatus.PIN_QUEUED
)
_RECOVERABLE: Final = (
    TrackerStatus.PIN_ERROR | TrackerStatus.UNPIN_ERROR | TrackerStatus.UNEXPECTEDLY_UNPINNED
)
_PIN_TYPES: Final = frozenset({LogOpType.PIN, LogOpType.UNPIN})
_WITHOUT_OPERATION: Final = _KNOWN_BY_DAEMON | TrackerStatus.REMOTE | TrackerStatus.SHARDED


class IPFSTracker:
    """A ``PinTracker`` for an IPFS daemon.

    A CID has at most one operation, which one worker runs. The worker looks up in the pinset what to
    do. If the pinset requires something else meanwhile, the operation is cancelled and queued again.
    So the result does not depend on the order of events. An unpin first waits in ``Releases``.
    """

    def __init__(
        self,
        consensus: Consensus,
        ipfs: IPFSDaemon,
        config: TrackerConfig,
        *,
        peername: str,
        record: Path,
        holders: Witnesses | None = None,
        clock: Callable[[], int] = time_ns,
        inline: bool = False,
    ) -> None:
        """``record`` and ``inline`` are for ``PinRecord.open``, and ``holders`` for ``Releases``."""
        self.custody = Custody(consensus, ipfs, pinset=self._catch_up, review=self._review)
        self._clock = clock
        self._consensus = consensus
        self._ipfs = ipfs
        self._config = config
        self._peername = peername
        self._record_path = record
        self._is_inline = inline
        self._changes: Changes[PinState, LogOp] | None = None
        self._state = PinState()
        self._operations: dict[bytes, Operation] = {}
        """Those that are queued, run or have failed."""
        self._failed: dict[bytes, Operation] = {}
        """Those whose last attempt failed. There may be a million others."""
        self._running: set[Operation] = set()
        self._queue = OperationQueue()
        self._slow_queue = OperationQueue()
        """Retries, and pins that fetched nothing while others waited. They have workers of their own."""
        self._stalled = Backlog()
        """Pins that fetched nothing. They fail after ``pin_timeout``, also while they wait for a worker."""
        self._releases = Releases(self.custody, holders, self._queue.put)
        self._identity = IPFSDescription()
        self._outage = ""
        """Why the daemon does not answer."""
        self._reasons_to_compare = 1
        """Number of events, such as an outage, that require a comparison of all pins with the pinset."""

    @property
    def failures(self) -> tuple[int, str]:
        latest = max(self._failed.values(), key=lambda operation: operation.since, default=None)
        return len(self._failed), latest.error if latest else ""

    @property
    def outage(self) -> str:
        return self._outage if self._ipfs.is_configured else ""

    @property
    def queue_length(self) -> int:
        return self._queue.pin_count + self._slow_queue.pin_count

    @property
    def pinning(self) -> Sequence[PinInfo]:
        running = sorted(self._running, key=lambda operation: operation.since)
        return [self._info(o.cid, o.pin, o, {}, "") for o in running if o.pin is not None]

    async def run(self) -> None:
        """Follow the pinset until cancelled, or until ``consensus`` shuts down.

        The latter happens when this peer is removed from the cluster. Its pins stay on the IPFS daemon,
        because other peers may still have to fetch the content.

        Raises:
            StorageError: the record cannot be read.

        """
        with self.custody.open(self._record_path, inline=self._is_inline):
            self._changes = self._consensus.changes()
            try:
                await self._consensus.ready()  # An older pinset may lack pins that must stay.
                await self._enter_history()
            except ProposalRefused:
                return
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._watch_daemon)
                nursery.start_soon(self._releases.run)
                nursery.start_soon(self._stalled.run, self._time_out, limits.RECORD_PAGE_PINS)
                for _ in range(self._config.concurrent_pins):
                    nursery.start_soon(self._work, self._queue)
                for _ in range(limits.SLOW_PINS):
                    nursery.start_soon(self._work, self._slow_queue)
                async for change in self._changes:
                    self._follow(change)
                nursery.cancel_scope.cancel()

    async def _enter_history(self) -> None:
        while True:
            try:
                return await self.custody.enter_history()
            except StorageError as error:
                self._outage = str(error)
                await trio.sleep(limits.IPFS_CHECK_INTERVAL_S)

    # -- what the interface asks for

    async def status(self, cid: bytes) -> PinInfo:
        pin = self._catch_up().get(cid)
        held, outage = None, self._outage
        is_asked = cid not in self._operations and (pin is None or self._is_ours(pin))
        if is_asked and not outage:
            try:
                with _soon():
                    held = await self._ipfs.held(cid)
            except IPFSError as error:
                outage = str(error)
        operation = self._operations.get(cid)
        modes = {cid: held.mode} if held else {}
        info = self._info(cid, self._state.get(cid) if operation else pin, operation, modes, outage)
        return self._unpinned(info, held) if info.status == TrackerStatus.UNPINNED else info

    def _unpinned(self, info: PinInfo, held: HeldPin | None) -> PinInfo:
        """Add to the status of a CID that is not in the pinset whether its pin is really gone."""
        if held is None:
            if not (
                self._outage and self._ipfs.is_configured and self.custody.is_recorded(info.cid)
            ):
                return info
        elif reason := self.custody.why_it_stays(info.cid, held):
            return replace(info, error=f"it stays pinned on the IPFS daemon: {reason}")
        return replace(info, status=TrackerStatus.UNPIN_QUEUED, error=self._outage)

    async def status_all(self, wanted: TrackerStatus | None = None) -> AsyncIterator[PinInfo]:
        self._catch_up()
        # A pin that is finished while the daemon lists its pins may be missing in that list.
        state, operations = self._state, self._operations.copy()
        held: _Held = {}
        outage = self._outage
        if not outage and (wanted is None or wanted & _KNOWN_BY_DAEMON):
            try:
                held = {cid: mode for mode in PinMode async for cid in self._ipfs.pins(mode)}
            except IPFSError as error:
                outage = str(error)
        for count, (cid, pin) in enumerate(_listed(state, operations, wanted), 1):
            info = self._info(cid, pin, operations.get(cid), held, outage)
            if wanted is None or info.status & wanted:
                yield info
            if count % limits.TRACKER_CHUNK_PINS == 0:
                await trio.lowlevel.checkpoint()

    async def recover(self, cid: bytes) -> PinInfo:
        info = await self.status(cid)
        return self._retry(cid) if self._restart(cid) or info.status & _RECOVERABLE else info

    async def recover_all(self) -> AsyncIterator[PinInfo]:
        async for info in self.status_all(_RECOVERABLE):
            yield self._retry(info.cid)

    def _retry(self, cid: bytes) -> PinInfo:
        self._plan(cid, self._wanted(cid))
        return self._info(cid, self._state.get(cid), self._operations.get(cid), {}, "")

    def _restart(self, cid: bytes) -> bool:
        """Treat a pin that fetched nothing like a new one. Tell whether there is such a pin."""
        operation = self._operations.get(cid)
        if operation is None or not operation.is_pin or operation.has_failed:
            return False
        if not operation.is_slow or (operation.is_running and not operation.error):
            return False
        self._slow_queue.discard(operation)
        self._failed.pop(cid, None)
        operation.is_slow, operation.error, operation.progress_time = False, "", None
        if operation.is_running:
            operation.interrupt()
        else:
            self._queue.put(operation)
        return True

    def _info(
        self, cid: bytes, pin: Pin | None, operation: Operation | None, held: _Held, outage: str
    ) -> PinInfo:
        since = pin.timestamp if pin is not None else None
        error = ""
        if operation is not None:
            status, since = operation.reported_status, operation.since
            if status != TrackerStatus.REMOTE:
                error = operation.error or (self._outage if status & QUEUED else "")
        elif pin is None:
            status = TrackerStatus.UNPINNED
        elif pin.type == PinType.META:
            status = TrackerStatus.SHARDED
        elif not self._is_ours(pin):
            status = TrackerStatus.REMOTE
        elif outage:
            status, error = TrackerStatus.CLUSTER_ERROR, outage
        elif covers(held.get(cid), pin):
            status = TrackerStatus.PINNED
        elif self._reasons_to_compare:  # The comparison will queue the pin.
            status = TrackerStatus.PIN_QUEUED
        else:
            # The text is that of IPFS Cluster.
            status, error = (
                TrackerStatus.UNEXPECTEDLY_UNPINNED,
                "the item should be pinned but it is not",
            )
        return PinInfo(
            cid=cid,
            status=status,
            since=since or self._clock(),
            peer=self._consensus.peer_id,
            peername=self._peername,
            ipfs_id=self._identity.id,
            ipfs_addresses=self._identity.remote_addresses,
            error=error,
            attempts=operation.attempts if operation else 0,
            is_priority=operation.is_priority if operation else False,
            blocks=operation.blocks if operation else 0,
            pin=pin or Pin(),
        )

    # -- following the pinset

    def _is_ours(self, pin: Pin) -> bool:
        if pin.type == PinType.META or not self._ipfs.is_configured:
            return False
        return pin.is_everywhere or self._consensus.peer_id.multihash in (pin.allocations or ())

    def _wanted(self, cid: bytes) -> Pin | None:
        """Return the pin of ``cid`` if this peer must store it."""
        pin = self._state.get(cid)
        return pin if pin is not None and self._is_ours(pin) else None

    def _catch_up(self) -> PinState:
        """Queue what the latest changes of the pinset require, and return the pinset."""
        change = self._changes.take() if self._changes is not None else None
        if change is not None:
            self._follow(change)
        return self._state

    def _follow(self, change: Change[PinState, LogOp]) -> None:
        self._state = change.state
        if change.ops is None:
            self._reasons_to_compare += 1
            return
        newest = {op.subject.cid: op for op in change.ops if op.type in _PIN_TYPES}
        for cid, op in newest.items():
            is_wanted = op.type == LogOpType.PIN and self._is_ours(op.subject)
            self._restart(cid)
            self._plan(cid, op.subject if is_wanted else None)

    def _review(self, cid: bytes) -> None:
        self._catch_up()
        if self._wanted(cid) is None:
            self._plan(cid, None)

    def _plan(self, cid: bytes, pin: Pin | None) -> None:
        """Queue an operation that makes ``pin``, or with None one that removes the cluster's pin."""
        old = self._operations.get(cid)
        if old is not None:
            if old.is_running:
                if pin is None or _task(old.pin) != _task(pin):
                    old.interrupt()  # The worker calls this method again.
                return
            if old.status == TrackerStatus.PIN_QUEUED and pin is not None:
                return
            self._forget(old)
        if pin is None:
            moved = self._state.get(cid)
            if self._ipfs.is_configured and self.custody.may_release(cid, is_moved=bool(moved)):
                self._operations[cid] = Operation(cid, is_pin=False, moved=moved)
                pause_s = limits.FIRST_BACKLOG_PAUSE_S if old and old.must_repeat else 0
                self._releases.put(self._operations[cid], after_s=pause_s)
            return
        new = self._operations[cid] = Operation(cid, is_pin=True)
        if old is not None and old.is_pin:
            new.attempts, new.is_slow = old.attempts, old.is_slow or bool(old.error)
            if not old.has_failed:
                new.error, new.blocks, new.progress_time = old.error, old.blocks, old.progress_time
        if new.error:
            self._failed[cid] = new
        self._enqueue(new, pin)

    def _fail(self, operation: Operation, error: str) -> None:
        operation.fail(error)
        self._failed[operation.cid] = operation

    def _forget(self, operation: Operation) -> None:
        del self._operations[operation.cid]
        self._failed.pop(operation.cid, None)
        self._queue_of(operation).discard(operation)
        self._releases.discard(operation.cid)

    def _enqueue(self, operation: Operation, pin: Pin) -> None:
        config = self._config
        age_s = (self._clock() - (pin.timestamp or 0)) / NANOSECONDS_PER_S
        operation.is_priority = (
            age_s < config.priority_pin_max_age_s
            and operation.attempts <= config.priority_pin_max_retries
        )
        if 0 < config.max_pin_queue_size <= self.queue_length:
            self._fail(operation, f"{self.queue_length} pins are queued; raise max_pin_queue_size")
        else:
            self._queue_of(operation).put(operation)

    def _queue_of(self, operation: Operation) -> OperationQueue:
        return self._slow_queue if operation.is_slow else self._queue

    # -- the IPFS daemon

    async def _watch_daemon(self) -> None:
        """Find out when the daemon stops, comes back or was replaced."""
        while True:
            try:
                with _soon():
                    identity = await self._ipfs.identity()
                if identity.id != self._identity.id:
                    self._reasons_to_compare += 1
                self._identity, self._releases.ipfs_id = identity, identity.id
                with suppress(ProposalRefused):  # This peer is shut down.
                    if self._consensus.raft.is_in_sync:  # The cluster may have got its ID.
                        await self.custody.enter_history()
                if self._reasons_to_compare or not self.custody.is_sorted:
                    await self._compare()
                self._outage = ""
                self._queue.resume()
                self._slow_queue.resume()
            except (IPFSError, StorageError) as error:
                self._report_outage(error)
            await trio.sleep(limits.IPFS_CHECK_INTERVAL_S)

    def _report_outage(self, error: Exception) -> None:
        self._outage = str(error)
        self._reasons_to_compare += 1
        self._queue.pause()
        self._slow_queue.pause()

    async def _compare(self) -> None:
        """Queue the pins that the daemon lacks, and those that it must not hold any more."""
        reasons = self._reasons_to_compare
        state = self._state
        held = await self.custody.list_daemon()
        missing = 0
        for count, pin in enumerate(state.unordered(), 1):
            is_missing = self._is_ours(pin) and not covers(held.get(pin.cid), pin)
            missing += is_missing
            if is_missing or pin.cid in self._operations:
                self._plan(pin.cid, self._wanted(pin.cid))  # The pinset may have changed meanwhile.
            if count % limits.RECORD_PAGE_PINS == 0:
                await trio.lowlevel.checkpoint()
        if missing:
            logger.info("the IPFS daemon lacks %d pins; pinning them", missing)
        for count, cid in enumerate(list(self._failed), 1):
            self._review(cid)
            if count % limits.TRACKER_CHUNK_PINS == 0:
                await trio.lowlevel.checkpoint()
        await self.custody.sort(held)
        self._reasons_to_compare -= reasons

    async def _work(self, queue: OperationQueue) -> None:
        while True:
            await self._run(await queue.take())

    async def _run(self, operation: Operation) -> None:
        cid = operation.cid
        pin = self._wanted(cid)
        self._running.add(operation)
        with operation.running(pin):
            try:
                if operation.is_pin != (pin is not None):  # A snapshot replaced the pinset.
                    operation.interrupt()
                    await trio.lowlevel.checkpoint()
                elif pin is not None:
                    await self._pin(operation, pin)
                elif not await self.custody.unpin(cid, partial(self._has_evidence, operation)):
                    operation.interrupt()
            except IPFSUnavailable as error:
                self._report_outage(error)
                operation.interrupt()
            except (IPFSError, RaftError) as error:
                self._fail(operation, str(error))
        self._running.remove(operation)
        if operation.must_repeat:
            self._plan(cid, self._wanted(cid))
        elif not operation.has_failed:
            self._forget(operation)

    def _has_evidence(self, operation: Operation) -> bool:
        """Tell whether the evidence that ``Releases`` found still holds."""
        is_unchanged = self._catch_up().get(operation.cid) == operation.moved
        return is_unchanged and not operation.must_repeat and self.custody.is_in_sync()

    async def _pin(self, operation: Operation, pin: Pin) -> None:
        if operation.progress_time is None or not operation.is_slow:
            operation.progress_time, operation.blocks = trio.current_time(), 0
        try:
            await self.custody.pin(pin, partial(self._report_progress, operation))
        except NoProviderError:
            operation.error = await self._why_stalled()
            operation.interrupt()

    def _report_progress(self, operation: Operation, blocks: int) -> None:
        now = trio.current_time()
        if blocks > operation.blocks or operation.progress_time is None:
            operation.blocks, operation.progress_time, operation.error = blocks, now, ""
            self._failed.pop(operation.cid, None)
        elif (
            self._queue.pin_count
            and not operation.is_slow
            and now - operation.progress_time > limits.STALLED_PIN_S
        ):
            operation.is_slow = True
            operation.interrupt()
            self._stalled.add(operation.cid, after_s=self._ipfs.pin_timeout_s)

    async def _time_out(self, cids: list[bytes]) -> None:
        reason = await self._why_stalled()
        too_old = trio.current_time() - self._ipfs.pin_timeout_s
        for cid in cids:
            self._stalled.discard(cid)
            operation = self._operations.get(cid)
            if (
                operation
                and operation.progress_time is not None
                and operation.progress_time < too_old
            ):
                operation.error = operation.error or reason
                self._failed[cid] = operation

    async def _why_stalled(self) -> str:
        reason = f"no block arrived for {self._ipfs.pin_timeout_s:g} s; "
        with suppress(IPFSError), _soon():
            repo = await self._ipfs.repo_stat()
            if repo.size_bytes >= repo.max_bytes:
                reason += "the IPFS daemon is full, or "
        return reason + "no connected IPFS peer provides it"


def _listed(
    state: PinState, operations: Mapping[bytes, Operation], wanted: TrackerStatus | None
) -> Iterator[tuple[bytes, Pin | None]]:
    """Yield the CIDs, with their pins, that can have a ``wanted`` status."""
    if wanted is None or wanted & _WITHOUT_OPERATION:
        yield from ((pin.cid, pin) for pin in state.unordered())
        yield from ((cid, None) for cid in operations if cid not in state)
    else:
        yield from ((cid, state.get(cid)) for cid in operations)


@contextmanager
def _soon() -> Iterator[None]:
    """Limit the time of a short question to the IPFS daemon."""
    try:
        with trio.fail_after(limits.IPFS_ANSWER_S):
            yield
    except trio.TooSlowError:
        raise IPFSUnavailable(
            f"the IPFS daemon did not answer within {limits.IPFS_ANSWER_S:g} s; "
            "it may be overloaded or hang"
        ) from None


def _task(pin: Pin | None) -> object:
    """Return what the IPFS daemon is asked for. A worker starts again if this changes."""
    return pin and (mode_of(pin), pin.pin_update or None, tuple(pin.origins or ()))
