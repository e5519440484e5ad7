"""Stores the content that is allocated to this peer on its IPFS daemon."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from time import time_ns
from typing import TYPE_CHECKING, Final, TypeAlias

import trio

from node import limits
from node.config.settings import TrackerConfig
from node.errors import IPFSError
from node.ipfs.daemon import HeldPin, IPFSDaemon, short_question
from node.rpc.peer_description import IPFSDescription
from node.tracker.custody import Custody, covers
from node.tracker.interface import QUEUED, USUAL, PinInfo, TrackerStatus
from node.tracker.operations import Operation
from node.tracker.releases import Witnesses
from node.tracker.workers import Workers
from pinstate.log_op import LogOp, LogOpType
from pinstate.pin import Pin, PinMode, PinType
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
    """A ``PinTracker`` for an IPFS daemon. It finds what is to be done, and ``Workers`` does it."""

    def __init__(
        self,
        consensus: Consensus,
        ipfs: IPFSDaemon,
        config: TrackerConfig,
        *,
        peername: str,
        record: Path,
        clock: Callable[[], int] = time_ns,
        inline: bool = False,
    ) -> None:
        """``record`` and ``inline`` are for ``PinRecord.open``."""
        self.custody = Custody(
            consensus, ipfs, pinset=self._catch_up, review=self._review, clock=clock
        )
        self._clock = clock
        self._consensus = consensus
        self._ipfs = ipfs
        self._peername = peername
        self._record_path = record
        self._is_inline = inline
        self._changes: Changes[PinState, LogOp] | None = None
        self._state = PinState()
        self._workers = Workers(
            self.custody,
            ipfs,
            config,
            find=self._find,
            wanted=self._wanted,
            report_outage=self._report_outage,
            clock=clock,
        )
        self._identity = IPFSDescription()
        self._outage = ""
        """Why the daemon does not answer."""
        self._reasons_to_compare = 1
        """Number of events, such as an outage, that require a comparison of all pins with the pinset."""

    @property
    def failures(self) -> tuple[int, str]:
        latest = max(
            self._workers.failed.values(), key=lambda operation: operation.since, default=None
        )
        return len(self._workers.failed), latest.error if latest else ""

    @property
    def outage(self) -> str:
        return self._outage if self._ipfs.is_configured else ""

    @property
    def queue_length(self) -> int:
        return self._workers.queue_length

    @property
    def pinning(self) -> Sequence[PinInfo]:
        running = sorted(self._workers.running, key=lambda operation: operation.since)
        return [self._info(o.cid, o.pin, o, {}, "") for o in running if o.pin is not None]

    def rely_on(self, holders: Witnesses) -> None:
        """Ask ``holders`` about moved pins. Until this is called, they stay on the daemon."""
        self._workers.releases.holders = holders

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
                nursery.start_soon(self._workers.run)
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
        before = self._workers.operations.get(cid)
        depends_on_daemon = before is None or before.is_queued_pin
        if depends_on_daemon and (pin is None or self._is_ours(pin)) and not outage:
            try:
                with short_question():
                    held = await self._ipfs.held(cid)
            except IPFSError as error:
                outage = str(error)
        after = self._workers.operations.get(cid)
        operation = after or before
        # If an operation began or ended meanwhile, the daemon's answer may be out of date.
        modes = {cid: held.mode} if held and after is before else {}
        info = self._info(cid, self._state.get(cid) if operation else pin, operation, modes, outage)
        return self._unpinned(info, held, outage) if info.status == TrackerStatus.UNPINNED else info

    def _unpinned(self, info: PinInfo, held: HeldPin | None, outage: str) -> PinInfo:
        """Add to the status of a CID that is not in the pinset whether its pin is really gone."""
        if held and not self._consensus.raft.is_in_sync:
            return replace(
                info, status=TrackerStatus.CLUSTER_ERROR, error="this peer is not in sync"
            )
        if held and (reason := self.custody.why_it_stays(info.cid, held)):
            return replace(info, error=f"it stays pinned on the IPFS daemon: {reason}")
        if held or (outage and self._ipfs.is_configured and self.custody.is_recorded(info.cid)):
            return replace(info, status=TrackerStatus.UNPIN_QUEUED, error=outage)
        if outage and self._identity.id:  # The operator may have a pin there.
            return replace(info, error=f"the IPFS daemon was not checked: {outage}")
        return info

    async def status_all(self, wanted: TrackerStatus | None = None) -> AsyncIterator[PinInfo]:
        self._catch_up()
        # A pin that is finished while the daemon lists its pins may be missing in that list.
        state, operations = self._state, self._workers.operations.copy()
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

    async def unusual(
        self, wanted: TrackerStatus | None = None, *, is_fresh: bool
    ) -> AsyncIterator[list[PinInfo]]:
        """Yield the statuses that are not ``USUAL``, or the ``wanted`` ones of them, in no fixed order.

        Each other pin that is in the pinset during the whole call has the status of :meth:`usual`. A
        batch comes at least every second, and may be empty. With ``is_fresh``, the IPFS daemon lists its
        pins first, if a ``wanted`` status depends on that. Otherwise its latest list counts, and the time
        does not grow with the number of usual pins.
        """
        del is_fresh
        async for info in self.status_all(wanted):
            if not info.status & USUAL:
                yield [info]

    def usual(self, pin: Pin) -> PinInfo:
        """Return the status of ``pin`` if nothing is left to do for it."""
        return self._info(pin.cid, pin, None, {pin.cid: PinMode.RECURSIVE}, "")

    async def recover(self, cid: bytes) -> PinInfo:
        info = await self.status(cid)
        return (
            self._retry(cid) if self._workers.restart(cid) or info.status & _RECOVERABLE else info
        )

    async def recover_all(self) -> AsyncIterator[PinInfo]:
        async for info in self.status_all(_RECOVERABLE):
            yield self._retry(info.cid)

    def _retry(self, cid: bytes) -> PinInfo:
        self._workers.plan(cid, self._wanted(cid))
        return self._info(cid, self._state.get(cid), self._workers.operations.get(cid), {}, "")

    def _info(
        self, cid: bytes, pin: Pin | None, operation: Operation | None, held: _Held, outage: str
    ) -> PinInfo:
        since = pin.timestamp if pin is not None else None
        error, attempts = "", 0
        if operation and operation.is_queued_pin and pin and covers(held.get(cid), pin):
            operation = None  # The daemon holds the content already, so the worker will do nothing.
        if operation is not None:
            status, since = self._status_during(operation, pin), operation.since
            if status != TrackerStatus.REMOTE:
                attempts = operation.attempts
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
            attempts=attempts,
            is_priority=operation.is_priority if operation else False,
            blocks=operation.blocks if operation else 0,
            pin=pin or Pin(),
        )

    def _status_during(self, operation: Operation, pin: Pin | None) -> TrackerStatus:
        """Return the status of ``pin``. It may have changed since ``operation`` began."""
        if operation.moved and pin is not None and not operation.has_failed:
            return TrackerStatus.PIN_QUEUED if self._is_ours(pin) else TrackerStatus.REMOTE
        return operation.reported_status

    # -- following the pinset

    def _is_ours(self, pin: Pin) -> bool:
        if pin.type == PinType.META or not self._ipfs.is_configured:
            return False
        return pin.is_everywhere or self._consensus.peer_id.multihash in (pin.allocations or ())

    def _find(self, cid: bytes) -> Pin | None:
        return self._state.get(cid)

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
            self._workers.restart(cid)
            self._workers.plan(cid, op.subject if is_wanted else None)

    def _review(self, cid: bytes) -> None:
        self._catch_up()
        if self._wanted(cid) is None:
            self._workers.plan(cid, None)

    # -- the IPFS daemon

    async def _watch_daemon(self) -> None:
        """Find out when the daemon stops, comes back or was replaced."""
        while True:
            try:
                with short_question():
                    identity = await self._ipfs.identity()
                if identity.id != self._identity.id:
                    self._reasons_to_compare += 1
                self._identity, self._workers.releases.ipfs_id = identity, identity.id
                with suppress(ProposalRefused):  # This peer is shut down.
                    if self._consensus.raft.is_in_sync:  # The cluster may have got its ID.
                        await self.custody.enter_history()
                if self._reasons_to_compare or not self.custody.is_sorted:
                    await self._compare()
                self._outage = ""
                self._workers.resume()
            except (IPFSError, StorageError) as error:
                self._report_outage(error)
            await trio.sleep(limits.IPFS_CHECK_INTERVAL_S)

    def _report_outage(self, error: Exception) -> None:
        self._outage = str(error)
        self._reasons_to_compare += 1
        self._workers.pause()

    async def _compare(self) -> None:
        """Queue the pins that the daemon lacks, and those that it must not hold any more."""
        reasons = self._reasons_to_compare
        state = self._state
        held = await self.custody.list_daemon()
        missing = 0
        for count, pin in enumerate(state.unordered(), 1):
            is_missing = self._is_ours(pin) and not covers(held.get(pin.cid), pin)
            missing += is_missing
            if is_missing or pin.cid in self._workers.operations:
                self._workers.plan(
                    pin.cid, self._wanted(pin.cid)
                )  # The pinset may have changed meanwhile.
            if count % limits.RECORD_PAGE_PINS == 0:
                await trio.lowlevel.checkpoint()
        if missing:
            logger.info("the IPFS daemon lacks %d pins; pinning them", missing)
        for count, cid in enumerate(list(self._workers.failed), 1):
            self._review(cid)
            if count % limits.TRACKER_CHUNK_PINS == 0:
                await trio.lowlevel.checkpoint()
        await self.custody.sort(held)
        self._reasons_to_compare -= reasons


def _listed(
    state: PinState, operations: Mapping[bytes, Operation], wanted: TrackerStatus | None
) -> Iterator[tuple[bytes, Pin | None]]:
    """Yield the CIDs, with their pins, that can have a ``wanted`` status."""
    if wanted is None or wanted & _WITHOUT_OPERATION:
        yield from ((pin.cid, pin) for pin in state.unordered())
        yield from ((cid, None) for cid in operations if cid not in state)
    else:
        yield from ((cid, state.get(cid)) for cid in operations)
