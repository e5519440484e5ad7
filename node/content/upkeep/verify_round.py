"""Has all holders verify and heal their copies now, at the operator's request.

Invariants:

1. Each copy of each pin ends in one condition. It is whole only by a verification since the round began.
2. At most ``MAX_VERIFY_PINS`` pins are open. A long verification stays open while other pins pass.
3. The round writes nothing to the pinset, so a peer in follower mode runs it, too.
4. Only the first question about a copy resumes its stopped check, because the check may kill the daemon.
"""

from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Sequence
from contextlib import aclosing
from dataclasses import KW_ONLY, dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple

import trio

from keys.peer_id import PeerID
from node import limits
from node.consensus import Consensus
from node.content.cluster_pins import ClusterPins
from node.content.members.member_trackers import MemberTrackers
from node.content.placement.copy_rules import FETCHING, as_holder_of, is_without_ipfs
from node.content.placement.orphaned_pins import Orphans
from node.content.status.shards import needed_parts
from node.errors import Cause, IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.pinset.holders import is_holder
from node.pinset.stored_state import look_up, pages_of
from node.rpc.asking import call_each
from node.rpc.errors import CALL_FAILED, MethodMissing, reason_of
from node.rpc.verify import MAX_VERIFY_PINS
from node.tracker.interface import PinInfo, TrackerStatus
from node.tracker.verification import Finding, Verification
from node.work.batches import batched
from pinstate.cid import cid_text
from pinstate.pin import Pin, PinType
from pinstate.state import PinState

FETCH_WAIT_S: Final = 30.0
"""For a holder to store a pin that it lacks. The round waits for no other pin of a holder that fails."""
SILENT_MEMBER_S: Final = 60.0
"""How long a member is not asked after it failed twice. Each question would take seconds."""
_RETRY_S: Final = 3.0
"""For a holder that reports a pin to verify it. A holder repeats a failure for a moment."""
_IDLE_S: Final = 0.25
"""The least time of a step that finishes no pin."""
_UNCLEAR: Final = frozenset({Finding.NOT_CHECKED, Finding.UNSUPPORTED})
_LOST: Final = TrackerStatus.UNEXPECTEDLY_UNPINNED | TrackerStatus.PIN_ERROR
_COMING: Final = FETCHING | TrackerStatus.UNPINNED
"""A holder that reports UNPINNED has not applied the pin yet."""


class Condition(StrEnum):
    """What a round finds about one copy."""

    WHOLE = "whole"
    HEALED = "healed"
    DAMAGED = "damaged"
    MISSING = "missing"
    NOT_CHECKED = "not_checked"
    NOT_PINNED = "not_pinned"
    """A CID that the operator named is not in the pinset."""


class Copy(NamedTuple):
    """The result for one holder. ``peer`` is None if the result concerns the whole pin."""

    peer: PeerID | None
    condition: Condition
    reason: str = ""


@dataclass(slots=True)
class PinResult:
    """The copies of one pin. The round adds to them until no holder is ``waiting``."""

    pin: Pin
    copies: list[Copy] = field(default_factory=list)
    waiting: set[PeerID] = field(default_factory=set)
    lacked_at: dict[PeerID, float] = field(default_factory=dict)
    """When a holder first gave neither a whole nor a damaged copy."""
    failed_at: dict[PeerID, float] = field(default_factory=dict)
    """When a holder first reported the pin, although it could not verify it."""
    asked: set[PeerID] = field(default_factory=set)
    recovered: set[PeerID] = field(default_factory=set)

    def end(self, peer: PeerID, condition: Condition, reason: str = "") -> None:
        """Add the result of ``peer``."""
        self.waiting.discard(peer)
        self.copies.append(Copy(peer, condition, reason))


