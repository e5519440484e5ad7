"""Tells the status of pins on this peer.

A listing goes through the CIDs in order, and looks at each page in one step. So it neither misses nor
repeats a CID whose operation moves between memory and disk meanwhile.
"""

from bisect import bisect_right
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, replace
from functools import partial
from operator import itemgetter
from typing import Final, NamedTuple, TypeAlias

import trio

from node.consensus import Consensus
from node.consensus.loading import may_lack_pins, until_loaded
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.commands import short_question
from node.ipfs.daemon import HeldPin, IPFSDaemon
from node.pinset.stored_state import look_up, pages_of
from node.tracker import limits
from node.tracker.daemon_state import DaemonState
from node.tracker.interface import CLOCK_CID, QUEUED, USUAL, PinInfo, TrackerStatus
from node.tracker.ownership.owned_pins import OwnedPins, covers
from node.tracker.ownership.pinset_histories import AFTER_ALL_CIDS
from node.tracker.ownership.verdicts import UNRECORDED, CopyState, Verdict
from node.tracker.pinning.daemon_comparison import DaemonComparisons
from node.tracker.pinning.operation import Operation
from node.tracker.pinning.operation_queue import Operations
from node.tracker.share import Share
from node.work.pace import Pace
from pinstate.pin import Pin, PinMode, PinType
from pinstate.pin_protobuf import decode_pin
from pinstate.state import PinState
from raft_over_libp2p.errors import NotReady, StorageError

_OF_MISSING_PINS: Final = TrackerStatus.UNEXPECTEDLY_UNPINNED | TrackerStatus.PIN_QUEUED
_KNOWN_BY_DAEMON: Final = TrackerStatus.PINNED | _OF_MISSING_PINS
_LISTED: Final = ~TrackerStatus.UNPINNED
_NO_PIN: Final = Pin()
_SCAN_PINS: Final = 64
"""Statuses that are created at once, in a millisecond or two."""
_AT_ONCE_S: Final = 2.0
"""The timeout for Kubo to report on a page of CIDs.
A caller on another member waits 5 s or more."""

_Page: TypeAlias = tuple[list[PinInfo], bytes]


class _Asked(NamedTuple):
    """What the tracker knew about a CID before it asked Kubo."""

    cid: bytes
    pin: Pin | None
    operation: Operation | None
    since: int | None
    """The result of :func:`_since` for ``operation``."""

    @classmethod
    def of(cls, cid: bytes, pin: Pin | None, operation: Operation | None) -> _Asked:
        return cls(cid, pin, operation, _since(operation))

    def is_current(self, after: Operation | None) -> bool:
        """Tell whether no operation began or ended during the request.

        If one did, the response may be stale.
        """
        return _since(after) == self.since


def _since(operation: Operation | None) -> int | None:
    """Return a time that changes when ``operation`` advances, or None if it changes nothing on Kubo."""
    return None if operation is None or operation.is_check else operation.since


def _may_find_copy(operation: Operation) -> bool:
    """Tell whether a pin that Kubo lists is a copy despite ``operation``, which has not begun to make one."""
    return operation.is_queued_pin or operation.is_check


class _Scan:
    """Reads a pinset in order, in portions of any size."""

    def __init__(self, state: PinState) -> None:
        self.state = state
        self._pages = pages_of(state)
        self._page: list[tuple[bytes, bytes]] = []

    async def read(self) -> list[bytes]:
        """Read the pins for the next call of :meth:`take`, and return their CIDs."""
        if not self._page:
            page = await anext(self._pages, None)
            self._page = list(page or ())
        return [cid for cid, _ in self._page[:_SCAN_PINS]]

    def take(self, after: bytes, last: bytes) -> tuple[dict[bytes, bytes], bytes]:
        """Return pins in a range of CIDs, and the CID up to which that is all of them."""
        end = min(_SCAN_PINS, bisect_right(self._page, last, key=itemgetter(0)))
        taken, self._page = self._page[:end], self._page[end:]
        pins = {cid: value for cid, value in taken if cid > after}
        return pins, max(after, taken[-1][0]) if taken else last


