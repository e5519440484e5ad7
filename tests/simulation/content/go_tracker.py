"""A pin tracker that unpins content as soon as it is allocated elsewhere, as IPFS Cluster does."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING

import trio

from node.consensus import Consensus
from node.errors import IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.cid import cid_text
from pinstate.log_op import LogOpType
from pinstate.pin import Pin
from pinstate.state import PinState
from tests.simulation.content.copies import EVIDENCE_S, is_allocated, stores

if TYPE_CHECKING:
    from tests.simulation.content.machine import Machine

_RETRY_S = 10


class GoTracker:
    """Obeys only recent log entries. Go also obeys old ones, but no other member could prevent that."""

    failures = (0, "")
    outage = ""
    pinning = ()
    queue_length = 0

    def __init__(self, consensus: Consensus, ipfs: IPFSDaemon, machine: Machine) -> None:
        self._consensus = consensus
        self._ipfs = ipfs
        self._machine = machine
        self._state = PinState()
        self._fetching: dict[bytes, trio.CancelScope] = {}
        self._errors: dict[bytes, str] = {}

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            changes = self._consensus.changes().including_replay()  # Go tracks old entries, too.
            while True:
                with trio.move_on_after(_RETRY_S):
                    change = await anext(changes)
                    self._state = change.state
                    for op in change.ops or ():
                        if op.type in {LogOpType.PIN, LogOpType.UNPIN}:
                            self._unpin_if_dropped(op.subject.cid)
                for pin in filter(self._is_own, self._state.list()):
                    if pin.cid not in self._fetching and not stores(self._machine, pin):
                        self._fetching[pin.cid] = trio.CancelScope()
                        nursery.start_soon(self._pin, pin, self._fetching[pin.cid])

    def _is_own(self, pin: Pin | None) -> bool:
        return pin is not None and is_allocated(self._machine, pin)

    def _unpin_if_dropped(self, cid: bytes) -> None:
        kubo, pinset = self._machine.kubo, self._machine.cluster.pinset
        *earlier, latest = pinset.versions(cid, trio.current_time() - EVIDENCE_S / 3)
        is_dropped = any(map(self._is_own, earlier)) and not self._is_own(latest)
        if is_dropped and cid in self._fetching:
            self._fetching.pop(cid).cancel()  # In Go, each operation cancels the CID's earlier one.
        if is_dropped and kubo.is_up and cid in kubo.pins and cid not in pinset.orphans:
            kubo.set_pin(cid, None)

    async def _pin(self, pin: Pin, scope: trio.CancelScope) -> None:
        try:
            with scope:
                await self._ipfs.pin(pin.cid, max_depth=pin.max_depth, progress=lambda _: None)
            self._errors.pop(pin.cid, None)
        except IPFSError as error:
            request = f"pin/add?arg={cid_text(pin.cid)}"
            self._errors[pin.cid] = f"IPFS error ({request}). Code: 500. Message: {error}"
        if not scope.cancel_called:
            del self._fetching[pin.cid]

    async def status(self, cid: bytes) -> PinInfo:
        pin = self._state.get(cid)
        if not self._is_own(pin):
            status = TrackerStatus.REMOTE if pin else TrackerStatus.UNPINNED
        elif not self._machine.kubo.is_up:
            status = TrackerStatus.CLUSTER_ERROR
        elif stores(self._machine, pin):
            status = TrackerStatus.PINNED
        else:
            status = TrackerStatus.PIN_ERROR if cid in self._errors else TrackerStatus.PINNING
        return PinInfo(
            cid=cid,
            status=status,
            since=time.time_ns(),
            peer=self._machine.peer,
            pin=pin or Pin(),
            error=self._errors[cid] if status is TrackerStatus.PIN_ERROR else "",
        )

    async def status_all(self, wanted: TrackerStatus | None = None) -> AsyncIterator[PinInfo]:
        for pin in self._state.list():
            info = await self.status(pin.cid)
            if not wanted or info.status & wanted:
                yield info

    recover = status

    def recover_all(self) -> AsyncIterator[PinInfo]:
        return self.status_all(TrackerStatus.PIN_ERROR)