@dataclass(eq=False, repr=False)
class VerifyRound:
    """One pass over some pins, or over all."""

    _consensus: Consensus
    _pins: ClusterPins
    _trackers: MemberTrackers
    _ipfs: IPFSDaemon
    _: KW_ONLY
    heals: bool

    def __post_init__(self) -> None:
        self.total = 0
        self.checked = 0
        """These two count pins."""
        self.copies = Counter[Condition]()
        self._began = trio.current_time()
        self._without_ipfs: set[PeerID] = set()
        self._slow: set[PeerID] = set()
        """The members that did not store a pin within ``FETCH_WAIT_S``."""
        self._silent: dict[PeerID, tuple[float, str]] = {}
        """Until when a member is not asked, and why."""

    async def run(
        self, cids: Sequence[bytes] | None, *, timeout_s: float
    ) -> AsyncGenerator[list[PinResult]]:
        """Verify ``cids``, or all pins. Raises ``RaftError`` without a pinset after ``timeout_s``.

        After each step, yield the finished pins of which some copy was not whole. The counts are then up
        to date. A step takes a few seconds at most.
        """
        state = await self._pins.latest_state(timeout_s=timeout_s)
        named = None if cids is None else dict.fromkeys(cids)
        self.total = len(state if named is None else named)
        yield []
        unfinished: list[PinResult] = []
        async with aclosing(self._begin_each(state, named)) as results:
            async for result in results:
                unfinished.append(result)
                while len(unfinished) >= MAX_VERIFY_PINS:
                    yield await self._step(unfinished)
        while unfinished:
            yield await self._step(unfinished)

    # -- the pins

    async def _begin_each(
        self, state: PinState, named: dict[bytes, None] | None
    ) -> AsyncGenerator[PinResult]:
        async for cid in _each_cid(state, named):
            pin = self._pins.find(cid)
            if pin is None:
                absent = Copy(None, Condition.NOT_PINNED, "it is not in the pinset")
                yield PinResult(Pin(cid=cid), [] if named is None else [absent])
            elif pin.type != PinType.META:
                yield self._begin(pin)
            else:
                root = PinResult(pin)
                parts = await self._parts_of(root, state)
                yield root
                for part in parts:  # Without names, the round comes to each part anyway.
                    if named is not None and part.cid not in named:
                        named[part.cid] = None
                        self.total += 1
                        yield self._begin(part)

    def _begin(self, pin: Pin) -> PinResult:
        return PinResult(pin, waiting={p for p in self._consensus.peers() if is_holder(p, pin)})

    async def _parts_of(self, root: PinResult, state: PinState) -> list[Pin]:
        """Return the pins of a sharded file, and add to ``root`` why some are not found."""
        try:
            cids = await needed_parts(root.pin, state, self._ipfs)
        except IPFSError as error:
            root.copies.append(Copy(None, Condition.NOT_CHECKED, str(error)))
            cids = [root.pin.reference or root.pin.cid]
        found = {cid: pin for cid in cids if (pin := state.get(cid)) and pin.type != PinType.META}
        if lost := [cid for cid in cids if cid not in found]:
            reason = f"its part {cid_text(lost[0])} is not in the pinset"
            root.copies.append(Copy(None, Condition.MISSING, reason))
        return list(found.values())

    async def _step(self, unfinished: list[PinResult]) -> list[PinResult]:
        """Ask each holder once, and take the finished pins out of ``unfinished``."""
        began = trio.current_time()
        holders = sorted({peer for result in unfinished for peer in result.waiting})
        await call_each(lambda p: self._ask(p, [r for r in unfinished if p in r.waiting]), holders)
        finished = [result for result in unfinished if not result.waiting]
        unfinished[:] = [result for result in unfinished if result.waiting]
        orphans = Orphans(self._consensus.peer_id, self._consensus.peers(), self._without_ipfs)
        for result in finished:
            self._finish(result, orphans)
        if not finished:
            await trio.sleep_until(began + _IDLE_S)
        return [r for r in finished if any(c.condition is not Condition.WHOLE for c in r.copies)]

    def _finish(self, result: PinResult, orphans: Orphans) -> None:
        """Count the copies of a pin. A holder that has left the pin meanwhile need not have one."""
        pin = self._pins.find(result.pin.cid)
        result.copies = [
            copy
            for copy in result.copies
            if copy.peer is None or (pin and is_holder(copy.peer, pin))
        ]
        if pin and result.pin.type:
            errors = orphans.errors_of(pin)
            result.copies += [Copy(peer, Condition.MISSING, why) for peer, why in errors.items()]
            if shortage := orphans.shortage_of(pin):
                result.copies.append(Copy(None, Condition.MISSING, shortage))
            if not result.copies and pin.type != PinType.META:
                moved = "its holders changed meanwhile; verify it again"
                result.copies.append(Copy(None, Condition.NOT_CHECKED, moved))
        self.checked += 1
        self.copies.update(copy.condition for copy in result.copies)

    # -- one holder

    async def _ask(self, peer: PeerID, results: list[PinResult]) -> None:
        if peer in self._without_ipfs:
            for result in results:
                result.waiting.discard(peer)
            return
        until, reason = self._silent.get(peer, (0, ""))
        if not reason or trio.current_time() >= until:
            reason = await self._verify(peer, results) and await self._verify(peer, results)
            self._silent[peer] = trio.current_time() + SILENT_MEMBER_S, reason
        for result in results:
            if reason and peer in result.waiting:
                result.end(peer, Condition.NOT_CHECKED, reason)

    async def _verify(self, peer: PeerID, results: list[PinResult]) -> str:
        """Advance the ``results`` that wait for ``peer``. Return why ``peer`` failed, or nothing."""
        by_cid = {result.pin.cid: result for result in results if peer in result.waiting}
        began = dict.fromkeys(by_cid, self._began)
        new = {cid for cid, result in by_cid.items() if peer not in result.asked}
        try:
            found = await self._trackers.verify(peer, began, heals=self.heals, resumed=new)
        except CALL_FAILED as error:
            return reason_of(error)
        for cid, (finding, reason) in found.items():
            result = by_cid[cid]
            result.asked.add(peer)
            if finding.is_whole:
                is_healed = finding is Finding.HEALED or peer in result.recovered
                result.end(peer, Condition.HEALED if is_healed else Condition.WHOLE)
            elif finding is Finding.DAMAGED:
                result.end(peer, Condition.DAMAGED, reason)
        unclear = [cid for cid, each in found.items() if each.finding in _UNCLEAR]

        async def explain(info: PinInfo) -> None:
            await self._explain(peer, by_cid[info.cid], found[info.cid], info)

        asking = self._trackers.status_pages(peer, unclear, timeout_s=limits.STATUS_S)
        try:
            async with aclosing(asking) as pages:
                async for page in pages:
                    for few in batched(page, limits.MAX_CONCURRENT_STATUSES):
                        await call_each(explain, few)  # Each lost pin needs a call.
        except MethodMissing:
            self._without_ipfs.add(peer)
        except CALL_FAILED as error:
            return reason_of(error)
        return ""

    async def _explain(
        self, peer: PeerID, result: PinResult, verification: Verification, report: PinInfo
    ) -> None:
        """Tell by its status whether a copy that was not verified is missing. Wait if it is fetched."""
        pin, now = result.pin, trio.current_time()
        info = as_holder_of(pin, report)
        is_first = peer not in result.lacked_at
        lacked_at = result.lacked_at.setdefault(peer, now)
        is_late = now - lacked_at >= FETCH_WAIT_S
        current = self._pins.find(pin.cid)
        if is_without_ipfs(info):
            self._without_ipfs.add(peer)
        elif current is None or not is_holder(peer, current):
            result.waiting.discard(peer)
        elif info.status & (TrackerStatus.PINNED | TrackerStatus.CLUSTER_ERROR):
            # The holder may have finished the pin after the verification, so it gets another chance.
            is_stored = info.status is TrackerStatus.PINNED
            may_pass = is_stored and verification.finding is Finding.NOT_CHECKED
            if not may_pass or now - result.failed_at.setdefault(peer, now) >= _RETRY_S:
                result.end(peer, Condition.NOT_CHECKED, info.error or verification.reason)
        elif is_first and self.heals and info.status & _LOST:
            result.recovered.add(peer)
            await self._trackers.recover(peer, pin.cid)
        elif is_late or peer in self._slow or info.error or not info.status & _COMING:
            if is_late:
                self._slow.add(peer)
            result.end(peer, _condition_of(info, verification), _lack(info))


def _condition_of(info: PinInfo, verification: Verification) -> Condition:
    """Judge a copy that is not reported as stored. A denylist or a read error may hide a whole one."""
    if info.has_cause(Cause.DAMAGED):
        return Condition.DAMAGED
    has_pin = Cause.NO_PIN not in verification.causes
    has_failed = verification.finding is Finding.NOT_CHECKED and has_pin
    return Condition.NOT_CHECKED if has_failed else Condition.MISSING


def _lack(info: PinInfo) -> str:
    if info.status is TrackerStatus.UNEXPECTEDLY_UNPINNED:
        return "its IPFS daemon has lost the pin"
    return info.error or f"its status is {str(info.status.name).lower()}"


async def _each_cid(state: PinState, named: Iterable[bytes] | None) -> AsyncIterator[bytes]:
    """Yield the ``named`` CIDs, or else all CIDs of ``state``. Each pin is read into the cache first."""
    if named is not None:
        for cid in list(named):
            await look_up(state, [cid])
            yield cid
        return
    async for page in pages_of(state):
        for cid, _ in page:
            await look_up(state, [cid])
            yield cid