@dataclass(eq=False, repr=False)
class Statuses:
    """Creates each ``PinInfo`` of a tracker."""

    _consensus: Consensus
    _ipfs: IPFSDaemon
    _owned_pins: OwnedPins
    _share: Share
    _operations: Operations
    _comparisons: DaemonComparisons
    _daemon: DaemonState
    _hurry: Callable[[], None]
    """Stops the queued pins from waiting for a batch to fill."""
    _clock: Callable[[], int]
    _peername: str

    def __post_init__(self) -> None:
        self._verdicts = self._owned_pins.verdicts

    # -- one CID

    async def status(self, cid: bytes) -> PinInfo:
        """Return the status of ``cid``. If it depends on Kubo, ask Kubo."""
        try:
            await until_loaded(self._consensus, [cid])
        except NotReady as error:
            info = self.info(cid, None, None)
            return replace(info, status=TrackerStatus.CLUSTER_ERROR, error=str(error))
        info = await self._status(cid)
        if info.status & (TrackerStatus.PIN_QUEUED | TrackerStatus.PINNING):
            self._hurry()  # The caller may be waiting for this pin.
        return info

    def with_damage(self, info: PinInfo) -> PinInfo:
        """Return ``info``, with an error if the copy is damaged. Kubo need not pin it."""
        try:
            return self._with_verdict(info, self._verdicts.marked_among([info.cid]).get(info.cid))
        except StorageError as error:
            return replace(info, status=TrackerStatus.CLUSTER_ERROR, error=str(error))

    def _with_verdict(self, info: PinInfo, copy: CopyState | None) -> PinInfo:
        """Return ``info``, with another status if the copy does not count."""
        if copy is None or copy.since is None:
            return info
        # The damage of a copy that this peer need not store is no error of its pin.
        has_failed = copy.verdict is Verdict.DAMAGED and self._share.wanted(info.cid)
        if has_failed or info.status == TrackerStatus.PINNED:
            status = TrackerStatus.PIN_ERROR if copy.error else TrackerStatus.PINNING
            return replace(info, status=status, error=copy.error, since=copy.since)
        return info

    async def _status(self, cid: bytes) -> PinInfo:
        await look_up(self._share.catch_up(), [cid])
        pin = self._share.catch_up().get(cid)
        held, outage = None, self._daemon.outage
        asked = _Asked.of(cid, pin, self._operations.get(cid))
        if self._depends_on_daemon(asked) and not outage:
            try:
                with short_question():
                    held = await self._ipfs.held(cid)
            except IPFSError as error:
                if pin and await self._concerns_one_cid(error):
                    info = self.info(cid, pin, None)
                    info = replace(info, status=TrackerStatus.PIN_ERROR, error=str(error))
                    return self.with_damage(info)
                outage = str(error)
        info = self._concluded(
            asked, self._operations.get(cid), held.mode if held else None, outage
        )
        return self._unpinned(info, held, outage) if info.status == TrackerStatus.UNPINNED else info

    def _depends_on_daemon(self, asked: _Asked) -> bool:
        is_idle = asked.operation is None or _may_find_copy(asked.operation)
        may_be_held = self._share.contains(asked.pin) if asked.pin else asked.cid != CLOCK_CID
        return is_idle and may_be_held

    def _concluded(
        self, asked: _Asked, after: Operation | None, mode: PinMode | None, outage: str
    ) -> PinInfo:
        """Derive the status from Kubo's pin ``mode``. ``after`` is the operation after the response."""
        cid, pin, before, _ = asked
        if operation := after or before:
            pin = self._share.state.get(cid)
        info = partial(self.info, cid, pin, operation, outage=outage)
        if not (asked.is_current(after) and pin and covers(mode, pin)):
            return self.with_damage(info())
        try:
            copy = self._verdicts.of(cid)
        except StorageError as error:
            return replace(info(), status=TrackerStatus.CLUSTER_ERROR, error=str(error))
        # An unrecorded pin shows as missing, so that the tracker queues it, and then has it verified.
        return self._with_verdict(info(is_held=copy is not UNRECORDED), copy)

    async def _concerns_one_cid(self, error: IPFSError) -> bool:
        """Tell whether Kubo works despite ``error``, as it does if a denylist names the CID."""
        if not isinstance(error, IPFSUnavailable):
            with suppress(IPFSError), short_question():
                await self._ipfs.identity()
                return True
        return False

    def _unpinned(self, info: PinInfo, held: HeldPin | None, outage: str) -> PinInfo:
        """Add to the status of a CID that is not in the pinset whether its pin is really gone."""
        if held and not self._consensus.raft.is_in_sync:
            return replace(
                info, status=TrackerStatus.CLUSTER_ERROR, error="this peer is not in sync"
            )
        if held and (reason := self._owned_pins.why_it_stays(info.cid, held)):
            return replace(info, error=f"it stays pinned on the IPFS daemon: {reason}")
        if held or (outage and self._ipfs.is_configured and self._owned_pins.is_recorded(info.cid)):
            return replace(info, status=TrackerStatus.UNPIN_QUEUED, error=outage)
        if outage and self._daemon.identity.id:  # The operator may have a pin there.
            return replace(info, error=f"the IPFS daemon was not checked: {outage}")
        return info

    # -- many CIDs

    async def at_once(self, cids: Sequence[bytes]) -> list[PinInfo]:
        """Return :meth:`status` for each of a page of ``cids``, with few requests to Kubo.

        Return nothing if Kubo fails or is slow, for a store, and while this peer loads its pinset.
        ``status`` then finds the reason.
        """
        if not (self._ipfs.is_store or may_lack_pins(self._consensus, cids)):
            with suppress(IPFSError), trio.move_on_after(_AT_ONCE_S):
                infos, changed = await self._at_once(cids)
                if changed:  # After a write, the operations of a whole page often end together.
                    infos |= (await self._at_once(changed))[0]
                return [infos[cid] for cid in cids]
        return []

    async def _at_once(self, cids: Sequence[bytes]) -> tuple[dict[bytes, PinInfo], list[bytes]]:
        """Return the statuses, and the CIDs whose operation began or ended during the requests."""
        await look_up(self._share.catch_up(), cids)
        state, outage = self._share.catch_up(), self._daemon.outage
        before = self._operations.among(cids)
        page = [_Asked.of(cid, state.get(cid), before.get(cid)) for cid in cids]
        modes = {} if outage else await self._modes(list(filter(self._depends_on_daemon, page)))
        after = self._operations.among(cids)
        infos = {
            a.cid: self._concluded(a, after.get(a.cid), modes.get(a.cid), outage) for a in page
        }
        changed = [asked.cid for asked in page if not asked.is_current(after.get(asked.cid))]
        for cid, info in infos.items():
            if info.status == TrackerStatus.UNPINNED and cid in modes:
                infos[cid] = await self.status(cid)  # It depends on the name of that pin.
            elif info.status == TrackerStatus.UNPINNED:
                infos[cid] = self._unpinned(info, None, outage)
        return infos, changed

    async def _modes(self, page: Sequence[_Asked]) -> dict[bytes, PinMode]:
        """Return the modes of Kubo's pins in ``page``. One call checks all expected recursive pins."""
        usual = [a.cid for a in page if a.pin and a.pin.max_depth and a.since is None]
        are_pinned = usual and await self._ipfs.are_pinned(usual)
        modes = dict.fromkeys(usual if are_pinned else (), PinMode.RECURSIVE)
        return modes | await self._ipfs.pinned_among([a.cid for a in page if a.cid not in modes])

    async def pages(
        self, wanted: TrackerStatus | None, *, is_fresh: bool, with_pins: bool = True
    ) -> AsyncGenerator[list[PinInfo]]:
        """Yield the ``wanted`` statuses, and an empty page now and then.

        The pinset is read only for a usual status, and during an outage. With ``is_fresh``, Kubo
        lists its pins first, if a ``wanted`` status depends on that. Without ``with_pins``, the status
        of a queued or failed pin may lack its ``pin``. Raises ``NotReady`` while loading.
        """
        await until_loaded(self._consensus)
        wanted = _LISTED if wanted is None else wanted & _LISTED
        needs_list = self._ipfs.is_configured and bool(wanted & _KNOWN_BY_DAEMON)
        scan, after, failure = None, b"", ""
        pace, reads_pins = Pace(self._consensus.raft), with_pins
        while after != AFTER_ALL_CIDS:
            if reads_pins or scan:
                await self._read_ahead(wanted, after, scan)
            self._share.catch_up()
            outage = (self._daemon.outage or failure) if self._ipfs.is_configured else ""
            if needs_list and not outage and (is_fresh or not self._comparisons.is_known):
                async with aclosing(self._await_list(is_fresh=is_fresh)) as pauses:
                    async for failure in pauses:  # noqa: B007 - the last one counts
                        yield []
                is_fresh = False
                continue
            if scan is None and wanted & (USUAL | (TrackerStatus.CLUSTER_ERROR if outage else 0)):
                scan = _Scan(self._share.state)
                continue
            if reads_pins or scan:
                infos, last = self._page(wanted, after, scan, outage)
            elif page := self._backlog_page(wanted, after):
                infos, last = page
            else:
                reads_pins = True
                continue
            reads_pins = with_pins
            if self._daemon.outage and not outage and self._ipfs.is_configured:
                scan = None  # A table was lost during this page, so it is read again.
            else:
                after = last
                yield infos
            await pace.rest()

    async def _read_ahead(self, wanted: TrackerStatus, after: bytes, scan: _Scan | None) -> None:
        """Read the pins that the next call of :meth:`_page` will probably need."""
        cids = await scan.read() if scan else self._others(wanted, after)[:_SCAN_PINS]
        if (state := self._share.catch_up()) is not (scan and scan.state):
            await look_up(state, cids)

    def _others(self, wanted: TrackerStatus, after: bytes) -> list[bytes]:
        """Return the next CIDs that may have an unusual status."""
        others = self._operations.after(after, with_queued=bool(wanted & QUEUED))
        if wanted & _OF_MISSING_PINS:
            others = sorted({*others, *self._comparisons.lost.after(after)})
        if self._owned_pins.damage:
            others = sorted({*others, *self._owned_pins.damage.after(after)})
        return others

    async def _await_list(self, *, is_fresh: bool) -> AsyncGenerator[str]:
        """Wait for a comparison. Yield an empty text now and then, and at last its error, if any."""
        with self._comparisons.request(is_fresh=is_fresh) as comparison:
            while not (comparison.ended.is_set() or self._daemon.outage):
                with trio.move_on_after(limits.STATUS_PAUSE_S):
                    await comparison.ended.wait()
                yield str(comparison.error or "")
        yield str(comparison.error or "")

    def _backlog_page(self, wanted: TrackerStatus, after: bytes) -> _Page | None:
        """Do as :meth:`_page` without reading a pin. Return None if a status depends on its pin."""
        cids = self._others(wanted, after)[: limits.PAGE_PINS]
        operations = self._operations.among(cids)
        backlog = [each for each in operations.values() if each.is_pin and not each.is_held]
        if len(backlog) < len(cids) or self._owned_pins.damage.among(cids):
            return None
        infos, mask = (self.info(each.cid, None, each) for each in backlog), int(wanted)
        last = cids[-1] if len(cids) == limits.PAGE_PINS else AFTER_ALL_CIDS
        return [info for info in infos if mask & int(info.status)], last

    def _page(self, wanted: TrackerStatus, after: bytes, scan: _Scan | None, outage: str) -> _Page:
        """Return statuses of CIDs that follow ``after``, and the CID up to which that is all."""
        others = self._others(wanted, after)
        most = min(_SCAN_PINS, limits.PAGE_PINS)
        last = others[most - 1] if len(others) >= most else AFTER_ALL_CIDS
        values, last = scan.take(after, last) if scan else ({}, last)
        cids = sorted({*values, *(cid for cid in others if cid <= last)})
        operations, lacking = self._operations.among(cids), self._comparisons.lost.among(cids)
        marked = self._verdicts.marked_among(cids)
        state, infos = self._share.state, []
        if scan is None or scan.state is not state:
            values = {}
        for cid in cids:
            pin = decode_pin(values[cid], cid) if cid in values else state.get(cid)
            operation = operations.get(cid)
            is_held = not outage and (operation.is_held if operation else cid not in lacking)
            info = self.info(cid, pin, operation, is_held=is_held, outage=outage)
            infos.append(self._with_verdict(info, marked.get(cid)))
        mask = int(wanted)
        return [info for info in infos if mask & int(info.status)], last

    # -- the rules

    def info(
        self,
        cid: bytes,
        pin: Pin | None,
        operation: Operation | None,
        *,
        is_held: bool = False,
        outage: str = "",
    ) -> PinInfo:
        """Return the status of ``cid``. ``is_held`` tells whether Kubo's pin covers ``pin``."""
        since = pin.timestamp if pin is not None else None
        error, attempts = "", 0
        if is_held and operation and _may_find_copy(operation) and pin:
            operation = None  # Kubo holds the content already, so the worker will do nothing.
        if operation is not None:
            status, since = self._status_during(operation, pin), operation.since
            if status != TrackerStatus.REMOTE:
                attempts, down = operation.attempts, self._daemon.outage
                error = operation.error or (down if down and status & QUEUED else "")
        elif pin is None:
            status = TrackerStatus.UNPINNED
        elif pin.type == PinType.META:
            status = TrackerStatus.SHARDED
        elif not self._share.contains(pin):
            status = TrackerStatus.REMOTE
        elif outage:
            status, error = TrackerStatus.CLUSTER_ERROR, outage
        elif is_held:
            status = TrackerStatus.PINNED
        elif self._comparisons.is_due:  # The comparison will queue the pin.
            status = TrackerStatus.PIN_QUEUED
        else:
            status = TrackerStatus.UNEXPECTEDLY_UNPINNED
            error = "the item should be pinned but it is not"  # The text is that of IPFS Cluster.
        return PinInfo(
            cid=cid,
            status=status,
            since=since or self._clock(),
            peer=self._consensus.peer_id,
            peername=self._peername,
            ipfs_id=self._daemon.identity.id,
            ipfs_addresses=self._daemon.identity.remote_addresses,
            error=error,
            attempts=attempts,
            is_priority=operation.is_priority if operation else False,
            blocks=operation.blocks if operation else 0,
            pin=pin or _NO_PIN,
        )

    def _status_during(self, operation: Operation, pin: Pin | None) -> TrackerStatus:
        """Return the status of ``pin``. It may have changed since ``operation`` began."""
        if operation.moved and pin is not None and not operation.has_failed:
            return TrackerStatus.PIN_QUEUED if self._share.contains(pin) else TrackerStatus.REMOTE
        return operation.status
