"""Stores the content that is allocated to this peer on its IPFS daemon."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from time import time_ns
from typing import TYPE_CHECKING, Final, TypeAlias

import trio

from node import limits
from node.config.settings import TrackerConfig
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.daemon import IPFSDaemon, NoProviderError
from node.peer_description import IPFSDescription
from node.tracker.interface import QUEUED, PinInfo, TrackerStatus
from node.tracker.operations import Operation, OperationQueue
from node.tracker.record import PinRecord
from pinstate.log_op import LogOp, LogOpType
from pinstate.pin import NANOSECONDS_PER_S, Pin, PinMode, PinType
from pinstate.state import PinState
from raft_over_libp2p.changes import Change, Changes
from raft_over_libp2p.errors import ProposalRefused, StorageError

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
    So the result does not depend on the order of events.
    """

    def __init__(
        self,
        consensus: Consensus,
        ipfs: IPFSDaemon,
        config: TrackerConfig,
        *,
        peername: str,
        record: Path,
    ) -> None:
        """``record`` is the file that lists the pins of this tracker on the IPFS daemon."""
        self._consensus = consensus
        self._ipfs = ipfs
        self._config = config
        self._peername = peername
        self._record_path = record
        self._record: PinRecord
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
        with PinRecord.open(self._record_path) as self._record:
            self._changes = self._consensus.changes()
            try:
                await self._consensus.ready()  # An older pinset may lack pins that must stay.
            except ProposalRefused:
                return
            self._catch_up()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._watch_daemon)
                for _ in range(self._config.concurrent_pins):
                    nursery.start_soon(self._work, self._queue)
                for _ in range(limits.SLOW_PINS):
                    nursery.start_soon(self._work, self._slow_queue)
                async for change in self._changes:
                    self._follow(change)
                nursery.cancel_scope.cancel()

    # -- what the interface asks for

    async def status(self, cid: bytes) -> PinInfo:
        self._catch_up()
        held: _Held = {}
        outage = self._outage
        if not outage and cid not in self._operations and self._wanted(cid) is not None:
            try:
                with _soon():
                    mode = await self._ipfs.pin_mode(cid)
                held = {} if mode is None else {cid: mode}
            except IPFSError as error:
                outage = str(error)
        return self._info(cid, self._state.get(cid), self._operations.get(cid), held, outage)

    async def status_all(self, wanted: TrackerStatus | None = None) -> AsyncIterator[PinInfo]:
        self._catch_up()
        # A pin that is finished while the daemon lists its pins may be missing in that list.
        state, operations = self._state, self._operations.copy()
        held: _Held = {}
        outage = self._outage
        if not outage and (wanted is None or wanted & _KNOWN_BY_DAEMON):
            try:
                held = await self._held()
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
        return self._retry(cid) if info.status & _RECOVERABLE else info

    async def recover_all(self) -> AsyncIterator[PinInfo]:
        for cid in [info.cid async for info in self.status_all(_RECOVERABLE)]:
            yield self._retry(cid)

    def _retry(self, cid: bytes) -> PinInfo:
        self._plan(cid, self._wanted(cid))
        return self._info(cid, self._state.get(cid), self._operations.get(cid), {}, "")

    def _info(
        self, cid: bytes, pin: Pin | None, operation: Operation | None, held: _Held, outage: str
    ) -> PinInfo:
        since = pin.timestamp if pin is not None else None
        error = ""
        if operation is not None:
            status, since = operation.status, operation.since
            error = operation.error or (self._outage if status & QUEUED else "")
        elif pin is None:
            status = TrackerStatus.UNPINNED
        elif pin.type == PinType.META:
            status = TrackerStatus.SHARDED
        elif not self._is_ours(pin):
            status = TrackerStatus.REMOTE
        elif outage:
            status, error = TrackerStatus.CLUSTER_ERROR, outage
        elif _is_stored(pin, held):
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
            since=since or time_ns(),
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

    def _catch_up(self) -> None:
        """Queue what the latest changes of the pinset require, so that a status includes them."""
        change = self._changes.take() if self._changes is not None else None
        if change is not None:
            self._follow(change)

    def _follow(self, change: Change[PinState, LogOp]) -> None:
        self._state = change.state
        if change.ops is None:
            self._reasons_to_compare += 1
            return
        newest = {op.subject.cid: op for op in change.ops if op.type in _PIN_TYPES}
        for cid, op in newest.items():
            is_wanted = op.type == LogOpType.PIN and self._is_ours(op.subject)
            self._plan(cid, op.subject if is_wanted else None)

    def _plan(self, cid: bytes, pin: Pin | None, reason: str = "") -> None:
        """Queue an operation that makes ``pin``, or with None one that removes the cluster's pin.

        ``reason`` says why an earlier attempt must be repeated.
        """
        old = self._operations.get(cid)
        if old is not None:
            if old.is_running:
                if _task(old.pin) != _task(pin):
                    old.interrupt()  # The worker calls this method again.
                return
            if old.status & QUEUED and old.is_pin == (pin is not None):
                return
            self._queue_of(old).discard(old)
            self._forget(cid)
        if pin is None and cid not in self._record:
            return
        new = Operation(cid, is_pin=pin is not None, error=reason)
        if old is not None and old.is_pin == new.is_pin:
            new.attempts = old.attempts
            new.is_slow = old.is_slow or bool(old.error or reason)
        self._operations[cid] = new
        if reason:
            self._failed[cid] = new
        self._enqueue(new, pin)

    def _fail(self, operation: Operation, error: str) -> None:
        operation.fail(error)
        self._failed[operation.cid] = operation

    def _forget(self, cid: bytes) -> None:
        del self._operations[cid]
        self._failed.pop(cid, None)

    def _enqueue(self, operation: Operation, pin: Pin | None) -> None:
        config = self._config
        if pin is not None:
            age_s = (time_ns() - (pin.timestamp or 0)) / NANOSECONDS_PER_S
            operation.is_priority = (
                age_s < config.priority_pin_max_age_s
                and operation.attempts <= config.priority_pin_max_retries
            )
            if 0 < config.max_pin_queue_size <= self.queue_length:
                self._fail(
                    operation, f"{self.queue_length} pins are queued; raise max_pin_queue_size"
                )
                return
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
                self._identity = identity
                if self._reasons_to_compare:
                    await self._compare()
                self._outage = ""
                self._queue.resume()
                self._slow_queue.resume()
            except IPFSError as error:
                self._report_outage(error)
            await trio.sleep(limits.IPFS_CHECK_INTERVAL_S)

    def _report_outage(self, error: IPFSError) -> None:
        self._outage = str(error)
        self._reasons_to_compare += 1
        self._queue.pause()
        self._slow_queue.pause()

    async def _compare(self) -> None:
        """Queue the pins that the daemon lacks, and those that it must not hold any more."""
        reasons = self._reasons_to_compare
        held = await self._held()
        different = await trio.to_thread.run_sync(
            self._differences, self._state, held, self._record.cids()
        )
        if different:
            logger.info("%d pins differ on the IPFS daemon; correcting them", len(different))
        # The state may have changed meanwhile, and with it what the operations have to do.
        for count, cid in enumerate({*different, *self._operations}):
            self._plan(cid, self._wanted(cid))
            if count % limits.TRACKER_CHUNK_PINS == 0:
                await trio.lowlevel.checkpoint()
        self._reasons_to_compare -= reasons

    def _differences(
        self, state: PinState, held: _Held, recorded: frozenset[bytes]
    ) -> Sequence[bytes]:
        """Return the pins that the daemon lacks, and the recorded ones that are not wanted any more."""
        missing, left = [], set(recorded)
        for pin in filter(self._is_ours, state.list()):
            left.discard(pin.cid)
            if not _is_stored(pin, held):
                missing.append(pin.cid)
        return [*missing, *left]

    async def _held(self) -> _Held:
        return {cid: mode for mode in PinMode async for cid in self._ipfs.pins(mode)}

    async def _work(self, queue: OperationQueue) -> None:
        while True:
            await self._run(await queue.take())

    async def _run(self, operation: Operation) -> None:
        cid = operation.cid
        pin = self._wanted(cid)
        reason = ""
        self._running.add(operation)
        with operation.running(pin):
            try:
                await (self._unpin(cid) if pin is None else self._pin(operation, pin))
            except IPFSUnavailable as error:
                self._report_outage(error)
                operation.interrupt()
            except NoProviderError as error:
                reason = str(error)
                operation.interrupt()
            except (IPFSError, StorageError) as error:
                self._fail(operation, str(error))
        self._running.remove(operation)
        if operation.must_repeat:
            self._plan(cid, self._wanted(cid), reason)
        elif not operation.has_failed:
            self._forget(cid)

    async def _pin(self, operation: Operation, pin: Pin) -> None:
        cid = operation.cid
        mode = await self._ipfs.pin_mode(cid)
        if mode is _mode_of(pin):
            return
        if mode is None:
            await self._record.add(cid)
        elif mode is PinMode.RECURSIVE:  # The daemon cannot change it to a direct pin.
            if cid not in self._record:
                return
            await self._ipfs.unpin(cid)
        operation.progress_time = trio.current_time()
        await self._ipfs.pin(
            cid,
            max_depth=pin.max_depth,
            update=pin.pin_update,
            origins=pin.origins or (),
            progress=partial(self._report_progress, operation),
        )

    def _report_progress(self, operation: Operation, blocks: int) -> None:
        now = trio.current_time()
        if blocks > operation.blocks:
            operation.blocks, operation.progress_time = blocks, now
        elif (
            self._queue.pin_count
            and not operation.is_slow
            and now - operation.progress_time > limits.STALLED_PIN_S
        ):
            operation.is_slow = True
            operation.interrupt()

    async def _unpin(self, cid: bytes) -> None:
        if cid in self._record:
            await self._ipfs.unpin(cid)
            await self._record.remove(cid)


def _listed(
    state: PinState, operations: Mapping[bytes, Operation], wanted: TrackerStatus | None
) -> Iterator[tuple[bytes, Pin | None]]:
    """Yield the CIDs, with their pins, that can have a ``wanted`` status."""
    if wanted is None or wanted & _WITHOUT_OPERATION:
        yield from ((pin.cid, pin) for pin in state.list())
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


def _mode_of(pin: Pin) -> PinMode:
    """Return how the IPFS daemon pins ``pin``. It knows no other depths."""
    return PinMode.RECURSIVE if pin.max_depth else PinMode.DIRECT


def _is_stored(pin: Pin, held: _Held) -> bool:
    return held.get(pin.cid) in {PinMode.RECURSIVE, _mode_of(pin)}


def _task(pin: Pin | None) -> object:
    """Return what the IPFS daemon is asked for. A worker starts again if this changes."""
    return pin and (_mode_of(pin), pin.pin_update or None, tuple(pin.origins or ()))
